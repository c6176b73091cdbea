//! Scans offset ranges of a topic within a time and byte budget, and keeps one page of the records
//! that match a filter.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ottla_admin_client::AdminError;
use ottla_admin_client::record_filter::RecordFilter;
use ottla_admin_client::serdes::{MemoryBudget, Part};
use ottla_client::Client;
use ottla_client::reader::{FetchOptions, PartitionReader, fetch};
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::record::Record;
use ottla_schema::Schema;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::decoding::{Decoding, RecordDecoder};
use crate::lag::name_of;
use crate::record_data::RecordData;

/// The number of records per page.
pub(super) const PAGE: usize = 50;
/// The maximum decompressed size of one batch.
const BATCH_BYTES_MAX: usize = 64 << 20;
/// The decompressed size above which a batch needs one of the [`LARGE_BATCHES`].
const SMALL_BATCH_BYTES_MAX: usize = 4 << 20;
const HEADERS_MAX: usize = 50;
const HEADER_BYTES_MAX: usize = 1 << 10;

/// Limits the large batches in memory: a scan holds its batch while it waits for a schema.
static LARGE_BATCHES: Semaphore = Semaphore::const_new(2);

/// Offset ranges by partition.
pub(super) type Ranges = BTreeMap<i32, Range<i64>>;

/// The decodings of a record's key and value.
#[derive(Default)]
struct Decodings {
    key: Option<Decoding<String>>,
    value: Option<Decoding<String>>,
    schemas: [Option<Arc<Schema>>; 2],
}

/// The filter of a search form.
#[derive(Debug, Default)]
pub(super) struct Filter(RecordFilter);

impl Filter {
    /// Creates a filter for records that have exactly this key, contain this text in any case, and
    /// satisfy these conditions on fields. An empty argument matches all records.
    pub(super) fn new(key: &str, text: &str, fields: &str) -> Result<Self, AdminError> {
        let [key, text] = [key, text].map(|it| Some(it).filter(|it| !it.is_empty()));
        let fields = Some(fields).filter(|it| !it.trim().is_empty());
        Ok(Self(
            RecordFilter::new(key, text, fields)?.searching_headers(),
        ))
    }

    pub(super) fn is_set(&self) -> bool {
        self.0.is_set()
    }

    fn matches(&self, record: &Record, decodings: &Decodings) -> bool {
        let [key_json, value_json] = [&decodings.key, &decodings.value]
            .map(|it| it.as_ref().and_then(|it| it.json.as_deref().ok()));
        let schemas = decodings.schemas.each_ref().map(Option::as_deref);
        self.0
            .matches_with_schemas(record, [key_json, value_json], schemas)
    }
}

/// A record, truncated for display.
#[derive(Debug)]
pub(super) struct Message {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    pub(super) key: Option<RecordData>,
    pub(super) value: Option<RecordData>,
    pub(super) headers: Vec<(RecordData, Option<RecordData>)>,
    pub(super) headers_left_out: usize,
    /// The largest timestamp seen so far in the record's partition. Sorting by it preserves the
    /// offset order within each partition.
    order: i64,
}

/// The parameters of a scan.
#[derive(Debug)]
pub(super) struct ScanOptions {
    pub(super) filter: Filter,
    /// Whether to keep the last records of the ranges instead of the first.
    pub(super) keeps_last: bool,
    /// Whether to decode the keys and values that name a schema.
    pub(super) decodes: bool,
    /// Whether to show the exact form of unions. The filter tests the bare values.
    pub(super) is_exact: bool,
    /// The memory for decoding.
    pub(super) memory: MemoryBudget,
    /// The maximum number of bytes to keep of each key and value.
    pub(super) bytes_max: usize,
    /// The time and byte limits after which the scan stops fetching.
    pub(super) budget: (Duration, usize),
}

/// The state and results of a scan.
pub(super) struct Scan {
    options: ScanOptions,
    decoder: RecordDecoder,
    /// The ranges that remain to be read. A range is cut short once none of its remaining records
    /// can appear on the page.
    remaining: Ranges,
    latest: BTreeMap<i32, i64>,
    bytes: usize,
    pub(super) messages: Vec<Message>,
    /// The page boundary in each partition: the offset where the next page starts or, with
    /// `keeps_last`, where the previous page ends.
    pub(super) edges: BTreeMap<i32, i64>,
    /// The number of records examined.
    pub(super) seen: u64,
    /// The number of records that the filter skipped without their decoded value, and the first reason.
    pub(super) undecoded: Option<(u64, String)>,
    /// The number of matching records that did not fit on the page.
    pub(super) left_out: i64,
}

impl Scan {
    pub(super) fn new(options: ScanOptions, remaining: Ranges) -> Self {
        let edges = remaining
            .iter()
            .map(|(partition, range)| (*partition, range.start))
            .collect();
        Self {
            decoder: RecordDecoder::new(&options.memory),
            options,
            remaining,
            latest: BTreeMap::new(),
            bytes: 0,
            messages: Vec::new(),
            edges,
            seen: 0,
            undecoded: None,
            left_out: 0,
        }
    }

    /// Returns the number of offsets that have not been read. After a scan, these are the offsets
    /// that exceeded the budget.
    pub(super) fn unread(&self) -> i64 {
        self.remaining
            .values()
            .map(|range| (range.end - range.start).max(0))
            .sum()
    }

    /// Returns the fields in the filter that none of the scanned records has.
    pub(super) fn unseen_fields(&self) -> Vec<&str> {
        let filter = (self.seen > 0).then_some(&self.options.filter.0);
        filter.map(RecordFilter::unseen_fields).unwrap_or_default()
    }

    pub(super) fn type_mismatches(&self) -> Vec<String> {
        self.options.filter.0.type_mismatches()
    }

    pub(super) async fn run(
        mut self,
        client: &mut Client,
        topic: &MetadataResponseTopic,
    ) -> Result<Self, AdminError> {
        let (started, (time, bytes)) = (Instant::now(), self.options.budget);
        let limits = FetchOptions {
            max_bytes: 2 << 20,
            partition_bytes: 256 << 10,
            max_wait: Duration::ZERO,
            reads_committed: client.reads_committed(),
        };
        while self.unread() > 0 && started.elapsed() < time && self.bytes < bytes {
            let before = self.unread();
            let unread = self.remaining.iter().filter(|(_, range)| !range.is_empty());
            let offsets = unread.map(|(index, range)| (*index, range.start)).collect();
            for fetched in fetch(client, vec![(topic, offsets)], limits).await? {
                self.scan_partition(client, name_of(topic), fetched?, started + time)
                    .await?;
            }
            if self.unread() == before {
                break;
            }
        }
        self.trim();
        Ok(self)
    }

    async fn scan_partition(
        &mut self,
        client: &mut Client,
        topic: &str,
        batches: PartitionReader,
        deadline: Instant,
    ) -> Result<(), AdminError> {
        let partition = batches.position.partition;
        self.bytes += batches.bytes;
        for batch in batches {
            // Check the deadline per batch, because a small batch may decompress to a huge one.
            // Always read at least one batch, so that the scan makes progress.
            if self.remaining[&partition].is_empty() || (self.seen > 0 && Instant::now() > deadline)
            {
                break;
            }
            let batch = batch?;
            let (_permit, records) = match batch.records_within(SMALL_BATCH_BYTES_MAX) {
                Ok(records) => (None, records),
                Err(_) => (
                    LARGE_BATCHES.acquire().await.ok(),
                    batch.records_within(BATCH_BYTES_MAX)?,
                ),
            };
            for record in records {
                let record = record?;
                if !self.remaining[&partition].contains(&record.offset) {
                    continue;
                }
                let mut decodings = self.decode(client, topic, &record, false).await;
                let has_schema = decodings.key.is_some() || decodings.value.is_some();
                if self.examine_record(&record, &decodings) {
                    if self.options.is_exact {
                        decodings = self.decode(client, topic, &record, true).await;
                    }
                    self.keep_record(partition, &record, decodings);
                }
                // A small record may decode to a huge one, and each condition on a field parses
                // it, so even one batch can take too long.
                let is_costly = has_schema || self.options.filter.0.tests_fields();
                if is_costly && Instant::now() > deadline {
                    self.advance(partition, record.offset + 1);
                    return Ok(());
                }
            }
            self.advance(partition, batch.header.next_offset());
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    async fn decode(
        &mut self,
        client: &mut Client,
        topic: &str,
        record: &Record,
        is_exact: bool,
    ) -> Decodings {
        if !self.options.decodes {
            return Decodings::default();
        }
        Decodings {
            key: self
                .decoder
                .decode(client, topic, record, Part::Key, is_exact)
                .await,
            value: self
                .decoder
                .decode(client, topic, record, Part::Value, is_exact)
                .await,
            schemas: [Part::Key, Part::Value].map(|it| self.decoder.schema_of(topic, record, it)),
        }
    }

    fn advance(&mut self, partition: i32, to: i64) {
        let Some(range) = self.remaining.get_mut(&partition) else {
            return;
        };
        range.start = to.min(range.end);
        if !self.options.keeps_last {
            self.edges.insert(partition, range.start);
        }
    }

    /// Counts a record, and returns whether it matches the filter.
    fn examine_record(&mut self, record: &Record, decodings: &Decodings) -> bool {
        self.seen += 1;
        let is_match = self.options.filter.matches(record, decodings);
        if !is_match && let Some(Decoding { json: Err(why), .. }) = &decodings.value {
            self.undecoded.get_or_insert_with(|| (0, why.clone())).0 += 1;
        }
        is_match
    }

    fn keep_record(&mut self, partition: i32, record: &Record, decodings: Decodings) {
        if !self.remaining[&partition].contains(&record.offset) {
            return;
        }

        let order = *self
            .latest
            .entry(partition)
            .and_modify(|it| *it = record.timestamp.max(*it))
            .or_insert(record.timestamp);
        let stored = |bytes: &Option<bytes::Bytes>, max| {
            bytes.as_ref().map(|bytes| RecordData::new(bytes, max))
        };
        let max = self.options.bytes_max;
        let headers = record.headers.iter().take(HEADERS_MAX);
        self.messages.push(Message {
            partition,
            offset: record.offset,
            timestamp: record.timestamp,
            key: stored(&record.key, max).map(|it| it.with_decoding(decodings.key, max)),
            value: stored(&record.value, max).map(|it| it.with_decoding(decodings.value, max)),
            headers: headers
                .map(|it| {
                    (
                        RecordData::new(&it.key, HEADER_BYTES_MAX),
                        stored(&it.value, HEADER_BYTES_MAX),
                    )
                })
                .collect(),
            headers_left_out: record.headers.len().saturating_sub(HEADERS_MAX),
            order,
        });
        if self.messages.len() >= 2 * PAGE {
            self.trim();
        }
    }

    /// Trims the results to one page, and moves the page boundaries so that the dropped records
    /// appear on the adjacent page.
    fn trim(&mut self) {
        self.messages
            .sort_by_key(|it| (it.order, it.partition, it.offset));
        let over = self.messages.len().saturating_sub(PAGE);
        let dropped = if self.options.keeps_last {
            0..over
        } else {
            self.messages.len() - over..self.messages.len()
        };
        for message in self.messages.drain(dropped) {
            self.left_out += 1;
            let edge = self.edges.entry(message.partition).or_default();
            if self.options.keeps_last {
                *edge = (*edge).max(message.offset + 1);
            } else if let Some(range) = self.remaining.get_mut(&message.partition) {
                let end = range.end.min(message.offset);
                (*range, *edge) = (end..end, end);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scans three partitions of 300 records each, whose timestamps are not monotonic.
    fn scan(keeps_last: bool, ranges: Ranges) -> Scan {
        let options = ScanOptions {
            filter: Filter::default(),
            keeps_last,
            decodes: false,
            is_exact: false,
            memory: MemoryBudget::default(),
            bytes_max: 9,
            budget: (Duration::MAX, 0),
        };
        let mut scan = Scan::new(options, ranges);
        for batch in 0..10 {
            for partition in 0..3 {
                for offset in batch * 30..(batch + 1) * 30 {
                    let timestamp = offset * i64::from(partition) + offset * 7919 % 40;
                    scan.keep_record(
                        partition,
                        &Record {
                            offset,
                            timestamp,
                            key: None,
                            value: None,
                            headers: Vec::new(),
                        },
                        Decodings::default(),
                    );
                }
                let to = scan.remaining[&partition].start.max((batch + 1) * 30);
                scan.advance(partition, to);
            }
        }
        scan.trim();
        scan
    }

    #[test]
    fn pages_show_each_record_once_forwards_and_backwards() {
        for keeps_last in [false, true] {
            let mut edges: BTreeMap<i32, i64> = (0..3)
                .map(|at| (at, if keeps_last { 300 } else { 0 }))
                .collect();
            let mut shown = Vec::new();
            for _ in 0..18 {
                let range = |edge: i64| {
                    if keeps_last {
                        (edge - 50).max(0)..edge
                    } else {
                        edge..300
                    }
                };
                let page = scan(
                    keeps_last,
                    edges.iter().map(|(at, edge)| (*at, range(*edge))).collect(),
                );
                assert_eq!(page.messages.len(), PAGE);
                shown.extend(page.messages.iter().map(|it| (it.partition, it.offset)));
                edges = page.edges;
            }
            shown.sort_unstable();
            assert_eq!(
                shown,
                (0..3)
                    .flat_map(|at| (0..300).map(move |offset| (at, offset)))
                    .collect::<Vec<_>>()
            );
        }
    }
}
