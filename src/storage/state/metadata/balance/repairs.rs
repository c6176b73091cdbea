//! The goals that take replicas off particular brokers: drains, dead brokers, racks and disk space.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{BrokerId, PartitionId, ReplicaId};

use super::model::{
    DRAIN_PERCENT, DiskReport, Goal, HIGH_USAGE_PERCENT, LOW_USAGE_PERCENT, Move, RELIEVED_PERCENT,
};
use super::planner::Planner;
use super::space::LARGE_BYTES_MIN;
use crate::metadata::copysets::{Fitness, RingBroker};
use crate::metadata::names::is_internal;

impl Planner<'_> {
    pub(super) fn drain(&mut self) {
        let cluster = self.cluster;
        let draining: BTreeSet<BrokerId> = cluster.draining_brokers().collect();
        if draining.is_empty() {
            return;
        }
        self.cancel_stuck_moves(true);
        // Once the draining brokers are empty, only running reassignments can need a change.
        let scans_all = draining.iter().any(|it| cluster.counts.held(*it) > 0);
        let all = cluster.partitions_after(None).take_while(|_| scans_all);
        let moving = cluster.moving.keys().take_while(|_| !scans_all);
        for (id, replicas) in all.chain(moving.filter_map(|id| Some((*id, cluster.replicas(*id)?))))
        {
            if self.slots == 0 {
                return;
            }
            self.drain_partition(id, replicas, &draining);
        }
    }

    /// Replaces a partition's replicas on draining brokers, including new replicas whose
    /// destination broker can no longer accept them.
    fn drain_partition(
        &mut self,
        id: PartitionId,
        replicas: &[ReplicaId],
        draining: &BTreeSet<BrokerId>,
    ) {
        let moving = self.cluster.pending_reassignment(id);
        let leaves = |replica: &ReplicaId| draining.contains(&replica.broker);
        let goes = |replica: &ReplicaId| match moving {
            None => leaves(replica),
            Some(moving) => {
                let is_drain = moving.original_replicas.iter().flatten().any(leaves);
                let is_stuck = self.inputs.has_failed(replica.broker);
                moving.adding.contains(replica) && (leaves(replica) || is_drain && is_stuck)
            }
        };
        if self.planned.contains(&id) || !replicas.iter().any(goes) {
            return;
        }

        let stays: Vec<ReplicaId> = replicas.iter().filter(|it| !goes(it)).copied().collect();
        if self.awaits_rack(&stays, replicas.len()) {
            return;
        }
        let may_move_all = moving.is_none() && !self.cluster.balancer.is_manual(id);
        // Internal topics may shrink to fewer replicas when no other broker is available.
        let may_shrink =
            !self.copysets.is_bounded && is_internal(&self.cluster.topics[&id.topic].name);
        let fewest = if may_shrink { 1 } else { replicas.len() };
        let mut too_small = Vec::new();
        for (at, it) in self
            .copysets
            .ring
            .iter_mut()
            .enumerate()
            .take_while(|_| self.space.is_large(id))
        {
            if it.is_online() && !self.space.fits(id, it.id, DRAIN_PERCENT) {
                too_small.push((at, std::mem::replace(&mut it.fitness, Fitness::Full)));
            }
        }
        let planned = (fewest..=replicas.len()).rev().find_map(|size| {
            self.copysets
                .plan_drain(replicas, &stays, size, may_move_all)
        });
        for (at, fitness) in too_small {
            self.copysets.ring[at].fitness = fitness;
        }
        if let Some(after) = planned {
            self.push(id, &after, Goal::Drain);
        }
    }

    /// Returns whether only a broker that may soon be steady can keep a rack from gaining a majority.
    fn awaits_rack(&self, staying: &[ReplicaId], size: usize) -> bool {
        let copysets = &self.copysets;
        let kept = copysets.positions(staying);
        let is_awaited = |(at, it): (usize, &RingBroker)| {
            !it.is_online()
                && !self.inputs.has_failed(it.id)
                && !kept.contains(&at)
                && copysets.in_same_rack(at, &kept) < size / 2
        };
        copysets.ring.iter().enumerate().any(is_awaited)
            && copysets
                .extend_by_rack(&kept, size, Fitness::Avoided, false)
                .is_some_and(|it| copysets.rack_excess(&it) > 0)
    }

    /// Cancels the copies of drains, or else the balancer's other copies, whose destination has
    /// failed or has too little space. Unlike a new destination, that frees the partial copy.
    pub(super) fn cancel_stuck_moves(&mut self, of_drains: bool) {
        let percent = if of_drains {
            DRAIN_PERCENT
        } else {
            HIGH_USAGE_PERCENT
        };
        let cluster = self.cluster;
        for (id, moving) in cluster.moving.iter() {
            let before = moving.original_replicas.as_deref().unwrap_or_default();
            let present = cluster.group_replicas(*id);
            let is_own = of_drains == before.iter().any(|it| cluster.is_draining(it.broker))
                && (of_drains || !cluster.balancer.is_manual(*id))
                && !self.planned.contains(id)
                && cluster
                    .replicas(*id)
                    .is_some_and(|it| it.len() == before.len())
                && before.iter().all(|it| present.contains(it));
            if !is_own {
                continue;
            }
            let added = || {
                moving
                    .adding
                    .iter()
                    .filter(|it| !before.contains(it))
                    .map(|it| it.broker)
            };
            added().for_each(|it| self.space.count(*id, it, false));
            if added()
                .any(|it| self.inputs.cannot_receive(it) || !self.space.fits(*id, it, percent))
            {
                self.planned.insert(*id);
                self.moves.push(Move {
                    partition: *id,
                    replicas: before.to_vec(),
                    goal: Goal::Cancel,
                });
            } else {
                added().for_each(|it| self.space.count(*id, it, true));
            }
        }
    }

    pub(super) fn replace_dead_brokers(&mut self) {
        let (cluster, dead) = (self.cluster, &self.inputs.dead);
        if dead.iter().all(|it| cluster.counts.held(*it) == 0) {
            return;
        }
        let mut stuck = BTreeSet::new();
        for (id, replicas) in cluster.partitions_after(None) {
            if self.slots == 0 {
                return;
            }
            let is_dead = |nth: &usize| dead.contains(&replicas[*nth].broker);
            let mut leaving = (0..replicas.len()).filter(is_dead).peekable();
            if leaving.peek().is_none() || self.planned.contains(&id) || !self.has_live_majority(id)
            {
                continue;
            }
            let Some(before) = self.copyset(replicas).filter(|it| !stuck.contains(it)) else {
                continue;
            };
            let mut swaps = leaving.filter_map(|nth| {
                self.copysets
                    .swap(&before, nth, |it| self.has_space(id, it))
            });
            if let Some(after) = swaps.find(|it| self.copysets.keeps_rack_rule(&before, it)) {
                self.reassign(id, &after, Goal::DeadBroker);
            } else if !self.space.is_large(id) {
                stuck.insert(before);
            }
        }
    }

    /// A repair must not fill the only disk that its rack has.
    fn has_space(&self, id: PartitionId, broker: &RingBroker) -> bool {
        let is_nearly_full = broker.fitness != Fitness::Ready
            && self.inputs.used_percent.get(&broker.id) > Some(&HIGH_USAGE_PERCENT);
        !is_nearly_full && self.space.fits(id, broker.id, HIGH_USAGE_PERCENT)
    }

    fn has_live_majority(&self, id: PartitionId) -> bool {
        let voters = self.cluster.holders(id);
        let lost = self
            .cluster
            .pending_reassignment(id)
            .map_or(0, |it| it.lost_voters.len());
        2 * voters.iter().filter(|it| self.is_steady(**it)).count() > voters.len() + lost
    }

    pub(super) fn repair_racks(&mut self) {
        let (cluster, mut stuck) = (self.cluster, BTreeSet::new());
        for id in &cluster.rack_index.automatic {
            if self.slots == 0 {
                return;
            }
            let replicas = cluster.replicas(*id).filter(|it| self.may_move(*id, it));
            let before = replicas.and_then(|it| self.copyset(it));
            let Some(before) = before.filter(|it| !stuck.contains(it)) else {
                continue;
            };
            let copysets = &self.copysets;
            let leaving = (0..before.len()).max_by_key(|nth| {
                let broker = &copysets.ring[before[*nth]];
                (
                    copysets.in_same_rack(before[*nth], &before),
                    broker.fitness,
                    *nth > 0,
                    broker.held,
                )
            });
            // A broker without a rack may be about to get the same one.
            let after = leaving.and_then(|nth| {
                copysets.swap(&before, nth, |it| {
                    it.rack.is_some() && self.has_space(*id, it)
                })
            });
            if let Some(after) =
                after.filter(|it| copysets.rack_excess(it) < copysets.rack_excess(&before))
            {
                self.reassign(*id, &after, Goal::Racks);
            } else if !self.space.is_large(*id) {
                stuck.insert(before);
            }
        }
    }

    /// Moves the largest replicas that fit elsewhere off nearly full disks. Returns whether there are
    /// any. They wait for other copies, whose effect on the disks is unknown.
    pub(super) fn relieve_disks(&mut self) -> bool {
        let (cluster, reports) = (self.cluster, &self.inputs.reports);
        let share = |disk: &DiskReport, percent: u8| disk.total_bytes / 100 * u64::from(percent);
        let spare =
            |disk: &DiskReport| share(disk, LOW_USAGE_PERCENT).saturating_sub(disk.used_bytes);
        let mut free: BTreeMap<BrokerId, u64> =
            reports.iter().map(|(id, it)| (*id, spare(it))).collect();
        let mut fullest: Vec<_> = reports.iter().collect();
        fullest.sort_by_key(|(id, _)| Reverse(self.inputs.used_percent.get(*id)));

        let (must_wait, mut has_moves) = (self.under_way > 0 || !self.moves.is_empty(), false);
        for (broker, disk) in fullest {
            let place = |id| {
                cluster
                    .replicas(id)?
                    .iter()
                    .position(|it| it.broker == *broker)
            };
            // Replicas that have moved away are about to be deleted.
            let gone = disk.largest.iter().filter(|it| place(it.0).is_none());
            let mut used = gone.fold(disk.used_bytes, |used, it| used.saturating_sub(it.1));
            if used <= share(disk, HIGH_USAGE_PERCENT) {
                continue;
            }
            for &(id, bytes) in &disk.largest {
                if used <= share(disk, RELIEVED_PERCENT) || bytes < LARGE_BYTES_MIN {
                    break;
                }
                let replicas = cluster.replicas(id).filter(|it| self.may_move(id, it));
                let Some((before, nth)) = replicas.and_then(|it| self.copyset(it)).zip(place(id))
                else {
                    continue;
                };
                let fits = |it: &RingBroker| free.get(&it.id).is_some_and(|free| *free >= bytes);
                let after = self.copysets.swap(&before, nth, fits);
                let Some(after) = after.filter(|it| self.copysets.keeps_rack_rule(&before, it))
                else {
                    continue;
                };
                if must_wait || self.slots == 0 {
                    return true;
                }
                free.entry(self.copysets.ring[after[nth]].id)
                    .and_modify(|it| *it -= bytes);
                (used, has_moves) = (used.saturating_sub(bytes), true);
                self.reassign(id, &after, Goal::DiskSpace);
            }
        }
        has_moves
    }
}
