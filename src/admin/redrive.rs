//! Copies a share group's dead letters back to the partitions that they came from.
//!
//! The position in the dead-letter topic is committed after each step, as the offsets of a consumer
//! group. A redrive that fails in between sends that step's records twice.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_client::aborted::AbortedBatchFilter;
use ottla_client::{Batches, Client, ClientError, OffsetSpec, fetch_request, group_by_leader};
use ottla_command::connect::Failure;
use ottla_command::host::units::now_ms;
use ottla_protocol::compression::Compression;
use ottla_protocol::extension::{
    DEAD_LETTER_HEADER_PREFIX, DELIVER_AT_HEADER, EXPIRES_AT_HEADER, REDRIVE_GROUP_HEADER,
};
use ottla_protocol::messages::ProduceRequest;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use ottla_protocol::record::{BatchBuilder, Header, Record, read_records};
use ottla_state::group_config::DEAD_LETTER_TOPIC;
use tokio::time::Instant;

use crate::group_offsets::{Partition, commit_permanently, committed};
use crate::queues::{describe_queue, group_configs};

/// The number of bytes of dead letters that one step reads.
const STEP_BYTES: i32 = 512 << 10;
/// A batch accepts no more records once it has this size.
const BATCH_BYTES: usize = 64 << 10;
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// The outcome of a redrive.
#[derive(Clone, Copy, Debug, Default)]
pub struct Redriven {
    /// The number of records that were sent back.
    pub sent: usize,
    /// The number of the group's letters that have no contents, or whose partition it no longer reads.
    pub skipped: usize,
    /// Whether letters remain because the deadline passed.
    pub has_more: bool,
}

struct Redrive<'a> {
    client: &'a mut Client,
    group: &'a str,
    /// The topics that the group reads. Anyone who may write dead letters can name any topic in one,
    /// so no other topic is written.
    sources: BTreeMap<String, MetadataResponseTopic>,
    outcome: Redriven,
}

/// Sends back the letters that exist now and that no earlier redrive has sent.
///
/// # Errors
/// Fails if the group does not exist or has no dead-letter topic, or if a request fails.
pub async fn redrive(
    client: &mut Client,
    group: &str,
    deadline: Option<Instant>,
) -> Result<Redriven, Failure> {
    let mut sources = BTreeMap::new();
    for partition in describe_queue(client, group).await?.partitions {
        if !sources.contains_key(&*partition.topic) {
            sources.insert(
                partition.topic.to_string(),
                client.topic(&partition.topic, false).await?,
            );
        }
    }
    let name = group_configs(client, group)
        .await?
        .remove(DEAD_LETTER_TOPIC)
        .map(|(name, _)| name);
    let name = name.filter(|name| !name.is_empty()).ok_or_else(|| {
        Failure::Usage(format!(
            "the group has no dead-letter topic: its {DEAD_LETTER_TOPIC} is not set"
        ))
    })?;

    client.set_reads_committed(true);
    let topic = client.topic(&name, false).await?;
    let indexes: Vec<i32> = topic
        .partitions
        .iter()
        .map(|it| it.partition_index)
        .collect();
    let starts = client
        .list_offsets(&topic, &indexes, OffsetSpec::Start)
        .await?;
    let ends = client
        .list_offsets(&topic, &indexes, OffsetSpec::End)
        .await?;
    let progress_group = format!("ottla-redrive-{group}");
    let progress = committed(client, &progress_group).await?;

    let mut redrive = Redrive {
        client,
        group,
        sources,
        outcome: Redriven::default(),
    };
    for index in indexes {
        let (partition, end) = ((name.clone(), index), ends[&index].offset);
        let mut offset = starts[&index]
            .offset
            .max(progress.get(&partition).copied().unwrap_or(0));
        if offset < end {
            // A client that cannot commit would send the same records on every attempt.
            commit_permanently(redrive.client, &progress_group, partition.clone(), offset).await?;
        }
        while offset < end {
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Ok(Redriven {
                    has_more: true,
                    ..redrive.outcome
                });
            }
            let (letters, next) = redrive.read(&topic, index, offset, end).await?;
            redrive.send(letters, offset).await?;
            offset = next;
            commit_permanently(redrive.client, &progress_group, partition.clone(), offset).await?;
        }
    }
    Ok(redrive.outcome)
}

impl Redrive<'_> {
    /// Returns some records from `offset` on and below `end`, and the offset after them.
    async fn read(
        &mut self,
        topic: &MetadataResponseTopic,
        index: i32,
        offset: i64,
        end: i64,
    ) -> Result<(Vec<Record>, i64), Failure> {
        let what = format!("reading partition {index} of the dead-letter topic");
        let invalid = |problem: String| Failure::Data {
            what: what.clone(),
            problem,
        };
        let mut request =
            fetch_request(topic, [(index, offset)].into_iter(), STEP_BYTES, STEP_BYTES);
        request.isolation_level = 1;
        let response = self
            .client
            .call_broker(leader(topic, index)?, &request)
            .await?;
        ClientError::check(&what, response.error_code, None)?;
        let data = response
            .responses
            .into_iter()
            .flat_map(|it| it.partitions)
            .next()
            .unwrap_or_default();
        ClientError::check(&what, data.error_code, None)?;

        let mut aborted = AbortedBatchFilter::new(data.aborted_transactions.unwrap_or_default());
        let (mut batches, mut letters) = (
            Batches::new(data.records.unwrap_or_default().into_bytes(), offset),
            Vec::new(),
        );
        for batch in &mut batches {
            let (header, bytes) = batch.map_err(|error| invalid(error.to_string()))?;
            if aborted.should_skip(&header) {
                continue;
            }
            for record in read_records(&bytes, DECOMPRESSED_BYTES_MAX)
                .map_err(|error| invalid(error.to_string()))?
            {
                letters.push(record.map_err(|error| invalid(error.to_string()))?);
            }
        }
        if batches.next_offset() == offset {
            return Err(invalid(format!("no records at offset {offset}; try again")));
        }
        letters.retain(|letter| (offset..end).contains(&letter.offset));

        // The source topic may refuse a large letter. It gets a step of its own, so that another
        // attempt does not send its neighbors again.
        let large = letters.iter().position(|it| size_bytes(it) >= BATCH_BYTES);
        let rest = letters.split_off(large.map_or(letters.len(), |index| index.max(1)));
        let next = rest
            .first()
            .map_or(batches.next_offset().min(end), |it| it.offset);
        Ok((letters, next))
    }

    async fn send(&mut self, letters: Vec<Record>, from: i64) -> Result<(), Failure> {
        let mut batches: BTreeMap<Partition, Vec<BatchBuilder>> = BTreeMap::new();
        for letter in letters
            .into_iter()
            .filter(|it| origin(it, "group") == Some(self.group))
        {
            let Some((partition, record)) = self.restore(letter) else {
                self.outcome.skipped += 1;
                continue;
            };
            let bytes = size_bytes(&record);
            let batches = batches.entry(partition).or_default();
            // The batches are uncompressed, so that other groups recognize them cheaply.
            let mut batch = batches
                .pop_if(|it| it.size_bytes() + bytes < BATCH_BYTES)
                .unwrap_or_else(|| BatchBuilder::new(Compression::None));
            batch.push_record(&record);
            batches.push(batch);
        }

        for ((name, index), batches) in batches {
            for batch in batches {
                let records = usize::try_from(batch.count()).unwrap_or(0);
                self.produce(&name, index, batch.build(), from).await?;
                self.outcome.sent += records;
            }
        }
        Ok(())
    }

    /// Returns the record that a letter was made from, and its partition.
    fn restore(&self, mut letter: Record) -> Option<(Partition, Record)> {
        let (topic, index) = (
            origin(&letter, "topic")?.to_owned(),
            origin(&letter, "partition")?.parse().ok()?,
        );
        leader(self.sources.get(&topic)?, index).ok()?;

        let is_obsolete = |name: &[u8]| {
            name.starts_with(DEAD_LETTER_HEADER_PREFIX.as_bytes())
                || [DELIVER_AT_HEADER, EXPIRES_AT_HEADER, REDRIVE_GROUP_HEADER]
                    .map(str::as_bytes)
                    .contains(&name)
        };
        letter.headers.retain(|header| !is_obsolete(&header.key));
        if letter.key.is_none() && letter.value.is_none() && letter.headers.is_empty() {
            return None;
        }
        letter.headers.push(Header {
            key: REDRIVE_GROUP_HEADER.into(),
            value: Some(self.group.to_owned().into()),
        });
        // With its old timestamp, the record could expire again at once.
        letter.timestamp = now_ms();
        Some(((topic, index), letter))
    }

    async fn produce(
        &mut self,
        name: &str,
        index: i32,
        batch: Bytes,
        from: i64,
    ) -> Result<(), ClientError> {
        let topic = &self.sources[name];
        let partition_data = vec![PartitionProduceData {
            index,
            records: Some(batch.into()),
        }];
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: self
                .client
                .timeout()
                .as_millis()
                .try_into()
                .unwrap_or(i32::MAX),
            topic_data: vec![TopicProduceData {
                name: name.into(),
                topic_id: topic.topic_id,
                partition_data,
            }],
            ..Default::default()
        };
        let response = self
            .client
            .call_broker(leader(topic, index)?, &request)
            .await?;
        let what =
            format!("sending the dead letters from offset {from} back to {name} partition {index}");
        let mut results = response
            .responses
            .iter()
            .flat_map(|it| &it.partition_responses);
        results.try_for_each(|it| {
            ClientError::check(&what, it.error_code, it.error_message.as_deref())
        })
    }
}

/// Returns the size of a record's key, value and headers.
fn size_bytes(record: &Record) -> usize {
    let headers = record
        .headers
        .iter()
        .flat_map(|it| it.value.iter().chain([&it.key]));
    let parts = record.key.iter().chain(&record.value).chain(headers);
    parts.map(Bytes::len).sum()
}

fn leader(topic: &MetadataResponseTopic, index: i32) -> Result<i32, ClientError> {
    Ok(group_by_leader(topic, &[index])?
        .into_keys()
        .next()
        .unwrap_or(-1))
}

/// Returns one of the headers that the broker added to a letter. They follow the record's own.
fn origin<'a>(letter: &'a Record, name: &str) -> Option<&'a str> {
    let name = format!("{DEAD_LETTER_HEADER_PREFIX}{name}");
    let header = letter
        .headers
        .iter()
        .rfind(|it| it.key == name.as_bytes())?;
    std::str::from_utf8(header.value.as_ref()?).ok()
}
