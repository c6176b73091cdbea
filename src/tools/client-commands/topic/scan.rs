//! Reads a topic's committed records, up to a predetermined end offset in each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_cli_common::connect::Failure;
use ottla_client::aborted::AbortedBatchFilter;
use ottla_client::{
    Batches, Client, ClientError, OffsetSpec, RETRY_PAUSE, fetch_request, group_by_leader,
};
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::FetchRequest;
use ottla_protocol::messages::fetch::PartitionData;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::record::{Record, read_records};
use ottla_protocol::value::Records;
use tokio::time::{Instant, sleep};

use super::retry::retry_step;
use crate::progress::Progress;

/// The maximum size of a fetch response. A larger batch is still returned in full.
const FETCH_BYTES: i32 = 16 << 20;
/// The maximum number of bytes fetched from one partition. A larger batch is still returned in
/// full.
const PARTITION_BYTES: i32 = 1 << 20;
/// The maximum decompressed size of one batch.
const BATCH_MAX_BYTES: usize = 256 << 20;

/// An offset range for each partition.
pub(crate) type Ranges = BTreeMap<i32, Range<i64>>;

/// A callback that receives each record with its partition and batch header, in offset order within
/// a partition.
pub(crate) trait RecordSink:
    FnMut(i32, &BatchHeader, Record) -> Result<(), Failure>
{
}

impl<F: FnMut(i32, &BatchHeader, Record) -> Result<(), Failure>> RecordSink for F {}

/// Returns the current offset range of each partition. The range ends at the last stable offset if
/// `is_stable` is set, and at the high watermark otherwise.
pub(crate) async fn ranges(
    client: &mut Client,
    name: &str,
    is_stable: bool,
) -> Result<Ranges, Failure> {
    client.set_reads_committed(is_stable);
    let found = retry_step(client, async |client| {
        let topic = client.topic(name, false).await?;
        let all: Vec<i32> = topic
            .partitions
            .iter()
            .map(|partition| partition.partition_index)
            .collect();
        let start = client.list_offsets(&topic, &all, OffsetSpec::Start).await?;
        let end = client.list_offsets(&topic, &all, OffsetSpec::End).await?;
        Ok(all
            .into_iter()
            .map(|index| (index, start[&index].offset..end[&index].offset))
            .collect())
    });
    let found = found.await;
    client.set_reads_committed(false);
    found
}

/// Returns the total number of offsets in the ranges.
pub(crate) fn offsets(ranges: &Ranges) -> u64 {
    ranges
        .values()
        .map(|range| distance(range.start, range.end))
        .fold(0, u64::saturating_add)
}

fn distance(from: i64, to: i64) -> u64 {
    u64::try_from(to.saturating_sub(from)).unwrap_or(0)
}

pub(crate) struct Scan<'a> {
    name: String,
    topic: MetadataResponseTopic,
    progress: &'a Progress,
    left: Ranges,
    /// The partitions from which at least one batch has been read.
    begun: BTreeSet<i32>,
    has_gaps: bool,
    advanced_at: Instant,
}

impl<'a> Scan<'a> {
    /// Creates a scan of `topic` that advances `progress` by one for each offset.
    pub(crate) fn new(topic: MetadataResponseTopic, progress: &'a Progress) -> Self {
        let name = topic.name.as_deref().unwrap_or_default().to_owned();
        let (left, begun) = (Ranges::new(), BTreeSet::new());
        Self {
            name,
            topic,
            progress,
            left,
            begun,
            has_gaps: false,
            advanced_at: Instant::now(),
        }
    }

    /// Reads the given offset ranges. Returns whether compaction has removed any offsets in them.
    pub(crate) async fn read(
        &mut self,
        client: &mut Client,
        of: Ranges,
        take: &mut impl RecordSink,
    ) -> Result<bool, Failure> {
        (self.left, self.has_gaps, self.advanced_at) = (of, false, Instant::now());
        loop {
            self.left.retain(|_, range| !range.is_empty());
            let Some((partition, next)) = self
                .left
                .first_key_value()
                .map(|(index, range)| (*index, range.start))
            else {
                return Ok(self.has_gaps);
            };
            let before = self.advanced_at;
            let trouble = match self.fetch(client, take).await {
                Ok(()) if self.advanced_at != before => continue,
                Ok(()) => self.data_error(
                    partition,
                    &format!("the broker returns no records at offset {next}"),
                ),
                Err(Failure::Client(error)) if error.is_retriable() => error.into(),
                Err(failure) => return Err(failure),
            };

            // Allow twice the timeout, so that a request that timed out is retried.
            if self.advanced_at.elapsed() >= 2 * client.timeout() {
                return Err(trouble);
            }
            sleep(RETRY_PAUSE).await;
            let topic = client.topic(&self.name, false).await?;
            if topic.topic_id != self.topic.topic_id {
                return Err(self.data_error(
                    partition,
                    &"the topic was deleted and re-created while it was being read",
                ));
            }
            self.topic = topic;
        }
    }

    /// Fetches once from each leader.
    async fn fetch(
        &mut self,
        client: &mut Client,
        take: &mut impl RecordSink,
    ) -> Result<(), Failure> {
        let leaders = group_by_leader(&self.topic, &self.left.keys().copied().collect::<Vec<_>>())?;
        let requests = leaders
            .into_iter()
            .map(|(leader, partitions)| (leader, self.request(&partitions)))
            .collect();
        let timeout = client.timeout();
        for (_, response) in client.call_each(requests, timeout).await {
            let response = response?;
            ClientError::check(
                &format!("Fetch of topic {}", self.name),
                response.error_code,
                None,
            )?;
            for data in response
                .responses
                .into_iter()
                .flat_map(|topic| topic.partitions)
            {
                let index = data.partition_index;
                let Some(range) = self.left.get(&index).cloned() else {
                    continue;
                };
                let next = match data.error_code {
                    ErrorCode::OFFSET_OUT_OF_RANGE => {
                        self.new_start(client, index, range.start).await?
                    }
                    // Kafka clients retry CORRUPT_MESSAGE, but the corruption is on the broker's
                    // disk, so retrying would never end.
                    ErrorCode::CORRUPT_MESSAGE => {
                        return Err(self.data_error(
                            index,
                            &format!("the broker's log is corrupt at offset {}", range.start),
                        ));
                    }
                    code => {
                        ClientError::check(
                            &format!("Fetch of partition {index} of topic {}", self.name),
                            code,
                            None,
                        )?;
                        self.deliver_records(data, &range, take)?
                    }
                };
                if next > range.start {
                    self.progress
                        .advance(distance(range.start, next.min(range.end)));
                    self.left.insert(index, next..range.end);
                    self.advanced_at = Instant::now();
                }
            }
        }
        Ok(())
    }

    fn request(&self, partitions: &[i32]) -> FetchRequest {
        let offsets = partitions
            .iter()
            .map(|index| (*index, self.left[index].start));
        let request = fetch_request(&self.topic, offsets, FETCH_BYTES, PARTITION_BYTES);
        FetchRequest {
            max_wait_ms: 100,
            isolation_level: 1,
            min_bytes: 1,
            ..request
        }
    }

    /// Returns the partition's new log start offset after retention has deleted `wanted`. Fails if
    /// part of the partition was already read, because skipping ahead would leave a gap.
    async fn new_start(
        &self,
        client: &mut Client,
        index: i32,
        wanted: i64,
    ) -> Result<i64, Failure> {
        let start = client
            .list_offsets(&self.topic, &[index], OffsetSpec::Start)
            .await?[&index]
            .offset;
        if self.begun.contains(&index) || start <= wanted {
            let problem = format!(
                "offset {wanted} was deleted before it was read: raise the retention and try again"
            );
            return Err(self.data_error(index, &problem));
        }
        let (name, last) = (&self.name, start.min(self.left[&index].end) - 1);
        let gone = format!("offsets {wanted} to {last} of partition {index} of topic {name}");
        self.progress.note(&format!(
            "{gone} were deleted before they were read, and are skipped"
        ));
        Ok(start)
    }

    /// Passes the fetched records of one partition to `take`, and returns the next offset to fetch.
    fn deliver_records(
        &mut self,
        data: PartitionData,
        range: &Range<i64>,
        take: &mut impl RecordSink,
    ) -> Result<i64, Failure> {
        let index = data.partition_index;
        let mut aborted = AbortedBatchFilter::new(data.aborted_transactions.unwrap_or_default());
        let mut next = range.start;
        for batch in Batches::new(
            data.records.map(Records::into_bytes).unwrap_or_default(),
            next,
        ) {
            let (header, batch) = batch.map_err(|error| self.data_error(index, &error))?;
            self.begun.insert(index);
            self.has_gaps |=
                header.base_offset > next || header.record_count <= header.last_offset_delta;
            next = header.next_offset();
            if !aborted.should_skip(&header) && header.record_count > 0 {
                for record in read_records(&batch, BATCH_MAX_BYTES)
                    .map_err(|error| self.data_error(index, &error))?
                {
                    let record = record.map_err(|error| self.data_error(index, &error))?;
                    if range.contains(&record.offset) {
                        take(index, &header, record)?;
                    }
                }
            }
            if next >= range.end {
                break;
            }
        }
        Ok(next)
    }

    fn data_error(&self, partition: i32, problem: &impl ToString) -> Failure {
        Failure::Data {
            what: format!("partition {partition} of topic {}", self.name),
            problem: problem.to_string(),
        }
    }
}
