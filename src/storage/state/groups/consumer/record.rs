//! The record values that persist a consumer protocol group, in Kafka's formats
//! (`ConsumerGroup*Value`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_base::ids::TopicId;
use ottla_protocol::primitive::DecodeError;
use ottla_protocol::value::Text;
use ottla_protocol::wire::{Wire, message};

use super::super::record::{GroupPart, Record, encode, part_key, versioned, wire_context};

/// Partition indexes, keyed by topic ID.
pub type Partitions = BTreeMap<TopicId, BTreeSet<i32>>;
/// Partition indexes keyed by topic ID, each with the member epoch at which the partition was
/// assigned (KIP-1251).
pub type AssignedPartitions = BTreeMap<TopicId, BTreeMap<i32, i32>>;

/// The version of all record values in this module. This version supports tagged fields.
const VERSION: i16 = 0;

message! {
    /// The record value that stores the group epoch.
    part EpochValue {
        /// The group epoch, which increases whenever a new target assignment must be computed.
        epoch: i32 [0..],
        /// A hash of the subscribed topics' metadata.
        metadata_hash: i64 [0..] [tag 0],
        /// The time at which this epoch began, in milliseconds since the Unix epoch. This field is
        /// specific to Ottla, and Kafka's tools skip it.
        since: i64 [0..] [tag 10000],
    }

    /// A member's metadata.
    part MemberValue {
        /// The group instance ID, for a static member.
        instance_id: Option<Text> [0..] [null 0..],
        /// The member's rack.
        rack_id: Option<Text> [0..] [null 0..],
        /// The client ID.
        client_id: Text [0..],
        /// The client's address.
        client_host: Text [0..],
        /// The subscribed topic names.
        topics: Vec<Text> [0..],
        /// The subscribed topic regex.
        regex: Option<Text> [0..] [null 0..],
        /// How long the member may take to revoke partitions.
        rebalance_timeout_ms: i32 [0..] [or -1],
        /// The server-side assignor that the member requested.
        assignor: Option<Text> [0..] [null 0..],
        /// Additional metadata that is present only if the member uses the classic protocol.
        classic: Option<ClassicValue> [0..] [null 0..] [tag 0],
    }

    /// The additional metadata of a member that uses the classic protocol.
    part ClassicValue {
        /// The session timeout.
        session_timeout_ms: i32 [0..],
        /// The member's supported protocols, in order of preference.
        protocols: Vec<ClassicProtocol> [0..],
    }

    /// A protocol that a classic member supports.
    part ClassicProtocol {
        /// The protocol name.
        name: Text [0..],
        /// The member's metadata for this protocol.
        metadata: Bytes [0..],
    }

    /// The epoch of the target assignment.
    part TargetEpochValue {
        /// The group epoch for which the target assignment was computed.
        epoch: i32 [0..],
        /// The time at which the target assignment was computed, in milliseconds since the Unix
        /// epoch.
        at: i64 [0..] [tag 0],
    }

    /// A member's target assignment.
    part TargetValue {
        /// The target partitions, grouped by topic.
        partitions: Vec<TopicPartitions> [0..],
    }

    /// A member's current assignment.
    part CurrentValue {
        /// The member epoch.
        epoch: i32 [0..],
        /// The previous member epoch, kept in case the member missed the response with the current
        /// one.
        previous_epoch: i32 [0..],
        /// The numeric code of the member's reconciliation state.
        state: i8 [0..],
        /// The partitions that the member may consume.
        assigned: Vec<TopicPartitions> [0..],
        /// The partitions that the member must revoke.
        revoking: Vec<TopicPartitions> [0..],
    }

    /// Partitions of one topic.
    part TopicPartitions {
        /// The topic ID.
        topic: TopicId [0..],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
        /// The epoch at which each partition was assigned to the member, in the order of
        /// `partitions`.
        epochs: Option<Vec<i32>> [0..] [null 0..] [tag 0],
    }

    /// The topics that match a regular expression.
    part RegexValue {
        /// The names of the matching topics.
        topics: Vec<Text> [0..],
        /// The topic metadata version that the regex was matched against.
        version: i64 [0..],
        /// The time at which this record was written, in milliseconds since the Unix epoch.
        at: i64 [0..],
    }
}

/// Builds the record that stores `value` for the given part of a group.
pub fn record(group: &Text, part: &GroupPart, value: &impl Wire) -> Record {
    Record {
        key: part_key(group, part),
        value: Some(encode(VERSION, VERSION, value)),
    }
}

/// Builds the tombstone that deletes the given part of a group.
pub fn tombstone(group: &Text, part: &GroupPart) -> Record {
    Record {
        key: part_key(group, part),
        value: None,
    }
}

/// Decodes a record value.
///
/// # Errors
/// Returns an error if the value is corrupt or was written by a newer release.
pub fn decode<T: Wire>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (version, mut reader) = versioned(bytes)?;
    T::read(&mut reader, wire_context(version, VERSION))
}

/// Converts partitions to their record representation, without assignment epochs.
pub fn partitions_value(partitions: &Partitions) -> Vec<TopicPartitions> {
    let of = |(topic, partitions): (&TopicId, &BTreeSet<i32>)| TopicPartitions {
        topic: *topic,
        partitions: partitions.iter().copied().collect(),
        epochs: None,
    };
    partitions.iter().map(of).collect()
}

/// Converts assigned partitions to their record representation, including the assignment epochs.
pub fn assigned_value(given: &AssignedPartitions) -> Vec<TopicPartitions> {
    let of = |(topic, partitions): (&TopicId, &BTreeMap<i32, i32>)| TopicPartitions {
        topic: *topic,
        partitions: partitions.keys().copied().collect(),
        epochs: Some(partitions.values().copied().collect()),
    };
    given.iter().map(of).collect()
}

/// Converts partitions from their record representation, ignoring assignment epochs.
pub fn partitions_of(value: Vec<TopicPartitions>) -> Partitions {
    value
        .into_iter()
        .map(|it| (it.topic, it.partitions.into_iter().collect()))
        .collect()
}

/// Converts assigned partitions from their record representation. Missing assignment epochs default
/// to `epoch`.
pub fn assigned_of(value: Vec<TopicPartitions>, epoch: i32) -> AssignedPartitions {
    let of = |it: TopicPartitions| {
        let epochs = it.epochs.unwrap_or_default();
        let epochs = epochs.into_iter().chain(std::iter::repeat(epoch));
        (it.topic, it.partitions.into_iter().zip(epochs).collect())
    };
    value.into_iter().map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_match_kafkas_encoding() {
        let value = EpochValue {
            epoch: 7,
            metadata_hash: 0,
            since: 0,
        };
        assert_eq!(&encode(0, 0, &value)[..], b"\0\0\0\0\0\x07\0");
        let target = BTreeMap::from([(TopicId([1; 16]), BTreeSet::from([2, 3]))]);
        let bytes = encode(
            0,
            0,
            &TargetValue {
                partitions: partitions_value(&target),
            },
        );
        let expected = [&b"\0\0\x02"[..], &[1; 16], b"\x03\0\0\0\x02\0\0\0\x03\0\0"].concat();
        assert_eq!(&bytes[..], &expected[..]);
        assert_eq!(
            partitions_of(decode::<TargetValue>(&bytes).unwrap().partitions),
            target
        );
    }

    #[test]
    fn values_round_trip_and_unreadable_ones_are_rejected() {
        let given: AssignedPartitions =
            BTreeMap::from([(TopicId([1; 16]), BTreeMap::from([(2, 5), (3, 6)]))]);
        let value = CurrentValue {
            epoch: 6,
            previous_epoch: 5,
            state: 1,
            assigned: assigned_value(&given),
            revoking: Vec::new(),
        };
        let read: CurrentValue = decode(&encode(0, 0, &value)).unwrap();
        assert_eq!(assigned_of(read.assigned, 6), given);
        let without = partitions_value(&BTreeMap::from([(TopicId([1; 16]), BTreeSet::from([2]))]));
        assert_eq!(
            assigned_of(without, 9),
            BTreeMap::from([(TopicId([1; 16]), BTreeMap::from([(2, 9)]))])
        );
        let classic = ClassicValue {
            session_timeout_ms: 10,
            protocols: vec![ClassicProtocol {
                name: "range".into(),
                metadata: Bytes::from_static(b"x"),
            }],
        };
        let member = MemberValue {
            classic: Some(classic),
            topics: vec!["t".into()],
            ..MemberValue::default()
        };
        assert_eq!(
            decode::<MemberValue>(&encode(0, 0, &member)).unwrap(),
            member
        );
        assert!(
            decode::<MemberValue>(b"\0\x05\0\0").is_err(),
            "a newer or corrupt value is rejected"
        );
    }
}
