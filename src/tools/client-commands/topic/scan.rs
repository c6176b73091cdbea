//! Reads a topic's committed records, up to a predetermined end offset in each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_cli_common::connect::Failure;
use ottla_client::reader::{FetchOptions, PartitionReader, fetch};
use ottla_client::{Client, OffsetSpec, RETRY_PAUSE};
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::record::Record;
use tokio::time::{Duration, Instant, sleep};

use super::retry::retry_step;
use crate::progress::Progress;

const FETCH: FetchOptions = FetchOptions {
    max_bytes: 16 << 20,
    partition_bytes: 1 << 20,
    max_wait: Duration::from_millis(100),
    reads_committed: true,
};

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
    remaining: Ranges,
    /// The partitions from which at least one batch has been read.
    started: BTreeSet<i32>,
    has_gaps: bool,
    advanced_at: Instant,
}

impl<'a> Scan<'a> {
    /// Creates a scan of `topic` that advances `progress` by one for each offset.
    pub(crate) fn new(topic: MetadataResponseTopic, progress: &'a Progress) -> Self {
        let name = topic.name.as_deref().unwrap_or_default().to_owned();
        let (remaining, started) = (Ranges::new(), BTreeSet::new());
        Self {
            name,
            topic,
            progress,
            remaining,
            started,
            has_gaps: false,
            advanced_at: Instant::now(),
        }
    }

    /// Reads the given offset ranges. Returns whether compaction has removed any offsets in them.
    pub(crate) async fn read(
        &mut self,
        client: &mut Client,
        ranges: Ranges,
        sink: &mut impl RecordSink,
    ) -> Result<bool, Failure> {
        (self.remaining, self.has_gaps, self.advanced_at) = (ranges, false, Instant::now());
        loop {
            self.remaining.retain(|_, range| !range.is_empty());
            let Some((partition, next)) = self
                .remaining
                .first_key_value()
                .map(|(index, range)| (*index, range.start))
            else {
                return Ok(self.has_gaps);
            };
            let before = self.advanced_at;
            let failure = match self.fetch(client, sink).await {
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
                return Err(failure);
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
        sink: &mut impl RecordSink,
    ) -> Result<(), Failure> {
        let offsets = self.remaining.iter().map(|(index, it)| (*index, it.start));
        for fetched in fetch(client, vec![(&self.topic, offsets.collect())], FETCH).await? {
            let (index, next) = match fetched {
                Ok(it) => (it.position.partition, self.deliver_records(it, sink)?),
                Err(failed) => match failed.out_of_range() {
                    Some(it) => (
                        it.partition,
                        self.new_start(client, it.partition, it.offset).await?,
                    ),
                    None => return Err(failed.into()),
                },
            };
            let Range { start, end } = self.remaining[&index];
            if next > start {
                self.progress.advance(distance(start, next.min(end)));
                self.remaining.insert(index, next..end);
                self.advanced_at = Instant::now();
            }
        }
        Ok(())
    }

    /// Returns the partition's new log start offset after retention has deleted `offset`. Fails if
    /// part of the partition was already read, because skipping ahead would leave a gap.
    async fn new_start(
        &self,
        client: &mut Client,
        index: i32,
        offset: i64,
    ) -> Result<i64, Failure> {
        let start = client
            .list_offsets(&self.topic, &[index], OffsetSpec::Start)
            .await?[&index]
            .offset;
        if self.started.contains(&index) || start <= offset {
            let problem = format!(
                "offset {offset} was deleted before it was read: raise the retention and try again"
            );
            return Err(self.data_error(index, &problem));
        }
        let (name, last) = (&self.name, start.min(self.remaining[&index].end) - 1);
        let deleted = format!("offsets {offset} to {last} of partition {index} of topic {name}");
        self.progress.note(&format!(
            "{deleted} were deleted before they were read, and are skipped"
        ));
        Ok(start)
    }

    /// Passes the fetched records of one partition to `sink`, and returns the next offset to fetch.
    fn deliver_records(
        &mut self,
        partition: PartitionReader,
        sink: &mut impl RecordSink,
    ) -> Result<i64, Failure> {
        let index = partition.position.partition;
        let (mut next, end) = (partition.position.offset, self.remaining[&index].end);
        for batch in partition {
            let batch = batch?;
            let header = &batch.header;
            self.started.insert(index);
            self.has_gaps |=
                header.base_offset > next || header.record_count <= header.last_offset_delta;
            next = header.next_offset();
            for record in batch.records()? {
                let record = record?;
                if record.offset < end {
                    sink(index, header, record)?;
                }
            }
            if next >= end {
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
