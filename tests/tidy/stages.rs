//! Every test script, and every scenario of a script, belongs to a stage of CI, and every crate to
//! a shard.

use std::fs;
use std::path::Path;

use super::{FOLDERS, names_in};

const STAGES: &str = ".ci/stages.txt";
/// Scripts, and folders of scripts, that are not tests.
const NOT_TESTS: &[&str] = &[
    "tests/features/console/screenshots",
    "tests/golden/",
    "tests/harness/install",
];
/// Scripts that CI runs in parts, with the file and the Python constant that list the parts.
const SCENARIO_LISTS: &[(&str, &str, &str)] = &[
    (
        "tests/compatibility/clients/run",
        "tests/compatibility/clients/clients.py",
        "CLIENTS",
    ),
    (
        "tests/faults/cluster/run",
        "tests/faults/cluster/run",
        "SCENARIOS",
    ),
    ("tests/packages/run", "tests/packages/run", "TESTS"),
    (
        "tests/packages/run",
        "tests/packages/run",
        "ONLY_WHEN_NAMED",
    ),
    (
        "tests/faults/disks/run",
        "tests/faults/disks/run",
        "ONLY_WHEN_NAMED",
    ),
    ("tests/simulation/run", "tests/simulation/run", "PARTS"),
];

pub fn violations(root: &Path) -> Vec<String> {
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default();
    let stages = read(STAGES);
    let mut found = Vec::new();
    let children = |path: String| {
        let directory = root.join(&path);
        let names = directory.is_dir().then(|| names_in(&directory));
        let names = names.into_iter().flatten();
        names.map(move |name| format!("{path}/{name}"))
    };
    // A script is in the folder of its kind, or of a suite of that kind.
    let in_kinds = children("tests".to_owned()).flat_map(children);
    for script in in_kinds.flat_map(|path| children(path.clone()).chain([path])) {
        let is_exempt = NOT_TESTS
            .iter()
            .any(|it| Path::new(&script).starts_with(it));
        if !is_exempt && read(&script).starts_with("#!/") {
            let lists = SCENARIO_LISTS.iter().filter(|list| list.0 == script);
            let scenarios = lists.flat_map(|(_, file, list)| entries(&read(file), list));
            found.extend(unlisted(&stages, &script, &scenarios.collect::<Vec<_>>()));
        }
    }

    let crates: Vec<String> = FOLDERS
        .iter()
        .flat_map(|folder| children(format!("src/{folder}")))
        .filter(|path| root.join(path).join("Cargo.toml").exists())
        .collect();
    found.extend(wrong_shard_paths(&stages, &crates, |path| {
        root.join(path).exists()
    }));
    found
}

/// Returns the words of each line, without comments.
fn split_lines(stages: &str) -> impl Iterator<Item = Vec<&str>> {
    let lines = stages.lines().filter_map(|line| line.split('#').next());
    lines.map(|line| line.split_whitespace().collect())
}

/// Checks the paths by which `.ci/run --changed` selects shards: each exists, each crate is in some
/// shard, and each script is in the shard that runs it.
fn wrong_shard_paths(
    stages: &str,
    crates: &[String],
    exists: impl Fn(&str) -> bool,
) -> Vec<String> {
    let mut listed = Vec::new();
    let mut scripts = Vec::new();
    for words in split_lines(stages) {
        match words[..] {
            ["shard", shard, ref paths @ ..] => {
                listed.extend(paths.iter().map(|path| (shard, *path)))
            }
            [] | ["fixed" | "full", ..] => {}
            [shard, ref rest @ ..] => {
                let called = rest.iter().filter(|word| word.starts_with("tests/"));
                scripts.extend(called.map(|script| (shard, *script)));
            }
        }
    }
    let shards_of = |file: &str| -> Vec<&str> {
        let above = listed
            .iter()
            .filter(|(_, path)| Path::new(file).starts_with(path));
        above.map(|(shard, _)| *shard).collect()
    };

    let mut found = Vec::new();
    for (shard, path) in &listed {
        if !exists(path) {
            found.push(format!(
                "{STAGES}: shard {shard} lists {path}, which does not exist"
            ));
        }
    }
    for folder in crates {
        if shards_of(folder).is_empty() {
            found.push(format!("{STAGES}: add {folder} to the paths of a shard"));
        }
    }
    for (shard, script) in scripts {
        if !shards_of(script).contains(&shard) {
            found.push(format!(
                "{STAGES}: add the folder of {script} to the paths of shard {shard}"
            ));
        }
    }
    found
}

#[test]
fn a_missing_path_and_a_crate_or_script_outside_its_shards_are_reported() {
    let stages = "shard a src/x src/y/log # src/y/log-tools\nshard a tests/a gone\nshard b tests/b\n\n\
                  a script one tests/a/run && tests/b/run\nfixed script two tests/c/run";
    let crates = ["src/x/net", "src/y/log", "src/y/log-tools"].map(str::to_owned);
    assert_eq!(
        wrong_shard_paths(stages, &crates, |path| path != "gone"),
        [
            ".ci/stages.txt: shard a lists gone, which does not exist",
            ".ci/stages.txt: add src/y/log-tools to the paths of a shard",
            ".ci/stages.txt: add the folder of tests/b/run to the paths of shard a",
        ]
    );
}

fn unlisted(stages: &str, script: &str, scenarios: &[String]) -> Vec<String> {
    let calls: Vec<Vec<&str>> = split_lines(stages)
        .filter(|words| words.first() != Some(&"shard") && words.contains(&script))
        .collect();
    if scenarios.is_empty() && calls.iter().all(|words| words.contains(&"--only")) {
        return vec![format!(
            "{STAGES}: no stage runs all of {script}; add one, or add the script to SCENARIO_LISTS"
        )];
    }
    let is_listed = |name: &str| {
        let mut pairs = calls.iter().flat_map(|words| words.windows(2));
        pairs.any(|pair| pair == ["--only", name])
    };
    let missing = scenarios.iter().filter(|name| !is_listed(name));
    missing
        .map(|name| format!("{STAGES}: no stage runs `{script} --only {name}`"))
        .collect()
}

/// Returns the first string of each entry in a Python tuple or dictionary. An entry without a
/// string is returned whole, so that it is reported.
fn entries(python: &str, constant: &str) -> Vec<String> {
    let (_, rest) = python
        .split_once(&format!("\n{constant}"))
        .and_then(|(_, rest)| rest.split_once(" = "))
        .unwrap_or_else(|| panic!("SCENARIO_LISTS names {constant}, which is not defined"));
    let (mut found, mut depth, mut start) = (Vec::new(), 0, 1);
    for (position, c) in rest.char_indices() {
        depth += i32::from("([{".contains(c)) - i32::from(")]}".contains(c));
        if depth == 0 || (depth == 1 && c == ',') {
            let entry = rest[start..position].trim();
            found.push(entry.split('"').nth(1).unwrap_or(entry).to_owned());
            start = position + 1;
        }
        if depth == 0 {
            break;
        }
    }
    found.retain(|entry| !entry.is_empty());
    found
}

#[test]
fn a_script_or_scenario_that_no_stage_runs_is_reported() {
    let python = "\nALL: dict[str, T] = {\n \"kill\": f(1, \"x\"),\n \"cut\": g,\n GROW: h,\n}\n";
    let scenarios = entries(python, "ALL");
    assert_eq!(scenarios, ["kill", "cut", "GROW: h"]);

    let stages = "x script a a/run --only kill-all --only cut\n# a/run --only kill\n\
                  y idle b b/run\nshard y c/run";
    assert_eq!(
        unlisted(stages, "a/run", &scenarios[..2]),
        [".ci/stages.txt: no stage runs `a/run --only kill`"]
    );
    let counts = ["a/run", "b/run", "c/run"].map(|script| unlisted(stages, script, &[]).len());
    assert_eq!(counts, [1, 0, 1]);
}
