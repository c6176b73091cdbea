//! Fires each assertion by skipping a step that the failure detector takes.

use super::*;
use crate::liveness::tests::{group, ms};
use crate::liveness::timing::{LEASE, PROMISE};

const ME: BrokerId = BrokerId(1);
const LEADER: BrokerId = BrokerId(2);
const OTHER: BrokerId = BrokerId(3);
/// A time at which the inherited promises have ended.
const NOW: Duration = ms(1_000);
const FOR_OTHER: Vote = Vote {
    term: Term(2),
    candidate: OTHER,
};

fn started() -> Leases {
    let mut leases = Leases::new(ME, Duration::ZERO);
    leases.add_peer(LEADER);
    leases.add_peer(OTHER);
    let voters = Voters::new(vec![[ME, LEADER, OTHER].into()]);
    leases.open(group(0), voters, None);
    leases
}

fn check_claim(leases: &mut Leases, is_fit: bool) -> bool {
    leases.check_claim(group(0), LEADER, Term(1), Some((Term(1), LEADER)), is_fit);
    leases.promises().accepts(LEADER, group(0))
}

fn promise(leases: &mut Leases, now: Duration) {
    leases.promise(LEADER, Pace::Fast, Timing::default(), now);
}

/// Returns a follower that has made a promise at [`NOW`].
fn follower() -> Leases {
    let mut leases = started();
    assert!(check_claim(&mut leases, true));
    promise(&mut leases, NOW);
    leases
}

fn acknowledge(leases: &mut Leases, now: Duration) {
    let accepted = leases.claims().iter().map(|(group, _)| group).collect();
    let response = crate::liveness::tests::response(0, now, leases.claims().version(), accepted);
    assert!(leases.acknowledge(OTHER, response, now).is_some());
}

/// Returns a leader whose heartbeat of [`NOW`] has given it a lease.
fn leader() -> Leases {
    let mut leases = started();
    leases.claim(group(0), Term(1), None);
    acknowledge(&mut leases, NOW);
    assert!(leases.may_cache(group(0), NOW));
    leases
}

#[test]
fn a_vote_is_granted_as_soon_as_the_promise_or_the_lease_has_ended() {
    assert!(started().grant_vote(group(0), FOR_OTHER, PROMISE));
    assert!(follower().grant_vote(group(0), FOR_OTHER, NOW + PROMISE));
    assert!(leader().grant_vote(group(0), FOR_OTHER, NOW + LEASE));
}

#[test]
#[should_panic(expected = "vote-despite-promise")]
fn a_vote_during_a_promise_is_caught() {
    follower().grant_vote(group(0), FOR_OTHER, NOW + PROMISE - ms(1));
}

#[test]
#[should_panic(expected = "vote-despite-promise")]
fn a_vote_during_the_promise_on_a_claim_that_is_now_refused_is_caught() {
    let mut leases = follower();
    assert!(!check_claim(&mut leases, false));
    leases.grant_vote(group(0), FOR_OTHER, NOW);
}

#[test]
#[should_panic(expected = "vote-despite-promise")]
fn a_vote_during_the_promises_of_the_previous_process_is_caught() {
    started().grant_vote(group(0), FOR_OTHER, PROMISE - ms(1));
}

#[test]
#[should_panic(expected = "vote-despite-promise")]
fn a_leaders_vote_during_its_own_lease_is_caught() {
    leader().grant_vote(group(0), FOR_OTHER, NOW);
}

#[test]
fn after_a_vote_the_former_leaders_claim_is_refused() {
    let mut leases = follower();
    leases.grant_vote(group(0), FOR_OTHER, NOW + PROMISE);
    assert!(!check_claim(&mut leases, true));
    promise(&mut leases, NOW + PROMISE);
    assert!(!leases.promises().forbids(group(0), OTHER, NOW + PROMISE));
}

#[test]
#[should_panic(expected = "promise-after-vote")]
fn a_promise_that_is_renewed_unchecked_after_a_vote_is_caught() {
    let mut leases = follower();
    leases.grant_vote(group(0), FOR_OTHER, NOW + PROMISE);
    promise(&mut leases, NOW + PROMISE);
}

#[test]
#[should_panic(expected = "promise-cut-short")]
fn a_report_that_ends_a_promise_is_caught() {
    follower().process_ended(LEADER, &[group(0)], false, NOW);
}

#[test]
#[should_panic(expected = "lease-outlasts-support")]
fn a_deadline_after_the_end_of_the_support_is_caught() {
    let mut leases = leader();
    leases.deadline += ms(1);
    leases.may_cache(group(0), NOW);
}

#[test]
#[should_panic(expected = "lease-gap-hidden")]
fn a_response_that_hides_an_expiry_is_caught() {
    acknowledge(&mut leader(), NOW + LEASE);
}

#[test]
fn a_promise_outlasts_its_lease_at_every_pace_and_failure_timeout() {
    for timeout_ms in [0, 380, 381, 1_500, 60_000] {
        let timing = Timing::new(ms(timeout_ms));
        for pace in [Pace::Fast, Pace::Slow] {
            // Clocks may drift apart by a twentieth.
            assert!(timing.lease(pace) * 21 / 20 < timing.promise(pace));
        }
    }
}
