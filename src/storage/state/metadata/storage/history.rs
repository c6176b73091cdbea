//! What the controller records about its own use of the prefix (decision 30). Requires cluster
//! version 11. Field numbers must never be reused.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};
use prost::Message;

use super::history_change::{
    DeletedTopic, FailedRead, HistoryChange, Loss, PartitionSet, RestorePlan, TopicChange,
    TopicRecord, WrittenBackup,
};
use super::ownership::Ownership;
use crate::archive::{Revision, Revisions};
use crate::topic_config::tiering;

/// The value of `storage.keep_deleted` that a new cluster stores, in milliseconds.
pub const DEFAULT_KEEP_DELETED_MS: u64 = 24 * 3_600_000;
/// Beyond this, the oldest failed read is forgotten. Its reader reports it again.
const FAILED_READS_MAX: usize = 256;

#[derive(Clone, PartialEq, Eq, Message)]
struct TopicHistory {
    /// `None` if no partition has ever had a head.
    #[prost(message, optional, tag = "1")]
    archived: Option<PartitionSet>,
    #[prost(message, optional, tag = "2")]
    plan: Option<RestorePlan>,
    #[prost(btree_map = "int32, message", tag = "3")]
    losses: BTreeMap<i32, Loss>,
    /// A set. Protocol Buffers have only maps.
    #[prost(btree_map = "int32, bool", tag = "4")]
    contested: BTreeMap<i32, bool>,
    #[prost(btree_map = "int32, message", tag = "5")]
    heads: BTreeMap<i32, Revision>,
}

/// What this cluster's history has done with its prefix.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct History {
    /// `storage.keep_deleted`. `None` in an upgraded cluster whose operator has not set it.
    #[prost(uint64, optional, tag = "1")]
    pub keep_deleted_ms: Option<u64>,
    /// The index of the last entry that a backup must contain.
    #[prost(uint64, tag = "2")]
    pub changed: u64,
    /// `None` until the cluster claims a generation at cluster version 11.
    #[prost(message, optional, tag = "3")]
    pub ownership: Option<Ownership>,
    /// The token of the first generation with leases, while an upgrade claims it.
    #[prost(fixed64, optional, tag = "4")]
    pub next_token: Option<u64>,
    /// The backups that may be in the store.
    #[prost(message, required, tag = "5")]
    pub backups: Revisions,
    /// The last complete backup since the claim.
    #[prost(message, optional, tag = "6")]
    pub written: Option<WrittenBackup>,
    /// The number of partitions that have a head.
    #[prost(uint64, tag = "7")]
    pub archived_partitions: u64,
    #[prost(btree_map = "string, message", tag = "8")]
    topics: BTreeMap<String, TopicHistory>,
    #[prost(btree_map = "string, message", tag = "9")]
    deleted: BTreeMap<String, DeletedTopic>,
    /// Why the cluster was restored from older metadata than requested. Empty if it was not.
    #[prost(string, tag = "10")]
    pub metadata_damage: String,
    /// The failed reads, oldest first.
    #[prost(message, repeated, tag = "11")]
    pub failed_reads: Vec<FailedRead>,
    /// The time of the first backup since the claim.
    #[prost(sint64, optional, tag = "12")]
    pub first_backup_at: Option<i64>,
}

impl History {
    /// Returns how long deleted objects stay in the store.
    #[must_use]
    pub fn keep_deleted(&self) -> Duration {
        Duration::from_millis(self.keep_deleted_ms.unwrap_or(0))
    }

    /// Returns the partitions that have a head, if any has ever had one.
    #[must_use]
    pub fn archived(&self, topic: TopicId) -> Option<&PartitionSet> {
        self.topics.get(&topic.to_string())?.archived.as_ref()
    }

    /// Returns whether a partition has a head.
    #[must_use]
    pub fn is_archived(&self, id: PartitionId) -> bool {
        self.archived(id.topic)
            .is_some_and(|it| it.contains(id.partition))
    }

    /// Returns whether a partition's directory also has the objects of another history.
    #[must_use]
    pub fn is_contested(&self, id: PartitionId) -> bool {
        self.topics
            .get(&id.topic.to_string())
            .is_some_and(|it| it.contested.contains_key(&id.partition.0))
    }

    /// Iterates over the partitions that are [contested](Self::is_contested).
    pub fn contested(&self) -> impl Iterator<Item = PartitionId> {
        self.topics.iter().flat_map(|(topic, it)| {
            it.contested.keys().filter_map(|index| {
                Some(PartitionId {
                    topic: TopicId::parse(topic)?,
                    partition: PartitionIndex(*index),
                })
            })
        })
    }

    /// Returns the heads that the leaders have last reported, by partition.
    #[must_use]
    pub fn heads(&self, topic: TopicId) -> Option<&BTreeMap<i32, Revision>> {
        Some(&self.topics.get(&topic.to_string())?.heads)
    }

    /// Returns a deleted topic that can still be restored.
    #[must_use]
    pub fn deleted_topic(&self, topic: TopicId) -> Option<&DeletedTopic> {
        self.deleted.get(&topic.to_string())
    }

    /// Returns the plan of the restore that created a topic.
    #[must_use]
    pub fn plan(&self, topic: TopicId) -> Option<&RestorePlan> {
        self.topics.get(&topic.to_string())?.plan.as_ref()
    }

    /// Returns what a partition's restore lacks.
    #[must_use]
    pub fn loss(&self, id: PartitionId) -> Option<&Loss> {
        self.topics
            .get(&id.topic.to_string())?
            .losses
            .get(&id.partition.0)
    }

    /// Iterates over the deleted topics that can still be restored.
    pub fn deleted_topics(&self) -> impl Iterator<Item = (TopicId, &DeletedTopic)> {
        self.deleted
            .values()
            .filter_map(|it| Some((TopicId::parse(&it.id)?, it)))
    }

    /// Returns whether a deleted topic can still be restored.
    #[must_use]
    pub fn keeps(&self, topic: TopicId) -> bool {
        self.deleted.contains_key(&topic.to_string())
    }

    /// Starts the records of a new generation, for brokers with the `registered` directories.
    pub(crate) fn begin_generation(&mut self, registered: BTreeSet<String>) {
        self.ownership = Some(Ownership::new(registered));
        (self.next_token, self.written, self.first_backup_at) = (None, None, None);
    }

    /// Forgets a topic, and with `may_keep` keeps its definition if it had a backup.
    pub(crate) fn remove_topic(&mut self, mut topic: DeletedTopic, may_keep: bool) {
        let TopicHistory {
            archived,
            contested,
            plan,
            heads,
            ..
        } = self.topics.remove(&topic.id).unwrap_or_default();
        (topic.is_contested, topic.heads) = (!contested.is_empty(), heads);
        let had_backup =
            archived.is_some() || plan.is_some() || tiering::is_enabled(&topic.configs);
        self.archived_partitions -= archived.as_ref().map_or(0, PartitionSet::count);
        topic.archived = archived.or(plan.map(|it| it.archived)).unwrap_or_default();
        if may_keep && (topic.is_contested || (had_backup && !self.keep_deleted().is_zero())) {
            self.deleted.insert(topic.id.clone(), topic);
        }
    }

    /// Applies a change. `exists` says whether its partition does.
    pub(crate) fn apply(
        &mut self,
        change: HistoryChange,
        exists: bool,
        registered: impl FnOnce() -> BTreeSet<String>,
    ) {
        match (change, &mut self.ownership) {
            (HistoryChange::KeepDeleted(ms), _) => self.keep_deleted_ms = Some(ms),
            (HistoryChange::Leased(lease), Some(it)) => it.renew(lease),
            (HistoryChange::DirectoryOpened(origin), Some(it)) => it.open(origin, &registered()),
            (HistoryChange::UpgradeBegun(token), None) => _ = self.next_token.get_or_insert(token),
            (HistoryChange::Upgraded(upgrade), Some(it)) => {
                it.upgraded_from = Some(upgrade.generation);
                upgrade
                    .backups
                    .into_iter()
                    .for_each(|it| self.backups.insert(it));
            }
            (HistoryChange::BackupBegun(revision), _) => self.backups.insert(revision),
            (HistoryChange::BackupWritten(backup), _)
                if self.written.is_none_or(|it| it.revision < backup.revision) =>
            {
                self.written = Some(backup);
                self.first_backup_at.get_or_insert(backup.at);
            }
            (HistoryChange::BackupsDeleted(first), _) => self.backups.forget_below(first),
            (HistoryChange::DeletionsNoticed(at), _) => {
                for topic in self.deleted.values_mut() {
                    topic.deleted_at.get_or_insert(at);
                }
            }
            (HistoryChange::TopicKept(topic), _) => {
                _ = self.deleted.insert(topic.id.clone(), topic)
            }
            (HistoryChange::MetadataDamage(why), _) => self.metadata_damage = why,
            (HistoryChange::ReadFailed(read), _) if !self.failed_reads.contains(&read) => {
                if self.failed_reads.len() >= FAILED_READS_MAX {
                    self.failed_reads.remove(0);
                }
                self.failed_reads.push(read);
            }
            (HistoryChange::ReadVerified(read), _) => self.failed_reads.retain(|it| *it != read),
            (HistoryChange::Topic(record), _) => self.apply_to_topic(record, exists),
            _ => {}
        }
    }

    fn apply_to_topic(&mut self, record: TopicRecord, exists: bool) {
        // An earlier backup may have a topic that a later one has as deleted.
        if exists || record.change == Some(TopicChange::Expired(())) {
            self.deleted.remove(&record.topic);
        } else if let Some(topic) = self.deleted.get_mut(&record.topic) {
            topic.is_contested |= record.change == Some(TopicChange::Contested(true));
        }
        let Some(change) = record.change.filter(|_| exists) else {
            return;
        };
        let partition = PartitionIndex(record.partition);
        let topic = self.topics.entry(record.topic).or_default();
        match change {
            TopicChange::Archived(has_head) => {
                let set = topic.archived.get_or_insert_default();
                self.archived_partitions -= u64::from(set.set(partition, has_head));
                self.archived_partitions += u64::from(has_head);
                if !has_head {
                    topic.heads.remove(&record.partition);
                }
            }
            TopicChange::Contested(true) => _ = topic.contested.insert(record.partition, true),
            TopicChange::Contested(false) => _ = topic.contested.remove(&record.partition),
            TopicChange::BackedUp(head) => {
                let last = topic.heads.entry(record.partition).or_default();
                *last = head.max(*last);
            }
            TopicChange::Planned(plan) => topic.plan = Some(plan),
            TopicChange::Lost(loss) => _ = topic.losses.insert(record.partition, loss),
            TopicChange::Expired(()) => {}
        }
    }
}
