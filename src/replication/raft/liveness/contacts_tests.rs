//! Tests a large cluster: who exchanges heartbeats, what the controller leader reports, and that
//! long leases are safe.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{BrokerId, PartitionId, Term};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::tests::{NOT_VOTED, group, ms};
use super::*;

const CONTROLLER: PartitionId = PartitionId::CONTROLLER;

fn id(broker: usize) -> BrokerId {
    BrokerId(i32::try_from(broker).unwrap())
}

fn index(broker: BrokerId) -> usize {
    usize::try_from(broker.0).unwrap()
}

/// Brokers on a ring. Each leads `groups_per_broker` groups whose other voters are the next two
/// brokers. Broker 0 leads the controller, whose voters are brokers 0 to 2.
struct Ring {
    brokers: Vec<Liveness>,
    groups_per_broker: usize,
    flaws: Flaws,
    now: Duration,
    boots: u64,
    stopped: BTreeSet<usize>,
    /// The (sender, receiver) pairs whose messages are dropped.
    cut: BTreeSet<(usize, usize)>,
    /// The number of heartbeats that each broker has sent, and the claims in all of them.
    sent: Vec<usize>,
    claims_sent: usize,
}

impl Ring {
    fn new(count: usize, groups_per_broker: usize, flaws: Flaws) -> Self {
        let mut ring = Self {
            brokers: Vec::new(),
            groups_per_broker,
            flaws,
            now: Duration::ZERO,
            boots: 0,
            stopped: BTreeSet::new(),
            cut: BTreeSet::new(),
            sent: vec![0; count],
            claims_sent: 0,
        };
        ring.brokers = (0..count).map(|broker| ring.boot(broker)).collect();
        for broker in 0..count {
            for group in ring.groups_of(broker) {
                ring.brokers[broker].claim(group, Term(1));
            }
        }
        ring.brokers[0].claim(CONTROLLER, Term(1));
        ring.run(ms(5_000));
        ring
    }

    fn groups_of(&self, leader: usize) -> Vec<PartitionId> {
        let numbers = leader * self.groups_per_broker..(leader + 1) * self.groups_per_broker;
        numbers.map(|it| group(it.try_into().unwrap())).collect()
    }

    fn boot(&mut self, broker: usize) -> Liveness {
        let count = self.sent.len();
        self.boots += 1;
        let mut new = Liveness::new(id(broker), self.boots, self.now).with_flaws(self.flaws);
        new.grant_long_promises();
        new.inherit_long_promises();
        (0..count).for_each(|other| new.add_peer(id(other), self.now));
        new.open(CONTROLLER, vec![[0, 1, 2].map(id).into()], Vec::new(), None);
        for back in 0..3 {
            let leader = (broker + count - back) % count;
            let order = [0, 1, 2].map(|step| id((leader + step) % count));
            for group in self.groups_of(leader) {
                new.open(group, vec![order.into()], order.to_vec(), None);
            }
        }
        new
    }

    fn restart(&mut self, broker: usize) {
        self.brokers[broker] = self.boot(broker);
        self.stopped.remove(&broker);
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now += ms(20);
            let is_round = |pace: Pace| {
                self.now
                    .as_millis()
                    .is_multiple_of(pace.interval().as_millis())
            };
            let rounds = (is_round(Pace::Fast), is_round(Pace::Slow));
            for from in 0..self.brokers.len() {
                if !self.stopped.contains(&from) {
                    self.step(from, rounds);
                }
            }
        }
    }

    fn step(&mut self, from: usize, (is_fast_round, is_slow_round): (bool, bool)) {
        let broker = &mut self.brokers[from];
        let mut targets = BTreeSet::from_iter(broker.take_early_targets(self.now).0);
        if is_fast_round {
            let regular = broker.heartbeat_targets(self.now).into_iter();
            let due = regular.filter(|(_, pace)| is_slow_round || *pace == Pace::Fast);
            targets.extend(due.map(|(peer, _)| peer));
        }
        broker.due(self.now, &mut |_| 0);
        for to in targets {
            self.send(from, index(to));
        }
    }

    fn send(&mut self, from: usize, to: usize) {
        let heartbeat = self.brokers[from].heartbeat(id(to), self.now);
        self.sent[from] += 1;
        let directory = heartbeat.extension.directory.iter();
        let relayed = directory
            .flat_map(|it| &it.brokers)
            .flat_map(|it| &it.claims);
        self.claims_sent += heartbeat.base.claimed.len();
        self.claims_sent += relayed.map(|(_, it)| it.claimed.len()).sum::<usize>();
        if self.stopped.contains(&to) || self.cut.contains(&(from, to)) {
            return;
        }
        let response =
            self.brokers[to].handle_heartbeat(id(from), heartbeat, self.now, |_| NOT_VOTED);
        if let Some(response) = response.filter(|_| !self.cut.contains(&(to, from))) {
            self.brokers[from].handle_response(id(to), response, self.now);
        }
    }

    /// Causes a random failure, recovery or change of leader in a ring of ten brokers.
    fn disturb(&mut self, random: &mut StdRng, term: Term) {
        let (one, other) = (random.random_range(0..10), random.random_range(0..10));
        match random.random_range(0..8) {
            0 => self.restart(one),
            1 => self.stopped.extend([one]),
            2..4 => self.cut.extend([(one, other), (other % 3, one)]),
            4 => {
                (0..3).for_each(|voter| self.brokers[voter].withdraw(CONTROLLER));
                self.brokers[one % 3].claim(CONTROLLER, term);
            }
            5 => self.cut.clear(),
            _ => self.brokers[one].claim(group(one.try_into().unwrap()), term),
        }
    }

    /// Returns the heartbeats per second of each broker.
    fn heartbeat_rates(&mut self) -> Vec<usize> {
        self.sent.fill(0);
        self.run(ms(5_000));
        self.sent.iter().map(|sent| sent / 5).collect()
    }

    /// Asserts that every running broker reports this leader to its clients.
    fn assert_leader(&self, group: PartitionId, leader: Option<(usize, u64)>) {
        let leader = leader.map(|(broker, term)| (id(broker), Term(term)));
        for broker in (0..self.brokers.len()).filter(|it| !self.stopped.contains(it)) {
            let reported = self.brokers[broker].leader_for_clients(group, self.now);
            assert_eq!(reported, leader, "on broker {broker}");
        }
    }
}

#[test]
fn an_idle_broker_sends_as_many_heartbeats_in_a_cluster_of_300_as_in_one_of_30() {
    for count in [30, 300] {
        let mut ring = Ring::new(count, 1, Flaws::NONE);
        ring.claims_sent = 0;
        let rates = ring.heartbeat_rates();
        // One to each of four neighbors, and one to the controller leader.
        assert_eq!(rates[3..count - 2], vec![5; count - 5]);
        assert_eq!((rates[0], ring.claims_sent), (count - 3 + 2 * 10, 0));
        for leader in [0, count / 2, count - 1] {
            let group = ring.groups_of(leader)[0];
            ring.assert_leader(group, Some((leader, 1)));
            assert!(ring.brokers[leader].has_lease(group, ring.now));
        }
    }
}

#[test]
fn a_small_cluster_keeps_fast_heartbeats_between_all_brokers() {
    let mut ring = Ring::new(FULL_MESH_BROKERS_MAX, 1, Flaws::NONE);
    assert_eq!(ring.heartbeat_rates(), [60; FULL_MESH_BROKERS_MAX]);
}

#[test]
fn a_group_in_use_has_fast_heartbeats_and_a_short_promise_until_it_is_idle_again() {
    let mut ring = Ring::new(12, 1, Flaws::NONE);
    ring.brokers[6].note_use(group(6), ring.now);
    assert_eq!(ring.heartbeat_rates()[6], 2 * 10 + 3);
    ring.run(IN_USE_FOR);
    assert_eq!(ring.heartbeat_rates()[6], 5);
    let changes = ring.brokers[7].take_reachability_changes();
    assert!(changes.iter().all(|(_, is_reachable)| *is_reachable));

    for (leader, is_in_use, promise) in [(4, true, PROMISE), (8, false, Pace::Slow.promise())] {
        let group = ring.groups_of(leader)[0];
        if is_in_use {
            ring.brokers[leader].note_use(group, ring.now);
        }
        ring.run(ms(1_000) - ms(u64::from(ring.now.subsec_millis())));
        ring.stopped.insert(leader);
        let refuses = |ring: &Ring| {
            let voter = &ring.brokers[leader + 2];
            voter.refuses(group, id(leader + 1), ring.now).is_some()
        };
        ring.run(promise - ms(20));
        assert!(refuses(&ring));
        ring.run(ms(20));
        assert!(!refuses(&ring));
    }
}

#[test]
fn every_broker_learns_of_a_failure_and_a_new_leader_from_the_controller_leader() {
    let mut ring = Ring::new(30, 1, Flaws::NONE);
    ring.stopped.insert(10);
    for broker in [0, 8, 9, 11, 12] {
        ring.brokers[broker].connection_ended(id(10), ring.now);
    }
    ring.run(ms(40));
    ring.assert_leader(group(10), None);

    ring.brokers[11].claim(group(10), Term(2));
    ring.brokers[11].set_lagging(group(10), vec![id(10)]);
    ring.run(ms(100));
    ring.assert_leader(group(10), Some((11, 2)));
    assert_eq!(ring.brokers[20].behind(group(10)), [id(10)]);
    ring.run(Pace::Slow.promise());
    assert!(!ring.brokers[20].is_alive(id(10)));

    ring.restart(10);
    ring.run(ms(1_200));
    ring.assert_leader(group(10), Some((11, 2)));
    ring.assert_leader(group(20), Some((20, 1)));
    assert!(ring.brokers[20].is_alive(id(10)) && ring.brokers[10].is_alive(id(20)));
}

#[test]
fn a_new_controller_leader_does_not_send_or_receive_all_claims_again() {
    let mut ring = Ring::new(12, 300, Flaws::NONE);
    ring.stopped.insert(0);
    ring.claims_sent = 0;
    ring.brokers[1].claim(CONTROLLER, Term(2));
    ring.brokers[1].claim(group(0), Term(2));
    ring.run(ms(5_000));
    ring.assert_leader(CONTROLLER, Some((1, 2)));
    ring.assert_leader(group(0), Some((1, 2)));
    ring.assert_leader(group(1), None);
    ring.assert_leader(ring.groups_of(6)[0], Some((6, 1)));
    assert!(
        ring.claims_sent < ring.groups_per_broker,
        "{} claims",
        ring.claims_sent
    );
}

#[test]
fn a_late_heartbeat_of_an_earlier_process_is_ignored_if_a_report_announced_the_restart() {
    let mut ring = Ring::new(12, 1, Flaws::NONE);
    let late = ring.brokers[6].heartbeat(id(7), ring.now + ms(1));
    ring.cut.extend([(6, 7), (7, 6)]);
    ring.run(ms(4_000));
    ring.restart(6);
    ring.brokers[6].claim(group(6), Term(2));
    ring.run(ms(2_000));
    ring.cut.clear();
    ring.run(ms(2_000));

    let response = ring.brokers[7].handle_heartbeat(id(6), late, ring.now, |_| NOT_VOTED);
    assert_eq!(response, None);
    ring.run(ms(4_000));
    ring.assert_leader(group(6), Some((6, 2)));
}

#[test]
fn switching_to_fast_heartbeats_does_not_look_like_a_returning_peer() {
    let mut ring = Ring::new(12, 1, Flaws::NONE);
    ring.run(ms(800));
    ring.brokers[6].note_use(group(6), ring.now);
    let heartbeat = ring.brokers[6].heartbeat(id(7), ring.now);
    let response = ring.brokers[7].handle_heartbeat(id(6), heartbeat, ring.now, |_| NOT_VOTED);
    let reached = ring.brokers[6].handle_response(id(7), response.unwrap(), ring.now);
    assert_eq!(reached, Reached::default());
}

/// Injects random faults around the leader of one group. Returns whether a follower could ever
/// vote while it still supported the leader's lease.
fn breaks_a_lease(seed: u64, flaws: Flaws) -> bool {
    let (mut random, mut ring) = (StdRng::seed_from_u64(seed), Ring::new(9, 1, flaws));
    for _ in 0..30 {
        let follower = random.random_range(5..=6);
        match random.random_range(0..12) {
            0..2 => ring.cut.extend([(4, follower), (follower, 4)]),
            2..5 => ring.cut.extend([(follower, 4)]),
            5 => ring.restart(follower),
            6 if ring.now > ms(8_000) => drop(ring.brokers[4].note_use(group(4), ring.now)),
            7..9 => ring.cut.clear(),
            _ => {}
        }
        for _ in 0..random.random_range(1..25) {
            ring.run(ms(20));
            for follower in [5, 6] {
                let leases = &ring.brokers[4].leases;
                let refuses = ring.brokers[follower].refuses(group(4), id(11 - follower), ring.now);
                if leases.is_supported_by(id(follower), group(4), ring.now) && refuses.is_none() {
                    return true;
                }
            }
        }
    }
    false
}

#[test]
fn no_follower_may_vote_while_it_supports_a_lease_unless_a_long_lease_bug_is_injected() {
    let failing_seed = |flaws| (0..100).find(|seed| breaks_a_lease(*seed, flaws));
    assert_eq!(failing_seed(Flaws::NONE), None);
    for flaw in [Flaw::LongLeaseKept, Flaw::LongPromiseForgotten] {
        assert!(failing_seed(Flaws::plant(flaw)).is_some(), "{flaw:?}");
    }
}

#[test]
fn all_brokers_agree_on_the_leaders_after_random_restarts_and_message_loss() {
    for seed in 0..30 {
        let (mut random, mut ring) = (StdRng::seed_from_u64(seed), Ring::new(10, 1, Flaws::NONE));
        for term in 2..40 {
            ring.disturb(&mut random, Term(term));
            ring.run(ms(random.random_range(1..60) * 20));
        }

        ring.cut.clear();
        ring.stopped.clear();
        (0..3).for_each(|voter| ring.brokers[voter].withdraw(CONTROLLER));
        ring.brokers[1].claim(CONTROLLER, Term(50));
        ring.run(ms(5_000));
        for leader in 0..10 {
            let group = ring.groups_of(leader)[0];
            let term = ring.brokers[leader].claimed_in(group);
            ring.assert_leader(group, term.map(|term| (leader, term.0)));
            assert_eq!(
                ring.brokers[leader].serving(group, ring.now),
                term,
                "seed {seed}"
            );
            assert!(
                ring.brokers.iter().all(|it| it.is_alive(id(leader))),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn the_leadership_version_changes_with_everything_that_clients_see() {
    let observe = |ring: &Ring| {
        let (broker, now) = (&ring.brokers[4], ring.now);
        let state = |number: usize| {
            let group = ring.groups_of(number)[0];
            let leaders = (broker.leader(group), broker.leader_for_clients(group, now));
            let is_alive = broker.is_reported_alive(id(number), now);
            (
                leaders,
                broker.serving(group, now),
                broker.behind(group),
                is_alive,
            )
        };
        let mut groups = (0..10).map(|number| ring.groups_of(number)[0]);
        let awaits_lease = groups.any(|it| broker.claims(it) && broker.serving(it, now).is_none());
        let version = broker.leadership_version(now).filter(|_| !awaits_lease);
        let version = version.map(|it| (broker.boot, it));
        (version, (0..10).map(state).collect::<Vec<_>>())
    };
    for seed in 0..30 {
        let (mut random, mut ring) = (StdRng::seed_from_u64(seed), Ring::new(10, 1, Flaws::NONE));
        let mut last = observe(&ring);
        ring.run(ms(5_000));
        assert!(
            last.0.is_some() && last == observe(&ring),
            "heartbeats change nothing"
        );

        for term in 2..40 {
            ring.disturb(&mut random, Term(term));
            let leader = random.random_range(0..10);
            let (group, lagging) = (ring.groups_of(leader)[0], random.random_range(0..2));
            ring.brokers[leader].set_lagging(group, vec![id((leader + 1) % 10); lagging]);
            for _ in 0..random.random_range(1..100) {
                ring.run(ms(20));
                let current = observe(&ring);
                if current.0.is_some() {
                    if current.0 == last.0 {
                        assert_eq!(current.1, last.1, "seed {seed}");
                    }
                    last = current;
                }
            }
        }
    }
}
