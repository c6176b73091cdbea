//! An admin client: creates the topics and group configs, watches the start offsets, deletes
//! finished records and reads the dead letters.

use std::rc::Rc;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use ottla_protocol::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup;
use ottla_protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::messages::{
    DeleteRecordsRequest, DescribeShareGroupOffsetsRequest, FetchRequest,
    IncrementalAlterConfigsRequest,
};
use ottla_protocol::record::Record;
use tokio::time::sleep;

use super::history::{Position, header};
use super::{BACKOFF_MAX_MS, DEAD_LETTER_TOPIC, LOCK_MS, PARTITIONS, Queue, Run, TOPIC, ms, now};
use crate::cluster::clients::{ClientContext, pause};
use crate::cluster::schedule::BROKERS;
use crate::sim_broker::SimBroker;
use crate::transactions::connections::{Connections, Target};
use crate::transactions::readers::records;

const GROUP_RESOURCE: i8 = 32;

/// Creates the topic and configures the groups.
pub async fn set_up(run: &Run) {
    let (context, clients) = (&run.context, &run.context.clients);
    // Leadership is spread over the brokers only if all of them are reachable.
    await_brokers(run).await;

    clients.create_topic(&mut context.draw(u64::MAX)).await;
    let connections = Connections::new(context);
    loop {
        if let Some(id) = connections.topic_id(TOPIC).await {
            break run.topic_id.set(id);
        }
        pause().await;
    }

    for queue in &run.queues {
        alter_group(run, queue, group_configs(queue)).await;
    }
}

/// Waits until all brokers are running and reach each other.
pub async fn await_brokers(run: &Run) {
    let reaches_all = |broker: &SimBroker| {
        broker
            .running()
            .is_some_and(|it| it.node.alive().len() == BROKERS - 1)
    };
    while !run.context.clients.cluster.brokers.iter().all(reaches_all) {
        pause().await;
    }
}

pub fn config(name: &str, value: &str) -> AlterableConfig {
    AlterableConfig {
        name: name.into(),
        config_operation: 0,
        value: Some(value.into()),
    }
}

pub async fn alter_group(run: &Run, queue: &Queue, configs: Vec<AlterableConfig>) {
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: queue.name.as_str().into(),
            configs,
        }],
        validate_only: false,
    };
    let coordinator = Target::Group(queue.name.clone());
    Connections::new(&run.context)
        .call(&coordinator, 1, &request, |it| it.responses[0].error_code)
        .await
        .expect("the group configs are valid");
}

pub async fn create_dead_letter_topic(run: &Run) {
    let topic = ClientContext {
        topic: DEAD_LETTER_TOPIC,
        partitions: 1,
        configs: &[("errors.deadletterqueue.group.enable", "true")],
        ..run.context.clients.clone()
    };
    topic.create_topic(&mut run.context.draw(u64::MAX)).await;
}

fn group_configs(queue: &Queue) -> Vec<AlterableConfig> {
    let settings = queue.settings;
    let numbers = [
        ("share.record.lock.duration.ms", LOCK_MS),
        ("share.session.timeout.ms", 3_000),
        ("share.heartbeat.interval.ms", 500),
        ("share.partition.max.record.locks", 100),
        ("share.delivery.count.limit", settings.delivery_limit.into()),
        ("share.retry.backoff.ms", settings.backoff_ms),
        ("share.retry.backoff.max.ms", BACKOFF_MAX_MS),
        ("share.record.ttl.ms", settings.ttl_ms.unwrap_or(-1)),
    ];
    let options = [
        (settings.orders_by_key, "share.ordering", "key"),
        (settings.has_schedule, "share.schedule.enable", "true"),
        (
            settings.reads_committed,
            "share.isolation.level",
            "read_committed",
        ),
        (
            !settings.starts_at_latest,
            "share.auto.offset.reset",
            "earliest",
        ),
        (
            settings.has_dead_letters,
            "errors.deadletterqueue.topic.name",
            DEAD_LETTER_TOPIC,
        ),
    ];
    let numbers = numbers.map(|(name, value)| config(name, &value.to_string()));
    let options = options
        .into_iter()
        .filter(|(is_set, ..)| *is_set)
        .map(|(_, name, value)| config(name, value));
    numbers.into_iter().chain(options).collect()
}

/// Polls the groups' start offsets forever. If `trims` is set, also deletes the records that all
/// groups have finished.
pub async fn watch_offsets(run: Rc<Run>, trims: bool) {
    let mut connections = Connections::new(&run.context);
    loop {
        for queue in &run.queues {
            describe_offsets(&mut connections, queue).await;
        }
        for partition in (0..PARTITIONS).filter(|_| trims) {
            let start = |queue: &Rc<Queue>| queue.history.borrow().start_offset(partition);
            let offset = run.queues.iter().map(start).min().unwrap_or(0);
            delete_records(&mut connections, partition, offset).await;
        }
        sleep(ms(250)).await;
    }
}

async fn describe_offsets(connections: &mut Connections, queue: &Queue) {
    let request = DescribeShareGroupOffsetsRequest {
        groups: vec![DescribeShareGroupOffsetsRequestGroup {
            group_id: queue.name.as_str().into(),
            topics: None,
        }],
    };
    let coordinator = Target::Group(queue.name.clone());
    let response = connections
        .call(&coordinator, 1, &request, |it| it.groups[0].error_code)
        .await
        .expect("the group exists");

    let mut history = queue.history.borrow_mut();
    let partitions = response.groups[0]
        .topics
        .iter()
        .flat_map(|it| &it.partitions);
    for found in partitions.filter(|it| it.error_code == ErrorCode::NONE) {
        let (partition, start) = (found.partition_index, found.start_offset);
        let known = history.start_offset(partition);
        if start < known {
            history.violations.push(format!(
                "queue-start-regress: partition {partition} starts at {start} after {known}"
            ));
        } else if start > known {
            let reports = history.start_offsets.entry(partition).or_default();
            reports.push((start, now()));
        }
    }
}

async fn delete_records(connections: &mut Connections, partition_index: i32, offset: i64) {
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: TOPIC.into(),
            partitions: vec![DeleteRecordsPartition {
                partition_index,
                offset,
            }],
        }],
        timeout_ms: 500,
    };
    let leader = Target::Leader(TOPIC, partition_index);
    connections
        .call(&leader, 1, &request, |it| {
            it.topics[0].partitions[0].error_code
        })
        .await
        .expect("a start offset is within the log");
}

/// Reads a partition from a position on, as an ordinary consumer.
pub async fn fetch(
    connections: &mut Connections,
    topic: &'static str,
    (partition, fetch_offset): Position,
) -> PartitionData {
    let request = FetchRequest {
        topics: vec![FetchTopic {
            topic: topic.into(),
            partitions: vec![FetchPartition {
                partition,
                fetch_offset,
                partition_max_bytes: 1 << 20,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = connections
        .call(&Target::Leader(topic, partition), 11, &request, |it| {
            it.responses[0].partitions[0].error_code
        })
        .await
        .expect("the partition can be read");
    response.responses[0].partitions[0].clone()
}

/// Reads the whole dead-letter topic into the groups' histories.
pub async fn read_dead_letters(run: &Run) {
    let (mut connections, mut fetch_offset) = (Connections::new(&run.context), 0);
    loop {
        let data = fetch(&mut connections, DEAD_LETTER_TOPIC, (0, fetch_offset)).await;
        for (_, letter, _) in records(&data) {
            fetch_offset = letter.offset + 1;
            file_dead_letter(run, letter).expect("a dead letter's headers name its source");
        }
        if fetch_offset >= data.high_watermark {
            return;
        }
    }
}

fn file_dead_letter(run: &Run, letter: Record) -> Option<()> {
    header(&letter, "__dlq.errors.topic").filter(|topic| *topic == TOPIC)?;
    let group = header(&letter, "__dlq.errors.group")?;
    let queue = run.queues.iter().find(|queue| queue.name == group)?;
    let position = (
        header(&letter, "__dlq.errors.partition")?.parse().ok()?,
        header(&letter, "__dlq.errors.offset")?.parse().ok()?,
    );
    let mut history = queue.history.borrow_mut();
    history
        .dead_letters
        .entry(position)
        .or_default()
        .push(letter);
    Some(())
}
