//! Turns archived batches into batches without producers that leave no offset uncovered. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use ottla_base::ids::{Offset, ProducerIdentity, Timestamp};
use ottla_bucket::ArchivedBatches;
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES, MAGIC, assemble, crc_matches};
use ottla_protocol::marker::Marker;
use ottla_protocol::record::take_keyed;

/// The most offsets that one batch covers.
const SPAN_MAX: i64 = i32::MAX as i64;
/// The attribute bits of the compression codec and the timestamp type.
const KEPT_ATTRIBUTES: i16 = 0x0f;
/// The highest limit on a decompressed batch that Produce can allow.
const UNPACKED_BYTES_MAX: usize = 256 << 20;

/// A producer id that is never allocated.
pub const UNUSED_PRODUCER: i64 = i64::MAX;

const EMPTY: BatchHeader = BatchHeader {
    base_offset: 0,
    batch_length: 0,
    leader_epoch: -1,
    magic: MAGIC,
    crc: 0,
    attributes: 0,
    last_offset_delta: 0,
    base_timestamp: -1,
    max_timestamp: -1,
    producer_id: -1,
    producer_epoch: -1,
    base_sequence: -1,
    record_count: 0,
};

/// Builds a batch without a producer.
fn anonymous(header: &BatchHeader, records: &[u8]) -> Bytes {
    let header = BatchHeader {
        base_offset: header.base_offset,
        attributes: header.attributes & KEPT_ATTRIBUTES,
        last_offset_delta: header.last_offset_delta,
        base_timestamp: header.base_timestamp,
        max_timestamp: header.max_timestamp,
        record_count: header.record_count,
        ..EMPTY
    };
    assemble(&header, records).expect("the records come from one batch")
}

/// Returns empty batches that cover `offsets`. The log does not serve them.
#[must_use]
pub fn fillers(mut offsets: Range<i64>) -> Vec<Bytes> {
    let mut batches = Vec::new();
    while !offsets.is_empty() {
        let span = (offsets.end - offsets.start).min(SPAN_MAX);
        let header = BatchHeader {
            base_offset: offsets.start,
            last_offset_delta: i32::try_from(span - 1).expect("limited above"),
            ..EMPTY
        };
        batches.push(anonymous(&header, &[]));
        offsets.start += span;
    }
    batches
}

/// Keeps the records before `end`. Returns `None` if the batch cannot be decompressed.
fn truncate(mut header: BatchHeader, packed: &Bytes, end: Offset) -> Option<(BatchHeader, Bytes)> {
    let codec = header.compression().ok()?;
    let plain = codec.decompress(packed, UNPACKED_BYTES_MAX).ok()?;
    let (mut rest, mut count, mut kept_bytes, mut newest) = (&plain[..], 0, 0, i64::MIN);
    while let Ok(record) = take_keyed(&mut rest)
        && header.base_offset + i64::from(record.offset_delta) < end.0
    {
        count += 1;
        header.last_offset_delta = record.offset_delta;
        kept_bytes += record.bytes.len();
        newest = newest.max(header.base_timestamp.saturating_add(record.timestamp_delta));
    }
    header.record_count = count;
    if !header.is_log_append_time() {
        header.max_timestamp = newest;
    }
    Some((header, codec.compress(&plain[..kept_bytes]).into()))
}

/// Rewrites the batches of an archive, which it must be given in order.
pub(crate) struct Rewriter {
    emitted_to: Offset,
    /// The highest timestamp of the last batch.
    newest: Timestamp,
}

impl Rewriter {
    /// Creates a rewriter for a log that ends at `log_end`.
    pub(crate) fn new(log_end: Offset) -> Self {
        Self {
            emitted_to: log_end,
            newest: Timestamp(-1),
        }
    }

    /// Rewrites the next batches. Records at or after `end` are
    /// dropped, and so are the transactions that have not committed before it.
    pub(crate) fn push(
        &mut self,
        read: &ArchivedBatches,
        end: Offset,
    ) -> Result<Vec<Bytes>, String> {
        let transactions = read.transactions.iter();
        let aborted: BTreeMap<(i64, i64), i64> = transactions
            .filter(|it| !it.commits || it.marker >= end)
            .map(|it| ((it.producer.0, it.marker.0), it.first.0))
            .collect();
        let is_aborted = |header: &BatchHeader| {
            let (producer, offset) = (header.producer_id, header.base_offset);
            let next = aborted
                .range((producer, offset)..=(producer, i64::MAX))
                .next();
            header.is_transactional() && next.is_some_and(|(_, first)| *first <= offset)
        };

        let mut out = Vec::new();
        for mut rest in read.fetched.slices.iter().cloned() {
            while let Ok(header) = BatchHeader::parse(&rest) {
                let batch = rest.split_to(header.size_bytes().min(rest.len()));
                let offset = header.base_offset;
                let is_wanted = (self.emitted_to.0..end.0).contains(&offset);
                if !is_wanted || header.is_control() || is_aborted(&header) {
                    continue;
                }
                // The new CRC would otherwise vouch for corrupt records.
                let corrupt = || format!("the archived batch at offset {offset} is corrupt");
                if !crc_matches(&batch) {
                    return Err(corrupt());
                }
                let records = batch.slice(HEADER_BYTES..);
                let (header, records) = match header.next_offset() > end.0 {
                    true => truncate(header, &records, end).ok_or_else(corrupt)?,
                    false => (header, records),
                };
                if header.record_count > 0 {
                    out.extend(fillers(self.emitted_to.0..offset));
                    out.push(anonymous(&header, &records));
                    self.emitted_to = Offset(header.next_offset());
                    self.newest = Timestamp(header.max_timestamp);
                }
            }
        }
        Ok(out)
    }

    /// Returns the batches that continue the log up to `end`.
    pub(crate) fn skip_to(self, end: Offset) -> Vec<Bytes> {
        fillers(self.emitted_to.0..end.0)
    }

    /// Returns the last batches of a log that must end at `end`.
    pub(crate) fn finish(self, end: Offset) -> Vec<Bytes> {
        final_fillers(self.emitted_to.0..end.0, self.newest)
    }
}

/// Like [`fillers`], but the last offset gets a transaction marker, so that consumers reach the end.
#[must_use]
pub fn final_fillers(offsets: Range<i64>, at: Timestamp) -> Vec<Bytes> {
    if offsets.is_empty() {
        return Vec::new();
    }
    let marker = Marker {
        producer: ProducerIdentity::new(UNUSED_PRODUCER, 0),
        commits: true,
        number: None,
        coordinator_epoch: 0,
    };
    let (marker, last) = (marker.encode(at), offsets.end - 1);
    let mut out = fillers(offsets.start..last);
    // The CRC does not cover the base offset.
    out.push([&last.to_be_bytes()[..], &marker[8..]].concat().into());
    out
}

#[cfg(test)]
mod tests;
