//! Rules for the crates' manifests. The compiler enforces the dependencies that they declare.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use super::manifest::keys;
use super::{FOLDERS, PURE, names_in, test_build};

/// The dependencies of each crate, without dev-dependencies, by the name of its directory.
pub type Crates = BTreeMap<String, BTreeSet<String>>;

const PAGE: &str = "docs/internals/architecture.md";

/// Returns the folder of each crate.
fn folders(root: &Path) -> BTreeMap<String, &'static str> {
    let crates_in = |folder| {
        names_in(&root.join("src").join(folder))
            .into_iter()
            .filter(|it| !it.starts_with('.'))
            .map(move |it| (it, folder))
    };
    FOLDERS.into_iter().flat_map(crates_in).collect()
}

pub fn read(root: &Path) -> Crates {
    let manifest = |(name, folder)| {
        let text = fs::read_to_string(root.join(format!("src/{folder}/{name}/Cargo.toml")))
            .expect("a folder contains only crates");
        (name, keys(&text, "[dependencies]"))
    };
    folders(root).into_iter().map(manifest).collect()
}

pub fn violations(root: &Path, crates: &Crates) -> Vec<String> {
    let mut found = forbidden_dependencies(crates);
    let workspace =
        fs::read_to_string(root.join("Cargo.toml")).expect("the workspace has a manifest");
    let folders = folders(root);
    let crate_paths = folders
        .iter()
        .map(|(name, folder)| format!("src/{folder}/{name}"));
    let manifest = |path: String| {
        let text = fs::read_to_string(root.join(&path).join("Cargo.toml"));
        (path, text.expect("a package has a manifest"))
    };
    let paths = crate_paths.chain([".".to_owned(), "tests/simulation".to_owned()]);
    found.extend(test_build::violations(&paths.map(manifest).collect()));
    let page = fs::read_to_string(root.join(PAGE)).expect("the page is readable");
    let unlisted = crates
        .keys()
        .filter(|it| !page.contains(&format!("| `{it}` |")));
    found.extend(unlisted.map(|it| format!("{PAGE}: add a row for the crate {it}")));
    found.extend(inherited_overrides(&workspace));
    found.extend(upward_dependencies(crates, &folders));
    found
}

/// The quick profile must undo each package override that it inherits from the release profile.
fn inherited_overrides(workspace: &str) -> Vec<String> {
    keys(workspace, "[profile.release.package]")
        .difference(&keys(workspace, "[profile.quick.package]"))
        .map(|name| format!("Cargo.toml: add `{name}.opt-level = 0` to [profile.quick.package]"))
        .collect()
}

#[test]
fn a_release_override_that_the_quick_profile_inherits_is_reported() {
    let workspace = "[profile.release.package]\nnom.opt-level = 2\nurl.opt-level = 2\n\
                     [profile.quick.package]\nnom.opt-level = 0";
    assert_eq!(
        inherited_overrides(workspace),
        ["Cargo.toml: add `url.opt-level = 0` to [profile.quick.package]"]
    );
}

/// Pure crates have no runtime and no randomness, even indirectly, and only `raft` uses openraft.
fn forbidden_dependencies(crates: &Crates) -> Vec<String> {
    let is_pure = |name: &str| name == "base" || PURE.contains(&name);
    let mut found = Vec::new();
    for (name, dependencies) in crates.iter().filter(|(name, _)| *name != "test-deps") {
        for dependency in dependencies {
            let is_impure = match dependency.strip_prefix("ottla-") {
                Some(ours) => !is_pure(ours),
                None => ["tokio", "rand", "getrandom"]
                    .iter()
                    .any(|library| dependency.starts_with(library)),
            };
            if (is_pure(name) && is_impure)
                || (name != "raft" && dependency.starts_with("openraft"))
            {
                found.push(format!("ottla-{name} must not depend on {dependency}"));
            }
        }
    }
    found
}

#[test]
fn forbidden_dependencies_of_pure_crates_and_openraft_outside_raft_are_reported() {
    let count = |name: &str, dependency: &str| {
        let manifest = format!(
            "[dependencies]\n{dependency}.workspace = true\n[dev-dependencies]\ntokio = \"1\""
        );
        forbidden_dependencies(&[(name.to_owned(), keys(&manifest, "[dependencies]"))].into()).len()
    };
    assert_eq!(
        [
            count("log", "tokio"),
            count("state", "ottla-net"),
            count("base", "rand"),
            count("server", "openraft")
        ],
        [1; 4]
    );
    assert_eq!(
        [
            count("log", "ottla-base"),
            count("server", "tokio"),
            count("raft", "openraft")
        ],
        [0; 3]
    );
}

fn upward_dependencies(crates: &Crates, folders: &BTreeMap<String, &str>) -> Vec<String> {
    let layer = |name: &str| FOLDERS.iter().position(|it| Some(it) == folders.get(name));
    let mut found = Vec::new();
    for (name, dependencies) in crates {
        for dependency in dependencies
            .iter()
            .filter_map(|it| it.strip_prefix("ottla-"))
        {
            if layer(dependency).is_none() || layer(dependency) > layer(name) {
                found.push(format!("ottla-{name} depends on ottla-{dependency}, which is not in its folder or an earlier one"));
            }
        }
    }
    found
}

#[test]
fn a_dependency_on_a_later_folder_is_reported() {
    let folders = [
        ("log".to_owned(), "storage"),
        ("raft".to_owned(), "replication"),
    ]
    .into();
    let count = |name: &str, dependency: &str| {
        upward_dependencies(
            &[(name.to_owned(), [dependency.to_owned()].into())].into(),
            &folders,
        )
        .len()
    };
    assert_eq!(
        [
            count("raft", "ottla-log"),
            count("log", "ottla-raft"),
            count("log", "ottla-stray")
        ],
        [0, 1, 1]
    );
}
