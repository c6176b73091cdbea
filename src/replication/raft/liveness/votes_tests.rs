//! Tests when peers are suspected, which voters campaign, and how elections are scheduled.

use std::collections::BTreeSet;

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{BrokerId, PartitionId, Term};

use super::elections::RETRY;
use super::elections::{BACKLOG_DELAY, BACKLOG_MIN, ELECTIONS_OPEN_MAX, IDLE_OPEN_MAX, OPEN_FOR};
use super::tests::{NOT_VOTED, TestCluster, group, ms};
use super::*;

#[test]
fn an_election_starts_without_waiting_for_promises_to_a_restarted_leader() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(1000), &[0, 1, 2]);
    let died = cluster.now;
    (1..3).for_each(|broker| assert!(cluster.brokers[broker].connection_ended(BrokerId(1), died)));
    cluster.run(ms(50), &[1, 2]);
    cluster.brokers[0] = cluster.boot_broker(0, 2);
    let voters = vec![BTreeSet::from([BrokerId(1), BrokerId(2), BrokerId(3)])];
    cluster.brokers[0].open(group(1), voters, Vec::new(), None);
    let mut election_delay = None;
    while election_delay.is_none() {
        cluster.run(ms(10), &[0, 1, 2]);
        election_delay = cluster.elections().first().map(|_| cluster.now - died);
    }
    let election_delay = election_delay.unwrap();
    assert!(
        election_delay <= ms(50) + BEAT_EVERY * 2 + RETRY,
        "no voter should wait for its promise to the previous process: {election_delay:?}"
    );
}

#[test]
fn a_response_from_a_restarted_leader_drops_its_claims_and_stale_responses_are_ignored() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(1000), &[0, 1, 2]);
    let old_heartbeat = cluster.brokers[1].heartbeat(BrokerId(1), cluster.now);
    let late = cluster.brokers[0]
        .handle_heartbeat(BrokerId(2), old_heartbeat, cluster.now, |_| NOT_VOTED)
        .unwrap();
    assert!(cluster.brokers[1].connection_ended(BrokerId(1), cluster.now));
    cluster.brokers[0] = cluster.boot_broker(0, 2);
    cluster.now += ms(10);
    let heartbeat = cluster.brokers[1].heartbeat(BrokerId(1), cluster.now);
    let response = cluster.brokers[0]
        .handle_heartbeat(BrokerId(2), heartbeat, cluster.now, |_| None)
        .unwrap();
    cluster.brokers[1].handle_response(BrokerId(1), response, cluster.now);
    let (reported, leader) = (
        cluster.brokers[1].leader_for_clients(group(1), cluster.now),
        cluster.brokers[1].leader(group(1)),
    );
    assert_eq!(
        (reported, leader),
        (None, None),
        "the claim of the previous process should be dropped"
    );
    // A late response from the previous process is ignored. The new one's heartbeats are accepted.
    assert_eq!(
        cluster.brokers[1].handle_response(BrokerId(1), late.clone(), cluster.now),
        Reached::default()
    );
    cluster.send_later(0, 1);
    assert!(cluster.brokers[1].is_alive(BrokerId(1)));
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(5));
    cluster.send_later(0, 1);
    assert_eq!(
        cluster.brokers[1].leader(group(1)),
        Some((BrokerId(1), Term(5)))
    );
    // The first response continued the previous process's state. This one ends the disconnect.
    cluster.send_later(1, 0);
    // Also ignored: an unknown process's response to an old heartbeat, and a response from a
    // different broker at the leader's address.
    let (mut from_unknown_process, mut from_wrong_broker) = (late.clone(), late);
    from_unknown_process.base.sent = ms(1);
    from_unknown_process.base.by = Some((BrokerId(1), 4711));
    from_wrong_broker.base.sent = cluster.now + ms(300);
    from_wrong_broker.base.by = Some((BrokerId(3), 4711));
    for response in [from_unknown_process, from_wrong_broker] {
        assert_eq!(
            cluster.brokers[1].handle_response(BrokerId(1), response, cluster.now),
            Reached::default()
        );
        assert_eq!(
            cluster.brokers[1].leader_for_clients(group(1), cluster.now),
            Some((BrokerId(1), Term(5)))
        );
    }
}

#[test]
fn a_heartbeat_in_flight_during_a_disconnect_does_not_restore_the_leader_for_clients() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(1000), &[0, 1, 2]);
    cluster.now += ms(1);
    let in_flight = cluster.brokers[0].heartbeat(BrokerId(2), cluster.now);
    assert!(cluster.brokers[1].connection_ended(BrokerId(1), cluster.now));
    cluster.now += ms(20);
    assert!(
        cluster.brokers[1]
            .handle_heartbeat(BrokerId(1), in_flight, cluster.now, |_| NOT_VOTED)
            .is_some()
    );
    assert_eq!(
        cluster.brokers[1].leader_for_clients(group(1), cluster.now),
        None
    );
    // The connection closed, but the leader is still running.
    cluster.now += BEAT_EVERY;
    cluster.send_later(0, 1);
    assert_eq!(
        cluster.brokers[1].leader_for_clients(group(1), cluster.now),
        Some((BrokerId(1), Term(4)))
    );
}

#[test]
fn the_first_reachable_voter_in_preference_order_campaigns_first() {
    for (order, running, expected) in [
        (&[2, 3, 1][..], &[0, 1, 2][..], 1),
        (&[3, 1, 2], &[0, 1, 2], 2),
        (&[2, 3, 1], &[0, 2], 2),
        (&[2, 1, 3], &[0, 2], 0),
        // The preference order lists a broker that is not a voter, and omits some voters.
        (&[9, 3], &[0, 1, 2], 2),
    ] {
        let mut cluster = TestCluster::new();
        cluster.run(ms(1000), running);
        let voters = vec![BTreeSet::from([BrokerId(1), BrokerId(2), BrokerId(3)])];
        let order: Vec<BrokerId> = order.iter().copied().map(BrokerId).collect();
        cluster
            .brokers
            .iter_mut()
            .for_each(|broker| broker.open(group(1), voters.clone(), order.clone(), None));
        let mut candidates = Vec::new();
        while candidates.is_empty() {
            cluster.run(ms(10), running);
            candidates = cluster.elections();
        }
        assert_eq!(
            candidates,
            [expected],
            "order {order:?}, running {running:?}"
        );
    }
}

#[test]
fn a_silent_peer_is_suspected_exactly_at_its_deadline() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(1000), &[0, 1, 2]);
    let detector = &mut cluster.brokers[1];
    let deadline = detector.suspects_at().unwrap();
    assert!(
        deadline > cluster.now && deadline <= cluster.now + SUSPECT_AFTER,
        "{deadline:?}"
    );
    let mut now = cluster.now;
    while now + BEAT_EVERY < deadline {
        now += BEAT_EVERY;
        detector.due(now, &mut |_| 0);
    }
    detector.due(deadline - ms(1), &mut |_| 0);
    assert!(detector.is_alive(BrokerId(1)));
    detector.due(deadline, &mut |_| 0);
    assert!(!detector.is_alive(BrokerId(1)));
    assert_eq!(
        detector.suspects_at(),
        None,
        "all peers should already be suspected"
    );
}

#[test]
fn the_core_lease_ends_when_the_leader_claims_the_group_is_suspected_or_restarts() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(2000), &[0, 1, 2]);
    let has_ended = |cluster: &TestCluster, term| {
        cluster.brokers[2].core_lease_ended(group(1), Term(term), BrokerId(1), cluster.now)
    };
    assert!(
        has_ended(&cluster, 4),
        "the leader's claim should take over from the core lease"
    );
    assert!(
        !has_ended(&cluster, 5),
        "the leader may have just been elected in a term that it has not claimed yet"
    );
    cluster.run(SUSPECT_AFTER + ms(10), &[1, 2]);
    assert!(has_ended(&cluster, 5), "the leader is suspected");
    cluster.brokers[0] = cluster.boot_broker(0, 2);
    cluster.run(BEAT_EVERY * 2, &[0, 1, 2]);
    assert!(
        has_ended(&cluster, 5),
        "only the leader's previous process can have been elected"
    );
    cluster.run(ms(1000), &[0, 1, 2]);
    assert!(!has_ended(&cluster, 6));
}

#[test]
fn a_stalled_broker_waits_up_to_one_heartbeat_interval_before_suspecting_peers() {
    let mut cluster = TestCluster::new();
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(1000), &[0, 1, 2]);
    // The broker stalls, so it does not read its peers' heartbeats.
    cluster.now += ms(2000);
    let stalled = &mut cluster.brokers[1];
    stalled.due(cluster.now, &mut |_| 0);
    assert!(stalled.is_alive(BrokerId(1)));
    let deadline = stalled.suspects_at().unwrap();
    assert!(
        deadline > cluster.now && deadline <= cluster.now + BEAT_EVERY,
        "{deadline:?}"
    );
    stalled.due(deadline, &mut |_| 0);
    assert!(
        !stalled.is_alive(BrokerId(1)),
        "the grace period should have ended"
    );
}

/// Returns a cluster in which broker 1 has `count` leaderless groups and is their preferred leader.
fn with_leaderless(count: i32) -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.run(ms(1000), &[0, 1, 2]);
    let voters = vec![BTreeSet::from([1, 2, 3].map(BrokerId))];
    (0..count).for_each(|number| {
        cluster.brokers[0].open(group(number), voters.clone(), vec![BrokerId(1)], None)
    });
    cluster
}

#[test]
fn a_backlog_of_idle_groups_runs_a_limited_number_of_elections_at_once() {
    let mut cluster = with_leaderless(1000);
    cluster.run(OPEN_FOR - ms(100), &[0, 1, 2]);
    assert_eq!(cluster.elections().len(), IDLE_OPEN_MAX);
    (0..10).for_each(|number| cluster.brokers[0].claim(group(number), Term(1)));
    cluster.run(ms(50), &[0, 1, 2]);
    assert_eq!(cluster.elections().len(), 10);
    cluster.run(OPEN_FOR, &[0, 1, 2]);
    let elections = cluster.elections().len();
    assert!(
        elections >= IDLE_OPEN_MAX,
        "refused elections should not block other elections"
    );
}

#[test]
fn a_few_idle_groups_and_many_new_groups_bypass_the_backlog_rate_limit() {
    let mut cluster = with_leaderless(BACKLOG_MIN.try_into().unwrap());
    cluster.run(ms(50), &[0, 1, 2]);
    assert_eq!(cluster.elections().len(), BACKLOG_MIN);

    let mut cluster = with_leaderless(1000);
    (0..1000).for_each(|number| cluster.brokers[0].set_new(group(number), 1000));
    cluster.run(ms(90), &[0, 1, 2]);
    assert_eq!(cluster.elections().len(), ELECTIONS_OPEN_MAX / 2);
}

/// Returns the elections that start on the next tick after a client asks for one of many groups.
fn elections_after_a_request(flaws: Flaws) -> Vec<Due> {
    let mut cluster = with_leaderless(10_000);
    cluster.brokers[0].flaws = flaws;
    cluster.run(BACKLOG_DELAY * 2, &[0, 1, 2]);
    assert!(cluster.brokers[0].note_use(group(9_999), cluster.now));
    cluster.brokers[0].due(cluster.now, &mut |_| 0)
}

#[test]
fn a_group_that_a_client_asks_for_overtakes_and_pauses_the_backlog() {
    let requested = Due::Elect(group(9_999));
    assert_eq!(elections_after_a_request(Flaws::NONE), [requested]);
    let flawed = elections_after_a_request(Flaws::plant(Flaw::ElectionRequestsIgnored));
    assert!(!flawed.contains(&requested));
}

#[test]
fn idle_groups_do_not_delay_elections_of_groups_in_use_and_coordinators() {
    let failover = |count: i32| {
        let mut cluster = TestCluster::new();
        for number in 0..count {
            cluster.open(group(number));
            cluster.brokers[0].claim(group(number), Term(1));
        }
        cluster.run(ms(1000), &[0, 1, 2]);
        let urgent = [group(count - 2), group(count - 1)];
        for follower in &mut cluster.brokers[1..] {
            follower.note_use(urgent[0], cluster.now);
            follower.set_coordinator(urgent[1]);
        }
        let (failed_at, mut waiting) = (cluster.now, BTreeSet::from(urgent));
        while !waiting.is_empty() {
            cluster.run(ms(10), &[1, 2]);
            waiting.retain(|it| !cluster.due.iter().any(|(_, due)| *due == Due::Elect(*it)));
        }
        cluster.now - failed_at
    };
    assert_eq!(failover(10_000), failover(2));
}

#[test]
fn a_candidate_does_not_campaign_again_while_its_vote_is_in_progress() {
    let mut cluster = with_leaderless(1);
    cluster.run(ms(20), &[0, 1, 2]);
    assert_eq!(cluster.elections(), [0]);
    cluster.brokers[0].vote(group(0), BrokerId(1), Term(1));
    cluster.run(OPEN_FOR - ms(50), &[0, 1, 2]);
    assert_eq!(cluster.elections(), [0; 0]);
    cluster.brokers[0].vote_failed(group(0));
    cluster.run(ms(10), &[0, 1, 2]);
    assert_eq!(cluster.elections(), [0]);
}

#[test]
fn the_controller_election_does_not_wait_for_the_backlog() {
    let mut cluster = with_leaderless(1000);
    cluster.run(ms(200), &[0, 1, 2]);
    cluster.elections();
    let voters = vec![BTreeSet::from([1, 2, 3].map(BrokerId))];
    cluster.brokers[0].open(PartitionId::CONTROLLER, voters, vec![BrokerId(1)], None);
    cluster.run(ms(50), &[0, 1, 2]);
    assert_eq!(cluster.elections(), [0]);
}

#[test]
fn idle_groups_without_a_reachable_majority_wait_until_a_voter_returns() {
    let mut cluster = with_leaderless(50);
    cluster.run(ms(1000), &[0]);
    cluster.run(ms(2000), &[0]);
    cluster.elections();
    cluster.run(ms(10_000), &[0]);
    assert_eq!(cluster.elections(), [0; 0]);
    assert!(!cluster.brokers[0].has_pending_elections());
    cluster.run(ms(90), &[0, 1]);
    assert_eq!(cluster.elections().len(), 50);
}

#[test]
fn a_later_voter_leaves_a_backlog_to_the_provisional_leader() {
    let mut cluster = with_leaderless(0);
    let order = [2, 1, 3].map(BrokerId);
    for number in 0..500 {
        cluster.brokers[0].open(group(number), vec![order.into()], order.to_vec(), None);
    }
    cluster.run(BACKLOG_DELAY, &[0, 1, 2]);
    assert_eq!(cluster.elections().len(), 0);
    cluster.run(BACKLOG_DELAY, &[0, 1, 2]);
    assert_ne!(cluster.elections().len(), 0);
}

#[test]
fn an_only_voter_keeps_its_promise_when_voters_are_being_added() {
    let mut cluster = TestCluster::new();
    for broker in &mut cluster.brokers {
        broker.open(group(1), vec![[BrokerId(2)].into()], Vec::new(), None);
    }
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(1000), &[0, 1, 2]);
    assert!(cluster.brokers[0].has_lease(group(1), cluster.now));

    // An entry that broker 2 has not applied may have made broker 3 a voter.
    for candidate in [2, 3].map(BrokerId) {
        let refusal = cluster.brokers[1].refuses(group(1), candidate, cluster.now);
        assert!(refusal.is_some(), "candidate {candidate}");
    }
}

#[test]
fn the_late_first_heartbeat_of_a_dead_process_does_not_lock_its_successor_out() {
    let mut cluster = TestCluster::new();
    let late = cluster.brokers[0].heartbeat(BrokerId(2), cluster.now);
    cluster.brokers[0] = cluster.boot_broker(0, 2);
    cluster.open(group(1));
    cluster.brokers[0].claim(group(1), Term(4));
    cluster.run(ms(1000), &[0, 1]);

    cluster.brokers[1].handle_heartbeat(BrokerId(1), late, cluster.now, |_| NOT_VOTED);
    cluster.run(ms(1000), &[0, 1]);
    let leader = cluster.brokers[1].leader(group(1));
    assert_eq!(leader, Some((BrokerId(1), Term(4))));
    assert!(cluster.brokers[0].has_lease(group(1), cluster.now));
}
