//! Tests that groups hibernate and wake without changing leadership or reading from disk.

use std::time::Duration;

use ottla_base::ids::{Offset, Term};
use ottla_log::directory;
use ottla_log::disk::Disk;

use crate::cluster_kit::{Cluster, ID};
use crate::group::ProposeError;

/// Sleeps for longer than openraft's lease and a delayed commit notice.
async fn idle() {
    tokio::time::sleep(Duration::from_secs(2)).await;
}

async fn produce(cluster: &Cluster, broker: i32, term: Term, records: std::ops::Range<i64>) {
    for offset in records {
        let proposed = cluster
            .propose(broker, term, "a record")
            .await
            .expect("the broker is the leader");
        assert_eq!(proposed.applied.base_offset, Offset(offset));
    }
}

/// Starts an idle group that has `records` records and broker 1 as its leader.
async fn cluster_with_records(brokers: i32, records: i64) -> (Cluster, Term) {
    let cluster = Cluster::start(brokers, brokers).await;
    if brokers == 1 {
        cluster.group(1).elect().await;
    }
    let term = cluster.elect(1).await;
    produce(&cluster, 1, term, 0..records).await;
    idle().await;
    (cluster, term)
}

async fn try_hibernate(cluster: &Cluster, broker: i32) -> bool {
    let group = cluster.group(broker);
    let _ = group.take_used();
    group.hibernate().await
}

/// Hibernates all replicas, starting with the leader.
async fn hibernate_all(cluster: &Cluster) {
    for broker in cluster.nodes.keys() {
        assert!(
            try_hibernate(cluster, *broker).await,
            "broker {broker} should hibernate"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_hibernating_leader_wakes_in_the_same_term_without_reading_or_appending() {
    // In the case with followers, write more entries than fit in one AppendEntries request.
    for (brokers, records) in [(1, 100), (3, 1100)] {
        let (cluster, term) = cluster_with_records(brokers, 0).await;
        let proposed =
            futures::future::join_all((0..records).map(|_| cluster.propose(1, term, "a record")))
                .await;
        assert!(proposed.iter().all(Result::is_ok));
        idle().await;
        hibernate_all(&cluster).await;
        let (leader, disk, dir) = (cluster.group(1), &cluster.nodes[&1].disk, directory(ID));
        for file in disk.list(&dir).expect("the disk works") {
            disk.set_cold(&format!("{dir}/{}", file.name))
                .expect("the file was just listed");
        }
        let read = || {
            cluster
                .nodes
                .values()
                .map(|node| node.disk.counters().bytes_read)
                .collect::<Vec<_>>()
        };
        let before = (read(), leader.log().state(), leader.members(), disk.ops());
        idle().await;
        assert!(
            cluster
                .nodes
                .keys()
                .all(|broker| cluster.group(*broker).is_hibernating())
        );
        assert_eq!(
            cluster.serving(),
            [(1, term)],
            "a hibernating leader should serve reads"
        );

        leader.heartbeat().await;
        assert!(!leader.is_hibernating());
        idle().await;
        assert_eq!(
            (read(), leader.log().state(), leader.members(), disk.ops()),
            before
        );

        hibernate_all(&cluster).await;
        produce(&cluster, 1, term, records..records + 1).await;
        idle().await;
        assert_eq!((read(), cluster.serving()), (before.0, vec![(1, term)]));
        for broker in 1..=brokers {
            let last = cluster.group(broker).log().state().last;
            assert_eq!(
                last.map(|id| id.index),
                before.1.last.map(|id| id.index.next())
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_leader_does_not_regain_leadership_by_hibernating_and_waking() {
    let (mut cluster, term) = cluster_with_records(3, 3).await;
    for broker in [2, 3, 1] {
        cluster.kill(broker).await;
    }
    cluster.boot(1).await;
    // Broker 1's stored vote still names it as the leader. Unregister the replica so that no
    // election is started for it.
    cluster.unregister_replica(1);
    let (group, before) = (cluster.group(1), cluster.entries(1));
    for _ in 0..2 {
        idle().await;
        assert!(try_hibernate(&cluster, 1).await);
        assert_eq!(
            (group.term(), group.member().standing().elected),
            (None, false)
        );
        assert_eq!(
            cluster.propose(1, term, "in the old term").await,
            Err(ProposeError::NotLeader)
        );
        assert_eq!((group.term(), group.is_hibernating()), (None, false));
    }
    assert_eq!(cluster.entries(1), before);
}

#[tokio::test(start_paused = true)]
async fn a_group_stopped_while_hibernating_stays_stopped() {
    let (cluster, term) = cluster_with_records(1, 3).await;
    hibernate_all(&cluster).await;
    let (group, before) = (cluster.group(1), cluster.entries(1));
    group.stop().await;
    group.elect().await;
    assert_eq!(
        cluster.propose(1, term, "too late").await,
        Err(ProposeError::Stopped)
    );
    assert!(!try_hibernate(&cluster, 1).await);
    assert_eq!(
        (group.is_alive(), group.is_hibernating(), group.term()),
        (false, false, None)
    );
    assert_eq!(cluster.entries(1), before);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_races_with_hibernation_wakes_the_group() {
    let (cluster, term) = cluster_with_records(1, 1).await;
    let (rested, ()) =
        futures::future::join(try_hibernate(&cluster, 1), produce(&cluster, 1, term, 1..2)).await;
    assert!(rested && !cluster.group(1).is_hibernating());
}

#[tokio::test(start_paused = true)]
async fn a_group_with_a_follower_that_is_behind_stays_awake() {
    let (mut cluster, term) = cluster_with_records(3, 1).await;
    cluster.kill(3).await;
    produce(&cluster, 1, term, 1..2).await;
    idle().await;
    assert!(!try_hibernate(&cluster, 1).await);
    assert!(
        !try_hibernate(&cluster, 2).await,
        "a follower with an open replication session should stay awake"
    );
}

#[tokio::test(start_paused = true)]
async fn hibernating_followers_replace_an_isolated_leader_which_commits_nothing() {
    let (cluster, old) = cluster_with_records(3, 3).await;
    hibernate_all(&cluster).await;
    cluster.cut(1, 2);
    cluster.cut(1, 3);
    cluster
        .until("a new leader is elected", |cluster| {
            cluster.leader().is_some_and(|(_, term)| term > old)
        })
        .await;
    let (leader, term) = cluster.elected().await;
    produce(&cluster, leader, term, 3..5).await;
    assert_eq!(
        cluster.propose(1, old, "in the old term").await,
        Err(ProposeError::NotLeader)
    );
    assert_eq!(cluster.serving(), [(leader, term)]);
    cluster.heal();
    cluster
        .until("the old leader has caught up", |cluster| {
            cluster.entries(1) == cluster.entries(leader)
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_does_not_hibernate_while_its_pre_vote_is_in_flight() {
    let (cluster, _) = cluster_with_records(3, 1).await;
    hibernate_all(&cluster).await;
    let member = cluster
        .node(2)
        .groups()
        .here(ID)
        .expect("the replica is open");
    let stood = tokio::spawn(async move { member.elect(None).await });
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(!try_hibernate(&cluster, 2).await);
    stood.await.expect("the election task should not panic");
    assert!(try_hibernate(&cluster, 2).await);
}
