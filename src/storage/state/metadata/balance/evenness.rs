//! The goals that even out preferred leaders and replica counts.

use std::collections::BTreeMap;

use ottla_base::ids::{BrokerId, PartitionId, ReplicaId};

use super::model::{Goal, LOW_USAGE_PERCENT};
use super::planner::Planner;
use crate::metadata::coordinators::CoordinatorKind;
use crate::metadata::copysets::{Fitness, RingBroker};

/// Rebalancing starts when the counts of two brokers differ by at least this much.
const IMBALANCE_TO_START: usize = 3;
/// Once started, rebalancing continues while the counts of two brokers differ by at least this
/// much.
const IMBALANCE_TO_CONTINUE: usize = 2;
/// A large cluster tolerates a difference of the mean count divided by this number, and starts
/// rebalancing at twice that difference. With bounded neighbors, the last few percent would cost
/// more copies than all the rest.
const TOLERATED_SHARE: usize = 20;
/// The maximum number of preferred leaders that one round changes, of each kind.
const LEADER_CHANGES_MAX: usize = 64;

type LeaderCounts = BTreeMap<BrokerId, usize>;

impl<'a> Planner<'a> {
    /// Returns the differences at which rebalancing starts and continues, for counts with this sum.
    fn thresholds(&self, total: usize) -> (usize, usize) {
        let tolerated = if self.copysets.is_bounded {
            total / self.cluster.brokers.len() / TOLERATED_SHARE
        } else {
            0
        };
        (
            IMBALANCE_TO_START.max(2 * tolerated),
            IMBALANCE_TO_CONTINUE.max(tolerated),
        )
    }

    /// Returns the lowest and highest replica count, if they differ enough to rebalance.
    pub(super) fn uneven_replicas(&self) -> Option<(usize, usize)> {
        let (to_start, to_continue) = self.thresholds(self.cluster.counts.total());
        let has_started =
            self.under_way > 0 || self.moves.iter().any(|it| it.goal != Goal::Leaders);
        let brokers = || self.copysets.ring.iter();
        let least = brokers()
            .filter(|it| it.accepts())
            .map(|it| it.held)
            .min()?;
        let most = brokers()
            .filter(|it| it.is_online())
            .map(|it| it.held)
            .max()?;
        (most - least >= if has_started { to_continue } else { to_start }).then_some((least, most))
    }

    pub(super) fn even_out_replicas(&mut self) {
        if self.slots == 0 || self.uneven_replicas().is_none() {
            return;
        }
        let (cluster, slots) = (self.cluster, self.slots);
        let (_, imbalance) = self.thresholds(cluster.counts.total());
        let coordinates =
            |id: &PartitionId| cluster.has_coordinators(&cluster.topics[&id.topic].name);
        // The first partitions of each broker usually suffice. Only if none of them can move are
        // all partitions scanned for other copysets.
        for per_copyset in [usize::MAX, if self.copysets.is_bounded { 2 } else { 1 }] {
            let movable = cluster.partitions_after(None).filter(|(id, replicas)| {
                self.may_move(*id, replicas) && !self.inputs.moved_for_space.contains(id)
            });
            let mut candidates = self.copysets.sample(movable, imbalance, per_copyset);
            let mut too_small = Vec::new();
            while self.slots > 0
                && let Some((id, after)) =
                    self.copysets
                        .plan_move(&mut candidates, imbalance, coordinates)
            {
                let before = self
                    .copysets
                    .positions(cluster.replicas(id).unwrap_or_default());
                let overflows = |at: &&usize| {
                    !before.contains(at)
                        && !self
                            .space
                            .fits(id, self.copysets.ring[**at].id, LOW_USAGE_PERCENT)
                };
                if let Some(at) = after.iter().find(overflows) {
                    too_small.push(*at);
                    self.copysets.count(&after, false);
                    self.copysets.count(&before, true);
                } else {
                    self.push(id, &after, Goal::ReplicaCounts);
                }
            }
            for at in too_small {
                self.copysets.ring[at].fitness = Fitness::Avoided;
            }
            if self.slots < slots {
                return;
            }
        }
    }

    /// Spreads each kind of coordinator separately, because they are few and busy.
    pub(super) fn spread_coordinators(&mut self) {
        for kind in CoordinatorKind::ALL {
            let (partitions, mut led) = (self.coordinators(kind), self.leader_counts(|_| 0));
            for (id, replicas) in &partitions {
                let planned = self.moves.iter().find(|it| it.partition == *id);
                let leader = planned.map_or(replicas[0], |it| it.replicas[0]);
                led.entry(leader.broker).and_modify(|count| *count += 1);
            }
            self.reorder(partitions.into_iter(), led, IMBALANCE_TO_CONTINUE);
        }
    }

    /// Spreads the leaders of the other partitions. Must be the round's only change.
    pub(super) fn spread_leaders(&mut self) {
        let cluster = self.cluster;
        let mut led = self.leader_counts(|it| it.led);
        let coordinators: BTreeMap<_, _> = CoordinatorKind::ALL
            .into_iter()
            .flat_map(|it| self.coordinators(it))
            .collect();
        for replicas in coordinators.values() {
            led.entry(replicas[0].broker)
                .and_modify(|count| *count -= 1);
        }
        let (to_start, to_continue) = self.thresholds(cluster.partitions);
        let range = led.values().min().zip(led.values().max());
        if range.is_some_and(|(least, most)| most - least >= to_start) {
            let others = cluster
                .partitions_after(None)
                .filter(|(id, _)| !coordinators.contains_key(id));
            self.reorder(others, led, to_continue);
        }
    }

    fn coordinators(&self, kind: CoordinatorKind) -> Vec<(PartitionId, &'a [ReplicaId])> {
        let ids = self.cluster.coordinator_partitions(kind).into_iter();
        ids.filter_map(|id| Some((id, self.cluster.replicas(id)?)))
            .collect()
    }

    /// Returns a count for each broker that can lead. The others keep their preferred leaderships.
    fn leader_counts(&self, count: impl Fn(&RingBroker) -> usize) -> LeaderCounts {
        let able = self
            .copysets
            .ring
            .iter()
            .filter(|it| it.fitness < Fitness::Full);
        able.map(|it| (it.id, count(it))).collect()
    }

    /// Makes a follower the preferred leader wherever it leads at least `imbalance` fewer
    /// partitions than the current one.
    fn reorder(
        &mut self,
        partitions: impl Iterator<Item = (PartitionId, &'a [ReplicaId])>,
        mut led: LeaderCounts,
        imbalance: usize,
    ) {
        let end = self.moves.len() + LEADER_CHANGES_MAX;
        for (id, replicas) in partitions {
            if self.moves.len() == end {
                return;
            }
            let count = |nth: usize| Some((*led.get(&replicas[nth].broker)?, nth));
            if let Some((most, _)) = count(0)
                && let Some((least, nth)) = (1..replicas.len()).filter_map(count).min()
                && most >= least + imbalance
                && self.may_move(id, replicas)
                && let Some(mut after) = self.copyset(replicas)
            {
                led.insert(replicas[0].broker, most - 1);
                led.insert(replicas[nth].broker, least + 1);
                after[..=nth].rotate_right(1);
                self.reassign(id, &after, Goal::Leaders);
            }
        }
    }
}
