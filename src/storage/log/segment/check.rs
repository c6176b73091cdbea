//! Verifies segment data before it is served, every time the data is loaded from disk
//! (`corrupt-served`).

use std::io;

use ottla_base::ids::{RaftIndex, Term};

use super::checked_chunks::{CHUNK_BYTES, chunks};
use super::entry_reader::{EntryReader, ReadWatcher};
use super::resync::resync;
use super::{CorruptSpan, Segment};
use crate::disk::DiskFile;
use crate::entry::{EntryFault, SegmentPoint};
use crate::error::CorruptRange;

/// Two windows of a very large `read_ahead_kb`.
const KERNEL_READ_AHEAD_MAX: u64 = 32 << 20;

impl ReadWatcher for Segment {
    /// Marks chunks that were evicted from the page cache as unverified. This must happen before
    /// the read, which loads them again and would hide the eviction from a later fetch.
    fn will_read(&self, from: u64, to: u64) {
        let mut is_cached = true;
        for chunk in chunks(from, to) {
            is_cached &= self.is_still_cached(chunk, from, to).unwrap_or(false);
        }
        if !is_cached {
            // The kernel also loads what follows.
            let end = self.lock().end.pos.min(to + KERNEL_READ_AHEAD_MAX);
            for chunk in chunks(to, end).filter(|_| to < end) {
                drop(self.is_still_cached(chunk, to, end));
            }
        }
    }
}

impl Segment {
    /// Returns whether a chunk was verified and its part of `from..to` is still cached. If not, the
    /// chunk must be verified again when it is reloaded from disk.
    fn is_still_cached(&self, chunk: u64, from: u64, to: u64) -> io::Result<bool> {
        if !self.lock().checked.is_set(chunk) {
            return Ok(false);
        }
        let (from, to) = (
            from.max(chunk * CHUNK_BYTES),
            to.min((chunk + 1) * CHUNK_BYTES),
        );
        let is_cached = self.file.resident(from, to - from);
        if !matches!(is_cached, Ok(true)) {
            self.lock().checked.set(chunk, false);
        }
        is_cached
    }

    /// Returns the size of the unverified chunks that contain `from..to`.
    pub(crate) fn unverified_bytes(&self, from: u64, to: u64) -> u64 {
        let state = self.lock();
        chunks(from, to)
            .filter(|chunk| !state.checked.is_set(*chunk))
            .map(|chunk| CHUNK_BYTES.min(state.end.pos.saturating_sub(chunk * CHUNK_BYTES)))
            .sum()
    }

    /// Returns a reader for the entry headers before position `end`.
    pub(crate) fn headers(&self, end: u64) -> EntryReader<'_> {
        EntryReader::headers(&self.file, end).watched(self)
    }

    /// Returns a reader for the complete entries before position `end`.
    pub(crate) fn entries(&self, end: u64) -> EntryReader<'_> {
        EntryReader::entries(&self.file, end).watched(self)
    }

    /// Reads `from..to` from disk and verifies each entry in it, so that the range can be served.
    /// Returns newly found corrupt ranges. Blocks.
    ///
    /// The segment index must be loaded. `term_at` looks up the expected term in the log's epoch
    /// table.
    pub(crate) fn check(
        &self,
        from: u64,
        to: u64,
        term_at: &dyn Fn(RaftIndex) -> Option<Term>,
    ) -> io::Result<Vec<CorruptRange>> {
        let range = chunks(from, to);
        let (first_byte, last_byte) = (range.start * CHUNK_BYTES, range.end * CHUNK_BYTES);
        let (mut at, end, repair_generation) = {
            let state = self.lock();
            let Some(at) = state
                .index
                .as_ref()
                .and_then(|index| index.seek_pos(first_byte))
            else {
                return Ok(Vec::new());
            };
            (at, state.end, state.repair_generation)
        };

        let mut found = Vec::new();
        let mut walker = self.entries(end.pos);
        while at.pos < end.pos.min(last_byte) {
            let known = self.lock().corruption_at(at.pos);
            if let Some(bad) = known {
                at = bad.to;
                continue;
            }
            let entry = match walker.header(at)? {
                Ok((_, next)) if next.pos <= first_byte && walker.header(next)?.is_ok() => Ok(next),
                Ok((header, _))
                    if term_at(at.index)
                        .is_some_and(|term| term.0 != epoch(header.leader_epoch)) =>
                {
                    Err((EntryFault::Epoch(header.leader_epoch), None))
                }
                Ok((_, next)) => match walker.entry(at)? {
                    Ok(_) => Ok(next),
                    Err(fault) => {
                        let is_confirmed = walker.confirmed_header(at, end)?.is_ok();
                        Err((fault, is_confirmed.then_some(next)))
                    }
                },
                Err(fault) => Err((fault, None)),
            };
            at = match entry {
                Ok(next) => next,
                Err((fault, next)) => {
                    let mut state = self.lock();
                    let to = next
                        .or_else(|| state.index.as_ref()?.after(at.pos))
                        .unwrap_or(state.end);
                    let bad = CorruptSpan {
                        from: at,
                        to,
                        fault,
                    };
                    if state.repair_generation == repair_generation && state.add_corruption(bad) {
                        found.push(self.corrupt_range(bad));
                    }
                    to
                }
            };
        }

        let mut state = self.lock();
        if state.repair_generation != repair_generation {
            return Ok(found);
        }
        // The last entry was verified to its end, which may be past the requested range.
        (range.start..range.end.max(at.pos / CHUNK_BYTES))
            .for_each(|chunk| state.checked.set(chunk, true));
        Ok(found)
    }

    /// Finds the end of the corrupt range that starts at `at`. Blocks.
    ///
    /// If the entry's header is still valid and another entry follows it, the range covers only
    /// this entry. Otherwise it ends at the first position from which intact entries with a term of
    /// at least `floor` lead to `known`.
    pub(crate) fn corruption_end(
        &self,
        at: SegmentPoint,
        fault: EntryFault,
        known: SegmentPoint,
        floor: Term,
    ) -> io::Result<SegmentPoint> {
        if known.pos <= at.pos || known.index <= at.index {
            return Ok(known);
        }
        let mut walker = self.headers(known.pos);
        if matches!(fault, EntryFault::Crc | EntryFault::Epoch(_))
            && let Ok((_, next)) = walker.header(at)?
            && (next == known || walker.header(next)?.is_ok())
        {
            return Ok(next);
        }
        self.will_read(at.pos, known.pos);
        resync(&self.file, at, known, floor)
    }

    /// Returns the position up to which `from..to` is verified and in the page cache, and can
    /// therefore be served without blocking.
    pub(crate) fn trusted_until(&self, from: u64, to: u64) -> io::Result<u64> {
        for chunk in chunks(from, to) {
            let start = from.max(chunk * CHUNK_BYTES);
            if !(self.is_still_cached(chunk, from, to)? && self.lock().checked.is_trusted(start)) {
                return Ok(start);
            }
        }
        Ok(to)
    }
}

/// Converts a leader epoch to a term. A negative epoch maps to a term that no entry has.
fn epoch(epoch: i32) -> u64 {
    u64::try_from(epoch).unwrap_or(u64::MAX)
}
