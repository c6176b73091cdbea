//! Tests that this version can fully read data directories written by released versions (see
//! `tests/golden/make`).

use std::path::Path;

use bytes::Bytes;
use ottla_config::Config;
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use ottla_protocol::messages::{FetchRequest, MetadataRequest, OffsetFetchRequest};
use ottla_protocol::record::read_records;

use crate::apis::kit::{Client, Server};
use crate::support::client::produce;
use crate::support::server::copy;

const RELEASED: [&str; 3] = ["data-5cbd310", "data-level-5", "data-level-6"];
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
const RECORDS: i64 = 3;
/// The first record of `trimmed` that was not deleted.
const TRIMMED: i64 = 4;
const COMMITTED: i64 = 7;

/// The batches of a topic's first partition from an offset on.
fn batches(client: &mut Client, topic: &str, from: i64) -> Vec<Bytes> {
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
    loop {
        let group = client.ask(&request).groups.remove(0);
        match group.error_code {
            // After a start the coordinator has to load its groups first.
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS | ErrorCode::NOT_COORDINATOR => {
                std::thread::yield_now()
            }
            ErrorCode::NONE => return group.topics[0].partitions[0].committed_offset,
            code => panic!("{code:?}"),
        }
    }
}

/// Checks that all data written by `tests/golden/make` is present and that writes can continue.
fn check(client: &mut Client) {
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
    assert_eq!(
        topics,
        ["__consumer_offsets", "codecs", "trimmed"],
        "what was deleted is gone"
    );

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

fn open(directory: &Path) -> Server {
    let adjust = |config: &mut Config| config.groups.offsets_retention_minutes = u32::MAX;
    Server::builder().copy_of(directory).config(adjust).start()
}

/// Starts a broker on a data directory from the first release (cluster version 1).
pub fn first_release() -> Server {
    open(
        &Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/golden")
            .join(RELEASED[0]),
    )
}

#[test]
fn data_directories_from_released_versions_are_fully_readable() {
    for released in RELEASED {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/golden")
            .join(released);
        let server = open(&directory);
        check(&mut server.connect());
    }
}

#[test]
fn data_directories_from_released_versions_are_fully_readable_when_marked_unclean() {
    for released in RELEASED {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/golden")
            .join(released);
        let killed = tempfile::tempdir().unwrap();
        copy(&directory, killed.path());
        let life = killed.path().join("life.toml");
        let clean = std::fs::read_to_string(&life).unwrap();
        assert!(clean.contains("\"clean\""));
        std::fs::write(&life, clean.replace("\"clean\"", "\"running\"")).unwrap();
        let server = open(killed.path());
        check(&mut server.connect());
    }
}
