//! Automatic reassignments, which move replicas off draining brokers and even out replica counts
//! across brokers.
//!
//! Only a few reassignments run at a time, because each copies a replica and may leave its
//! partition briefly leaderless.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{BrokerId, Incarnation, PartitionId, PartitionIndex, ReplicaId};

use super::copysets::Copysets;
use super::names::is_internal;
use super::record::Record;
use super::replica_counts::ReplicaCounts;
use super::state::ClusterMetadata;

/// The maximum number of concurrent reassignments that the balancer allows.
pub const CONCURRENT_REASSIGNMENTS_MAX: usize = 8;
/// Rebalancing starts when the replica counts of two brokers differ by at least this much.
const IMBALANCE_TO_START: usize = 3;
/// Once started, rebalancing continues while the replica counts of two brokers differ by at least
/// this much.
const IMBALANCE_TO_CONTINUE: usize = 2;
/// A large cluster tolerates a difference of the mean replica count divided by this number, and
/// starts rebalancing at twice that difference. With bounded neighbors, the last few percent would
/// cost more copies than all the rest.
const TOLERATED_SHARE: usize = 20;

/// Broker availability, as observed by the caller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Availability {
    /// Brokers that have been continuously online for some time.
    pub steady: BTreeSet<BrokerId>,
    /// Brokers that have been offline for a long time. Replicas that were being moved to them are
    /// placed elsewhere.
    pub lost: BTreeSet<BrokerId>,
}

/// Tracks each broker's replica count and preferred leader count while reassignments are planned.
struct BrokerLoads<'a> {
    controller: &'a ClusterMetadata,
    /// The brokers that may receive replicas.
    targets: BTreeSet<BrokerId>,
    draining: BTreeSet<BrokerId>,
    /// The planner that bounds each broker's neighbors. `None` in a small cluster.
    copysets: Option<Copysets>,
    held: BTreeMap<BrokerId, usize>,
    led: BTreeMap<BrokerId, usize>,
    next: Incarnation,
    records: Vec<Record>,
}

impl ClusterMetadata {
    /// Plans the next reassignments. Replicas are moved off draining brokers and, if `evens_out` is
    /// set, off brokers that host more replicas than others.
    #[must_use]
    pub fn decide_rebalance(&self, presence: &Availability, evens_out: bool) -> Vec<Record> {
        let is_under_way = |id: &PartitionId| {
            let moving = self
                .pending_reassignment(*id)
                .filter(|moving| moving.original_replicas.is_some());
            moving.is_some_and(|moving| {
                moving
                    .adding
                    .iter()
                    .all(|replica| !presence.lost.contains(&replica.broker))
            })
        };
        let under_way = self
            .pending_reassignments()
            .filter(|(id, _)| is_under_way(id))
            .count();
        let room = CONCURRENT_REASSIGNMENTS_MAX.saturating_sub(under_way);
        let takers: BTreeSet<BrokerId> = self
            .placeable_brokers()
            .filter(|broker| presence.steady.contains(broker))
            .collect();
        let (to_start, to_continue) = self.imbalance_thresholds();
        let worth = |has_started| if has_started { to_continue } else { to_start };
        let drains = self.may_drain();
        if room == 0 || !(drains || evens_out && self.is_uneven(&takers, worth(under_way > 0))) {
            return Vec::new();
        }

        let mut loads = BrokerLoads::of(self, takers);
        if drains {
            for (id, replicas, is_internal) in self.drain_candidates() {
                if loads.records.len() == room {
                    break;
                }
                loads.drain(id, replicas, is_internal, presence);
            }
        }

        if evens_out && loads.records.len() < room {
            let worth = worth(under_way > 0 || !loads.records.is_empty());
            match loads.copysets.take() {
                Some(_) if !self.is_uneven(&loads.targets, worth) => {}
                Some(copysets) => loads.even_out_bounded(copysets, room, to_continue),
                None => loads.even_out(room, worth),
            }
        }
        loads.records
    }

    /// Returns whether a draining broker may still host a replica or be involved in a reassignment.
    fn may_drain(&self) -> bool {
        let is_draining = self.draining_brokers().next().is_some();
        (is_draining && !self.moving.is_empty()) || self.has_undrained_replicas()
    }

    fn has_undrained_replicas(&self) -> bool {
        self.draining_brokers().any(|it| self.counts.held(it) > 0)
    }

    /// Returns the partitions that a drain may have to reassign. Once the draining brokers are
    /// empty, these are only the partitions that are being reassigned.
    fn drain_candidates(&self) -> impl Iterator<Item = (PartitionId, &[ReplicaId], bool)> {
        let scans_all = self.has_undrained_replicas();
        let all = scans_all.then(|| self.partitions()).into_iter().flatten();
        let moving = self.moving.keys().filter(move |_| !scans_all);
        let moving = moving.filter_map(|id| {
            let is_internal = is_internal(&self.topic_by_id(id.topic)?.name);
            Some((*id, self.replicas(*id)?, is_internal))
        });
        all.map(|(id, replicas, is_internal)| (id, &replicas[..], is_internal))
            .chain(moving)
    }

    fn draining_brokers(&self) -> impl Iterator<Item = BrokerId> {
        let configured = self.broker_configs.keys().copied();
        configured.filter(|broker| self.brokers.contains_key(broker) && self.is_draining(*broker))
    }

    /// Returns the differences in replica counts at which rebalancing starts and continues.
    fn imbalance_thresholds(&self) -> (usize, usize) {
        let tolerated = if self.bounds_neighbors() {
            self.counts.total() / self.brokers.len() / TOLERATED_SHARE
        } else {
            0
        };
        (
            IMBALANCE_TO_START.max(2 * tolerated),
            IMBALANCE_TO_CONTINUE.max(tolerated),
        )
    }

    /// Returns whether the replica counts of any two brokers in `among` differ by at least `worth`.
    fn is_uneven(&self, among: &BTreeSet<BrokerId>, worth: usize) -> bool {
        let held = || among.iter().map(|broker| self.counts.held(*broker));
        held().max().unwrap_or(0) >= held().min().unwrap_or(0) + worth
    }

    /// Iterates over all partitions, yielding each one's ID, its replicas, and whether its topic is
    /// internal.
    fn partitions(&self) -> impl Iterator<Item = (PartitionId, &Vec<ReplicaId>, bool)> {
        self.topics().flat_map(|topic| {
            let id = |at| PartitionId {
                topic: topic.id,
                partition: PartitionIndex(at),
            };
            let is_internal = is_internal(&topic.name);
            (0..)
                .zip(&topic.partitions)
                .map(move |(at, replicas)| (id(at), replicas, is_internal))
        })
    }
}

impl<'a> BrokerLoads<'a> {
    fn of(controller: &'a ClusterMetadata, takers: BTreeSet<BrokerId>) -> Self {
        let count = |of: fn(&ReplicaCounts, BrokerId) -> usize| {
            let brokers = controller.brokers.keys();
            brokers
                .map(|id| (*id, of(&controller.counts, *id)))
                .collect()
        };
        let copysets = controller
            .bounds_neighbors()
            .then(|| controller.copysets(|broker| takers.contains(&broker)));
        Self {
            controller,
            targets: takers,
            draining: controller.draining_brokers().collect(),
            copysets,
            held: count(ReplicaCounts::held),
            led: count(ReplicaCounts::led),
            next: controller.next_incarnation,
            records: Vec::new(),
        }
    }

    /// Replaces a partition's replicas on draining brokers, including new replicas whose
    /// destination broker can no longer accept them.
    fn drain(
        &mut self,
        id: PartitionId,
        replicas: &[ReplicaId],
        is_internal: bool,
        presence: &Availability,
    ) {
        let moving = self.controller.pending_reassignment(id);
        let leaves = |broker: BrokerId| self.draining.contains(&broker);
        let had = moving
            .and_then(|moving| moving.original_replicas.as_deref())
            .unwrap_or_default();
        let is_drain = had.iter().any(|replica| leaves(replica.broker));
        let is_stuck = |replica: &ReplicaId| {
            let is_added = moving.is_some_and(|moving| moving.adding.contains(replica));
            is_added
                && (leaves(replica.broker) || is_drain && presence.lost.contains(&replica.broker))
        };
        let goes =
            |replica: &ReplicaId| is_stuck(replica) || moving.is_none() && leaves(replica.broker);
        if !replicas.iter().any(goes) {
            return;
        }

        let mut wanted: Vec<ReplicaId> = Vec::new();
        let mut stays: Vec<ReplicaId> = replicas
            .iter()
            .filter(|replica| !goes(replica))
            .copied()
            .collect();
        if let Some(copysets) = &mut self.copysets {
            let planned = copysets.plan_drain(replicas, &stays, moving.is_none());
            if let Some(brokers) = planned.map(|copyset| copysets.brokers(&copyset)) {
                self.reassign(id, &brokers);
            }
            return;
        }

        let going: BTreeSet<ReplicaId> = replicas
            .iter()
            .filter(|replica| goes(replica))
            .copied()
            .collect();
        for (at, replica) in replicas.iter().enumerate() {
            if !going.contains(replica) {
                wanted.push(*replica);
                continue;
            }
            match self.select_destination(&stays, at == 0) {
                Some(broker) => {
                    let taken = self.move_replica(id, replica.broker, broker, at == 0);
                    stays.push(taken);
                    wanted.push(taken);
                }
                // Internal topics may shrink to fewer replicas when no other broker is available.
                None if is_internal && !stays.is_empty() => {}
                None => return,
            }
        }
        self.records.push(Record::ReplicasChanged {
            partition: id,
            replicas: wanted,
        });
    }

    /// Selects the broker for a new replica alongside the replicas in `beside`. Prefers the rack
    /// with the fewest of those replicas, then the least loaded broker.
    fn select_destination(&self, beside: &[ReplicaId], leads: bool) -> Option<BrokerId> {
        let is_free = |broker: &BrokerId| beside.iter().all(|replica| replica.broker != *broker);
        let free = self.targets.iter().copied().filter(is_free);
        free.min_by_key(|broker| {
            let led = if leads { self.led[broker] } else { 0 };
            (
                self.replicas_in_same_rack(*broker, beside),
                self.held[broker],
                led,
                *broker,
            )
        })
    }

    /// Returns how many of the replicas in `beside` are on the same rack as `broker`.
    fn replicas_in_same_rack(&self, broker: BrokerId, beside: &[ReplicaId]) -> usize {
        let Some(rack) = self.controller.rack(broker) else {
            return 0;
        };
        beside
            .iter()
            .filter(|replica| self.controller.rack(replica.broker) == Some(rack))
            .count()
    }

    /// Accounts for moving a replica from broker `from` to broker `to`. Returns the destination
    /// replica, reusing one that `to` still hosts for this partition if possible.
    fn move_replica(
        &mut self,
        id: PartitionId,
        from: BrokerId,
        to: BrokerId,
        leads: bool,
    ) -> ReplicaId {
        let pass = |counts: &mut BTreeMap<BrokerId, usize>| {
            counts.entry(from).and_modify(|count| *count -= 1);
            counts.entry(to).and_modify(|count| *count += 1);
        };
        pass(&mut self.held);
        if leads {
            pass(&mut self.led);
        }
        self.replica_on(id, to)
    }

    /// Plans the reassignment of a partition to `brokers`.
    fn reassign(&mut self, partition: PartitionId, brokers: &[BrokerId]) {
        let replicas = brokers.iter().map(|to| self.replica_on(partition, *to));
        let replicas = replicas.collect();
        self.records.push(Record::ReplicasChanged {
            partition,
            replicas,
        });
    }

    /// Returns the partition's existing replica on `to`, or allocates a new one.
    fn replica_on(&mut self, id: PartitionId, to: BrokerId) -> ReplicaId {
        let present = self
            .controller
            .group_replicas(id)
            .into_iter()
            .find(|replica| replica.broker == to);
        present.unwrap_or_else(|| {
            let incarnation = self.next;
            self.next = self.next.next();
            ReplicaId {
                broker: to,
                incarnation,
            }
        })
    }

    /// Moves replicas from the most loaded brokers to the least loaded ones until the replica
    /// counts are roughly equal.
    fn even_out(&mut self, room: usize, worth: usize) {
        let taken: BTreeSet<PartitionId> = self.records.iter().filter_map(partition_of).collect();
        let mut worth = worth;
        let mut still: Vec<(PartitionId, &Vec<ReplicaId>)> = self
            .controller
            .partitions()
            .map(|(id, replicas, _)| (id, replicas))
            .filter(|(id, _)| {
                self.controller.pending_reassignment(*id).is_none() && !taken.contains(id)
            })
            .collect();

        while self.records.len() < room {
            let Some((chosen, at, to)) = self.select_replica_to_move(&still, worth) else {
                return;
            };
            let (id, replicas) = still.swap_remove(chosen);
            let mut wanted = replicas.clone();
            wanted[at] = self.move_replica(id, replicas[at].broker, to, at == 0);
            self.records.push(Record::ReplicasChanged {
                partition: id,
                replicas: wanted,
            });
            worth = IMBALANCE_TO_CONTINUE;
        }
    }

    /// Like [`Self::even_out`], but keeps each broker's neighbors bounded.
    fn even_out_bounded(&mut self, mut copysets: Copysets, room: usize, imbalance: usize) {
        let controller = self.controller;
        let taken: BTreeSet<PartitionId> = self.records.iter().filter_map(partition_of).collect();
        // The first partitions of each broker usually suffice. Only if none of them can move are
        // all partitions scanned for other copysets.
        for per_copyset in [usize::MAX, 2] {
            let still = controller
                .partitions()
                .filter(|(id, _, _)| !controller.moving.contains_key(id) && !taken.contains(id))
                .map(|(id, replicas, _)| (id, replicas.as_slice()));
            let mut candidates = copysets.sample(still, imbalance, per_copyset);
            while self.records.len() < room
                && let Some((id, copyset)) = copysets.plan_move(&mut candidates, imbalance)
            {
                self.reassign(id, &copysets.brokers(&copyset));
            }
            if self.records.len() > taken.len() {
                return;
            }
        }
    }

    /// Selects the next replica to move. Returns the index into `partitions`, the index into that
    /// partition's replica list, and the destination broker.
    fn select_replica_to_move(
        &self,
        partitions: &[(PartitionId, &Vec<ReplicaId>)],
        worth: usize,
    ) -> Option<(usize, usize, BrokerId)> {
        let mut by_held: Vec<BrokerId> = self.targets.iter().copied().collect();
        by_held.sort_by_key(|broker| (self.held[broker], *broker));
        for to in &by_held {
            for from in by_held.iter().rev() {
                if self.held[from] < self.held[to] + worth {
                    break;
                }
                if let Some((chosen, at)) = self.choose_between(partitions, *from, *to) {
                    return Some((chosen, at, *to));
                }
            }
        }
        None
    }

    fn choose_between(
        &self,
        partitions: &[(PartitionId, &Vec<ReplicaId>)],
        from: BrokerId,
        to: BrokerId,
    ) -> Option<(usize, usize)> {
        // Prefer to move a preferred leader replica if doing so also evens out the leader counts.
        let wants_lead = self.led[&from] > self.led[&to];
        let fits = |(nth, (_, replicas)): (usize, &(PartitionId, &Vec<ReplicaId>))| {
            let at = replicas.iter().position(|replica| replica.broker == from)?;
            if replicas.iter().any(|replica| replica.broker == to) {
                return None;
            }
            let others: Vec<ReplicaId> = replicas
                .iter()
                .filter(|replica| replica.broker != from)
                .copied()
                .collect();
            let (before, after) = (
                self.replicas_in_same_rack(from, &others),
                self.replicas_in_same_rack(to, &others),
            );
            (after <= before).then_some((after, (at == 0) != wants_lead, nth, at))
        };
        partitions
            .iter()
            .enumerate()
            .filter_map(fits)
            .min()
            .map(|(_, _, nth, at)| (nth, at))
    }
}

fn partition_of(record: &Record) -> Option<PartitionId> {
    match record {
        Record::ReplicasChanged { partition, .. } => Some(*partition),
        _ => None,
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod large_cluster_tests;
