//! Every test script, and every scenario of a script, belongs to a stage of CI.

use std::fs;
use std::path::Path;

use super::names_in;

const STAGES: &str = ".ci/stages.txt";
const NOT_TESTS: &[&str] = &[
    "tests/features/console/screenshots",
    "tests/golden/make",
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
        if read(&script).starts_with("#!/") && !NOT_TESTS.contains(&script.as_str()) {
            let lists = SCENARIO_LISTS.iter().filter(|list| list.0 == script);
            let scenarios = lists.flat_map(|(_, file, list)| entries(&read(file), list));
            found.extend(unlisted(&stages, &script, &scenarios.collect::<Vec<_>>()));
        }
    }
    found
}

fn unlisted(stages: &str, script: &str, scenarios: &[String]) -> Vec<String> {
    let commands = stages.lines().filter_map(|line| line.split('#').next());
    let calls: Vec<Vec<&str>> = commands
        .map(|command| command.split_whitespace().collect::<Vec<_>>())
        .filter(|words| words.contains(&script))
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

    let stages = "1 script a a/run --only kill-all --only cut\n# a/run --only kill\n2 idle b b/run";
    assert_eq!(
        unlisted(stages, "a/run", &scenarios[..2]),
        [".ci/stages.txt: no stage runs `a/run --only kill`"]
    );
    let counts = ["a/run", "b/run", "c/run"].map(|script| unlisted(stages, script, &[]).len());
    assert_eq!(counts, [1, 0, 1]);
}
