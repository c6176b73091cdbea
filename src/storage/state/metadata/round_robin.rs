//! Round-robin placement, which `copysets` uses where neither racks nor neighbors restrict it.

use ottla_base::ids::BrokerId;

/// Assigns the replicas of `partitions` new partitions to `brokers`.
///
/// Leaders are assigned round-robin. Each round shifts the followers by one more broker, so that a
/// failed broker's load is spread over all other brokers. The caller varies `start` so
/// that small topics are spread evenly too.
///
/// # Panics
/// Panics if there are fewer brokers than replicas, or if `replicas` is 0.
#[must_use]
pub fn spread(
    brokers: &[BrokerId],
    partitions: usize,
    replicas: usize,
    start: u32,
) -> Vec<Vec<BrokerId>> {
    assert!(
        replicas >= 1 && replicas <= brokers.len(),
        "{replicas} replicas on {} brokers",
        brokers.len()
    );
    let start = usize::try_from(start).expect("32 bits fit") % brokers.len();
    let place = |partition: usize| {
        let leader = start + partition;
        let lap = leader / brokers.len();
        let follower = |n: usize| leader + 1 + (lap + n) % (brokers.len() - 1);
        std::iter::once(leader)
            .chain((0..replicas - 1).map(follower))
            .map(|at| brokers[at % brokers.len()])
            .collect()
    };
    (0..partitions).map(place).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn replicas_are_on_distinct_brokers_and_leaders_are_balanced(brokers in 1..12i32, partitions in 1..60usize, rf in 1..12usize, start in any::<u32>()) {
            let brokers: Vec<_> = (1..=brokers).map(BrokerId).collect();
            let rf = rf.min(brokers.len());
            let placed = spread(&brokers, partitions, rf, start);
            prop_assert_eq!(placed.len(), partitions);
            for replicas in &placed {
                prop_assert_eq!(replicas.iter().collect::<BTreeSet<_>>().len(), rf);
            }
            let led = |broker: &BrokerId| placed.iter().filter(|replicas| replicas[0] == *broker).count();
            let (least, most) = (brokers.iter().map(led).min().unwrap(), brokers.iter().map(led).max().unwrap());
            prop_assert!(most - least <= 1);
        }
    }

    #[test]
    fn followers_of_one_brokers_partitions_are_spread_over_all_other_brokers() {
        let brokers: Vec<_> = (1..=4).map(BrokerId).collect();
        let placed = spread(&brokers, 12, 2, 0);
        let followers: BTreeSet<_> = placed
            .iter()
            .filter(|replicas| replicas[0] == BrokerId(1))
            .map(|replicas| replicas[1])
            .collect();
        assert_eq!(followers, [2, 3, 4].map(BrokerId).into());
    }
}
