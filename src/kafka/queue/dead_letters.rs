//! Copies failed records to their group's dead-letter topic (KIP-1191). A record is finished only
//! after its dead letter is committed, so a failure in between writes the letter twice.
//! `queue/delivery/settling` decides which records fail.

use std::ops::Range;

use bytes::Bytes;
use ottla_base::ids::{PartitionId, PartitionIndex};
use ottla_base::namespace::{local, namespace_of, qualify};
use ottla_protocol::batch::BATCH_BYTES_MAX;
use ottla_protocol::compression::Compression;
use ottla_protocol::extension::{DEAD_LETTER_HEADER_PREFIX, REDRIVE_HEADER_PREFIX};
use ottla_protocol::record::{BatchBuilder, Header, Record};
use ottla_protocol::value::Text;
use ottla_state::access::{Client, Operation, ResourceType};
use ottla_state::metadata::ClusterMetadata;
use ottla_state::queues::{DeadLetterCause, Outcome};
use ottla_state::topic_config::Durability;

use crate::acquire::ScanOutcome;
use crate::error::QueueError;
use crate::partition::{GroupAccess, PartitionQueues};
use crate::span::{Phase, Span};

/// A batch of dead letters accepts no more records once it has this size.
const BATCH_BYTES: usize = 512 << 10;
/// The number of spans that one batch covers at most.
const SPANS_PER_BATCH: usize = 1_000;
/// The time between two attempts to write blocked dead letters, in milliseconds.
const RETRY_MS: u64 = 1_000;

/// Where a group's dead letters from one partition go.
struct Destination {
    partition: PartitionId,
    topic: String,
    source_topic: String,
    copies_records: bool,
}

/// Writes one batch of a group's pending dead letters, or records why it cannot.
pub(crate) async fn write_dead_letters(partition: &PartitionQueues, name: Text, generation: u64) {
    let outcome = write_batch(partition, &name).await;
    let new_problem =
        partition.with_generation(&name, generation, |GroupAccess { group, now, .. }| {
            group.is_writing_letters = false;
            let before = group.letter_problem.take().map(|(problem, _)| problem);
            match outcome {
                Ok(written) => {
                    for (offsets, outcome) in written {
                        group.delivery.finish_dead(offsets, outcome);
                    }
                    None
                }
                Err(problem) => {
                    group.letter_problem = Some((problem.clone(), now.moment.after(RETRY_MS)));
                    Some(problem).filter(|problem| before.as_ref() != Some(problem))
                }
            }
        });
    if let Some(problem) = new_problem.flatten() {
        tracing::warn!(group = ?name, partition = %partition.id(), ?problem, "dead letters cannot be written; their records wait");
    }
}

/// Returns the finished ranges, each with its outcome unless there is no dead-letter topic.
async fn write_batch(
    partition: &PartitionQueues,
    name: &Text,
) -> Result<Vec<(Range<i64>, Option<Outcome>)>, String> {
    let unreadable = |error: QueueError| format!("the records cannot be read: {}", error.message);
    // After a leader change, the records may be beyond what members have fetched.
    let needs_scan = |it: &GroupAccess<'_>| it.group.delivery.counts().dead == 0;
    let scan = partition.scan(name, needs_scan).await.map_err(unreadable)?;
    let has_scanned = scan == ScanOutcome::Scanned;
    if has_scanned {
        partition.wake_waiter(name);
    }
    let pending = partition.with_group(name, |it| {
        let spans: Vec<Span> = it
            .group
            .delivery
            .dead_spans()
            .take(SPANS_PER_BATCH)
            .collect();
        (spans, it.marks, it.now.wall)
    });
    let Some((spans, marks, now)) = pending.filter(|it| !it.0.is_empty()) else {
        return match has_scanned {
            true => Ok(Vec::new()),
            false if scan == ScanOutcome::Loading => {
                Err("the records are being loaded from the object store".to_owned())
            }
            false => Err("earlier records must be finished first".to_owned()),
        };
    };

    let controller = &partition.environment.controller;
    let find = || controller.read(|metadata| find_destination(partition, metadata, name));
    let mut destination = find()?;
    if destination.is_none() {
        // The previous leader may have known a dead-letter topic that this broker does not know yet.
        if !controller.catch_up().await {
            return Err("the controller is unavailable".to_owned());
        }
        destination = find()?;
    }
    let Some(destination) = destination else {
        return Ok(spans.iter().map(|span| (span.offsets(), None)).collect());
    };

    let (mut builder, mut finished) = (BatchBuilder::new(Compression::None), Vec::new());
    'spans: for span in &spans {
        let decoded = partition
            .cache
            .load(&partition.replica, marks, span.first)
            .await;
        let decoded = decoded.map_err(unreadable)?;
        for offset in span.offsets() {
            if builder.size_bytes() >= BATCH_BYTES {
                break 'spans;
            }
            // A record that compaction has removed needs no letter. An unreadable one gets a letter
            // without contents.
            let record = decoded.as_ref().map_or(Some(None), |decoded| {
                decoded
                    .records(offset..offset + 1)
                    .next()
                    .map(|(_, record)| record)
            });
            let outcome = record
                .as_ref()
                .map_or(Outcome::Compacted, |_| Outcome::DeadLettered);
            finished.push((offset..offset + 1, Some(outcome)));
            if let Some(record) = record {
                let empty = || Record {
                    offset,
                    timestamp: now.0,
                    key: None,
                    value: None,
                    headers: Vec::new(),
                };
                let mut letter =
                    destination.letter(record.unwrap_or_else(empty), name, partition.id(), span);
                let reason = partition.with_stored(name, |it| it.reasons.get(&offset).cloned());
                letter.headers.extend(
                    reason
                        .flatten()
                        .map(|it| origin_header(("reason", it.to_string()))),
                );
                builder.push_record(&letter);
            }
        }
    }

    let topic = &destination.topic;
    if builder.size_bytes() > BATCH_BYTES_MAX as usize {
        return Err(format!(
            "a record is too large to be copied to topic {topic}: set \
             errors.deadletterqueue.copy.record.enable=false until its letter is written"
        ));
    }
    if builder.count() > 0 {
        let appended = partition
            .environment
            .append_dead_letters(destination.partition, builder.build());
        appended
            .await
            .map_err(|code| format!("writing to topic {topic} failed with {}", code.name()))?;
    }
    Ok(finished)
}

/// Returns `None` if the group no longer has a dead-letter topic.
fn find_destination(
    partition: &PartitionQueues,
    metadata: &ClusterMetadata,
    name: &Text,
) -> Result<Option<Destination>, String> {
    let (config, id) = (metadata.queues().config(name), partition.id());
    let Some(topic) = config.dead_letter_topic.clone() else {
        return Ok(None);
    };
    let source = metadata
        .topic_by_id(id.topic)
        .ok_or("the source topic was deleted")?;
    let target = metadata.topic(&qualify(namespace_of(name), &topic)).ok_or_else(|| {
        format!("the dead-letter topic {topic} does not exist: create it with errors.deadletterqueue.group.enable=true")
    })?;

    let controller = &partition.environment.controller;
    let source_config = controller.topic_config(metadata, &source.configs);
    let target_config = controller.topic_config(metadata, &target.configs);
    let unsuitable = if target.id == source.id {
        Some("is the topic that the records come from: choose another one")
    } else if !target_config.accepts_dead_letters {
        Some("needs errors.deadletterqueue.group.enable=true")
    } else if target_config.compact {
        Some("is compacted, which would discard letters: set its cleanup.policy to delete")
    } else if target_config.durability == Durability::PageCache
        && source_config.durability != Durability::PageCache
    {
        Some("could lose letters in a power failure: set its ottla.durability to fsync")
    } else {
        None
    };
    if let Some(why) = unsuitable {
        return Err(format!("the dead-letter topic {topic} {why}"));
    }
    check_owner(metadata, name, local(&source.name), &topic)?;

    let count = i32::try_from(target.partitions.len()).unwrap_or(i32::MAX);
    Ok(Some(Destination {
        partition: PartitionId {
            topic: target.id,
            partition: PartitionIndex(id.partition.0 % count),
        },
        topic,
        source_topic: local(&source.name).to_owned(),
        copies_records: config.copies_records,
    }))
}

/// Checks that the client that set the dead-letter configs could copy the records itself.
fn check_owner(
    metadata: &ClusterMetadata,
    name: &Text,
    source: &str,
    target: &str,
) -> Result<(), String> {
    let access = metadata.access_in(namespace_of(name));
    let owner = metadata
        .queues()
        .settings(name)
        .and_then(|it| it.owner.as_ref());
    let owner = owner.ok_or("the dead-letter configs have no owner: set them again")?;
    if !access.is_enforced || owner.is_super {
        return Ok(());
    }

    let client = Client {
        principal: &owner.principal,
        address: owner.address,
    };
    for (operation, topic) in [(Operation::Read, source), (Operation::Write, target)] {
        if !access
            .acls
            .allows(client, operation, ResourceType::Topic, topic)
        {
            return Err(format!(
                "{} set the dead-letter topic, but lacks {operation} on topic {topic}: grant it, or \
                 set the dead-letter topic again as another user",
                owner.principal
            ));
        }
    }
    Ok(())
}

impl Destination {
    fn letter(&self, mut record: Record, group: &str, source: PartitionId, span: &Span) -> Record {
        if !self.copies_records {
            (record.key, record.value, record.headers) = (None, None, Vec::new());
        }
        // Other groups that read the dead-letter topic would skip the letter.
        record
            .headers
            .retain(|header| !header.key.starts_with(REDRIVE_HEADER_PREFIX.as_bytes()));
        let message = match span.phase {
            Phase::Dead(DeadLetterCause::DeliveryLimit) => "The delivery count limit was reached.",
            Phase::Dead(DeadLetterCause::Expired) => "The record expired.",
            Phase::Dead(DeadLetterCause::InvalidSchedule) => {
                "A schedule header is malformed or more than a year in the future."
            }
            Phase::Dead(DeadLetterCause::Unreadable) => "The record cannot be parsed.",
            _ => "The record was rejected by a member.",
        };
        let origin = [
            ("topic", self.source_topic.clone()),
            ("partition", source.partition.to_string()),
            ("offset", record.offset.to_string()),
            ("group", local(group).to_owned()),
            ("delivery.count", span.deliveries.to_string()),
            ("message", message.to_owned()),
        ];
        record.headers.extend(origin.map(origin_header));
        record
    }
}

fn origin_header((name, value): (&str, String)) -> Header {
    Header {
        key: Bytes::from(format!("{DEAD_LETTER_HEADER_PREFIX}{name}")),
        value: Some(Bytes::from(value)),
    }
}
