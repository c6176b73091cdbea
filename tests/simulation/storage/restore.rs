//! Restores a new cluster from the store as it was at a random moment of a randomized run.

use ottla_base::flaws::Flaw;
use ottla_base::ids::Timestamp;
use ottla_bucket::OWNERSHIP_LEASE;
use ottla_bucket::memory::MemoryStore;
use ottla_bucket::names::owner_name;
use ottla_protocol::messages::OffsetFetchRequest;
use ottla_protocol::messages::offset_fetch::OffsetFetchRequestTopic;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::clients::{Client, EVICTED, JITTER_MS};
use super::model::{COMPACTED, End, Fetched, TIERED};
use super::monitor::{self, Objects, newest_head};
use super::operator::perform;
use super::random::{self, check_uploads};
use super::workload::{GROUP, check_lookups};
use super::world::{Outcome, Plan, World, ms};
use crate::sim_broker::BrokerAction;
use crate::transactions::connections::Target;

const COPY: &str = "copy";

/// Runs the old cluster without a bug, and then the new one. Odd seeds take over the store.
pub fn run(seed: u64, flaw: Option<(Flaw, &'static str)>) -> Outcome {
    let mut old = random::plan(seed);
    // The clock starts again with the new cluster, so ages would be meaningless.
    old.model.retention_ms = None;
    let old = old.run(|it| Box::pin(random::scenario(it)));
    old.assert_clean(seed);
    let new = Plan {
        flaw,
        takes_over: seed % 2 == 1,
        store: old.snapshot.expect("the schedule has steps"),
        model: old.model,
        ..Plan::new(seed ^ 0x4e57, Vec::new())
    };
    new.run(|it| Box::pin(scenario(it)))
}

/// Checks that a topic has the offsets of its head, and returns its end.
async fn check_offsets(client: &mut Client, backup: &Objects, topic: &'static str) -> i64 {
    client.find(topic).await;
    let id = client.world.partition(topic).expect("it was found");
    let head = newest_head(backup, id).expect("faults begin after the first backup");
    let (found, wanted) = (client.offsets(topic).await, head.log_start..head.end());
    let violation = format!("backup-differs: {topic} has {found:?}, and its head {wanted:?}");
    client.world.check(found == wanted, &violation);
    found.end
}

async fn check_group(client: &mut Client, end: i64) {
    let start = client.offsets(TIERED).await.start;
    let request = OffsetFetchRequest {
        group_id: GROUP.into(),
        topics: Some(vec![OffsetFetchRequestTopic {
            name: TIERED.into(),
            partition_indexes: vec![0],
        }]),
        ..Default::default()
    };
    let group = Target::Group(GROUP.to_owned());
    let call = client
        .connections
        .call(&group, 7, &request, |it| it.error_code);
    let response = call.await.expect("a group's offsets");
    let (offset, world) = (
        response.topics[0].partitions[0].committed_offset,
        &client.world,
    );
    let violation = format!("offset-past-restore: the group is at {offset} of {end}");
    world.check(offset <= end, &violation);
    let was_committed = world.model().group_offsets.contains(&offset);
    let violation = format!("backup-differs: the group never committed {offset}");
    world.check(
        was_committed || offset == start || offset == end,
        &violation,
    );
}

/// Copies the topic up to the time of one of its records.
async fn check_copy(client: &mut Client, source: &[Fetched]) {
    let world = client.world.clone();
    let Some(until) = source.get(source.len() / 2).map(|it| it.entry.timestamp) else {
        return;
    };
    let action = BrokerAction::CopyTopic(TIERED, COPY, Timestamp(until));
    perform(&world, action).await;
    client.find(COPY).await;
    let copy = client.read_all(COPY).await;

    let has = |log: &[Fetched], read: &Fetched| {
        (log.iter()).any(|it| it.is_visible && it.offset == read.offset && it.entry == read.entry)
    };
    // A marker ends a copy whose last offset has no record.
    for read in copy.iter().filter(|it| !it.entry.is_marker) {
        let is_wanted = has(source, read) && read.entry.timestamp <= until + JITTER_MS;
        world.check(is_wanted, &format!("copy-differs: it has {read:?}"));
    }
    // A transaction that commits after that time may be left out.
    let earlier = (source.iter()).take_while(|it| it.entry.timestamp < until - JITTER_MS);
    for read in earlier.filter(|it| it.is_visible && it.entry.transaction().is_none()) {
        world.check(
            has(&copy, read),
            &format!("copy-differs: it lacks {read:?}"),
        );
    }
}

async fn scenario(world: World) {
    let (backup, take_over) = (world.plan.store.objects(), world.plan.takes_over);
    let (mut client, mut tasks) = (Client::new(&world), JoinSet::new());
    tasks.spawn_local(monitor::watch(world.clone()));
    perform(&world, BrokerAction::RestoreCluster { take_over }).await;
    let end = check_offsets(&mut client, &backup, TIERED).await;
    let table_end = check_offsets(&mut client, &backup, COMPACTED).await;
    check_group(&mut client, end).await;

    // The old cluster's later records are lost, and with them the markers of some transactions.
    let old_entries = {
        let mut model = world.model();
        for outcome in &mut model.transactions {
            if *outcome == End::Committed {
                *outcome = End::Maybe;
            }
        }
        let entries = model.entries.clone();
        model.entries.retain(|&(topic, offset), _| match topic {
            TIERED => offset < end,
            _ => offset < table_end,
        });
        entries
    };
    let log = client.check_tiered().await;
    check_lookups(&mut client).await;
    let table = client.read_all(COMPACTED).await;
    let mut old = world.model().clone();
    old.entries = old_entries;
    old.violations.clear();
    old.check_table(&table, table_end);
    world.model().violations.extend(old.violations);

    let (id, _) = client.producer().await;
    let is_fresh = old.producer_ids.last().is_some_and(|last| id > *last);
    world.check(is_fresh, &format!("producer-id-reused: {id}"));
    if take_over {
        check_copy(&mut client, &log).await;
    }
    for _ in 0..15 {
        client.write(TIERED, "plain", &[400]).await;
        client.write(COMPACTED, "new", &[100]).await;
        sleep(ms(150)).await;
    }
    if take_over {
        check_uploads(&mut client).await;
    }
    client.check_tiered().await;
    let first = world
        .plan
        .store
        .history(0)
        .first()
        .map(|it| it.name.clone());
    let violation = format!("foreign-write: a drill has changed {first:?}");
    world.check(take_over || first.is_none(), &violation);
}

#[test]
fn a_restore_at_any_moment_gives_committed_prefixes() {
    own_process!(seeded);
    crate::seeds(2).for_each(|seed| run(seed, None).assert_clean(seed));
}

/// Writes to a tiered topic, before and after the successor's owner object appears.
async fn lose_ownership(world: World) {
    let (mut client, store) = (Client::new(&world), &world.plan.store);
    client.create(TIERED, 3, EVICTED).await;
    client.write(TIERED, "plain", &[400; 10]).await;
    check_uploads(&mut client).await;
    world.snapshot.replace(Some(store.copy(0)));
    let Some(successor) = &world.plan.successor else {
        return;
    };

    let name = owner_name(2);
    assert!(store.object(&name).is_none(), "{name} is a new generation");
    store.replace(&name, successor.object(&name).expect("it is listed"));
    let mut changes = Vec::new();
    for lasts in [OWNERSHIP_LEASE + ms(500), ms(4_000)] {
        for _ in 0..lasts.as_millis() / 250 {
            client.write(TIERED, "plain", &[400]).await;
            sleep(ms(250)).await;
        }
        changes.push(store.history(0).len());
    }
    let violation = "foreign-write: the old owner still writes";
    world.check(changes[0] == changes[1], violation);
    client.check_tiered().await;
}

#[test]
fn the_old_cluster_stops_writing_after_a_take_over() {
    own_process!();
    // Only one cluster runs at a time, so the old one runs again to see the new owner arrive.
    let old = |successor: Option<MemoryStore>| {
        let plan = Plan {
            successor,
            ..Plan::new(1, Vec::new())
        };
        let outcome = plan.run(|it| Box::pin(lose_ownership(it)));
        outcome.assert_clean(1);
        outcome.snapshot.expect("the script has ended")
    };
    let store = old(None);
    let new = Plan {
        store: store.clone(),
        ..Plan::new(2, Vec::new())
    };
    let outcome = new.run(|world| {
        let action = BrokerAction::RestoreCluster { take_over: true };
        Box::pin(async move { perform(&world, action).await })
    });
    outcome.assert_clean(2);
    old(Some(store));
}
