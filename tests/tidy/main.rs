//! Checks the repository's rules that the compiler cannot, and reports each line that breaks one.
//!
//! The rules search for words in source text whose comments and literals are blanked. Each rule is
//! followed by a test with a sample that it must catch.

mod code;
mod crates;
mod cycles;
mod logged;
mod manifest;
mod names;
mod stages;
mod test_build;
mod used;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use code::{Source, functions, path_heads, words};

// These limits are backstops. Split a file when it has two jobs, long before it reaches them.
const FILE_LINES_MAX: usize = 1_200;
const FUNCTION_LINES_MAX: usize = 150;

/// Files longer than [`FILE_LINES_MAX`], with their exact length.
const LONG_FILES: &[(&str, usize)] = &[];
/// Functions longer than [`FUNCTION_LINES_MAX`]: file, name, exact length.
const LONG_FUNCTIONS: &[(&str, &str, usize)] = &[];

/// The folders of `src/`. A crate may depend on its own folder and on earlier ones.
const FOLDERS: [&str; 7] = [
    "foundation",
    "storage",
    "replication",
    "kafka",
    "clients",
    "services",
    "tools",
];
/// Crates without a runtime, a clock, randomness or threads.
const PURE: &[&str] = &["protocol", "log", "machine", "schema", "state"];
/// Words that a pure crate must not use, and what to do instead. `crates.rs` checks its
/// dependencies.
const IMPURE_WORDS: &[(&str, &str)] = &[
    ("new_v4", "pass ids as arguments"),
    ("RandomState", "hashing is seeded at random: use a BTreeMap"),
];
/// Words that a pure crate may have in its tests only.
const IMPURE_WORDS_OUTSIDE_TESTS: &[(&str, &str)] = &[
    ("SystemTime::now", "time comes in as an argument"),
    ("Instant::now", "time comes in as an argument"),
    ("std::thread", "only THREAD_PLACES have threads"),
    ("thread::spawn", "only THREAD_PLACES have threads"),
];
/// Files that may use system locks: our lock wrappers, threads that wait for work under a lock,
/// openraft's channels, and the test disk, in which threads must not be interleaved.
const LOCK_PLACES: &[&str] = &[
    "base/sync.rs",
    "base/sync/",
    "raft/runtime/watch.rs",
    "log/disk/mmap/lanes.rs",
    "log/disk/mem_disk.rs",
    "log/disk/mem_disk/",
];
/// The only files that may use `unsafe`.
const UNSAFE_PLACES: [&str; 2] = ["log/disk/mmap/map.rs", "base/platform/linux.rs"];
/// The files of pure crates that start threads, for disk jobs.
const THREAD_PLACES: [&str; 1] = ["log/disk/mmap/lanes.rs"];
/// Files that may read the system clock. All others use the runtime's clock, which simulations
/// control.
const CLOCK_PLACES: &[&str] = &[
    "admin-client/",
    "base/clock.rs",
    "base/sync/contention.rs",
    "bench/",
    "cli/",
    "client-commands/",
    "client/",
    "cli-common/",
    "console/",
];
/// Files that may spawn a task outside a `JoinSet`, each with the reason why the task cannot leak.
const SPAWN_PLACES: &[(&str, &str)] = &[
    (
        "broker/lifecycle.rs",
        "the listener's handle is kept and awaited by Broker::stop",
    ),
    (
        "broker/registration.rs",
        "the port for other brokers is kept, and aborted with it",
    ),
    (
        "gateway/queues/receive.rs",
        "one receive, which ends with its wait or soon after its client has disconnected",
    ),
    (
        "server/tenant_usage.rs",
        "one count of a tenant's storage, which ends with its timeout",
    ),
    (
        "raft/cluster_kit.rs",
        "tests: aborted with the broker that they play",
    ),
    (
        "raft/transport/groups.rs",
        "serves a session of a replica that has no shard, and ends with the session",
    ),
    (
        "flush/flusher.rs",
        "sleeps for half a minute at most, and keeps nothing alive meanwhile",
    ),
    (
        "raft/node/state.rs",
        "one call into a group's core, which ends with the core",
    ),
    (
        "raft/runtime.rs",
        "openraft keeps the handles of the tasks that it spawns",
    ),
    (
        "raft/transport/channel.rs",
        "makes a connection within a timeout, and drives it until it closes or is idle",
    ),
    (
        "raft/transport/append_stream.rs",
        "carries a stream, and is aborted with it",
    ),
    (
        "raft/transport/service.rs",
        "ends with the peer's stream or the vote of the group's core",
    ),
    (
        "controller/handle.rs",
        "one proposal, which must hold the order of changes whether or not a caller waits; ends \
         with the group's core",
    ),
];

/// The allowed top-level entries, besides dotfiles and entries in `.gitignore`.
const TOP_LEVEL_ALWAYS: &[&str] = &[
    "Cargo.toml",
    "Cargo.lock",
    "src",
    "tests",
    "config",
    "docs",
    "README.md",
    "LICENSE",
];
const TOP_LEVEL_MAYBE: &[&str] = &["proto", "benches"];

#[test]
fn the_repository_passes_all_tidy_checks() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let sources = read_sources(&root.join("src"));
    assert!(
        sources.iter().any(|source| source.path == "lib.rs"),
        "src/lib.rs is read"
    );
    let mut found = Vec::new();
    for source in &sources {
        found.extend(impure_words(source));
        found.extend(unsafe_outside_its_file(source));
        found.extend(linux_calls(source));
        found.extend(system_clock(source));
        found.extend(system_locks(source));
        found.extend(unbiased_select(source));
        found.extend(leftovers(source));
        found.extend(unguarded_output(source));
        found.extend(planted_flaws(source));
        found.extend(detached_tasks(source, SPAWN_PLACES));
        found.extend(test_names(source));
        found.extend(used::dead_paths(
            root,
            &format!("src/{}", source.file),
            &comments(&source.text),
        ));
    }
    found.extend(file_lengths(&sources, LONG_FILES));
    found.extend(function_lengths(&sources, LONG_FUNCTIONS));
    found.extend(dead_files(&sources));
    found.extend(stages::violations(root));
    let crates = crates::read(root);
    found.extend(crates::violations(root, &crates));
    found.extend(cycles::cycles(
        &sources,
        &crates.keys().map(String::as_str).collect::<Vec<_>>(),
    ));
    found.extend(used::unread_keys(&sources));
    found.extend(used::unused_metrics(&sources));
    for document in documents(root) {
        let text = fs::read_to_string(root.join(&document)).expect("documents are UTF-8");
        found.extend(used::dead_paths(root, &document, &text));
        found.extend(used::dead_sections(&document, &text, |name| {
            fs::read_to_string(root.join(&document).with_file_name(name)).unwrap_or_default()
        }));
    }
    let page = fs::read_to_string(root.join(logged::PAGE)).expect("the page is readable");
    found.extend(logged::unexplained(&sources, &page));
    let gitignore = fs::read_to_string(root.join(".gitignore")).expect(".gitignore is readable");
    found.extend(top_level(&names_in(root), &gitignore));
    assert!(
        found.is_empty(),
        "{} untidy:\n{}",
        found.len(),
        found.join("\n")
    );
}

/// The text with all lines blanked but comments.
fn comments(text: &str) -> String {
    let comment = |line: &str| {
        if line.trim_start().starts_with("//") {
            line.to_owned()
        } else {
            String::new()
        }
    };
    text.lines().map(|line| comment(line) + "\n").collect()
}

// ---- rules ----

/// Catches the usual Linux-only calls. The `macos` stage of CI finds the others.
fn linux_calls(source: &Source) -> Vec<String> {
    let calls = [
        "fadvise",
        "fallocate",
        "syncfs",
        "sync_file_range",
        "RDHUP",
        "os::linux",
        "target_os",
    ];
    let calls = calls
        .iter()
        .filter(|_| !source.path.starts_with("base/platform"));
    calls
        .flat_map(|call| words(&source.shipped, call))
        .map(|position| source.at(position, "add this call and a fallback to base/platform"))
        .collect()
}

#[test]
fn a_linux_call_outside_the_platform_module_is_reported() {
    let count = |path| linux_calls(&Source::new(path, "rustix::fs::syncfs(file);")).len();
    assert_eq!(["log/disk.rs", "base/platform/linux.rs"].map(count), [1, 0]);
}

/// Pure crates have no runtime, no clock, no randomness and no threads.
fn impure_words(source: &Source) -> Vec<String> {
    if !source.is_pure() {
        return Vec::new();
    }
    let mut found = Vec::new();
    for (word, instead) in IMPURE_WORDS {
        for position in words(&source.code, word) {
            found.push(source.at(position, &format!("`{word}` in a pure crate: {instead}")));
        }
    }
    for (word, instead) in IMPURE_WORDS_OUTSIDE_TESTS {
        for position in words(&source.shipped, word) {
            if !THREAD_PLACES.contains(&source.path.as_str()) {
                found.push(source.at(position, &format!("`{word}` in a pure crate: {instead}")));
            }
        }
    }
    found
}

#[test]
fn clocks_randomness_and_threads_in_a_pure_crate_are_reported() {
    for bad in [
        "let t = std::time::Instant::now();",
        "let t = SystemTime::now();",
        "use std::thread;",
        "let id = Uuid::new_v4();",
    ] {
        assert_eq!(
            impure_words(&Source::new("state/metadata.rs", bad)).len(),
            1,
            "{bad}"
        );
        assert!(
            impure_words(&Source::new("server/mod.rs", bad)).is_empty(),
            "{bad}"
        );
    }
    let test = "fn f() {}\n#[cfg(test)]\nmod tests { fn g() { std::thread::yield_now(); } }";
    assert!(
        impure_words(&Source::new("log/journal.rs", test)).is_empty(),
        "tests may"
    );
    assert!(impure_words(&Source::new(THREAD_PLACES[0], "use std::thread;")).is_empty());
    assert!(
        impure_words(&Source::new("log/index.rs", "let brand = operand;")).is_empty(),
        "whole words only"
    );
}

/// Checks that `unsafe` appears only where it is allowed.
fn unsafe_outside_its_file(source: &Source) -> Vec<String> {
    let positions = if UNSAFE_PLACES.contains(&source.path.as_str()) {
        Vec::new()
    } else {
        words(&source.code, "unsafe")
    };
    positions
        .into_iter()
        .map(|position| source.at(position, "`unsafe` is allowed only in UNSAFE_PLACES"))
        .collect()
}

#[test]
fn unsafe_code_outside_the_allowed_file_is_reported() {
    let bad = "fn f(p: *const u8) -> u8 { unsafe { *p } }";
    assert_eq!(
        unsafe_outside_its_file(&Source::new("log/segment.rs", bad)).len(),
        1
    );
    assert!(unsafe_outside_its_file(&Source::new(UNSAFE_PLACES[0], bad)).is_empty());
    assert!(
        unsafe_outside_its_file(&Source::new("lib.rs", "#![deny(unsafe_code)] // unsafe"))
            .is_empty()
    );
}

/// Checks that the other crates use the runtime's clock, which simulations control.
fn system_clock(source: &Source) -> Vec<String> {
    if source.is_pure() || source.is_in(CLOCK_PLACES) {
        return Vec::new();
    }
    let all = ["SystemTime::now", "std::time::Instant"];
    let positions = all.iter().flat_map(|word| words(&source.shipped, word));
    positions
        .map(|position| source.at(position, "ask the runtime's clock (tokio::time) or Env's"))
        .collect()
}

#[test]
fn using_the_system_clock_instead_of_the_runtime_clock_is_reported() {
    for bad in [
        "use std::time::Instant;",
        "let t = std::time::SystemTime::now();",
    ] {
        assert_eq!(
            system_clock(&Source::new("server/connection.rs", bad)).len(),
            1,
            "{bad}"
        );
        assert!(
            system_clock(&Source::new("cli/bench.rs", bad)).is_empty(),
            "{bad}"
        );
    }
    assert!(system_clock(&Source::new("raft/flusher.rs", "use tokio::time::Instant;")).is_empty());
}

/// Checks that code uses the locks in `sync`, because only those verify the lock order.
fn system_locks(source: &Source) -> Vec<String> {
    if source.is_in(LOCK_PLACES) {
        return Vec::new();
    }
    let mut found = Vec::new();
    for position in words(&source.shipped, "std::sync::") {
        for name in path_heads(&source.shipped[position + "std::sync::".len()..]) {
            if matches!(name.as_str(), "Mutex" | "RwLock") {
                found.push(source.at(
                    position,
                    "take the locks of crate::sync, which stand in one order",
                ));
            }
        }
    }
    found
}

#[test]
fn a_std_lock_that_bypasses_lock_order_checking_is_reported() {
    for bad in ["use std::sync::{Arc, Mutex};", "x: std::sync::RwLock<u8>,"] {
        assert_eq!(
            system_locks(&Source::new("replica/set.rs", bad)).len(),
            1,
            "{bad}"
        );
        assert!(
            system_locks(&Source::new("base/sync.rs", bad)).is_empty(),
            "{bad}"
        );
    }
    assert!(system_locks(&Source::new("replica/set.rs", "use std::sync::Arc;")).is_empty());
}

/// Checks that production code enables none of the planted bugs that simulations use to test their
/// checks.
fn planted_flaws(source: &Source) -> Vec<String> {
    let positions = if source.path == "base/flaws.rs" {
        Vec::new()
    } else {
        words(&source.shipped, "Flaws::plant")
    };
    positions
        .into_iter()
        .map(|position| source.at(position, "only a simulation plants flaws"))
        .collect()
}

#[test]
fn a_planted_bug_enabled_in_production_code_is_reported() {
    let bad = "let env = Env { flaws: Flaws::plant(Flaw::AckBeforeSync), ..env };";
    assert_eq!(planted_flaws(&Source::new("cli/serve.rs", bad)).len(), 1);
    assert!(planted_flaws(&Source::new("cli/serve.rs", "flaws: Flaws::NONE")).is_empty());
    let test =
        "fn f() {}\n#[cfg(test)]\nmod tests { fn g() { Flaws::plant(Flaw::AckBeforeSync); } }";
    assert!(
        planted_flaws(&Source::new("raft/node/mod.rs", test)).is_empty(),
        "tests may"
    );
}

/// A `select!` that polls in random order would make two simulations of one seed differ.
fn unbiased_select(source: &Source) -> Vec<String> {
    let mut found = Vec::new();
    for position in words(&source.code, "select!") {
        let body = source.code[position + "select!".len()..].trim_start();
        let first = body.get(1..).unwrap_or_default().trim_start();
        if !first.starts_with("biased;") {
            found.push(source.at(position, "`select!` without `biased;`"));
        }
    }
    found
}

#[test]
fn an_unbiased_select_is_reported() {
    let bad = "tokio::select! {\n  a = x => {}\n}";
    assert_eq!(unbiased_select(&Source::new("server/mod.rs", bad)).len(), 1);
    let good = "tokio::select! {\n  // why\n  biased;\n  a = x => {}\n}";
    assert!(unbiased_select(&Source::new("server/mod.rs", good)).is_empty());
}

/// The code whose output is a stream, where a closed pipe ends the command with exit code 0.
const STREAM_PLACES: &[&str] = &[
    "cli/cluster/status.rs",
    "client-commands/consume.rs",
    "client-commands/consume/",
    "cli/lib.rs",
    "client-commands/produce/",
    "cli-common/output.rs",
];

/// A failed write must neither panic nor turn a command's result into success.
fn unguarded_output(source: &Source) -> Vec<String> {
    let mut banned = Vec::new();
    if !source.path.ends_with("build.rs") && !source.path.contains("_tests/") {
        banned.extend(["print!", "println!", "eprint!", "eprintln!"]);
    }
    if !source.is_in(STREAM_PLACES) {
        banned.extend([
            "Failure::stdout",
            "stream::print_text",
            "stream::print_json",
            "stream::print_table",
        ]);
    }
    let advice = "use `notice!`, `print_text` or `print_product` of src/tools/cli-common/output.rs";
    let found = banned.iter().flat_map(|word| words(&source.shipped, word));
    found.map(|position| source.at(position, advice)).collect()
}

#[test]
fn output_that_can_panic_or_hide_a_failure_is_reported() {
    let code = "eprintln!(); notice!(); write().map_err(Failure::stdout)";
    let count = |path| unguarded_output(&Source::new(path, code)).len();
    assert_eq!(
        ["client-commands/user.rs", "client-commands/consume.rs"].map(count),
        [2, 1]
    );
}

/// Checks for markers of unfinished work.
fn leftovers(source: &Source) -> Vec<String> {
    let in_code = ["todo!", "unimplemented!", "dbg!"]
        .iter()
        .flat_map(|word| words(&source.code, word));
    let anywhere = ["FIXME", "XXX", "TODO"]
        .iter()
        .flat_map(|word| words(&source.text, word));
    in_code
        .chain(anywhere)
        .map(|position| source.at(position, "unfinished work"))
        .collect()
}

#[test]
fn todo_markers_and_debug_macros_are_reported() {
    for bad in [
        "fn f() { todo!() }",
        "unimplemented!();",
        "dbg!(x);",
        "// FIXME: later",
        "/// XXX",
    ] {
        assert_eq!(leftovers(&Source::new("log/mod.rs", bad)).len(), 1, "{bad}");
    }
    assert!(
        leftovers(&Source::new(
            "log/mod.rs",
            "// the word todo! in a comment is fine"
        ))
        .is_empty()
    );
}

/// Tasks belong to a `JoinSet`, so that no task outlives its owner and no panic is lost.
fn detached_tasks(source: &Source, places: &[(&str, &str)]) -> Vec<String> {
    if places.iter().any(|(place, _)| source.path == *place) {
        return Vec::new();
    }
    let all = ["tokio::spawn", "task::spawn", "task::spawn_local"];
    let positions = all.iter().flat_map(|word| words(&source.shipped, word));
    positions
        .map(|position| {
            source.at(
                position,
                "a detached task: use a JoinSet, or name it in SPAWN_PLACES",
            )
        })
        .collect()
}

#[test]
fn a_detached_task_is_reported() {
    for bad in ["tokio::spawn(async {});", "task::spawn(f());"] {
        assert_eq!(
            detached_tasks(&Source::new("server/mod.rs", bad), &[]).len(),
            1,
            "{bad}"
        );
        assert!(
            detached_tasks(
                &Source::new("server/mod.rs", bad),
                &[("server/mod.rs", "joined")]
            )
            .is_empty()
        );
    }
    assert!(detached_tasks(&Source::new("server/mod.rs", "tasks.spawn(f());"), &[]).is_empty());
}

/// Test names are sentences.
fn test_names(source: &Source) -> Vec<String> {
    let positions = source
        .code
        .match_indices("fn test_")
        .map(|(position, _)| position);
    positions
        .map(|position| source.at(position, "a test's name is a sentence, without `test_`"))
        .collect()
}

#[test]
fn a_test_name_with_a_test_prefix_is_reported() {
    assert_eq!(
        test_names(&Source::new("ids.rs", "#[test]\nfn test_ids() {}")).len(),
        1
    );
}

/// Files are at most [`FILE_LINES_MAX`] lines long, exceptions exactly as long as listed.
fn file_lengths(sources: &[Source], exceptions: &[(&str, usize)]) -> Vec<String> {
    let present = sources
        .iter()
        .map(|source| (source.path.clone(), source.text.lines().count()));
    let listed = exceptions
        .iter()
        .map(|(path, lines)| ((*path).to_owned(), *lines))
        .collect();
    ratchet("LONG_FILES", FILE_LINES_MAX, present.collect(), &listed)
}

#[test]
fn an_overlong_file_or_a_stale_exception_is_reported() {
    let long = Source::new("log/a.rs", &"\n".repeat(FILE_LINES_MAX + 1));
    let sources = [long, Source::new("log/b.rs", "")];
    assert!(file_lengths(&sources, &[])[0].contains("1201 lines"));
    assert!(file_lengths(&sources, &[("log/a.rs", 1201)]).is_empty());
    assert!(file_lengths(&sources, &[("log/a.rs", 1205)])[0].contains("shrunk"));
    assert_eq!(
        file_lengths(&sources, &[("log/a.rs", 1201), ("log/b.rs", 1300)]).len(),
        1
    );
    assert_eq!(
        file_lengths(&sources, &[("log/a.rs", 1201), ("log/gone.rs", 1300)]).len(),
        1
    );
}

/// Functions are at most [`FUNCTION_LINES_MAX`] lines long, exceptions exactly as long as listed.
fn function_lengths(sources: &[Source], exceptions: &[(&str, &str, usize)]) -> Vec<String> {
    let mut present = BTreeMap::new();
    for source in sources {
        for (name, lines) in functions(&source.code) {
            let longest = present
                .entry(format!("{}: fn {name}", source.path))
                .or_insert(0);
            *longest = lines.max(*longest);
        }
    }
    let listed = exceptions
        .iter()
        .map(|(path, name, lines)| (format!("{path}: fn {name}"), *lines))
        .collect();
    ratchet("LONG_FUNCTIONS", FUNCTION_LINES_MAX, present, &listed)
}

#[test]
fn an_overlong_function_is_reported() {
    let body = "    let s = \"}\"; // }\n".repeat(FUNCTION_LINES_MAX - 1);
    let sample = format!(
        "trait T {{ fn declared(&self, n: [u8; 3]); }}\nimpl T for X {{\n  fn long() {{\n{body}  \
         }}\n}}"
    );
    let sources = [Source::new("log/a.rs", &sample)];
    let found = function_lengths(&sources, &[]);
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(
        found[0].contains("log/a.rs: fn long: 151 lines"),
        "{found:?}"
    );
    assert!(function_lengths(&sources, &[("log/a.rs", "long", 151)]).is_empty());
    assert_eq!(
        function_lengths(&sources, &[("log/a.rs", "long", 160)]).len(),
        1
    );
}

/// A file that no `mod` line names is not compiled.
fn dead_files(sources: &[Source]) -> Vec<String> {
    let mut found = Vec::new();
    for source in sources {
        let path = source.path.trim_end_matches(".rs");
        let (directory, module) = path.rsplit_once('/').unwrap_or(("", path));
        if matches!(module, "lib" | "main" | "build") {
            continue;
        }
        let parents = [
            format!("{directory}.rs"),
            format!("{directory}/lib.rs")
                .trim_start_matches('/')
                .to_owned(),
        ];
        let declaration = format!("mod {module};");
        if !sources.iter().any(|other| {
            parents.contains(&other.path) && !words(&other.code, &declaration).is_empty()
        }) {
            found.push(format!(
                "src/{}: no `{declaration}` names this file",
                source.file
            ));
        }
    }
    found
}

#[test]
fn a_file_outside_the_module_tree_is_reported() {
    let tree = |root: &str| {
        [
            Source::new("log/lib.rs", root),
            Source::new("log/entry.rs", "#[cfg(test)] mod tests;"),
            Source::new("log/entry/tests.rs", ""),
        ]
    };
    assert!(dead_files(&tree("mod entry;")).is_empty());
    assert_eq!(
        dead_files(&tree("")),
        ["src/log/entry.rs: no `mod entry;` names this file"]
    );
}

/// The top level is as `docs/internals/architecture.md` says.
fn top_level(names: &[String], gitignore: &str) -> Vec<String> {
    let ignored = |name: &str| gitignore.lines().any(|line| line.trim_matches('/') == name);
    let known = |name: &str| TOP_LEVEL_ALWAYS.contains(&name) || TOP_LEVEL_MAYBE.contains(&name);
    let mut found = Vec::new();
    for name in names
        .iter()
        .filter(|name| !name.starts_with('.') && !known(name) && !ignored(name))
    {
        found.push(format!("{name}: has no place at the top level"));
    }
    for name in TOP_LEVEL_ALWAYS
        .iter()
        .filter(|name| !names.iter().any(|present| present == *name))
    {
        found.push(format!("{name}: missing at the top level"));
    }
    found
}

#[test]
fn a_stray_or_missing_top_level_entry_is_reported() {
    let mut names: Vec<String> = TOP_LEVEL_ALWAYS
        .iter()
        .map(|name| (*name).to_owned())
        .collect();
    names.extend([".git".to_owned(), "target".to_owned()]);
    assert!(top_level(&names, "/target\n").is_empty());
    names.push("build.rs".to_owned());
    assert_eq!(
        top_level(&names, "/target\n"),
        ["build.rs: has no place at the top level"]
    );
    assert_eq!(top_level(&names[1..], "/target\n").len(), 2);
}

// ---- reading ----

fn read_sources(src: &Path) -> Vec<Source> {
    let mut files = Vec::new();
    walk(src, "rs", &mut files);
    files.sort();
    let read = |file: &PathBuf| {
        let text = fs::read_to_string(file).expect("sources are UTF-8");
        let path = file
            .strip_prefix(src)
            .expect("walked from src")
            .to_str()
            .expect("names are UTF-8");
        Source::new(&path.replace('\\', "/"), &text)
    };
    files.iter().map(read).collect()
}

/// Returns the README and the pages in `docs/` and `.github/`, relative to the repository root.
fn documents(root: &Path) -> Vec<String> {
    let mut files = vec![root.join("README.md")];
    walk(&root.join("docs"), "md", &mut files);
    walk(&root.join(".github"), "md", &mut files);
    let name = |file: &PathBuf| {
        file.strip_prefix(root)
            .expect("walked from the top")
            .to_string_lossy()
            .into_owned()
    };
    files.iter().map(name).collect()
}

fn walk(directory: &Path, extension: &str, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).expect("a directory of the repository is readable") {
        let path = entry
            .expect("an entry of the repository is readable")
            .path();
        if path.is_dir() {
            walk(&path, extension, files);
        } else if path.extension().is_some_and(|present| present == extension) {
            files.push(path);
        }
    }
}

fn names_in(root: &Path) -> Vec<String> {
    let entries = fs::read_dir(root).expect("the repository is readable");
    entries
        .map(|entry| {
            entry
                .expect("an entry is readable")
                .file_name()
                .to_string_lossy()
                .into_owned()
        })
        .collect()
}

/// Checks sizes against their limit and the list of exceptions.
fn ratchet(
    list: &str,
    limit: usize,
    present: BTreeMap<String, usize>,
    listed: &BTreeMap<String, usize>,
) -> Vec<String> {
    let mut found = Vec::new();
    for (what, lines) in &present {
        match listed.get(what) {
            None if *lines > limit => {
                found.push(format!("{what}: {lines} lines, at most {limit}: split it"))
            }
            Some(before) if lines > before => {
                found.push(format!("{what}: {lines} lines, has grown from {before}"))
            }
            Some(_) if *lines <= limit => {
                found.push(format!("{what}: needs no entry in {list} any more"))
            }
            Some(before) if lines < before => {
                found.push(format!("{what}: has shrunk: write {lines} into {list}"))
            }
            _ => {}
        }
    }
    found.extend(
        listed
            .keys()
            .filter(|what| !present.contains_key(*what))
            .map(|what| format!("{list}: no {what}")),
    );
    found
}
