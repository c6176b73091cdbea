//! Writes a request's records with an idempotent producer, and reports which of them are durable.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_admin_client::serdes::RecordParts;
use ottla_client::partitioner::Partitioner;
use ottla_client::sender::{AckedRecords, Sender};
use ottla_client::{Client, ClientError};
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record::NewRecord;
use tokio::time::Instant;

use crate::error::{ApiError, ApiResult, TOO_LARGE};
use crate::pool::{Lease, Pooled};
use crate::request::{BodyMemory, Request, check_topic};
use crate::topics;

/// The maximum number of records in one request.
pub(crate) const RECORDS_MAX: usize = 100_000;
/// The maximum size of a request's records, after encoding.
const RECORD_BYTES_MAX: usize = 32 << 20;
/// The size of a batch, which is below the default of `max.message.bytes`.
const BATCH_BYTES: usize = 900 << 10;
/// How long a producer is used before a new one looks for added partitions.
const PRODUCER_TTL: Duration = Duration::from_secs(300);
const ACKS_ALL: i16 = -1;
/// How long a write may wait for a quota before it begins. Callers would give up on a longer wait.
const THROTTLE_WAIT_MAX: Duration = Duration::from_secs(5);

pub(crate) type Headers = Arc<[(String, Option<Bytes>)]>;

#[derive(Clone, Debug, Default)]
pub(crate) struct OutgoingRecord {
    pub(crate) partition: Option<i32>,
    pub(crate) timestamp: Option<i64>,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Option<Headers>,
}

impl OutgoingRecord {
    pub(crate) fn parts(&self) -> RecordParts {
        let headers = self.headers.as_deref().unwrap_or_default();
        let header = |name: &str| headers.iter().rfind(|it| it.0 == name)?.1.as_deref();
        RecordParts::new([self.key.as_deref(), self.value.as_deref()], header)
    }

    /// Returns an upper bound on the record's size in a batch.
    pub(crate) fn size_bytes(&self) -> usize {
        let size = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter().flat_map(|it| it.iter());
        32 + size(&self.key)
            + size(&self.value)
            + headers
                .map(|it| 10 + it.0.len() + size(&it.1))
                .sum::<usize>()
    }
}

/// The records of a request, within the limits on their number and size.
pub(crate) struct OutgoingRecords {
    records: Vec<OutgoingRecord>,
    bytes: usize,
    /// The size of the request's body, which is counted already.
    body_bytes: usize,
    memory: BodyMemory,
}

impl OutgoingRecords {
    pub(crate) fn new(request: &Request) -> Self {
        Self {
            records: Vec::new(),
            bytes: 0,
            body_bytes: request.body.len(),
            memory: BodyMemory::new(&request.limits),
        }
    }

    pub(crate) fn push(&mut self, record: OutgoingRecord) -> ApiResult<()> {
        self.bytes += record.size_bytes();
        if self.records.len() == RECORDS_MAX || self.bytes > RECORD_BYTES_MAX {
            let why = format!(
                "A request may have {RECORDS_MAX} records, with {RECORD_BYTES_MAX} bytes after encoding. Nothing was written."
            );
            return Err(ApiError::new(TOO_LARGE, why));
        }
        self.memory
            .grow_to(self.bytes.saturating_sub(self.body_bytes))?;
        self.records.push(record);
        Ok(())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &OutgoingRecord> {
        self.records.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }
}

/// Records that are durable at consecutive offsets.
pub(crate) struct WrittenBatch {
    pub(crate) partition: i32,
    /// The offset of the first record, if the leader reported it.
    pub(crate) offset: Option<i64>,
    /// The records' positions in the request.
    pub(crate) indexes: Vec<usize>,
    /// Whether the broker replaced their timestamps.
    pub(crate) has_append_time: bool,
}

struct Producer {
    sender: Sender,
    partitioner: Partitioner,
    expires: Instant,
}

impl Pooled for Producer {}

async fn open(mut client: Client, name: &str, may_create: bool) -> ApiResult<Producer> {
    let topic = client
        .topic_with_leaders(name, may_create, Some(&[]))
        .await
        .map_err(|error| match error.code() {
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => topics::not_found(name),
            _ => error.into(),
        })?;
    let mut partitioner = Partitioner::new(&topic, None)?;
    (0..rand::random_range(0..topic.partitions.len().max(1))).for_each(|_| partitioner.advance());
    let mut sender = Sender::new(client, topic, ACKS_ALL);
    sender.become_idempotent().await?;
    Ok(Producer {
        sender,
        partitioner,
        expires: Instant::now() + PRODUCER_TTL,
    })
}

/// Writes the records. Returns the batches that are durable, and an error unless those are all.
pub(crate) async fn write(
    request: &Request,
    topic: &str,
    may_create: bool,
    records: &OutgoingRecords,
) -> (Vec<WrittenBatch>, ApiResult<()>) {
    let mut writer = Writer {
        records: &records.records,
        now: request.context.clock.now().0,
        batch_bytes: BATCH_BYTES,
        pending: BTreeMap::new(),
        written: Vec::new(),
    };
    let outcome = writer.run(request, topic, may_create).await;
    (writer.written, outcome)
}

struct Writer<'a> {
    records: &'a [OutgoingRecord],
    now: i64,
    batch_bytes: usize,
    /// The positions of the records that are not durable yet, by partition.
    pending: BTreeMap<i32, VecDeque<usize>>,
    written: Vec<WrittenBatch>,
}

impl Writer<'_> {
    async fn run(&mut self, request: &Request, topic: &str, may_create: bool) -> ApiResult<()> {
        check_topic(topic)?;
        loop {
            let began = Instant::now();
            let open = |client| open(client, topic, may_create);
            let mut producer: Lease<Producer> = request
                .pool
                .lease(request.caller.as_ref(), topic, open)
                .await?;
            if producer.expires <= began {
                continue;
            }
            let is_reused = producer.expires < began + PRODUCER_TTL;
            let error = match self.send_all(&mut producer, topic).await {
                Ok(outcome) => {
                    producer.give_back();
                    return outcome;
                }
                Err(error) => error,
            };

            // The batch that failed with these errors was not appended. A producer that was kept may
            // predate a new partition, or the deletion and re-creation of its topic.
            let is_outdated = matches!(error, ClientError::NoPartition { .. })
                || matches!(
                    error.code(),
                    Some(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER | ErrorCode::UNKNOWN_PRODUCER_ID)
                );
            match error.code() {
                // Another producer would write a batch again that may have been appended.
                _ if producer.sender.had_retriable_error()
                    && !matches!(error, ClientError::NoPartition { .. }) =>
                {
                    return Err(error.into());
                }
                Some(ErrorCode::MESSAGE_TOO_LARGE)
                    if self.batch_bytes > 0 && self.has_several_pending() =>
                {
                    self.batch_bytes /= 8
                }
                _ if is_outdated && is_reused => {}
                _ => return Err(error.into()),
            }
        }
    }

    fn has_several_pending(&self) -> bool {
        self.pending.values().any(|it| it.len() > 1)
    }

    /// The inner error is a refusal, after which the producer is still usable.
    async fn send_all(
        &mut self,
        producer: &mut Producer,
        topic: &str,
    ) -> Result<ApiResult<()>, ClientError> {
        if self.written.is_empty() {
            self.assign_partitions(&mut producer.partitioner, topic)?;
            let partitions: Vec<i32> = self.pending.keys().copied().collect();
            let wait = producer.sender.throttle_time(&partitions).await;
            if wait > THROTTLE_WAIT_MAX {
                return Ok(Err(ApiError::throttled(wait)));
            }
        }
        while !self.pending.is_empty() {
            self.send_round(&mut producer.sender).await?;
        }
        Ok(Ok(()))
    }

    /// The records without a key all go to one partition, so that they keep their order.
    fn assign_partitions(
        &mut self,
        partitioner: &mut Partitioner,
        topic: &str,
    ) -> Result<(), ClientError> {
        self.pending.clear();
        partitioner.advance();
        for (index, record) in self.records.iter().enumerate() {
            let partition = match record.partition {
                Some(partition) => partitioner.check(topic, partition).map(|()| partition)?,
                None => partitioner.partition(record.key.as_deref()),
            };
            self.pending.entry(partition).or_default().push_back(index);
        }
        Ok(())
    }

    /// Sends one batch to each partition that has pending records.
    async fn send_round(&mut self, sender: &mut Sender) -> Result<(), ClientError> {
        let acked = |sender: &Sender, partition| {
            sender
                .written()
                .get(&partition)
                .copied()
                .unwrap_or_default()
        };
        let (mut batches, mut sent) = (BTreeMap::new(), Vec::<(i32, usize, AckedRecords)>::new());
        for (partition, indexes) in &self.pending {
            let (mut batch, mut count) = (sender.batch(*partition, Compression::None), 0);
            for record in indexes.iter().map(|index| &self.records[*index]) {
                if count > 0 && batch.size_bytes() + record.size_bytes() > self.batch_bytes {
                    break;
                }
                let headers = record.headers.iter().flat_map(|it| it.iter());
                batch.push(&NewRecord {
                    timestamp: record.timestamp.unwrap_or(self.now),
                    key: record.key.as_deref(),
                    value: record.value.as_deref(),
                    headers: &headers
                        .map(|it| (it.0.as_str(), it.1.as_deref()))
                        .collect::<Vec<_>>(),
                });
                count += 1;
            }
            batches.insert(*partition, batch);
            sent.push((*partition, count, acked(sender, *partition)));
        }

        let outcome = sender.send(batches).await;
        for (partition, count, before) in sent {
            let after = acked(sender, partition);
            if let Some(indexes) = self
                .pending
                .get_mut(&partition)
                .filter(|_| after.records > before.records)
            {
                let last = after
                    .last_offset
                    .filter(|_| after.last_offset != before.last_offset);
                let offset = last.map(|last| last + 1 - (after.records - before.records));
                self.written.push(WrittenBatch {
                    partition,
                    offset,
                    indexes: indexes.drain(..count).collect(),
                    has_append_time: sender.has_append_time(),
                });
            }
        }
        self.pending.retain(|_, indexes| !indexes.is_empty());
        outcome
    }
}
