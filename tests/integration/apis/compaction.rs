//! Tests compaction through topic configs, `ottla topic compact` and `ottla topic describe`.

use ottla_log::mem_disk::MemDisk;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::InitProducerIdRequest;
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer};
use serde_json::Value;

use crate::apis::kit::Server;
use crate::apis::released::first_release;
use crate::apis::txn_commands::{run, run_json, wait_until, words};
use crate::support::cli::ottla;
use crate::support::client::produce;

/// Creates the compacted topic `table`.
fn with_table(server: Server, configs: &str) -> Server {
    let configs: String = words(configs)
        .iter()
        .flat_map(|config| [" --config ", config])
        .collect();
    run(
        &server,
        &format!("topic create table --config cleanup.policy=compact{configs}"),
        "",
    );
    server
}

/// Writes `key=value`, or a tombstone for `key`, with a time in 1970. Returns its offset.
fn send(server: &Server, mut batch: BatchBuilder, record: &str, timestamp: i64) -> i64 {
    let mut parts = record.split('=').map(str::as_bytes);
    batch.push(&NewRecord {
        timestamp,
        key: parts.next(),
        value: parts.next(),
        headers: &[],
    });
    let response = server
        .connect()
        .ask(&produce("table", 0, -1, batch.build()));
    let answer = &response.responses[0].partition_responses[0];
    assert_eq!(answer.error_code, ErrorCode::NONE);
    answer.base_offset
}

fn write(server: &Server, records: &str, timestamp: i64) {
    for record in words(records) {
        send(
            server,
            BatchBuilder::new(Compression::None),
            record,
            timestamp,
        );
    }
}

/// The offset and key of each record.
fn read(server: &Server) -> String {
    run(server, "consume table --exit-at-end --format %o%k,", "")
}

fn described(server: &Server) -> Value {
    run_json(server, "topic describe table")["topics"][0]["partitions"][0].take()
}

fn waits_for(server: &Server, what: &str) {
    wait_until(what, || {
        described(server)["compaction"]["waits_for"] == what
    });
}

fn alter(server: &Server, config: &str) {
    run(server, &format!("topic alter table --set {config}"), "");
}

fn refusal(server: &Server, topic: &str, code: i32) -> String {
    let output = ottla(server.address(), &["topic", "compact", topic], b"");
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn tombstone_retention_starts_at_compaction_and_the_last_record_is_kept() {
    let server = with_table(Server::start(), "");
    write(&server, "a=1 b=1 c=1 a b=2 c", 1);
    for _ in 0..2 {
        run(&server, "topic compact table", "");
        assert_eq!(read(&server), "3a,4b,5c,");
    }
    alter(&server, "delete.retention.ms=0");
    wait_until("a tombstone goes", || read(&server) == "4b,5c,");
    write(&server, "d=1", 1);
    wait_until("the last one goes", || read(&server) == "4b,6d,");
    assert_eq!(described(&server)["log_start_offset"], 0);
}

#[test]
fn sealed_segments_wait_for_the_dirty_ratio_and_the_active_one_for_max_compaction_lag() {
    let server = with_table(Server::start(), "segment.ms=10 min.cleanable.dirty.ratio=1");
    write(&server, "a=1 a=2", 1);
    write(&server, "a=3 a=4", 100);
    waits_for(&server, "min.cleanable.dirty.ratio");
    assert_eq!(read(&server), "0a,1a,2a,3a,");
    alter(&server, "min.cleanable.dirty.ratio=0.5");
    waits_for(&server, "the active segment to be rolled");
    assert_eq!(read(&server), "1a,2a,3a,");
    alter(&server, "max.compaction.lag.ms=1000");
    wait_until("all is cleaned", || read(&server) == "3a,");
}

#[test]
fn manual_compaction_respects_min_compaction_lag() {
    let server = with_table(
        Server::start(),
        "segment.ms=3600000 min.compaction.lag.ms=3600000",
    );
    write(&server, "a=1 a=2", 1);
    run(&server, "produce table --key a", "3\n4\n");
    run(&server, "topic compact table", "");
    assert_eq!(read(&server), "1a,2a,3a,");
    waits_for(&server, "min.compaction.lag.ms");
}

#[test]
fn a_retry_is_deduplicated_after_its_batch_is_compacted_and_the_broker_restarts() {
    let disk = MemDisk::inline();
    let server = with_table(Server::start_in_memory(&disk), "");
    let init = InitProducerIdRequest {
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    let producer = Producer {
        id: server.connect().ask(&init).producer_id,
        epoch: 0,
        base_sequence: 0,
    };
    let large = format!("a={}", "v".repeat(10_000));
    let first = |server: &Server| {
        send(
            server,
            BatchBuilder::new(Compression::None).producer(producer),
            &large,
            1,
        )
    };
    assert_eq!(first(&server), 0);
    write(&server, "a=2", 1);
    run(&server, "topic compact table", "");
    wait_until("the old segment goes", || {
        described(&server)["compaction"]["size_bytes"]
            .as_u64()
            .unwrap()
            < 1_000
    });
    server.kill();
    let server = Server::start_in_memory(&disk.crash_process());
    assert_eq!(first(&server), 0);
    assert_eq!(read(&server), "1a,");
}

#[test]
fn retention_deletes_compacted_segments_after_the_cleanup_policy_changes() {
    let server = with_table(Server::start(), "retention.ms=-1 retention.bytes=1");
    write(&server, "a=1 a=2", 1);
    run(&server, "topic compact table", "");
    write(&server, "b=1", 1);
    assert_eq!(read(&server), "1a,2b,");
    alter(&server, "cleanup.policy=delete");
    wait_until("they go", || {
        described(&server)["compaction"]["cleaned_bytes"] == 0
    });
    assert_eq!(read(&server), "2b,");
    assert!(refusal(&server, "table", 1).contains("cleanup.policy"));
    assert!(refusal(&server, "unknown", 4).contains("unknown"));
}

#[test]
fn a_migrated_cluster_compacts() {
    let server = with_table(first_release(), "");
    write(&server, "a=1 a=2", 1);
    run(&server, "topic compact table", "");
    assert_eq!(read(&server), "1a,");
}
