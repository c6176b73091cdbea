//! Tests what a leader sends while a follower's broker is down, and what it wakes when the broker
//! returns.

use std::time::Duration;

use openraft::raft::VoteRequest;
use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{Offset, Term};
use tokio::time::sleep;

use crate::cluster_kit::{Cluster, ID, replica};
use crate::types::{RaftVote, raft_log_id};

/// Longer than a delayed commit notice, and than all attempts of a comparison.
const SETTLED: Duration = Duration::from_secs(5);

/// Starts three brokers, with broker 1 as the leader of a group that has one record.
async fn start(flaws: Flaws) -> (Cluster, Term) {
    let cluster = Cluster::start_with(3, 3, flaws).await;
    let term = cluster.elect(1).await;
    cluster.propose(1, term, "a record").await.unwrap();
    sleep(SETTLED).await;
    (cluster, term)
}

async fn hibernate(cluster: &Cluster, broker: i32) {
    let group = cluster.group(broker);
    let _ = group.take_used();
    assert!(group.hibernate().await, "broker {broker} should hibernate");
    sleep(SETTLED).await;
}

fn applied(cluster: &Cluster, broker: i32) -> Option<Offset> {
    cluster.applied_state(broker).map(|state| state.next_offset)
}

#[tokio::test(start_paused = true)]
async fn a_leader_does_not_retry_a_follower_whose_broker_is_down() {
    let (mut cluster, term) = start(Flaws::NONE).await;
    cluster.kill(3).await;
    sleep(SETTLED).await;
    cluster.propose(1, term, "another record").await.unwrap();
    sleep(SETTLED).await;

    // Broker 2 has no group to replicate, so it only sends broker heartbeats.
    let attempts = |cluster: &Cluster| [1, 2].map(|from| cluster.refused(from, 3));
    let before = attempts(&cluster);
    sleep(Duration::from_secs(10)).await;
    let after = attempts(&cluster);
    assert_eq!(after[0] - before[0], after[1] - before[1]);

    cluster.boot(3).await;
    sleep(SETTLED).await;
    assert_eq!(applied(&cluster, 3), Some(Offset(2)));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_follower_that_has_everything_wakes_no_other_replica() {
    let (mut cluster, _) = start(Flaws::NONE).await;
    hibernate(&cluster, 1).await;
    hibernate(&cluster, 2).await;
    cluster.group(3).checkpoint().await;
    sleep(SETTLED).await;
    cluster.kill(3).await;
    sleep(SETTLED).await;
    cluster.boot(3).await;
    sleep(SETTLED).await;
    assert!(cluster.group(1).is_hibernating() && cluster.group(2).is_hibernating());
}

/// Returns whether a follower applies the record again after it has forgotten that it is committed.
async fn forgotten_commit_is_repeated(flaws: Flaws) -> bool {
    let (mut cluster, _) = start(flaws).await;
    hibernate(&cluster, 1).await;
    cluster.kill(3).await;
    cluster.boot(3).await;
    assert_ne!(applied(&cluster, 3), Some(Offset(1)));
    sleep(SETTLED).await;
    applied(&cluster, 3) == Some(Offset(1))
}

#[tokio::test(start_paused = true)]
async fn a_comparison_finds_a_follower_that_has_forgotten_a_commit() {
    assert!(forgotten_commit_is_repeated(Flaws::NONE).await);
    assert!(!forgotten_commit_is_repeated(Flaws::plant(Flaw::ComparisonAssumedEqual)).await);
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_voted_for_another_candidate_catches_up_with_a_hibernating_leader() {
    let (cluster, term) = start(Flaws::NONE).await;
    cluster.cut(1, 3);
    cluster.cut(2, 3);
    cluster.propose(1, term, "another record").await.unwrap();
    sleep(SETTLED).await;
    hibernate(&cluster, 1).await;

    let follower = cluster.group(3);
    let request = VoteRequest {
        vote: RaftVote::new(term.0 + 1, replica(2)),
        last_log_id: follower.log().state().last.map(raft_log_id),
        leadership_transfer: true,
    };
    let response = follower.member().vote(request, false, None).await;
    assert!(response.unwrap().vote_granted);
    sleep(SETTLED).await;

    cluster.heal();
    sleep(SETTLED * 2).await;
    assert_eq!(applied(&cluster, 3), Some(Offset(2)));
}

#[tokio::test(start_paused = true)]
async fn a_follower_in_a_later_term_does_not_campaign_forever_against_a_hibernating_leader() {
    let (cluster, term) = start(Flaws::NONE).await;
    hibernate(&cluster, 1).await;
    let follower = cluster.group(3);
    let request = VoteRequest {
        vote: RaftVote::new(term.0 + 1, replica(2)),
        last_log_id: follower.log().state().last.map(raft_log_id),
        leadership_transfer: true,
    };
    let response = follower.member().vote(request, false, None).await;
    assert!(response.unwrap().vote_granted);
    sleep(SETTLED * 2).await;

    let elections = || cluster.node(3).suspicion_and_election_counts().1;
    let before = elections();
    sleep(SETTLED * 2).await;
    assert_eq!(elections(), before);
    assert!(
        cluster
            .node(3)
            .leader(ID)
            .is_some_and(|(_, led_in)| led_in > term)
    );
}

#[test]
fn a_leader_that_lost_its_majority_before_its_first_commit_resumes_when_a_follower_returns() {
    // The test must run between any two tasks, to cut the link right after the election.
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().start_paused(true).event_interval(1);
    let runtime = builder.build().unwrap();
    runtime.block_on(lose_majority_before_first_commit());
}

async fn lose_majority_before_first_commit() {
    let (mut cluster, _) = start(Flaws::NONE).await;
    cluster.kill(3).await;
    sleep(SETTLED).await;
    cluster.node(1).withdraw(ID);
    cluster.group(1).transfer(replica(2)).await;
    let is_elected = || {
        let state = cluster.group(2).member().standing();
        state.elected && state.voted_for == replica(2)
    };
    // Sleeping would let the new leader commit its blank entry.
    for _ in (0..100_000).take_while(|_| !is_elected()) {
        tokio::time::advance(Duration::from_micros(20)).await;
    }
    assert!(is_elected());
    cluster.cut(1, 2);
    sleep(SETTLED).await;
    assert_eq!(cluster.node(2).leader(ID), None);

    cluster.heal();
    sleep(SETTLED).await;
    assert!(cluster.leader().is_some());
}
