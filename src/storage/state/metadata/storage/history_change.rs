//! The records that change the controller's storage history. Requires cluster version 11. Field
//! numbers must never be reused.

use std::collections::BTreeMap;

use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};
use prost::{Message, Oneof};

use super::ownership::{DirectoryOrigin, Lease, OwnershipUpgrade};
use crate::archive::{OffsetSet, Revision};
use crate::topic_config::Values;

/// A set of a topic's partitions.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PartitionSet {
    #[prost(bytes = "vec", tag = "1")]
    bits: Vec<u8>,
}

impl PartitionSet {
    /// Returns whether the set has the partition.
    #[must_use]
    pub fn contains(&self, partition: PartitionIndex) -> bool {
        let at = partition.0.unsigned_abs() as usize;
        self.bits
            .get(at / 8)
            .is_some_and(|it| it >> (at % 8) & 1 == 1)
    }

    /// Adds or removes a partition, and returns whether the set had it.
    pub fn set(&mut self, partition: PartitionIndex, is_member: bool) -> bool {
        let (at, was_member) = (
            partition.0.unsigned_abs() as usize,
            self.contains(partition),
        );
        self.bits.resize(self.bits.len().max(at / 8 + 1), 0);
        self.bits[at / 8] ^= u8::from(was_member != is_member) << (at % 8);
        was_member
    }

    pub(super) fn count(&self) -> u64 {
        self.bits.iter().map(|it| u64::from(it.count_ones())).sum()
    }
}

/// A deleted topic that can still be restored.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DeletedTopic {
    /// The topic's id.
    #[prost(string, tag = "1")]
    pub id: String,
    /// Its name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Its number of partitions.
    #[prost(uint32, tag = "3")]
    pub partitions: u32,
    /// Its replication factor.
    #[prost(uint32, tag = "4")]
    pub replicas: u32,
    /// Its configs.
    #[prost(btree_map = "string, string", tag = "5")]
    pub configs: Values,
    /// The partitions that had a head.
    #[prost(message, required, tag = "6")]
    pub archived: PartitionSet,
    /// When the controller leader noticed the deletion, if it has.
    #[prost(sint64, optional, tag = "7")]
    pub deleted_at: Option<i64>,
    /// Whether its directory also has the objects of another history.
    #[prost(bool, tag = "8")]
    pub is_contested: bool,
    /// See [`RestorePlan::heads`].
    #[prost(btree_map = "int32, message", tag = "9")]
    pub heads: BTreeMap<i32, Revision>,
    /// Whether it was a copy that had not finished.
    #[prost(bool, tag = "10")]
    pub is_unfinished: bool,
}

/// A read that has met a missing or corrupt object, which the partition's leader has yet to verify.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FailedRead {
    #[prost(bytes = "vec", tag = "1")]
    topic: Vec<u8>,
    #[prost(int32, tag = "2")]
    partition: i32,
    /// The offset that was read.
    #[prost(int64, tag = "3")]
    pub offset: i64,
}

impl FailedRead {
    /// Creates the record of a read.
    #[must_use]
    pub fn new(id: PartitionId, offset: i64) -> Self {
        Self {
            topic: id.topic.0.to_vec(),
            partition: id.partition.0,
            offset,
        }
    }

    /// Returns the partition.
    #[must_use]
    pub fn id(&self) -> PartitionId {
        PartitionId {
            topic: TopicId(self.topic[..].try_into().unwrap_or_default()),
            partition: PartitionIndex(self.partition),
        }
    }
}

/// What a partition's restore lacks.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Loss {
    /// The offsets whose objects are missing or corrupt.
    #[prost(message, required, tag = "1")]
    pub offsets: OffsetSet,
    /// What is wrong with the head, if anything.
    #[prost(string, optional, tag = "2")]
    pub head: Option<String>,
    /// Whether the records are served from the store, so that they return with their objects.
    #[prost(bool, tag = "3")]
    pub is_tiered: bool,
}

impl Loss {
    /// Describes the loss, or returns `None` if nothing is lost.
    #[must_use]
    pub fn describe(&self) -> Option<String> {
        let offsets = Some(&self.offsets).filter(|it| !it.is_empty());
        let offsets = offsets.map(|it| format!("{it} are missing or corrupt in the object store"));
        let parts = self.head.clone().into_iter().chain(offsets);
        parts.reduce(|head, offsets| format!("{head}; {offsets}"))
    }
}

/// Which heads a topic is restored from.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RestorePlan {
    /// The time of the backup. `None` means the newest.
    #[prost(sint64, optional, tag = "1")]
    pub as_of: Option<i64>,
    /// The partitions that are known to have had a head.
    #[prost(message, required, tag = "2")]
    pub archived: PartitionSet,
    /// Whether all partitions must have one.
    #[prost(bool, tag = "3")]
    pub is_tiered: bool,
    /// Whether the heads of other partitions are from an archive that has ended.
    #[prost(bool, tag = "4")]
    pub ignores_others: bool,
    /// The heads that the leaders have last reported. An older one is incomplete.
    #[prost(btree_map = "int32, message", tag = "5")]
    pub heads: BTreeMap<i32, Revision>,
    /// The generation of the source's last take-over, or 0. Earlier heads may be another history's.
    #[prost(uint32, tag = "6")]
    pub taken_over_in: u32,
    /// The partitions that the source has itself restored, or was restoring, from such a head.
    #[prost(message, required, tag = "7")]
    pub inherited: PartitionSet,
}

impl RestorePlan {
    /// Returns the plan without the heads of other partitions.
    #[must_use]
    pub fn of(&self, partition: PartitionIndex) -> Self {
        Self {
            archived: self.archived.clone(),
            inherited: self.inherited.clone(),
            heads: BTreeMap::from_iter(self.heads.get(&partition.0).map(|it| (partition.0, *it))),
            ..*self
        }
    }
}

/// A change that concerns one topic.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum TopicChange {
    /// Whether the partition has a head.
    #[prost(bool, tag = "3")]
    Archived(bool),
    /// The plan of the topic's restore.
    #[prost(message, tag = "4")]
    Planned(RestorePlan),
    /// What the partition's restore lacks.
    #[prost(message, tag = "5")]
    Lost(Loss),
    /// The deleted topic can no longer be restored, and its objects may be deleted.
    #[prost(message, tag = "6")]
    Expired(()),
    /// Whether the partition's directory also has the objects of another history. The topic may be
    /// deleted, or lack that partition.
    #[prost(bool, tag = "7")]
    Contested(bool),
    /// The leader has written this head.
    #[prost(message, tag = "8")]
    BackedUp(Revision),
}

/// A [`TopicChange`] with its partition.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TopicRecord {
    #[prost(string, tag = "1")]
    pub(crate) topic: String,
    #[prost(int32, tag = "2")]
    pub(crate) partition: i32,
    #[prost(oneof = "TopicChange", tags = "3, 4, 5, 6, 7, 8")]
    pub(crate) change: Option<TopicChange>,
}

/// A backup of the controller that is in the store.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WrittenBackup {
    /// Its name.
    #[prost(message, required, tag = "1")]
    pub revision: Revision,
    /// The time of its state.
    #[prost(sint64, tag = "2")]
    pub at: i64,
}

/// A change to the [`super::History`]. One that does not fit has no effect.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum HistoryChange {
    /// Sets `storage.keep_deleted`, in milliseconds.
    #[prost(uint64, tag = "1")]
    KeepDeleted(u64),
    /// Precedes the PUT of the next lease.
    #[prost(message, tag = "2")]
    Leased(Lease),
    /// A broker runs on this directory.
    #[prost(message, tag = "3")]
    DirectoryOpened(DirectoryOrigin),
    /// Precedes the PUT of the first generation with leases, which gets this token.
    #[prost(fixed64, tag = "4")]
    UpgradeBegun(u64),
    /// Follows the claim of that generation.
    #[prost(message, tag = "5")]
    Upgraded(OwnershipUpgrade),
    /// Precedes the PUT of a backup.
    #[prost(message, tag = "6")]
    BackupBegun(Revision),
    /// Follows it.
    #[prost(message, tag = "7")]
    BackupWritten(WrittenBackup),
    /// This log's backups below this one are deleted.
    #[prost(message, tag = "8")]
    BackupsDeleted(Revision),
    /// Gives this time to the deleted topics that have none.
    #[prost(sint64, tag = "9")]
    DeletionsNoticed(i64),
    /// The backup that is being restored has this deleted topic.
    #[prost(message, tag = "10")]
    TopicKept(DeletedTopic),
    /// Changes what is known about a topic or a partition.
    #[prost(message, tag = "11")]
    Topic(TopicRecord),
    /// Sets [`super::History::metadata_damage`].
    #[prost(string, tag = "12")]
    MetadataDamage(String),
    /// Adds to [`super::History::failed_reads`].
    #[prost(message, tag = "13")]
    ReadFailed(FailedRead),
    /// Removes from them.
    #[prost(message, tag = "14")]
    ReadVerified(FailedRead),
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct StoredChange {
    #[prost(
        oneof = "HistoryChange",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14"
    )]
    pub(super) change: Option<HistoryChange>,
}

impl HistoryChange {
    /// Returns a change to a partition.
    #[must_use]
    pub fn of_partition(id: PartitionId, change: TopicChange) -> Self {
        Self::Topic(TopicRecord {
            topic: id.topic.to_string(),
            partition: id.partition.0,
            change: Some(change),
        })
    }

    /// Returns a change to a topic.
    #[must_use]
    pub fn of_topic(topic: TopicId, change: TopicChange) -> Self {
        let partition = PartitionIndex(0);
        Self::of_partition(PartitionId { topic, partition }, change)
    }

    /// Returns whether a restore has no use for the change. It must not make a backup due, because
    /// each backup causes such changes.
    pub(crate) const fn is_bookkeeping(&self) -> bool {
        matches!(
            self,
            Self::Leased(_)
                | Self::DirectoryOpened(_)
                | Self::BackupBegun(_)
                | Self::BackupWritten(_)
                | Self::BackupsDeleted(_)
                | Self::ReadFailed(_)
                | Self::ReadVerified(_)
        )
    }

    /// Returns whether the change conflicts with no concurrent one.
    pub(crate) const fn is_independent(&self) -> bool {
        match self {
            Self::Topic(it) => matches!(
                it.change,
                Some(
                    TopicChange::Archived(_)
                        | TopicChange::Lost(_)
                        | TopicChange::Contested(_)
                        | TopicChange::BackedUp(_)
                )
            ),
            other => other.is_bookkeeping(),
        }
    }
}
