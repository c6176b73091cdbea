//! Detects dependency cycles between the files of a crate. A reader needs every file in a cycle to
//! understand any of them.

use std::collections::{BTreeMap, BTreeSet};

use super::code::{Source, words};

/// The files of a crate by their modules, such as `crate::disk`.
type Modules<'a> = BTreeMap<String, &'a Source>;

/// Returns one cycle for each crate that has any.
pub fn cycles(sources: &[Source], crates: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for room in crates {
        let files = sources.iter().filter(|source| source.room() == *room);
        let modules: Modules = files.map(|source| (module(&source.path), source)).collect();
        let paths = Vec::from_iter(
            modules
                .iter()
                .map(|(module, source)| (module, paths(module, source, &modules))),
        );
        let exports = BTreeMap::from_iter(paths.iter().flat_map(|(module, paths)| {
            paths
                .exported
                .iter()
                .map(move |it| (format!("{module}{}", &it[parent(it).len()..]), it.as_str()))
        }));
        let named = paths.iter().map(|(module, paths)| {
            let others = paths.used.iter().map(|it| defining(it, &modules, &exports));
            (
                (*module).clone(),
                others
                    .filter(|it| it != module)
                    .map(str::to_owned)
                    .collect(),
            )
        });
        if let Some(cycle) = cycle(named.collect()) {
            found.push(format!(
                "files that name each other in a cycle: {}",
                cycle.join(" -> ")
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

/// The paths within its crate that a file names.
#[derive(Default)]
struct Paths {
    used: Vec<String>,
    /// The items of its children that it re-exports.
    exported: Vec<String>,
}

fn paths(module: &str, source: &Source, modules: &Modules) -> Paths {
    let children = modules
        .keys()
        .filter(|other| *other != module && parent(other) == module);
    let below = format!("{module}::");
    let children = children.map(|child| (&child[below.len()..], child.as_str()));
    let mut starts = vec![
        ("crate", "crate"),
        ("self", module),
        ("super", parent(module)),
    ];
    starts.extend(children);
    let mut found = paths_from(&starts, &below, source);

    // An imported module starts paths too, and those may lead to the files below it.
    let imported = found.used.iter().filter_map(|it| modules.get_key_value(it));
    let imported = imported.filter_map(|(it, _)| Some((it.rsplit_once("::")?.1, it.as_str())));
    let through_imports = paths_from(&Vec::from_iter(imported), &below, source);
    found.used.extend(through_imports.used);
    found
}

/// Returns the paths that begin with one of the words in `starts`, each of which names a module.
/// `below` is the prefix of the file's own children.
fn paths_from(starts: &[(&str, &str)], below: &str, source: &Source) -> Paths {
    let mut found = Paths::default();
    for (word, start) in starts {
        for position in words(&source.shipped, &format!("{word}::")) {
            let (before, path) = source.shipped.split_at(position);
            if before.ends_with("::") || before.ends_with("(in ") {
                continue; // the middle of a path, or a visibility
            }
            let line = before.rsplit('\n').next().unwrap_or_default().trim();
            let passes_on = line.starts_with("pub") && line.ends_with("use");
            let mut paths = Vec::new();
            expand(&path[word.len() + 2..], start, &mut paths);
            for path in paths {
                match passes_on && path.starts_with(below) {
                    true => found.exported.push(path),
                    false => found.used.push(path),
                }
            }
        }
    }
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

/// Returns the module whose file defines what `path` names, following re-exports.
fn defining<'a>(path: &'a str, modules: &Modules, exports: &BTreeMap<String, &'a str>) -> &'a str {
    if modules.contains_key(path) || !path.contains("::") {
        return path;
    }
    let next = exports.get(path).filter(|it| **it != path);
    defining(next.unwrap_or(&parent(path)), modules, exports)
}

/// Follows references between modules until a module repeats.
fn cycle(mut named: BTreeMap<String, BTreeSet<String>>) -> Option<Vec<String>> {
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
        cycles(
            &sources.map(|(path, text)| Source::new(path, text)),
            &["log", "raft"],
        )
    };
    let (disk, entry) = (
        "use super::entry::{self, Entry};",
        "use crate::{LogError, disk::{Disk as D}};",
    );
    let cycle = "crate::disk -> crate::entry -> crate::disk";
    assert_eq!(
        room("", disk, entry),
        [format!("files that name each other in a cycle: {cycle}")]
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
    assert_eq!(
        room("pub use disk::Disk;", disk, "use crate::Disk;").len(),
        1,
        "through a re-export"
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

#[test]
fn a_cycle_through_an_imported_module_is_reported() {
    let sources = [
        ("log/lib.rs", ""),
        ("log/read.rs", "use crate::disk; fn f() { disk::open() }"),
        ("log/disk.rs", "pub use file::open;"),
        ("log/disk/file.rs", "use crate::read::LIMIT;"),
    ];
    let sources = sources.map(|(path, text)| Source::new(path, text));
    assert_eq!(cycles(&sources, &["log"]).len(), 1);
}
