//! Finds records in the message formats from before Kafka 0.11, which Ottla cannot store.

use std::collections::BTreeMap;

use ottla_admin_client::links::view::{View, Whom};
use ottla_client::{Client, ClientError, Connection, Pipelining, fetch_request};
use ottla_protocol::batch::MAGIC;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use super::findings::{Check, Findings};
use crate::migrate::inventory::{BrokerConfigs, Inventory};

const MAGIC_AT: usize = 16;
const EARLIEST: i64 = -2;
/// A response has a whole batch, so this bounds the memory for each broker.
const FETCHES_AT_ONCE: usize = 32;

pub(super) fn check_configs(inventory: &Inventory, findings: &mut Findings) {
    // From this protocol on, Kafka ignores the config (KIP-724).
    let ignores = |it: &BrokerConfigs| {
        (it.get("inter.broker.protocol.version")).is_some_and(|it| it.starts_with(['3', '4']))
    };
    if !inventory.brokers.is_empty() && inventory.brokers.iter().all(ignores) {
        return;
    }
    for (name, topic) in &inventory.topics {
        let version = (topic.configs.as_ref()).and_then(|it| it.get("message.format.version"));
        if version.is_some_and(|it| ["0.8", "0.9", "0.10"].iter().any(|old| it.starts_with(old))) {
            let message = "These topics write the message format from before Kafka 0.11, which cannot be mirrored.";
            let fix = "Raise log.message.format.version and the topics' message.format.version, and run the check again.";
            findings
                .blocker(Check::MessageFormat, message, fix)
                .insert(name.clone());
        }
    }
}

/// A partition's leader, topic and index.
type Led<'a> = BTreeMap<i32, Vec<(&'a MetadataResponseTopic, i32)>>;

/// Fetches each partition's first batch. A format is hardly ever lowered, so that is its oldest.
pub(super) async fn check_records(
    client: &mut Client,
    findings: &mut Findings,
) -> Result<(), ClientError> {
    let (view, mut led) = (View::read(client, None, Whom::Any).await?, Led::new());
    for topic in view.topics.values().filter(|it| !it.is_internal) {
        for it in topic.partitions.iter().filter(|it| it.leader_id >= 0) {
            led.entry(it.leader_id)
                .or_default()
                .push((topic, it.partition_index));
        }
    }
    while !led.is_empty() {
        let mut next = Led::new();
        for (leader, all) in &mut led {
            next.insert(
                *leader,
                all.split_off(all.len().saturating_sub(FETCHES_AT_ONCE)),
            );
        }
        led.retain(|_, all| !all.is_empty());
        check_some(client, &next, findings).await;
    }
    Ok(())
}

fn start_in(response: &ListOffsetsResponse) -> Option<i64> {
    let partition = response.topics.first()?.partitions.first()?;
    (!partition.error_code.is_error()).then_some(partition.offset.max(0))
}

async fn check_some(client: &mut Client, led: &Led<'_>, findings: &mut Findings) {
    let how = Pipelining {
        window: FETCHES_AT_ONCE,
        patience: client.timeout(),
    };
    let start = |(topic, partition_index): &(&MetadataResponseTopic, i32)| ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: topic.name.clone().unwrap_or_default(),
            partitions: vec![ListOffsetsPartition {
                partition_index: *partition_index,
                current_leader_epoch: -1,
                timestamp: EARLIEST,
            }],
        }],
        ..Default::default()
    };
    let requests = |leader, _: &Connection| led[&leader].iter().map(start).collect();
    let starts = (client.call_brokers(led.keys().copied().collect(), how, &requests)).await;
    let starts = BTreeMap::from_iter(
        starts
            .into_iter()
            .map(|(leader, it)| (leader, it.unwrap_or_default())),
    );

    // Only the first partition of a request gets a batch that exceeds the limit.
    let requests = |leader, _: &Connection| {
        let fetches =
            led[&leader]
                .iter()
                .zip(&starts[&leader])
                .map(|((topic, partition), listed)| {
                    fetch_request(
                        topic,
                        [(*partition, start_in(listed).unwrap_or(0))].into_iter(),
                        1,
                        1,
                    )
                });
        fetches.collect()
    };
    for (leader, responses) in
        (client.call_brokers(led.keys().copied().collect(), how, &requests)).await
    {
        let mut responses = responses.unwrap_or_default().into_iter();
        for (index, (topic, _)) in led[&leader].iter().enumerate() {
            let has_start = starts[&leader].get(index).and_then(start_in).is_some();
            let data = responses
                .next()
                .and_then(|mut it| it.responses.pop()?.partitions.pop());
            let magic = data.map(|it| {
                let records = it.records.map(|it| it.into_bytes()).unwrap_or_default();
                (
                    it.error_code,
                    records.get(MAGIC_AT).map(|it| it.cast_signed()),
                )
            });
            let items = match magic {
                Some((ErrorCode::NONE, None | Some(MAGIC))) => continue,
                // Retention has just deleted the start.
                Some((ErrorCode::OFFSET_OUT_OF_RANGE, _)) if has_start => continue,
                Some((ErrorCode::NONE, Some(_))) => findings.blocker(
                    Check::MessageFormat,
                    "These topics begin with records in a message format from before Kafka 0.11, which cannot be mirrored.",
                    "Let them expire, delete them with `ottla topic trim`, or copy them to a new topic in Kafka.",
                ),
                Some((ErrorCode::TOPIC_AUTHORIZATION_FAILED, _)) => findings.difference(
                    Check::MessageFormat,
                    "This user may not read these topics, so the format of their oldest records is unknown.",
                    "Run the check as the link's user, which needs Read on them.",
                ),
                _ => findings.unchecked(
                    Check::MessageFormat,
                    "Could not fetch the first records of these topics, so their format is unknown.",
                    "Run the check again.",
                ),
            };
            items.insert(topic.name.as_deref().unwrap_or_default().to_owned());
        }
    }
}
