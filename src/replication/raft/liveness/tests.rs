//! Tests claims, leases and promises on three brokers, with a simulated clock and network.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex, Term, TopicId};

use super::elections::RETRY;
use super::*;

pub(super) const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

pub(super) fn group(number: i32) -> PartitionId {
    PartitionId {
        topic: TopicId([5; 16]),
        partition: PartitionIndex(number),
    }
}

/// The vote state of a replica that has not voted yet.
pub(super) const NOT_VOTED: Option<Stand> = Some((Term(0), BrokerId(0)));

/// Returns a response to the process `to` from a peer that has the claims of `version`.
pub(crate) fn response(
    to: u64,
    sent: Duration,
    version: u64,
    accepted: Vec<PartitionId>,
) -> HeartbeatResponse {
    HeartbeatResponse {
        base: Ack {
            to,
            sent,
            version,
            unheard: Vec::new(),
            by: None,
        },
        extension: ResponseExtension {
            pace: Pace::Fast,
            accepted: AcceptedDelta {
                added: accepted,
                ..AcceptedDelta::default()
            },
            directory: None,
            timing: Timing::default(),
            claims: None,
        },
    }
}

/// Brokers 1 to 3, at indexes 0 to 2. Each has a replica of every group that `open` adds.
pub(super) struct TestCluster {
    pub(super) brokers: Vec<Liveness>,
    pub(super) now: Duration,
    /// The (sender, receiver) pairs whose messages are dropped.
    cut: BTreeSet<(usize, usize)>,
    pub(super) due: Vec<(usize, Due)>,
}

impl TestCluster {
    pub(super) fn new() -> Self {
        let mut cluster = Self {
            brokers: Vec::new(),
            now: ms(1000),
            cut: BTreeSet::new(),
            due: Vec::new(),
        };
        for broker in 0..3 {
            cluster.brokers.push(cluster.boot_broker(broker, 1));
        }
        cluster
    }

    pub(super) fn boot_broker(&self, broker: usize, boot: u64) -> Liveness {
        let id = |broker: usize| BrokerId(i32::try_from(broker).unwrap() + 1);
        let mut detector = Liveness::new(id(broker), boot, self.now);
        (0..3).for_each(|other| detector.add_peer(id(other), self.now));
        detector
    }

    pub(super) fn open(&mut self, group: PartitionId) {
        let voters = vec![BTreeSet::from([BrokerId(1), BrokerId(2), BrokerId(3)])];
        self.brokers
            .iter_mut()
            .for_each(|broker| broker.open(group, voters.clone(), Vec::new(), None));
    }

    /// Advances the clock. The `running` brokers tick and exchange heartbeats over uncut links.
    pub(super) fn run(&mut self, time: Duration, running: &[usize]) {
        let end = self.now + time;
        let mut random = |below: u64| below / 2;
        while self.now < end {
            if self.now.as_millis().is_multiple_of(BEAT_EVERY.as_millis()) {
                for (from, to) in running
                    .iter()
                    .flat_map(|from| running.iter().map(move |to| (*from, *to)))
                {
                    self.send(from, to);
                }
            }
            for broker in running {
                let due = self.brokers[*broker].due(self.now, &mut random);
                self.due.extend(due.into_iter().map(|due| (*broker, due)));
            }
            self.now += ms(10);
        }
    }

    fn send(&mut self, from: usize, to: usize) {
        if from == to || self.cut.contains(&(from, to)) {
            return;
        }
        let (sender, receiver) = (self.brokers[from].me, self.brokers[to].me);
        let heartbeat = self.brokers[from].heartbeat(receiver, self.now);
        let Some(response) =
            self.brokers[to].handle_heartbeat(sender, heartbeat, self.now, |_| NOT_VOTED)
        else {
            return;
        };
        if !self.cut.contains(&(to, from)) {
            self.brokers[from].handle_response(receiver, response, self.now);
        }
    }

    /// Advances the clock by 1 ms and sends a heartbeat, so that it is newer than the previous one.
    pub(super) fn send_later(&mut self, from: usize, to: usize) {
        self.now += ms(1);
        self.send(from, to);
    }

    /// Drains the due actions and returns the index of the broker that started each election.
    pub(super) fn elections(&mut self) -> Vec<usize> {
        let due = std::mem::take(&mut self.due);
        due.into_iter()
            .filter(|(_, due)| matches!(due, Due::Elect(_)))
            .map(|(broker, _)| broker)
            .collect()
    }
}

/// Returns everything that broker 1's leases depend on.
fn lease_inputs(cluster: &TestCluster) -> impl PartialEq + std::fmt::Debug + use<> {
    let leader = &cluster.brokers[0];
    let support = [2, 3].map(BrokerId).map(|peer| {
        let it = leader.leases.support(peer)?;
        let is_responding = leader.leases.is_responding(peer, cluster.now);
        Some((is_responding, it.claims_version, it.accepted.len()))
    });
    (
        leader.lease_validity().0,
        leader.leases.claims().version(),
        support,
    )
}

#[test]
fn a_claimed_group_has_no_elections_and_all_brokers_know_its_leader() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[1].claim(group(1), Term(4));
    cluster.run(ms(5000), &[0, 1, 2]);
    assert!(cluster.elections().is_empty());
    for broker in &cluster.brokers {
        assert_eq!(broker.leader(group(1)), Some((BrokerId(2), Term(4))));
    }
    assert!(cluster.brokers[1].has_lease(group(1), cluster.now));
    assert!(
        !cluster.brokers[0].has_lease(group(1), cluster.now),
        "a broker without a claim should have no lease"
    );
}

#[test]
fn a_follower_campaigns_soon_after_a_dead_leaders_lease_expires() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(3000), &[0, 1, 2]);
    let died = cluster.now;
    while cluster
        .due
        .iter()
        .all(|(_, due)| !matches!(due, Due::Elect(_)))
    {
        cluster.run(ms(10), &[1, 2]);
    }
    assert!(
        !cluster.brokers[0].has_lease(group(1), cluster.now),
        "no follower should campaign while the dead leader could still serve reads"
    );
    assert!(
        cluster.now <= died + PROMISE + RETRY,
        "{:?}",
        cluster.now - died
    );
    let refusal = cluster.brokers[2].refuses(group(1), BrokerId(2), cluster.now);
    assert_eq!(refusal, None);
    cluster.brokers[1].claim(group(1), Term(5));
    cluster.run(ms(300), &[1, 2]);
    cluster.elections();
    cluster.run(ms(2000), &[1, 2]);
    assert!(cluster.elections().is_empty());
}

#[test]
fn an_isolated_leader_loses_its_lease_before_another_can_be_elected() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    for cut in [
        vec![(0, 1), (1, 0), (0, 2), (2, 0)],
        vec![(0, 1), (0, 2)],
        vec![(1, 0), (2, 0)],
    ] {
        cluster.cut = BTreeSet::new();
        cluster.run(ms(3000), &[0, 1, 2]);
        cluster.cut = cut.into_iter().collect();
        for _ in 0..300 {
            cluster.run(ms(10), &[0, 1, 2]);
            let may_vote = |voter: usize, candidate| {
                cluster.brokers[voter]
                    .refuses(group(1), candidate, cluster.now)
                    .is_none()
            };
            let can_elect = may_vote(1, BrokerId(3)) || may_vote(2, BrokerId(2));
            assert!(
                !(can_elect && cluster.brokers[0].has_lease(group(1), cluster.now)),
                "at {:?}",
                cluster.now
            );
        }
        assert!(!cluster.brokers[0].has_lease(group(1), cluster.now));
    }
}

#[test]
fn a_follower_cut_off_from_only_the_leader_campaigns_but_cannot_depose_it() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(3000), &[0, 1, 2]);
    cluster.cut = BTreeSet::from([(0, 1), (1, 0)]);
    cluster.run(ms(3000), &[0, 1, 2]);
    assert!(
        cluster.elections().contains(&1),
        "the follower that cannot reach the leader should campaign"
    );
    assert!(
        cluster.brokers[2]
            .refuses(group(1), BrokerId(2), cluster.now)
            .is_some()
    );
    assert!(
        cluster.brokers[0].has_lease(group(1), cluster.now),
        "the leader should keep its lease while it can reach a majority"
    );
}

#[test]
fn followers_campaign_when_a_restarted_leader_does_not_claim_the_group_again() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(3000), &[0, 1, 2]);
    // The leader restarts before its followers suspect it.
    cluster.brokers[0] = cluster.boot_broker(0, 2);
    cluster.run(ms(1500), &[0, 1, 2]);
    let elections = cluster.elections();
    assert!(
        elections.contains(&1) && elections.contains(&2),
        "{elections:?}"
    );
    assert!(
        !elections.contains(&0),
        "a broker with no open replica should not campaign"
    );
}

#[test]
fn a_new_broker_neither_votes_nor_campaigns_for_the_duration_of_a_promise() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    let refuses_vote = |cluster: &TestCluster| {
        cluster.brokers[1]
            .refuses(group(1), BrokerId(1), cluster.now)
            .is_some()
    };
    assert!(refuses_vote(&cluster));
    cluster.run(PROMISE, &[0, 1, 2]);
    assert!(!refuses_vote(&cluster));
    assert!(
        cluster.elections().is_empty(),
        "no broker should campaign while all brokers refuse votes"
    );
    cluster.run(ms(200), &[0, 1, 2]);
    assert!(!cluster.elections().is_empty());
}

#[test]
fn a_refused_or_unacknowledged_claim_gives_no_lease() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    let now = cluster.now;
    for to in [1, 2] {
        let receiver = cluster.brokers[to].me;
        let heartbeat = cluster.brokers[0].heartbeat(receiver, now);
        let response = cluster.brokers[to]
            .handle_heartbeat(BrokerId(1), heartbeat, now, |_| {
                Some((Term(5), BrokerId(3)))
            })
            .unwrap();
        assert_eq!(response.extension.accepted.added, []);
        cluster.brokers[0].handle_response(receiver, response, cluster.now);
    }
    assert!(!cluster.brokers[0].has_lease(group(1), now));
    // A response that predates a claim does not support that claim either.
    cluster.brokers[0].claim(group(2), Term(1));
    cluster.open(group(2));
    assert!(!cluster.brokers[0].has_lease(group(2), now));
}

#[test]
fn claims_are_sent_as_deltas_and_resynced_after_a_restart_or_change_log_overflow() {
    let mut cluster = TestCluster::new();
    let single_voter = vec![BTreeSet::from([BrokerId(1)])];
    for number in 0..10_000 {
        cluster.brokers[0].open(group(number), single_voter.clone(), Vec::new(), None);
    }
    for number in 0..100 {
        cluster.brokers[0].claim(group(number), Term(1));
    }
    cluster.send_later(0, 1);
    cluster.send_later(0, 1);
    let unchanged = cluster.brokers[0].heartbeat(BrokerId(2), cluster.now).base;
    assert!(unchanged.claimed.is_empty() && unchanged.withdrawn.is_empty());
    cluster.brokers[0].withdraw(group(3));
    cluster.brokers[0].claim(group(4), Term(2));
    let delta = cluster.brokers[0].heartbeat(BrokerId(2), cluster.now).base;
    assert_eq!(
        (delta.claimed.clone(), delta.withdrawn.clone()),
        (vec![(group(4), Term(2))], vec![group(3)])
    );
    cluster.send_later(0, 1);
    assert_eq!(cluster.brokers[1].leader(group(3)), None);
    assert_eq!(
        cluster.brokers[1].leader(group(4)),
        Some((BrokerId(1), Term(2)))
    );
    // A restarted receiver has lost all claims, including those that it acknowledged.
    cluster.brokers[1] = cluster.boot_broker(1, 2);
    cluster.send_later(0, 1);
    cluster.send_later(0, 1);
    assert_eq!(
        cluster.brokers[1].leader(group(99)),
        Some((BrokerId(1), Term(1)))
    );
    assert_eq!(
        cluster.brokers[1].peers[&BrokerId(1)]
            .claims
            .entries()
            .len(),
        99
    );
    // Make more changes than the change log retains.
    for number in 100..10_000 {
        cluster.brokers[0].claim(group(number), Term(1));
    }
    cluster.send_later(0, 1);
    assert_eq!(
        cluster.brokers[1].peers[&BrokerId(1)]
            .claims
            .entries()
            .len(),
        9999
    );
}

#[test]
fn an_unknown_broker_gets_no_response_and_stale_responses_do_not_end_a_lease() {
    let mut cluster = TestCluster::new();
    let heartbeat = cluster.brokers[0].heartbeat(BrokerId(2), cluster.now);
    assert_eq!(
        cluster.brokers[1].handle_heartbeat(BrokerId(9), heartbeat, cluster.now, |_| NOT_VOTED),
        None
    );
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(1));
    cluster.run(ms(1000), &[0, 1, 2]);
    // Neither accepts any claim. One is for another process, and the other is old.
    for (from, to, sent) in [(2, 7, cluster.now + ms(5000)), (3, 1, ms(1))] {
        let stale = response(to, sent, 0, Vec::new());
        cluster.brokers[0].handle_response(BrokerId(from), stale, cluster.now);
    }
    assert!(cluster.brokers[0].has_lease(group(1), cluster.now));
}

#[test]
fn a_replica_that_may_have_voted_refuses_claims_of_earlier_terms() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(1000), &[0, 1, 2]);
    let refuses_claim = |cluster: &mut TestCluster, term| {
        cluster.now += ms(1);
        cluster.brokers[0].claim(group(1), term);
        cluster.send(0, 1);
        !cluster.brokers[0]
            .leases
            .is_supported_by(BrokerId(2), group(1), cluster.now)
    };
    let (leader, rival) = (BrokerId(1), BrokerId(3));
    cluster.brokers[1].vote(group(1), rival, Term(5));
    cluster.brokers[1].vote(group(1), leader, Term(5));
    assert!(refuses_claim(&mut cluster, Term(4)));
    cluster.brokers[1].did_not_vote(group(1), leader, Term(5));
    assert!(
        refuses_claim(&mut cluster, Term(4)),
        "the replica may still have voted for the rival"
    );
    cluster.brokers[1].did_not_vote(group(1), rival, Term(5));
    assert!(!refuses_claim(&mut cluster, Term(4)));
    cluster.brokers[1].vote(group(1), rival, Term(6));
    assert!(refuses_claim(&mut cluster, Term(5)));
    assert!(
        !refuses_claim(&mut cluster, Term(6)),
        "a claim in the term of the vote should be accepted"
    );
    assert!(!refuses_claim(&mut cluster, Term(7)));
}

#[test]
fn a_refused_claim_gives_no_lease_and_blocks_neither_elections_nor_votes() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.run(ms(700), &[0, 1, 2]);
    cluster.elections();
    // Both followers have voted in a later term, in which no leader was elected.
    for voter in [1, 2] {
        cluster.brokers[voter].vote(group(1), BrokerId(2), Term(5));
    }
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(1000), &[0, 1, 2]);
    assert!(!cluster.brokers[0].has_lease(group(1), cluster.now));
    let elections = cluster.elections();
    assert!(
        elections.contains(&1) && elections.contains(&2),
        "{elections:?}"
    );
    assert_eq!(
        cluster.brokers[2].refuses(group(1), BrokerId(2), cluster.now),
        None
    );
}

#[test]
fn a_closed_replica_supports_no_lease_and_refuses_votes() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(1000), &[0, 1, 2]);
    assert!(cluster.brokers[0].has_lease(group(1), cluster.now));
    cluster.brokers[1].close(group(1));
    cluster.brokers[2].close(group(1));
    cluster.run(ms(1000), &[0, 1, 2]);
    assert!(!cluster.brokers[0].has_lease(group(1), cluster.now));
    assert!(
        cluster.brokers[1]
            .refuses(group(1), BrokerId(3), cluster.now)
            .is_some()
    );
}

#[test]
fn a_vote_from_before_a_restart_denies_the_lease_to_a_claim_of_an_earlier_term() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    let voters = vec![BTreeSet::from([BrokerId(1), BrokerId(2), BrokerId(3)])];
    for broker in [1, 2] {
        cluster.brokers[broker] = cluster.boot_broker(broker, 2);
        cluster.brokers[broker].open(group(1), voters.clone(), Vec::new(), Some(Term(5)));
    }
    cluster.run(ms(500), &[0, 1, 2]);
    assert!(
        !cluster.brokers[0].has_lease(group(1), cluster.now),
        "the stored vote should count even before the Raft core reports it"
    );
}

#[test]
fn a_heartbeat_that_is_out_of_order_or_from_a_previous_process_is_ignored() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    let late = cluster.brokers[0].heartbeat(BrokerId(2), cluster.now);
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(500), &[0, 1, 2]);
    assert_eq!(
        cluster.brokers[1].handle_heartbeat(BrokerId(1), late.clone(), cluster.now, |_| NOT_VOTED),
        None
    );
    assert_eq!(
        cluster.brokers[1].leader(group(1)),
        Some((BrokerId(1), Term(4)))
    );
    cluster.brokers[0] = cluster.boot_broker(0, 2);
    cluster.run(ms(500), &[0, 1, 2]);
    let mut from_previous_process = late;
    from_previous_process.base.sent = cluster.now;
    assert_eq!(
        cluster.brokers[1].handle_heartbeat(
            BrokerId(1),
            from_previous_process,
            cluster.now,
            |_| { NOT_VOTED }
        ),
        None
    );
}

#[test]
fn a_leader_refuses_votes_during_its_lease_and_loses_it_to_a_claim_of_a_later_term() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(1000), &[0, 1, 2]);
    assert!(
        cluster.brokers[0]
            .refuses(group(1), BrokerId(3), cluster.now)
            .is_some()
    );
    cluster.brokers[2].claim(group(1), Term(5));
    cluster.run(ms(300), &[0, 2]);
    assert!(!cluster.brokers[0].has_lease(group(1), cluster.now));
}

#[test]
fn a_single_voter_campaigns_and_has_a_lease_at_once_but_loses_it_when_voters_are_added() {
    let mut cluster = TestCluster::new();
    let single_voter = vec![BTreeSet::from([BrokerId(1)])];
    cluster.brokers[0].open(group(1), single_voter, Vec::new(), None);
    cluster.run(ms(20), &[0]);
    assert_eq!(cluster.elections(), [0]);
    cluster.brokers[0].claim(group(1), Term(1));
    assert!(cluster.brokers[0].has_lease(group(1), cluster.now));
    cluster.brokers[0].set_voters(
        group(1),
        vec![BTreeSet::from([BrokerId(1), BrokerId(2), BrokerId(3)])],
    );
    assert!(!cluster.brokers[0].has_lease(group(1), cluster.now));
}

#[test]
fn the_controller_leader_sends_three_raft_heartbeats_after_a_peer_restarts() {
    let mut cluster = TestCluster::new();
    for group in [PartitionId::CONTROLLER, group(1)] {
        cluster.open(group);
        cluster.brokers[0].claim(group, Term(4));
    }
    cluster.run(ms(5000), &[0, 1, 2]);
    cluster.due.clear();
    cluster.brokers[1] = cluster.boot_broker(1, 2);
    let heartbeat = (0, Due::Heartbeat(PartitionId::CONTROLLER));
    cluster.run(ms(10), &[0, 1, 2]);
    assert_eq!(cluster.due, [heartbeat]);
    cluster.run(ms(10_000), &[0, 1, 2]);
    assert_eq!(cluster.due, [heartbeat; 3]);
}

#[test]
fn an_unreachable_leader_is_reported_to_clients_while_a_peer_can_reach_it() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(1000), &[0, 1, 2]);
    cluster.cut = BTreeSet::from([(0, 1), (1, 0)]);
    cluster.run(ms(2000), &[0, 1, 2]);
    assert_eq!(
        cluster.brokers[1].leader(group(1)),
        None,
        "the leader should be unreachable from broker 2"
    );
    assert_eq!(
        cluster.brokers[1].leader_for_clients(group(1), cluster.now),
        Some((BrokerId(1), Term(4)))
    );
    assert!(
        cluster.brokers[1].is_reported_alive(BrokerId(1), cluster.now)
            && !cluster.brokers[1].is_alive(BrokerId(1))
    );
    assert!(
        cluster.brokers[0].has_lease(group(1), cluster.now),
        "one follower should be enough for a lease"
    );
    assert!(
        cluster.brokers[2]
            .refuses(group(1), BrokerId(2), cluster.now)
            .is_some(),
        "broker 3 should refuse to vote against a reachable leader"
    );
    // Once broker 3 cannot reach the leader either, it stops relaying the leader's claims.
    cluster.run(ms(3000), &[1, 2]);
    assert_eq!(
        cluster.brokers[1].leader_for_clients(group(1), cluster.now),
        None
    );
    assert!(!cluster.brokers[1].is_reported_alive(BrokerId(1), cluster.now));
}

#[test]
fn a_disconnected_leader_is_not_reported_to_clients_until_it_reconnects() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(1000), &[0, 1, 2]);
    let in_flight = cluster.brokers[1].heartbeat(BrokerId(1), cluster.now);
    let late = cluster.brokers[0]
        .handle_heartbeat(BrokerId(2), in_flight, cluster.now, |_| NOT_VOTED)
        .unwrap();
    cluster.now += ms(10);
    assert!(cluster.brokers[1].connection_ended(BrokerId(1), cluster.now));
    assert!(
        !cluster.brokers[1].connection_ended(BrokerId(1), cluster.now),
        "a second disconnect should not be reported as a change"
    );
    cluster.brokers[1].handle_response(BrokerId(1), late, cluster.now);
    assert_eq!(
        cluster.brokers[1].leader_for_clients(group(1), cluster.now),
        None
    );
    assert!(
        cluster.brokers[1]
            .refuses(group(1), BrokerId(3), cluster.now)
            .is_some(),
        "the promise should outlast the connection"
    );
    // The connection closed, but the leader is still running.
    cluster.run(ms(200), &[0, 1, 2]);
    assert_eq!(
        cluster.brokers[1].leader_for_clients(group(1), cluster.now),
        Some((BrokerId(1), Term(4)))
    );
    assert!(cluster.elections().is_empty());
}

#[test]
fn heartbeats_do_not_recheck_idle_groups_or_change_their_lease_inputs() {
    let mut cluster = TestCluster::new();
    for number in 0..100 {
        cluster.open(group(number));
        cluster.brokers[0].claim(group(number), Term(4));
    }
    cluster.run(ms(1000), &[0, 1, 2]);
    let checks = std::cell::Cell::new(0);
    let before = lease_inputs(&cluster);
    for _ in 0..50 {
        cluster.now += BEAT_EVERY;
        let heartbeat = cluster.brokers[0].heartbeat(BrokerId(2), cluster.now);
        let vote_of = |_| {
            checks.set(checks.get() + 1);
            NOT_VOTED
        };
        let response = cluster.brokers[1]
            .handle_heartbeat(BrokerId(1), heartbeat, cluster.now, vote_of)
            .unwrap();
        cluster.brokers[0].handle_response(BrokerId(2), response, cluster.now);
        cluster.send(0, 2);
    }
    assert!(
        checks.get() == 0,
        "{} claim checks in 50 heartbeats",
        checks.get()
    );
    assert_eq!(
        lease_inputs(&cluster),
        before,
        "the lease inputs should not change"
    );
    assert!(cluster.brokers[0].has_lease(group(7), cluster.now));
}

#[test]
fn lease_inputs_change_with_lease_expiry_responses_votes_claims_and_voters() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(1000), &[0, 1, 2]);
    type Change = fn(&mut TestCluster);
    let changes: [(&str, Change); 8] = [
        ("the lease expires", |cluster| cluster.now += LEASE),
        ("new responses arrive", |cluster| {
            cluster.run(ms(300), &[0, 1, 2])
        }),
        ("the leader votes", |cluster| {
            cluster.brokers[0].vote(group(1), BrokerId(2), Term(5))
        }),
        ("the leader's vote is not cast", |cluster| {
            cluster.brokers[0].did_not_vote(group(1), BrokerId(2), Term(5))
        }),
        ("the followers vote", |cluster| {
            (1..3).for_each(|broker| cluster.brokers[broker].vote(group(1), BrokerId(2), Term(5)));
            cluster.run(ms(100), &[0, 1, 2]);
        }),
        ("another broker claims the group", |cluster| {
            cluster.brokers[1].claim(group(1), Term(5));
            cluster.run(ms(100), &[0, 1, 2]);
        }),
        ("the voters change", |cluster| {
            cluster.brokers[0].set_voters(group(1), vec![BTreeSet::from([BrokerId(1)])])
        }),
        ("the claim is withdrawn", |cluster| {
            cluster.brokers[0].withdraw(group(1))
        }),
    ];
    let (mut inputs, mut had_lease) = (lease_inputs(&cluster), Vec::new());
    for (event, change) in changes {
        change(&mut cluster);
        let current = lease_inputs(&cluster);
        assert_ne!(current, inputs, "{event}");
        inputs = current;
        had_lease.push(cluster.brokers[0].has_lease(group(1), cluster.now));
    }
    assert_eq!(had_lease[..5], [false, true, false, true, false]);
}

#[test]
fn a_vote_ends_the_lease_with_the_next_response_but_the_earlier_promise_holds() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(1000), &[0, 1, 2]);
    assert!(cluster.brokers[0].has_lease(group(1), cluster.now));
    let responded_at = cluster.now;
    (1..3).for_each(|broker| cluster.brokers[broker].vote(group(1), BrokerId(2), Term(5)));
    cluster.send_later(0, 1);
    cluster.send_later(0, 2);
    assert!(!cluster.brokers[0].has_lease(group(1), cluster.now));
    let refuses_vote = |cluster: &TestCluster, now| {
        cluster.brokers[1]
            .refuses(group(1), BrokerId(3), now)
            .is_some()
    };
    assert!(refuses_vote(
        &cluster,
        responded_at + PROMISE - BEAT_EVERY - ms(1)
    ));
    assert!(!refuses_vote(&cluster, responded_at + PROMISE));
    // The votes were not cast, so the followers accept the claim again and renew their promises.
    (1..3).for_each(|broker| cluster.brokers[broker].did_not_vote(group(1), BrokerId(2), Term(5)));
    cluster.send_later(0, 1);
    assert!(cluster.brokers[0].has_lease(group(1), cluster.now));
    assert!(refuses_vote(&cluster, cluster.now + PROMISE - ms(1)));
}

#[test]
fn a_reopened_replica_or_a_returning_follower_is_reported_as_reachable_once() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.open(group(2));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.brokers[0].claim(group(2), Term(4));
    cluster.run(ms(1000), &[0, 1, 2]);
    let exchange_heartbeat = |cluster: &mut TestCluster| {
        cluster.now += BEAT_EVERY;
        let heartbeat = cluster.brokers[0].heartbeat(BrokerId(3), cluster.now);
        let response = cluster.brokers[2]
            .handle_heartbeat(BrokerId(1), heartbeat, cluster.now, |_| NOT_VOTED)
            .unwrap();
        cluster.brokers[0].handle_response(BrokerId(3), response, cluster.now)
    };
    let (no_change, peer_returned) = (
        Reached::default(),
        Reached {
            is_back: true,
            opened: Vec::new(),
        },
    );
    assert_eq!(
        exchange_heartbeat(&mut cluster),
        no_change,
        "the follower was never unreachable"
    );
    // The follower closes a replica and opens it again.
    cluster.brokers[2].close(group(2));
    (0..3).for_each(|_| {
        assert_eq!(
            exchange_heartbeat(&mut cluster),
            no_change,
            "a closed replica should not be reported"
        )
    });
    let voters = vec![BTreeSet::from([BrokerId(1), BrokerId(2), BrokerId(3)])];
    cluster.brokers[2].open(group(2), voters, Vec::new(), None);
    assert_eq!(
        exchange_heartbeat(&mut cluster),
        Reached {
            is_back: false,
            opened: vec![group(2)]
        }
    );
    assert_eq!(exchange_heartbeat(&mut cluster), no_change);
    // The follower responds again after a gap.
    cluster.now += ms(250);
    assert_eq!(exchange_heartbeat(&mut cluster), peer_returned);
    assert_eq!(exchange_heartbeat(&mut cluster), no_change);
    // Withdrawing a refused claim does not count as a reopened replica.
    cluster.brokers[2].close(group(2));
    assert_eq!(exchange_heartbeat(&mut cluster), no_change);
    cluster.brokers[0].withdraw(group(2));
    assert_eq!(exchange_heartbeat(&mut cluster), no_change);
}

#[test]
fn reachable_for_resets_after_a_fast_restart_and_after_an_outage() {
    let mut cluster = TestCluster::new();
    cluster.run(ms(5000), &[0, 1, 2]);
    let reachable_for = |cluster: &TestCluster| {
        cluster.brokers[1]
            .reachable_for(BrokerId(1), cluster.now)
            .unwrap()
    };
    assert!(reachable_for(&cluster) >= ms(4500));
    cluster.run(ms(200), &[1, 2]);
    cluster.brokers[0] = cluster.boot_broker(0, 2);
    cluster.run(ms(500), &[0, 1, 2]);
    assert!(
        reachable_for(&cluster) <= ms(500),
        "a restart should reset the duration even if the broker was never suspected"
    );
    cluster.run(ms(3000), &[0, 1, 2]);
    cluster.run(ms(1000), &[1, 2]);
    assert_eq!(
        cluster.brokers[1].reachable_for(BrokerId(1), cluster.now),
        None
    );
    cluster.run(ms(700), &[0, 1, 2]);
    assert!(
        reachable_for(&cluster) <= ms(700),
        "an outage should reset the duration even without a restart"
    );
}
