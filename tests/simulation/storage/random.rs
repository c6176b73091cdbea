//! A random workload under random faults of the brokers, the network and the store.

use ottla_bucket::memory::{Faults, Outage};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::clients::{Client, EARLIEST_LOCAL, EVICTED};
use super::model::{COMPACTED, TIERED};
use super::monitor::{self, newest_head, orphans};
use super::workload;
use super::world::{Plan, World, broker_id, ms};
use crate::cluster::clients::ClientContext;
use crate::cluster::replicas;
use crate::cluster::schedule::{FaultKind, fault_schedule};

const KINDS: [FaultKind; 5] = [
    FaultKind::All,
    FaultKind::Moves,
    FaultKind::Leaders,
    FaultKind::Wipe,
    FaultKind::Cuts,
];

pub fn plan(seed: u64) -> Plan {
    let kind = KINDS[usize::try_from(seed % 5).expect("small")];
    let mut plan = Plan::new(seed, fault_schedule(seed, kind, 3));
    plan.moves = kind == FaultKind::Moves;
    plan.trim_ms = (seed % 3 == 1).then_some(3_000);
    plan.model.retention_ms = (seed % 3 == 2).then_some(5_000);
    plan
}

/// Stale listings hide garbage, so these runs may leave orphans.
fn has_stale_listings(world: &World) -> bool {
    world.plan.store_faults.is_none() && world.plan.seed % 4 == 3
}

fn draw_faults(world: &World) -> Faults {
    let mut faults = Faults {
        delay: ms(world.context.draw(4).pow(3) * 10),
        stale_list: if has_stale_listings(world) { 0.5 } else { 0.0 },
        ..Faults::default()
    };
    match world.context.draw(12) {
        0 => faults.outage = Some(Outage::Refusing),
        1 => faults.outage = Some(Outage::Hanging),
        2 => faults.refuses_writes = true,
        3 => faults.error = 0.2,
        4 => faults.lost_response = 0.3,
        5 => faults.late_put = 0.3,
        6 => (faults.short_read, faults.flipped_read) = (0.2, 0.3),
        _ => {}
    }
    faults
}

/// Starts the fault schedule once there are backups, and adds the store's faults until it is over.
async fn inject_faults(world: World) {
    let (store, context) = (&world.plan.store, &world.context);
    let has_backups = || {
        let objects = store.objects();
        let head = |topic| newest_head(&objects, world.partition(topic)?);
        let has_rows = |topic| head(topic).is_some_and(|it| it.manifest.end > 0);
        has_rows(TIERED) && has_rows(COMPACTED) && world.model().group_offsets.len() > 1
    };
    world.until("upload-stuck: no backups", &has_backups).await;
    // The backups of the group and the controller are at most one interval behind.
    sleep(ms(1_500)).await;

    world.cluster().begin();
    let mut rounds = 0;
    while !world.cluster().is_over() {
        match world.plan.store_faults {
            Some(faults) => store.set_faults(faults),
            None if context.one_in(3) => {
                let broker = broker_id(usize::try_from(context.draw(3)).expect("small"));
                store.set_broker_faults(broker, context.one_in(2).then(|| draw_faults(&world)));
            }
            None => store.set_faults(draw_faults(&world)),
        }
        sleep(ms(100 + context.draw(600))).await;
        // A PUT that is later than the cleanup interval may stay for good.
        store.land_late_puts();
        rounds += 1;
        if context.one_in(rounds) {
            world.snapshot.replace(Some(store.copy(world.plan.seed)));
        }
    }
    store.heal();
}

pub async fn scenario(world: World) {
    let (mut readers, mut writers) = (JoinSet::new(), JoinSet::new());
    readers.spawn_local(monitor::watch(world.clone()));
    let mut client = Client::new(&world);
    let retention = world.plan.model.retention_ms.unwrap_or(-1).to_string();
    let configs = [EVICTED[0], EVICTED[1], ("retention.ms", retention.as_str())];
    client.create(TIERED, 3, &configs).await;
    let configs = [
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "2000"),
        ("min.cleanable.dirty.ratio", "0.1"),
    ];
    client.create(COMPACTED, 3, &configs).await;

    readers.spawn_local(workload::follow(world.clone()));
    readers.spawn_local(workload::browse(world.clone()));
    writers.spawn_local(inject_faults(world.clone()));
    writers.spawn_local(workload::produce(world.clone()));
    writers.spawn_local(workload::transact(world.clone(), "first"));
    writers.spawn_local(workload::transact(world.clone(), "second"));
    writers.spawn_local(workload::update_keys(world.clone()));
    if let Some(pause_ms) = world.plan.trim_ms {
        writers.spawn_local(workload::trim(world.clone(), pause_ms));
    }
    if world.plan.moves {
        let mover = ClientContext {
            topic: TIERED,
            partitions: 1,
            ..world.context.clients.clone()
        };
        writers.spawn_local(mover.moves(0, world.plan.seed));
    }
    let deleted = workload::create_and_delete(&world).await;
    writers.join_all().await;

    check_uploads(&mut client).await;
    client.check_tiered().await;
    workload::check_lookups(&mut client).await;
    let table = client.read_all(COMPACTED).await;
    world.model().check_table(&table, i64::MAX);
    if !has_stale_listings(&world) {
        check_garbage(&world, deleted).await;
    }
    let have_converged = || replicas::compare(world.cluster()).is_ok();
    let violation = "replica-divergence: the replicas stay different";
    world.until(violation, &have_converged).await;
    if let Err(difference) = replicas::compare(world.cluster()) {
        world.violated(format!("replica-divergence: {difference}"));
    }
}

/// Waits until the heads list all records, and [`TIERED`] has deleted local files.
pub async fn check_uploads(client: &mut Client) {
    let world = client.world.clone();
    for topic in [TIERED, COMPACTED] {
        let Some(id) = world.partition(topic) else {
            continue;
        };
        let end = client.offsets(topic).await.end;
        let head = || newest_head(&world.plan.store.objects(), id);
        let violation = format!("upload-stuck: no head of {topic} reaches {end}");
        let is_uploaded = || head().is_some_and(|it| it.end() >= end);
        world.until(&violation, &is_uploaded).await;
    }
    while client.look_up(TIERED, EARLIEST_LOCAL).await.0 == 0 {
        world.context.history().waits_for = "no local file is deleted".to_owned();
        sleep(ms(200)).await;
    }
}

async fn check_garbage(world: &World, (directory, deleted_at): (String, usize)) {
    let store = &world.plan.store;
    let garbage = || {
        // A broker that is cut off may write to a deleted topic after both passes.
        let later = store.history(deleted_at);
        let mut names = store.names(&directory);
        names.retain(|name| later.iter().all(|it| it.name != *name));
        [names, orphans(world, TIERED), orphans(world, COMPACTED)].concat()
    };
    for _ in 0..80 {
        if garbage().is_empty() {
            return;
        }
        sleep(ms(500)).await;
    }
    world.violated(format!("orphan-object: {:?}", garbage()));
}

#[test]
fn archives_stay_complete_and_readable_under_faults() {
    own_process!(seeded);
    for seed in crate::seeds(5) {
        let outcome = plan(seed).run(|it| Box::pin(scenario(it)));
        outcome.assert_clean(seed);
        println!("seed {seed}: {} records", outcome.model.sent);
    }
}
