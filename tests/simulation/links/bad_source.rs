//! A source that loses records which are already mirrored.

use ottla_admin_client::links::{Action, MirrorState};
use ottla_protocol::messages::DeleteTopicsRequest;

use super::client::{Client, Log};
use super::faults::Fault::{PowerCut, Separate};
use super::operator::change;
use super::producer::Producer;
use super::world::{SOURCE, TARGET, TOPIC, World};
use crate::sim_broker::DiskCopy;

/// The source starts from old disks. After a resync, its topic is replaced by another.
pub async fn loses_its_tail(world: &World) {
    // The source replaces the three lost batches with more or fewer, in a new epoch or in theirs.
    let (batches, reuses_epoch) = match world.seed % 3 {
        0 => (5, false),
        1 => (world.pick(0..=3), false),
        _ => (world.pick(3..=5), true),
    };
    let brokers = &world.fleet.cluster.brokers[SOURCE];
    world.create_topic(TOPIC, 1).await;
    write(world, 2).await;
    world.create_link().await;
    let kept = world.model().acked_end(0);
    brokers.iter().for_each(|it| it.copy_disk_of(it));
    if reuses_epoch {
        world.raise_epoch(SOURCE, 0, 20).await;
    }
    write(world, 3).await;
    let mirrored = world.check_equal().await.remove(0);

    brokers
        .iter()
        .for_each(|it| it.at_restart(DiskCopy::Restore));
    world.inject(PowerCut, SOURCE);
    world.sleep(100..1_000).await;
    world.fleet.switch.heal();
    world.inject(Separate, SOURCE);
    world.fleet.start_brokers(TARGET.end).await;
    if reuses_epoch {
        world.raise_epoch(SOURCE, 0, 20).await;
    }
    forget_from(world, kept);
    write(world, batches).await;
    world.heal().await;
    check_stopped(world, MirrorState::Diverged, &mirrored).await;
    world.check_blocked("the source").await;

    // A mirror that has diverged follows no deletion, even after a restart.
    Client::new(&world.source)
        .trim(0, kept)
        .await
        .expect("DeleteRecords");
    world.model().trimmed.insert(0, kept);
    write(world, 4).await;
    world.inject(PowerCut, TARGET);
    world.heal().await;
    check_stopped(world, MirrorState::Diverged, &mirrored).await;

    change(&world.target, Action::Resync(vec![TOPIC.into()]), false)
        .await
        .expect("a resync");
    let mirrored = world.check_equal().await.remove(0);
    let request = DeleteTopicsRequest {
        topic_names: vec![TOPIC.into()],
        timeout_ms: 1_000,
        ..Default::default()
    };
    let deleted = Client::new(&world.source).0.ask_any(4, &request).await;
    assert!(deleted.is_some_and(|it| !it.responses[0].error_code.is_error()));
    world.sleep(0..3_000).await;
    world.create_topic(TOPIC, 1).await;
    forget_from(world, 0);
    write(world, 12).await;
    check_stopped(world, MirrorState::SourceDeleted, &mirrored).await;
}

async fn write(world: &World, batches: usize) {
    let mut producer = Producer::start(world, &world.source, None).await;
    for _ in 0..batches {
        producer.write_all().await;
    }
}

fn forget_from(world: &World, offset: i64) {
    world.model().acked.retain(|at, _| at.1 < offset);
    world.model().seen.retain(|at, _| at.1 < offset);
}

async fn check_stopped(world: &World, state: MirrorState, mirrored: &Log) {
    world
        .until("divergence-unreported", async || world.is_in(state).await)
        .await;
    world.sleep(1_000..2_000).await;
    let log = Client::new(&world.target).read(0).await;
    assert_eq!(log, *mirrored, "mirror-changed: in state {state:?}");
}
