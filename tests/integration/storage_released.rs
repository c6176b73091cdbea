//! Tests that this version reads the object store that `tests/golden/make --storage` wrote.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::support::cli::output_text;
use crate::support::process::Process;
use crate::support::server::copy;

/// Each record of `tiered` is an object, so the oldest ones are found only through a page.
const TIERED_RECORDS: usize = 34;
const COMMITTED: usize = 20;

fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(name)
}

/// Runs `test` on a broker that has a copy of a golden store, and of `data` if it is given.
fn with_golden_store(name: &str, data: Option<&Path>, test: impl FnOnce(&Process)) {
    let store = tempfile::tempdir().unwrap();
    copy(&golden(name), store.path());
    let url = format!("file://{}", store.path().display());
    let settings = [
        ("STORAGE_URL", url.as_str()),
        ("GROUPS_OFFSETS_RETENTION_MINUTES", "52560000"),
    ];
    test(&match data {
        Some(data) => Process::start_on_copy(data, &settings),
        None => Process::start(&settings),
    });
}

fn text(broker: &Process, line: &str) -> String {
    output_text(broker.address(), &line.split(' ').collect::<Vec<_>>(), b"")
}

fn check(broker: &Process) {
    let tiered = text(broker, "consume tiered --offset start --exit");
    let wanted: Vec<_> = (0..TIERED_RECORDS)
        .map(|offset| format!("record {offset}"))
        .collect();
    assert_eq!(tiered.lines().collect::<Vec<_>>(), wanted);

    let table = text(broker, "consume table --offset start --exit");
    assert_eq!(table, "first a\nfirst b\nsecond a\n");

    let group = text(broker, "group describe archivists --format json");
    let group: Value = serde_json::from_str(&group).unwrap();
    let committed = &group["groups"][0]["offsets"][0]["committed"];
    assert_eq!(*committed, COMMITTED, "{group}");
}

#[test]
fn a_broker_of_cluster_version_9_reads_its_tiered_records() {
    with_golden_store("store-level-9", Some(&golden("data-level-9")), |broker| {
        check(broker);
        // This fails unless the broker still owns the prefix.
        text(broker, "cluster restore --topic tiered --as copy");
        let copied = text(broker, "consume copy --offset start --exit");
        assert_eq!(copied.lines().count(), TIERED_RECORDS);
    });
}

#[test]
fn a_cluster_is_restored_from_a_store_of_cluster_version_9() {
    with_golden_store("store-level-9", None, |broker| {
        let report = text(broker, "cluster restore --format json");
        let report: Value = serde_json::from_str(&report).unwrap();
        let lost = report["topics_without_backup"].as_array().unwrap();
        assert!(lost.contains(&Value::from("codecs")), "{report}");
        check(broker);
    });
}

#[test]
fn the_default_throttles_of_cluster_version_10_are_read_and_restored() {
    let check_throttles = |broker: &Process| {
        check(broker);
        // In the data directory, one rate is in the checkpoint and the other only in the log.
        for (side, rate) in [("follower", "30000000"), ("leader", "20000000")] {
            let line = format!("broker config get {side}.replication.throttled.rate");
            assert!(text(broker, &line).contains(rate), "{side}");
        }
        broker.wait_for_line(&["set the replication throttle", "=20000000"]);
    };
    let data = golden("data-level-10");
    with_golden_store("store-level-10", Some(&data), check_throttles);
    with_golden_store("store-level-10", None, |broker| {
        text(broker, "cluster restore");
        check_throttles(broker);
    });
}
