//! Copies cleaned batches from one replica to another. The copy is addressed by offset rather than
//! by file, because segment boundaries differ between replicas.
//!
//! The source replica may run compaction during the copy. This is safe, because compaction then
//! removes only records that are superseded after the end of the copied range, and tombstones whose
//! values were removed before the copy began. The destination replica would remove the same
//! records.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::flaws::Flaws;
use ottla_base::ids::Offset;
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES};

use super::error::CleanError;
use super::swap::SegmentSwap;
use super::writer::SegmentWriter;
use crate::entry::{SegmentPoint, is_intact, kind_of};
use crate::partition_log::Log;
use crate::segment::Segment;

/// A chunk of entries that a source replica has read from its cleaned segments for a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CleanedChunk {
    /// The entries, in their on-disk format.
    pub entries: Bytes,
    /// The offset at which the next chunk starts. This chunk holds every record from the requested
    /// start offset up to this offset.
    pub next: Offset,
    /// Whether a segment of the source replica ends at `next`.
    pub ends_segment: bool,
    /// The source replica's cleaned end offset, sampled before it read the entries.
    pub end: Offset,
    /// The source replica's tombstone horizon, sampled together with `end`.
    pub horizon: Offset,
    /// The total size of the source replica's cleaned segments.
    pub size_bytes: u64,
}

impl Log {
    /// Reads about `max_bytes` of cleaned entries from the start of `range`, for another replica to
    /// copy. This call blocks unless the range is empty.
    ///
    /// # Errors
    /// Fails if the local entries are corrupt, or on an I/O error.
    pub fn read_cleaned_chunk(
        &self,
        range: Range<Offset>,
        max_bytes: u64,
    ) -> Result<CleanedChunk, CleanError> {
        self.retry_on_swap(|| {
            let cleaned = self.cleaned();
            let lent = CleanedChunk {
                next: range.start,
                end: cleaned.end,
                horizon: cleaned.horizon,
                size_bytes: self.cleaned_bytes(),
                ..CleanedChunk::default()
            };
            if range.is_empty() || range.end > cleaned.end {
                return Ok(lent);
            }

            let mut entries = Vec::new();
            let scanned = self.scan(range.clone(), max_bytes, |_, entry| {
                let fits = entries.is_empty() || (entries.len() + entry.len()) as u64 <= max_bytes;
                entries.extend_from_slice(if fits { entry } else { &[] });
                Ok(fits)
            })?;
            self.shared_mut().cleaned.state.lendings += 1;
            Ok(CleanedChunk {
                entries: entries.into(),
                next: scanned.next,
                ends_segment: scanned.ends_segment,
                ..lent
            })
        })
    }
}

/// The destination replica's state for an in-progress copy of cleaned segments.
pub struct CleanedCopy {
    log: Arc<Log>,
    /// The cleaned end offset after the copy. The source must have compacted at least this far, or
    /// it could send values whose tombstones this replica has already removed.
    end: Offset,
    next: Offset,
    out: Option<SegmentWriter>,
    swap: SegmentSwap,
}

impl CleanedCopy {
    /// Starts a copy that replaces all cleaned segments up to `end`, which must be the base offset
    /// of a producer batch.
    #[must_use]
    pub fn whole(log: &Arc<Log>, end: Offset) -> Self {
        let swap = SegmentSwap {
            after: None,
            offsets: Offset(0)..end,
            segments: Vec::new(),
            horizon: end,
        };
        Self {
            log: Arc::clone(log),
            end,
            next: Offset(0),
            out: None,
            swap,
        }
    }

    /// Starts a copy that replaces the cleaned segment containing `offset`. Returns `None` if there
    /// is no such segment or it is not corrupt.
    #[must_use]
    pub fn for_corrupt_segment(log: &Arc<Log>, offset: Offset) -> Option<Self> {
        let shared = log.shared();
        let is_damaged = |it: &&Arc<Segment>| !it.lock().corrupt_spans().is_empty();
        let (file, state) = (
            shared
                .readable_from(offset)
                .next()
                .filter(is_damaged)?
                .cleaned
                .as_ref()?,
            shared.cleaned.state,
        );
        let offsets = file.name.first_offset..file.end.offset;
        let swap = SegmentSwap {
            after: Some(state.swaps),
            offsets,
            segments: Vec::new(),
            horizon: state.horizon,
        };
        Some(Self {
            log: Arc::clone(log),
            end: state.end,
            next: swap.offsets.start,
            out: None,
            swap,
        })
    }

    /// Returns the range of offsets that remains to be copied.
    #[must_use]
    pub fn remaining_offsets(&self) -> Range<Offset> {
        self.next..self.swap.offsets.end
    }

    /// Writes a chunk that the source replica returned for [`CleanedCopy::remaining_offsets`]. This
    /// call blocks.
    ///
    /// # Errors
    /// Fails if the chunk is invalid or cannot be written. Any error aborts the copy.
    pub fn write_chunk(&mut self, lent: &CleanedChunk) -> Result<(), CleanError> {
        if lent.end < self.end {
            return Err(CleanError::Unfit(
                "the source replica has not compacted far enough",
            ));
        }
        if lent.next <= self.next || lent.next > self.remaining_offsets().end {
            return Err(CleanError::Unfit(
                "the offsets do not match the requested range",
            ));
        }

        self.swap.horizon = self.swap.horizon.min(lent.horizon);
        let mut out = self
            .out
            .take()
            .map_or_else(|| SegmentWriter::create(&self.log, self.next), Ok)?;
        // The records are not parsed, so assume that any of them may be a tombstone.
        out.record_expiring(self.next);
        let mut rest = &lent.entries[..];
        while !rest.is_empty() {
            let (header, records) = take_entry(&mut rest)
                .filter(|(it, _)| it.base_offset < lent.next.0)
                .ok_or(CleanError::Unfit("an entry is corrupt"))?;
            if kind_of(&header).is_none() {
                out.append_batch(&header, records)?;
            }
        }

        self.next = lent.next;
        if lent.ends_segment || self.remaining_offsets().is_empty() {
            self.swap.segments.push(out.finish(self.next, Flaws::NONE)?);
        } else {
            self.out = Some(out);
        }
        Ok(())
    }

    /// Returns the swap that installs the copied segments.
    ///
    /// # Panics
    /// Panics if the copy is incomplete.
    #[must_use]
    pub fn into_swap(self) -> SegmentSwap {
        assert!(
            self.remaining_offsets().is_empty(),
            "compaction-loss: a copy must be complete before it is swapped in"
        );
        self.swap
    }
}

/// Splits off the first entry and returns its header and body. Returns `None` if the entry is
/// truncated or corrupt.
fn take_entry<'a>(entries: &mut &'a [u8]) -> Option<(BatchHeader, &'a [u8])> {
    let header = BatchHeader::parse(entries).ok()?;
    let entry = entries
        .split_off(..header.size_bytes())
        .filter(|entry| is_intact(entry))?;
    SegmentPoint {
        offset: Offset(header.base_offset),
        ..SegmentPoint::default()
    }
    .step(&header, u64::MAX)
    .ok()?;
    Some((header, &entry[HEADER_BYTES..]))
}
