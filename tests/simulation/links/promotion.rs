//! Scenarios in which a promotion is interrupted.

use futures::FutureExt;
use futures::future::join_all;
use ottla_admin_client::links::{Action, MirrorState};
use ottla_protocol::error_code::ErrorCode;

use super::client::Client;
use super::faults::Fault::{Isolate, Kill, PowerCut, Separate};
use super::faults::Point;
use super::mirroring::commit;
use super::operator::change;
use super::producer::Producer;
use super::world::{SOURCE, TARGET, TOPIC, World};

/// Crashes brokers before and after the decision, while a producer waits to write to the target.
pub async fn with_crashes(world: &World) {
    world.create_topic(TOPIC, 3).await;
    let mut moving = Producer::start(world, &world.source, None).await;
    moving.write_all().await;
    world.create_link().await;
    // Each cluster has the higher epoch in one partition.
    world.raise_epoch(TARGET, 0, 50).await;
    world.raise_epoch(SOURCE, 1, 5_000).await;
    moving.write_all().await;
    let mut transactional = Producer::start(world, &world.source, Some("writer")).await;
    transactional.write_all().await;
    world.check_blocked("a transaction is open").await;
    transactional.end(world.source.one_in(2)).await;

    // Only the promotion itself can sync so late a commit.
    world.request_promotion(&world.target, true).await;
    commit(world).await;
    // It is the target's first producer, as `moving` was the source's.
    let mut local = Producer::start(world, &world.target, None).await;
    let write_early = async {
        let partition = world.pick(world.partitions());
        while let Err(code) = local.write(partition).await {
            assert_eq!(code, ErrorCode::POLICY_VIOLATION, "write-refused");
            world.sleep(50..200).await;
        }
    };
    let before = world.pick([Point::Requested, Point::FirstSeal, Point::AllSeals]);
    let after = world.pick([Point::Decided, Point::FirstWritable]);
    join_all([
        world.promote(&world.target).boxed_local(),
        crash_at(world, before).boxed_local(),
        crash_at(world, after).boxed_local(),
        write_early.boxed_local(),
    ])
    .await;

    assert!(world.is_group_synced().await, "offset-not-synced");
    moving.move_to(&world.target);
    moving.write_all().await;
    local.write_all().await;
    world.check_promoted().await;
}

async fn crash_at(world: &World, point: Point) {
    let partition = world.pick(world.partitions());
    // A partition has no leader while it raises its term.
    let (earlier, _) = world.leader(TARGET, partition).await;
    world.reach(point).await;
    let delay_ms = if matches!(point, Point::AllSeals) {
        500
    } else {
        30
    };
    world.sleep(0..delay_ms).await;
    let leader = world.leader(TARGET, partition).now_or_never();
    let one = |broker| broker..broker + 1;
    let victims = match world.pick(0..6) {
        0 => TARGET,
        1 => one(world.leader(SOURCE, partition).await.0),
        2 | 3 => one(world.controller().await),
        _ => one(leader.map_or(earlier, |it| it.0)),
    };
    let fault = world.pick([Kill, PowerCut, Isolate]);
    println!("{point:?}: {fault:?} of {victims:?}");
    world.inject(fault, victims);
    world.sleep(100..3_000).await;
    world.heal().await;
}

/// A forgotten producer writes to the source during one promotion, and after the next.
pub async fn canceled(world: &World) {
    world.create_topic(TOPIC, 3).await;
    let mut forgotten = Producer::start(world, &world.source, None).await;
    forgotten.write_all().await;
    world.create_link().await;
    let interrupt = world
        .reach(Point::FirstSeal)
        .map(|()| world.inject(Separate, TARGET));
    futures::join!(world.request_promotion(&world.target, false), interrupt);
    forgotten.write_all().await;
    // Either the operator cancels the promotion, or its own check does.
    if world.seed % 2 == 1 {
        change(&world.target, Action::Resume, false)
            .await
            .expect("it needs no source");
    }
    world.heal().await;
    world
        .until("unsafe-promotion: it is not canceled", async || {
            let mirror = world.mirror().await;
            mirror.is_some_and(|it| {
                it.cancellation.is_some() && it.progress.state == MirrorState::Mirroring
            })
        })
        .await;
    world.check_equal().await;
    world.check_read_only().await;

    // The terms are raised already, so only the seals stop the fetch sessions.
    world.request_promotion(&world.target, true).await;
    let (controller, mut side) = (world.controller().await, world.target.clone());
    side.clients.cluster = world.fleet.cluster.with_only(controller);
    stall_fetchers(world, controller).await;
    world.promote(&side).await;
    world.check_promoted().await;
    let ends = Vec::from_iter(world.partitions().map(|it| world.model().acked_end(it)));
    forgotten.write_all().await;
    let total: i64 = world
        .partitions()
        .map(|it| world.model().acked_end(it))
        .sum();
    let late = total - ends.iter().sum::<i64>();
    world
        .until("late-write-unreported", async || {
            let mirror = world.mirror().await;
            mirror.is_some_and(|it| it.late_offsets == late && it.promoted_at == ends)
        })
        .await;
    for (partition, promoted_at) in (0..).zip(ends) {
        let end = Client::new(&world.target).end(partition).await;
        assert_eq!(end, promoted_at, "mirrored-after-seal: in {partition}");
    }
}

/// Makes brokers wait for the source's metadata of a new topic, so that they do not notice a
/// promotion. Their fetch sessions keep running.
async fn stall_fetchers(world: &World, controller: usize) {
    for partition in world.partitions() {
        let (from, _) = world.leader(SOURCE, partition).await;
        let (to, _) = world.leader(TARGET, partition).await;
        if to != controller {
            world.cut(to, SOURCE.filter(|it| *it != from));
        }
    }
    world.create_topic("new", 3).await;
    let is_mirrored = async || {
        world
            .describe()
            .await
            .is_some_and(|it| it.mirrors.len() == 2)
    };
    world
        .until("mirror-stuck: a new topic is missing", is_mirrored)
        .await;
}
