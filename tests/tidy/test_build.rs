//! `cargo test` covers every crate, and all tests share one build of the libraries (decision 24).

use std::collections::{BTreeMap, BTreeSet};

use super::manifest::{entries, keys};

/// The manifest of each package, by its directory. That of the workspace is at `.`.
pub type Manifests = BTreeMap<String, String>;

const TEST_DEPS: &str = "src/tools/test-deps";

/// Returns a package's dependencies and dev-dependencies, apart from the optional ones.
fn dependencies(manifest: &str) -> impl Iterator<Item = &str> {
    let sections = ["[dependencies]", "[dev-dependencies]"];
    let all = sections.into_iter().flat_map(|it| entries(manifest, it));
    all.filter(|(_, line)| !line.contains("optional = true"))
        .map(|(name, _)| name)
}

pub fn violations(manifests: &Manifests) -> Vec<String> {
    let workspace = &manifests["."];
    let required: BTreeSet<&str> = manifests
        .iter()
        .filter(|(directory, _)| *directory != TEST_DEPS)
        .flat_map(|(_, it)| dependencies(it))
        .collect();

    let mut found = Vec::new();
    let default_members = workspace
        .split_once("default-members = [")
        .and_then(|(_, rest)| rest.split(']').next())
        .unwrap_or_default();
    let crates = manifests.keys();
    for directory in crates.filter(|it| it.starts_with("src/") && *it != TEST_DEPS) {
        if !default_members.contains(&format!("\"{directory}\"")) {
            found.push(format!("Cargo.toml: add {directory} to default-members"));
        }
    }

    let test_deps = keys(&manifests[TEST_DEPS], "[dependencies]");
    let libraries = keys(workspace, "[workspace.dependencies]");
    for library in libraries.iter().filter(|it| !it.starts_with("ottla-")) {
        match (required.contains(&**library), test_deps.contains(library)) {
            (true, false) => found.push(format!("{TEST_DEPS}/Cargo.toml: add {library}")),
            (false, true) => found.push(format!(
                "{TEST_DEPS}/Cargo.toml: remove {library}, which no test needs"
            )),
            _ => {}
        }
    }
    found
}

#[test]
fn a_crate_or_library_that_cargo_test_treats_differently_is_reported() {
    let sound = [
        (
            ".",
            "default-members = [\"src/tools/cli\"]\n[workspace.dependencies]\nclap = 4\nrdkafka = 1",
        ),
        (
            "src/tools/cli",
            "[dependencies]\nclap = 4\nrdkafka = { optional = true }",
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

    for (found, expected) in [
        (with(".", "tools/cli", ""), "add src/tools/cli"),
        (with(TEST_DEPS, "4\n", "4\nrdkafka = 1"), "remove rdkafka"),
        (with(TEST_DEPS, "clap = 4", ""), "add clap"),
    ] {
        assert!(found.contains(expected), "{expected}: {found}");
    }
}
