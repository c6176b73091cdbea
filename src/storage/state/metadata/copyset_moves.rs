//! Plans drains and rebalancing without exceeding the bound on neighbors.
//!
//! Moving a single replica makes its destination a neighbor of the other replicas. Where the bound
//! forbids that, several replicas of the partition move together to an existing copyset.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ottla_base::ids::ReplicaId;

use super::copysets::{Copysets, Fitness, Limit, Position, RingBroker};

/// The number of each overloaded broker's partitions that are considered in one round.
const SAMPLES_PER_BROKER: usize = 48;
/// The number of least loaded brokers that are tried as the destination of a move.
const DESTINATIONS_MAX: usize = 64;
/// The number of most loaded brokers that are tried as the source, besides the destination's
/// neighbors.
const SOURCES_MAX: usize = 16;
/// A multiple of every possible number of copied replicas, so that gains divide evenly.
const GAIN_SCALE: usize = 60;

/// The partitions that one round of rebalancing chooses from. `T` identifies a partition.
pub(super) struct MoveCandidates<T> {
    /// Each partition with its brokers, or `None` once it has been chosen.
    partitions: Vec<Option<(T, Vec<Position>)>>,
    /// The indexes into `partitions` for each position on the ring.
    by_broker: Vec<Vec<usize>>,
}

impl Copysets {
    /// Samples the partitions of the brokers that have at least `imbalance` more replicas than the
    /// least loaded one. The sample has at most `per_copyset` partitions with the same brokers.
    /// Stops reading `partitions` as soon as the sample is complete.
    pub(super) fn sample<'a, T>(
        &self,
        partitions: impl Iterator<Item = (T, &'a [ReplicaId])>,
        imbalance: usize,
        per_copyset: usize,
    ) -> MoveCandidates<T> {
        let accepting = self.ring.iter().filter(|it| it.accepts());
        let least = accepting.map(|it| it.held).min().unwrap_or(0);
        let quota = |at: Position| match &self.ring[at] {
            it if it.is_online() && it.held >= least + imbalance => it.held.min(SAMPLES_PER_BROKER),
            _ => 0,
        };
        let mut missing: usize = (0..self.ring.len()).map(quota).sum();
        let mut sample = MoveCandidates {
            partitions: Vec::new(),
            by_broker: vec![Vec::new(); self.ring.len()],
        };

        let mut sampled: BTreeMap<Vec<Position>, usize> = BTreeMap::new();
        for (id, replicas) in partitions {
            if missing == 0 {
                break;
            }
            let copyset = self.positions(replicas);
            // A partition with a replica on a draining broker is left to the drain.
            if copyset.len() < replicas.len() {
                continue;
            }
            let mut sorted = copyset.clone();
            sorted.sort_unstable();
            if sampled.get(&sorted) == Some(&per_copyset) {
                continue;
            }

            let before = missing;
            for at in &copyset {
                if sample.by_broker[*at].len() < quota(*at) {
                    sample.by_broker[*at].push(sample.partitions.len());
                    missing -= 1;
                }
            }
            if missing < before {
                *sampled.entry(sorted).or_default() += 1;
                sample.partitions.push(Some((id, copyset)));
            }
        }
        sample
    }

    /// Plans one move between brokers whose replica counts differ by at least `imbalance`. Returns
    /// the partition and its new brokers, with the preferred leader first. A partition for which
    /// `keeps_leader` holds gets another leader only if that replica moves.
    ///
    /// Every move reduces the sum of the squared replica counts, so rebalancing terminates.
    pub(super) fn plan_move<T>(
        &mut self,
        candidates: &mut MoveCandidates<T>,
        imbalance: usize,
        keeps_leader: impl Fn(&T) -> bool,
    ) -> Option<(T, Vec<Position>)> {
        let mut by_load: Vec<Position> = (0..self.ring.len())
            .filter(|at| self.ring[*at].is_online())
            .collect();
        by_load.sort_by_key(|at| self.ring[*at].held);
        let fullest = &by_load[by_load.len().saturating_sub(SOURCES_MAX)..];
        let (chosen, copyset) = by_load
            .iter()
            .filter(|at| self.ring[**at].accepts())
            .take(DESTINATIONS_MAX)
            .find_map(|to| self.best_move_to(*to, fullest, candidates, imbalance))?;

        let (id, before) = candidates.partitions[chosen].take()?;
        self.count(&before, false);
        let mut after = self.arrange(&before, before[0], copyset);
        if keeps_leader(&id) {
            after.sort_by_key(|at| *at != before[0]);
        }
        self.count(&after, true);
        Some((id, after))
    }

    /// Returns the move onto `to` that evens out the most per copied replica, as an index into
    /// `candidates` and the new copyset.
    fn best_move_to<T>(
        &self,
        to: Position,
        fullest: &[Position],
        candidates: &MoveCandidates<T>,
        imbalance: usize,
    ) -> Option<(usize, Vec<Position>)> {
        let sources = fullest.iter().chain(self.ring[to].neighbors.keys());
        let sources =
            sources.filter(|from| self.ring[**from].held >= self.ring[to].held + imbalance);
        // The limit and the best copyset around `to`, for each replication factor.
        let mut around = BTreeMap::new();
        let mut best = None;
        // Many small gains cost more copies than they are worth.
        let gain_min = imbalance.saturating_sub(2) * GAIN_SCALE / 3;

        for from in sources {
            for chosen in &candidates.by_broker[*from] {
                let Some((_, before)) = &candidates.partitions[*chosen] else {
                    continue;
                };
                if before.contains(&to) {
                    continue;
                }
                let size = before.len();
                let (limit, whole) = around.entry(size).or_insert_with(|| {
                    let limit = self.limit_for(to, size);
                    let is_bounded = self.bounds(size);
                    let whole = is_bounded.then(|| self.extend_within(&[to], size, limit));
                    (limit, whole.flatten())
                });

                let others = before.iter().copied().filter(|at| at != from);
                let single = || std::iter::once(to).chain(others.clone());
                let fits = self.new_neighbors(single(), size, *limit).is_some();
                let single: Option<Vec<Position>> = fits.then(|| single().collect());
                // Replicas on an offline broker stay where they are.
                let is_online = before.iter().all(|at| self.ring[*at].is_online());

                for after in single.iter().chain(whole.iter().filter(|_| is_online)) {
                    let Some(score) = self.score(before, after).filter(|it| it.0 >= gain_min)
                    else {
                        continue;
                    };
                    if best.as_ref().is_none_or(|(best, _, _)| score > *best) {
                        best = Some((score, *chosen, after.clone()));
                    }
                }
            }
        }
        best.map(|(_, chosen, after)| (chosen, after))
    }

    /// Rates a move by its gain per copied replica, then by the number of copies, then by the
    /// leader surplus of the current preferred leader. Returns `None` if the move gains
    /// nothing or puts more replicas on the same rack.
    fn score(
        &self,
        before: &[Position],
        after: &[Position],
    ) -> Option<(usize, Reverse<usize>, i64)> {
        let load = |copyset: &[Position]| copyset.iter().map(|at| self.ring[*at].held).sum();
        let (old, new): (usize, usize) = (load(before), load(after));
        let copies = after.iter().filter(|at| !before.contains(at)).count();
        let gain = old.checked_sub(new + copies).filter(|gain| *gain > 0)?;
        let surplus = self.ring[before[0]].leader_surplus(before.len());
        (self.rack_conflicts(after) <= self.rack_conflicts(before))
            .then(|| (gain * GAIN_SCALE / copies, Reverse(copies), surplus))
    }

    /// Orders a partition's new copyset. The broker that leads the fewest becomes the
    /// preferred leader, with ties going to the current `leader`. Remaining replicas come next.
    fn arrange(
        &self,
        kept: &[Position],
        leader: Position,
        mut copyset: Vec<Position>,
    ) -> Vec<Position> {
        copyset.sort_by_key(|at| kept.iter().position(|it| it == at).unwrap_or(usize::MAX));
        let cost = |nth: &usize| {
            let (at, broker) = (copyset[*nth], &self.ring[copyset[*nth]]);
            (
                broker.fitness >= Fitness::Full && at != leader,
                broker.led,
                at != leader,
            )
        };
        let first = (0..copyset.len()).min_by_key(cost).unwrap_or(0);
        copyset[..=first].rotate_right(1);
        copyset
    }

    /// Plans the replacement of a partition's replicas other than those in `staying`. Returns its
    /// new brokers, with the preferred leader first, or `None` if too few brokers accept replicas.
    ///
    /// Racks take precedence over the bound on neighbors, and the bound takes precedence over the
    /// number of copies. Replicas in `staying` move too only if `may_move_all` is set.
    pub(super) fn plan_drain(
        &mut self,
        before: &[ReplicaId],
        staying: &[ReplicaId],
        size: usize,
        may_move_all: bool,
    ) -> Option<Vec<Position>> {
        let kept = self.positions(staying);
        let unbounded = self.extend_by_rack(&kept, size, Fitness::Avoided, false)?;
        let conflicts = self.rack_conflicts(&unbounded);

        let mut by_load = self.accepting();
        by_load.sort_by_key(|at| self.ring[*at].held);
        by_load.truncate(DESTINATIONS_MAX);
        let may_move = may_move_all && kept.iter().all(|at| self.ring[*at].is_online());
        let centers = kept.iter().chain(&by_load);
        let centers = centers.filter(|_| may_move || kept.is_empty());
        let starts = std::iter::once(kept.as_slice()).chain(centers.map(std::slice::from_ref));
        let bounded = [Limit::Drain, Limit::Isolated]
            .into_iter()
            .find_map(|limit| {
                starts
                    .clone()
                    .filter(|start| !start.is_empty() && self.bounds(size))
                    .filter_map(|start| self.extend_within(start, size, limit))
                    .find(|copyset| self.rack_conflicts(copyset) <= conflicts)
            });

        let mut after = bounded.unwrap_or(unbounded);
        let leader = self.position(before[0].broker);
        match leader.filter(|leader| after.contains(leader)) {
            Some(leader) => after.sort_by_key(|at| *at != leader),
            None => after = self.arrange(&kept, Position::MAX, after),
        }
        self.replace(before, &after);
        Some(after)
    }

    /// Returns `before` with its `nth` broker replaced by the best of the allowed ones.
    pub(super) fn swap(
        &self,
        before: &[Position],
        nth: usize,
        is_allowed: impl Fn(&RingBroker) -> bool,
    ) -> Option<Vec<Position>> {
        let mut after = before.to_vec();
        let leaving = self.ring[after.remove(nth)].id;
        let fits =
            |it: &RingBroker| it.id != leaving && it.fitness < Fitness::Full && is_allowed(it);
        after.insert(nth, self.best_addition(&after, before.len(), fits)?);
        Some(after)
    }
}
