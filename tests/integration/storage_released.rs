//! Tests that this version reads the object store that `tests/golden/make --storage` wrote.

use serde_json::Value;

use crate::apis::levels::{MIGRATED, level};
use crate::apis::released::{WITHOUT_LEASE, golden};
use crate::support::cli::{ottla, output_text};
use crate::support::process::Process;
use crate::support::server::copy;

/// Each record of `tiered` is an object, so the oldest ones are found only through a page.
const TIERED_RECORDS: usize = 34;
const COMMITTED: usize = 20;
/// Where the data directory of cluster version 11 has the deletions of the topics with this prefix.
const STAGES: [&str; 2] = ["checkpoint", "log"];

/// Runs `test` on a broker that has a copy of a golden store, and of the directory `data`, if any.
fn with_golden_store(name: &str, data: Option<&str>, test: impl FnOnce(&Process)) {
    let store = tempfile::tempdir().unwrap();
    copy(&golden(name), store.path());
    let url = format!("file://{}", store.path().display());
    let settings = [
        ("STORAGE_URL", url.as_str()),
        ("GROUPS_OFFSETS_RETENTION_MINUTES", "52560000"),
    ];
    let Some(data) = data else {
        return test(&Process::start(&settings));
    };
    let broker = if WITHOUT_LEASE.contains(&data) {
        Process::start_accepting(&golden(data), "bucket", &settings)
    } else {
        Process::start_on_copy(&golden(data), &settings)
    };
    assert_eq!(level(&mut broker.connect()), MIGRATED);
    test(&broker);
}

fn text(broker: &Process, line: &str) -> String {
    output_text(broker.address(), &line.split(' ').collect::<Vec<_>>(), b"")
}

fn json(broker: &Process, line: &str) -> Value {
    serde_json::from_str(&text(broker, &format!("{line} --format json"))).unwrap()
}

fn values(broker: &Process, topic: &str) -> String {
    text(broker, &format!("consume {topic} --offset start --exit"))
}

fn check(broker: &Process) {
    let tiered = text(broker, "consume tiered --offset start --exit");
    let wanted: Vec<_> = (0..TIERED_RECORDS)
        .map(|offset| format!("record {offset}"))
        .collect();
    assert_eq!(tiered.lines().collect::<Vec<_>>(), wanted);

    let table = text(broker, "consume table --offset start --exit");
    assert_eq!(table, "first a\nfirst b\nsecond a\n");

    let group = json(broker, "group describe archivists");
    let committed = &group["groups"][0]["offsets"][0]["committed"];
    assert_eq!(*committed, COMMITTED, "{group}");
}

#[test]
fn a_broker_of_cluster_version_9_reads_its_tiered_records() {
    with_golden_store("store-level-9", Some("data-level-9"), |broker| {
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
        let report = json(broker, "cluster restore");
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
    with_golden_store("store-level-10", Some("data-level-10"), check_throttles);
    with_golden_store("store-level-10", None, |broker| {
        text(broker, "cluster restore");
        check_throttles(broker);
    });
}

#[test]
fn a_store_of_the_last_release_without_leases_is_restored_and_verified() {
    with_golden_store("store-1dd9cb9", None, |broker| {
        text(broker, "cluster restore");
        check(broker);
        text(broker, "cluster verify --deep");
    });
}

#[test]
fn a_store_of_cluster_version_11_has_deleted_topics_and_earlier_restore_points() {
    with_golden_store("store-level-11", None, |broker| {
        text(broker, "cluster restore");
        check(broker);
        for stage in STAGES {
            let topic = format!("{stage}-deleted");
            let line = format!("cluster restore --topic {topic} --deleted");
            text(broker, &line);
            assert_eq!(values(broker, &topic), format!("kept of {topic}\n"));

            // The only record that is left is the restore point from before the trim.
            let topic = format!("{stage}-trimmed");
            let point = values(broker, &topic);
            let line = format!("cluster restore --topic {topic} --as {stage} --backup {point}");
            text(broker, line.trim_end());
            assert_eq!(values(broker, stage), format!("kept of {topic}\n"));
        }
    });
}

#[test]
fn a_copied_directory_of_cluster_version_11_finishes_its_deletions_after_a_take_over() {
    with_golden_store("store-level-11", Some("data-level-11"), |broker| {
        check(broker);
        let status = ottla(broker.address(), &["cluster", "storage"], b"");
        let status = String::from_utf8(status.stdout).unwrap();
        for part in ["a copy of its data directory", "kept for 2 minutes"] {
            assert!(status.contains(part), "{status}");
        }

        text(broker, "cluster restore --take-over");
        text(broker, "cluster erase --deleted --yes");
        // The objects of a deletion that was not read would be unknown.
        let unknown = json(broker, "cluster erase --unknown --dry-run");
        assert_eq!(unknown["objects"], 0, "{unknown}");
        text(broker, "cluster verify --deep");
        check(broker);
    });
}

/// The store was written with every flag, so its backup has the controller's state of each version.
#[test]
fn a_store_of_cluster_version_16_restores_the_state_of_earlier_versions() {
    with_golden_store("store-level-16", None, |broker| {
        text(broker, "cluster restore");
        check(broker);
        for (line, part) in [
            ("topic describe log-tasks", "declared"),
            ("queue config log-tasks", "log-tasks.dead"),
            ("schema get log-localized", "google.type.LocalizedText"),
            ("topic describe log-input", "max.decompressed.message.bytes"),
            ("broker config get max.connections.per.ip", "5000"),
            ("group describe log-synced", "log-mirror"),
        ] {
            let output = text(broker, line);
            assert!(output.contains(part), "{line}: {output}");
        }
        text(broker, "cluster verify --deep");

        // A mirror is restored as a writable topic.
        output_text(broker.address(), &["produce", "log-mirror"], b"new\n");
        assert_eq!(values(broker, "log-mirror"), "new\n");
    });
}
