//! Detects dependency cycles between the files of a crate. A reader needs every file in a cycle to
//! understand any of them.

use std::collections::{BTreeMap, BTreeSet};

use super::code::{Source, words};

/// The files of a crate by their modules, such as `crate::disk`.
type Modules<'a> = BTreeMap<String, &'a Source>;

/// Returns one cycle for each crate that has any.
pub fn circles(sources: &[Source], crates: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for room in crates {
        let files = sources
            .iter()
            .filter(|source| source.room() == *room && !source.path.ends_with("/deprecated.rs"));
        let modules: Modules = files.map(|source| (module(&source.path), source)).collect();
        let named = modules
            .iter()
            .map(|(module, source)| (module.clone(), named(module, source, &modules)));
        if let Some(circle) = circle(named.collect()) {
            found.push(format!(
                "files that name each other in a circle: {}",
                circle.join(" -> ")
            ));
        }
    }
    found
}

fn module(path: &str) -> String {
    let inside = path
        .trim_end_matches(".rs")
        .split_once('/')
        .map_or("lib", |(_, inside)| inside);
    if inside == "lib" {
        "crate".to_owned()
    } else {
        format!("crate::{}", inside.replace('/', "::"))
    }
}

fn parent(module: &str) -> &str {
    module
        .rsplit_once("::")
        .map_or(module, |(parent, _)| parent)
}

/// Returns the modules that a file references, excluding children that it only re-exports with `pub
/// use`.
fn named(module: &str, source: &Source, modules: &Modules) -> BTreeSet<String> {
    let children = modules
        .keys()
        .filter(|other| *other != module && parent(other) == module);
    let below = format!("{module}::");
    let children = children.map(|child| (&child[below.len()..], child.as_str()));
    let mut found = BTreeSet::new();
    for (word, start) in [
        ("crate", "crate"),
        ("self", module),
        ("super", parent(module)),
    ]
    .into_iter()
    .chain(children)
    {
        for position in words(&source.shipped, &format!("{word}::")) {
            let (before, path) = source.shipped.split_at(position);
            if before.ends_with("::") || before.ends_with("(in ") {
                continue; // the middle of a path, or a visibility
            }
            let line = before.rsplit('\n').next().unwrap_or_default().trim();
            let passes_on = line.starts_with("pub") && line.ends_with("use");
            let mut paths = Vec::new();
            expand(&path[word.len() + 2..], start, &mut paths);
            let named = paths.iter().filter_map(|path| containing(path, modules));
            found.extend(
                named
                    .filter(|other| !(passes_on && other.starts_with(&below)))
                    .map(str::to_owned),
            );
        }
    }
    found.remove(module);
    found
}

/// Adds the path or `{...}` tree of paths at the start of `text` to `found`. Returns the remaining
/// text.
fn expand<'a>(text: &'a str, start: &str, found: &mut Vec<String>) -> &'a str {
    let text = text.trim_start();
    if let Some(mut rest) = text.strip_prefix('{') {
        while !rest.trim_start().starts_with('}') {
            rest = expand(rest, start, found);
            // There may be an `as` before the comma.
            rest = rest[rest.find([',', '}']).expect("a tree is closed")..].trim_start_matches(',');
        }
        return &rest.trim_start()[1..];
    }
    let (name, rest) = text.split_at(
        text.find(|c: char| !c.is_alphanumeric() && c != '_')
            .unwrap_or(text.len()),
    );
    let path = match name {
        "super" => parent(start).to_owned(),
        "self" => start.to_owned(),
        _ => format!("{start}::{name}"),
    };
    match rest.strip_prefix("::") {
        Some(rest) => expand(rest, &path, found),
        None => {
            found.push(path);
            rest
        }
    }
}

/// The module whose file holds what `path` names.
fn containing<'a>(path: &'a str, modules: &Modules) -> Option<&'a str> {
    if modules.contains_key(path) {
        Some(path)
    } else {
        containing(path.rsplit_once("::")?.0, modules)
    }
}

/// Follows references between modules until a module repeats.
fn circle(mut named: BTreeMap<String, BTreeSet<String>>) -> Option<Vec<String>> {
    // A module that references none of the remaining modules is not in a cycle.
    while let Some(end) = named
        .iter()
        .find(|(_, others)| !others.iter().any(|other| named.contains_key(other)))
    {
        let end = end.0.clone();
        named.remove(&end);
    }
    let mut walk = vec![named.keys().next()?.clone()];
    loop {
        let next = named[&walk[walk.len() - 1]]
            .iter()
            .find(|other| named.contains_key(*other))?
            .clone();
        let start = walk.iter().position(|module| *module == next);
        walk.push(next);
        if let Some(start) = start {
            return Some(walk.split_off(start));
        }
    }
}

#[test]
fn circular_module_dependencies_are_reported() {
    let room = |index: &str, disk: &str, entry: &str| {
        let sources = [
            ("log/lib.rs", index),
            ("log/disk.rs", disk),
            ("log/entry.rs", entry),
            ("raft/lib.rs", ""),
        ];
        circles(
            &sources.map(|(path, text)| Source::new(path, text)),
            &["log", "raft"],
        )
    };
    let (disk, entry) = (
        "use super::entry::{self, Entry};",
        "use crate::{LogError, disk::{Disk as D}};",
    );
    let circle = "crate::disk -> crate::entry -> crate::disk";
    assert_eq!(
        room("", disk, entry),
        [format!("files that name each other in a circle: {circle}")]
    );
    assert_eq!(
        room("use disk::Disk;", "fn f() -> super::Log {}", "").len(),
        1,
        "an index with logic of its own"
    );
    assert!(
        room("pub use disk::Disk;", "fn f() -> super::Log {}", entry).is_empty(),
        "an index"
    );
    assert!(
        room("", disk, "pub(in crate::disk) struct Entry;").is_empty(),
        "a visibility"
    );
    assert!(
        room(
            "",
            disk,
            "#[cfg(test)]\nmod tests { use crate::disk::Disk; }"
        )
        .is_empty(),
        "tests may"
    );
}
