//! Tests that this version can fully read data directories written by released versions (see
//! `tests/golden/make`).

use std::path::{Path, PathBuf};

use bytes::Bytes;
use ottla_base::clock::{Clock, SystemClock};
use ottla_config::{Config, MigrationEffect};
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_protocol::messages::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use ottla_protocol::messages::{
    DescribeConfigsRequest, FetchRequest, MetadataRequest, OffsetFetchRequest, OttlaBalanceRequest,
    OttlaDescribeQueuesRequest,
};
use ottla_protocol::record::read_records;

use crate::apis::kit::{Client, Server};
use crate::apis::levels::{MIGRATED, level};
use crate::support::client::produce;
use crate::support::cluster::eventually;
use crate::support::coordinator::await_group;
use crate::support::server::copy;
use crate::support::share;

const RELEASED: [&str; 14] = [
    "data-5cbd310",
    "data-level-5",
    "data-level-6",
    "data-level-7",
    "data-level-8",
    "data-level-9",
    "data-level-10",
    "data-level-11",
    "data-level-12",
    "data-level-13",
    "data-level-14",
    "data-level-15",
    "data-level-16",
    "data-level-17",
];
/// The directories that were written with `--queue`.
const WITH_QUEUES: [&str; 10] = [
    "data-level-7",
    "data-level-8",
    "data-level-9",
    "data-level-10",
    "data-level-11",
    "data-level-12",
    "data-level-13",
    "data-level-14",
    "data-level-15",
    "data-level-16",
];
/// The directories that were written with `--schemas`, whose brokers were killed.
const KILLED: [&str; 10] = [
    "data-level-8",
    "data-level-9",
    "data-level-10",
    "data-level-11",
    "data-level-12",
    "data-level-13",
    "data-level-14",
    "data-level-15",
    "data-level-16",
    "data-level-17",
];
/// The directories that were written with `--storage`. Their other topics need no store.
const WITH_STORAGE: [&str; 4] = [
    "data-level-9",
    "data-level-10",
    "data-level-11",
    "data-level-17",
];
/// The directories that used a store without a lease, so that their migration claims it.
pub const WITHOUT_LEASE: [&str; 2] = ["data-level-9", "data-level-10"];
/// The directories that were written with `--deletions`.
const WITH_DELETIONS: [&str; 1] = ["data-level-11"];
/// The directories that were written with `--balancer`.
const WITH_BALANCER: [&str; 2] = ["data-level-12", "data-level-13"];
/// The directories that were written with `--outcomes`.
pub const WITH_OUTCOMES: [&str; 1] = ["data-level-13"];
/// The directories that were written with `--clients`.
pub const WITH_CLIENTS: [&str; 1] = ["data-level-15"];
/// The directories that were written with `--links`.
pub const WITH_LINKS: [&str; 1] = ["data-level-16"];
/// The directories that were written with `--tenants`, `--tables` and `--amqp`.
pub const WITH_TENANTS: [&str; 1] = ["data-level-17"];
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
const RECORDS: i64 = 3;
/// The first record of `trimmed` that was not deleted.
const TRIMMED: i64 = 4;
const COMMITTED: i64 = 7;
/// The offset of the last record of `jobs`, which no share group has acquired.
const LAST_JOB: i64 = 6;
const DAY_MS: i64 = 86_400_000;
/// The scheduled delay and the retry back-off of the delayed jobs.
const DELAY_MS: i64 = 300 * DAY_MS;

/// The batches of a topic's first partition from an offset on.
pub fn batches(client: &mut Client, topic: &str, from: i64) -> Vec<Bytes> {
    let (mut next, mut found) = (from, Vec::new());
    loop {
        let request = FetchRequest {
            max_bytes: 1,
            ..super::fetch::request(12, topic, Default::default(), 0, next)
        };
        let data = client
            .ask_in(12, &request)
            .responses
            .remove(0)
            .partitions
            .remove(0);
        assert_eq!(data.error_code, ErrorCode::NONE, "{topic} at {next}");
        let batch = data.records.unwrap().into_bytes();
        if batch.is_empty() {
            assert_eq!(
                data.high_watermark, next,
                "{topic} ends where its records do"
            );
            return found;
        }
        next = BatchHeader::parse(&batch).unwrap().next_offset();
        found.push(batch);
    }
}

/// Offset and value of each record of a batch.
fn values(batch: &Bytes) -> Vec<(i64, String)> {
    let said = |value: Bytes| String::from_utf8(value.to_vec()).unwrap();
    let records = read_records(batch, 1 << 20).unwrap().map(Result::unwrap);
    records
        .map(|record| (record.offset, said(record.value.unwrap())))
        .collect()
}

fn committed(client: &mut Client) -> i64 {
    let topics = vec![OffsetFetchRequestTopics {
        name: "codecs".into(),
        partition_indexes: vec![0],
        ..Default::default()
    }];
    let groups = vec![OffsetFetchRequestGroup {
        group_id: "readers".into(),
        topics: Some(topics),
        ..Default::default()
    }];
    let request = OffsetFetchRequest {
        groups,
        ..Default::default()
    };
    await_group(client, "readers");
    let group = client.ask(&request).groups.remove(0);
    assert_eq!(group.error_code, ErrorCode::NONE);
    group.topics[0].partitions[0].committed_offset
}

/// Checks that all data written by `tests/golden/make` is present and that writes can continue.
pub fn check(client: &mut Client, released: &str) {
    assert_eq!(level(client), MIGRATED, "{released}");
    let has_queues = WITH_QUEUES.contains(&released);
    let metadata = client.ask(&MetadataRequest {
        topics: None,
        ..Default::default()
    });
    let mut topics: Vec<_> = metadata
        .topics
        .iter()
        .map(|topic| topic.name.clone().unwrap().to_string())
        .collect();
    topics.sort();
    let mut wanted = vec!["__consumer_offsets", "codecs", "trimmed"];
    if has_queues {
        wanted.extend(["jobs", "jobs.dead"]);
    }
    if WITH_STORAGE.contains(&released) {
        wanted.extend(["table", "tiered"]);
    }
    if WITH_DELETIONS.contains(&released) {
        wanted.extend(["checkpoint-trimmed", "log-trimmed"]);
    }
    if WITH_OUTCOMES.contains(&released) {
        wanted.extend(["checkpoint-tasks", "log-tasks", "receipts"]);
    }
    if WITH_CLIENTS.contains(&released) {
        wanted.extend(["checkpoint-app-changelog", "checkpoint-input"]);
        wanted.extend(["log-app-changelog", "log-input"]);
    }
    if WITH_LINKS.contains(&released) {
        wanted.extend(["checkpoint-mirror", "log-mirror"]);
        wanted.extend(["checkpoint-promoted", "log-promoted"]);
        wanted.extend(["checkpoint-failed-over", "log-failed-over"]);
        wanted.extend(["checkpoint-rolled-back", "log-rolled-back"]);
    }
    if WITH_TENANTS.contains(&released) {
        wanted.push("__transaction_state");
        wanted.extend(["checkpoint-accepted", "log-accepted"]);
        wanted.extend(["checkpoint-sales", "log-sales"]);
        wanted.extend(["checkpoint-stock", "log-stock"]);
        wanted.extend(["checkpoint-inbox", "log-inbox"]);
        wanted.extend(["checkpoint-inbox.dead", "log-inbox.dead"]);
        wanted.extend(["checkpoint-news", "log-news"]);
        wanted.extend(["checkpoint-news.dead", "log-news.dead"]);
    }
    if WITH_BALANCER.contains(&released) {
        wanted.extend([
            "checkpoint-manual",
            "checkpoint-released",
            "log-manual",
            "log-released",
        ]);
        let report = client.ask(&OttlaBalanceRequest::default());
        let mut manual: Vec<_> = report
            .manual_topics
            .iter()
            .map(|it| (&*it.topic, it.partitions))
            .collect();
        manual.sort_unstable();
        assert_eq!(manual, [("checkpoint-manual", 2), ("log-manual", 2)]);
        assert_eq!(&*report.state, "paused");
    }
    wanted.sort_unstable();
    assert_eq!(topics, wanted, "what was deleted is gone");

    let stored = batches(client, "codecs", 0);
    let text = |codec: &str, number: i64| format!("{codec} {number}: {}", "once more, ".repeat(20));
    for (at, codec) in CODECS.iter().enumerate() {
        let first = i64::try_from(at).unwrap() * RECORDS;
        let wanted: Vec<_> = (0..RECORDS)
            .map(|number| (first + number, text(codec, number)))
            .collect();
        assert_eq!(values(&stored[at]), wanted);
        let header = BatchHeader::parse(&stored[at]).unwrap();
        assert_eq!(header.compression().unwrap().name(), *codec);
        // The broker still knows the producer, and does not store a retry again.
        assert_eq!(send(client, &stored[at]), Ok(first), "{codec}");
    }
    let written = i64::try_from(CODECS.len()).unwrap() * RECORDS;
    assert_eq!(
        client.produce("codecs", 0, 1, 10),
        written,
        "and nothing else is"
    );

    let trimmed = batches(client, "trimmed", TRIMMED);
    assert_eq!(
        values(&trimmed[0])[1],
        (TRIMMED, text("gzip", 1)),
        "a batch is whole, though its first record was deleted"
    );
    assert_eq!(committed(client), COMMITTED);

    if has_queues {
        check_queues(client);
    }
}

fn group_config(client: &mut Client, group: &str, name: &str) -> String {
    let resources = vec![DescribeConfigsResource {
        resource_type: share::GROUP,
        resource_name: group.into(),
        configuration_keys: Some(vec![name.into()]),
    }];
    let response = client.ask(&DescribeConfigsRequest {
        resources,
        ..Default::default()
    });
    let value = &response.results[0].configs[0].value;
    value.as_ref().unwrap().to_string()
}

/// Returns a share group's start offset, lag and number of dead letters on `jobs`.
fn queue_state(client: &mut Client, group: &str) -> (i64, i64, i64) {
    let request = OttlaDescribeQueuesRequest {
        group_id: group.into(),
    };
    await_group(client, group);
    let describe = || {
        let mut response = client.ask(&request);
        assert_eq!(response.error_code, ErrorCode::NONE);
        response.partitions.remove(0)
    };
    let partition = eventually("the partition has a leader", describe, |it| {
        it.error_code == ErrorCode::NONE
    });
    (
        partition.start_offset,
        partition.lag,
        partition.dead_letters,
    )
}

/// Acquires all available records of `jobs`, and returns their offsets and delivery counts.
fn acquire_jobs(client: &mut Client, group: &str) -> Vec<(i64, i16)> {
    await_group(client, group);
    let joined = client.ask(&share::join(group, "member", &["jobs"]));
    assert_eq!(joined.error_code, ErrorCode::NONE);
    let topic = joined.assignment.unwrap().topic_partitions[0].topic_id;

    let mut acquired = Vec::new();
    for epoch in 0..10 {
        let response = client.ask(&share::fetch(group, "member", epoch, &[(topic, 0, &[])]));
        assert_eq!(response.error_code, ErrorCode::NONE);
        for partition in response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions)
        {
            assert_eq!(partition.error_code, ErrorCode::NONE);
            for range in &partition.acquired_records {
                let offsets = range.first_offset..=range.last_offset;
                acquired.extend(offsets.map(|offset| (offset, range.delivery_count)));
            }
        }
        if acquired.contains(&(LAST_JOB, 1)) {
            return acquired;
        }
    }
    panic!("{group} acquired only {acquired:?}");
}

/// Checks the share groups that `tests/golden/make --queue` wrote.
fn check_queues(client: &mut Client) {
    assert_eq!(group_config(client, "ordered", "share.ordering"), "key");
    assert_eq!(
        group_config(client, "workers", "errors.deadletterqueue.topic.name"),
        "jobs.dead"
    );
    assert_eq!(queue_state(client, "workers"), (2, 3, 1));
    assert_eq!(queue_state(client, "ordered"), (0, 4, 0));
    let letters = batches(client, "jobs.dead", 0);
    let letters: Vec<_> = letters.iter().flat_map(values).collect();
    assert_eq!(letters, [(0, "job 1".to_owned())]);

    // Delays are bounded, so the stored ones end some day. Each must hold until then and no longer.
    let first_job = BatchHeader::parse(&batches(client, "jobs", 0)[0]).unwrap();
    let overdue_ms = SystemClock.now().0 - first_job.max_timestamp - DELAY_MS;
    let take_delayed = |acquired: &mut Vec<(i64, i16)>, job: (i64, i16)| {
        if overdue_ms.abs() > DAY_MS {
            assert_eq!(acquired.contains(&job), overdue_ms > 0, "{job:?}");
        }
        acquired.retain(|other| *other != job);
    };
    let (scheduled, backed_off) = ((5, 1), (0, 2));

    let mut acquired = acquire_jobs(client, "workers");
    take_delayed(&mut acquired, scheduled);
    assert_eq!(
        acquired,
        [(2, 2), (LAST_JOB, 1)],
        "offset 2 was released once"
    );

    let mut acquired = acquire_jobs(client, "ordered");
    take_delayed(&mut acquired, scheduled);
    take_delayed(&mut acquired, backed_off);
    assert_eq!(acquired, [(LAST_JOB, 1)], "offset 4 waits behind offset 0");
}

/// Sends a stored batch as its producer did, without the base offset that the log has stamped.
fn send(client: &mut Client, batch: &Bytes) -> Result<i64, ErrorCode> {
    let sent = [&[0; 8], &batch[8..]].concat();
    let response = client.ask(&produce("codecs", 0, -1, sent.into()));
    let answer = &response.responses[0].partition_responses[0];
    if answer.error_code.is_error() {
        Err(answer.error_code)
    } else {
        Ok(answer.base_offset)
    }
}

pub fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(name)
}

pub fn open(directory: &Path) -> Server {
    open_accepting(directory, None)
}

fn open_accepting(directory: &Path, effect: Option<MigrationEffect>) -> Server {
    let adjust = |config: &mut Config| {
        config.groups.offsets_retention_minutes = u32::MAX;
        config.cluster.migrate_accept = Vec::from_iter(effect);
    };
    Server::builder().copy_of(directory).config(adjust).start()
}

/// Returns the only consent that the migration of a directory may need.
fn consent(released: &str) -> Option<MigrationEffect> {
    WITHOUT_LEASE
        .contains(&released)
        .then_some(MigrationEffect::Bucket)
}

/// Starts a broker on a data directory from the first release, which it migrates.
pub fn first_release() -> Server {
    open(&golden(RELEASED[0]))
}

#[test]
fn data_directories_from_released_versions_are_fully_readable() {
    for released in RELEASED {
        let server = open_accepting(&golden(released), consent(released));
        check(&mut server.connect(), released);
    }
}

#[test]
fn data_directories_from_released_versions_are_fully_readable_when_marked_unclean() {
    for released in RELEASED {
        let killed = tempfile::tempdir().unwrap();
        copy(&golden(released), killed.path());
        let life = killed.path().join("life.toml");
        let clean = std::fs::read_to_string(&life).unwrap();
        assert_eq!(clean.contains("\"clean\""), !KILLED.contains(&released));
        std::fs::write(&life, clean.replace("\"clean\"", "\"running\"")).unwrap();
        let server = open_accepting(killed.path(), consent(released));
        check(&mut server.connect(), released);
    }
}
