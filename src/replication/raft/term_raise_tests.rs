//! Tests skipping terms, with one broker and with three.

use std::time::Duration;

use ottla_base::ids::Term;

use crate::cluster_kit::{Cluster, replica};
use crate::term_raise::raise;

const FLOOR: Term = Term(5_000);

async fn serving_above_floor(cluster: &Cluster) -> (i32, Term) {
    let is_raised = |it: &Cluster| matches!(it.serving()[..], [(_, term)] if term > FLOOR);
    cluster
        .until("a leader serves above the floor", is_raised)
        .await;
    cluster.serving()[0]
}

#[tokio::test(start_paused = true)]
async fn a_leader_skips_terms_and_keeps_its_log() {
    for brokers in [1, 3] {
        let cluster = Cluster::start(brokers, brokers).await;
        let before = cluster.elect(1).await;
        cluster.propose(1, before, "old").await.unwrap();

        cluster.group(1).raise_term(FLOOR).await;
        assert_eq!(serving_above_floor(&cluster).await, (1, Term(5_001)));
        assert!(cluster.propose(1, before, "stale").await.is_err());
        cluster.propose(1, Term(5_001), "new").await.unwrap();
        assert_eq!(cluster.group(1).log().state().log_end_offset.0, 2);

        cluster.group(1).raise_term(FLOOR).await;
        assert_eq!(cluster.serving(), [(1, Term(5_001))]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_isolated_leader_that_skips_terms_overwrites_nothing() {
    let cluster = Cluster::start(3, 3).await;
    cluster.elect(1).await;
    cluster.cut(1, 2);
    cluster.cut(1, 3);
    let is_replaced = |it: &Cluster| matches!(it.serving()[..], [(2 | 3, _)]);
    cluster.until("another broker serves", is_replaced).await;
    let (leader, term) = cluster.serving()[0];
    cluster.propose(leader, term, "kept").await.unwrap();

    cluster.group(1).raise_term(FLOOR).await;
    cluster.heal();
    let (leader, term) = serving_above_floor(&cluster).await;
    cluster.propose(leader, term, "new").await.unwrap();
    assert_eq!(cluster.group(leader).log().state().log_end_offset.0, 2);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_was_just_deposed_does_not_override_its_successors_lease() {
    let cluster = Cluster::start(3, 3).await;
    let before = cluster.elect(1).await;
    let term = cluster.elect(2).await;
    cluster.propose(2, term, "a record").await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    cluster.cut(2, 1);
    cluster.cut(2, 3);

    let raft = cluster.group(1).core.awake().await.unwrap();
    raise(&raft, replica(1), before, FLOOR).await.unwrap();
    let is_raised = |it: &Cluster| it.serving().iter().any(|(_, term)| *term > FLOOR);
    cluster
        .until("a leader serves above the floor", is_raised)
        .await;
    assert_eq!(cluster.serving().len(), 1, "{:?}", cluster.serving());
}
