//! Tests topics with page-cache durability: the switch to `fsync`, and a replica that has committed
//! records which the majority lost.

use std::time::Duration;

use ottla_base::ids::ReplicaId;
use ottla_broker::Tuning;
use ottla_log::disk::{Disk, Open};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::messages::{
    AlterConfigsRequest, IncrementalAlterConfigsRequest, alter_configs,
};
use tokio::time::sleep;

use super::clients::{ClientContext, pause};
use super::replicas;
use super::schedule::{BROKERS, FOLLOWER_1, FOLLOWER_2, Fault, LEADER, LinkFault, Step, between};
use super::script::{play, until, whole};
use super::sim_cluster::host;
use super::write_latency::VALUE;
use crate::sim_broker::FaultAt;

const DURABILITY: &str = "ottla.durability";
const PAGE_CACHE: &[(&str, &str)] = &[(DURABILITY, "page-cache")];
/// The number of records that the majority loses.
const LOST: i64 = 10;

fn with_page_cache(stage: ClientContext) -> ClientContext {
    ClientContext {
        configs: PAGE_CACHE,
        patience: Duration::from_secs(30),
        ..stage
    }
}

fn through(stage: &ClientContext, broker: usize) -> ClientContext {
    ClientContext {
        cluster: stage.cluster.with_only(broker),
        ..stage.clone()
    }
}

/// Sets a config of the topic through `broker`.
async fn alter(stage: &ClientContext, broker: usize, name: &str, value: &str) -> ErrorCode {
    let config = AlterableConfig {
        name: name.into(),
        config_operation: 0,
        value: Some(value.into()),
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: 2,
            resource_name: stage.topic.into(),
            configs: vec![config],
        }],
        ..Default::default()
    };
    let mut client = stage.connect(&host(broker)).await.expect("the broker runs");
    let response = client.call(1, &request).await.expect("it responds");
    response.responses[0].error_code
}

/// Removes all configs of the topic with AlterConfigs, through `broker`.
async fn reset(stage: &ClientContext, broker: usize) -> ErrorCode {
    let request = AlterConfigsRequest {
        resources: vec![alter_configs::AlterConfigsResource {
            resource_type: 2,
            resource_name: stage.topic.into(),
            configs: Vec::new(),
        }],
        ..Default::default()
    };
    let mut client = stage.connect(&host(broker)).await.expect("the broker runs");
    let response = client.call(1, &request).await.expect("it responds");
    response.responses[0].error_code
}

fn is_confirmed(stage: &ClientContext, broker: usize) -> bool {
    let running = stage.cluster.brokers[broker].running().expect("it runs");
    running.controller.is_durability_confirmed()
}

/// Creates the topic, and keeps one broker busy opening another topic on a slow disk. Returns that
/// broker and the controller leader.
async fn with_busy_broker(stage: &ClientContext, latency: Duration) -> (usize, usize) {
    let mut turn = 0;
    stage.create_topic(&mut turn).await;
    stage.write_records(&mut turn, 1).await;
    whole(stage).await;
    let leads = |it: &usize| {
        let running = stage.cluster.brokers[*it].running();
        running.is_some_and(|running| running.controller.leads())
    };
    let leader = (0..BROKERS).find(leads).expect("there is a leader");
    let busy = (leader + 1) % BROKERS;

    stage.cluster.brokers[busy].slow_down(Some(latency));
    let other = ClientContext {
        topic: "other",
        ..through(stage, leader)
    };
    other.create_topic(&mut turn).await;
    (busy, leader)
}

#[test]
fn a_switch_to_fsync_succeeds_only_when_every_broker_syncs() {
    own_process!();
    play(1, Tuning::default(), &[], async |stage, _| {
        let stage = with_page_cache(stage);
        let (busy, leader) = with_busy_broker(&stage, Duration::from_secs(20)).await;
        // The second request changes nothing.
        for _ in 0..2 {
            let code = alter(&stage, leader, DURABILITY, "fsync").await;
            assert_eq!(code, ErrorCode::REQUEST_TIMED_OUT);
        }
        let code = alter(&stage, busy, "retention.ms", "-1").await;
        assert_eq!(code, ErrorCode::NONE, "other configs do not wait for it");

        stage.cluster.brokers[busy].slow_down(None);
        while alter(&stage, leader, DURABILITY, "fsync").await != ErrorCode::NONE {}
        let unsynced = stage.of_replicas(|it| it.group().flusher().is_page_cache());
        assert_eq!(unsynced, [false; BROKERS]);
    });
}

#[test]
fn the_retry_of_a_switch_to_fsync_by_omission_waits_too() {
    own_process!();
    play(1, Tuning::default(), &[], async |stage, _| {
        let stage = with_page_cache(stage);
        let (busy, leader) = with_busy_broker(&stage, Duration::from_secs(20)).await;
        for broker in [leader, leader, (busy + 1) % BROKERS] {
            assert_eq!(reset(&stage, broker).await, ErrorCode::REQUEST_TIMED_OUT);
        }
        // This retry also changes another config.
        let code = alter(&stage, leader, "retention.ms", "-1").await;
        assert_eq!(code, ErrorCode::NONE);
        assert_eq!(reset(&stage, leader).await, ErrorCode::REQUEST_TIMED_OUT);

        stage.cluster.brokers[busy].slow_down(None);
        while reset(&stage, leader).await != ErrorCode::NONE {}
        let unsynced = stage.of_replicas(|it| it.group().flusher().is_page_cache());
        assert_eq!(unsynced, [false; BROKERS]);
    });
}

#[test]
fn an_unchanged_alter_configs_does_not_wait_for_a_busy_broker() {
    own_process!();
    play(1, Tuning::default(), &[], async |stage, mut turn| {
        let stage = with_page_cache(stage);
        stage.create_topic(&mut turn).await;
        whole(&stage).await;
        assert_eq!(reset(&stage, 0).await, ErrorCode::NONE);
        assert!(is_confirmed(&stage, 0));

        let stage = ClientContext {
            configs: &[],
            ..stage
        };
        with_busy_broker(&stage, Duration::from_secs(20)).await;
        for broker in 0..BROKERS {
            assert_eq!(reset(&stage, broker).await, ErrorCode::NONE);
        }
    });
}

#[test]
fn a_switch_to_fsync_succeeds_while_a_broker_is_down() {
    own_process!();
    play(1, Tuning::default(), &[], async |stage, mut turn| {
        let stage = with_page_cache(stage);
        stage.create_topic(&mut turn).await;
        whole(&stage).await;
        let down = &stage.cluster.brokers[2];
        down.strike(FaultAt::Kill(0));
        until("the broker is down", || down.running().is_none()).await;

        let mut code = ErrorCode::NOT_CONTROLLER;
        while code == ErrorCode::NOT_CONTROLLER {
            code = alter(&stage, 0, DURABILITY, "fsync").await;
        }
        assert_eq!(code, ErrorCode::NONE);
        let unsynced = stage.of_replicas(|it| it.group().flusher().is_page_cache());
        assert_eq!(unsynced, [false; 2]);
        assert!(
            !is_confirmed(&stage, 0),
            "a retry must ask the skipped broker"
        );
    });
}

/// Isolates a follower while the other brokers lose all unsynced data. With `lies`, their disks
/// also lose what they synced.
fn majority_loss(lies: bool, restarts: bool) -> Vec<Step> {
    let now = |fault| (Duration::ZERO, fault);
    let step = |faults| Step::new(faults, Duration::from_millis(10), Duration::ZERO).waits();
    let majority = [LEADER, FOLLOWER_2];
    let lying = majority.iter().filter(|_| lies);

    let mut outage = Vec::new();
    for broker in majority {
        outage.extend(between(FOLLOWER_1, broker, LinkFault::Lost));
        outage.push(now(Fault::PowerCycle(broker)));
    }
    outage.extend(restarts.then(|| now(Fault::Stop(FOLLOWER_1))));
    vec![
        step(lying.map(|it| now(Fault::Lie(*it))).collect()),
        step(outage).goes_on(),
        step(Vec::new()),
    ]
}

/// Plays the first two steps of [`majority_loss`], and writes `more` records. Returns the isolated
/// broker and its replica.
async fn diverge(stage: &ClientContext, more: i64) -> (usize, ReplicaId) {
    let mut turn = 0;
    stage.create_topic(&mut turn).await;
    stage.write_records(&mut turn, 1).await;
    whole(stage).await;
    // Let the preferred replica take over, because a new leader syncs the log.
    sleep(Duration::from_secs(3)).await;
    stage.cluster.begin();
    stage.cluster.open_gate();
    until("the first step is over", || {
        stage.cluster.scenes_over() == 1
    })
    .await;

    stage.write_records(&mut turn, LOST).await;
    let third = (stage.serving().expect("there is a leader") + 1) % BROKERS;
    let replica = stage.replica(third).expect("it is open");
    let (me, log) = (replica.group().me(), replica.log());
    until("the follower has committed the records", || {
        log.state().log_end_offset.0 == LOST + 1 && log.committed() == log.state().last
    })
    .await;
    drop(replica);
    stage.cluster.open_gate();
    until("the power has failed", || stage.cluster.scenes_over() == 2).await;

    let leader = loop {
        match stage.serving() {
            Some(leader) => break leader,
            None => pause().await,
        }
    };
    let end = stage.replica(leader).map(|it| it.log().state());
    assert!(end.expect("it is open").log_end_offset.0 <= 1, "no loss");
    through(stage, leader).write_records(&mut turn, more).await;
    (third, me)
}

/// Returns the number of records in the set-aside files of a broker's replica.
fn records_set_aside(stage: &ClientContext, broker: usize) -> i64 {
    let disk = stage.cluster.brokers[broker].disk();
    let segment = replicas::log_files(&disk).remove(0);
    let (dir, _) = segment.rsplit_once('/').expect("it is in a directory");
    let mut bytes = vec![0; 1 << 16];
    let mut count = 0;
    for entry in disk.list(dir).expect("it exists") {
        if entry.name.ends_with(".unlisted") {
            let file = disk.open(&format!("{dir}/{}", entry.name), Open::ReadOnly);
            let read = file.and_then(|it| it.read_at(0, &mut bytes));
            let windows = bytes[..read.expect("it is readable")].windows(VALUE.len());
            count += windows.filter(|it| *it == VALUE).count();
        }
    }
    i64::try_from(count).expect("few")
}

#[test]
fn a_page_cache_replica_is_rebuilt_if_the_majority_lost_its_committed_records() {
    own_process!();
    // The new leader's log is shorter or longer than the replica's.
    for (restarts, more, switches) in [
        (true, 2 * LOST, false),
        (true, 2, true),
        (false, 2, false),
        (false, 2 * LOST, false),
    ] {
        let steps = majority_loss(false, restarts);
        play(
            1,
            Tuning::default(),
            &steps,
            async move |stage, mut turn| {
                let stage = with_page_cache(stage);
                let (third, old) = diverge(&stage, more).await;
                let other = (third + 1) % BROKERS;
                while switches && alter(&stage, other, DURABILITY, "fsync").await != ErrorCode::NONE
                {
                }
                stage.cluster.open_gate();

                let is_new = || {
                    stage
                        .replica(third)
                        .is_some_and(|it| it.group().me() != old)
                };
                sleep(Duration::from_secs(10)).await;
                until("the replica is replaced", is_new).await;
                stage.write_records(&mut turn, 1).await;
                whole(&stage).await;
                assert_eq!(records_set_aside(&stage, third), LOST + 1);
            },
        );
    }
}

#[test]
fn an_fsync_replica_keeps_committed_records_that_the_majority_lost() {
    own_process!();
    for more in [2, 2 * LOST] {
        let steps = majority_loss(true, true);
        play(1, Tuning::default(), &steps, async move |stage, _| {
            let (third, _) = diverge(&stage, more).await;
            stage.cluster.open_gate();
            sleep(Duration::from_secs(20)).await;
            let is_out = stage.cluster.brokers[third].running().is_none();
            assert!(is_out, "the broker has joined a forked history");
            assert_eq!(records_set_aside(&stage, third), 0);
        });
    }
}
