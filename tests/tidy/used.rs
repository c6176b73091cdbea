//! Detects config keys that are never read, metrics that are never updated, and documented paths
//! that do not exist.

use std::collections::BTreeSet;
use std::path::Path;

use super::code::{Source, words};

/// Files that only show the configuration to clients. A key must be read elsewhere, too.
const SHOWN_PLACES: &[&str] = &["config/", "server/configs.rs", "cli/config.rs"];
/// Keys that are read through a config method or field. A use of that method or field counts as a
/// read.
const READ_THROUGH: &[(&str, &str)] = &[
    ("kafka.listen", "kafka.all_listeners"),
    ("kafka.advertise", "kafka.all_listeners"),
    ("kafka.protocol", "kafka.all_listeners"),
    ("kafka.client_certificates", "kafka.all_listeners"),
    ("cluster.advertise", "cluster.advertised"),
    ("cluster.tls", "config.peer_tls"),
    ("kafka.cert", "kafka.certificate_of"),
    ("kafka.key", "kafka.certificate_of"),
    ("kafka.ca", "kafka.certificate_of"),
    ("kafka.proxies", "kafka.proxies_of"),
    ("cluster.cert", "cluster.certificate"),
    ("cluster.key", "cluster.certificate"),
    ("cluster.ca", "cluster.certificate"),
    ("admin.cert", "admin.certificate"),
    ("admin.key", "admin.certificate"),
    ("tls.dir", "tls.files_of"),
    ("tls.cert", "tls.files_of"),
    ("tls.key", "tls.files_of"),
    ("tls.ca", "tls.files_of"),
];
const METRICS: &str = "metrics/lib.rs";

/// The code that ships in all files outside of `places`, with each chain of calls on one line.
fn shipped_outside(sources: &[Source], places: &[&str]) -> String {
    let others = sources.iter().filter(|source| !source.is_in(places));
    let code = others.map(|source| {
        source
            .shipped
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    });
    code.collect::<Vec<_>>().join("\n").replace(" .", ".")
}

/// Each key of the table in `config/keys.rs` is read somewhere as `section.name`.
pub fn unread_keys(sources: &[Source]) -> Vec<String> {
    let Some(table) = sources
        .iter()
        .find(|source| source.path == "config/keys.rs")
    else {
        return vec!["src/foundation/config/keys.rs: there is no table of keys".to_owned()];
    };
    let readers = shipped_outside(sources, SHOWN_PLACES);
    let mut found = Vec::new();
    let entries = words(&table.text, "key(").into_iter();
    for position in entries.filter(|at| {
        table.text[at + "key(".len()..]
            .trim_start()
            .starts_with('"')
    }) {
        let mut quoted = table.text[position..].split('"').skip(1).step_by(2);
        let (Some(section), Some(name)) = (quoted.next(), quoted.next()) else {
            continue;
        };
        let key = format!("{section}.{name}");
        let read = READ_THROUGH
            .iter()
            .find(|(through, _)| *through == key)
            .map_or(key.as_str(), |(_, method)| method);
        if words(&readers, read).is_empty() {
            found.push(table.at(position, &format!("no code reads the key {key}")));
        }
    }
    found
}

#[test]
fn a_config_key_that_no_code_reads_is_reported() {
    let table = "key(\"limits\", \"a\", |c, v| v.to(c.limits.a)),\n key(\"limits\", \"b\", |c, v| \
                 v.to(c.limits.b)),";
    let tree = |reader: &str| {
        [
            Source::new("config/keys.rs", table),
            Source::new("server/configs.rs", "fn f(c: &Config) { show(c.limits.b) }"),
            Source::new("broker.rs", reader),
        ]
    };
    assert!(unread_keys(&tree("fn f(c: &C) { g(c.limits\n    .a); g(limits.b) }")).is_empty());
    let found = unread_keys(&tree(
        "fn f(c: &C) { g(c.limits.a); } // limits.b\n#[cfg(test)] mod t { fn g() { limits.b } }",
    ));
    assert_eq!(
        found,
        ["src/config/keys.rs:2: no code reads the key limits.b"]
    );
}

/// Each public field and method of `Metrics` is used somewhere as `metrics.name`.
pub fn unused_metrics(sources: &[Source]) -> Vec<String> {
    let Some(metrics) = sources.iter().find(|source| source.path == METRICS) else {
        return vec![format!("src/foundation/{METRICS}: there are no metrics")];
    };
    let users = shipped_outside(sources, &[METRICS]);
    let mut found = Vec::new();
    for position in words(&metrics.shipped, "pub") {
        let rest = metrics.shipped[position + "pub".len()..].trim_start();
        let (is_method, rest) = match rest.strip_prefix("fn ") {
            Some(rest) => (true, rest),
            None => (false, rest),
        };
        let name: String = rest
            .chars()
            .take_while(|c| c.is_alphanumeric() || *c == '_')
            .collect();
        let behind = &rest[name.len()..];
        let counts = if is_method {
            behind.starts_with("(&self")
        } else {
            behind.starts_with(':')
        };
        if counts && words(&users, &format!("metrics.{name}")).is_empty() {
            found.push(metrics.at(position, &format!("no code updates metrics.{name}")));
        }
    }
    found
}

#[test]
fn an_unused_metric_is_reported() {
    let metrics = "pub struct Metrics { pub a: Counter,\n pub b: Counter }\nimpl Metrics {\n pub \
                   fn new(n: i32) {}\n pub fn c(&self) {} }";
    let tree = |user: &str| {
        [
            Source::new("metrics/lib.rs", metrics),
            Source::new("server/mod.rs", user),
        ]
    };
    assert!(
        unused_metrics(&tree(
            "fn f() { x.metrics.a.inc(); metrics.b.inc(); self.metrics\n  .c(); }"
        ))
        .is_empty()
    );
    let found = unused_metrics(&tree("fn f() { x.metrics.a.inc(); } // metrics.b"));
    assert_eq!(
        found,
        [
            "src/metrics/lib.rs:2: no code updates metrics.b",
            "src/metrics/lib.rs:5: no code updates metrics.c"
        ]
    );
}

/// Checks that each path in a document exists relative to the repository root, `src/`, one of its
/// folders or the document. Text in backticks counts as a path if it starts with an entry of these.
pub fn dead_paths(root: &Path, name: &str, text: &str) -> Vec<String> {
    let mut bases = vec![root.to_owned(), root.join("src")];
    bases.extend(super::FOLDERS.map(|it| root.join("src").join(it)));
    let heads: BTreeSet<String> = bases
        .iter()
        .flat_map(|place| super::names_in(place))
        .collect();
    let home = Path::new(name)
        .parent()
        .map(|parent| root.join(parent))
        .unwrap_or_default();
    let mut found = Vec::new();
    for (number, line) in outside_fences(text) {
        let quoted = line
            .split('`')
            .skip(1)
            .step_by(2)
            .flat_map(|span| span.split_whitespace().take(1));
        let quoted = quoted.filter(|path| {
            path.split_once('/')
                .is_some_and(|(head, _)| heads.contains(head))
        });
        let linked = line
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split([')', '#']).next());
        let linked = linked.filter(|path| !path.is_empty() && !path.contains(':'));
        for path in quoted.chain(linked) {
            let is_plain = path
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
            let bare = path.trim_end_matches('/');
            let mut places = bases
                .iter()
                .flat_map(|it| [it.join(bare), it.join(format!("{bare}.rs"))])
                .chain([home.join(bare)]);
            if is_plain && !places.any(|place| place.exists()) {
                found.push(format!("{name}:{number}: there is no {path}"));
            }
        }
    }
    found
}

/// Returns the numbered lines outside fenced code blocks, which hold commands and diagrams.
fn outside_fences(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_fenced = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        is_fenced ^= is_fence;
        !is_fenced && !is_fence
    })
}

#[test]
fn a_documented_path_that_does_not_exist_is_reported() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let good = "`src/lib.rs`, `log/lib.rs`, `server/connection`, `tests/tidy/main.rs --all`, `topics/<id>/0`, `/metrics`, `a/b`, `src/`\n\
                ```\nsrc/gone.rs `src/gone.rs`\n```\n[a](internals/architecture.md), [b](https://example.com/src), [c](#here), `server/*.rs`";
    assert!(
        dead_paths(root, "docs/x.md", good).is_empty(),
        "{:?}",
        dead_paths(root, "docs/x.md", good)
    );
    let bad = "see `src/gone.rs`\nand [this](gone.md) in `server/gone`";
    let found = dead_paths(root, "docs/x.md", bad);
    assert_eq!(found.len(), 3, "{found:?}");
    assert_eq!(found[0], "docs/x.md:1: there is no src/gone.rs");
}

/// Returns a document's links to sections that do not exist. `read` loads a page relative to it.
pub fn dead_sections(name: &str, text: &str, read: impl Fn(&str) -> String) -> Vec<String> {
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().chars();
        let kept = title.filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        kept.collect::<String>().to_lowercase().replace(' ', "-")
    };
    let has = |text: &str, section: &str| {
        outside_fences(text).any(|(_, line)| line.starts_with('#') && anchor(line) == section)
    };
    let mut found = Vec::new();
    for (number, line) in outside_fences(text) {
        let links = line.split("](").skip(1);
        for (file, section) in links.filter_map(|it| it.split(')').next()?.split_once('#')) {
            let exists = match file {
                "" => has(text, section),
                _ => file.contains(':') || has(&read(file), section),
            };
            if !exists {
                found.push(format!(
                    "{name}:{number}: there is no section {file}#{section}"
                ));
            }
        }
    }
    found
}

#[test]
fn a_link_to_a_missing_section_is_reported() {
    let page = "## The disk\n[a](#the-disk), [b](o.md#a-brokers-disk-is-full), [c](o.md), \
                [d](o.md#the-disk)";
    let found = dead_sections("x.md", page, |_| "## A broker's disk, is full".to_owned());
    assert_eq!(found, ["x.md:2: there is no section o.md#the-disk"]);
}
