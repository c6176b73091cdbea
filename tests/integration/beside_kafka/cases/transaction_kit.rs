//! Sets up transactional producers for the cases. These requests are not recorded.

use ottla_protocol::error_code::ErrorCode;

use crate::beside_kafka::run::Run;
use crate::support::transactional::{ADD, Identity, Protocol};

/// Adding this value to a producer id yields an unused id.
pub const OTHER_ID: i64 = 1_000_000;

/// Waits until the topic of the transaction coordinators exists.
pub fn await_coordinators(run: &mut Run) {
    run.await_answer(&Identity::new("any").find_coordinator(), |found| {
        found.coordinators[0].error_code == ErrorCode::NONE
    });
}

/// Returns the producer with its next epoch.
pub fn init(run: &mut Run, producer: &Identity) -> Identity {
    let told = run.await_answer(&producer.init(), |told| told.error_code == ErrorCode::NONE);
    run.know_producer(told.producer_id);
    Identity {
        id: told.producer_id,
        epoch: told.producer_epoch,
        ..producer.clone()
    }
}

/// Starts a producer at epoch 1, so that an older epoch exists.
pub fn start(run: &mut Run, name: &str) -> Identity {
    init(run, &Identity::new(name));
    init(run, &Identity::new(name))
}

/// Adds a topic's first partition to the transaction.
pub fn add(run: &mut Run, producer: &Identity, topic: &str) {
    let added = run.ask_in(ADD, &producer.add(ADD, &[(topic, &[0])]));
    assert_eq!(
        added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code,
        ErrorCode::NONE
    );
}

/// Ends the transaction, waits for its markers, and returns the producer identity for the next
/// transaction.
pub fn end(run: &mut Run, producer: &Identity, protocol: Protocol, commits: bool) -> Identity {
    assert_eq!(
        run.ask_in(protocol.end, &producer.end(commits)).error_code,
        ErrorCode::NONE,
        "{producer:?}"
    );
    await_markers(run, producer)
}

/// Waits for the transaction to complete and returns the producer identity that the coordinator
/// then holds.
pub fn await_markers(run: &mut Run, producer: &Identity) -> Identity {
    let told = run.await_answer(&producer.describe(), |told| {
        told.transaction_states[0]
            .transaction_state
            .starts_with("Complete")
    });
    Identity {
        epoch: told.transaction_states[0].producer_epoch,
        ..producer.clone()
    }
}
