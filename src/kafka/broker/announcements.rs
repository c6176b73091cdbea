//! Chooses the brokers to which a starting broker announces its address.
//!
//! In a small cluster that is every broker. In a large cluster it is a bounded number per attempt:
//! the controller leader only has to be reached by one of them, and all other brokers then learn
//! the address from the cluster metadata.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::BrokerId;
use ottla_controller::pacing::SMALL_CLUSTER_MAX;
use ottla_rpc::Peer;

/// The number of seeds, and of other brokers, that take their turn in one attempt.
const ROTATING_MAX: usize = 3;

/// The state that a broker keeps between its attempts to reach the cluster.
#[derive(Debug, Default)]
pub(super) struct Announcements {
    /// Where the rotation continues.
    next: usize,
    /// The addresses that other brokers have reported. They may be newer than the known ones.
    reported: BTreeMap<BrokerId, String>,
}

impl Announcements {
    /// Starts the rotation at a different place on each broker.
    pub(super) fn new(me: BrokerId) -> Self {
        Self {
            next: usize::try_from(me.0).unwrap_or(0),
            ..Self::default()
        }
    }

    /// Returns the addresses for the next attempt: those of the `controllers`, and of a few `seeds`
    /// and `peers`. Repeated attempts cover all seeds and peers.
    pub(super) fn next_addresses(
        &mut self,
        seeds: &[String],
        peers: &[Peer],
        controllers: &BTreeSet<BrokerId>,
    ) -> BTreeSet<String> {
        if peers.len() <= SMALL_CLUSTER_MAX {
            let mut addresses = all_addresses(seeds, peers);
            addresses.extend(self.reported.values().cloned());
            return addresses;
        }
        let start = self.next;
        self.next = start.wrapping_add(ROTATING_MAX);

        let mut addresses: BTreeSet<String> = rotate(seeds, start).cloned().collect();
        let voting = peers.iter().filter(|(id, _)| controllers.contains(id));
        for (broker, known) in voting.chain(rotate(peers, start)) {
            addresses.insert(known.clone());
            addresses.extend(self.reported.get(broker).cloned());
        }
        addresses
    }

    /// Records the address that another broker knows for `broker`.
    pub(super) fn record_reported(&mut self, broker: BrokerId, address: String) {
        self.reported.insert(broker, address);
    }
}

/// Returns the addresses of all seeds and peers.
pub(super) fn all_addresses(seeds: &[String], peers: &[Peer]) -> BTreeSet<String> {
    let known = peers.iter().map(|(_, address)| address);
    seeds.iter().chain(known).cloned().collect()
}

fn rotate<T>(all: &[T], start: usize) -> impl Iterator<Item = &T> {
    let start = start.checked_rem(all.len()).unwrap_or(0);
    all[start..].iter().chain(&all[..start]).take(ROTATING_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers(count: i32) -> Vec<Peer> {
        (1..=count)
            .map(|n| (BrokerId(n), format!("b{n}")))
            .collect()
    }

    #[test]
    fn a_small_cluster_is_contacted_all_at_once() {
        let (seeds, peers) = (["seed".to_owned()], peers(8));
        let addresses = Announcements::default().next_addresses(&seeds, &peers, &BTreeSet::new());
        assert_eq!(addresses.len(), 9);
    }

    #[test]
    fn attempts_in_a_large_cluster_are_bounded_and_reach_every_broker_in_turn() {
        let seeds: Vec<String> = (1..=20).map(|n| format!("seed{n}")).collect();
        let (peers, controllers) = (peers(300), [5, 77].map(BrokerId).into());
        let mut announcements = Announcements::new(BrokerId(301));
        let mut reached = BTreeSet::new();
        for _ in 0..100 {
            let addresses = announcements.next_addresses(&seeds, &peers, &controllers);
            assert!(addresses.len() <= 8, "{addresses:?}");
            assert!(addresses.contains("b5") && addresses.contains("b77"));
            reached.extend(addresses);
        }
        assert_eq!(reached, all_addresses(&seeds, &peers));
    }

    #[test]
    fn a_controller_is_also_contacted_at_the_address_that_others_report() {
        for (peers, id) in [(peers(2), 2), (peers(100), 50)] {
            let mut announcements = Announcements::default();
            announcements.record_reported(BrokerId(id), "moved".to_owned());
            let addresses = announcements.next_addresses(&[], &peers, &[BrokerId(id)].into());
            assert!(addresses.contains("moved") && addresses.contains(&format!("b{id}")));
        }
    }
}
