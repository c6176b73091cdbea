//! Tests that groups hibernate and wake without changing leadership or reading from disk.

use std::time::Duration;

use ottla_base::ids::{BrokerId, Offset, Term};
use ottla_log::directory;
use ottla_log::disk::Disk;

use crate::cluster_kit::{Cluster, ID, replica};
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
        for file in disk
            .list(&dir)
            .expect("listing the directory should succeed")
        {
            disk.set_cold(&format!("{dir}/{}", file.name))
                .expect("the file was just listed");
        }
        let bytes_read = || {
            cluster
                .nodes
                .values()
                .map(|node| node.disk.counters().bytes_read)
                .collect::<Vec<_>>()
        };
        let before = (
            bytes_read(),
            leader.log().state(),
            leader.members(),
            disk.ops(),
        );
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
            (
                bytes_read(),
                leader.log().state(),
                leader.members(),
                disk.ops()
            ),
            before
        );

        hibernate_all(&cluster).await;
        produce(&cluster, 1, term, records..records + 1).await;
        idle().await;
        assert_eq!(
            (bytes_read(), cluster.serving()),
            (before.0, vec![(1, term)])
        );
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
    let (hibernated, ()) =
        futures::future::join(try_hibernate(&cluster, 1), produce(&cluster, 1, term, 1..2)).await;
    assert!(hibernated && !cluster.group(1).is_hibernating());
}

#[tokio::test(start_paused = true)]
async fn a_group_with_a_reachable_follower_that_is_behind_stays_awake() {
    let (cluster, term) = cluster_with_records(3, 1).await;
    cluster.unregister_replica(3);
    idle().await;
    produce(&cluster, 1, term, 1..2).await;
    idle().await;
    assert!(cluster.node(1).is_alive(BrokerId(3)));
    assert!(!try_hibernate(&cluster, 1).await);
    assert!(
        !try_hibernate(&cluster, 2).await,
        "a follower with an open replication session should stay awake"
    );
}

#[tokio::test(start_paused = true)]
async fn a_group_hibernates_without_an_unreachable_follower_which_later_catches_up() {
    let (mut cluster, term) = cluster_with_records(3, 20).await;
    cluster.kill(3).await;
    for offset in 20..23 {
        produce(&cluster, 1, term, offset..offset + 1).await;
        idle().await;
        for broker in [1, 2] {
            assert!(try_hibernate(&cluster, broker).await, "broker {broker}");
            idle().await;
        }
        let leader = cluster.group(1).member();
        assert!(leader.lacks(BrokerId(3)));
        let behind = leader.behind(leader.behind(None).last).voters;
        assert!(matches!(behind[..], [(BrokerId(3), _)]), "{behind:?}");
    }

    cluster.boot(3).await;
    cluster
        .until("the follower has caught up", |cluster| {
            cluster.entries(3) == cluster.entries(1)
        })
        .await;
    assert_eq!(cluster.serving(), [(1, term)]);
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
    let election = tokio::spawn(async move { member.elect(None).await });
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(!try_hibernate(&cluster, 2).await);
    election.await.expect("the election task should not panic");
    assert!(try_hibernate(&cluster, 2).await);
}

#[tokio::test(start_paused = true)]
async fn a_replica_reports_the_same_state_whether_it_opens_hibernating_or_awake() {
    // Broker 1 is the former leader.
    for broker in [1, 2] {
        let mut reports = Vec::new();
        for opens_hibernating in [false, true] {
            let (mut cluster, _) = cluster_with_records(3, 5).await;
            cluster.sync_journal(broker).await;
            for broker in [3, 2, 1] {
                cluster.kill(broker).await;
            }
            cluster.opens_hibernating = opens_hibernating;
            cluster.boot(broker).await;
            assert_eq!(cluster.group(broker).is_hibernating(), opens_hibernating);
            cluster.unregister_replica(broker);
            idle().await;

            let (group, applied) = (cluster.group(broker), cluster.applied_state(broker));
            assert_eq!(applied.map(|it| it.next_offset), Some(Offset(5)));
            let standing = group.member().standing();
            let vote = (standing.term, standing.voted_for, standing.elected);
            reports.push((applied, group.members(), group.leader(), group.term(), vote));
        }
        assert_eq!(reports[0], reports[1], "broker {broker}");
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_that_open_hibernating_elect_a_leader_in_a_new_term_and_keep_all_records() {
    let (mut cluster, old) = cluster_with_records(3, 5).await;
    for broker in 1..=3 {
        cluster.kill(broker).await;
    }
    cluster.opens_hibernating = true;
    for broker in 1..=3 {
        cluster.boot(broker).await;
        assert!(cluster.group(broker).is_hibernating());
    }
    let (leader, term) = cluster.elected().await;
    assert!(term > old);
    produce(&cluster, leader, term, 5..7).await;
}

#[tokio::test(start_paused = true)]
async fn a_single_voter_opens_hibernating_as_the_leader_of_a_new_term_without_appending() {
    let (mut cluster, mut term) = cluster_with_records(1, 3).await;
    let before = cluster.entries(1);
    cluster.opens_hibernating = true;
    for _ in 0..2 {
        cluster.kill(1).await;
        cluster.boot(1).await;
        term = Term(term.0 + 1);
        cluster.group(1).purge().await;
        idle().await;
        assert!(cluster.group(1).is_hibernating());
        assert_eq!(cluster.serving(), [(1, term)]);
        assert_eq!(cluster.applied_state(1).unwrap().next_offset, Offset(3));
        assert_eq!(cluster.entries(1), before);
    }

    cluster.group(1).begin_term().await;
    let blank = cluster.applied_state(1).unwrap().last;
    assert_eq!(blank.term, term);
    assert_eq!(cluster.entries(1).len(), before.len() + 1);
    hibernate_all(&cluster).await;
    produce(&cluster, 1, term, 3..4).await;
    assert_eq!(cluster.entries(1).len(), before.len() + 2);
}

#[tokio::test(start_paused = true)]
async fn a_replica_with_an_empty_log_or_an_uncommitted_membership_change_opens_awake() {
    let mut cluster = Cluster::start(3, 2).await;
    let term = cluster.elect(1).await;
    // The write renews openraft's lease, so the leader still accepts the change.
    produce(&cluster, 1, term, 0..1).await;
    cluster.kill(2).await;
    let change = cluster.group(1).add_learner(replica(4));
    let before = cluster.entries(1).len();
    drop(tokio::time::timeout(Duration::from_secs(5), change).await);
    assert_eq!(cluster.entries(1).len(), before + 1);

    cluster.opens_hibernating = true;
    for broker in [1, 3] {
        cluster.kill(broker).await;
        cluster.boot(broker).await;
        assert!(!cluster.group(broker).is_hibernating(), "broker {broker}");
    }
}
