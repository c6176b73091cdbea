//! `cargo test` builds every crate and library, apart from the optional ones (decision 24).

use std::collections::{BTreeMap, BTreeSet};

use super::manifest::{entries, keys};

/// The manifest of each package, by its directory. That of the workspace is at `.`.
pub type Manifests = BTreeMap<String, String>;

const TEST_DEPS: &str = "src/tools/test-deps";

/// Returns a package's dependencies and dev-dependencies that are optional, or those that are not.
fn dependencies(manifest: &str, is_optional: bool) -> impl Iterator<Item = &str> {
    let sections = ["[dependencies]", "[dev-dependencies]"];
    let all = sections.into_iter().flat_map(|it| entries(manifest, it));
    all.filter(move |(_, line)| line.contains("optional = true") == is_optional)
        .map(|(name, _)| name)
}

fn package_name(directory: &str) -> String {
    format!("ottla-{}", directory.rsplit('/').next().unwrap_or_default())
}

pub fn violations(manifests: &Manifests) -> Vec<String> {
    let workspace = &manifests["."];
    let optional: BTreeSet<&str> = manifests
        .values()
        .flat_map(|it| dependencies(it, true))
        .collect();
    let is_optional = |directory: &str| optional.contains(package_name(directory).as_str());
    let required: BTreeSet<&str> = manifests
        .iter()
        .filter(|(directory, _)| *directory != TEST_DEPS && !is_optional(directory))
        .flat_map(|(_, it)| dependencies(it, false))
        .collect();

    let mut found = Vec::new();
    let default_members = workspace
        .split_once("default-members = [")
        .and_then(|(_, rest)| rest.split(']').next())
        .unwrap_or_default();
    let crates = manifests.keys();
    for directory in crates.filter(|it| it.starts_with("src/") && *it != TEST_DEPS) {
        let is_default = default_members.contains(&format!("\"{directory}\""));
        if !is_optional(directory) {
            if !is_default {
                found.push(format!("Cargo.toml: add {directory} to default-members"));
            }
            continue;
        }
        if is_default {
            found.push(format!(
                "Cargo.toml: remove the optional crate {directory} from default-members"
            ));
        }
        if !directory.starts_with("src/services/") {
            found.push(format!(
                "{directory}: an optional crate belongs in services"
            ));
        }
        if required.contains(package_name(directory).as_str()) {
            found.push(format!(
                "{directory}: every dependency on an optional crate must be optional"
            ));
        }
    }

    let test_deps = keys(&manifests[TEST_DEPS], "[dependencies]");
    let libraries = keys(workspace, "[workspace.dependencies]");
    for library in libraries.iter().filter(|it| !it.starts_with("ottla-")) {
        match (required.contains(&**library), test_deps.contains(library)) {
            (true, false) => found.push(format!("{TEST_DEPS}/Cargo.toml: add {library}")),
            (false, true) => found.push(format!(
                "{TEST_DEPS}/Cargo.toml: remove {library}, which only optional code needs"
            )),
            _ => {}
        }
    }
    found
}

#[test]
fn an_optional_crate_or_library_that_cargo_test_would_build_is_reported() {
    let sound = [
        (
            ".",
            "default-members = [\"src/tools/cli\"]\n[workspace.dependencies]\nclap = 4\nparquet = 1",
        ),
        ("src/services/table", "[dependencies]\nparquet = 1"),
        (
            "src/tools/cli",
            "[dependencies]\nclap = 4\nottla-table = { optional = true }",
        ),
        (TEST_DEPS, "[dependencies]\nclap = 4\n"),
    ];
    let with = |directory: &str, old: &str, new: &str| {
        let edit = |(path, text): (&str, &str)| match path == directory {
            true => (path.to_owned(), text.replace(old, new)),
            false => (path.to_owned(), text.to_owned()),
        };
        violations(&sound.map(edit).into()).join("\n")
    };
    assert_eq!(with("", "", ""), "");

    let member = "[\"src/services/table\", \"src";
    let in_tests = "true }\n[dev-dependencies]\nottla-table = 1";
    for (found, expected) in [
        (with(".", "[\"src", member), "remove the optional crate"),
        (with(".", "tools/cli", ""), "add src/tools/cli"),
        (
            with("src/tools/cli", "true }", in_tests),
            "must be optional",
        ),
        (with(TEST_DEPS, "4\n", "4\nparquet = 1"), "remove parquet"),
        (with(TEST_DEPS, "clap = 4", ""), "add clap"),
    ] {
        assert!(found.contains(expected), "{expected}: {found}");
    }
}
