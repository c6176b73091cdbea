//! Tracks which partitions and topics the latest controller entries changed, so that brokers, the
//! reassignment task and coordinators do not have to scan the whole state.
//!
//! The change history is not replicated: each broker keeps a bounded number of the changes that it
//! has applied. A reader falls back to a full scan if its version is older than the history or a
//! snapshot has replaced the state.

use std::collections::BTreeSet;

use ottla_base::ids::{PartitionId, PartitionIndex, RaftIndex, ReplicaId, TopicId};
pub use ottla_base::scope::PartitionScope;
use ottla_base::scope::{EVERYTHING, Span, scope_of, span_from, spans_of};

use super::configs::DRAIN;
use super::recent_changes::Change;
use super::record::DirectoryChange;
use super::record::{Record, Resource, Topic};
use super::state::ClusterMetadata;
use super::storage::StorageChange;
use crate::access;
use crate::links::LinkChange;
use crate::tables::TableChange;
use crate::tenants::TenantChange;
use crate::topic_config::DURABILITY;

impl ClusterMetadata {
    /// Adds `record` to the change history. Must be called before the record is applied, while the
    /// name of a deleted topic can still be looked up.
    pub(super) fn track_change(&mut self, record: &Record, at: RaftIndex) {
        if !record.is_independent()
            && !matches!(
                record,
                Record::Schema(_)
                    | Record::Tenant(TenantChange::Schema(..))
                    | Record::Storage(StorageChange::PartitionRestored(..))
            )
        {
            self.changes.metadata_changed = at;
        }
        let name = |topic: &TopicId| self.topics.get(topic).map(|topic| topic.name.clone());
        let all_of = |topic: TopicId| span_from(topic, PartitionIndex(0));
        let (span, topic) = match record {
            Record::TopicCreated(topic) => (all_of(topic.id), Some(topic.name.clone())),
            Record::TopicDeleted { topic } => (all_of(*topic), name(topic)),
            Record::PartitionsAdded { topic, first, .. } => {
                (span_from(*topic, *first), name(topic))
            }
            // A drain affects partitions only through the reassignments that follow it.
            Record::ConfigSet { name, .. } | Record::ConfigRemoved { name, .. }
                if name == DRAIN =>
            {
                self.changes.balancer_changed = at;
                return;
            }
            Record::Link(LinkChange::Mirror(topic, _)) => (all_of(*topic), None),
            Record::Tenant(TenantChange::ViewSet(view)) => {
                (all_of(view.id), Some(view.name.clone()))
            }
            Record::Tenant(TenantChange::ViewDeleted(id)) => {
                (all_of(*id), self.tenants.views().name_of(*id).cloned())
            }
            // The table moves to the topic that now has its name.
            Record::Table(TableChange::Rebuilt(name)) => match self.topic(name) {
                Some(topic) => (all_of(topic.id), None),
                None => return,
            },
            Record::Table(change) => match change.name().and_then(|it| self.tables.get(it)) {
                Some(table) => (all_of(table.topic), None),
                None => return,
            },
            Record::Balancer(_) => {
                self.changes.balancer_changed = at;
                return;
            }
            Record::ConfigSet { resource, name, .. } | Record::ConfigRemoved { resource, name } => {
                if name == DURABILITY {
                    self.changes.durability_changed = at;
                }
                match resource {
                    Resource::Topic(topic) => (all_of(*topic), None),
                    // Broker configs are the defaults for topic configs, so any topic may be
                    // affected.
                    Resource::Broker(_) | Resource::AllBrokers => (EVERYTHING, None),
                }
            }
            Record::ReplicaReplaced { partition, .. }
            | Record::ReplicasChanged { partition, .. }
            | Record::ReplicasSettled { partition, .. }
            | Record::ReplicaDropped { partition, .. }
            | Record::ReplicaRefounded { partition, .. }
            | Record::Directory(DirectoryChange::LossAccepted(partition))
            | Record::Storage(StorageChange::PartitionRestored(partition, _)) => {
                ((*partition, *partition), None)
            }
            Record::Storage(StorageChange::MetadataRestored { .. })
            | Record::Directory(DirectoryChange::Departed(..) | DirectoryChange::Arrived(..)) => {
                (EVERYTHING, None)
            }
            Record::Access(
                access::AccessChange::Enforced(_)
                | access::AccessChange::AclAdded(_)
                | access::AccessChange::AclRemoved(_),
            )
            | Record::Tenant(TenantChange::Access(
                _,
                access::AccessChange::Enforced(_)
                | access::AccessChange::AclAdded(_)
                | access::AccessChange::AclRemoved(_),
            )) => {
                let namespace = match record {
                    Record::Tenant(TenantChange::Access(it, _)) => it.clone(),
                    _ => String::new(),
                };
                self.changes.rights_changed.insert(namespace, at);
                return;
            }
            Record::BrokerJoined { broker, .. }
            | Record::BrokerDescribed { broker, .. }
            | Record::ControllerReplica {
                replica: ReplicaId { broker, .. },
            }
            | Record::BrokerRemoved { broker }
            | Record::BrokerLost { broker }
            | Record::Access(access::AccessChange::Listeners(broker, _)) => {
                return self.changes.push_registration(*broker, at);
            }
            Record::ClusterFounded { .. }
            | Record::ProducerIdsReserved { .. }
            | Record::Access(_)
            | Record::Client(_)
            | Record::Directory(DirectoryChange::DeclaredLost(_))
            | Record::Link(_)
            | Record::Queue(_)
            | Record::Tenant(_)
            | Record::Schema(_)
            | Record::Storage(_)
            | Record::LevelRaised { .. } => return,
        };
        if let Record::TopicDeleted { topic } | Record::PartitionsAdded { topic, .. } = record {
            // Groups that read the topic through a view are affected too.
            for view in self.tenants.views().of_source(*topic) {
                self.changes.push(Change {
                    at,
                    span,
                    topic: Some(view.name.clone()),
                });
            }
        }
        self.changes.push(Change { at, span, topic });
    }

    /// Returns a version that increases whenever a broker joins, leaves or changes its addresses.
    #[must_use]
    pub const fn brokers_version(&self) -> RaftIndex {
        self.changes.brokers_changed
    }

    /// Returns a version that increases whenever a durability config is set or removed.
    #[must_use]
    pub const fn durability_version(&self) -> RaftIndex {
        self.changes.durability_changed
    }

    /// Returns a version that increases with every change that can affect the balancer's plan.
    #[must_use]
    pub fn placement_version(&self) -> RaftIndex {
        let others = self
            .changes
            .brokers_changed
            .max(self.changes.balancer_changed);
        self.changes
            .latest
            .back()
            .map_or(others, |it| it.at.max(others))
    }

    /// Returns whether `records`, which were decided on the state at `version`, would be decided
    /// the same way now.
    ///
    /// Many brokers register, or complete reassignments or restores, at once, and those decisions
    /// depend only on one broker or partition. A change to the schema registry has its own guards.
    /// Every other decision requires that nothing but the registry and restore results has changed.
    #[must_use]
    pub fn is_still_valid(&self, records: &[Record], version: RaftIndex) -> bool {
        let is_unaffected = |record: &Record| match record {
            Record::ReplicasSettled {
                partition,
                replicas,
                since,
            } => {
                let settled = replicas.iter().copied().collect();
                self.decide_settled(*partition, &settled, *since).first() == Some(record)
            }
            Record::BrokerDescribed { broker, .. }
            | Record::Access(access::AccessChange::Listeners(broker, _)) => {
                self.changes.registration_changed(*broker) <= version
            }
            // These name what they depend on, and have no effect if that has changed.
            Record::Table(
                TableChange::Created(..) | TableChange::Dropped(..) | TableChange::Feature(..),
            ) => true,
            Record::Schema(update) => self.schemas.accepts(update),
            Record::Tenant(TenantChange::Schema(namespace, update)) => self
                .tenants
                .get(namespace)
                .is_some_and(|it| it.schemas.accepts(update)),
            Record::Storage(StorageChange::PartitionRestored(partition, _)) => {
                let source = self.storage.pending_restore(*partition);
                source.is_some_and(|source| source.requested <= version)
            }
            _ => record.is_independent() || self.changes.metadata_changed <= version,
        };
        version == self.version() || version < self.version() && records.iter().all(is_unaffected)
    }

    /// Returns the partitions that have changed since `version`. Returns all partitions if
    /// `version` is `None` or older than the change history.
    #[must_use]
    pub fn partitions_changed_since(&self, version: Option<RaftIndex>) -> PartitionScope {
        match version.and_then(|version| self.changes.since(version)) {
            Some(changes) => scope_of(changes.map(|change| change.span).collect()),
            None => PartitionScope::all(),
        }
    }

    /// Returns the names of the topics that were created, deleted or expanded after the entry at
    /// `index`. Returns `None` if the change history does not reach back that far, or if an ACL
    /// change may have altered which topics clients can see.
    #[must_use]
    pub fn topics_changed_since(&self, index: RaftIndex) -> Option<BTreeSet<&str>> {
        self.topics_changed_for(Some(""), index)
    }

    /// Like [`Self::topics_changed_since`], but only the ACLs of one tenant count, or none.
    #[must_use]
    pub fn topics_changed_for(
        &self,
        namespace: Option<&str>,
        index: RaftIndex,
    ) -> Option<BTreeSet<&str>> {
        if Some(&index) < namespace.and_then(|it| self.changes.rights_changed.get(it)) {
            return None;
        }
        Some(
            self.changes
                .since(index)?
                .filter_map(|change| change.topic.as_deref())
                .collect(),
        )
    }

    /// Iterates in id order over the partitions after `last`, or over all partitions if it is
    /// `None`. Callers use it to scan the partitions in slices and release the lock in between.
    pub fn partitions_after(
        &self,
        last: Option<PartitionId>,
    ) -> impl Iterator<Item = (PartitionId, &[ReplicaId])> {
        let first = last.map_or(TopicId::ZERO, |last| last.topic);
        self.topics.range(first..).flat_map(move |(id, topic)| {
            let same_topic = last.filter(|last| last.topic == *id);
            let start = same_topic.map_or(0, |last| last.partition.0.saturating_add(1));
            let rest = topic
                .partitions
                .iter()
                .skip(usize::try_from(start).unwrap_or(0));
            rest.zip(start..).map(|(replicas, at)| {
                let (topic, partition) = (*id, PartitionIndex(at));
                (PartitionId { topic, partition }, replicas.as_slice())
            })
        })
    }

    /// Iterates over the partition ranges in `scope`, yielding the topic, the index of the range's
    /// first partition, and the replicas of each partition in the range.
    pub fn partitions_in<'a>(
        &'a self,
        scope: &'a PartitionScope,
    ) -> impl Iterator<Item = (&'a Topic, PartitionIndex, &'a [Vec<ReplicaId>])> {
        let in_span = |(first, last): &'a Span| {
            self.topics
                .range(first.topic..=last.topic)
                .map(move |(id, topic)| {
                    let count = topic.partitions.len();
                    let place = |partition: PartitionIndex| {
                        usize::try_from(partition.0).unwrap_or(0).min(count)
                    };
                    let begin = if *id == first.topic {
                        place(first.partition)
                    } else {
                        0
                    };
                    let end = if *id == last.topic {
                        place(last.partition).saturating_add(1).min(count)
                    } else {
                        count
                    };
                    let index = i32::try_from(begin).expect("partitions are numbered in 32 bits");
                    (topic, PartitionIndex(index), &topic.partitions[begin..end])
                })
        };
        spans_of(scope).iter().flat_map(in_span)
    }
}

#[cfg(test)]
mod tests;
