//! Newtypes for all ids and positions, so that a Kafka offset cannot be confused with a Raft index.
//!
//! Positions compare and print as plain numbers. Arithmetic is checked: an overflow is a bug and
//! panics.

use std::fmt;

/// The URL-safe Base64 alphabet (RFC 4648, section 5), which Kafka uses to print ids.
pub const BASE64_URL: &[u8; 64] =
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Declares a newtype over an integer with `Display`, and with `plus` and `next` that panic on
/// overflow.
macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl $name {
            /// Returns this value plus `n`.
            ///
            /// # Panics
            /// Panics on overflow, which indicates a bug.
            #[must_use]
            pub const fn plus(self, n: $inner) -> Self {
                match self.0.checked_add(n) {
                    Some(value) => Self(value),
                    None => panic!("id or position overflows"),
                }
            }

            /// Returns this value plus one.
            #[must_use]
            pub const fn next(self) -> Self {
                self.plus(1)
            }
        }
    };
}

number! {
    /// A Kafka offset: the position of a record in its partition, from 0.
    Offset(i64)
}
number! {
    /// The index of an entry in its partition's Raft log, from 0. Never a Kafka offset.
    RaftIndex(u64)
}
number! {
    /// A Raft term, which is also the Kafka leader epoch. A replica refuses to lead in a term above
    /// [`Term::MAX`].
    Term(u64)
}
number! {
    /// A broker id, as configured by the operator. Never negative.
    BrokerId(i32)
}
number! {
    /// A replica's incarnation number, which the controller assigns and never reuses.
    Incarnation(u64)
}
number! {
    /// A partition's number within its topic, from 0.
    PartitionIndex(i32)
}
number! {
    /// A producer's id (KIP-98).
    ProducerId(i64)
}
number! {
    /// A producer epoch (KIP-98). A newer epoch fences older ones.
    ProducerEpoch(i16)
}
number! {
    /// Milliseconds since the Unix epoch.
    Timestamp(i64)
}

impl Term {
    /// The highest term that fits in a Kafka leader epoch.
    pub const MAX: Self = Self(0x7fff_ffff);

    /// Returns this term as a Kafka leader epoch.
    ///
    /// # Panics
    /// Panics if the term is above [`Term::MAX`]. Such a term never appears in a log, because
    /// replicas refuse to lead in it.
    #[must_use]
    pub fn epoch(self) -> i32 {
        i32::try_from(self.0).expect("no replica leads in a term above Term::MAX")
    }
}

/// A topic id: a random version 4 UUID that is generated each time a topic is created (KIP-516).
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct TopicId(pub [u8; 16]);

/// The order of the bytes. Every lookup of a partition compares ids, and integers do so faster.
impl Ord for TopicId {
    #[inline]
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        match self == other {
            true => std::cmp::Ordering::Equal,
            false => u128::from_be_bytes(self.0).cmp(&u128::from_be_bytes(other.0)),
        }
    }
}

impl PartialOrd for TopicId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        uuid::Uuid::from_bytes(self.0).fmt(f)
    }
}

impl fmt::Debug for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl TopicId {
    /// The id that means "none" on the wire.
    pub const ZERO: Self = Self([0; 16]);
    /// The reserved id of the controller's log. Kafka uses the same id for its metadata topic.
    pub const CONTROLLER: Self = Self([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);

    /// Parses the text form produced by [`fmt::Display`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        uuid::Uuid::try_parse(text)
            .ok()
            .map(|id| Self(id.into_bytes()))
    }
}

/// A producer id and epoch, which together identify one producer instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProducerIdentity {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
}

impl ProducerIdentity {
    /// Creates an identity from the raw id and epoch in a request or batch.
    #[must_use]
    pub const fn new(id: i64, epoch: i16) -> Self {
        Self {
            id: ProducerId(id),
            epoch: ProducerEpoch(epoch),
        }
    }
}

/// The sequence number of a transaction within its transactional id (decision 17). Wraps around to
/// 0 after `i32::MAX`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionNumber(pub i32);

impl TransactionNumber {
    /// The comparison window for wrapping numbers. No message is assumed to be delayed by this many
    /// transactions.
    const LATE_MAX: i32 = 1 << 20;

    /// Returns the number of the next transaction.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.wrapping_add(1) & i32::MAX)
    }

    /// Returns whether this number is equal to or later than `other`, allowing for wraparound.
    #[must_use]
    pub const fn has_reached(self, other: Self) -> bool {
        self.0.wrapping_sub(other.0) & i32::MAX < Self::LATE_MAX
    }
}

/// Identifies a topic partition, along with its Raft group, directory and journal records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionId {
    /// The topic id.
    pub topic: TopicId,
    /// The partition's number within the topic.
    pub partition: PartitionIndex,
}

impl PartitionId {
    /// The id of the controller's Raft group.
    pub const CONTROLLER: Self = Self {
        topic: TopicId::CONTROLLER,
        partition: PartitionIndex(0),
    };

    /// Assigns the partition to one of `count` slots, evenly.
    ///
    /// Uses Fibonacci hashing, because a broker leads every Nth partition of a topic. A plain
    /// remainder would put all of those in one slot if there were N slots.
    #[must_use]
    pub fn slot(self, count: usize) -> usize {
        const GOLDEN_RATIO: u32 = 0x9e37_79b9;
        let [a, b, c, d, ..] = self.topic.0;
        let key = u32::from_be_bytes([a, b, c, d]).wrapping_add(self.partition.0.cast_unsigned());
        ((u64::from(key.wrapping_mul(GOLDEN_RATIO)) * count as u64) >> 32) as usize
    }
}

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.partition)
    }
}

/// A Raft node id, which identifies one incarnation of a replica on one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaId {
    /// The broker that hosts the replica.
    pub broker: BrokerId,
    /// The replica's incarnation. A replica that has lost acknowledged entries rejoins with a new
    /// incarnation.
    pub incarnation: Incarnation,
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.broker, self.incarnation)
    }
}

/// The id of a Raft log entry. Each term has one leader, so the term and index identify an entry
/// across the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId {
    /// The term of the leader that proposed the entry.
    pub term: Term,
    /// The entry's index.
    pub index: RaftIndex,
}

impl LogId {
    /// Returns the log id with the lower index. Both ids must belong to the same log.
    #[must_use]
    pub fn min_index(self, other: Self) -> Self {
        if other.index < self.index {
            other
        } else {
            self
        }
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.term, self.index)
    }
}

/// openraft's test suite creates node ids from integers.
#[cfg(feature = "test-kit")]
impl From<u64> for ReplicaId {
    fn from(number: u64) -> Self {
        Self {
            broker: BrokerId(1),
            incarnation: Incarnation(number),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_id_round_trips_through_its_string_form() {
        let id = TopicId([1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16]);
        assert_eq!(TopicId::parse(&id.to_string()), Some(id));
        assert_eq!(TopicId::parse("not an id"), None);
    }

    #[test]
    fn a_term_is_a_kafka_leader_epoch() {
        assert_eq!(Term(7).epoch(), 7);
        assert_eq!(Term::MAX.epoch(), i32::MAX);
    }
}
