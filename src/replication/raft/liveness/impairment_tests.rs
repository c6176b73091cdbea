//! Tests when followers refuse an impaired leader, and that leases stay safe meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_base::ids::{BrokerId, Term};
use ottla_log::disk::PendingIo;

use super::tests::{NOT_VOTED, group, ms};
use super::*;

const IDS: [BrokerId; 3] = [BrokerId(0), BrokerId(1), BrokerId(2)];

/// Three brokers with one group, which broker 0 leads.
struct Trio {
    brokers: [Liveness; 3],
    now: Duration,
    hung: [bool; 3],
    /// The delay of the responses to a sender from a receiver. `None` drops the heartbeats.
    delay_ms: fn(usize, usize) -> Option<u64>,
    responses: BTreeMap<(Duration, usize, usize), HeartbeatResponse>,
}

impl Trio {
    fn new(timeouts_ms: [u64; 3]) -> Self {
        let boot = |at: usize| {
            let mut new = Liveness::new(IDS[at], 1, Duration::ZERO);
            new.set_timing(Timing::new(ms(timeouts_ms[at])), Timing::default());
            IDS.into_iter()
                .for_each(|it| new.add_peer(it, Duration::ZERO));
            new.open(group(0), vec![IDS.into()], IDS.to_vec(), None);
            new
        };
        let mut trio = Self {
            brokers: [0, 1, 2].map(boot),
            now: Duration::ZERO,
            hung: [false; 3],
            delay_ms: |_, _| Some(0),
            responses: BTreeMap::new(),
        };
        trio.brokers[0].claim(group(0), Term(1));
        trio.run(1_000);
        trio
    }

    /// Returns whether the followers could have elected one of them at any time.
    fn run(&mut self, millis: u64) -> bool {
        let mut could_elect = false;
        for _ in 0..millis / 100 {
            self.now += BEAT_EVERY;
            (0..3).for_each(|it| self.step(it));
            while let Some(entry) = self
                .responses
                .first_entry()
                .filter(|it| it.key().0 <= self.now)
            {
                let ((_, from, to), response) = entry.remove_entry();
                self.brokers[from].handle_response(IDS[to], response, self.now);
            }
            let can_elect = self.brokers[1..]
                .iter()
                .all(|it| it.refuses(group(0), IDS[1], self.now).is_none());
            assert!(
                !(can_elect && self.has_lease()),
                "stale-read at {:?}",
                self.now
            );
            could_elect |= can_elect;
        }
        could_elect
    }

    fn step(&mut self, from: usize) {
        let io = PendingIo {
            transfers: self.hung[from].then_some(1),
            ..PendingIo::default()
        };
        self.brokers[from].assess(io, BEAT_EVERY, self.now);
        self.brokers[from].due(self.now, &mut |_| 0);
        for to in (0..3).filter(|to| *to != from) {
            let heartbeat = self.brokers[from].heartbeat(IDS[to], self.now);
            if let Some(delay) = (self.delay_ms)(from, to) {
                let response =
                    self.brokers[to]
                        .handle_heartbeat(IDS[from], heartbeat, self.now, |_| NOT_VOTED);
                self.responses
                    .insert((self.now + ms(delay), from, to), response.unwrap());
            }
        }
    }

    fn has_lease(&self) -> bool {
        self.brokers[0].has_lease(group(0), self.now)
    }
}

#[test]
fn an_impaired_leader_can_be_replaced_and_is_accepted_again_once_it_recovers() {
    let faults: [fn(&mut Trio); 4] = [
        |it| it.hung[0] = true,
        |it| it.delay_ms = |from, to| Some(if from * to == 0 { 400 } else { 0 }),
        |it| it.delay_ms = |from, _| Some(if from == 0 { 400 } else { 0 }),
        |it| it.delay_ms = |_, to| (to != 0).then_some(0),
    ];
    for fault in faults {
        let mut trio = Trio::new([380; 3]);
        fault(&mut trio);
        assert!(!trio.run(1_500) && trio.run(2_000));
        assert_eq!(
            IDS.map(|it| trio.brokers[1].health(it).is_degraded()),
            [true, false, false]
        );
        assert_eq!(trio.brokers[1].leader_for_clients(group(0), trio.now), None);
        (trio.hung, trio.delay_ms) = ([false; 3], |_, _| Some(0));
        trio.run(3_000);
        assert!(trio.has_lease());
    }
}

#[test]
fn a_leader_stays_unless_a_healthy_majority_agrees() {
    let faults: [fn(&mut Trio); 4] = [
        |it| it.hung = [true; 3],
        |it| it.hung = [true, true, false],
        |it| it.delay_ms = |_, _| Some(400),
        |it| it.delay_ms = |from, to| Some(if from + to == 2 { 400 } else { 0 }),
    ];
    for fault in faults {
        let mut trio = Trio::new([380; 3]);
        fault(&mut trio);
        assert!(!trio.run(20_000));
        (trio.hung, trio.delay_ms) = ([false; 3], |_, _| Some(0));
        assert!(!trio.run(10_000));
    }
}

#[test]
fn a_broker_that_cannot_be_dialed_learns_of_its_successor() {
    let mut trio = Trio::new([380; 3]);
    trio.delay_ms = |_, to| (to != 0).then_some(0);
    trio.run(3_500);
    trio.brokers[1].claim(group(0), Term(2));
    trio.run(500);
    assert_eq!(
        trio.brokers[0].leader_for_clients(group(0), trio.now),
        Some((IDS[1], Term(2)))
    );
}

#[test]
fn each_relapse_doubles_the_time_until_a_broker_is_steady() {
    let mut trio = Trio::new([380; 3]);
    trio.run(11_000);
    let waits = [(); 3].map(|()| {
        trio.hung[0] = true;
        trio.run(4_000);
        trio.hung[0] = false;
        let healed = trio.now;
        while trio.brokers[1].reachable_for(IDS[0], trio.now) < Some(STEADY_AFTER) {
            trio.run(100);
        }
        trio.now.abs_diff(healed).as_secs() / 10
    });
    assert_eq!(waits, [1, 2, 4]);
}

#[test]
fn leases_are_safe_with_any_mix_of_timeouts_and_long_only_if_both_sides_agree() {
    for mix in 0..8 {
        let timeouts = [1, 2, 4].map(|bit| if mix & bit == 0 { 380 } else { 1_500 });
        let mut trio = Trio::new(timeouts);
        trio.delay_ms = |from, to| (from * to != 0).then_some(0);
        trio.run(1_000);
        assert_eq!(trio.has_lease(), mix % 2 == 1 && mix > 1, "{timeouts:?}");
        assert!(trio.run(1_000));
    }
}

#[test]
fn a_restarted_broker_keeps_the_promises_of_a_longer_timeout() {
    let mut broker = Liveness::new(IDS[0], 1, Duration::ZERO);
    broker.set_timing(Timing::default(), Timing::new(ms(1_500)));
    broker.open(group(0), vec![IDS.into()], IDS.to_vec(), None);
    assert_eq!(
        [1_499, 1_500].map(|at| broker.refuses(group(0), IDS[1], ms(at)).is_some()),
        [true, false]
    );
}

#[test]
fn a_broker_that_only_responds_is_not_reported_to_clients() {
    let mut trio = Trio::new([380; 3]);
    trio.delay_ms = |from, _| (from != 0).then_some(0);
    trio.run(5_000);
    assert!(!trio.brokers[1].is_reported_alive(IDS[0], trio.now));
    assert_eq!(trio.brokers[1].leader_for_clients(group(0), trio.now), None);
}
