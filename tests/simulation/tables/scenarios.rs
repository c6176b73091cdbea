//! The scripts.

use std::cell::Cell;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use ottla_bucket::memory::{Faults, Outage};
use tokio::time::sleep;

use super::lake::{Lake, broker_id};
use super::pause::{Pause, Point};
use crate::links::TICK;
use crate::links::client::Client;
use crate::links::faults::Fault::{Isolate, Kill, PowerCut};
use crate::links::mirroring::repeat;
use crate::links::producer::Producer;
use crate::links::world::{SOURCE, TOPIC};

/// Longer than the retention of snapshots and the delay of their expiry.
const EXPIRY: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug)]
enum Trouble {
    Crash,
    FlakyStore,
    StoreOutage,
    /// The store refuses the uploads of one broker.
    Refusal,
    Paused(Point),
    AddedPartition,
}

pub async fn with_faults(lake: &Lake) {
    let world = &lake.world;
    world.create_topic(TOPIC, 3).await;
    let mut idempotent = Producer::start(world, &world.source, None).await;
    let mut transactional = Producer::start(world, &world.source, Some("writer")).await;
    idempotent.write_all().await;
    lake.enable_table().await;

    let is_over = Cell::new(false);
    let transact = async || {
        transactional.write_all().await;
        world.sleep(0..1_500).await;
        transactional.end(!world.source.one_in(3)).await;
    };
    join_all([
        cause_troubles(lake)
            .map(|()| is_over.set(true))
            .boxed_local(),
        repeat(world, &is_over, 3_000, async || {
            idempotent.write_all().await
        })
        .boxed_local(),
        repeat(world, &is_over, 3_000, transact).boxed_local(),
        repeat(world, &is_over, 5_000, async || _ = lake.check()).boxed_local(),
    ])
    .await;
    lake.catch_up().await;
}

async fn cause_troubles(lake: &Lake) {
    use Trouble::{AddedPartition, Crash, FlakyStore, Paused, Refusal, StoreOutage};
    let mut left = vec![
        Crash,
        Crash,
        FlakyStore,
        StoreOutage,
        Refusal,
        AddedPartition,
    ];
    left.extend([Point::Commit, Point::Hint, Point::Sweep].map(Paused));
    while !left.is_empty() {
        lake.world.sleep(0..5_000).await;
        let trouble = left.swap_remove(lake.world.pick(0..left.len()));
        tracing::info!(target: "ottla::schedule", ?trouble);
        cause(lake, trouble).await;
        lake.store.heal();
        lake.world.heal().await;
        *lake.pause.lock() = Pause::None;
    }
}

async fn cause(lake: &Lake, trouble: Trouble) {
    let (world, store) = (&lake.world, &lake.store);
    let (leader, _) = world.leader(SOURCE, world.pick(0..3)).await;
    match trouble {
        Trouble::Crash => {
            // With slow requests, a crash often falls into a round.
            store.set_faults(Faults {
                delay: Duration::from_millis(600),
                ..Faults::default()
            });
            world.sleep(0..5_000).await;
            let victims = if world.source.one_in(4) {
                SOURCE
            } else {
                leader..leader + 1
            };
            world.inject(world.pick([Kill, PowerCut]), victims);
            return world.sleep(100..5_000).await;
        }
        Trouble::FlakyStore => store.set_faults(Faults {
            delay: Duration::from_millis(100),
            error: 0.1,
            lost_response: 0.2,
            late_put: 0.1,
            short_read: 0.05,
            ..Faults::default()
        }),
        Trouble::StoreOutage => {
            let outage = Some(world.pick([Outage::Refusing, Outage::Hanging]));
            store.set_faults(Faults {
                outage,
                ..Faults::default()
            });
        }
        Trouble::Refusal => {
            let faults = Faults {
                refuses_writes: true,
                ..Faults::default()
            };
            store.set_broker_faults(broker_id(leader), Some(faults));
            sleep(Duration::from_secs(12)).await;
        }
        Trouble::Paused(point) => {
            *lake.pause.lock() = Pause::Armed(point);
            let broker = loop {
                if let Pause::Holding(broker) = *lake.pause.lock() {
                    break broker;
                }
                sleep(TICK).await;
            };
            // Another broker becomes the committer.
            world.inject(Isolate, broker..broker + 1);
        }
        Trouble::AddedPartition => {
            let client = Client::new(&world.source);
            world
                .until("availability-gap: CreatePartitions", async || {
                    client.grow(4).await
                })
                .await;
            world.model().partitions = 4;
            return;
        }
    }
    world.sleep(7_000..12_000).await;
}

pub async fn idle(lake: &Lake) {
    let world = &lake.world;
    world.create_topic(TOPIC, 3).await;
    lake.enable_table().await;
    let mut producer = Producer::start(world, &world.source, None).await;
    for _ in 0..6 {
        producer.write_all().await;
        lake.catch_up().await;
    }
    sleep(EXPIRY * 2).await;
    let status = lake.catch_up().await;
    assert_eq!(
        Ok(lake.files("data/").len()),
        status.data_files.try_into(),
        "orphan-kept"
    );
    assert_eq!(
        lake.files("manifests/").len(),
        2,
        "orphan-kept: one snapshot has a list and a manifest"
    );

    let (before, replicas) = (lake.files(""), world.replicas(SOURCE));
    let mut awake = 0;
    for _ in 0..20 {
        awake += usize::from(replicas.iter().any(|it| !it.group().is_hibernating()));
        sleep(EXPIRY / 20).await;
    }
    assert_eq!((lake.files(""), awake), (before, 0), "idle-table-active");
    producer.write_all().await;
    lake.catch_up().await;
}
