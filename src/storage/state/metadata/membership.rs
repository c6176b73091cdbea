//! Tracks partitions whose Raft membership does not yet match their target replicas.
//!
//! A partition's replica list is the desired state. A reassignment is pending until the partition's
//! leader reports that the Raft group consists of exactly these replicas
//! ([`Record::ReplicasSettled`]). Until then, added replicas do not vote. Removed replicas may
//! still vote, so their brokers keep them.

use std::collections::BTreeSet;

use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex, RaftIndex, ReplicaId};

use super::copysets::Fitness;
use super::names::INTERNAL;
pub use super::pending_reassignment::PendingReassignment;
use super::record::{Record, Topic};
use super::state::ClusterMetadata;

/// The target replication factor of internal topics, reached once the cluster has enough brokers.
const INTERNAL_REPLICAS: usize = 3;
/// The maximum number of partitions whose replication factor is increased in one entry.
const EXPANDED_PARTITIONS_MAX: usize = 64;

impl ClusterMetadata {
    /// Returns the pending membership change of a partition, if any.
    #[must_use]
    pub fn pending_reassignment(&self, partition: PartitionId) -> Option<&PendingReassignment> {
        self.moving.get(&partition)
    }

    /// Iterates over all partitions with a pending membership change.
    pub fn pending_reassignments(
        &self,
    ) -> impl Iterator<Item = (PartitionId, &PendingReassignment)> {
        self.moving
            .iter()
            .map(|(partition, moving)| (*partition, moving))
    }

    /// Returns the replicas that are reported to clients. As in Kafka, replicas that are being
    /// removed are listed last until the reassignment completes.
    pub fn reported_replicas(&self, partition: PartitionId) -> impl Iterator<Item = ReplicaId> {
        let moving = self
            .moving
            .get(&partition)
            .filter(|moving| moving.original_replicas.is_some());
        let removing = moving
            .map(|moving| moving.removing.as_slice())
            .unwrap_or_default();
        self.replicas(partition)
            .unwrap_or_default()
            .iter()
            .chain(removing)
            .copied()
    }

    /// Returns the brokers that currently host a partition's data, excluding those whose replicas
    /// are still catching up, or whose copies were abandoned.
    #[must_use]
    pub fn holders(&self, partition: PartitionId) -> Vec<BrokerId> {
        self.iter_holders(partition).collect()
    }

    /// Like [`Self::holders`], but does not allocate.
    pub fn iter_holders(&self, partition: PartitionId) -> impl Iterator<Item = BrokerId> {
        let moving = self.moving.get(&partition);
        self.reported_replicas(partition)
            .filter(move |replica| {
                moving.is_none_or(|it| {
                    !it.adding.contains(replica)
                        && it
                            .original_replicas
                            .as_ref()
                            .is_none_or(|it| it.contains(replica))
                })
            })
            .map(|it| it.broker)
    }

    /// Caps `min.insync.replicas` at the replication factor. During a reassignment, that is the lower
    /// of the old and the new one, because added replicas do not vote yet.
    #[must_use]
    pub fn required_replicas(&self, partition: PartitionId, configured: usize) -> usize {
        let before = (self.moving.get(&partition)).and_then(|it| it.original_replicas.as_deref());
        let factors = self.replicas(partition).into_iter().chain(before);
        factors.map(<[_]>::len).min().unwrap_or(0).min(configured)
    }

    /// Returns the voters that a recovered partition can have for now, if brokers that were declared
    /// lost would otherwise keep its other replicas from becoming voters.
    #[must_use]
    pub fn interim_voters(&self, partition: PartitionId) -> Option<BTreeSet<ReplicaId>> {
        let moving = self.moving.get(&partition)?;
        let is_missing = |it: &ReplicaId| moving.adding.contains(it) && self.is_lost(it.broker);
        let missing = moving.adding.iter().filter(|it| is_missing(it)).count();
        let is_held_back = moving.original_replicas.is_none()
            && moving.lost_voters.is_empty()
            && !self.without_majority.contains_key(&partition)
            && (1..moving.adding.len()).contains(&missing);
        let targets = self.replicas(partition)?.iter().copied();
        is_held_back.then(|| targets.filter(|it| !is_missing(it)).collect())
    }

    /// Returns the records that complete the reassignment requested at index `since`, or its step
    /// to the [interim voters](Self::interim_voters), given that `replicas` are now the voters.
    /// Returns no records if the reassignment is already complete or has been superseded.
    #[must_use]
    pub fn decide_settled(
        &self,
        partition: PartitionId,
        replicas: &BTreeSet<ReplicaId>,
        since: RaftIndex,
    ) -> Vec<Record> {
        let wanted = self.replicas(partition).unwrap_or_default();
        let Some(moving) = self.moving.get(&partition).filter(|it| it.since == since) else {
            return Vec::new();
        };
        if self.interim_voters(partition).as_ref() == Some(replicas) {
            // A replica that is removed and assigned again no longer counts as being added.
            let mut others = wanted.to_vec();
            others.retain(|it| !(moving.adding.contains(it) && replicas.contains(it)));
            let assign = |replicas| Record::ReplicasChanged {
                partition,
                replicas,
            };
            return vec![assign(others), assign(wanted.to_vec())];
        }
        if wanted.iter().copied().collect::<BTreeSet<_>>() != *replicas {
            return Vec::new();
        }
        vec![Record::ReplicasSettled {
            partition,
            replicas: wanted.to_vec(),
            since,
        }]
    }

    /// Returns the records that increase the replication factor of internal topics that were
    /// created when the cluster had fewer brokers. Each call handles a limited number of partitions
    /// and places new replicas only on live brokers.
    #[must_use]
    pub fn decide_replicate_internal(&self, is_alive: impl Fn(BrokerId) -> bool) -> Vec<Record> {
        self.decide_replicate_internal_avoiding(is_alive, &BTreeSet::new())
    }

    /// Like [`Self::decide_replicate_internal`], but uses the `avoided` brokers only if needed.
    #[must_use]
    pub fn decide_replicate_internal_avoiding(
        &self,
        is_alive: impl Fn(BrokerId) -> bool,
        avoided: &BTreeSet<BrokerId>,
    ) -> Vec<Record> {
        let wanted = self.placeable_brokers().take(INTERNAL_REPLICAS).count();
        let internal = || INTERNAL.iter().filter_map(|name| self.topic(name));
        let mut all = internal().flat_map(|topic| &topic.partitions);
        if all.all(|replicas| replicas.len() >= wanted) {
            return Vec::new();
        }

        let mut copysets = self.copysets(|it| Fitness::of(is_alive(it), avoided.contains(&it)));
        let mut incarnation = self.next_incarnation;
        let mut records = Vec::new();
        let partitions = internal().flat_map(|topic: &Topic| {
            (0..)
                .zip(&topic.partitions)
                .map(move |(at, it)| (topic.id, at, it))
        });
        for (topic, at, replicas) in partitions {
            let partition = PartitionId {
                topic,
                partition: PartitionIndex(at),
            };
            if replicas.len() >= wanted
                || self.moving.contains_key(&partition)
                || records.len() == EXPANDED_PARTITIONS_MAX
            {
                continue;
            }

            let mut raised = replicas.clone();
            for broker in copysets.plan_expansion(replicas, wanted - replicas.len()) {
                raised.push(ReplicaId {
                    broker,
                    incarnation,
                });
                incarnation = incarnation.next();
            }
            if raised.len() > replicas.len() {
                records.push(Record::ReplicasChanged {
                    partition,
                    replicas: raised,
                });
            }
        }
        records
    }

    /// Returns all replicas in a partition's Raft group, including those that are being removed.
    #[must_use]
    pub fn group_replicas(&self, partition: PartitionId) -> Vec<ReplicaId> {
        let removing = self
            .moving
            .get(&partition)
            .map(|moving| moving.removing.as_slice())
            .unwrap_or_default();
        self.replicas(partition)
            .unwrap_or_default()
            .iter()
            .chain(removing)
            .copied()
            .collect()
    }

    /// Returns the original replicas of a partition that is being reduced to one of them, unless
    /// another of them was lost.
    pub(super) fn before_reduction(&self, partition: PartitionId) -> Option<Vec<ReplicaId>> {
        let moving = self.moving.get(&partition)?;
        let [target] = self.replicas(partition)? else {
            return None;
        };
        moving.original_replicas.clone().filter(|original| {
            are_same(original, &self.group_replicas(partition))
                && moving
                    .lost_voters
                    .iter()
                    .all(|it| it.broker == target.broker)
        })
    }

    /// Returns whether a partition has one target replica, and is still shedding the copies of a
    /// reassignment that was canceled or that has lost its other replicas.
    pub(super) fn returns_to_one_replica(&self, partition: PartitionId) -> bool {
        let (Some(moving), Some([target])) =
            (self.moving.get(&partition), self.replicas(partition))
        else {
            return false;
        };
        moving.original_replicas.is_none()
            || (!moving.removing.is_empty() && self.holders(partition) == [target.broker])
    }

    pub(super) fn change_replicas(
        &mut self,
        partition: PartitionId,
        wanted: Vec<ReplicaId>,
        at: RaftIndex,
    ) -> bool {
        let present = self.group_replicas(partition);
        let distinct: BTreeSet<BrokerId> = wanted.iter().map(|replica| replica.broker).collect();
        let added: Vec<ReplicaId> = wanted
            .iter()
            .copied()
            .filter(|replica| !present.contains(replica))
            .collect();
        let mut next = self.next_incarnation;
        for replica in &added {
            if replica.incarnation < next || replica.incarnation.0 == u64::MAX {
                return false;
            }
            next = replica.incarnation.next();
        }
        if present.is_empty() || wanted.is_empty() || distinct.len() != wanted.len() {
            return false;
        }

        let last = self.moving.remove(&partition).unwrap_or_default();
        let first = self
            .replicas(partition)
            .expect("the partition has replicas")
            .to_vec();
        let still_added = last
            .adding
            .into_iter()
            .filter(|replica| wanted.contains(replica));
        let before = last.original_replicas.unwrap_or_else(|| first.clone());
        let moving = PendingReassignment {
            adding: still_added.chain(added).collect(),
            removing: present
                .into_iter()
                .filter(|replica| !wanted.contains(replica))
                .collect(),
            lost_voters: last.lost_voters,
            original_replicas: Some(before).filter(|before| !are_same(before, &wanted)),
            since: at,
        };

        self.founders.entry(partition).or_insert(first);
        self.set_replicas(partition, wanted);
        self.next_incarnation = next;
        if !moving.is_complete() {
            self.moving.insert(partition, moving);
        }
        true
    }

    pub(super) fn settle_replicas(
        &mut self,
        partition: PartitionId,
        replicas: &[ReplicaId],
        since: Option<RaftIndex>,
    ) -> bool {
        let is_meant =
            |moving: &PendingReassignment| since.is_none_or(|since| since == moving.since);
        let fits = self.replicas(partition) == Some(replicas)
            && self.moving.get(&partition).is_some_and(is_meant);
        if fits {
            // The group has committed a membership change, so it has a quorum and needs no
            // recovery.
            self.without_majority.remove(&partition);
        }
        fits && self.moving.remove(&partition).is_some()
    }

    /// Drops a replica that lost its data while it was being removed. Such a replica must not vote
    /// again.
    pub(super) fn drop_replica(
        &mut self,
        partition: PartitionId,
        replica: ReplicaId,
        at: RaftIndex,
    ) -> bool {
        let Some(moving) = self.moving.get_mut(&partition) else {
            return false;
        };
        let count = moving.removing.len();
        moving.removing.retain(|removing| *removing != replica);
        let fits = moving.removing.len() < count;
        if fits {
            moving.since = at;
            moving.lost_voters.push(replica);
            self.remove_survivor(partition, replica);
        }
        fits
    }

    /// Records that the replica `new` replaces `old` and is not a voter yet.
    pub(super) fn record_replacement(
        &mut self,
        partition: PartitionId,
        old: ReplicaId,
        new: ReplicaId,
        at: RaftIndex,
    ) {
        let moving = self.moving.entry(partition).or_default();
        let count = moving.adding.len();
        moving.adding.retain(|replica| *replica != old);
        if moving.adding.len() == count {
            moving.lost_voters.push(old);
        }
        moving.adding.push(new);
        moving
            .original_replicas
            .iter_mut()
            .flatten()
            .filter(|replica| **replica == old)
            .for_each(|replica| *replica = new);
        moving.since = at;
        self.remove_survivor(partition, old);
    }
}

fn are_same(one: &[ReplicaId], other: &[ReplicaId]) -> bool {
    one.iter().collect::<BTreeSet<_>>() == other.iter().collect()
}

#[cfg(test)]
mod tests;
