//! Scenarios in which the source's answers cannot be taken at their word.

use ottla_admin_client::links::{Action, MirrorState};
use ottla_base::flaws::Flaw;

use super::client::Client;
use super::faults::Fault::{Isolate, Kill, PowerCut, Separate};
use super::operator::change;
use super::producer::Producer;
use super::world::{SOURCE, TARGET, TOPIC, World};

/// The source's leader loses its own cluster, but still answers the link. Its successor gets more records.
pub async fn leader(world: &World) {
    // Like Kafka's, the source's leaders then serve reads until they hear of a successor.
    for broker in &world.fleet.cluster.brokers[SOURCE] {
        broker.flaw(Flaw::ReadWithoutLease);
    }
    world.inject(Kill, SOURCE);
    world.heal().await;

    world.create_topic(TOPIC, 1).await;
    let mut producer = Producer::start(world, &world.source, None).await;
    producer.write_all().await;
    world.create_link().await;
    world.check_equal().await;

    let (deposed, _) = world.leader(SOURCE, 0).await;
    world.inject(Isolate, deposed..deposed + 1);
    if world.source.one_in(2) {
        let victim = world.pick(TARGET);
        world.inject(world.pick([Kill, PowerCut]), victim..victim + 1);
    }
    world.sleep(0..3_000).await;
    for _ in 0..3 {
        producer.write_all().await;
    }
    let end = world.model().acked_end(0);
    let has_all = async || Client::new(&world.target).end(0).await >= end;
    world
        .until("mirror-stuck: it follows a deposed leader", has_all)
        .await;
    world.check_records(&world.target).await;
    // Otherwise the checks themselves could still read from it.
    world.inject(Kill, deposed..deposed + 1);
    world.heal().await;
    world.check_equal().await;
    world.request_promotion(&world.target, true).await;
    world.promote(&world.target).await;
    world.check_promoted().await;
}

/// The source deletes the mirror's last batch while the link is cut. It could have been rolled back.
pub async fn deletion(world: &World) {
    world.create_topic(TOPIC, 1).await;
    let mut producer = Producer::start(world, &world.source, None).await;
    producer.write_all().await;
    world.create_link().await;
    let mirrored = world.check_equal().await.remove(0);

    world.inject(PowerCut, TARGET);
    let held = world.model().acked_end(0);
    Client::new(&world.source)
        .trim(0, held)
        .await
        .expect("DeleteRecords");
    producer.write_all().await;
    world.heal().await;
    let end = world.model().acked_end(0);
    for fault in [world.pick([Kill, PowerCut, Separate]), Kill] {
        let has_all = async || Client::new(&world.target).end(0).await >= end;
        world.until("mirror-stuck: after a deletion", has_all).await;
        let is_held = async || {
            let progress = world.mirror().await.map(|it| it.progress);
            progress.is_some_and(|it| (it.state, it.held_offsets) == (MirrorState::Mirroring, held))
        };
        world
            .until("mirror-changed: nothing is held", is_held)
            .await;
        let (victim, _) = world.leader(TARGET, 0).await;
        world.inject(fault, victim..victim + 1);
        world.sleep(100..2_000).await;
        world.heal().await;
    }
    let log = Client::new(&world.target).read(0).await;
    let is_kept = mirrored.iter().all(|(at, it)| log.get(at) == Some(it));
    assert!(is_kept, "mirror-changed: {log:?}");
    world.check_blocked("holds records").await;

    let release = async || {
        change(&world.target, Action::Release(vec![TOPIC.into()]), false)
            .await
            .is_some()
    };
    world
        .until("mirror-stuck: the hold is not released", release)
        .await;
    world.model().trimmed.insert(0, held);
    world.check_equal().await;
}
