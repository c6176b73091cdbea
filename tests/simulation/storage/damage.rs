//! Objects that go missing, are truncated or altered, or return to an earlier state.

use bytes::Bytes;
use ottla_base::flaws::Flaw;
use ottla_bucket::names::{OWNERS, ObjectName, partition_directory};
use ottla_protocol::messages::OttlaStorageRequest;
use ottla_protocol::messages::admin::storage_action;
use tokio::time::sleep;

use super::clients::{Client, EARLIEST_LOCAL, EVICTED};
use super::directed::{TOPIC_RESOURCE, alter};
use super::model::{COMPACTED, TIERED};
use super::monitor::Objects;
use super::operator::{back_up, check_restore, operate, problems, request};
use super::world::{Outcome, Plan, World, ms};
use crate::cluster::schedule::{BROKERS, FaultKind, fault_schedule};

/// Longer than the interval of the background verification, and its repairs. The interval starts
/// again when a restarted broker gets its leaderships back.
const VERIFIED_AFTER_MS: u64 = 45_000;

async fn write(client: &mut Client, records: u64) {
    for key in 0..records {
        client.write(TIERED, "plain", &[1_500]).await;
        client.write(COMPACTED, &key.to_string(), &[300]).await;
        sleep(ms(150)).await;
    }
}

async fn keep_locally(client: &Client, millis: &str) {
    alter(
        client,
        TOPIC_RESOURCE,
        TIERED,
        &[("local.retention.ms", millis)],
    )
    .await;
}

/// Damages random objects, or resets the store to an `earlier` state. Returns what they contained.
fn inflict(world: &World, earlier: &Objects, alters: bool) -> Objects {
    let (store, context) = (&world.plan.store, &world.context);
    let (is_stale, one_in) = (context.one_in(4), 2 << context.draw(3));
    let mut damaged = store.objects();
    damaged.retain(|name, _| match is_stale {
        true => !earlier.contains_key(name),
        false => !name.starts_with(OWNERS) && context.one_in(one_in),
    });
    for (name, object) in &damaged {
        let at = usize::try_from(context.draw(object.len() as u64)).expect("small");
        match context.draw(3) {
            0 if !is_stale => store.replace(name, object.slice(..at)),
            1 if !is_stale && alters => {
                let flipped = [&object[..at], &[!object[at]], &object[at + 1..]].concat();
                store.replace(name, Bytes::from(flipped));
            }
            _ => store.remove(name),
        }
    }
    for (name, object) in earlier.iter().filter(|_| is_stale) {
        store.replace(name, object.clone());
    }
    damaged
}

/// Returns the offsets of an object or a page of [`TIERED`].
fn offsets_of(world: &World, name: &str) -> Option<std::ops::Range<i64>> {
    let name = name.strip_prefix(&(partition_directory(world.partition(TIERED)?) + "/"))?;
    let ObjectName::Row(_, end) = ObjectName::parse(name)? else {
        return None;
    };
    Some(name.split('-').nth(1)?.parse().ok()?..end)
}

/// Returns whether the brokers' statuses cover every partition, which they do not during a transfer.
fn is_status_complete(world: &World) -> bool {
    let cluster = world.cluster();
    let running: Vec<_> = cluster
        .members()
        .filter_map(|it| cluster.brokers[it].running())
        .collect();
    let published: u64 = running
        .iter()
        .map(|it| it.archive.status().published_partitions)
        .sum();
    running.iter().all(|it| {
        it.controller
            .read(|it| it.storage().history().archived_partitions)
            <= published
    })
}

async fn scenario(world: World) {
    let (mut client, store, context) = (Client::new(&world), &world.plan.store, &world.context);
    client
        .create(TIERED, 3, &EVICTED[..1 + usize::from(context.one_in(2))])
        .await;
    client
        .create(COMPACTED, 3, &[("cleanup.policy", "compact")])
        .await;
    write(&mut client, 5 + context.draw(20)).await;
    keep_locally(&client, "-2").await;
    let earlier = store.objects();
    write(&mut client, 15 + context.draw(20)).await;
    back_up(&world).await;
    sleep(ms(context.draw(4_000))).await;

    // Only records below this offset can be lost.
    let local = client.look_up(TIERED, EARLIEST_LOCAL).await.0;
    let is_deep = context.one_in(3);
    let mut damaged = inflict(&world, &earlier, is_deep);
    damaged.retain(|name, _| offsets_of(&world, name).is_some_and(|it| it.start < local));
    let verify = OttlaStorageRequest {
        is_deep,
        ..request(storage_action::VERIFY)
    };
    world.cluster().begin();
    if is_deep {
        operate(&world, verify.clone()).await;
    }
    if context.one_in(2) {
        keep_locally(&client, "500").await;
    }
    world
        .until("the faults go on", &|| world.cluster().is_over())
        .await;
    match context.one_in(3) {
        true => sleep(ms(VERIFIED_AFTER_MS)).await,
        false => drop(operate(&world, verify.clone()).await),
    }
    // A new leader must know what its predecessor has found.
    world
        .lead(
            TIERED,
            usize::try_from(context.draw(BROKERS as u64)).expect("small"),
        )
        .await;
    sleep(ms(500)).await;
    let is_known = || is_status_complete(&world) || !problems(&world).is_empty();
    world.until("the status stays unknown", &is_known).await;
    if problems(&world).is_empty() {
        return drop(world.snapshot.replace(Some(store.copy(0))));
    }

    if context.one_in(2) {
        damaged
            .into_iter()
            .for_each(|(name, object)| store.replace(&name, object));
    } else {
        let ranges = damaged.keys().filter_map(|it| offsets_of(&world, it));
        let may_be_lost = ranges.flatten().filter(|it| *it < local).collect();
        world.model().may_be_lost = may_be_lost;
        operate(
            &world,
            OttlaStorageRequest {
                accepts_loss: true,
                ..verify
            },
        )
        .await;
    }
    client.check_complete("last-copy-deleted").await;
    back_up(&world).await;
}

pub fn run(seed: u64, flaw: Option<(Flaw, &'static str)>) -> Outcome {
    let steps = fault_schedule(seed, FaultKind::Kills, usize::from(seed % 2 == 1));
    let plan = Plan {
        flaw,
        cleanup_seconds: 1,
        ..Plan::new(seed, steps)
    };
    check_restore(seed, plan.run(|it| Box::pin(scenario(it))))
}

/// Truncates one object that nothing reads, so that only the background verification can notice.
async fn truncation(world: World) {
    let (mut client, store) = (Client::new(&world), &world.plan.store);
    client.create(TIERED, 3, &EVICTED[..1]).await;
    client
        .create(COMPACTED, 3, &[("cleanup.policy", "compact")])
        .await;
    write(&mut client, 15).await;
    back_up(&world).await;

    let objects = store.objects();
    let rows = objects
        .iter()
        .filter(|(name, _)| offsets_of(&world, name).is_some());
    let (name, object) = rows.max_by_key(|it| it.1.len()).expect("an upload");
    store.replace(name, object.slice(..object.len() / 2));
    world.cluster().begin();
    sleep(ms(VERIFIED_AFTER_MS)).await;
    let is_good = || is_status_complete(&world) && problems(&world).is_empty();
    world.until("the object is not repaired", &is_good).await;
    world.snapshot.replace(Some(store.copy(0)));
}

pub fn run_truncation(seed: u64, flaw: Option<(Flaw, &'static str)>) -> Outcome {
    let plan = Plan {
        flaw,
        cleanup_seconds: 1,
        ..Plan::new(seed, Vec::new())
    };
    check_restore(seed, plan.run(|it| Box::pin(truncation(it))))
}

#[test]
fn the_background_verification_repairs_a_truncated_object() {
    own_process!(seeded);
    crate::seeds(1).for_each(|seed| run_truncation(seed, None).assert_clean(seed));
}

#[test]
fn local_records_are_uploaded_again_and_a_good_status_means_a_complete_restore() {
    own_process!(seeded);
    crate::seeds(2).for_each(|seed| run(seed, None).assert_clean(seed));
}
