//! Reads partitions for the commands, the console, the gateway and redrive.
//!
//! [`fetch`] sends one request to each leader, and returns a [`PartitionReader`] for each partition.
//! The caller owns the positions, and decides how long to retry.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ottla_net::BoxFuture;
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::PartitionData;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::messages::{FetchRequest, FetchResponse};
use ottla_protocol::record::{Record, read_records};
use ottla_protocol::value::Text;

use crate::aborted::AbortedBatchFilter;
use crate::batches::Batches;
use crate::cluster::Client;
use crate::error::ClientError;
use crate::leaders::{fetch_request, group_by_leader};

const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// The limits of a fetch. A batch that exceeds the sizes is still returned in full.
#[derive(Clone, Copy, Debug)]
pub struct FetchOptions {
    /// The maximum size of one leader's response.
    pub max_bytes: i32,
    /// The maximum size of one partition's records.
    pub partition_bytes: i32,
    /// How long a leader may wait for records.
    pub max_wait: Duration,
    /// Whether to use `read_committed` isolation.
    pub reads_committed: bool,
}

impl FetchOptions {
    /// Builds the request for partitions that have the same leader.
    pub fn request(
        &self,
        topic: &MetadataResponseTopic,
        offsets: impl Iterator<Item = (i32, i64)>,
    ) -> FetchRequest {
        FetchRequest {
            max_wait_ms: self.max_wait.as_millis().try_into().unwrap_or(i32::MAX),
            min_bytes: 1,
            isolation_level: self.reads_committed.into(),
            ..fetch_request(topic, offsets, self.max_bytes, self.partition_bytes)
        }
    }
}

/// The offset from which a partition was fetched.
#[derive(Clone, Debug)]
pub struct FetchPosition {
    /// The topic's name.
    pub topic: Text,
    /// The partition's index.
    pub partition: i32,
    /// The fetch offset.
    pub offset: i64,
}

impl FetchPosition {
    fn unreadable(&self, problem: impl ToString) -> UnreadableRecords {
        UnreadableRecords {
            position: self.clone(),
            problem: problem.to_string(),
        }
    }
}

/// A failed fetch of one partition, or of all partitions of one leader.
#[derive(Debug)]
pub struct FetchError {
    /// The partition, unless the whole request has failed.
    pub position: Option<FetchPosition>,
    /// The cause.
    pub error: ClientError,
}

impl FetchError {
    /// Returns the position if it is outside its partition's log.
    #[must_use]
    pub fn out_of_range(&self) -> Option<&FetchPosition> {
        self.position_with(ErrorCode::OFFSET_OUT_OF_RANGE)
    }

    /// Describes corruption on the broker's disk. Kafka classifies its error code as retriable, but
    /// retries would stall the reader without an explanation.
    #[must_use]
    pub fn corruption(&self) -> Option<UnreadableRecords> {
        let position = self.position_with(ErrorCode::CORRUPT_MESSAGE)?;
        let offset = position.offset;
        Some(position.unreadable(format!("the broker's log is corrupt at offset {offset}")))
    }

    fn position_with(&self, code: ErrorCode) -> Option<&FetchPosition> {
        self.position
            .as_ref()
            .filter(|_| self.error.code() == Some(code))
    }
}

/// Fetched records are corrupt or malformed, or exceed a limit.
#[derive(Debug)]
pub struct UnreadableRecords {
    /// Where the fetch started.
    pub position: FetchPosition,
    /// What is wrong.
    pub problem: String,
}

/// The outcome for each fetched partition, and the error of each request that failed as a whole.
pub type Fetched = Vec<Result<PartitionReader, Box<FetchError>>>;

/// Fetches once from the leaders of the given partitions, each of which has its fetch offset.
///
/// # Errors
/// Fails if a partition is not in its topic's metadata.
pub fn fetch<'a>(
    client: &'a mut Client,
    topics: Vec<(&'a MetadataResponseTopic, BTreeMap<i32, i64>)>,
    options: FetchOptions,
) -> BoxFuture<'a, Result<Fetched, ClientError>> {
    Box::pin(async move {
        let mut requests: BTreeMap<i32, FetchRequest> = BTreeMap::new();
        let mut fetched = Fetched::new();
        for (topic, offsets) in topics {
            let partitions: Vec<i32> = offsets.keys().copied().collect();
            for (leader, partitions) in group_by_leader(topic, &partitions)? {
                if let Err(error) = client.check_leader(topic, partitions[0], leader) {
                    fetched.push(Err(Box::new(FetchError {
                        position: None,
                        error,
                    })));
                    continue;
                }
                let mut part =
                    options.request(topic, partitions.iter().map(|it| (*it, offsets[it])));
                let request = requests.entry(leader);
                request
                    .and_modify(|it| it.topics.append(&mut part.topics))
                    .or_insert(part);
            }
        }

        let timeout = client.timeout() + options.max_wait;
        for (leader, response) in client
            .call_each(Vec::from_iter(requests.clone()), timeout)
            .await
        {
            let address = client.brokers().get(&leader).map_or("", String::as_str);
            match response {
                Ok(response) => {
                    fetched.extend(read_response(address, &requests[&leader], response))
                }
                Err(error) => fetched.push(Err(Box::new(FetchError {
                    position: None,
                    error,
                }))),
            }
        }
        Ok(fetched)
    })
}

/// Splits the response of the broker at `address` by partition, and ignores what was not requested.
#[must_use]
pub fn read_response(address: &str, request: &FetchRequest, response: FetchResponse) -> Fetched {
    let refusal = |position: Option<FetchPosition>, code| {
        let of = position.as_ref().map_or(String::new(), |it| {
            let FetchPosition {
                topic,
                partition,
                offset,
            } = it;
            format!(" of partition {partition} of topic {topic} at offset {offset}")
        });
        let what = format!("Fetch{of} rejected by broker {address}");
        let error = ClientError::Refused {
            what,
            code,
            message: None,
        };
        Err(Box::new(FetchError { position, error }))
    };
    if response.error_code.is_error() {
        return vec![refusal(None, response.error_code)];
    }

    // Depending on its version, the response has either names or ids.
    let by_name: BTreeMap<_, _> = request.topics.iter().map(|it| (&*it.topic, it)).collect();
    let by_id: BTreeMap<_, _> = request.topics.iter().map(|it| (it.topic_id, it)).collect();
    let mut fetched = Fetched::new();
    for topic in response.responses {
        let Some(requested) = by_name.get(&*topic.topic).or(by_id.get(&topic.topic_id)) else {
            continue;
        };
        let offsets = requested
            .partitions
            .iter()
            .map(|it| (it.partition, it.fetch_offset));
        let mut offsets: BTreeMap<_, _> = offsets.collect();
        fetched.extend(topic.partitions.into_iter().filter_map(|data| {
            let position = FetchPosition {
                topic: requested.topic.clone(),
                partition: data.partition_index,
                offset: offsets.remove(&data.partition_index)?,
            };
            Some(match data.error_code {
                ErrorCode::NONE => Ok(PartitionReader::new(position, data)),
                code => refusal(Some(position), code),
            })
        }));
    }
    fetched
}

/// Iterates over the complete, validated batches that one fetch returned for a partition.
pub struct PartitionReader {
    /// Where the fetch started.
    pub position: FetchPosition,
    /// The partition's log start offset.
    pub log_start: i64,
    /// The partition's last stable offset.
    pub last_stable: i64,
    /// The partition's high watermark.
    pub high_watermark: i64,
    /// The size of the fetched records.
    pub bytes: usize,
    batches: Batches,
    aborted: AbortedBatchFilter,
}

impl PartitionReader {
    fn new(position: FetchPosition, data: PartitionData) -> Self {
        let records = data.records.unwrap_or_default().into_bytes();
        Self {
            log_start: data.log_start_offset,
            last_stable: data.last_stable_offset,
            high_watermark: data.high_watermark,
            bytes: records.len(),
            batches: Batches::new(records, position.offset),
            aborted: AbortedBatchFilter::new(data.aborted_transactions.unwrap_or_default()),
            position,
        }
    }

    /// Returns the offset after the last batch returned.
    #[must_use]
    pub fn next_offset(&self) -> i64 {
        self.batches.next_offset()
    }
}

impl Iterator for PartitionReader {
    type Item = Result<FetchedBatch, UnreadableRecords>;

    fn next(&mut self) -> Option<Self::Item> {
        let batch = self
            .batches
            .next()?
            .map_err(|it| self.position.unreadable(it));
        Some(batch.map(|(header, bytes)| FetchedBatch {
            is_hidden: self.aborted.should_skip(&header),
            position: self.position.clone(),
            header,
            bytes,
        }))
    }
}

/// A batch whose CRC matches.
pub struct FetchedBatch {
    /// The parsed header.
    pub header: BatchHeader,
    /// The whole batch.
    pub bytes: Bytes,
    /// Whether it is a control batch, or belongs to an aborted transaction.
    pub is_hidden: bool,
    position: FetchPosition,
}

impl FetchedBatch {
    /// Returns the records that a consumer sees: none of a hidden batch, and none before the fetch
    /// offset.
    ///
    /// # Errors
    /// Fails if the batch cannot be decompressed.
    pub fn records(
        &self,
    ) -> Result<impl Iterator<Item = Result<Record, UnreadableRecords>> + use<>, UnreadableRecords>
    {
        self.records_within(DECOMPRESSED_BYTES_MAX)
    }

    /// Like [`Self::records`], with a lower limit on the decompressed size.
    ///
    /// # Errors
    /// Also fails if the batch exceeds that limit.
    pub fn records_within(
        &self,
        max_bytes: usize,
    ) -> Result<impl Iterator<Item = Result<Record, UnreadableRecords>> + use<>, UnreadableRecords>
    {
        let position = self.position.clone();
        // Compaction can leave a batch without records, and with a codec but no compressed data.
        let has_records = !self.is_hidden && self.header.record_count > 0;
        let records = has_records.then(|| read_records(&self.bytes, max_bytes));
        let records = records.transpose().map_err(|it| position.unreadable(it))?;
        Ok(records
            .into_iter()
            .flatten()
            .filter_map(move |it| match it {
                Ok(record) => (record.offset >= position.offset).then_some(Ok(record)),
                Err(error) => Some(Err(position.unreadable(error))),
            }))
    }
}
