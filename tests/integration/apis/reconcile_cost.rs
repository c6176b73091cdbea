//! Tests that a broker with many partitions reconciles only those affected by a controller
//! decision.

use ottla_log::disk::mem_disk::MemDisk;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::DeleteTopicsRequest;

use crate::apis::kit::{Client, Server};

const MANY: i32 = 300;
const TOPICS: u64 = 20;

/// How often the broker has compared a partition with the controller's decisions.
fn compared(server: &Server) -> u64 {
    let text = server.metrics();
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("ottla_partitions_reconciled_total "));
    line.expect("it is counted").parse().unwrap()
}

/// Creates and deletes topics of one partition.
fn create_and_delete(client: &mut Client) {
    for _ in 0..TOPICS {
        client.create_topic("new", 1);
        let request = DeleteTopicsRequest {
            topic_names: vec!["new".into()],
            timeout_ms: 30_000,
            ..Default::default()
        };
        assert_eq!(
            client.ask_in(5, &request).responses[0].error_code,
            ErrorCode::NONE
        );
    }
}

/// Counts the comparisons made while topics are created and deleted alongside many idle partitions.
fn comparisons(server: &Server) -> u64 {
    let mut client = server.connect();
    client.create_topic("many", MANY);
    // Meanwhile the broker finishes its work on the many partitions.
    create_and_delete(&mut client);
    let before = compared(server);
    create_and_delete(&mut client);
    compared(server) - before
}

#[test]
fn creating_or_deleting_a_topic_reconciles_only_its_own_partitions() {
    let compared = comparisons(&Server::start_in_memory(&MemDisk::inline()));
    // Each topic's partition is compared at its creation and its deletion.
    assert!(
        compared <= 2 * TOPICS + 1,
        "{compared} comparisons for {TOPICS} topics of one partition"
    );
}

#[test]
fn creating_or_deleting_a_topic_does_not_scan_all_partitions_in_cluster_mode() {
    let compared = comparisons(&Server::start_for_others(&MemDisk::inline()));
    assert!(
        compared < u64::from(MANY.unsigned_abs()),
        "{compared} comparisons for {TOPICS} topics of one partition"
    );
}
