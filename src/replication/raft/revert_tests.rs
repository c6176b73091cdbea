//! Tests a leader that resumes from a memory snapshot.

use std::sync::Arc;
use std::time::Duration;

use ottla_base::clock::SystemClock;
use ottla_base::flaws::Flaws;
use ottla_base::ids::{BrokerId, LogId, Term};
use tokio::time::timeout;

use crate::cluster_kit::Cluster;
use crate::node::cluster_clock::ClusterClock;
use crate::node::directory_witness::DirectoryWitness;

/// The leader comes first.
const ROLES: [[i32; 3]; 2] = [[1, 2, 3], [3, 1, 2]];

/// Returns a cluster that the first of `brokers` leads, and their witnesses in that order.
async fn start(brokers: [i32; 3]) -> (Cluster, [Arc<DirectoryWitness>; 3], Term) {
    let cluster = Cluster::start(3, 3).await;
    let witnesses = brokers.map(|broker| {
        let witness = DirectoryWitness::open(cluster.journal(broker), [1; 16], Flaws::NONE);
        let clock = ClusterClock::new(Arc::new(SystemClock), Flaws::NONE);
        cluster.node(broker).watch_machine(&witness, &clock);
        witness.begin_run(1);
        break_streams(&cluster, broker);
        witness
    });
    witnesses[0].store().await.unwrap();
    let term = cluster.elect(brokers[0]).await;
    cluster.propose(brokers[0], term, "before").await.unwrap();
    (cluster, witnesses, term)
}

fn break_streams(cluster: &Cluster, from: i32) {
    let peers = cluster.node(from).peers();
    for (broker, _) in peers.addresses() {
        peers.link(broker).unwrap().break_off();
    }
}

fn last(cluster: &Cluster, broker: i32) -> LogId {
    cluster.group(broker).log().state().last.unwrap()
}

/// Commits an entry on all brokers, and lets the leader forget that it has sent it.
async fn send_and_forget(cluster: &Cluster, leader: i32, witness: &DirectoryWitness, term: Term) {
    let resume = witness.stamps.snapshot();
    let sent = cluster.propose(leader, term, "forgotten").await.unwrap().id;
    let is_everywhere = |it: &Cluster| (1..=3).all(|broker| last(it, broker) == sent);
    cluster.until("all have the entry", is_everywhere).await;
    assert!(!witness.is_reverted());
    // Unlike a real clock, the paused one would repeat the stamp.
    tokio::time::advance(Duration::from_millis(1)).await;
    resume();
}

async fn assert_no_entry_is_replicated(
    mut cluster: Cluster,
    [leader, followers @ ..]: [i32; 3],
    term: Term,
) {
    break_streams(&cluster, leader);
    let (before, log) = (last(&cluster, leader), cluster.group(leader).log().clone());
    let proposal = cluster.propose(leader, term, "reuses an index");
    let outcome = timeout(Duration::from_secs(5), proposal).await;

    assert!(!matches!(outcome, Ok(Ok(_))), "{outcome:?}");
    for follower in followers {
        let entries = cluster.entries(follower);
        let reused = entries.iter().find(|it| it.id.index > before.index);
        assert!(reused.is_none_or(|it| it.id.term > term), "{reused:?}");
    }
    assert!(followers.contains(&cluster.elected().await.0));

    // The replica is rebuilt from these files.
    assert!(last(&cluster, leader) > before);
    cluster.kill(leader).await;
    assert_eq!(log.state().last, Some(before));
}

#[tokio::test(start_paused = true)]
async fn a_leader_sends_no_entry_to_a_follower_that_has_seen_it_at_a_later_point() {
    for brokers in ROLES {
        let (cluster, [leader, followers @ ..], term) = start(brokers).await;
        let mut later = leader.read(|it| it.own.clone());
        later.version.count += 1;
        for witness in followers {
            let observed = witness.change(|it| it.observe(BrokerId(brokers[0]), &later));
            assert_eq!(observed, Ok(true));
        }
        assert_no_entry_is_replicated(cluster, brokers, term).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_forgotten_one_frame_sends_no_entry() {
    for brokers in ROLES {
        let (cluster, witnesses, term) = start(brokers).await;
        send_and_forget(&cluster, brokers[0], &witnesses[0], term).await;
        assert_no_entry_is_replicated(cluster, brokers, term).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_leader_learns_of_a_forgotten_frame_from_its_heartbeats() {
    for brokers in ROLES {
        let (cluster, witnesses, term) = start(brokers).await;
        send_and_forget(&cluster, brokers[0], &witnesses[0], term).await;
        let is_reverted = |_: &Cluster| witnesses[0].is_reverted();
        cluster.until("the leader knows", is_reverted).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_forgotten_a_frame_follows_no_successor() {
    for brokers @ [leader, successor, _] in ROLES {
        let (cluster, witnesses, term) = start(brokers).await;
        send_and_forget(&cluster, leader, &witnesses[0], term).await;
        // Its own heartbeats get no response.
        for other in &brokers[1..] {
            let peers = cluster.node(leader).peers();
            peers.set_address(BrokerId(*other), "broker-9:1").unwrap();
        }
        let is_replaced = |it: &Cluster| last(it, successor).term > term;
        cluster.until("another broker leads", is_replaced).await;
        let is_reverted = |_: &Cluster| witnesses[0].is_reverted();
        cluster.until("the leader knows", is_reverted).await;
        assert_eq!(last(&cluster, leader).term, term);
    }
}
