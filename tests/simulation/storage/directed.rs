//! Scripted runs for situations that random faults reach rarely or never.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use ottla_bucket::memory::{Faults, MemoryStore, Outage};
use ottla_bucket::names::partition_directory;
use ottla_log::disk::{Disk, Open};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::messages::share_fetch::{FetchPartition, FetchTopic};
use ottla_protocol::messages::{
    IncrementalAlterConfigsRequest, ShareFetchRequest, ShareGroupHeartbeatRequest,
};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::clients::{ARCHIVED, Client, Configs, EARLIEST_LOCAL, EVICTED, READ_UNCOMMITTED};
use super::model::TIERED;
use super::monitor;
use super::random::check_uploads;
use super::world::{Plan, Script, World, broker_id, ms};
use crate::cluster::clients::pause;
use crate::cluster::replicas;
use crate::cluster::schedule::{BROKERS, Fault, Step};
use crate::transactions::connections::Target;

const RECORDS: usize = 40;
const VALUE_BYTES: usize = 2_000;
pub const TOPIC_RESOURCE: i8 = 2;
const GROUP_RESOURCE: i8 = 32;

fn check(fault: Option<Fault>, script: Script) {
    let step = |fault| Step::new(vec![(Duration::ZERO, fault)], ms(500), ms(500)).waits();
    for seed in crate::seeds(1) {
        let plan = Plan::new(seed, fault.clone().map(step).into_iter().collect());
        plan.run(script).assert_clean(seed);
    }
}

async fn write(client: &mut Client, records: usize) {
    for _ in 0..records {
        client.write(TIERED, "plain", &[VALUE_BYTES]).await;
        pause().await;
    }
}

/// Starts the monitor, fills the topic, and waits until all of it is uploaded.
async fn fill(world: &World, replicas: i16, configs: Configs<'_>) -> (Client, JoinSet<()>) {
    let (mut client, mut tasks) = (Client::new(world), JoinSet::new());
    tasks.spawn_local(monitor::watch(world.clone()));
    client.create(TIERED, replicas, configs).await;
    world.cluster().begin();
    write(&mut client, RECORDS).await;
    let end = client.offsets(TIERED).await.end;
    let tiered_end = || world.leader(TIERED).and_then(|(_, it)| it.tiered_end());
    let is_uploaded = || tiered_end().is_some_and(|it| it.0 == end);
    world.until("upload-stuck: the topic", &is_uploaded).await;
    if configs == EVICTED {
        check_uploads(&mut client).await;
    }
    (client, tasks)
}

fn objects(world: &World) -> Vec<String> {
    let id = world.partition(TIERED).expect("it was created");
    world.plan.store.names(&partition_directory(id))
}

pub async fn alter(client: &Client, resource_type: i8, name: &str, configs: Configs<'_>) {
    let set = |(name, value): &(&str, &str)| AlterableConfig {
        name: (*name).into(),
        config_operation: 0,
        value: Some((*value).into()),
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type,
            resource_name: name.into(),
            configs: configs.iter().map(set).collect(),
        }],
        validate_only: false,
    };
    let mut connections = Client::new(&client.world).connections;
    // Any broker takes a topic's configs.
    let target = Target::Group(name.to_owned());
    let call = connections.call(&target, 1, &request, |it| it.responses[0].error_code);
    call.await.expect("the configs are valid");
}

async fn replace_a_replica(world: World) {
    let (mut client, _monitor) = fill(&world, 3, EVICTED).await;
    sleep(ms(3_000)).await;
    // Nothing is uploaded or evicted from here on, so the replica keeps all that it copies.
    world.plan.store.set_faults(Faults {
        outage: Some(Outage::Refusing),
        ..Faults::default()
    });
    write(&mut client, 3).await;
    world.context.next_step().await;
    let is_rebuilt =
        || world.replica(TIERED, 0).is_some() && replicas::compare(world.cluster()).is_ok();
    let violation = "availability-gap: the replica is not rebuilt without the store";
    world.until(violation, &is_rebuilt).await;
    let bytes = world.replica(TIERED, 0).map(|it| it.log().size_bytes());
    let is_tail = bytes < Some((RECORDS * VALUE_BYTES / 2) as u64);
    world.check(is_tail, &format!("history-copied: {bytes:?} bytes"));

    world.plan.store.heal();
    world.lead(TIERED, 0).await;
    assert_eq!(client.check_tiered().await.len(), RECORDS + 3, "lost-write");
}

#[test]
fn a_replaced_replica_copies_only_the_tail_and_serves_everything() {
    own_process!(seeded);
    check(Some(Fault::Wipe(0)), |it| Box::pin(replace_a_replica(it)));
}

async fn lose_a_follower(world: World) {
    let (mut client, _monitor) = fill(&world, 3, EVICTED).await;
    world.lead(TIERED, 1).await;
    let is_offline = || world.cluster().brokers[0].running().is_none();
    let write_meanwhile = async {
        world.until("the follower still runs", &is_offline).await;
        // The leader backs off once it considers the broker down.
        write(&mut client, RECORDS).await;
        sleep(ms(3_000)).await;
        write(&mut client, RECORDS).await;
        sleep(ms(8_000)).await;
        assert!(is_offline(), "the step is too short");
        world.leader(TIERED).map(|(_, it)| it.log().size_bytes())
    };
    let ((), bytes) = tokio::join!(world.context.next_step(), write_meanwhile);
    let is_tail = bytes.is_some_and(|it| it < (RECORDS * VALUE_BYTES / 2) as u64);
    let violation = format!("retention-stuck: the leader has {bytes:?} bytes");
    world.check(is_tail, &violation);
    assert_eq!(client.check_tiered().await.len(), 3 * RECORDS, "lost-write");
}

#[test]
fn a_leader_deletes_local_files_while_a_follower_is_offline() {
    own_process!(seeded);
    for seed in crate::seeds(1) {
        let kill = vec![(Duration::ZERO, Fault::Kill(vec![0]))];
        let plan = Plan::new(seed, vec![Step::new(kill, ms(30_000), ms(500)).waits()]);
        let outcome = plan.run(|it| Box::pin(lose_a_follower(it)));
        outcome.assert_clean(seed);
    }
}

async fn flip_a_bit(world: World) {
    let (mut client, _monitor) = fill(&world, 1, ARCHIVED).await;
    let (broker, replica) = world.leader(TIERED).expect("it was written to");
    let (disk, topic) = (world.cluster().brokers[broker].disk(), replica.id().topic);
    let in_a_value = |path: String| {
        let file = disk.open(&path, Open::ReadOnly).ok()?;
        let is_meant = path.contains(&topic.to_string()) && file.len().ok()? > 2_000;
        is_meant.then_some(path)
    };
    let path = replicas::log_files(&disk).into_iter().find_map(in_a_value);
    let path = path.expect("a segment has a record");
    disk.flip_bit(&path, 1_500, 3).expect("the file exists");
    disk.set_cold(&path).expect("the file exists");
    assert_eq!(client.check_tiered().await.len(), RECORDS, "lost-write");

    // The file itself is repaired.
    world.plan.store.set_faults(Faults {
        outage: Some(Outage::Refusing),
        ..Faults::default()
    });
    assert_eq!(client.check_tiered().await.len(), RECORDS, "lost-write");
}

#[test]
fn a_flipped_bit_in_the_only_replica_is_repaired_from_the_store() {
    own_process!(seeded);
    check(None, |it| Box::pin(flip_a_bit(it)));
}

async fn switch_off(world: World) {
    let (mut client, _monitor) = fill(&world, 3, EVICTED).await;
    world.expects_archives.set(false);
    let local = client.look_up(TIERED, EARLIEST_LOCAL).await.0;
    let configs = [
        ("remote.storage.enable", "false"),
        ("remote.log.delete.on.disable", "true"),
    ];
    alter(&client, TOPIC_RESOURCE, TIERED, &configs).await;
    let violation = "orphan-object: the archive outlives tiering";
    world.until(violation, &|| objects(&world).is_empty()).await;

    let start = client.offsets(TIERED).await.start;
    assert!(start >= local, "archive-hole: {start} is below {local}");
    write(&mut client, RECORDS).await;
    assert!(client.check_tiered().await.len() >= RECORDS, "lost-write");
    assert_eq!(client.offsets(TIERED).await.start, start);
    assert_eq!(objects(&world), Vec::<String>::new());
}

#[test]
fn switching_tiering_off_deletes_the_archive_and_keeps_the_local_records() {
    own_process!(seeded);
    check(None, |it| Box::pin(switch_off(it)));
}

async fn share(world: World) {
    let (mut client, _monitor) = fill(&world, 3, EVICTED).await;
    let configs = [("share.auto.offset.reset", "earliest")];
    alter(&client, GROUP_RESOURCE, "workers", &configs).await;
    let mut heartbeat = ShareGroupHeartbeatRequest {
        group_id: "workers".into(),
        member_id: "worker".into(),
        subscribed_topic_names: Some(vec![TIERED.into()]),
        ..Default::default()
    };
    let (group, leader) = (Target::Group("workers".into()), Target::Leader(TIERED, 0));
    loop {
        let call = client
            .connections
            .call(&group, 1, &heartbeat, |it| it.error_code);
        let response = call.await.expect("the member joins");
        if response
            .assignment
            .is_some_and(|it| !it.topic_partitions.is_empty())
        {
            break;
        }
        heartbeat.member_epoch = response.member_epoch;
        pause().await;
    }

    let mut request = ShareFetchRequest {
        group_id: Some("workers".into()),
        member_id: Some("worker".into()),
        max_wait_ms: 300,
        min_bytes: 1,
        max_bytes: 1 << 20,
        max_records: 10,
        batch_size: 10,
        topics: vec![FetchTopic {
            topic_id: world.partition(TIERED).expect("it was created").topic,
            partitions: vec![FetchPartition::default()],
        }],
        ..Default::default()
    };
    let mut acquired = Vec::new();
    while acquired.len() < RECORDS {
        let call = client
            .connections
            .call(&leader, 1, &request, |it| it.error_code);
        let response = call.await.expect("the session stays open");
        for data in response.responses.iter().flat_map(|it| &it.partitions) {
            let ranges = data.acquired_records.iter();
            acquired.extend(ranges.flat_map(|it| it.first_offset..=it.last_offset));
        }
        request.share_session_epoch += 1;
        pause().await;
    }
    let wanted: Vec<i64> = (0..).take(RECORDS).collect();
    assert_eq!(acquired, wanted, "record-dropped");
}

#[test]
fn a_share_group_reads_from_the_store() {
    own_process!(seeded);
    check(None, |it| Box::pin(share(it)));
}

async fn damage(world: World, alters: bool) {
    let (mut client, _monitor) = fill(&world, 3, EVICTED).await;
    sleep(ms(12_000)).await;
    world.expects_archives.set(false);
    let (store, name) = (&world.plan.store, objects(&world).remove(0));
    let object = store.object(&name).expect("it is listed");
    match alters {
        true => store.replace(&name, object.iter().map(|it| !it).collect::<Bytes>()),
        false => store.remove(&name),
    }
    let before = objects(&world);
    loop {
        let data = client.fetch(TIERED, 0, READ_UNCOMMITTED).await;
        if data.error_code.is_error() {
            break assert_eq!(data.error_code, ErrorCode::CORRUPT_MESSAGE);
        }
        let bytes = data.records.map(|it| it.into_bytes()).unwrap_or_default();
        assert!(bytes.is_empty(), "corrupt-served");
    }
    sleep(ms(5_000)).await;
    assert_eq!(objects(&world), before, "archive-hole");

    store.replace(&name, object);
    assert_eq!(client.check_tiered().await.len(), RECORDS, "lost-write");
}

#[test]
fn a_missing_or_altered_object_is_reported_as_corrupt_and_nothing_is_deleted() {
    own_process!(seeded);
    check(None, |it| Box::pin(damage(it, false)));
    check(None, |it| Box::pin(damage(it, true)));
}

async fn use_a_wrong_prefix(world: World) {
    let (mut client, _monitor) = fill(&world, 3, EVICTED).await;
    let wrong = MemoryStore::new(0);
    world.cluster().brokers[0].set_store(wrong.handle(broker_id(0)));
    world.context.next_step().await;
    // The monitor checks that all records stay in the right store or in local files.
    for _ in 0..RECORDS {
        world.lead(TIERED, 0).await;
        write(&mut client, 1).await;
    }
    sleep(ms(3_000)).await;
    assert_eq!(wrong.names(""), Vec::<String>::new(), "foreign-write");

    world.lead(TIERED, 1).await;
    check_uploads(&mut client).await;
    assert_eq!(client.check_tiered().await.len(), 2 * RECORDS, "lost-write");
}

#[test]
fn a_broker_with_a_wrong_prefix_writes_nothing_and_deletes_no_local_records() {
    own_process!(seeded);
    check(Some(Fault::Restart(0)), |it| {
        Box::pin(use_a_wrong_prefix(it))
    });
}

async fn idle(world: World) {
    let (mut client, _monitor) = fill(&world, 3, EVICTED).await;
    // A new leader verifies the archive at a random time, or else soon after its first upload.
    let is_preferred = || {
        world.leader(TIERED).is_some_and(|(broker, replica)| {
            let running = world.cluster().brokers[broker].running();
            let preferred = running.expect("it leads").controller.read(|it| {
                let first = it.replicas(replica.id())?.first()?;
                Some(first.broker)
            });
            preferred == Some(broker_id(broker))
        })
    };
    world.until("leader-not-returned", &is_preferred).await;
    write(&mut client, 1).await;
    check_uploads(&mut client).await;

    sleep(ms(16_000)).await;
    let requests = world.plan.store.requests();
    for _ in 0..150 {
        let rests = |it| {
            world
                .replica(TIERED, it)
                .is_some_and(|it| it.group().is_hibernating())
        };
        assert!((0..BROKERS).all(rests), "needless-wake");
        sleep(ms(100)).await;
    }
    assert_eq!(world.plan.store.requests(), requests, "needless-request");
}

#[test]
fn idle_archived_partitions_hibernate_and_send_no_requests() {
    own_process!(seeded);
    check(None, |it| Box::pin(idle(it)));
}

pub async fn hang(world: World) {
    let (mut client, _monitor) = fill(&world, 3, EVICTED).await;
    world.plan.store.set_faults(Faults {
        outage: Some(Outage::Hanging),
        ..Faults::default()
    });
    let (mut cold, mut hot) = (0, client.offsets(TIERED).await.end);
    for _ in 0..10 {
        write(&mut client, 1).await;
        let polls = async {
            client.poll(TIERED, &mut cold, READ_UNCOMMITTED).await;
            client.poll(TIERED, &mut hot, READ_UNCOMMITTED).await.len()
        };
        if timeout(ms(1_000), polls).await != Ok(1) {
            return world.violated("reader-stalled: a fetch waits for the store".to_owned());
        }
    }
    assert_eq!(cold, 0, "the first record is only in the store");
    world.plan.store.heal();
    assert_eq!(
        client.check_tiered().await.len(),
        RECORDS + 10,
        "lost-write"
    );
}

#[test]
fn an_outage_stalls_no_local_reader_and_resets_no_consumer() {
    own_process!(seeded);
    check(None, |it| Box::pin(hang(it)));
}

pub async fn retain_bytes(world: World) {
    world.expects_archives.set(false);
    let limit = (RECORDS * VALUE_BYTES).to_string();
    let configs = [ARCHIVED[0], ("retention.bytes", limit.as_str())];
    let (mut client, _monitor) = fill(&world, 3, &configs).await;
    write(&mut client, RECORDS).await;
    sleep(ms(3_000)).await;
    // Headers and commands count too, but take less than a quarter.
    let kept = client.check_tiered().await.len();
    let violation = format!("retention-too-eager: {kept} records are left");
    world.check(kept >= RECORDS * 3 / 4, &violation);
    let violation = format!("retention-stuck: {kept} records are left");
    world.check(kept <= RECORDS * 3 / 2, &violation);
}

#[test]
fn retention_by_size_counts_each_byte_once() {
    own_process!(seeded);
    check(None, |it| Box::pin(retain_bytes(it)));
}

async fn depose_during_search(world: World) {
    let (mut client, _monitor) = fill(&world, 3, EVICTED).await;
    // Otherwise the held listing would usually be that of an eviction.
    alter(
        &client,
        TOPIC_RESOURCE,
        TIERED,
        &[("local.retention.ms", "-2")],
    )
    .await;
    world.gate.is_armed.store(true, Relaxed);
    while !world.gate.is_holding.load(Relaxed) {
        write(&mut client, 1).await;
    }
    let (leader, _) = world.leader(TIERED).expect("it searches");
    world.lead(TIERED, (leader + 1) % BROKERS).await;
    write(&mut client, 10).await;
    check_uploads(&mut client).await;
    world.gate.is_holding.store(false, Relaxed);
    sleep(ms(1_000)).await;
    client.check_tiered().await;
}

#[test]
fn a_deposed_leader_deletes_no_object_of_its_successor() {
    own_process!(seeded);
    check(None, |it| Box::pin(depose_during_search(it)));
}
