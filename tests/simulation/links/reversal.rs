//! The way back after a failover. Here, the target is the cluster that becomes a mirror.

use futures::FutureExt;
use ottla_admin_client::links::{Action, MirrorState, MirrorStatus};

use super::client::{Client, Log};
use super::mirroring::commit;
use super::operator::change;
use super::producer::Producer;
use super::strikes::Step::{Demoted, Demoting, Following};
use super::world::{TOPIC, World};

fn reversal() -> Action {
    Action::Reverse(vec![TOPIC.into()])
}

/// Reverses the topic during a fault, and returns the status that the CLI would act on.
async fn reverse(world: &World) -> MirrorStatus {
    let operate = async {
        world
            .request("reversal-stuck: it is refused", reversal())
            .await;
        let compared = [MirrorState::Mirroring, MirrorState::Diverged];
        world
            .wait_for("reversal-stuck: it does not end", &compared)
            .await
    };
    let strike = world.strike(&[Demoting, Demoted, Following]);
    futures::join!(operate.boxed_local(), strike.boxed_local()).0
}

/// Makes the old source a mirror of the partitions `active`. `writers` run until it refuses them.
pub async fn after_failover(world: &World, active: &[Log], writers: impl Future<Output = ()>) {
    let (status, ()) = futures::join!(reverse(world), writers);
    println!(
        "reversed: {:?}, {:?}",
        status.progress.state, status.unmirrored
    );
    world.check_read_only().await;
    if status.progress.state == MirrorState::Diverged {
        check_export(world, &status, active).await;
        let resync = Action::Resync(vec![TOPIC.into()]);
        world
            .request("reversal-stuck: the resync is refused", resync)
            .await;
    } else {
        let stranded = &world.model().stranded;
        assert!(
            stranded.is_empty(),
            "unmirrored-unreported: {stranded:?} in {status:?}"
        );
    }
}

/// Checks that a diverged topic still has the records that only it got, at the reported offsets.
async fn check_export(world: &World, status: &MirrorStatus, active: &[Log]) {
    let (mut client, mut has_diverged) = (Client::new(&world.target), false);
    assert_eq!(
        status.unmirrored.len(),
        active.len(),
        "unmirrored-unreported: {status:?}"
    );
    for ((partition, active), reported) in (0..).zip(active).zip(&status.unmirrored) {
        let log = client.read(partition).await;
        let model = world.model();
        for (at, value) in model.stranded.range((partition, 0)..(partition + 1, 0)) {
            let found = log.get(&at.1).and_then(|it| it.0.value);
            assert_eq!(
                found,
                Some(*value),
                "lost-write: at {at:?} of the old source"
            );
        }
        // A partition that has not diverged already follows the other cluster.
        for (offset, (entry, _)) in &log {
            let (at, other) = ((partition, offset), active.get(offset).map(|it| it.0));
            assert!(
                other.is_none_or(|it| it.crc == entry.crc),
                "inconsistent-offset: at {at:?}"
            );
            assert!(
                other == Some(*entry) || reported.contains(offset),
                "unmirrored-unreported: {at:?} in {status:?}"
            );
            match entry.value.map(|it| model.is_committed[it]) {
                Some(true) => assert!(entry.is_visible, "committed-hidden: at {at:?}"),
                Some(false) => assert!(!entry.is_visible, "aborted-read: at {at:?}"),
                None => {}
            }
            has_diverged |= other.is_none();
        }
    }
    assert!(has_diverged, "false-divergence: {status:?}");
}

/// Promotes the reversed topic, and reverses the other cluster's in place.
pub async fn switch_back(world: &World, moving: &mut Producer<'_>) {
    moving.write_all().await;
    world.check_equal().await;
    world.promote(&world.target).await;
    assert!(world.is_group_synced().await, "offset-not-synced");
    moving.move_to(&world.target);
    moving.write_all().await;
    // The demotion may have refused a write with this transactional id.
    let mut transactional = Producer::start(world, &world.target, Some("writer")).await;
    transactional.write_all().await;
    transactional.end(world.source.one_in(2)).await;
    world.check_promoted().await;
    world
        .until("reversal-stuck: it gets no response", async || {
            let outcome = change(&world.target, reversal(), false).await;
            outcome
                .inspect(|it| assert!(!it.blockers.is_empty(), "unsafe-reversal: {it:?}"))
                .is_some()
        })
        .await;

    let world = &world.reversed();
    commit(world).await;
    let status = reverse(world).await;
    assert_eq!(
        status.progress.state,
        MirrorState::Mirroring,
        "false-divergence: {status:?}"
    );
    moving.write_all().await;
    world.check_read_only().await;
    world.check_equal().await;
    world
        .until("offset-not-synced", async || world.is_group_synced().await)
        .await;
}
