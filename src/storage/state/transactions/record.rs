//! The records of `__transaction_state`, in Kafka's format. Tagged fields from 10000 up are
//! specific to Ottla, and Kafka's tools skip them.

use bytes::Bytes;
use ottla_base::ids::{
    PartitionId, PartitionIndex, ProducerIdentity, Timestamp, TopicId, TransactionNumber,
};
use ottla_protocol::primitive::DecodeError;
use ottla_protocol::value::Text;
use ottla_protocol::wire::{Wire, message};

use super::transaction::{Partitions, State, Transaction};
use crate::groups::record::{NEVER, encode, versioned, wire_context};

const KEY: i16 = 0;
/// The record value version, which is the first version that supports tagged fields.
const VALUE: i16 = 1;

message! {
    /// The persisted state of a transactional ID.
    part TransactionValue {
        /// The producer ID. While markers are pending, this is the producer ID that the markers
        /// carry.
        producer_id: i64 [0..],
        /// The producer epoch.
        producer_epoch: i16 [0..],
        /// The transaction timeout in milliseconds.
        timeout_ms: i32 [0..],
        /// The numeric code of the transaction state.
        status: i8 [0..],
        /// The partitions in the transaction, grouped by topic.
        topics: Option<Vec<TopicValue>> [0..] [null 0..],
        /// The time of the last update.
        last_update_timestamp: i64 [0..],
        /// The time at which the transaction started, or -1.
        start_timestamp: i64 [0..],
        /// The previous producer ID, which the producer may still be using, or -1.
        previous_producer_id: i64 [1..] [tag 0] [or -1],
        /// The producer ID for the next transaction if it differs from the ID in the markers, or
        /// -1.
        next_producer_id: i64 [1..] [tag 1] [or -1],
        /// The epoch that belongs to `previous_producer_id`.
        previous_producer_epoch: i16 [1..] [tag 10000] [or -1],
        /// The transaction number.
        number: i32 [1..] [tag 10001],
    }

    /// Partitions of one topic.
    part TopicValue {
        /// The topic name.
        name: Text [0..],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
        /// The topic ID.
        topic_id: TopicId [1..] [tag 10000],
    }
}

/// An error from decoding a `__transaction_state` record.
#[derive(Debug, thiserror::Error)]
pub enum RecordDecodeError {
    /// The record is corrupt.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
    /// The record has an unknown version or state, which means that a newer release wrote it.
    #[error("unknown {0}: {1}")]
    Unknown(&'static str, i16),
}

/// Encodes the record key for a transactional ID.
#[must_use]
pub fn key(id: &Text) -> Bytes {
    encode(KEY, NEVER, id)
}

/// Encodes the record value for a transactional ID's state.
#[must_use]
pub fn value(of: &Transaction) -> Bytes {
    let named = of.named();
    let topics = of
        .partitions
        .topics()
        .map(|(topic_id, name, partitions)| TopicValue {
            name: name.clone(),
            partitions: partitions.iter().copied().collect(),
            topic_id,
        });
    let value = TransactionValue {
        producer_id: named.id.0,
        producer_epoch: named.epoch.0,
        timeout_ms: of.timeout_ms,
        status: of.state.number().cast_signed(),
        topics: (of.state != State::Empty).then(|| topics.collect()),
        last_update_timestamp: of.updated.0,
        start_timestamp: of.began.map_or(-1, |at| at.0),
        previous_producer_id: of.previous.map_or(-1, |it| it.id.0),
        next_producer_id: if named == of.producer {
            -1
        } else {
            of.producer.id.0
        },
        previous_producer_epoch: of.previous.map_or(-1, |it| it.epoch.0),
        number: of.number.0,
    };
    encode(VALUE, VALUE, &value)
}

/// Decodes a record into its transactional ID and state.
///
/// # Errors
/// Returns an error if the record is corrupt or was written by a newer release.
pub fn decode(key: &[u8], value: &[u8]) -> Result<(Text, Transaction), RecordDecodeError> {
    let id = match versioned(key)? {
        (KEY, mut reader) => Text::read(&mut reader, wire_context(KEY, NEVER))?.detached(),
        (other, _) => return Err(RecordDecodeError::Unknown("key version", other)),
    };
    let value = match versioned(value)? {
        (VALUE, mut reader) => TransactionValue::read(&mut reader, wire_context(VALUE, VALUE))?,
        (other, _) => return Err(RecordDecodeError::Unknown("value version", other)),
    };

    let named = ProducerIdentity::new(value.producer_id, value.producer_epoch);
    let state = match value.status {
        0 => State::Empty,
        1 => State::Ongoing,
        2 | 3 => State::Prepare {
            commits: value.status == 2,
            marked: named,
        },
        4 | 5 => State::Complete {
            commits: value.status == 4,
        },
        other => return Err(RecordDecodeError::Unknown("state", other.into())),
    };
    let mut partitions = Partitions::default();
    for topic in value.topics.iter().flatten() {
        for at in &topic.partitions {
            partitions.insert(
                PartitionId {
                    topic: topic.topic_id,
                    partition: PartitionIndex(*at),
                },
                &topic.name,
            );
        }
    }

    let given = |id: i64, epoch| (id >= 0).then_some(ProducerIdentity::new(id, epoch));
    let transaction = Transaction {
        producer: given(value.next_producer_id, 0).unwrap_or(named),
        previous: given(value.previous_producer_id, value.previous_producer_epoch),
        state,
        number: TransactionNumber(value.number),
        partitions,
        timeout_ms: value.timeout_ms,
        began: Some(Timestamp(value.start_timestamp)).filter(|at| at.0 >= 0),
        updated: Timestamp(value.last_update_timestamp),
    };
    Ok((id, transaction))
}
