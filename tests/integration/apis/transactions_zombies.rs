//! Tests that late requests and requests from the wrong producer are rejected and stay invisible to
//! consumers.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::WriteTxnMarkersRequest;

use crate::apis::kit::{Client, Server};
use crate::apis::transactions_kit::*;
use crate::support::connection::Reply;

/// Asserts that the coordinator and the partitions reject all of a producer's requests with the
/// given error codes.
#[track_caller]
fn assert_refused(zombie: &mut Producer, by_coordinator: ErrorCode, by_partitions: ErrorCode) {
    assert_eq!(zombie.add("t", &[0]), Err(by_coordinator));
    assert_eq!(zombie.produce("t", "zombie"), Err(by_partitions));
    assert_eq!(zombie.produce("untouched", "zombie"), Err(by_partitions));
    assert_eq!(zombie.commit_offset("t", 99), Err(by_partitions));
    assert_eq!(zombie.end(COMMIT), Err(by_coordinator));
    assert_eq!(zombie.end(ABORT), Err(by_coordinator));
    assert_eq!(zombie.init(), Err(ErrorCode::PRODUCER_FENCED));
}

#[test]
fn a_fenced_producer_is_rejected_before_during_and_after_its_successors_transaction() {
    in_both_protocols(|server, client, protocol| {
        client.create_topic("untouched", 1);
        let mut zombie = Producer::start(server, "p", protocol);
        zombie.send("t", "fenced").unwrap();
        zombie.send_offset("t", 98).unwrap();
        let mut successor = Producer::start(server, "p", protocol);
        let mut haunt = || {
            assert_refused(
                &mut zombie,
                ErrorCode::PRODUCER_FENCED,
                ErrorCode::INVALID_PRODUCER_EPOCH,
            )
        };
        haunt();
        assert_eq!(
            (ends(client, "t"), committed(client, "t", true)),
            ((2, 2), Ok(-1))
        );
        successor.send("t", "kept").unwrap();
        successor.send_offset("t", 1).unwrap();
        haunt();
        successor.complete(COMMIT);
        haunt();
        assert_eq!(read(client, "t", 0), ["kept"]);
        assert_eq!(
            (ends(client, "untouched"), committed(client, "t", true)),
            ((0, 0), Ok(1))
        );
    });
}

#[test]
fn a_wrong_producer_id_or_future_epoch_is_rejected_without_affecting_the_transaction() {
    in_both_protocols(|server, client, protocol| {
        client.create_topic("untouched", 1);
        let mut producer = Producer::start(server, "p", protocol);
        producer.send("t", "kept").unwrap();
        let mut other = Producer::claiming(server, producer.identity.off_by(1, 0), protocol);
        assert_refused(
            &mut other,
            ErrorCode::INVALID_PRODUCER_ID_MAPPING,
            ErrorCode::INVALID_PRODUCER_ID_MAPPING,
        );
        let mut ahead = Producer::claiming(server, producer.identity.off_by(0, 1), protocol);
        assert_refused(
            &mut ahead,
            ErrorCode::PRODUCER_FENCED,
            ErrorCode::INVALID_PRODUCER_EPOCH,
        );
        producer.complete(COMMIT);
        assert_eq!(read(client, "t", 0), ["kept"]);
        assert_eq!(ends(client, "t"), (2, 2));
    });
}

#[test]
fn a_batch_or_offset_commit_after_the_abort_marker_does_not_open_a_transaction() {
    in_both_protocols(|server, client, protocol| {
        let mut producer = Producer::start(server, "p", protocol);
        producer.send("t", "aborted").unwrap();
        producer.send_offset("t", 1).unwrap();
        // The producer keeps its epoch and sequence numbers, like a request that is still in
        // flight.
        Producer::claiming(server, producer.identity.clone(), protocol).complete(ABORT);
        let code = if protocol == V1 {
            ErrorCode::TRANSACTION_ABORTABLE
        } else {
            ErrorCode::INVALID_PRODUCER_EPOCH
        };
        assert_eq!(producer.produce("t", "late"), Err(code));
        assert_eq!(producer.commit_offset("t", 2), Err(code));
        assert_eq!(
            (ends(client, "t"), committed(client, "t", true)),
            ((2, 2), Ok(-1))
        );
        assert_eq!(producer.state(), "CompleteAbort");
    });
}

#[test]
fn a_commit_after_the_timeout_fails_and_the_producer_recovers_by_reinitializing() {
    in_both_protocols(|server, client, protocol| {
        let mut producer = about_to_time_out(server, "p", protocol, "t");
        producer.await_outcome(ABORT);
        assert_eq!(
            producer.produce("t", "late"),
            Err(ErrorCode::INVALID_PRODUCER_EPOCH)
        );
        let code = if protocol == V1 {
            ErrorCode::PRODUCER_FENCED
        } else {
            ErrorCode::INVALID_TXN_STATE
        };
        assert_eq!(producer.end(COMMIT), Err(code));
        producer.identity.timeout_ms = 900_000;
        producer.init().unwrap();
        producer.send("t", "kept").unwrap();
        producer.complete(COMMIT);
        assert_eq!(read(client, "t", 0), ["kept"]);
        assert_eq!(committed(client, "t", true), Ok(-1));
    });
}

/// V2 detects the late request by its epoch. V1 can detect it only by its connection, which the
/// producer has abandoned.
#[test]
fn a_delayed_end_txn_does_not_end_the_next_transaction() {
    in_both_protocols(|server, client, protocol| {
        let mut producer = Producer::start(server, "p", protocol);
        for (commits, first, second) in
            [(COMMIT, "kept", "aborted"), (ABORT, "aborted", "kept too")]
        {
            producer.send("t", first).unwrap();
            let late = producer.identity.end(commits);
            let mut given_up = std::mem::replace(&mut producer.client, server.connect());
            producer.end(commits).unwrap();
            producer.send("t", second).unwrap();
            let code = given_up.ask_in(protocol.end, &late).error_code;
            if protocol == V1 {
                assert_eq!(
                    (code, given_up.connection.receive()),
                    (ErrorCode::NOT_COORDINATOR, Reply::Closed)
                );
            } else {
                assert_eq!(code, ErrorCode::PRODUCER_FENCED);
            }
            assert_eq!(producer.state(), "Ongoing");
            producer.complete(!commits);
        }
        assert_eq!(read(client, "t", 0), ["kept", "kept too"]);
    });
}

fn write_marker(client: &mut Client, request: &WriteTxnMarkersRequest) -> ErrorCode {
    client.ask(request).markers[0].topics[0].partitions[0].error_code
}

#[test]
fn markers_sent_by_a_client_neither_end_a_live_transaction_nor_fence_its_producer() {
    in_both_protocols(|server, client, protocol| {
        let mut producer = Producer::start(server, "p", protocol);
        producer.send("t", "kept").unwrap();
        let named = producer.identity.clone();
        for (marker, code) in [
            (
                named.marker("t", COMMIT, i32::MAX),
                ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            ),
            (
                named.marker("t", ABORT, i32::MAX),
                ErrorCode::INVALID_TXN_STATE,
            ),
            (
                named.off_by(0, 1).marker("t", ABORT, i32::MAX),
                ErrorCode::INVALID_PRODUCER_EPOCH,
            ),
            (
                named.off_by(1, 0).marker("t", ABORT, i32::MAX),
                ErrorCode::NONE,
            ),
        ] {
            assert_eq!(write_marker(client, &marker), code, "{marker:?}");
            assert_eq!(ends(client, "t"), (0, 1), "{marker:?}");
        }
        producer.complete(COMMIT);
        assert_eq!(
            write_marker(client, &producer.identity.marker("t", ABORT, i32::MAX)),
            ErrorCode::NONE
        );
        assert_eq!(read(client, "t", 0), ["kept"]);
        assert_eq!(ends(client, "t"), (2, 2));
    });
}

#[test]
fn aborting_a_hanging_transaction_is_idempotent_and_does_not_fence_the_coordinator() {
    let server = Server::start_with(|config| {
        config.topics.retention_ms = None;
        config.transactions.verify_partitions = false;
    });
    let client = &mut server.connect();
    client.create_topic("t", 1);
    let mut producer = Producer::start(&server, "p", V1);
    producer.produce("t", "hanging").unwrap();
    let mut later = Producer::claiming(&server, producer.identity.off_by(0, 1), V1);
    assert_eq!(
        later.produce("t", "joins it"),
        Err(ErrorCode::INVALID_TXN_STATE)
    );
    assert_eq!(ends(client, "t"), (0, 1));
    for _ in 0..2 {
        assert_eq!(
            write_marker(client, &producer.identity.marker("t", ABORT, i32::MAX)),
            ErrorCode::NONE
        );
        assert_eq!(ends(client, "t"), (2, 2));
    }
    producer.send("t", "kept").unwrap();
    producer.complete(COMMIT);
    assert_eq!(read(client, "t", 0), ["kept"]);
}
