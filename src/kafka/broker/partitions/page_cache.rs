//! Tracks the topics whose acknowledged records may be unsynced on this broker.
//!
//! The current topic config is not enough to determine this. After a power failure, an operator may
//! switch a topic to `fsync` while a broker is still offline. That broker's replicas would then
//! vote as if they still had everything they acknowledged, violating `forgotten-never-votes`. A
//! topic is therefore added to the `page-cache-topics` file before its first record is acknowledged
//! from the page cache. It stays listed until it no longer uses page-cache durability and all of
//! its records are synced.

use std::collections::BTreeSet;

use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex, TopicId};
use ottla_replica::Replica;
use ottla_state::metadata::PartitionScope;

use super::state::Partitions;

impl Partitions {
    /// Removes topics in `scope` from the `page-cache-topics` file if they are back on `fsync`
    /// durability and it is safe to do so. Topics that cannot be removed yet are rechecked on every
    /// call, regardless of the scope.
    pub(crate) async fn prune_page_cache_topics(&self, scope: &PartitionScope) {
        let noted: Vec<TopicId> = {
            let touched = scope.topics();
            let noted = self.page_cache_topics.noted.lock();
            let due = if scope.is_all() {
                &noted.topics
            } else {
                &touched
            };
            due.union(&noted.leaving)
                .copied()
                .filter(|topic| noted.topics.contains(topic))
                .collect()
        };
        let leaving: BTreeSet<TopicId> = noted
            .into_iter()
            .filter(|topic| self.is_synced_again(*topic))
            .collect();
        let over: BTreeSet<TopicId> = leaving
            .iter()
            .copied()
            .filter(|topic| self.is_safe_to_unlist(*topic))
            .collect();
        self.page_cache_topics.noted.lock().leaving = leaving.difference(&over).copied().collect();
        if over.is_empty() {
            return;
        }

        let forgotten = self
            .page_cache_topics
            .change_on_disk(move |topics| topics.retain(|topic| !over.contains(topic)))
            .await;
        if let Err(error) = forgotten {
            tracing::warn!(%error, "failed to remove topics from page-cache-topics; their local replicas will be rebuilt after a power failure");
        }
    }

    /// Returns whether new records of a topic are synced before this broker acknowledges them.
    fn is_synced_again(&self, topic: TopicId) -> bool {
        let ids = self.replicas.ids_in(&PartitionScope::topic(topic));
        let replicas: Option<Vec<_>> = ids.into_iter().map(|id| self.replicas.get(id)).collect();
        replicas.is_some_and(|replicas| {
            replicas
                .iter()
                .all(|replica| !replica.group().flusher().is_page_cache())
        })
    }

    /// Returns whether a topic can be removed from the `page-cache-topics` file: all of its local
    /// records are synced, and all of its replicas are online and caught up. An offline replica may
    /// return with data missing, and this broker may then need the entry to decide on unclean
    /// recovery. Likewise, a local replica may have records that a later leader has lost.
    fn is_safe_to_unlist(&self, topic: TopicId) -> bool {
        let alive = self.node.alive();
        let is_there = |broker: BrokerId| broker == self.node.me() || alive.contains(&broker);
        let is_whole = self.controller.read(|controller| {
            let scope = PartitionScope::topic(topic);
            let mut partitions = controller
                .partitions_in(&scope)
                .flat_map(|(_, first, replicas)| (first.0..).zip(replicas));
            partitions.all(|(at, replicas)| {
                let id = PartitionId {
                    topic,
                    partition: PartitionIndex(at),
                };
                controller.pending_reassignment(id).is_none()
                    && replicas.iter().all(|replica| is_there(replica.broker))
            })
        });
        let mut held = self
            .replicas
            .ids_in(&PartitionScope::topic(topic))
            .into_iter()
            .filter_map(|id| self.replicas.get(id));
        is_whole
            && held.all(|replica| {
                replica.group().flusher().has_synced_acks() && self.follows_leader(&replica)
            })
    }

    /// Returns whether a replica is the only voter, or has committed an entry of the latest term.
    fn follows_leader(&self, replica: &Replica) -> bool {
        let (group, leader) = (replica.group(), self.node.leader(replica.id()));
        let committed = replica.log().committed().map(|id| id.term);
        group.members().voters == [BTreeSet::from([group.me()])]
            || leader.is_some_and(|(_, term)| committed >= Some(term))
    }
}
