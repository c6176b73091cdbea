//! Copies cleaned batches from one replica to another, by offset: their files end at different offsets.
//!
//! The lender may clean meanwhile. It then removes records that are superseded behind the copy's end, and tombstones
//! whose values were gone before the copy began. The borrower would remove the same.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::error::CleanError;
use super::swap::Swap;
use super::writer::SegmentWriter;
use crate::flaws::Flaws;
use crate::ids::Offset;
use crate::log::entry::{Point, is_intact, kind_of};
use crate::log::partition_log::Log;
use crate::log::segment::Segment;
use crate::protocol::batch::{BatchHeader, HEADER_BYTES};

/// Entries of a replica's cleaned segments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lent {
    /// The entries, as they are stored.
    pub entries: Bytes,
    /// No other record lies between the first offset that was asked for and this one.
    pub next: Offset,
    /// Whether a segment of the lender ends there.
    pub ends_segment: bool,
    /// The lender's cleaned end, before it read them.
    pub end: Offset,
    /// Its horizon at that time.
    pub horizon: Offset,
    /// The size of its cleaned segments.
    pub size_bytes: u64,
}

impl Log {
    /// Reads about `max_bytes` of cleaned entries, from the start of a range on. Blocks, unless the range is empty.
    ///
    /// # Errors
    /// If they are damaged here, or the disk fails.
    pub fn lend_cleaned(&self, range: Range<Offset>, max_bytes: u64) -> Result<Lent, CleanError> {
        self.despite_swaps(|| {
            let cleaned = self.cleaned();
            let lent = Lent {
                next: range.start,
                end: cleaned.end,
                horizon: cleaned.horizon,
                size_bytes: self.cleaned_bytes(),
                ..Lent::default()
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
            Ok(Lent { entries: entries.into(), next: scanned.next, ends_segment: scanned.ends_segment, ..lent })
        })
    }
}

/// A copy under way, at the replica that gets it.
pub struct CleanedCopy {
    log: Arc<Log>,
    /// The cleaned end after the copy. A lender that has cleaned less may have values whose tombstones are gone here.
    end: Offset,
    next: Offset,
    out: Option<SegmentWriter>,
    swap: Swap,
}

impl CleanedCopy {
    /// Begins a copy that replaces all cleaned segments, up to an offset at which a producer's batch began.
    #[must_use]
    pub fn whole(log: &Arc<Log>, end: Offset) -> Self {
        let swap = Swap { after: None, offsets: Offset(0)..end, segments: Vec::new(), horizon: end };
        Self { log: Arc::clone(log), end, next: Offset(0), out: None, swap }
    }

    /// Begins a copy that replaces the cleaned segment with this offset, if there is one and it is damaged.
    #[must_use]
    pub fn of_damaged(log: &Arc<Log>, offset: Offset) -> Option<Self> {
        let shared = log.shared();
        let is_damaged = |it: &&Arc<Segment>| !it.lock().all_bad().is_empty();
        let (file, state) =
            (shared.readable_from(offset).next().filter(is_damaged)?.cleaned.as_ref()?, shared.cleaned.state);
        let offsets = file.name.first_offset..file.end.offset;
        let swap = Swap { after: Some(state.swaps), offsets, segments: Vec::new(), horizon: state.horizon };
        Some(Self { log: Arc::clone(log), end: state.end, next: swap.offsets.start, out: None, swap })
    }

    /// The offsets that are still missing.
    #[must_use]
    pub fn wanted(&self) -> Range<Offset> {
        self.next..self.swap.offsets.end
    }

    /// Writes what was lent of [`CleanedCopy::wanted`]. Blocks.
    ///
    /// # Errors
    /// Why the copy has ended.
    pub fn take(&mut self, lent: &Lent) -> Result<(), CleanError> {
        if lent.end < self.end {
            return Err(CleanError::Unfit("that replica has not cleaned as far"));
        }
        if lent.next <= self.next || lent.next > self.wanted().end {
            return Err(CleanError::Unfit("other offsets were asked for"));
        }
        self.swap.horizon = self.swap.horizon.min(lent.horizon);
        let mut out = self.out.take().map_or_else(|| SegmentWriter::create(&self.log, self.next), Ok)?;
        // The records are not looked at, so any may be a tombstone.
        out.expires(self.next);
        let mut rest = &lent.entries[..];
        while !rest.is_empty() {
            let (header, records) = take_entry(&mut rest)
                .filter(|(it, _)| it.base_offset < lent.next.0)
                .ok_or(CleanError::Unfit("an entry is damaged"))?;
            if kind_of(&header).is_none() {
                out.keep(&header, records)?;
            }
        }
        self.next = lent.next;
        if lent.ends_segment || self.wanted().is_empty() {
            self.swap.segments.push(out.finish(self.next, Flaws::NONE)?);
        } else {
            self.out = Some(out);
        }
        Ok(())
    }

    /// Returns the swap that puts the copy in place.
    ///
    /// # Panics
    /// If offsets are still missing.
    #[must_use]
    pub fn into_swap(self) -> Swap {
        assert!(self.wanted().is_empty(), "compaction-loss: a copy is swapped in whole");
        self.swap
    }
}

/// Takes the first entry if it is whole, and returns its header and what follows that.
fn take_entry<'a>(entries: &mut &'a [u8]) -> Option<(BatchHeader, &'a [u8])> {
    let header = BatchHeader::parse(entries).ok()?;
    let entry = entries.split_off(..header.size_bytes()).filter(|entry| is_intact(entry))?;
    Point { offset: Offset(header.base_offset), ..Point::default() }.step(&header, u64::MAX).ok()?;
    Some((header, &entry[HEADER_BYTES..]))
}
