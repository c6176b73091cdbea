//! A cluster that comes back with older data than its object store has.

use std::ops::Range;
use std::time::Duration;

use ottla_bucket::names::partition_directory;
use tokio::time::sleep;

use super::clients::{Client, EVICTED};
use super::model::{COMPACTED, TIERED};
use super::monitor::newest_head;
use super::operator::{back_up, problems, take_over};
use super::random::check_uploads;
use super::workload::delete_records;
use super::world::{Plan, Script, World, ms};
use crate::cluster::clients::pause;
use crate::cluster::schedule::{BROKERS, Fault, Step};
use crate::sim_broker::DiskCopy;

/// Long enough for the last head and the searches for orphans.
const SETTLE: Duration = Duration::from_secs(12);

async fn write(client: &mut Client, records: usize) {
    for _ in 0..records {
        client.write(TIERED, "plain", &[2_000]).await;
        pause().await;
    }
}

async fn write_both(client: &mut Client, keys: Range<usize>) {
    for key in keys {
        client.write(COMPACTED, &key.to_string(), &[100]).await;
        write(client, 1).await;
    }
}

async fn settle(client: &mut Client) {
    check_uploads(client).await;
    sleep(SETTLE).await;
}

async fn restart_all(world: &World, copy: DiskCopy) {
    for broker in world.cluster().brokers.iter() {
        broker.at_restart(copy);
    }
    world.context.next_step().await;
    world.await_brokers().await;
}

fn reports_lost_records(world: &World) -> bool {
    let brokers = world.cluster().brokers.iter();
    let mut behind = brokers
        .filter_map(|it| it.running())
        .flat_map(|it| it.archive.status().behind);
    behind.any(|it| Some(it.id) == world.partition(TIERED) && it.reason.contains("--take-over"))
}

// The monitor does not run, because this script loses committed records on purpose.
async fn roll_back(world: World) {
    let (mut client, store) = (Client::new(&world), &world.plan.store);
    client.create(TIERED, 3, EVICTED).await;
    world.cluster().begin();
    write(&mut client, 10).await;
    check_uploads(&mut client).await;
    sleep(SETTLE).await;
    restart_all(&world, DiskCopy::Take).await;
    write(&mut client, 20).await;
    check_uploads(&mut client).await;
    sleep(SETTLE).await;

    let changes = store.history(0).len();
    restart_all(&world, DiskCopy::Restore).await;
    let mut client = Client::new(&world);
    assert_eq!(client.offsets(TIERED).await, 0..10, "the disks are old");
    world.model().entries.retain(|&(_, offset), _| offset < 10);
    write(&mut client, 5).await;
    let violation = "loss-unreported: the status does not name the partition";
    world
        .until(violation, &|| reports_lost_records(&world))
        .await;
    sleep(SETTLE).await;
    let directory = partition_directory(world.partition(TIERED).expect("it was created"));
    let changed = store.history(changes).into_iter().map(|it| it.name);
    let changed: Vec<String> = changed.filter(|it| it.starts_with(&directory)).collect();
    assert_eq!(changed, Vec::<String>::new(), "archive-hole");
    assert_eq!(client.check_tiered().await.len(), 15, "lost-write");

    take_over(&world).await;
    write(&mut client, 5).await;
    let tiered_end = || world.leader(TIERED).and_then(|(_, it)| it.tiered_end());
    let is_resumed = || tiered_end().is_some_and(|it| it.0 == 20) && !reports_lost_records(&world);
    world
        .until("upload-stuck: after the take-over", &is_resumed)
        .await;
    check_uploads(&mut client).await;
    assert_eq!(client.check_tiered().await.len(), 20, "lost-write");
}

/// The lost run has deleted objects that the old manifests list, and has uploaded other keys.
async fn roll_back_past_deletions(world: World) {
    let (mut client, store) = (Client::new(&world), &world.plan.store);
    client.create(TIERED, 3, EVICTED).await;
    let compacts = [("cleanup.policy", "compact")];
    client.create(COMPACTED, 3, &compacts).await;
    world.cluster().begin();
    write_both(&mut client, 0..10).await;
    settle(&mut client).await;
    restart_all(&world, DiskCopy::Take).await;
    write_both(&mut client, 10..30).await;
    settle(&mut client).await;
    delete_records(&mut client, 25).await;
    sleep(SETTLE).await;

    restart_all(&world, DiskCopy::Restore).await;
    let mut client = Client::new(&world);
    assert_eq!(client.offsets(TIERED).await, 0..10, "the disks are old");
    world.model().entries.retain(|&(_, offset), _| offset < 10);
    world.model().trimmed = 10;
    let id = world.partition(COMPACTED).expect("it was created");
    let manifest = || newest_head(&store.objects(), id).map(|it| it.manifest);
    let lost = manifest().expect("it was backed up");
    assert_eq!(lost.end, 30);
    // An idle leader does not look at the store.
    write_both(&mut client, 30..35).await;
    take_over(&world).await;

    // Another history's decision deletes nothing here, so the operator has to trim the log.
    let is_reported = || {
        problems(&world)
            .iter()
            .any(|it| it.contains("tiered-0: offsets 0 to"))
    };
    world
        .until(
            "false-good-status: the log starts with deleted objects",
            &is_reported,
        )
        .await;
    delete_records(&mut client, 10).await;
    back_up(&world).await;
    assert_eq!(manifest().map(|it| it.end), Some(15), "upload-stuck");
    settle(&mut client).await;
    assert_eq!(client.offsets(TIERED).await, 10..15);
    assert_eq!(client.check_tiered().await.len(), 5, "lost-write");
}

fn check(script: Script) {
    let step = || {
        let faults = (0..BROKERS).map(|it| (Duration::ZERO, Fault::PowerCycle(it)));
        Step::new(faults.collect(), ms(500), ms(500)).waits()
    };
    for seed in crate::seeds(1) {
        let plan = Plan::new(seed, vec![step(), step()]);
        plan.run(script).assert_clean(seed);
    }
}

#[test]
fn a_cluster_on_old_disks_leaves_the_archive_alone_until_a_take_over() {
    own_process!(seeded);
    check(|it| Box::pin(roll_back(it)));
}

#[test]
fn a_take_over_reports_deleted_objects_and_replaces_newer_heads() {
    own_process!(seeded);
    check(|it| Box::pin(roll_back_past_deletions(it)));
}
