//! Tests replica failures on a running broker: a Raft core exits, corruption cannot be repaired
//! yet, or files cannot be removed.

use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::DeleteTopicsRequest;
use tokio::time::Instant;

use super::clients::{ClientContext, pause};
use super::replicas;
use super::schedule::{BROKERS, FOLLOWER_1, FOLLOWER_2, Fault, LEADER, LinkFault, Step, between};
use super::script::{play, whole};
use super::write_latency::write;
use crate::sim_broker::BrokerAction;
use crate::tuning::drawn;

/// The maximum time to reopen a replica or remove its files after the fault has cleared.
const OPEN_WITHIN: Duration = Duration::from_secs(8);

/// Returns how many partitions are offline on a broker.
fn offline(stage: &ClientContext, broker: usize) -> usize {
    stage.cluster.brokers[broker]
        .running()
        .map_or(0, |running| running.replicas.counts().1)
}

/// Corrupts entries that the leader must send to a follower that was offline. The only other
/// replica that has those entries is temporarily unreachable.
async fn damage(stage: ClientContext, mut turn: u64) {
    stage.create_topic(&mut turn).await;
    let mut led = stage.leader(&mut turn, 0).await;
    write(&stage, &mut led).await;
    stage.cluster.begin();
    let away = loop {
        match stage
            .cluster
            .brokers
            .iter()
            .position(|broker| broker.running().is_none())
        {
            Some(away) => break away,
            None => pause().await,
        }
    };
    let leader = (away + 1) % BROKERS;
    let log = {
        let running = stage.cluster.brokers[leader].running().expect("it runs");
        std::sync::Arc::clone(running.replicas.open()[0].log())
    };
    let before = log.size_bytes();
    for _ in 0..40 {
        write(&stage, &mut led).await;
    }
    let (disk, place) = (
        stage.cluster.brokers[leader].disk(),
        before + (log.size_bytes() - before) / 4,
    );
    drop(log);
    // Wait for the second step, in which the killed follower is just restarting and the other
    // follower is isolated.
    while stage.cluster.scenes_over() == 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let [file] = &replicas::log_files(&disk)[..] else {
        panic!("one partition has one file")
    };
    disk.flip_bit(file, place, 3)
        .and_then(|()| disk.set_cold(file))
        .expect("it is there");
    while stage.cluster.scenes_over() < 2 {
        assert_eq!(
            offline(&stage, leader),
            0,
            "the leader goes on, and the other waits"
        );
        pause().await;
    }
    let took = whole(&stage).await;
    assert!(
        took < OPEN_WITHIN,
        "{took:?} after a replica could be reached that has what is missing"
    );
}

#[test]
fn a_leader_with_a_corrupt_log_stays_online_and_a_follower_catches_up_after_repair() {
    own_process!(seeded);
    for seed in crate::seeds(1) {
        let alone = between(FOLLOWER_1, LEADER, LinkFault::Lost)
            .into_iter()
            .chain(between(FOLLOWER_1, FOLLOWER_2, LinkFault::Lost));
        let fault_steps = [
            Step::new(
                vec![(Duration::ZERO, Fault::Kill(vec![FOLLOWER_2]))],
                Duration::from_secs(5),
                Duration::ZERO,
            ),
            Step::new(alone.collect(), Duration::from_secs(25), Duration::ZERO),
        ];
        play(seed, drawn(seed), &fault_steps, damage);
    }
}

/// Stops the leader's Raft core once and checks that the replica is reopened.
async fn ended(stage: ClientContext, mut turn: u64) {
    stage.create_topic(&mut turn).await;
    let mut led = stage.leader(&mut turn, 0).await;
    write(&stage, &mut led).await;
    whole(&stage).await;
    let leader = replicas::leader_of_first(&stage.cluster).expect("it has just been written to");
    stage.cluster.brokers[leader].order(BrokerAction::StopCores);
    while offline(&stage, leader) == 0 {
        pause().await;
    }
    let took = whole(&stage).await;
    assert!(took < OPEN_WITHIN, "{took:?}");
    let mut led = stage.leader(&mut turn, 0).await;
    write(&stage, &mut led).await;
}

#[test]
fn a_replica_whose_raft_core_has_stopped_is_reopened() {
    own_process!(seeded);
    for seed in crate::seeds(1) {
        play(seed, drawn(seed), &[], ended);
    }
}

/// Reassigns a replica and then deletes the topic while directory removals briefly fail. The files
/// must still be removed.
async fn leftovers(stage: ClientContext, mut turn: u64) {
    stage.create_topic(&mut turn).await;
    let mut led = stage.leader(&mut turn, 0).await;
    write(&stage, &mut led).await;
    whole(&stage).await;
    let gone = |broker: usize| {
        let disk = stage.cluster.brokers[broker].disk();
        async move {
            let began = Instant::now();
            while !replicas::log_files(&disk).is_empty() {
                pause().await;
            }
            let took = began.elapsed();
            assert!(took < OPEN_WITHIN, "broker {}: {took:?}", broker + 1);
        }
    };
    stage.cluster.brokers[2].disk().refuse_removals(2);
    stage.reassign(0, Some(vec![1, 2]), &mut turn).await;
    assert!(stage.has_moved(0, None, &mut turn).await);
    gone(2).await;
    stage.cluster.brokers[0].disk().refuse_removals(2);
    let request = DeleteTopicsRequest {
        topic_names: vec![stage.topic.into()],
        timeout_ms: 5_000,
        ..Default::default()
    };
    loop {
        let mut client = stage.any_broker(&mut turn).await;
        match client.call(5, &request).await {
            Ok(deleted) if deleted.responses[0].error_code == ErrorCode::NONE => break,
            _ => pause().await,
        }
    }
    gone(0).await;
    gone(1).await;
}

#[test]
fn files_that_could_not_be_removed_are_removed_later() {
    own_process!(seeded);
    for seed in crate::seeds(1) {
        play(seed, drawn(seed), &[], leftovers);
    }
}
