//! The records of `__consumer_offsets`, in Kafka's formats. Every key and value starts with its
//! version.

use bytes::Bytes;
use ottla_base::ids::{Offset, PartitionIndex, Timestamp, TopicId};
use ottla_protocol::primitive::{DecodeError, Reader, WireContext, Writer};
use ottla_protocol::value::Text;
use ottla_protocol::wire::{Wire, message};

pub use crate::shard::Record;

/// The key versions that identify an offset record. Only old Kafka releases wrote version 0.
const OFFSET_KEYS: [i16; 2] = [0, 1];
const OFFSET_KEY: i16 = 1;
const GROUP_KEY: i16 = 2;

/// The value version used for stable groups, which Kafka 2.3 and later can read.
const GROUP_VALUE: i16 = 3;
/// The first group value version that supports tagged fields.
const GROUP_VALUE_TAGGED: i16 = 4;
const OFFSET_VALUE: i16 = 4;

/// The heap allocation limit for decoding a persisted value. It is large enough for any value that
/// members can send.
const HEAP_BYTES_MAX: usize = 256 << 20;

message! {
    /// The key of a committed offset.
    part OffsetKey {
        /// The group ID.
        group: Text [0..],
        /// The topic name.
        topic: Text [0..],
        /// The partition index.
        partition: i32 [0..],
    }

    /// A committed offset.
    part OffsetValue {
        /// The offset of the next record to read.
        offset: i64 [0..],
        /// The leader epoch of the last record read, or -1.
        leader_epoch: i32 [3..] [or -1] [ignorable],
        /// The metadata string that the client committed with the offset.
        metadata: Text [0..],
        /// The time of the commit.
        commit_timestamp: i64 [0..],
        /// The time at which the offset expires, or -1 to use the broker's offset retention.
        expire_timestamp: i64 [1..=1] [or -1] [ignorable],
        /// The topic ID. Zero in records written by old Kafka releases.
        topic_id: TopicId [4..] [tag 0] [ignorable],
    }

    /// The key of a group-level record.
    part GroupKey {
        /// The group ID.
        group: Text [0..],
    }

    /// The key of a record about one member, regex or topic within a group.
    part NamedKey {
        /// The group ID.
        group: Text [0..],
        /// The member ID, regex or topic name.
        name: Text [0..],
    }

    /// The persisted state of a classic group.
    part GroupValue {
        /// The protocol type, such as `consumer`.
        protocol_type: Text [0..],
        /// The generation ID.
        generation: i32 [0..],
        /// The selected protocol.
        protocol: Option<Text> [0..] [null 0..],
        /// The member ID of the leader, which computes the assignments.
        leader: Option<Text> [0..] [null 0..],
        /// The time at which the group entered its current state.
        current_state_timestamp: i64 [2..] [or -1] [ignorable],
        /// The members.
        members: Vec<MemberValue> [0..],
        /// The rebalance [`Phase`]. This field is specific to Ottla, and Kafka's tools skip it.
        phase: i8 [4..] [tag 10000],
    }

    /// A member of a classic group.
    part MemberValue {
        /// The member ID.
        member_id: Text [0..],
        /// The group instance ID, for a static member.
        group_instance_id: Option<Text> [3..] [null 3..] [ignorable],
        /// The client ID.
        client_id: Text [0..],
        /// The client's address.
        client_host: Text [0..],
        /// The rebalance timeout in milliseconds, or -1 to use the session timeout.
        rebalance_timeout: i32 [1..] [or -1] [ignorable],
        /// The session timeout in milliseconds.
        session_timeout: i32 [0..],
        /// The member's metadata for the selected protocol.
        subscription: Bytes [0..],
        /// The member's assignment.
        assignment: Bytes [0..],
    }
}

/// The rebalance phase of a persisted group.
///
/// Kafka persists a group only once all members have their assignments. Ottla also persists
/// unfinished rebalances, so that a new coordinator never returns an old assignment for a new
/// generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// All members have their assignments.
    Stable,
    /// All members have joined the generation, but the leader has not sent the assignments yet.
    Completing,
    /// All members must rejoin.
    Preparing,
}

impl Phase {
    fn number(self) -> i8 {
        match self {
            Self::Stable => 0,
            Self::Completing => 1,
            Self::Preparing => 2,
        }
    }

    /// Returns the phase for a persisted code. An unknown code from a newer release maps to
    /// `Preparing`, which makes all members rejoin.
    #[must_use]
    pub fn from_number(number: i8) -> Self {
        match number {
            0 => Self::Stable,
            1 => Self::Completing,
            _ => Self::Preparing,
        }
    }
}

/// The decoded key of a `__consumer_offsets` record.
#[derive(Clone, Debug, PartialEq)]
pub enum Key {
    /// A committed offset.
    Offset(OffsetKey),
    /// A classic group.
    Group(GroupKey),
    /// One part of the state of a consumer protocol group.
    Consumer {
        /// The group ID.
        group: Text,
        /// The part of the group's state that the record holds.
        part: GroupPart,
    },
    /// A record type that this release does not know. Such records are preserved.
    Other(i16),
}

/// Identifies which part of a consumer protocol group's state (KIP-848) a record holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupPart {
    /// The group's epoch.
    Epoch,
    /// The epoch of the target assignment.
    TargetEpoch,
    /// A member's metadata.
    Member(Text),
    /// A member's target assignment.
    Target(Text),
    /// A member's current assignment.
    Current(Text),
    /// The topics that match a regular expression.
    Regex(Text),
}

impl GroupPart {
    /// Returns the key version that identifies this record type.
    const fn number(&self) -> i16 {
        match self {
            Self::Epoch => 3,
            Self::Member(_) => 5,
            Self::TargetEpoch => 6,
            Self::Target(_) => 7,
            Self::Current(_) => 8,
            Self::Regex(_) => 16,
        }
    }
}

/// Returns the wire context for `version`, with flexible encoding from version `flexible_from` on.
pub fn wire_context(version: i16, flexible_from: i16) -> WireContext {
    WireContext {
        version,
        flexible: version >= flexible_from,
        nullable: false,
    }
}

/// Encodes a value, prefixed with its version.
pub(crate) fn encode(version: i16, flexible_from: i16, value: &impl Wire) -> Bytes {
    let mut writer = Writer::with_capacity(64);
    writer.i16(version);
    value
        .write(&mut writer, wire_context(version, flexible_from))
        .expect("every field exists in the written version");
    writer.into_bytes()
}

/// Reads the version prefix, and returns it together with a reader for the remaining bytes.
pub(crate) fn versioned(bytes: &[u8]) -> Result<(i16, Reader), DecodeError> {
    use ottla_protocol::primitive::Source;
    let mut reader = Reader::new(Bytes::copy_from_slice(bytes), HEAP_BYTES_MAX);
    Ok((reader.i16()?, reader))
}

pub(crate) const NEVER: i16 = i16::MAX;

/// Decodes a record key.
///
/// # Errors
/// Returns an error if the key is corrupt.
pub fn decode_key(bytes: &[u8]) -> Result<Key, DecodeError> {
    let (version, mut reader) = versioned(bytes)?;
    let group =
        |reader: &mut Reader| GroupKey::read(reader, wire_context(0, NEVER)).map(|key| key.group);
    let named = |reader: &mut Reader, part: fn(Text) -> GroupPart| {
        let key = NamedKey::read(reader, wire_context(0, NEVER))?;
        Ok(Key::Consumer {
            group: key.group,
            part: part(key.name),
        })
    };
    Ok(match version {
        version if OFFSET_KEYS.contains(&version) => {
            Key::Offset(OffsetKey::read(&mut reader, wire_context(0, NEVER))?)
        }
        GROUP_KEY => Key::Group(GroupKey::read(&mut reader, wire_context(0, NEVER))?),
        3 => Key::Consumer {
            group: group(&mut reader)?,
            part: GroupPart::Epoch,
        },
        6 => Key::Consumer {
            group: group(&mut reader)?,
            part: GroupPart::TargetEpoch,
        },
        5 => named(&mut reader, GroupPart::Member)?,
        7 => named(&mut reader, GroupPart::Target)?,
        8 => named(&mut reader, GroupPart::Current)?,
        16 => named(&mut reader, GroupPart::Regex)?,
        other => Key::Other(other),
    })
}

/// Encodes the key of a group's committed offset for one partition.
#[must_use]
pub fn offset_key(group: &Text, topic: &Text, partition: PartitionIndex) -> Bytes {
    let key = OffsetKey {
        group: group.clone(),
        topic: topic.clone(),
        partition: partition.0,
    };
    encode_key(OFFSET_KEY, &key)
}

/// Returns the key prefix shared by all offsets of a group.
#[must_use]
pub fn offsets_of(group: &Text) -> Bytes {
    encode_key(
        OFFSET_KEY,
        &GroupKey {
            group: group.clone(),
        },
    )
}

/// Returns the key prefix shared by a group's offsets for one topic.
#[must_use]
pub fn offsets_of_topic(group: &Text, topic: &Text) -> Bytes {
    encode_key(
        OFFSET_KEY,
        &NamedKey {
            group: group.clone(),
            name: topic.clone(),
        },
    )
}

/// Encodes the key of a classic group's record.
#[must_use]
pub fn group_key(group: &Text) -> Bytes {
    encode_key(
        GROUP_KEY,
        &GroupKey {
            group: group.clone(),
        },
    )
}

/// Encodes the key for one part of a consumer protocol group's state.
#[must_use]
pub fn part_key(group: &Text, part: &GroupPart) -> Bytes {
    let group = group.clone();
    match part {
        GroupPart::Epoch | GroupPart::TargetEpoch => encode_key(part.number(), &GroupKey { group }),
        GroupPart::Member(name)
        | GroupPart::Target(name)
        | GroupPart::Current(name)
        | GroupPart::Regex(name) => encode_key(
            part.number(),
            &NamedKey {
                group,
                name: name.clone(),
            },
        ),
    }
}

/// Encodes a key. The leading `number` identifies the record type, and the fields always use the
/// version 0 encoding.
fn encode_key(number: i16, key: &impl Wire) -> Bytes {
    let mut writer = Writer::with_capacity(64);
    writer.i16(number);
    key.write(&mut writer, wire_context(0, NEVER))
        .expect("every key field exists in version 0");
    writer.into_bytes()
}

/// A decoded committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The offset of the next record to read.
    pub offset: Offset,
    /// The leader epoch of the last record read, or -1.
    pub leader_epoch: i32,
    /// The metadata string that the client committed with the offset.
    pub metadata: Text,
    /// The time of the commit.
    pub at: Timestamp,
    /// The expiration time, if the client specified a retention time (OffsetCommit up to version
    /// 4).
    pub expires: Option<Timestamp>,
    /// The topic ID, if it was known at commit time.
    pub topic: Option<TopicId>,
}

/// The stored leader epoch of an offset that a cluster link has synced. The value version with an
/// expiry time has no topic id, so this also stands for the highest expiry time.
pub const SYNCED_EPOCH: i32 = i32::MIN;
const SYNCED_EXPIRY: Timestamp = Timestamp(i64::MAX);

impl CommittedOffset {
    /// Returns whether a cluster link has committed the offset.
    #[must_use]
    pub fn is_synced(&self) -> bool {
        self.expires == Some(SYNCED_EXPIRY)
    }

    /// Encodes the record's value.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let value = OffsetValue {
            offset: self.offset.0,
            leader_epoch: self.leader_epoch,
            metadata: self.metadata.clone(),
            commit_timestamp: self.at.0,
            expire_timestamp: self.expires.map_or(-1, |at| at.0),
            topic_id: self.topic.unwrap_or_default(),
        };
        // Only value version 1 has an expiration timestamp.
        encode(
            if self.expires.is_some() {
                1
            } else {
                OFFSET_VALUE
            },
            OFFSET_VALUE,
            &value,
        )
    }

    /// Decodes a record's value.
    ///
    /// # Errors
    /// Returns an error if the value is corrupt or was written by a newer release.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (version, mut reader) = versioned(bytes)?;
        let mut value = OffsetValue::read(&mut reader, wire_context(version, OFFSET_VALUE))?;
        if value.leader_epoch == SYNCED_EPOCH {
            (value.leader_epoch, value.expire_timestamp) = (-1, SYNCED_EXPIRY.0);
        }
        Ok(Self {
            offset: Offset(value.offset),
            leader_epoch: value.leader_epoch,
            metadata: value.metadata,
            at: Timestamp(value.commit_timestamp),
            expires: Some(Timestamp(value.expire_timestamp)).filter(|at| at.0 >= 0),
            topic: Some(value.topic_id).filter(|id| *id != TopicId::default()),
        })
    }
}

impl GroupValue {
    /// Encodes the record's value, using the oldest version that can represent `phase`.
    #[must_use]
    pub fn encode(mut self, phase: Phase) -> Bytes {
        self.phase = phase.number();
        let version = if phase == Phase::Stable {
            GROUP_VALUE
        } else {
            GROUP_VALUE_TAGGED
        };
        encode(version, GROUP_VALUE_TAGGED, &self)
    }

    /// Decodes a record's value.
    ///
    /// # Errors
    /// Returns an error if the value is corrupt or was written by a newer release.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (version, mut reader) = versioned(bytes)?;
        Self::read(&mut reader, wire_context(version, GROUP_VALUE_TAGGED))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Text {
        Text::from(text)
    }

    #[test]
    fn keys_and_values_match_kafkas_encoding() {
        assert_eq!(&group_key(&text("g"))[..], b"\0\x02\0\x01g");
        let key = offset_key(&text("g"), &text("to"), PartitionIndex(7));
        assert_eq!(&key[..], b"\0\x01\0\x01g\0\x02to\0\0\0\x07");
        assert!(key.starts_with(&offsets_of(&text("g"))));
        assert!(!key.starts_with(&offsets_of(&text("h"))));
        assert!(key.starts_with(&offsets_of_topic(&text("g"), &text("to"))));
        assert!(!key.starts_with(&offsets_of_topic(&text("g"), &text("t"))));
        let committed = CommittedOffset {
            offset: Offset(5),
            leader_epoch: 2,
            metadata: text("m"),
            at: Timestamp(9),
            expires: None,
            topic: None,
        };
        assert_eq!(
            &committed.encode()[..],
            b"\0\x04\0\0\0\0\0\0\0\x05\0\0\0\x02\x02m\0\0\0\0\0\0\0\x09\0"
        );
    }

    #[test]
    fn offset_and_group_values_round_trip() {
        for (expires, topic, leader_epoch) in [
            (None, None, 3),
            (Some(Timestamp(12)), None, -1),
            (None, Some(TopicId([3; 16])), -1),
        ] {
            let metadata = text("what the client keeps");
            let committed = CommittedOffset {
                offset: Offset(5),
                leader_epoch,
                metadata,
                at: Timestamp(9),
                expires,
                topic,
            };
            assert_eq!(
                CommittedOffset::decode(&committed.encode()).unwrap(),
                committed
            );
        }
        let member = MemberValue {
            member_id: text("a-1"),
            group_instance_id: Some(text("a")),
            client_id: text("c"),
            client_host: text("/127.0.0.1"),
            rebalance_timeout: 60_000,
            session_timeout: 10_000,
            subscription: Bytes::from_static(b"topics"),
            assignment: Bytes::from_static(b"partitions"),
        };
        let value = GroupValue {
            protocol_type: text("consumer"),
            generation: 4,
            protocol: Some(text("range")),
            leader: Some(text("a-1")),
            current_state_timestamp: 77,
            members: vec![member],
            phase: 0,
        };
        for phase in [Phase::Stable, Phase::Completing, Phase::Preparing] {
            let read = GroupValue::decode(&value.clone().encode(phase)).unwrap();
            assert_eq!(Phase::from_number(read.phase), phase);
            assert_eq!(GroupValue { phase: 0, ..read }, value);
        }
        assert_eq!(
            value.clone().encode(Phase::Stable)[..2],
            [0, 3],
            "old Kafka tools can read version 3"
        );
    }

    #[test]
    fn each_consumer_group_record_type_has_a_distinct_key() {
        let name = || text("m");
        let parts = [
            (GroupPart::Epoch, &b"\0\x03\0\x01g"[..]),
            (GroupPart::TargetEpoch, b"\0\x06\0\x01g"),
            (GroupPart::Member(name()), b"\0\x05\0\x01g\0\x01m"),
            (GroupPart::Target(name()), b"\0\x07\0\x01g\0\x01m"),
            (GroupPart::Current(name()), b"\0\x08\0\x01g\0\x01m"),
            (GroupPart::Regex(name()), b"\0\x10\0\x01g\0\x01m"),
        ];
        for (part, bytes) in parts {
            assert_eq!(&part_key(&text("g"), &part)[..], bytes);
            assert_eq!(
                decode_key(bytes),
                Ok(Key::Consumer {
                    group: text("g"),
                    part
                })
            );
        }
    }

    #[test]
    fn keys_are_decoded_by_type_and_corrupt_bytes_are_rejected() {
        let key = offset_key(&text("g"), &text("t"), PartitionIndex(1));
        let old = [&[0, 0], &key[2..]].concat();
        for bytes in [&key[..], &old] {
            assert!(
                matches!(decode_key(bytes), Ok(Key::Offset(key)) if key.topic == "t" && key.partition == 1)
            );
        }
        assert!(
            matches!(decode_key(&group_key(&text("g"))), Ok(Key::Group(key)) if key.group == "g")
        );
        assert!(matches!(decode_key(&[0, 99, 1]), Ok(Key::Other(99))));
        assert!(decode_key(&key[..key.len() - 1]).is_err());
        assert!(decode_key(b"\0").is_err());
        assert!(GroupValue::decode(b"\0\x03\0\x7f").is_err());
    }
}
