//! Reads new records from the log and classifies them for a group. Records are only parsed if the
//! group's configs need their keys, headers or timestamps.

use ottla_protocol::extension::DEAD_LETTER_HEADER_PREFIX;
use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;

use bytes::Bytes;
use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{Offset, Timestamp, TopicId};
use ottla_log::AbortedTxn;
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES};
use ottla_protocol::compression::Compression;
use ottla_protocol::extension::{
    AMQP_HEADER, DELIVER_AT_HEADER, EXPIRES_AT_HEADER, REDRIVE_GROUP_HEADER, REDRIVE_TOPIC_HEADER,
};
use ottla_protocol::record::{Record, parse_record};
use ottla_replica::watermarks::Watermarks;
use ottla_replica::{ReadLimit, RepairWait, Replica};
use ottla_state::group_config::{ReadRules, YEAR_MS};
use ottla_state::queues::{DeadLetterCause, Outcome};

use crate::batches::{BatchCache, DecodedBatch, split_batches};
use crate::delivery::{AT_ONCE, SCAN_SPANS, Scanned, ScannedRecords};
use crate::error::QueueError;
use crate::span::BatchRef;

/// The number of bytes that one scan reads.
const SCAN_BYTES: usize = 256 << 10;
/// The number of records that one scan parses at most.
const PARSED_RECORDS_MAX: usize = 10_000;

/// One scan for one group.
pub(crate) struct Scan<'a> {
    group: &'a str,
    rules: ReadRules,
    now: Timestamp,
    flaws: Flaws,
    topic: TopicId,
    /// The outcome of offsets that the log no longer has.
    gap: Outcome,
    /// The offset after the last result.
    next: i64,
    parsed: usize,
    results: Vec<Scanned>,
}

impl<'a> Scan<'a> {
    pub(crate) fn new(
        group: &'a str,
        rules: ReadRules,
        from: i64,
        now: Timestamp,
        flaws: Flaws,
    ) -> Self {
        Self {
            group,
            rules,
            now,
            flaws,
            topic: TopicId::ZERO,
            gap: Outcome::Deleted,
            next: from,
            parsed: 0,
            results: Vec::new(),
        }
    }

    /// Returns consecutive results, starting at the scan's first offset.
    pub(crate) async fn run(
        mut self,
        replica: &Replica,
        marks: Watermarks,
        cache: &BatchCache,
    ) -> Result<Vec<Scanned>, QueueError> {
        let limit = ReadLimit {
            bytes: SCAN_BYTES,
            whole_first: true,
            is_copied: true,
        };
        let (from, patience) = (Offset(self.next), &mut RepairWait::default());
        let (fetched, aborted) = match self.rules.is_read_committed {
            true => replica.read_committed(marks, from, limit, patience).await?,
            false => (
                replica.read(marks, from, limit, patience).await?,
                Vec::new(),
            ),
        };

        self.topic = replica.id().topic;
        if replica.config().compact || replica.log().cleaned_bytes() > 0 {
            self.gap = Outcome::Compacted;
        }
        let is_recompressed = replica
            .config()
            .compression
            .is_some_and(|it| it != Compression::None);
        for (header, bytes) in split_batches(fetched.slices) {
            let batch = BatchRef {
                first: header.base_offset,
                end: header.next_offset(),
                bytes: bytes.len(),
            };
            let whole = ScannedRecords {
                batch,
                key: None,
                due: AT_ONCE,
                expires: None,
                defect: None,
            };
            self.push_gap(replica, batch.first);

            if header.is_control() || self.is_aborted(&header, &aborted) {
                self.push(batch.end, Err(Outcome::Skipped));
            } else if !self.needs_records(&header, &bytes, is_recompressed) {
                self.push(batch.end, Ok(whole));
            } else if let Some(decoded) = cache.decode(replica, header, bytes).await? {
                self.add_records(&decoded, whole);
            } else {
                let defect = Some(DeadLetterCause::Unreadable);
                self.push(batch.end, Ok(ScannedRecords { defect, ..whole }));
            }
            if self.is_full() {
                return Ok(self.results);
            }
        }
        self.push_gap(replica, fetched.next_offset.0);
        Ok(self.results)
    }

    fn push_gap(&mut self, replica: &Replica, end: i64) {
        let is_failover = self.next < end
            && (replica.machine().lock().mirror()).is_some_and(|it| it.has_skipped(self.next..end));
        self.push(
            end,
            Err(if is_failover {
                Outcome::Skipped
            } else {
                self.gap
            }),
        );
    }

    fn is_full(&self) -> bool {
        self.results.len() >= SCAN_SPANS || self.parsed >= PARSED_RECORDS_MAX
    }

    /// Adds a result for the offsets up to `end`.
    fn push(&mut self, end: i64, records: Result<ScannedRecords, Outcome>) {
        let offsets: Range<i64> = self.next..end;
        if offsets.is_empty() {
            return;
        }
        self.next = end;
        match self.results.last_mut() {
            Some(last)
                if last.records == records && records.ok().is_none_or(|it| it.key.is_none()) =>
            {
                last.offsets.end = end;
            }
            _ => self.results.push(Scanned { offsets, records }),
        }
    }

    fn is_aborted(&self, header: &BatchHeader, aborted: &[AbortedTxn]) -> bool {
        let contains_batch = |it: &AbortedTxn| {
            it.producer.0 == header.producer_id
                && (it.first.0..it.marker.0).contains(&header.base_offset)
        };
        header.is_transactional()
            && !self.flaws.has(Flaw::QueueAbortedDelivered)
            && aborted.iter().any(contains_batch)
    }

    fn needs_records(&self, header: &BatchHeader, batch: &Bytes, is_recompressed: bool) -> bool {
        let is_compacted =
            i64::from(header.record_count) != header.next_offset() - header.base_offset;
        // A redrive writes uncompressed batches of redriven records only, so the first record of a
        // batch is enough to recognize them, unless the topic recompresses its batches.
        let is_redriven = || {
            header.compression().is_ok_and(|it| it == Compression::None)
                && parse_record(batch.slice(HEADER_BYTES..), header)
                    .is_ok_and(|record| header_value(&record, REDRIVE_GROUP_HEADER).is_some())
        };
        let ReadRules {
            is_ordered,
            is_scheduled,
            ttl_ms,
            ..
        } = self.rules;
        is_ordered
            || is_scheduled
            || ttl_ms.is_some()
            || is_compacted
            || is_recompressed
            || is_redriven()
    }

    fn add_records(&mut self, decoded: &DecodedBatch, whole: ScannedRecords) {
        let count = usize::try_from(decoded.header.record_count).unwrap_or(0);
        self.results.reserve(count.min(SCAN_SPANS));
        for (offset, record) in decoded.records(self.next..whole.batch.end) {
            let records = match record {
                Some(record) => self.classify(&record, whole),
                None => Ok(ScannedRecords {
                    defect: Some(DeadLetterCause::Unreadable),
                    ..whole
                }),
            };
            self.push(offset, Err(self.gap));
            self.push(offset + 1, records);
            self.parsed += 1;
            if self.is_full() {
                return;
            }
        }
        self.push(whole.batch.end, Err(self.gap));
    }

    fn classify(
        &self,
        record: &Record,
        mut scanned: ScannedRecords,
    ) -> Result<ScannedRecords, Outcome> {
        if header_value(record, REDRIVE_GROUP_HEADER).is_some_and(|it| it != ottla_base::namespace::local(self.group).as_bytes())
            // A worker may have forwarded the record with its headers.
            && header_value(record, REDRIVE_TOPIC_HEADER).is_none_or(|it| it == self.topic.to_string().as_bytes())
        {
            return Err(Outcome::Skipped);
        }
        if let Some(key) = record.key.as_ref().filter(|_| self.rules.is_ordered) {
            let mut hasher = DefaultHasher::new();
            hasher.write(key);
            scanned.key = Some(hasher.finish());
        }
        if let Some(ttl_ms) = self.rules.ttl_ms.filter(|_| record.timestamp >= 0) {
            scanned.expires = Some(Timestamp(record.timestamp.saturating_add(ttl_ms)));
        }

        if self.rules.is_scheduled {
            let latest = Timestamp(self.now.0.saturating_add(YEAR_MS));
            let due = header_time(record, DELIVER_AT_HEADER).filter(|due| *due <= Some(latest));
            match (due, header_time(record, EXPIRES_AT_HEADER)) {
                (Some(due), Some(expires)) => {
                    let due = due.filter(|_| !self.flaws.has(Flaw::QueueScheduleIgnored));
                    scanned.due = due.unwrap_or(AT_ONCE);
                    let expires = expires.filter(|_| !is_amqp_dead_letter(record));
                    scanned.expires = scanned.expires.into_iter().chain(expires).min();
                }
                _ => scanned.defect = Some(DeadLetterCause::InvalidSchedule),
            }
        }
        Ok(scanned)
    }
}

/// JMS applications expect to find an expired message in its dead-letter queue.
fn is_amqp_dead_letter(record: &Record) -> bool {
    let mut names = record.headers.iter().map(|it| &it.key);
    header_value(record, AMQP_HEADER).is_some()
        && names.any(|it| it.starts_with(DEAD_LETTER_HEADER_PREFIX.as_bytes()))
}

/// Returns the value of the last header with this name. A null value counts as empty.
fn header_value<'a>(record: &'a Record, name: &str) -> Option<&'a [u8]> {
    let header = record
        .headers
        .iter()
        .rfind(|it| it.key == name.as_bytes())?;
    Some(header.value.as_deref().unwrap_or_default())
}

/// Returns `None` if the header is malformed, and `Some(None)` if it is absent.
fn header_time(record: &Record, name: &str) -> Option<Option<Timestamp>> {
    let Some(value) = header_value(record, name) else {
        return Some(None);
    };
    let ms: i64 = std::str::from_utf8(value).ok()?.trim().parse().ok()?;
    (ms >= 0).then_some(Some(Timestamp(ms)))
}
