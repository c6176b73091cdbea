//! Tests direct appends with three brokers. The clock is simulated, so the time limits are exact.

use std::time::Duration;

use openraft::raft::VoteRequest;
use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{LogId, Term};
use tokio::time::{sleep, timeout};

use crate::cluster_kit::{Cluster, replica};
use crate::types::{RaftVote, raft_log_id};

const MOMENT: Duration = Duration::from_millis(10);

fn log_end(cluster: &Cluster, broker: i32) -> LogId {
    cluster.group(broker).log().state().last.unwrap()
}

fn core_is_behind_log(cluster: &Cluster, broker: i32) -> bool {
    cluster.group(broker).members().last < Some(log_end(cluster, broker).index)
}

/// Starts a cluster in which broker 1 leads and broker 2 has appended the last record directly.
async fn start(flaws: Flaws) -> (Cluster, Term) {
    let cluster = Cluster::start_with(3, 3, flaws).await;
    let term = cluster.elect(1).await;
    for _ in 0..3 {
        cluster.propose(1, term, "a record").await.unwrap();
        sleep(MOMENT).await;
    }
    assert!(core_is_behind_log(&cluster, 2));
    (cluster, term)
}

/// Returns whether broker 2 votes for broker 3, whose log is said to end with `last`.
async fn votes(cluster: &Cluster, term: Term, last: LogId) -> bool {
    let request = VoteRequest {
        vote: RaftVote::new(term.0 + 1, replica(3)),
        last_log_id: Some(raft_log_id(last)),
        leadership_transfer: true,
    };
    let voter = cluster.group(2).member();
    voter.vote(request, false, None).await.unwrap().vote_granted
}

async fn votes_for_a_candidate_without_the_last_record(flaws: Flaws) -> bool {
    let (cluster, term) = start(flaws).await;
    let last = log_end(&cluster, 2);
    cluster.propose(1, term, "the last record").await.unwrap();
    sleep(MOMENT).await;
    votes(&cluster, term, last).await
}

#[tokio::test(start_paused = true)]
async fn a_vote_takes_direct_appends_into_account() {
    assert!(!votes_for_a_candidate_without_the_last_record(Flaws::NONE).await);
    let planted = Flaws::plant(Flaw::DirectAppendsHidden);
    assert!(votes_for_a_candidate_without_the_last_record(planted).await);
}

async fn commits_after_its_only_follower_has_voted(flaws: Flaws) -> bool {
    let (cluster, term) = start(flaws).await;
    cluster.cut(1, 3);
    assert!(votes(&cluster, term, log_end(&cluster, 2)).await);
    let proposed = timeout(MOMENT, cluster.propose(1, term, "too late")).await;
    matches!(proposed, Ok(Ok(_)))
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_has_voted_rejects_its_former_leader() {
    assert!(!commits_after_its_only_follower_has_voted(Flaws::NONE).await);
    let planted = Flaws::plant(Flaw::DirectAppendsAfterVote);
    assert!(commits_after_its_only_follower_has_voted(planted).await);
}

#[tokio::test(start_paused = true)]
async fn direct_appends_survive_the_loss_of_the_leader_and_a_crash_of_the_follower() {
    let (mut cluster, term) = start(Flaws::NONE).await;
    cluster.cut(1, 3);
    let only_on_2 = cluster.propose(1, term, "a record").await.unwrap().id;
    cluster.kill(2).await;
    cluster.kill(1).await;
    cluster.boot(2).await;
    assert_eq!(cluster.elected().await.0, 2);
    assert!(cluster.entries(3).iter().any(|entry| entry.id == only_on_2));
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_session_hands_its_entries_over() {
    let (mut cluster, _) = start(Flaws::NONE).await;
    cluster.cut(2, 3);
    cluster.kill(1).await;
    sleep(MOMENT).await;
    assert!(!core_is_behind_log(&cluster, 2));
}
