//! The clients of a randomized run. Those that write stop when the fault schedule is over.

use ottla_bucket::names::topic_directory;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use ottla_protocol::messages::delete_topics::DeleteTopicState;
use ottla_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::{DeleteRecordsRequest, DeleteTopicsRequest, OffsetCommitRequest};
use tokio::time::sleep;

use super::clients::{
    Client, EARLIEST, EARLIEST_LOCAL, EVICTED, LATEST, LATEST_TIERED, MAX_TIMESTAMP,
    READ_UNCOMMITTED,
};
use super::model::{COMPACTED, End, TIERED};
use super::world::{Shared, World, ms, now};
use crate::cluster::clients::pause;
use crate::transactions::connections::Target;
use crate::transactions::readers::READ_COMMITTED;

pub const GROUP: &str = "readers";
const DELETED: &str = "deleted";

async fn rest(world: &Shared, max_ms: u64) {
    sleep(ms(max_ms / 4 + world.context.draw(max_ms * 3 / 4))).await;
}

pub async fn produce(world: World) {
    let mut client = Client::new(&world);
    while !world.cluster().is_over() {
        let count = usize::try_from(world.draw_between(1, 4)).expect("small");
        client
            .write(TIERED, "plain", &[200, 20, 400][..count])
            .await;
        rest(&world, 200).await;
    }
}

pub async fn transact(world: World, id: &'static str) {
    let mut client = Client::transactional(&world, id);
    while !world.cluster().is_over() {
        let number = world.model().transactions.len();
        world.model().transactions.push(End::Uncommitted);
        let (key, mut is_open) = (format!("t{number}"), true);
        let batches = if world.context.one_in(3) { 12 } else { 2 };
        for _ in 0..batches {
            is_open = is_open && client.write(TIERED, &key, &[150]).await;
            rest(&world, 200).await;
        }
        if is_open {
            client
                .end_transaction(number, world.context.one_in(2))
                .await;
        }
        rest(&world, 300).await;
    }
    // After a failure, a new epoch aborts the open transaction.
    client.producer().await;
}

/// Writes values and tombstones. The keys change over time, so that older ones keep their values.
pub async fn update_keys(world: World) {
    let (mut client, mut written) = (Client::new(&world), 0);
    while !world.cluster().is_over() {
        let key = format!("k{}", written / 8 + world.context.draw(3));
        let size = if world.context.one_in(4) { 0 } else { 300 };
        client.write(COMPACTED, &key, &[size]).await;
        written += 1;
        rest(&world, 200).await;
    }
}

pub async fn trim(world: World, pause_ms: u64) {
    let mut client = Client::new(&world);
    while !world.cluster().is_over() {
        let offset = client.look_up(TIERED, LATEST).await.0 / 2;
        delete_records(&mut client, offset).await;
        rest(&world, pause_ms).await;
    }
}

pub async fn delete_records(client: &mut Client, offset: i64) {
    client.world.model().trimmed = offset;
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: TIERED.into(),
            partitions: vec![DeleteRecordsPartition {
                partition_index: 0,
                offset,
            }],
        }],
        timeout_ms: 500,
    };
    let leader = Target::Leader(TIERED, 0);
    let call = client.connections.call(&leader, 1, &request, |it| {
        it.topics[0].partitions[0].error_code
    });
    call.await.expect("the offset is within the log");
}

/// Follows the end of the log forever, and commits its position, which is ahead of the archive.
pub async fn follow(world: World) {
    let (mut client, mut position) = (Client::new(&world), 0);
    loop {
        client.poll(TIERED, &mut position, READ_UNCOMMITTED).await;
        world.model().group_offsets.insert(position);
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: -1,
            topics: vec![OffsetCommitRequestTopic {
                name: TIERED.into(),
                partitions: vec![OffsetCommitRequestPartition {
                    committed_offset: position,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let group = Target::Group(GROUP.to_owned());
        let call = client.connections.call(&group, 8, &request, |it| {
            it.topics[0].partitions[0].error_code
        });
        call.await.expect("a group without members takes commits");
        rest(&world, 300).await;
    }
}

/// Seeks to random offsets and times, forever.
pub async fn browse(world: World) {
    let mut client = Client::new(&world);
    loop {
        let offsets = client.offsets(TIERED).await;
        let mut position = world.draw_between(offsets.start, offsets.end);
        let isolation = [READ_UNCOMMITTED, READ_COMMITTED][usize::from(world.context.one_in(2))];
        for _ in 0..3 {
            client.poll(TIERED, &mut position, isolation).await;
        }
        if world.context.one_in(2) {
            check_lookups(&mut client).await;
        }
        rest(&world, 300).await;
    }
}

/// Checks lookups against the records that were in the log both before and after them.
pub async fn check_lookups(client: &mut Client) {
    let (world, before) = (client.world.clone(), client.offsets(TIERED).await);
    let chosen = world.draw_between(0, before.end);
    let known = (world.model().entries.get(&(TIERED, chosen))).map(|it| it.timestamp);
    let time = known.unwrap_or_else(now) + world.draw_between(0, 2);
    let (offset, timestamp) = client.look_up(TIERED, time).await;
    let (_, newest) = client.look_up(TIERED, MAX_TIMESTAMP).await;
    let (local, _) = client.look_up(TIERED, EARLIEST_LOCAL).await;
    let (tiered, _) = client.look_up(TIERED, LATEST_TIERED).await;
    let (start, _) = client.look_up(TIERED, EARLIEST).await;
    let (end, _) = client.look_up(TIERED, LATEST).await;

    let (is_found, is_newest) = {
        let model = world.model();
        let records = model.records(TIERED, start..before.end);
        let first = records.iter().find(|(_, it)| it.timestamp >= time);
        let entry = model.entries.get(&(TIERED, offset));
        let fits = offset >= before.start
            && timestamp >= time
            && entry.is_none_or(|it| it.timestamp == timestamp);
        (
            first.map_or(fits || offset == -1, |(first, _)| fits && offset <= *first),
            records.iter().all(|(_, it)| it.timestamp <= newest),
        )
    };
    let is_covered = (before.start..=start.max(tiered + 1)).contains(&local) && tiered < end;
    let found = format!("{offset} at {timestamp} for {time} in {before:?}");
    world.check(is_found, &format!("wrong-lookup: {found}"));
    world.check(is_newest, &format!("wrong-lookup: {newest} as the newest"));
    let tiers = format!("local from {local}, tiered to {tiered}, in {start}..{end}");
    world.check(is_covered, &format!("wrong-lookup: {tiers}"));
}

/// Creates a topic, and deletes it while it has objects. Returns their directory, and the number of
/// changes to the store until the deletion.
pub async fn create_and_delete(world: &World) -> (String, usize) {
    let (mut client, store) = (Client::new(world), &world.plan.store);
    client.create(DELETED, 3, EVICTED).await;
    for _ in 0..world.draw_between(20, 50) {
        client.write(DELETED, "plain", &[400]).await;
        rest(world, 200).await;
    }
    let topic_id = world.partition(DELETED).expect("it was created").topic;
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicState {
            name: None,
            topic_id,
        }],
        timeout_ms: 500,
        ..Default::default()
    };
    loop {
        let response = client.connections.ask_any(6, &request).await;
        let code = response.map(|it| it.responses[0].error_code);
        if let Some(ErrorCode::NONE | ErrorCode::UNKNOWN_TOPIC_ID) = code {
            return (topic_directory(topic_id), store.history(0).len());
        }
        pause().await;
    }
}
