//! Scenarios in which a mirror follows a busy source.

use std::cell::Cell;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{join_all, select};
use ottla_admin_client::links::{Action, MirrorState};
use tokio::time::{Instant, sleep};

use super::TICK;
use super::client::Client;
use super::faults::Fault::{FullDisk, Isolate, Kill, PowerCut, Separate};
use super::operator::change;
use super::producer::Producer;
use super::world::{SOURCE, TARGET, TOPIC, World};

/// Longer than the interval of the link's syncs.
const SYNC_ROUND: Duration = Duration::from_secs(6);

/// Runs all kinds of clients during all kinds of faults, and then promotes the mirror.
pub async fn with_faults(world: &World) {
    world.create_topic(TOPIC, 2).await;
    world.raise_epoch(SOURCE, 1, 5_000).await;
    let mut idempotent = Producer::start(world, &world.source, None).await;
    let mut transactional = Producer::start(world, &world.source, Some("writer")).await;
    idempotent.write_all().await;
    transactional.write_all().await;
    trim(world).await;
    commit(world).await;
    // A mirror does not miss what was deleted before it began.
    world.model().may_be_incomplete = false;
    world.create_link().await;

    let is_over = Cell::new(false);
    let transact = async || {
        transactional.write_all().await;
        world.sleep(0..500).await;
        transactional.end(!world.source.one_in(3)).await;
    };
    let clients = join_all([
        inject_faults(world)
            .map(|()| is_over.set(true))
            .boxed_local(),
        add_partition(world).boxed_local(),
        repeat(world, &is_over, 1_000, async || {
            idempotent.write_all().await
        })
        .boxed_local(),
        repeat(world, &is_over, 1_000, transact).boxed_local(),
        repeat(world, &is_over, 3_000, async || commit(world).await).boxed_local(),
        repeat(world, &is_over, 6_000, async || trim(world).await).boxed_local(),
        repeat(world, &is_over, 3_000, async || {
            world.check_read_only().await
        })
        .boxed_local(),
    ]);
    select(clients, world.follow().boxed_local()).await;

    confirm_trims(world).await;
    world.check_equal().await;
    world.promote(&world.target).await;
    assert!(world.is_group_synced().await, "offset-not-synced");
    idempotent.move_to(&world.target);
    idempotent.write_all().await;
    world.check_promoted().await;
}

/// If a trim has passed a mirror's last batch while it was disconnected, the mirror holds its
/// records.
async fn confirm_trims(world: &World) {
    let (mut source, mut target) = (Client::new(&world.source), Client::new(&world.target));
    for partition in world.partitions() {
        let is_equal = async || {
            if world.is_in(MirrorState::Diverged).await {
                for replica in world.replicas(TARGET) {
                    let stored = replica.mirror_state();
                    let trimmed = world.model().trimmed(replica.id().partition.0);
                    assert!(
                        stored.divergence.is_none() || trimmed >= stored.records_end,
                        "false-divergence: {stored:?}"
                    );
                }
                change(&world.target, Action::Resync(vec![TOPIC.into()]), false).await;
            }
            if (world.mirror().await).is_some_and(|it| it.progress.held_offsets > 0) {
                change(&world.target, Action::Release(vec![TOPIC.into()]), false).await;
            }
            source.offsets(partition).await == target.offsets(partition).await
        };
        world
            .until("mirror-stuck: its offsets differ", is_equal)
            .await;
    }
}

/// For a while during a pause, the source compacts and keeps tombstones for only a second.
pub async fn with_lowered_retention(world: &World) {
    world.create_topic(TOPIC, 1).await;
    Producer::plain(world, &world.source).write_all().await;
    world.create_link().await;
    world.check_equal().await;
    world.request("mirror-stuck: no pause", Action::Pause).await;

    let mut source = Client::new(&world.source);
    for (policy, ms) in [("compact", "1000"), ("delete", "86400000")] {
        let configs = [("cleanup.policy", policy), ("delete.retention.ms", ms)];
        source.set_configs(&configs).await;
        sleep(SYNC_ROUND * 2).await;
    }
    world.inject(PowerCut, TARGET);
    world.heal().await;
    let (_, leader) = world.leader(TARGET, 0).await;
    assert_eq!(leader.mirror_state().tombstones_ms, Some(1_000));
}

pub async fn repeat(
    world: &World,
    is_over: &Cell<bool>,
    pause_ms: u64,
    mut act: impl AsyncFnMut(),
) {
    while !is_over.get() {
        act().await;
        world.sleep(0..pause_ms).await;
    }
}

/// Injects each kind of fault into each cluster, in random pairs.
async fn inject_faults(world: &World) {
    let all = [Kill, PowerCut, Isolate, Separate, FullDisk];
    let mut sides = [SOURCE, TARGET].map(|it| (it, all.to_vec()));
    for _ in all {
        for (side, left) in &mut sides {
            world.sleep(0..1_500).await;
            let fault = left.swap_remove(world.pick(0..left.len()));
            let (leader, _) = world.leader(side.clone(), world.pick(0..2)).await;
            match world.source.one_in(5) {
                true => world.inject(fault, side.clone()),
                false => world.inject(fault, leader..leader + 1),
            }
        }
        world.sleep(300..3_000).await;
        world.heal().await;
    }
}

async fn add_partition(world: &World) {
    world.sleep(0..12_000).await;
    let client = Client::new(&world.source);
    world
        .until("availability-gap: CreatePartitions", async || {
            client.grow(3).await
        })
        .await;
    world.model().partitions = 3;
}

/// Deletes records at the source, which sometimes overtakes the mirror.
async fn trim(world: &World) {
    let partition = world.pick(world.partitions());
    let offset = {
        let mut model = world.model();
        let offset = world.pick(model.trimmed(partition)..=model.acked_end(partition));
        model.trimmed.insert(partition, offset);
        model.may_be_incomplete |= model.mirrored.get(&partition) < Some(&offset);
        offset
    };
    let trimmed = Client::new(&world.source).trim(partition, offset).await;
    trimmed.expect("DeleteRecords");
}

/// Moves the source's group past all acknowledged records.
pub async fn commit(world: &World) {
    let mut client = Client::new(&world.source);
    for partition in world.partitions() {
        let end = world.model().acked_end(partition);
        client.commit(partition, end).await;
    }
}

/// Only the controller leader reaches the source, so it reads offsets that the mirror lacks.
pub async fn with_lag(world: &World) {
    world.create_topic(TOPIC, 3).await;
    let mut producer = Producer::start(world, &world.source, None).await;
    producer.write_all().await;
    world.create_link().await;

    let controller = world.controller().await;
    for broker in TARGET.filter(|it| *it != controller) {
        world.cut(broker, SOURCE);
    }
    producer.write_all().await;
    commit(world).await;
    _ = tokio::time::timeout(SYNC_ROUND * 2, world.follow()).await;
    let lags = |it| {
        let model = world.model();
        model.mirrored[&it] < model.acked_end(it)
    };
    assert!(world.partitions().any(lags), "never struck: nothing lags");
    world.heal().await;
    world.check_equal().await;
    world
        .until("offset-not-synced", async || world.is_group_synced().await)
        .await;

    check_hibernation(world).await;
    producer.write_all().await;
    world.check_equal().await;
}

/// Waits until all replicas of the mirror have hibernated for a whole round of syncs.
async fn check_hibernation(world: &World) {
    let (began, mut awake_at) = (Instant::now(), Instant::now());
    let replicas = world.replicas(TARGET);
    assert_eq!(replicas.len(), TARGET.len() * world.partitions().len());
    while awake_at.elapsed() < SYNC_ROUND {
        if !replicas.iter().all(|it| it.group().is_hibernating()) {
            assert!(began.elapsed() < SYNC_ROUND * 2, "idle-mirror-awake");
            awake_at = Instant::now();
        }
        sleep(TICK * 5).await;
    }
}
