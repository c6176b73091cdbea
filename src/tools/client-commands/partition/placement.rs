//! Chooses new replicas for the partitions of a topic. Existing replicas stay where possible,
//! because every new one is a full copy of the partition.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ottla_admin_client::health::Broker;

/// A partition whose replicas are to be chosen.
pub(super) struct Placement {
    /// The current replicas, which are replaced by the result. The preferred leader is first.
    pub(super) replicas: Vec<i32>,
    pub(super) in_sync: Vec<i32>,
    pub(super) replication_factor: usize,
}

/// Places replicas, and keeps track of the brokers' load across topics.
pub(super) struct Placer<'a> {
    brokers: &'a BTreeMap<i32, Broker>,
    /// The brokers that may receive replicas.
    pool: &'a [i32],
    /// The number of replicas on each broker, including those that were just placed.
    cluster_load: BTreeMap<i32, usize>,
    /// The same for the partitions that are being placed.
    topic_load: BTreeMap<i32, usize>,
}

impl<'a> Placer<'a> {
    pub(super) fn new(brokers: &'a BTreeMap<i32, Broker>, pool: &'a [i32]) -> Self {
        Self {
            brokers,
            pool,
            cluster_load: brokers.iter().map(|(id, it)| (*id, it.replicas)).collect(),
            topic_load: BTreeMap::new(),
        }
    }

    /// Adds or removes replicas to reach the replication factor, and keeps the preferred leaders.
    /// A partition has fewer replicas if the pool is too small.
    pub(super) fn resize(&mut self, partitions: &mut [Placement]) {
        self.topic_load.clear();
        for broker in partitions.iter().flat_map(|it| &it.replicas) {
            *self.topic_load.entry(*broker).or_default() += 1;
        }
        for partition in partitions {
            while partition.replicas.len() > partition.replication_factor {
                let removed = partition.replicas.remove(self.least_useful(partition));
                self.count(removed, -1);
            }
            while partition.replicas.len() < partition.replication_factor
                && let Some(added) = self.best_addition(&partition.replicas)
            {
                partition.replicas.push(added);
                self.count(added, 1);
            }
        }
    }

    /// Moves all replicas into the pool, and spreads replicas and preferred leaders over it.
    pub(super) fn spread(&mut self, partitions: &mut [Placement]) {
        for partition in partitions.iter_mut() {
            for broker in partition
                .replicas
                .iter()
                .filter(|it| !self.pool.contains(it))
            {
                self.count(*broker, -1);
            }
            partition.replicas.retain(|it| self.pool.contains(it));
        }
        self.resize(partitions);
        // Each swap reduces the imbalance, so this ends.
        while partitions
            .iter_mut()
            .map(|it| self.swap_replicas(it))
            .sum::<usize>()
            > 0
        {}
        spread_leaders(partitions);
    }

    fn count(&mut self, broker: i32, change: isize) {
        for load in [&mut self.cluster_load, &mut self.topic_load] {
            let load = load.entry(broker).or_default();
            *load = load.saturating_add_signed(change);
        }
    }

    fn load(&self, broker: i32) -> (usize, usize) {
        let of = |load: &BTreeMap<i32, usize>| load.get(&broker).copied().unwrap_or(0);
        (of(&self.topic_load), of(&self.cluster_load))
    }

    /// Rates a placement by its number of racks, and then by how few replicas share one.
    fn rack_spread(&self, brokers: impl Iterator<Item = i32>) -> (usize, Reverse<usize>) {
        let mut racks: BTreeMap<Option<&str>, usize> = BTreeMap::new();
        for id in brokers {
            *racks
                .entry(self.brokers.get(&id).and_then(|it| it.rack.as_deref()))
                .or_default() += 1;
        }
        (racks.len(), Reverse(racks.values().map(|it| it * it).sum()))
    }

    /// Returns the least loaded broker among those that add the most racks.
    fn best_addition(&self, replicas: &[i32]) -> Option<i32> {
        let candidates = self
            .pool
            .iter()
            .copied()
            .filter(|it| !replicas.contains(it));
        candidates.min_by_key(|broker| {
            let racks = self.rack_spread(replicas.iter().copied().chain([*broker]));
            (Reverse(racks), self.load(*broker))
        })
    }

    /// Returns the position of the replica to remove first.
    fn least_useful(&self, partition: &Placement) -> usize {
        let replicas = &partition.replicas;
        let ranked = replicas.iter().enumerate().max_by_key(|(at, broker)| {
            let racks_left = self.rack_spread(replicas.iter().copied().filter(|it| it != *broker));
            let is_lagging = !partition.in_sync.contains(broker);
            (is_lagging, *at > 0, racks_left, self.load(**broker))
        });
        ranked.map_or(0, |(at, _)| at)
    }

    /// Replaces replicas with ones on less loaded brokers, unless the partition would span fewer
    /// racks. Returns the number of swaps.
    fn swap_replicas(&mut self, partition: &mut Placement) -> usize {
        let (replicas, mut swaps) = (&mut partition.replicas, 0);
        for at in (0..replicas.len()).rev() {
            let (old, racks) = (replicas[at], self.rack_spread(replicas.iter().copied()));
            let mut others = replicas.clone();
            others.remove(at);
            if let Some(new) = self.best_addition(&others)
                && self.load(new).0 + 1 < self.load(old).0
                && self.rack_spread(others.into_iter().chain([new])) >= racks
            {
                replicas[at] = new;
                self.count(old, -1);
                self.count(new, 1);
                swaps += 1;
            }
        }
        swaps
    }
}

/// Reorders replicas until no preferred leader has two leaderships more than one of its followers.
fn spread_leaders(partitions: &mut [Placement]) {
    let mut leaders: BTreeMap<i32, usize> = BTreeMap::new();
    for partition in partitions.iter() {
        for (at, broker) in partition.replicas.iter().enumerate() {
            *leaders.entry(*broker).or_default() += usize::from(at == 0);
        }
    }
    let mut is_changed = true;
    while std::mem::take(&mut is_changed) {
        for Placement { replicas, .. } in partitions.iter_mut() {
            if let Some(best) = (1..replicas.len()).min_by_key(|at| leaders[&replicas[*at]])
                && leaders[&replicas[best]] + 1 < leaders[&replicas[0]]
            {
                *leaders.entry(replicas[0]).or_default() -= 1;
                *leaders.entry(replicas[best]).or_default() += 1;
                replicas.swap(0, best);
                is_changed = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Returns the brokers 1, 2, ... with one letter as the rack of each.
    fn brokers(racks: &str) -> BTreeMap<i32, Broker> {
        let broker = |rack: char| Broker {
            rack: Some(rack.into()),
            ..Broker::default()
        };
        (1..).zip(racks.chars().map(broker)).collect()
    }

    /// Returns partitions that are placed round-robin on the brokers 1 to 3.
    fn topic(count: i32, replicas: i32, replication_factor: usize) -> Vec<Placement> {
        let partition = |index| Placement {
            replicas: (0..replicas).map(|at| (index + at) % 3 + 1).collect(),
            in_sync: vec![1, 2, 3],
            replication_factor,
        };
        (0..count).map(partition).collect()
    }

    fn replicas(partitions: &[Placement]) -> Vec<Vec<i32>> {
        partitions.iter().map(|it| it.replicas.clone()).collect()
    }

    #[test]
    fn spreading_evens_out_replicas_and_leaders_and_is_stable() {
        for racks in ["aaaaaa", "abcabc"] {
            let (brokers, pool) = (brokers(racks), [1, 2, 3, 4, 5, 6]);
            let mut partitions = topic(12, 3, 3);
            Placer::new(&brokers, &pool).spread(&mut partitions);
            let placed = replicas(&partitions);
            for broker in pool {
                let held = placed.iter().filter(|it| it.contains(&broker)).count();
                let led = placed.iter().filter(|it| it[0] == broker).count();
                assert!(held == 6 && (1..=3).contains(&led), "{placed:?}");
            }
            let placer = Placer::new(&brokers, &pool);
            let rack_count = |it: &[i32]| placer.rack_spread(it.iter().copied()).0;
            assert!(placed.iter().all(|it| rack_count(it) == rack_count(&pool)));

            Placer::new(&brokers, &pool).spread(&mut partitions);
            assert_eq!(replicas(&partitions), placed);
        }
    }

    #[test]
    fn resizing_gives_no_rack_a_majority() {
        let mut grown = topic(8, 3, 5);
        Placer::new(&brokers("abcaab"), &[1, 2, 3, 4, 5, 6]).resize(&mut grown);
        assert!(replicas(&grown).iter().all(|it| it.contains(&6)));
    }

    #[test]
    fn replacing_one_broker_keeps_the_other_replicas() {
        let mut partitions = topic(3, 3, 3);
        Placer::new(&brokers("aaaa"), &[1, 2, 4]).spread(&mut partitions);
        let mut placed = replicas(&partitions);
        let leaders: BTreeSet<i32> = placed.iter().map(|it| it[0]).collect();
        placed.iter_mut().for_each(|it| it.sort_unstable());
        assert_eq!((placed, leaders.len()), (vec![vec![1, 2, 4]; 3], 3));
    }

    #[test]
    fn resizing_keeps_leaders_prefers_new_racks_and_drops_lagging_replicas_first() {
        let (brokers, pool) = (brokers("aaab"), [1, 2, 3, 4]);
        let mut grown = topic(2, 1, 2);
        Placer::new(&brokers, &pool).resize(&mut grown);
        assert_eq!(replicas(&grown), [[1, 4], [2, 4]]);

        let mut shrunk = topic(3, 3, 1);
        shrunk[2].in_sync = vec![2];
        Placer::new(&brokers, &pool).resize(&mut shrunk);
        assert_eq!(replicas(&shrunk), [[1], [2], [2]]);
    }
}
