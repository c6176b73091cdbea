//! Chooses the brokers of a partition (its *copyset*). Racks come first. Then, in a large cluster,
//! each broker has a bounded number of *neighbors*: brokers that share a partition with it.
//!
//! Neighbors exchange heartbeats, so the bound keeps a broker's idle cost independent of the
//! cluster size. It also lowers the chance that two failures hit the same partition.
//!
//! A copyset consists of brokers that are already neighbors or may still gain one. The choice
//! depends on the actual assignments rather than on a fixed layout, so any existing assignment is a
//! valid starting point. New neighbors are taken from nearby positions on a ring in which racks
//! alternate. Neighbors then tend to be each other's neighbors, which lets single replicas move.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ottla_base::ids::{BrokerId, ReplicaId};

use super::rack_index::{SPREAD_MIN, rack_excess};
use super::replica_counts::{BOUNDED_REPLICAS_MAX, ReplicaCounts, adjust};
use super::round_robin::spread;

/// Neighbors are not bounded in clusters of up to this many brokers.
const UNBOUNDED_BROKERS_MAX: usize = 9;
/// The number of brokers other than neighbors that are considered for a copyset.
const NON_NEIGHBORS_MAX: usize = 8;
/// The number of least loaded candidates whose combinations are compared.
const CANDIDATES_MAX: usize = 16;

/// A broker's index in [`Copysets::ring`].
pub(super) type Position = usize;

/// How many neighbors a broker may have before it stops gaining new ones. The values count the
/// neighbors per follower: with three replicas, the limits are 8, 10 and 12 neighbors. The gaps
/// between them leave capacity for later drains and for brokers that join later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Limit {
    /// Applies to new partitions and to rebalancing.
    Normal = 4,
    /// Applies when a replica leaves a draining broker.
    Drain = 5,
    /// Applies to the neighbors that an isolated broker needs.
    Isolated = 6,
    /// Applies if no copyset exists within the other limits.
    Unbounded = 1 << 20,
}

/// A broker with fewer neighbors per follower than this is *isolated*: if it failed, too few
/// brokers would share its load.
const ISOLATED_BELOW: usize = 2;

/// Converts a number of neighbors per follower to neighbors per broker.
fn scaled(per_follower: usize, size: usize) -> usize {
    per_follower * (size.max(3) - 1)
}

/// How suitable a broker is for new replicas, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fitness {
    Ready,
    /// Receives replicas only if the rack rule or the replication factor requires it.
    Avoided,
    /// Is online, but no replica can be copied to it.
    Full,
    Offline,
}

impl Fitness {
    pub(super) const fn of(is_alive: bool, is_avoided: bool) -> Self {
        match (is_alive, is_avoided) {
            (true, false) => Self::Ready,
            (true, true) => Self::Avoided,
            (false, _) => Self::Offline,
        }
    }
}

/// A broker on the ring.
#[derive(Debug)]
pub(super) struct RingBroker {
    pub(super) id: BrokerId,
    pub(super) rack: Option<usize>,
    pub(super) fitness: Fitness,
    pub(super) held: usize,
    pub(super) led: usize,
    /// The number of replicas of the topic that is being placed.
    in_topic: usize,
    /// The number of partitions shared with each neighbor.
    pub(super) neighbors: BTreeMap<Position, usize>,
}

/// The load and the neighbors of each broker, including the placements planned so far.
#[derive(Debug)]
pub(super) struct Copysets {
    pub(super) ring: Vec<RingBroker>,
    positions: BTreeMap<BrokerId, Position>,
    /// Whether the cluster is large enough to bound each broker's neighbors.
    pub(super) is_bounded: bool,
    has_rack_rule: bool,
    /// Whether some copysets span more racks than others.
    racks_matter: bool,
}

impl Copysets {
    /// Arranges `brokers`, each with its rack, on a ring. Draining brokers must be omitted, so that
    /// they do not count as neighbors.
    pub(super) fn new<'a>(
        brokers: impl Iterator<Item = (BrokerId, Option<&'a str>)>,
        counts: &ReplicaCounts,
        has_rack_rule: bool,
        fitness: impl Fn(BrokerId) -> Fitness,
    ) -> Self {
        let mut racks: BTreeMap<Option<&str>, Vec<BrokerId>> = BTreeMap::new();
        brokers.for_each(|(id, rack)| racks.entry(rack).or_default().push(id));

        // Space each rack's brokers evenly around the ring.
        let mut spaced = Vec::new();
        for (number, (rack, ids)) in racks.iter().enumerate() {
            for (nth, id) in ids.iter().enumerate() {
                let angle = ((2 * nth + 1) << 16) / ids.len();
                spaced.push((angle, rack.map(|_| number), *id));
            }
        }
        spaced.sort_unstable();

        let broker = |(_, rack, id)| RingBroker {
            id,
            rack,
            fitness: fitness(id),
            held: counts.held(id),
            led: counts.led(id),
            in_topic: 0,
            neighbors: BTreeMap::new(),
        };
        let mut ring: Vec<RingBroker> = spaced.into_iter().map(broker).collect();
        let positions: BTreeMap<BrokerId, Position> =
            ring.iter().map(|it| it.id).zip(0..).collect();
        for ((one, other), shared) in counts.neighbors() {
            if let (Some(&one), Some(&other)) = (positions.get(&one), positions.get(&other)) {
                ring[one].neighbors.insert(other, shared);
                ring[other].neighbors.insert(one, shared);
            }
        }
        let is_shared = racks
            .iter()
            .any(|(rack, ids)| rack.is_some() && ids.len() > 1);
        Self {
            is_bounded: ring.len() > UNBOUNDED_BROKERS_MAX,
            ring,
            positions,
            has_rack_rule,
            racks_matter: is_shared && racks.len() > 1,
        }
    }

    /// Returns a broker's position, or `None` if it is draining.
    pub(super) fn position(&self, broker: BrokerId) -> Option<Position> {
        self.positions.get(&broker).copied()
    }

    /// Returns the positions of the replicas that are not on draining brokers.
    pub(super) fn positions(&self, replicas: &[ReplicaId]) -> Vec<Position> {
        let position = |replica: &ReplicaId| self.position(replica.broker);
        replicas.iter().filter_map(position).collect()
    }

    /// Returns the brokers at the given positions.
    pub(super) fn brokers(&self, copyset: &[Position]) -> Vec<BrokerId> {
        copyset.iter().map(|at| self.ring[*at].id).collect()
    }

    /// Returns the brokers that may receive replicas, in ring order.
    pub(super) fn accepting(&self) -> Vec<Position> {
        (0..self.ring.len())
            .filter(|at| self.ring[*at].accepts())
            .collect()
    }

    /// Places new partitions with `size` replicas each. Leaders are assigned round-robin, and
    /// `start` chooses among equally good first leaders.
    ///
    /// # Panics
    /// Panics if `size` is 0 or exceeds the number of brokers.
    pub(super) fn place(
        &mut self,
        partitions: usize,
        size: usize,
        start: u32,
    ) -> Vec<Vec<BrokerId>> {
        let best = self.ring.iter().map(|it| it.fitness).min();
        let mut accepting: Vec<Position> = (0..self.ring.len())
            .filter(|at| Some(self.ring[*at].fitness) == best)
            .collect();
        if !self.racks_matter && !self.bounds(size) && size <= accepting.len() {
            accepting.sort_unstable_by_key(|at| self.ring[*at].id);
            let start = self.first_leader(&accepting, start);
            for leader in accepting.iter().cycle().skip(start).take(partitions) {
                self.ring[*leader].led += 1;
            }
            let start = u32::try_from(start).expect("broker ids have 32 bits");
            return spread(&self.brokers(&accepting), partitions, size, start);
        }

        let start = self.first_leader(&accepting, start);
        let leaders = || accepting.iter().cycle().skip(start).take(partitions);
        // Count the leaders first, so that followers avoid the brokers that lead later partitions.
        self.ring.iter_mut().for_each(|it| it.in_topic = 0);
        leaders().for_each(|leader| self.ring[*leader].in_topic += 1);

        let mut successions: BTreeMap<(Position, Position), usize> = BTreeMap::new();
        let mut attainable = BTreeMap::new();
        let place = |leader: &Position| {
            let by_rack = || {
                self.extend_by_rack(&[*leader], size, Fitness::Offline, true)
                    .expect("enough brokers")
            };
            let conflicts = *attainable
                .entry(*leader)
                .or_insert_with(|| self.rack_conflicts(&by_rack()));
            let mut copyset = self
                .extend(&[*leader], size, conflicts)
                .unwrap_or_else(by_rack);
            // The second replica takes over if the leader fails, so the followers take turns.
            copyset[1..].sort_by_key(|at| {
                (
                    self.ring[*at].fitness,
                    successions.get(&(*leader, *at)).copied(),
                )
            });
            if let Some(successor) = copyset.get(1) {
                adjust(&mut successions, (*leader, *successor), true);
            }
            self.count(&copyset, true);
            for follower in &copyset[1..] {
                self.ring[*follower].in_topic += 1;
            }
            self.brokers(&copyset)
        };
        leaders().map(place).collect()
    }

    /// Returns the index in `order` at which the round-robin of earlier topics continues. After a
    /// random start, the balancer would move leaders that clients have just begun to use.
    fn first_leader(&self, order: &[Position], start: u32) -> usize {
        let count = order.len();
        let start = usize::try_from(start).expect("32 bits fit") % count;
        let led = |nth: usize| self.ring[order[nth % count]].led;
        let first =
            (start..start + count).min_by_key(|nth| (led(*nth), Reverse(led(nth + count - 1))));
        first.expect("there is a broker") % count
    }

    /// Leaves one leadership of each given broker out of the counts.
    pub(super) fn without_leaders(mut self, leaders: impl Iterator<Item = BrokerId>) -> Self {
        for at in leaders.filter_map(|it| self.positions.get(&it)) {
            self.ring[*at].led -= 1;
        }
        self
    }

    /// Plans up to `count` additional replicas for a partition, and returns their brokers.
    pub(super) fn plan_expansion(&mut self, replicas: &[ReplicaId], count: usize) -> Vec<BrokerId> {
        let kept = self.positions(replicas);
        let extend = |more| self.extend_by_rack(&kept, kept.len() + more, Fitness::Avoided, true);
        let Some(by_rack) = (1..=count).rev().find_map(extend) else {
            return Vec::new();
        };
        let copyset = self
            .extend(&kept, by_rack.len(), self.rack_conflicts(&by_rack))
            .unwrap_or(by_rack);
        self.replace(replicas, &copyset);
        self.brokers(&copyset[kept.len()..])
    }

    /// Returns whether the limits on neighbors apply to copysets of this size.
    pub(super) const fn bounds(&self, size: usize) -> bool {
        self.is_bounded && size <= BOUNDED_REPLICAS_MAX
    }

    /// Extends `kept` to `size` brokers that are no less fit than `worst`, regardless of the limits
    /// on neighbors. `is_new` means that the partition needs a majority of working brokers.
    pub(super) fn extend_by_rack(
        &self,
        kept: &[Position],
        size: usize,
        worst: Fitness,
        is_new: bool,
    ) -> Option<Vec<Position>> {
        let mut copyset = kept.to_vec();
        while copyset.len() < size {
            let has_enough = |fitness: &Fitness| {
                let unfit = copyset
                    .iter()
                    .filter(|at| self.ring[**at].fitness >= *fitness);
                is_new && unfit.count() >= (size - 1) / 2
            };
            let unwanted = [Fitness::Avoided, Fitness::Offline]
                .into_iter()
                .find(has_enough);
            let best = |allowed: &dyn Fn(Fitness) -> bool| {
                self.best_addition(&copyset, size, |it| {
                    it.fitness <= worst && allowed(it.fitness)
                })
            };
            let next = best(&|it| unwanted.is_none_or(|unwanted| it < unwanted))
                .or_else(|| best(&|it| it < Fitness::Offline))
                .or_else(|| best(&|_| true))?;
            copyset.push(next);
        }
        Some(copyset)
    }

    /// Returns the best of the allowed brokers to join `copyset`, which will have `size` brokers.
    pub(super) fn best_addition(
        &self,
        copyset: &[Position],
        size: usize,
        is_allowed: impl Fn(&RingBroker) -> bool,
    ) -> Option<Position> {
        let free =
            (0..self.ring.len()).filter(|at| !copyset.contains(at) && is_allowed(&self.ring[*at]));
        free.min_by_key(|at| {
            let (broker, shared) = (&self.ring[*at], self.in_same_rack(*at, copyset));
            let is_majority = self.has_rack_rule && size >= SPREAD_MIN && shared >= size / 2;
            let is_at_limit =
                |it: &RingBroker| it.neighbors.len() >= scaled(Limit::Drain as usize, size);
            let over_limit = copyset.iter().filter(|other| {
                self.bounds(size)
                    && (is_at_limit(broker) || is_at_limit(&self.ring[**other]))
                    && !broker.neighbors.contains_key(other)
            });
            // Among equals, vary the pairs, so that many brokers share the load of a failed one.
            let together: usize = copyset
                .iter()
                .filter_map(|it| broker.neighbors.get(it))
                .sum();
            (
                is_majority,
                broker.fitness,
                shared,
                over_limit.count(),
                broker.in_topic,
                broker.held,
                together,
            )
        })
    }

    /// Extends `kept` to `size` brokers within the lowest limit that allows as few rack conflicts
    /// as `conflicts`. Returns `None` if there is none, or if no limit applies.
    fn extend(
        &self,
        kept: &[Position],
        size: usize,
        conflicts: (usize, usize),
    ) -> Option<Vec<Position>> {
        if kept.is_empty() || !self.bounds(size) {
            return None;
        }
        let lowest = self.limit_for(kept[0], size);
        [
            Limit::Normal,
            Limit::Drain,
            Limit::Isolated,
            Limit::Unbounded,
        ]
        .into_iter()
        .filter(|limit| *limit >= lowest)
        .filter_map(|limit| self.extend_within(kept, size, limit))
        .find(|copyset| self.rack_conflicts(copyset) <= conflicts)
    }

    /// Returns the limit for copysets around `broker`. An isolated broker may exceed the limits if
    /// all others have reached them, as in a cluster whose assignments predate the bound.
    pub(super) fn limit_for(&self, broker: Position, size: usize) -> Limit {
        let is_stuck = self.ring[broker].neighbors.len() < scaled(ISOLATED_BELOW, size)
            && self
                .non_neighbors(&[broker], size, Limit::Normal)
                .next()
                .is_none();
        if is_stuck {
            Limit::Unbounded
        } else {
            Limit::Normal
        }
    }

    /// Extends `kept` to `size` brokers within `limit`. Prefers distinct racks, then the least
    /// loaded brokers, then existing neighbors.
    pub(super) fn extend_within(
        &self,
        kept: &[Position],
        size: usize,
        limit: Limit,
    ) -> Option<Vec<Position>> {
        if kept.len() >= size {
            return Some(kept.to_vec());
        }
        let neighbors = self.ring[kept[0]].neighbors.keys().copied();
        let mut candidates: Vec<Position> = neighbors
            .filter(|at| self.may_join(kept, *at, size, limit))
            .chain(
                self.non_neighbors(kept, size, limit)
                    .take(NON_NEIGHBORS_MAX),
            )
            .collect();
        let cost = |copyset: &[Position], at: Position| {
            let broker = &self.ring[at];
            (self.in_same_rack(at, copyset), broker.in_topic, broker.held)
        };
        candidates.sort_by_key(|at| cost(kept, *at));
        candidates.truncate(CANDIDATES_MAX);

        // The first choice restricts the later ones, so try each candidate as the first.
        let complete = |first: &Position| {
            let mut copyset = [kept, &[*first]].concat();
            while copyset.len() < size {
                let fitting = candidates
                    .iter()
                    .filter(|at| self.may_join(&copyset, **at, size, limit));
                let next = *fitting.min_by_key(|at| cost(&copyset, **at))?;
                copyset.push(next);
            }
            Some(copyset)
        };
        candidates
            .iter()
            .filter_map(complete)
            .min_by_key(|copyset| {
                let brokers = || copyset.iter().map(|at| &self.ring[*at]);
                (
                    self.rack_conflicts(copyset),
                    brokers().map(|it| it.in_topic.pow(2)).sum::<usize>(),
                    brokers().map(|it| it.held).sum::<usize>(),
                    self.new_neighbors(copyset.iter().copied(), size, limit),
                )
            })
    }

    /// Iterates over the brokers that may join `kept` and are not neighbors of its first broker
    /// yet, nearest first.
    fn non_neighbors(
        &self,
        kept: &[Position],
        size: usize,
        limit: Limit,
    ) -> impl Iterator<Item = Position> {
        let (center, count) = (kept[0], self.ring.len());
        let known = &self.ring[center].neighbors;
        let may_gain = known.len() < scaled(limit as usize, size);
        let around = move |step: usize| match step % 2 {
            1 => (center + step.div_ceil(2)) % count,
            _ => (center + count - step / 2) % count,
        };
        (1..if may_gain { count } else { 1 })
            .map(around)
            .filter(move |at| !known.contains_key(at) && self.may_join(kept, *at, size, limit))
    }

    fn may_join(&self, copyset: &[Position], at: Position, size: usize, limit: Limit) -> bool {
        let joined = copyset.iter().copied().chain([at]);
        self.ring[at].accepts()
            && !copyset.contains(&at)
            && self.new_neighbors(joined, size, limit).is_some()
    }

    /// Returns how many pairs in `copyset` are not neighbors yet, or `None` if a broker would
    /// exceed `limit`. If the first broker is isolated, its pairs get [`Limit::Isolated`].
    pub(super) fn new_neighbors(
        &self,
        copyset: impl Iterator<Item = Position>,
        size: usize,
        limit: Limit,
    ) -> Option<usize> {
        if !self.bounds(size) {
            return Some(0);
        }
        // Each broker so far, with the number of neighbors that it would have.
        let mut seen = [(0, 0); BOUNDED_REPLICAS_MAX];
        let mut added = 0;
        for (nth, at) in copyset.enumerate() {
            let known = &self.ring[at].neighbors;
            let mut own = known.len();
            for (earlier, (other, theirs)) in seen[..nth].iter_mut().enumerate() {
                if known.contains_key(other) {
                    continue;
                }
                let limit = if earlier == 0 && *theirs < scaled(ISOLATED_BELOW, size) {
                    limit.max(Limit::Isolated)
                } else {
                    limit
                };
                if own.max(*theirs) >= scaled(limit as usize, size) {
                    return None;
                }
                (own, *theirs, added) = (own + 1, *theirs + 1, added + 1);
            }
            seen[nth] = (at, own);
        }
        Some(added)
    }

    /// Returns how many brokers of `copyset` are on the same rack as `broker`.
    pub(super) fn in_same_rack(&self, broker: Position, copyset: &[Position]) -> usize {
        let rack = self.ring[broker].rack;
        let is_same = |at: &&Position| rack.is_some() && self.ring[**at].rack == rack;
        copyset.iter().filter(is_same).count()
    }

    /// Returns how many replicas of `copyset` must move to meet the rack rule.
    pub(super) fn rack_excess(&self, copyset: &[Position]) -> usize {
        if self.has_rack_rule {
            rack_excess(&copyset.iter().map(|at| self.ring[*at].rack))
        } else {
            0
        }
    }

    /// Returns the rack excess of `copyset`, and how many pairs of its brokers share a rack.
    pub(super) fn rack_conflicts(&self, copyset: &[Position]) -> (usize, usize) {
        let pairs = (1..copyset.len()).map(|nth| self.in_same_rack(copyset[nth], &copyset[..nth]));
        (self.rack_excess(copyset), pairs.sum())
    }

    /// Returns whether a move enlarges no rack's majority. Where the rack rule does not apply, the
    /// move must not put more replicas on the same rack.
    pub(super) fn keeps_rack_rule(&self, before: &[Position], after: &[Position]) -> bool {
        if self.has_rack_rule && before.len() >= SPREAD_MIN {
            self.rack_excess(after) <= self.rack_excess(before)
        } else {
            self.rack_conflicts(after) <= self.rack_conflicts(before)
        }
    }

    /// Accounts for a partition whose replicas change from `before` to the brokers in `after`.
    pub(super) fn replace(&mut self, before: &[ReplicaId], after: &[Position]) {
        let present = self.positions(before);
        self.count_replicas(&present, before.len(), false);
        if let Some(leader) = before.first().and_then(|it| self.position(it.broker)) {
            self.ring[leader].led -= 1;
        }
        self.count(after, true);
    }

    /// Adds or removes a partition whose preferred leader is the first broker of `copyset`.
    pub(super) fn count(&mut self, copyset: &[Position], is_added: bool) {
        self.count_replicas(copyset, copyset.len(), is_added);
        let led = &mut self.ring[copyset[0]].led;
        *led = if is_added { *led + 1 } else { *led - 1 };
    }

    fn count_replicas(&mut self, copyset: &[Position], size: usize, is_added: bool) {
        for at in copyset {
            let broker = &mut self.ring[*at];
            broker.held = if is_added {
                broker.held + 1
            } else {
                broker.held - 1
            };
            if size <= BOUNDED_REPLICAS_MAX {
                for other in copyset.iter().filter(|other| *other != at) {
                    adjust(&mut broker.neighbors, *other, is_added);
                }
            }
        }
    }
}

impl RingBroker {
    /// Returns whether the broker may receive any replica.
    pub(super) fn accepts(&self) -> bool {
        self.fitness == Fitness::Ready
    }

    pub(super) fn is_online(&self) -> bool {
        self.fitness != Fitness::Offline
    }

    /// Returns by how much this broker leads more than its share of the partitions that it hosts,
    /// for a replication factor of `size`.
    pub(super) fn leader_surplus(&self, size: usize) -> i64 {
        let signed = |count: usize| i64::try_from(count).expect("a count fits");
        signed(self.led * size) - signed(self.held)
    }
}
