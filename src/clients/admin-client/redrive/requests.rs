//! The requests that a redrive sends to partition leaders, and their retries.

use std::ops::Range;

use crate::AdminError;
use bytes::Bytes;
use ottla_client::reader::{FetchOptions, PartitionReader, fetch};
use ottla_client::{Client, ClientError, OffsetSpec, Retry};
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{InitProducerIdRequest, ProduceRequest};
use ottla_protocol::record::Record;
use tokio::time::Duration;

const FETCH_BYTES: i32 = 512 << 10;

/// Allows retries for twice the client's timeout, so that a request that times out is retried.
pub(super) fn new_retry(client: &Client) -> Retry {
    Retry::new(2 * client.timeout(), ClientError::is_transient)
}

pub(super) async fn new_producer_id(client: &mut Client) -> Result<i64, ClientError> {
    let request = InitProducerIdRequest {
        producer_id: -1,
        producer_epoch: -1,
        transaction_timeout_ms: i32::MAX,
        transactional_id: None,
    };
    let mut retry = new_retry(client);
    loop {
        let result = client.call_any(&request).await.and_then(|it| {
            let what = "requesting a producer ID, which needs Write on a topic";
            ClientError::check(what, it.error_code, None).map(|()| it.producer_id)
        });
        match result {
            Ok(id) => return Ok(id),
            Err(error) => retry.pause(error).await?,
        }
    }
}

/// The result of one fetch.
pub(super) struct Fetched {
    pub(super) records: Vec<Record>,
    pub(super) next_offset: i64,
    pub(super) high_watermark: i64,
}

/// A topic whose ID stays the same. Some of its partitions may be offline.
#[derive(Debug)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) metadata: MetadataResponseTopic,
}

impl Topic {
    pub(super) async fn find(client: &mut Client, name: &str) -> Result<Self, ClientError> {
        let mut response = client.metadata(Some(&[name]), false).await?;
        let metadata = match response.topics.pop() {
            Some(topic) if !topic.error_code.is_error() => topic,
            _ => client.topic(name, false).await?,
        };
        let name = name.to_owned();
        Ok(Self { name, metadata })
    }

    pub(super) fn id(&self) -> String {
        self.metadata.topic_id.to_string()
    }

    pub(super) fn partition_count(&self) -> i32 {
        i32::try_from(self.metadata.partitions.len()).unwrap_or(i32::MAX)
    }

    fn leader(&self, index: i32) -> Result<i32, ClientError> {
        let mut partitions = self.metadata.partitions.iter();
        let found = partitions.find(|it| it.partition_index == index && it.leader_id >= 0);
        found
            .map(|it| it.leader_id)
            .ok_or_else(|| ClientError::NoLeader {
                topic: self.name.clone(),
                partition: index,
            })
    }

    /// Waits and looks up the leaders again, or returns the error if it is final.
    pub(super) async fn prepare_retry(
        &mut self,
        client: &mut Client,
        retry: &mut Retry,
        error: ClientError,
    ) -> Result<(), AdminError> {
        retry.pause(error).await?;
        // If the lookup fails, the next attempt reports why.
        if let Ok(newer) = Self::find(client, &self.name).await {
            if newer.metadata.topic_id != self.metadata.topic_id {
                return Err(AdminError::Rejected(format!(
                    "topic {} was re-created during the redrive; redrive again",
                    self.name
                )));
            }
            *self = newer;
        }
        Ok(())
    }

    pub(super) async fn offset(
        &mut self,
        client: &mut Client,
        index: i32,
        spec: OffsetSpec,
    ) -> Result<i64, AdminError> {
        let mut retry = new_retry(client);
        loop {
            let result = match self.leader(index) {
                Ok(_) => client.list_offsets(&self.metadata, &[index], spec).await,
                Err(error) => Err(error),
            };
            match result {
                Ok(offsets) => return Ok(offsets[&index].offset),
                Err(error) => self.prepare_retry(client, &mut retry, error).await?,
            }
        }
    }

    /// Returns the first committed records of a non-empty range, and the offset after them.
    pub(super) async fn read_committed(
        &mut self,
        client: &mut Client,
        index: i32,
        range: Range<i64>,
    ) -> Result<(Vec<Record>, i64), AdminError> {
        let mut fetched = self
            .read(client, index, range.start, true, |_| true)
            .await?;
        if fetched.next_offset == range.start {
            let problem = format!("no records at offset {}; try again", range.start);
            return Err(self.invalid(index, &problem));
        }
        fetched.records.retain(|it| range.contains(&it.offset));
        Ok((fetched.records, fetched.next_offset.min(range.end)))
    }

    /// Fetches once from `offset`, and decodes the batches that `is_selected` selects.
    pub(super) async fn read(
        &mut self,
        client: &mut Client,
        index: i32,
        offset: i64,
        reads_committed: bool,
        is_selected: impl Fn(&BatchHeader) -> bool,
    ) -> Result<Fetched, AdminError> {
        let mut retry = new_retry(client);
        let mut batches = loop {
            match self.fetch(client, index, offset, reads_committed).await {
                Ok(batches) => break batches,
                Err(error) => self.prepare_retry(client, &mut retry, error).await?,
            }
        };

        let mut records = Vec::new();
        for batch in &mut batches {
            let batch = batch?;
            if is_selected(&batch.header) {
                records.extend(batch.records()?.collect::<Result<Vec<_>, _>>()?);
            }
        }
        Ok(Fetched {
            records,
            next_offset: batches.next_offset(),
            high_watermark: batches.high_watermark,
        })
    }

    async fn fetch(
        &self,
        client: &mut Client,
        index: i32,
        offset: i64,
        reads_committed: bool,
    ) -> Result<PartitionReader, ClientError> {
        self.leader(index)?;
        let options = FetchOptions {
            max_bytes: FETCH_BYTES,
            partition_bytes: FETCH_BYTES,
            max_wait: Duration::ZERO,
            reads_committed,
        };
        let topics = vec![(&self.metadata, [(index, offset)].into())];
        match fetch(client, topics, options).await?.pop() {
            Some(Err(failed)) => Err(failed.error),
            Some(Ok(it)) if it.bytes > 0 || offset >= it.high_watermark => Ok(it),
            // A quota or a read from the object store can leave a response empty.
            _ => Err(ClientError::Refused {
                what: format!("reading {} partition {index}", self.name),
                code: ErrorCode::OFFSET_NOT_AVAILABLE,
                message: Some(format!("no records at offset {offset}; try again")),
            }),
        }
    }

    /// Makes one attempt to append a batch.
    pub(super) async fn produce(
        &self,
        client: &mut Client,
        index: i32,
        batch: Bytes,
    ) -> Result<(), ClientError> {
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: client.timeout().as_millis().try_into().unwrap_or(i32::MAX),
            topic_data: vec![TopicProduceData {
                name: self.name.as_str().into(),
                topic_id: self.metadata.topic_id,
                partition_data: vec![PartitionProduceData {
                    index,
                    records: Some(batch.into()),
                }],
            }],
            ..Default::default()
        };
        let response = client.call_broker(self.leader(index)?, &request).await?;
        let what = format!("writing to {} partition {index}", self.name);
        let topics = response.responses.iter();
        topics
            .flat_map(|it| &it.partition_responses)
            .try_for_each(|it| {
                ClientError::check(&what, it.error_code, it.error_message.as_deref())
            })
    }

    fn invalid(&self, index: i32, problem: &impl ToString) -> AdminError {
        AdminError::Data {
            what: format!("reading {} partition {index}", self.name),
            problem: problem.to_string(),
        }
    }
}
