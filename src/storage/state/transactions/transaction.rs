//! The coordinator's state for one transactional ID.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{
    PartitionId, PartitionIndex, ProducerIdentity, Timestamp, TopicId, TransactionNumber,
};
use ottla_protocol::value::Text;

/// The partitions in a transaction. They are keyed by topic ID, so a topic that is re-created with
/// the same name is not part of the transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partitions(BTreeMap<TopicId, (Text, BTreeSet<i32>)>);

impl Partitions {
    /// Adds a partition of the topic called `name`.
    pub fn insert(&mut self, id: PartitionId, name: &str) {
        self.0
            .entry(id.topic)
            .or_insert_with(|| (name.into(), BTreeSet::new()))
            .1
            .insert(id.partition.0);
    }

    /// Returns whether the set contains the partition `id`.
    #[must_use]
    pub fn contains(&self, id: PartitionId) -> bool {
        self.0
            .get(&id.topic)
            .is_some_and(|(_, partitions)| partitions.contains(&id.partition.0))
    }

    /// Returns the number of partitions.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0
            .values()
            .map(|(_, partitions)| partitions.len())
            .sum()
    }

    /// Iterates over each topic's ID, name and partition indexes.
    pub fn topics(&self) -> impl Iterator<Item = (TopicId, &Text, &BTreeSet<i32>)> {
        self.0
            .iter()
            .map(|(id, (name, partitions))| (*id, name, partitions))
    }

    /// Iterates over each partition and the name of its topic.
    pub fn iter(&self) -> impl Iterator<Item = (PartitionId, &Text)> {
        self.topics().flat_map(|(topic, name, partitions)| {
            partitions.iter().map(move |at| {
                (
                    PartitionId {
                        topic,
                        partition: PartitionIndex(*at),
                    },
                    name,
                )
            })
        })
    }
}

/// The state of a transactional ID, as defined by Kafka.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// The producer has not started a transaction.
    #[default]
    Empty,
    /// A transaction is in progress and has at least one partition.
    Ongoing,
    /// The outcome is decided, but the markers have not all been delivered.
    Prepare {
        /// `true` for a commit, `false` for an abort.
        commits: bool,
        /// The producer ID and epoch that the markers carry. Differs from the current producer if
        /// the epoch was exhausted and a new ID was assigned.
        marked: ProducerIdentity,
    },
    /// The marker has been written to every partition.
    Complete {
        /// `true` for a commit, `false` for an abort.
        commits: bool,
    },
}

impl State {
    /// Kafka's state names, indexed by the state's code in a record. Neither Kafka nor Ottla
    /// persists the last two states.
    pub const NAMES: [&str; 8] = [
        "Empty",
        "Ongoing",
        "PrepareCommit",
        "PrepareAbort",
        "CompleteCommit",
        "CompleteAbort",
        "Dead",
        "PrepareEpochFence",
    ];

    /// Returns the state's code in a record.
    pub(super) const fn number(self) -> u8 {
        match self {
            Self::Empty => 0,
            Self::Ongoing => 1,
            Self::Prepare { commits: true, .. } => 2,
            Self::Prepare { commits: false, .. } => 3,
            Self::Complete { commits: true } => 4,
            Self::Complete { commits: false } => 5,
        }
    }

    /// Returns the state name that is reported to clients.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::NAMES[usize::from(self.number())]
    }

    /// Returns whether the last transaction commits, or `None` if its outcome is undecided.
    pub(super) const fn outcome(self) -> Option<bool> {
        match self {
            Self::Prepare { commits, .. } | Self::Complete { commits } => Some(commits),
            Self::Empty | Self::Ongoing => None,
        }
    }
}

/// The state of a transactional ID: its producer and its current or most recent transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    /// The current producer ID and epoch. No other producer may write.
    pub producer: ProducerIdentity,
    /// The same producer's previous ID and epoch, kept while the producer may not have received the
    /// new ones. Never refers to a producer that was fenced by another.
    pub previous: Option<ProducerIdentity>,
    /// The transaction state.
    pub state: State,
    /// The transaction number.
    pub number: TransactionNumber,
    /// The partitions in the transaction. Cleared when the transaction completes.
    pub partitions: Partitions,
    /// The transaction timeout in milliseconds.
    pub timeout_ms: i32,
    /// The time at which the transaction started.
    pub began: Option<Timestamp>,
    /// The time of the last update.
    pub updated: Timestamp,
}

impl Transaction {
    /// Returns the producer ID and epoch by which the transaction's partitions know the producer.
    #[must_use]
    pub const fn named(&self) -> ProducerIdentity {
        match self.state {
            State::Prepare { marked, .. } => marked,
            _ => self.producer,
        }
    }
}
