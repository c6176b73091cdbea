//! `ottla cluster storage` and `ottla cluster restore`, with real brokers and a directory store.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaStorageRequest;
use ottla_protocol::messages::admin::storage_action;
use ottla_state::access::{CLUSTER_NAME, Operation, ResourceType};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::security::kit::{admin, until, user};
use crate::security::requests::{add_user, allow};
use crate::security::site::{SASL, Site, now_ms};
use crate::support::cli::{ottla, output_text};
use crate::support::client::{batch, produce};
use crate::support::process::Process;

/// The timestamps of the first records of the two batches in `orders`.
const FIRST_MS: i64 = 1_700_000_000_000;
const SECOND_MS: i64 = FIRST_MS + 60_000;

struct Store(TempDir);

impl Store {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn url(&self) -> String {
        format!("file://{}", self.0.path().display())
    }

    fn start_broker(&self) -> Process {
        Process::start(&[
            ("STORAGE_URL", self.url().as_str()),
            ("STORAGE_UPLOAD_INTERVAL_SECONDS", "1"),
            ("STORAGE_BACKUP_INTERVAL_SECONDS", "1"),
            ("TOPICS_RETENTION_MS", "-1"),
        ])
    }

    /// Returns the names of the finished backups of the controller's state.
    fn backups(&self) -> BTreeSet<String> {
        let entries = fs::read_dir(self.0.path().join("cluster"));
        let entries = entries.into_iter().flatten().flatten();
        let names = entries.filter_map(|it| it.file_name().into_string().ok());
        names
            .filter(|name| name.chars().all(|c| c.is_ascii_hexdigit() || c == '-'))
            .collect()
    }

    /// Returns the paths of the objects whose name or directory contains `part`.
    fn objects(&self, part: &str) -> BTreeSet<PathBuf> {
        let (mut found, mut directories) = (BTreeSet::new(), vec![self.0.path().to_owned()]);
        while let Some(directory) = directories.pop() {
            // A running broker may remove a directory at any time.
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                match entry.path() {
                    path if path.is_dir() => directories.push(path),
                    path => found.extend(path.to_str().unwrap().contains(part).then_some(path)),
                }
            }
        }
        found
    }

    /// Removes those objects unless they are in `kept`.
    fn remove_new(&self, part: &str, kept: &BTreeSet<PathBuf>) {
        let new = &self.objects(part) - kept;
        assert!(!new.is_empty(), "no new object has {part}");
        new.iter().for_each(|it| fs::remove_file(it).unwrap());
    }

    /// Waits for a backup that has all changes so far. The next one may have started before them.
    fn wait_for_backup(&self, broker: &Process) {
        for round in 0..2 {
            let before = self.backups();
            broker.connect().create_topic(&format!("marker{round}"), 1);
            until("the cluster is backed up", || {
                (!self.backups().is_subset(&before)).then_some(())
            });
        }
    }
}

fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all.extend(files(&path));
        } else {
            all.insert(path.clone(), fs::read(&path).unwrap());
        }
    }
    all
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn text(broker: &Process, line: &str) -> String {
    output_text(broker.address(), &words(line), b"")
}

fn json_of(broker: &Process, line: &str) -> Value {
    serde_json::from_str(&text(broker, &format!("{line} --format json"))).unwrap()
}

fn assert_fails(broker: &Process, line: &str, code: i32, message: &str) {
    let output = ottla(broker.address(), &words(line), b"");
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    assert!(error.contains(message), "{line}: {error}");
}

/// Creates the tiered topic `orders`, with two batches of five records.
fn create_orders(broker: &Process) {
    text(
        broker,
        "topic create orders --partitions 1 --config remote.storage.enable=true",
    );
    let mut client = broker.connect();
    for timestamp in [FIRST_MS, SECOND_MS] {
        let response = client.ask(&produce("orders", 0, -1, batch(timestamp, 5, 1)));
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!(partition.error_code, ErrorCode::NONE);
    }
}

fn count_records(broker: &Process, topic: &str) -> usize {
    let line = format!("consume {topic} --offset start --exit");
    text(broker, &line).lines().count()
}

fn restored(topic: &str, end_offset: i64, newest_timestamp: i64) -> Value {
    json!({"topic": topic, "partition": 0, "outcome": "restored", "start_offset": 0,
           "end_offset": end_offset, "newest_timestamp": newest_timestamp})
}

#[test]
fn a_copy_lag_does_not_hold_back_a_segment_that_never_ages() {
    let store = Store::new();
    let broker = store.start_broker();
    text(
        &broker,
        "topic create busy --partitions 1 --config remote.storage.enable=true --config remote.copy.lag.ms=1000",
    );
    let tiered_bytes = || {
        let output = ottla(
            broker.address(),
            &words("cluster storage --format json"),
            b"",
        );
        serde_json::from_slice::<Value>(&output.stdout).ok()?["tiered_bytes"].as_i64()
    };
    let mut client = broker.connect();
    // The first upload is never delayed.
    for _ in 0..2 {
        let before = tiered_bytes().unwrap_or(0);
        until("more records are uploaded", || {
            client.ask(&produce("busy", 0, -1, batch(now_ms(), 1, 1)));
            tiered_bytes().filter(|bytes| *bytes > before)
        });
    }
}

#[test]
fn a_restore_drill_serves_the_records_and_leaves_the_prefix_unchanged() {
    let store = Store::new();
    let mut original = store.start_broker();
    create_orders(&original);
    original.connect().create_topic("logs", 1);
    // A copy finishes only after the source's records are in the store.
    text(&original, "cluster restore --topic orders --as flushed");
    store.wait_for_backup(&original);
    original.kill();
    let before = files(store.0.path());

    let mut drill = store.start_broker();
    let report = text(&drill, "cluster restore");
    assert!(report.contains("only reads the prefix"), "{report}");
    assert_eq!(count_records(&drill, "orders"), 10);

    // Running the command again shows the report.
    let report = json_of(&drill, "cluster restore");
    let list = |key: &str| report[key].as_array().unwrap();
    let orders = restored("orders", 10, SECOND_MS + 4);
    assert!(list("partitions").contains(&orders), "{report}");
    assert!(list("topics_without_backup").contains(&json!("logs")));
    assert_eq!(report["is_owner"], false);

    let status = ottla(drill.address(), &words("cluster storage"), b"");
    assert_eq!(status.status.code(), Some(1), "{status:?}");
    assert!(String::from_utf8_lossy(&status.stdout).contains("only reads the prefix"));

    drill.connect().produce("orders", 0, 1, 1);
    text(&drill, "topic delete flushed");
    drill.kill();
    assert!(files(store.0.path()) == before, "the drill wrote");

    let busy = store.start_broker();
    busy.connect().create_topic("mine", 1);
    assert_fails(&busy, "cluster restore", 1, "has topic mine");
    assert!(!text(&busy, "topic list").contains("orders"));
}

/// Runs `ottla cluster backup`, and returns its restore point.
fn back_up(broker: &Process) -> String {
    let time = &json_of(broker, "cluster backup")["restore_point_ms"];
    until("the restore point is in the past", || {
        (Some(now_ms()) > time.as_i64()).then_some(())
    });
    format!("@{time}")
}

/// Starts a broker that has backed up `orders`.
fn backed_up(store: &Store) -> Process {
    let broker = store.start_broker();
    create_orders(&broker);
    back_up(&broker);
    broker
}

#[test]
fn a_restore_point_whose_metadata_backup_is_missing_is_incomplete() {
    let store = Store::new();
    let broker = backed_up(&store);
    let (first, before) = (back_up(&broker), store.objects("/cluster/"));
    broker.connect().create_topic("later", 1);
    let second = back_up(&broker);
    let of_second = &store.objects("/cluster/") - &before;
    broker.connect().create_topic("last", 1);
    back_up(&broker);
    of_second.iter().for_each(|it| fs::remove_file(it).unwrap());

    let line = format!("cluster restore --backup {second}");
    assert_fails(&store.start_broker(), &line, 1, "is missing");
    let line = format!("cluster restore --backup {first} --accept-loss");
    text(&store.start_broker(), &line);
}

#[test]
fn a_take_over_after_a_drill_checks_its_tiered_records_before_it_fences() {
    let store = Store::new();
    let (original, drill) = (backed_up(&store), store.start_broker());
    text(&drill, "cluster restore");
    // This topic has no head, and has lost nothing.
    let create = "topic create own --partitions 1 --config remote.storage.enable=true";
    text(&drill, create);
    text(&original, "topic trim orders --before end --yes");
    back_up(&original);
    text(&original, "cluster erase --deleted --yes");

    let output = ottla(drill.address(), &words("cluster restore --take-over"), b"");
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(error.contains("orders-0: offsets 0 to 9"), "{error}");
    assert!(!error.contains("more)"), "{error}");
    assert_eq!(store.objects("/owner/0000000002"), BTreeSet::new());
    back_up(&original);
}

#[test]
fn the_loss_of_a_head_that_no_operator_has_confirmed_is_reported() {
    let store = Store::new();
    let mut original = backed_up(&store);
    let (heads, backups) = (store.objects("/head-"), store.backups());
    original.connect().produce("orders", 0, 1, 1);
    // Nothing else changes the metadata.
    until("the metadata records the new head", || {
        (!store.backups().is_subset(&backups)).then_some(())
    });
    original.kill();

    let drill = store.start_broker();
    text(&drill, "cluster restore");
    store.remove_new("/head-", &heads);
    assert_fails(&drill, "cluster verify", 1, "an older backup is used");
    let new = store.start_broker();
    assert_fails(&new, "cluster restore", 1, "an older backup is used");
}

#[test]
fn a_drill_reports_the_loss_of_the_backups_that_it_was_restored_from() {
    let store = Store::new();
    let mut original = backed_up(&store);
    let (heads, backups) = (store.objects("/head-"), store.objects("/cluster/"));
    original.connect().produce("orders", 0, 1, 1);
    back_up(&original);
    original.kill();
    let drill = store.start_broker();
    text(&drill, "cluster restore");
    text(&drill, "cluster verify");

    store.remove_new("/cluster/", &backups);
    assert_fails(&drill, "cluster verify", 1, "cluster: object cluster/");
    store.remove_new("/head-", &heads);
    assert_fails(&drill, "cluster verify", 1, "orders-0: object topics/");
}

#[test]
fn a_copy_has_the_records_before_the_given_time() {
    let store = Store::new();
    let broker = store.start_broker();
    create_orders(&broker);

    let copy = format!("cluster restore --topic orders --as early --until @{SECOND_MS}");
    let expected = json!([restored("early", 5, FIRST_MS + 4)]);
    assert_eq!(json_of(&broker, &copy)["partitions"], expected);
    assert_eq!(count_records(&broker, "early"), 5);
    assert!(text(&broker, &copy).contains("2023-11-14 22:13:20.004"));

    broker.connect().create_topic("taken", 1);
    for (arguments, code, message) in [
        ("--topic orders --as taken", 1, "exists"),
        ("--topic missing --as other", 4, "missing"),
        ("--topic orders --as orders", 2, "new topic"),
        ("--topic orders", 2, "--as"),
        ("--topic orders --as other --until 47", 2, "@MILLISECONDS"),
    ] {
        let line = format!("cluster restore {arguments}");
        assert_fails(&broker, &line, code, message);
    }

    let storage: Value = until("the store is up to date", || {
        let line = words("cluster storage --format json");
        let output = ottla(broker.address(), &line, b"");
        let is_done = output.status.success();
        is_done.then(|| serde_json::from_slice(&output.stdout).unwrap())
    });
    assert_eq!(storage["is_owner"], true);
    assert!(storage["tiered_bytes"].as_i64() > Some(0), "{storage}");
    let status = ottla(broker.address(), &words("cluster status"), b"");
    let line = format!("\nStorage     {}", store.url());
    assert!(String::from_utf8_lossy(&status.stdout).contains(&line));
}

#[test]
fn without_a_store_the_commands_name_the_setting_and_the_status_is_unchanged() {
    let broker = Process::start(&[]);
    broker.connect().create_topic("orders", 1);
    for line in [
        "cluster storage",
        "cluster restore",
        "cluster restore --take-over",
        "cluster restore --topic orders --as copy",
    ] {
        assert_fails(&broker, line, 1, "storage.url");
    }
    let status = ottla(broker.address(), &words("cluster status"), b"");
    let status = String::from_utf8_lossy(&status.stdout);
    assert!(status.contains("Health") && !status.contains("Storage"));
}

#[test]
fn every_storage_action_needs_its_permissions() {
    const CLUSTER: ErrorCode = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    const TOPIC: ErrorCode = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut admin = admin(broker.address());
    add_user(&mut admin, "ann");
    let mut ann = user(broker.address(), "ann");

    let mut denials = || {
        let actions = [
            (storage_action::DESCRIBE, ""),
            (storage_action::DESCRIBE_OWNER, ""),
            (storage_action::DESCRIBE_RESTORES, ""),
            (storage_action::RESTORE, ""),
            (storage_action::TAKE_OVER, ""),
            (storage_action::COPY, "orders"),
            (storage_action::DESCRIBE_RESTORES, "copy"),
        ];
        actions.map(|(action, topic)| {
            let response = ann.ask(&OttlaStorageRequest {
                action,
                topic: topic.into(),
                new_topic: "copy".into(),
                ..Default::default()
            });
            [CLUSTER, TOPIC].contains(&response.error_code)
        })
    };
    let mut grant = |operation, kind, name| allow(&mut admin, "ann", operation, kind, name);

    assert_eq!(denials(), [true; 7]);
    grant(Operation::Describe, ResourceType::Cluster, CLUSTER_NAME);
    grant(Operation::Create, ResourceType::Topic, "copy");
    assert_eq!(denials(), [false, false, false, true, true, true, false]);
    grant(Operation::Read, ResourceType::Topic, "orders");
    assert_eq!(denials(), [false, false, false, true, true, false, false]);
    grant(Operation::Alter, ResourceType::Cluster, CLUSTER_NAME);
    assert_eq!(denials(), [false; 7]);

    add_user(&mut admin, "bob");
    let (read, topic) = (Operation::Read, ResourceType::Topic);
    allow(&mut admin, "bob", read, topic, "orders");
    let response = user(broker.address(), "bob").ask(&OttlaStorageRequest {
        topic: "orders".into(),
        new_topic: "copy".into(),
        action: storage_action::COPY,
        ..Default::default()
    });
    assert_eq!(response.error_code, TOPIC, "Read alone creates no topic");
}
