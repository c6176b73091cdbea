//! The library exports items by name, so that a new `pub` in an internal crate promises nothing.

use super::code::{Source, path_heads, words};

const PLACES: &[&str] = &["lib.rs", "released.rs", "released/", "testing.rs"];

/// Reports re-exports of globs, and of whole internal crates or their modules.
pub fn open_ended(sources: &[Source]) -> Vec<String> {
    let mut found = Vec::new();
    for source in sources.iter().filter(|source| source.is_in(PLACES)) {
        for position in words(&source.code, "pub use") {
            let rest = &source.code[position + "pub use".len()..];
            let tree = rest.split(';').next().unwrap_or_default().trim();
            if !names_only_items(tree, sources) {
                found.push(source.at(position, "list items by name, one module per `pub use`"));
            }
        }
    }
    found
}

fn names_only_items(tree: &str, sources: &[Source]) -> bool {
    let Some((parent, names)) = tree.rsplit_once("::") else {
        return false;
    };
    if tree.contains('*') || parent.contains('{') {
        return false;
    }
    let Some(parent) = parent.strip_prefix("ottla_") else {
        return true;
    };
    let path = parent.replace("::", "/");
    let files = [format!("{path}.rs"), format!("{path}/lib.rs")];
    let is_module = |name: &String| {
        let mut parents = sources.iter().filter(|source| files.contains(&source.path));
        name == "self" || parents.any(|it| !words(&it.code, &format!("pub mod {name}")).is_empty())
    };
    let names = path_heads(names);
    !names.iter().filter(|name| !name.is_empty()).any(is_module)
}

#[test]
fn exported_globs_modules_and_crates_are_reported() {
    let count = |tree: &str| {
        let export = Source::new("released/log.rs", &format!("pub use {tree};"));
        open_ended(&[export, Source::new("log/lib.rs", "pub mod wal;")]).len()
    };
    for bad in [
        "ottla_log::*",
        "ottla_log as log",
        "ottla_log::wal as journal",
        "ottla_log::{Log, wal}",
        "ottla_log::wal::{self, Wal}",
        "ottla_log::{wal, entry::Entry}",
    ] {
        assert_eq!(count(bad), 1, "{bad}");
    }
    assert_eq!(count("ottla_log::{Log, directory,\n}"), 0);
    assert_eq!(count("ottla_log::wal::Wal as Journal"), 0);
}
