//! Splits a partition's part of a Fetch response into batches. Pure.

use bytes::Bytes;
use ottla_base::ids::{Offset, Timestamp};
use ottla_client::{Batches, BatchesError};
use ottla_protocol::batch::{BatchHeader, MAGIC};

use crate::source::OFFSET_MAX;
use crate::tracker::Fault;

const MAGIC_AT: usize = 16;

/// A partition's part of a Fetch response.
pub(super) struct Fetched {
    pub(super) records: Bytes,
    pub(super) log_start: Offset,
    pub(super) high_watermark: Offset,
    /// When the request was sent.
    pub(super) asked_at: Timestamp,
    /// `delete.retention.ms`, if the topic is compacted.
    pub(super) tombstones_ms: Option<i64>,
}

pub(super) type ParsedBatch = Result<(BatchHeader, Bytes), BatchesError>;

/// Returns the batches whose offsets can be trusted. The CRC does not cover the base offset, and a
/// corrupt one looks like a gap until the next batch contradicts it.
pub(super) fn ordered_batches(
    fetched: &Fetched,
    Offset(offset): Offset,
) -> Result<Vec<ParsedBatch>, Fault> {
    let magic = fetched.records.get(MAGIC_AT).map(|it| it.cast_signed());
    if let Some(magic) = magic.filter(|it| *it != MAGIC) {
        return Err(invalid(&BatchesError::OldFormat { offset, magic }));
    }
    let (mut batches, mut end, mut is_unconfirmed) = (Vec::new(), 0, false);
    for batch in Batches::new(fetched.records.clone(), offset) {
        match &batch {
            Err(error @ BatchesError::Backwards { .. }) => return Err(invalid(error)),
            Err(_) => is_unconfirmed = false,
            Ok((header, _))
                if header.base_offset < end
                    || header.last_offset_delta < 0
                    || header.next_offset() > OFFSET_MAX =>
            {
                return Err(invalid(&format!(
                    "a batch after offset {offset} has the impossible offset {}",
                    header.base_offset
                )));
            }
            // Kafka reads the high watermark before the records. The next response has both.
            Ok((header, _)) if header.next_offset() > fetched.high_watermark.0 => break,
            Ok((header, _)) => {
                is_unconfirmed = !batches.is_empty()
                    && end < header.base_offset
                    && header.next_offset() < fetched.high_watermark.0;
                end = header.next_offset();
            }
        }
        batches.push(batch);
    }
    batches.pop_if(|_| is_unconfirmed);
    Ok(batches)
}

pub(super) fn invalid(why: &dyn std::fmt::Display) -> Fault {
    Fault::failed(format!(
        "{why}; move the partition's leader at the source, or delete the records up to there"
    ))
}
