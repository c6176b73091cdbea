//! Tests delayed commit notices, batched applying and local lease renewal with three brokers. The
//! clock is simulated, so the time limits are exact.

use std::time::Duration;

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{Offset, Term};
use tokio::time::sleep;

use crate::cluster_kit::Cluster;
use crate::group::ProposeError;

/// The longest time by which a follower may lag in applying records.
const LAG_MAX: Duration = Duration::from_secs(2);
const PROMPTLY: Duration = Duration::from_millis(10);

/// Starts three brokers with broker 1 as the leader.
async fn start(flaws: Flaws) -> (Cluster, Term) {
    let cluster = Cluster::start_with(3, 3, flaws).await;
    let term = cluster.elect(1).await;
    (cluster, term)
}

async fn produce(cluster: &Cluster, term: Term, record: &str) {
    cluster.propose(1, term, record).await.unwrap();
}

fn applied(cluster: &Cluster, broker: i32) -> Offset {
    let state = cluster.applied_state(broker);
    state.map_or(Offset(0), |state| state.next_offset)
}

/// Returns whether a follower applies every record within [`LAG_MAX`] of its commit.
async fn follower_keeps_up(flaws: Flaws, gap: Duration) -> bool {
    let (cluster, term) = start(flaws).await;
    let cluster = &cluster;
    let mut checks = Vec::new();
    for offset in 1..=10u32 {
        checks.push(async move {
            sleep(gap * offset).await;
            produce(cluster, term, "a record").await;
            sleep(LAG_MAX).await;
            applied(cluster, 2) >= Offset(offset.into())
        });
    }
    !futures::future::join_all(checks).await.contains(&false)
}

#[tokio::test(start_paused = true)]
async fn followers_apply_every_record_within_two_seconds() {
    for gap_ms in [5, 120, 390, 900, 1_490, 3_000] {
        let gap = Duration::from_millis(gap_ms);
        assert!(follower_keeps_up(Flaws::NONE, gap).await, "{gap:?}");
    }
    let planted = Flaws::plant(Flaw::CommitNoticeDropped);
    assert!(!follower_keeps_up(planted, Duration::from_millis(5)).await);
}

#[tokio::test(start_paused = true)]
async fn only_a_follower_that_asks_applies_records_promptly() {
    let (cluster, term) = start(Flaws::NONE).await;
    cluster.group(2).set_prompt_commits(true);
    for offset in 1..=3 {
        produce(&cluster, term, "a record").await;
        sleep(PROMPTLY).await;
        assert_eq!(applied(&cluster, 2), Offset(offset));
        assert!(applied(&cluster, 3) < Offset(offset));
    }
}

/// Returns whether a heartbeat reaches a follower right after a local lease renewal.
async fn heartbeat_reaches_follower(flaws: Flaws) -> bool {
    let (cluster, term) = start(flaws).await;
    sleep(LAG_MAX).await;
    produce(&cluster, term, "a record").await;
    sleep(PROMPTLY).await;
    assert_eq!(applied(&cluster, 2), Offset(0));
    cluster.group(1).heartbeat().await;
    sleep(PROMPTLY).await;
    applied(&cluster, 2) == Offset(1)
}

#[tokio::test(start_paused = true)]
async fn a_requested_heartbeat_is_not_answered_locally() {
    assert!(heartbeat_reaches_follower(Flaws::NONE).await);
    assert!(!heartbeat_reaches_follower(Flaws::plant(Flaw::HeartbeatsAnsweredLocally)).await);
}

#[tokio::test(start_paused = true)]
async fn an_isolated_leader_does_not_renew_its_lease_locally() {
    let (cluster, term) = start(Flaws::NONE).await;
    cluster.cut(1, 2);
    cluster.cut(1, 3);
    sleep(LAG_MAX).await;
    assert_eq!(
        cluster.propose(1, term, "a record").await,
        Err(ProposeError::NotLeader)
    );
}

#[tokio::test(start_paused = true)]
async fn a_commit_notice_that_was_lost_is_repeated_when_the_follower_is_reachable_again() {
    let (cluster, term) = start(Flaws::NONE).await;
    produce(&cluster, term, "a record").await;
    sleep(PROMPTLY).await;
    cluster.cut(1, 3);
    sleep(Duration::from_secs(30)).await;
    assert_eq!(applied(&cluster, 3), Offset(0));
    cluster.heal();
    sleep(LAG_MAX).await;
    assert_eq!(applied(&cluster, 3), Offset(1));
}

#[tokio::test(start_paused = true)]
async fn a_follower_reports_a_flush_before_it_applies_the_record() {
    let (cluster, term) = start(Flaws::NONE).await;
    sleep(LAG_MAX).await;
    let flusher = cluster.group(2).flusher();
    assert!(flusher.take_flushed() && !flusher.has_flushed());
    produce(&cluster, term, "a record").await;
    sleep(PROMPTLY).await;
    assert!(flusher.has_flushed());
    assert_eq!(applied(&cluster, 2), Offset(0));
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_only_local_responses_have_committed_is_not_acknowledged() {
    let cluster = Cluster::start_with(3, 3, Flaws::plant(Flaw::AppendsAnsweredLocally)).await;
    let (leader, term) = cluster.elected().await;
    let outcome = cluster.propose(leader, term, "a record").await;
    assert!(matches!(outcome, Err(ProposeError::Stopped)), "{outcome:?}");
}
