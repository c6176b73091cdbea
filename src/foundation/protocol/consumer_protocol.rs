//! The subscriptions and assignments that members of a classic consumer group exchange through the
//! coordinator.
//!
//! This is Kafka's "consumer" protocol, versions 0 to 3 (`ConsumerProtocolSubscription`,
//! `ConsumerProtocolAssignment`). Each message is a version number followed by the fields. Newer
//! versions only append fields, so they are decoded as version 3, as all clients do.

use bytes::Bytes;

use crate::primitive::{DecodeError, Reader, Source, WireContext, Writer};
use crate::value::Text;
use crate::wire::{Wire, message};

/// The protocol type of consumer groups.
pub const CONSUMER: &str = "consumer";
/// The highest supported version.
const NEWEST: i16 = 3;
/// The memory limit for one decoded message.
const HEAP_BYTES_MAX: usize = 16 << 20;

message! {
    /// The subscription of a group member.
    part Subscription {
        /// The names of the subscribed topics.
        topics: Vec<Text> [0..],
        /// Opaque data from the member's assignor.
        user_data: Option<Bytes> [0..] [null 0..],
        /// The partitions that the member currently owns (cooperative rebalancing, KIP-429).
        owned: Vec<TopicPartitions> [1..] [ignorable],
        /// The generation in which the owned partitions were assigned.
        generation: i32 [2..] [or -1] [ignorable],
        /// The member's rack (KIP-881).
        rack: Option<Text> [3..] [null 3..] [ignorable],
    }

    /// The assignment of a group member.
    part Assignment {
        /// The partitions, by topic.
        topics: Vec<TopicPartitions> [0..],
        /// Opaque data from the group leader's assignor.
        user_data: Option<Bytes> [0..] [null 0..],
    }

    /// Partitions of one topic.
    part TopicPartitions {
        /// The topic name.
        topic: Text [0..],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
    }
}

fn at(version: i16) -> WireContext {
    WireContext {
        version,
        flexible: false,
        nullable: false,
    }
}

fn encode(version: i16, value: &impl Wire) -> Bytes {
    let mut writer = Writer::with_capacity(64);
    writer.i16(version);
    value
        .write(&mut writer, at(version))
        .expect("all version-dependent fields are ignorable");
    writer.into_bytes()
}

fn decode<T: Wire>(bytes: Bytes) -> Result<T, DecodeError> {
    let mut reader = Reader::new(bytes, HEAP_BYTES_MAX);
    let version = reader.i16()?.clamp(0, NEWEST);
    T::read(&mut reader, at(version))
}

/// Returns the version of an encoded subscription or assignment, capped at the highest supported
/// version.
///
/// # Errors
/// Fails if `bytes` is too short to hold a version.
pub fn version_of(bytes: &Bytes) -> Result<i16, DecodeError> {
    Ok(Reader::new(bytes.clone(), 0).i16()?.clamp(0, NEWEST))
}

impl Subscription {
    /// Encodes the subscription in the given version.
    #[must_use]
    pub fn encode(&self, version: i16) -> Bytes {
        encode(version.clamp(0, NEWEST), self)
    }

    /// Decodes a subscription.
    ///
    /// # Errors
    /// Fails if the subscription is malformed.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        decode(bytes)
    }
}

impl Assignment {
    /// Encodes the assignment in the given version.
    #[must_use]
    pub fn encode(&self, version: i16) -> Bytes {
        encode(version.clamp(0, NEWEST), self)
    }

    /// Decodes an assignment. Empty input, which means that the group leader omitted the member,
    /// yields an empty assignment.
    ///
    /// # Errors
    /// Fails if the assignment is malformed.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        if bytes.is_empty() {
            Ok(Self::default())
        } else {
            decode(bytes)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partitions(topic: &str, partitions: &[i32]) -> TopicPartitions {
        TopicPartitions {
            topic: topic.into(),
            partitions: partitions.to_vec(),
        }
    }

    #[test]
    fn subscriptions_and_assignments_round_trip_the_fields_of_their_version() {
        let whole = Subscription {
            topics: vec!["a".into(), "b".into()],
            user_data: Some(Bytes::from_static(b"x")),
            owned: vec![partitions("a", &[0, 2])],
            generation: 7,
            rack: Some("r".into()),
        };
        assert_eq!(Subscription::decode(whole.encode(3)), Ok(whole.clone()));
        assert_eq!(
            Subscription::decode(whole.encode(2)),
            Ok(Subscription {
                rack: None,
                ..whole.clone()
            })
        );
        let plain = Subscription {
            owned: Vec::new(),
            generation: -1,
            rack: None,
            ..whole.clone()
        };
        assert_eq!(Subscription::decode(whole.encode(0)), Ok(plain));
        let share = Assignment {
            topics: vec![partitions("a", &[1])],
            user_data: None,
        };
        for version in 0..=NEWEST {
            assert_eq!(Assignment::decode(share.encode(version)), Ok(share.clone()));
        }
    }

    #[test]
    fn a_newer_version_decodes_as_the_latest_known_and_malformed_input_is_an_error() {
        let whole = Subscription {
            topics: vec!["a".into()],
            ..Subscription::default()
        };
        let newer = [&[0, 9], &whole.encode(3)[2..], b"more"].concat();
        assert_eq!(Subscription::decode(newer.into()), Ok(whole.clone()));
        assert_eq!(Assignment::decode(Bytes::new()), Ok(Assignment::default()));
        for bytes in [
            &b"\0"[..],
            b"\0\0\x7f\xff\xff\xff",
            b"\0\0\0\0\0\x01\0\x05a",
        ] {
            assert!(
                Subscription::decode(Bytes::from_static(bytes)).is_err(),
                "{bytes:?}"
            );
            assert!(
                Assignment::decode(Bytes::from_static(bytes)).is_err(),
                "{bytes:?}"
            );
        }
    }
}
