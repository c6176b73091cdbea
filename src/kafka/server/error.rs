//! Maps the broker's internal errors to Kafka error codes. The matches are exhaustive, so a new
//! error variant does not compile until it has a code.
//!
//! Clients do not retry on `UNKNOWN_SERVER_ERROR`, so that code is never used for a transient
//! error.

use std::cmp::Ordering;

use ottla_base::ids::{PartitionId, Term};
use ottla_log::ReadError;
use ottla_protocol::batch::BatchError;
use ottla_protocol::error_code::ErrorCode;
use ottla_replica::set::HostedPartition;
use ottla_replica::{ReadFailure, SubmitError};
use ottla_state::metadata::ErrorKind;
use ottla_state::producer_state::ProducerError;

use crate::context::Context;

/// Returns the error code for a partition that this broker cannot serve.
#[must_use]
pub fn missing_partition(context: &Context, id: PartitionId) -> ErrorCode {
    match context.replicas.held(id) {
        Some(HostedPartition::Offline(_)) => ErrorCode::KAFKA_STORAGE_ERROR,
        Some(HostedPartition::Online(_)) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        // The partition is on other brokers or was just created. This code makes the client refresh
        // its metadata.
        None if context.controller.has_partition(id) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    }
}

/// Returns the error code for a batch that could not be appended.
#[must_use]
pub fn submit(error: &SubmitError) -> ErrorCode {
    match error {
        SubmitError::NotLeader | SubmitError::Unknown => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        SubmitError::StorageFull(_) => ErrorCode::KAFKA_STORAGE_ERROR,
        SubmitError::Refused(refusal) => producer_state_error(*refusal),
    }
}

fn producer_state_error(refusal: ProducerError) -> ErrorCode {
    match refusal {
        ProducerError::OutOfOrder { .. } | ProducerError::NewEpochNotAtZero { .. } => {
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
        }
        ProducerError::TransactionEnded { .. } | ProducerError::InTransaction { .. } => {
            ErrorCode::INVALID_TXN_STATE
        }
        ProducerError::OldEpoch { .. } => ErrorCode::INVALID_PRODUCER_EPOCH,
    }
}

/// Replaces `PRODUCER_FENCED` with `INVALID_PRODUCER_EPOCH` for clients that do not support the
/// newer code (KIP-588).
#[must_use]
pub fn fenced(code: ErrorCode, knows_fenced: bool) -> ErrorCode {
    if code == ErrorCode::PRODUCER_FENCED && !knows_fenced {
        ErrorCode::INVALID_PRODUCER_EPOCH
    } else {
        code
    }
}

/// Returns the error code for a transactional write to a partition that was not added to the
/// transaction (KIP-890).
#[must_use]
pub const fn not_in_transaction(knows_abortable: bool) -> ErrorCode {
    if knows_abortable {
        ErrorCode::TRANSACTION_ABORTABLE
    } else {
        ErrorCode::INVALID_TXN_STATE
    }
}

/// Returns the error code for an invalid batch.
#[must_use]
pub fn batch(error: &BatchError) -> ErrorCode {
    match error {
        BatchError::Length(_) | BatchError::UnknownMagic(_) | BatchError::Crc { .. } => {
            ErrorCode::CORRUPT_MESSAGE
        }
        BatchError::Missing
        | BatchError::OldMagic(_)
        | BatchError::MoreThanOne
        | BatchError::Trailing(_)
        | BatchError::BaseOffset(_)
        | BatchError::Count(_)
        | BatchError::OffsetRange { .. }
        | BatchError::Sequence { .. }
        | BatchError::Control
        | BatchError::Compression(_)
        | BatchError::Record { .. }
        | BatchError::TrailingInBatch(_)
        | BatchError::Packed(_) => ErrorCode::INVALID_RECORD,
        BatchError::Unpacked(_) => ErrorCode::MESSAGE_TOO_LARGE,
    }
}

/// Validates the client's leader epoch against the term in which this broker leads the partition
/// (KIP-320). An epoch of -1 skips the comparison.
///
/// # Errors
/// Fails if this broker is not the leader or if the two epochs differ.
pub fn leader_epoch(term: Option<Term>, known: i32) -> Result<(), ErrorCode> {
    let epoch = term.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?.epoch();
    match known.cmp(&epoch) {
        _ if known < 0 => Ok(()),
        Ordering::Less => Err(ErrorCode::FENCED_LEADER_EPOCH),
        Ordering::Equal => Ok(()),
        Ordering::Greater => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
    }
}

/// Returns the error code for a failed log read.
#[must_use]
pub fn read(error: &ReadError) -> ErrorCode {
    match error {
        ReadError::OutOfRange { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
        // Only this range is corrupt. The client can skip it, and the rest of the log is still
        // served.
        ReadError::Corrupt(_) => ErrorCode::CORRUPT_MESSAGE,
        ReadError::Io(_) => ErrorCode::KAFKA_STORAGE_ERROR,
    }
}

/// Returns the error code for a failed replica read.
#[must_use]
pub fn replica_read(failure: &ReadFailure) -> ErrorCode {
    match failure {
        ReadFailure::Log(error) => read(error),
        ReadFailure::Store(error) if error.is_bad_object() => ErrorCode::CORRUPT_MESSAGE,
        ReadFailure::Store(_) => ErrorCode::KAFKA_STORAGE_ERROR,
        // This code makes the client retry on another broker.
        ReadFailure::Stopped(_) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
    }
}

/// Returns the error code for a change that the controller rejected.
#[must_use]
pub fn controller(kind: ErrorKind) -> ErrorCode {
    match kind {
        ErrorKind::InvalidTopic => ErrorCode::INVALID_TOPIC_EXCEPTION,
        ErrorKind::TopicExists => ErrorCode::TOPIC_ALREADY_EXISTS,
        ErrorKind::UnknownTopic => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ErrorKind::UnknownTopicId => ErrorCode::UNKNOWN_TOPIC_ID,
        ErrorKind::InvalidPartitions => ErrorCode::INVALID_PARTITIONS,
        ErrorKind::InvalidReplicationFactor => ErrorCode::INVALID_REPLICATION_FACTOR,
        ErrorKind::InvalidReplicaAssignment => ErrorCode::INVALID_REPLICA_ASSIGNMENT,
        ErrorKind::NoReassignment => ErrorCode::NO_REASSIGNMENT_IN_PROGRESS,
        ErrorKind::InvalidConfig => ErrorCode::INVALID_CONFIG,
        ErrorKind::InvalidRequest => ErrorCode::INVALID_REQUEST,
        ErrorKind::Limit => ErrorCode::POLICY_VIOLATION,
        ErrorKind::UnknownBroker => ErrorCode::BROKER_ID_NOT_REGISTERED,
        ErrorKind::Exhausted => ErrorCode::UNKNOWN_SERVER_ERROR,
    }
}
