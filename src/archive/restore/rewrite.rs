//! Turns archived batches into batches without producers that leave no offset uncovered. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use ottla_base::ids::Offset;
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES, MAGIC, assemble, crc_matches};
use ottla_protocol::record::take_keyed;
use ottla_store::ArchivedBatches;

/// The most offsets that one batch covers.
const SPAN_MAX: i64 = i32::MAX as i64;
/// The attribute bits of the compression codec and the timestamp type.
const KEPT_ATTRIBUTES: i16 = 0x0f;
/// The highest limit on a decompressed batch that Produce can allow.
const UNPACKED_BYTES_MAX: usize = 256 << 20;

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

/// Builds a batch without a producer that reaches as close to `end` as it can. Also returns its end.
fn spanning(header: &BatchHeader, records: &[u8], end: i64) -> (Bytes, i64) {
    let span = (end - header.base_offset).min(SPAN_MAX);
    let header = BatchHeader {
        base_offset: header.base_offset,
        attributes: header.attributes & KEPT_ATTRIBUTES,
        last_offset_delta: i32::try_from(span - 1).expect("limited above"),
        base_timestamp: header.base_timestamp,
        max_timestamp: header.max_timestamp,
        record_count: header.record_count,
        ..EMPTY
    };
    let batch = assemble(&header, records).expect("the records come from one batch");
    (batch, header.next_offset())
}

/// Returns empty batches that cover `offsets`.
pub(super) fn fillers(mut offsets: Range<i64>) -> Vec<Bytes> {
    let mut batches = Vec::new();
    while !offsets.is_empty() {
        let header = BatchHeader {
            base_offset: offsets.start,
            ..EMPTY
        };
        let (batch, end) = spanning(&header, &[], offsets.end);
        batches.push(batch);
        offsets.start = end;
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
pub(super) struct Rewriter {
    emitted_to: Offset,
    /// The batch that starts at `emitted_to`. It will end where the next one starts.
    held: Option<(BatchHeader, Bytes)>,
}

impl Rewriter {
    /// Creates a rewriter for a log that ends at `log_end`.
    pub(super) fn new(log_end: Offset) -> Self {
        Self {
            emitted_to: log_end,
            held: None,
        }
    }

    /// Returns the offset after the last batch that was returned.
    pub(super) fn emitted_to(&self) -> Offset {
        self.emitted_to
    }

    /// Takes the next batches, and returns those that are complete. Records at or after `end` are
    /// dropped, and so are the transactions that have not committed before it.
    pub(super) fn push(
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
                let kept = match header.next_offset() > end.0 {
                    true => truncate(header, &records, end).ok_or_else(corrupt)?,
                    false => (header, records),
                };
                if kept.0.record_count > 0 {
                    self.emit_to(Offset(offset), &mut out);
                    self.held = Some(kept);
                }
            }
        }
        Ok(out)
    }

    /// Returns the last batches of a log that must end at `end`.
    pub(super) fn finish(mut self, end: Offset) -> Vec<Bytes> {
        let mut out = Vec::new();
        self.emit_to(end, &mut out);
        out
    }

    fn emit_to(&mut self, end: Offset, out: &mut Vec<Bytes>) {
        let mut next = self.emitted_to.0;
        if let Some((header, records)) = self.held.take() {
            let batch;
            (batch, next) = spanning(&header, &records, end.0);
            out.push(batch);
        }
        out.extend(fillers(next..end.0));
        self.emitted_to = end;
    }
}

#[cfg(test)]
mod tests;
