//! Sends batches to the partition leaders, and retries until they are acknowledged or the timeout
//! expires.
//!
//! Only one batch per partition is in flight at a time, so retries cannot reorder batches.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_net::BoxFuture;
use ottla_protocol::batch::{Attributes, advance_sequence};
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::messages::produce::{
    PartitionProduceData, PartitionProduceResponse, TopicProduceData,
};
use ottla_protocol::messages::{InitProducerIdRequest, ProduceRequest};
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer, Record};
use ottla_protocol::value::Records;
use tokio::time::{Duration, Instant, sleep};

use crate::{Client, ClientError, RETRY_PAUSE, TransactionManager, group_by_leader};

/// A record batch that is being built for one partition.
#[derive(Debug)]
pub struct Batch(BatchBuilder);

impl Batch {
    /// Appends a new record.
    pub fn push(&mut self, record: &NewRecord<'_>) {
        self.0.push(record);
    }

    /// Appends a copy of an existing record.
    pub fn push_record(&mut self, record: &Record) {
        self.0.push_record(record);
    }

    /// Returns the current size of the batch in bytes.
    pub fn size_bytes(&self) -> usize {
        self.0.size_bytes()
    }
}

/// The count and offset range of the records acknowledged for one partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct AckedRecords {
    /// The number of acknowledged records.
    pub records: i64,
    /// The offset of the first record, or `None` if the broker did not report it, as with `acks=0`.
    pub first_offset: Option<i64>,
    /// The offset of the last record, or `None` if the broker did not report it.
    pub last_offset: Option<i64>,
}

#[derive(Clone, Debug)]
struct EncodedBatch {
    bytes: Bytes,
    records: i64,
}

/// Produces record batches to the partitions of one topic.
#[derive(Debug)]
pub struct Sender {
    client: Client,
    topic: MetadataResponseTopic,
    name: String,
    acks: i16,
    producer: Option<(i64, i16)>,
    transactor: Option<TransactionManager>,
    sequences: BTreeMap<i32, i32>,
    written: BTreeMap<i32, AckedRecords>,
    has_retried: bool,
    has_append_time: bool,
}

impl Sender {
    /// Creates a sender that is initially neither idempotent nor transactional.
    pub fn new(client: Client, topic: MetadataResponseTopic, acks: i16) -> Self {
        let name = topic.name.as_deref().unwrap_or_default().to_owned();
        let (sequences, written) = (BTreeMap::new(), BTreeMap::new());
        Self {
            client,
            topic,
            name,
            acks,
            producer: None,
            transactor: None,
            sequences,
            written,
            has_retried: false,
            has_append_time: false,
        }
    }

    /// Consumes the sender and returns its client.
    pub fn into_client(self) -> Client {
        self.client
    }

    /// Obtains a producer id, so that the broker deduplicates retried batches.
    pub fn become_idempotent(&mut self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let request = InitProducerIdRequest {
                producer_id: -1,
                producer_epoch: -1,
                transaction_timeout_ms: i32::MAX,
                transactional_id: None,
            };
            let until = Instant::now() + self.client.timeout();
            loop {
                let response = self.client.call_any(&request).await?;
                if !response.error_code.is_error() {
                    self.producer = Some((response.producer_id, response.producer_epoch));
                    return Ok(());
                }
                if !response.error_code.is_retriable() || Instant::now() >= until {
                    return Err(self.client.any().await?.refused(
                        "InitProducerId",
                        response.error_code,
                        None,
                    ));
                }
                sleep(RETRY_PAUSE).await;
            }
        })
    }

    /// Makes all subsequent batches transactional. See [`TransactionManager::start`] for the
    /// arguments.
    pub async fn become_transactional(
        &mut self,
        id: &str,
        timeout: Duration,
        may_use_v2: bool,
    ) -> Result<(), ClientError> {
        let transactor =
            TransactionManager::start(&mut self.client, id, timeout, may_use_v2).await?;
        (self.producer, self.transactor) = (Some(transactor.producer()), Some(transactor));
        Ok(())
    }

    /// Commits the current transaction.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        let Some(transactor) = &mut self.transactor else {
            return Ok(());
        };
        transactor.end(&mut self.client, true).await?;
        // Sequence numbers restart with each producer epoch.
        if self.producer != Some(transactor.producer()) {
            self.producer = Some(transactor.producer());
            self.sequences.clear();
        }
        Ok(())
    }

    /// Aborts the current transaction, even after a failed or canceled send. The caller must not
    /// send anything afterwards.
    pub async fn abort(&mut self) -> Result<(), ClientError> {
        let Some(transactor) = &mut self.transactor else {
            return Ok(());
        };
        self.client.disconnect();
        transactor.end(&mut self.client, false).await
    }

    /// Waits until the outcome of the last transaction is visible to consumers.
    pub async fn wait_for_markers(&mut self) {
        if let Some(transactor) = &mut self.transactor {
            transactor.wait_for_markers(&mut self.client).await;
        }
    }

    /// Returns an empty batch for a partition. The partition's previous batch must have been sent.
    pub fn batch(&self, partition: i32, compression: Compression) -> Batch {
        let transactional = self.transactor.is_some();
        let builder = BatchBuilder::with_attributes(Attributes {
            compression,
            transactional,
            ..Attributes::default()
        });
        let base_sequence = self.sequences.get(&partition).copied().unwrap_or(0);
        Batch(match self.producer {
            Some((id, epoch)) => builder.producer(Producer {
                id,
                epoch,
                base_sequence,
            }),
            None => builder,
        })
    }

    /// Returns the acknowledged record count and offsets of each partition.
    pub fn written(&self) -> &BTreeMap<i32, AckedRecords> {
        &self.written
    }

    /// Returns whether the last send had a retriable error. If that send failed, a batch that was
    /// not acknowledged may then have been appended.
    pub const fn had_retriable_error(&self) -> bool {
        self.has_retried
    }

    /// Returns whether the broker replaced the timestamps of the last acknowledged batch.
    pub const fn has_append_time(&self) -> bool {
        self.has_append_time
    }

    /// Returns the number of acknowledged records across all partitions.
    pub fn records(&self) -> i64 {
        self.written.values().map(|written| written.records).sum()
    }

    /// Returns how long a quota would delay a send to these partitions. A leader that does not respond
    /// promptly is left to that send.
    pub async fn throttle_time(&mut self, partitions: &[i32]) -> Duration {
        let mut longest = Duration::ZERO;
        for leader in group_by_leader(&self.topic, partitions)
            .unwrap_or_default()
            .into_keys()
        {
            let ask = async { self.client.broker(leader).await?.produce_throttle().await };
            if let Ok(Ok(time)) = tokio::time::timeout(Duration::from_secs(1), ask).await {
                longest = longest.max(time);
            }
        }
        longest
    }

    /// Sends a batch to each of these partitions, and returns when all are acknowledged.
    pub fn send(
        &mut self,
        batches: BTreeMap<i32, Batch>,
    ) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            if let Some(transactor) = &mut self.transactor {
                transactor
                    .add(
                        &mut self.client,
                        &self.name,
                        batches.keys().copied().collect(),
                    )
                    .await?;
            }
            self.has_retried = false;
            let mut left = BTreeMap::new();
            for (partition, Batch(builder)) in batches {
                let records = builder.count();
                let sequence = self.sequences.entry(partition).or_insert(0);
                *sequence = advance_sequence(*sequence, records);
                left.insert(
                    partition,
                    EncodedBatch {
                        bytes: builder.build(),
                        records: records.into(),
                    },
                );
            }

            let mut until = Instant::now() + self.client.timeout();
            loop {
                let trouble = self.send_once(&mut left, &mut until).await?;
                if left.is_empty() {
                    return Ok(());
                }
                if let Some(trouble) = trouble.filter(|_| Instant::now() >= until) {
                    return Err(trouble);
                }
                sleep(RETRY_PAUSE).await;
                self.find_leaders(&Vec::from_iter(left.keys().copied()))
                    .await?;
            }
        })
    }

    async fn find_leaders(&mut self, partitions: &[i32]) -> Result<(), ClientError> {
        let found = (self.client).topic_with_leaders(&self.name, false, Some(partitions));
        self.topic = found.await?;
        Ok(())
    }

    /// Sends the batches in `left` to their leaders and removes the acknowledged ones. Returns
    /// `Ok(Some(_))` for a retriable error. A wait for a quota postpones `until`.
    async fn send_once(
        &mut self,
        left: &mut BTreeMap<i32, EncodedBatch>,
        until: &mut Instant,
    ) -> Result<Option<ClientError>, ClientError> {
        let partitions: Vec<i32> = left.keys().copied().collect();
        // The last lookup may have waited only for the leaders of other partitions.
        let mut leaders = group_by_leader(&self.topic, &partitions)?;
        if leaders
            .keys()
            .any(|it| !self.client.brokers().contains_key(it))
        {
            self.find_leaders(&partitions).await?;
            leaders = group_by_leader(&self.topic, &partitions)?;
        }
        let mut errors = Vec::new();
        let mut asked = Vec::new();
        for (leader, partitions) in leaders {
            let request = self.request(&partitions, left);
            match self.send_to(leader, &request).await {
                Ok(waited) => {
                    *until += waited;
                    asked.push((leader, partitions));
                }
                Err(error) => errors.push(error),
            }
        }

        // Read every response, even after an error, so that the user learns which records the other
        // partitions accepted.
        for (leader, partitions) in asked {
            if self.acks == 0 {
                partitions
                    .iter()
                    .for_each(|partition| self.record_ack(*partition, None, left));
                continue;
            }
            let timeout = self.client.timeout();
            let connection = self.client.broker(leader).await?;
            let response = match connection.receive::<ProduceRequest>(timeout).await {
                Ok(response) => response,
                Err(error) => {
                    errors.push(error);
                    continue;
                }
            };
            for partition in response
                .responses
                .into_iter()
                .flat_map(|topic| topic.partition_responses)
            {
                errors.extend(self.accept(leader, &partition, left).await.err());
            }
        }

        let (mut passing, lasting): (Vec<_>, Vec<_>) =
            errors.into_iter().partition(ClientError::is_retriable);
        self.has_retried |= !passing.is_empty();
        lasting.into_iter().next().map_or(Ok(passing.pop()), Err)
    }

    fn request(&self, partitions: &[i32], left: &BTreeMap<i32, EncodedBatch>) -> ProduceRequest {
        let data = |index: &i32| PartitionProduceData {
            index: *index,
            records: Some(Records::from(left[index].bytes.clone())),
        };
        ProduceRequest {
            transactional_id: self
                .transactor
                .as_ref()
                .map(|transactor| transactor.id().clone()),
            acks: self.acks,
            timeout_ms: i32::try_from(self.client.timeout().as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![TopicProduceData {
                name: self.name.as_str().into(),
                partition_data: partitions.iter().map(data).collect(),
                ..TopicProduceData::default()
            }],
        }
    }

    /// Returns how long a quota delayed the request.
    async fn send_to(
        &mut self,
        leader: i32,
        request: &ProduceRequest,
    ) -> Result<Duration, ClientError> {
        let connection = self.client.broker(leader).await?;
        let delay = connection.produce_throttle().await?;
        if self.acks == 0 {
            connection.send_unanswered(request).await?;
        } else {
            connection.send(request).await?;
        }
        Ok(delay)
    }

    async fn accept(
        &mut self,
        leader: i32,
        response: &PartitionProduceResponse,
        left: &mut BTreeMap<i32, EncodedBatch>,
    ) -> Result<(), ClientError> {
        // The leader already has the batch from an earlier attempt, but does not report its offset.
        let duplicate = response.error_code == ErrorCode::DUPLICATE_SEQUENCE_NUMBER;
        if response.error_code.is_error() && !duplicate {
            let what = format!(
                "Produce to partition {} of topic {}",
                response.index, self.name
            );
            let connection = self.client.broker(leader).await?;
            return Err(connection.refused(
                &what,
                response.error_code,
                response.error_message.as_deref(),
            ));
        }
        let offset = Some(response.base_offset).filter(|offset| *offset >= 0 && !duplicate);
        self.has_append_time = response.log_append_time_ms >= 0;
        self.record_ack(response.index, offset, left);
        Ok(())
    }

    fn record_ack(
        &mut self,
        partition: i32,
        base_offset: Option<i64>,
        left: &mut BTreeMap<i32, EncodedBatch>,
    ) {
        let Some(ready) = left.remove(&partition) else {
            return;
        };
        let written = self.written.entry(partition).or_default();
        written.records += ready.records;
        written.first_offset = written.first_offset.or(base_offset);
        written.last_offset = base_offset
            .map(|base| base + ready.records - 1)
            .or(written.last_offset);
    }
}
