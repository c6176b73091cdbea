//! The scrub: incrementally verifies a log's bytes on disk, to find corruption in data that is not
//! being read.

use std::io::IoSlice;
use std::sync::Arc;

use crate::disk::DiskFile;
use crate::entry::{EntryFault, SegmentPoint, term_of};
use crate::error::LogError;
use crate::partition_log::Log;
use crate::segment::Segment;
use crate::segment::entry_reader::EntryReader;

/// How far the scrub stays behind the tail of an active log, because the kernel must write dirty
/// pages back before it can read them directly from the device.
const TAIL_SKIP_BYTES: u64 = 1 << 20;

/// The position at which a scrub resumes.
#[derive(Clone, Debug)]
pub struct ScrubPosition {
    segment: Arc<Segment>,
    at: SegmentPoint,
}

/// The outcome of one scrub step.
#[derive(Debug, Default)]
pub struct ScrubResult {
    /// The position at which to resume, or `None` at the end of the log.
    pub next: Option<ScrubPosition>,
    /// The number of bytes read.
    pub bytes: u64,
    /// The number of entries that were corrupt on disk but intact in the page cache, and were
    /// rewritten from the cache.
    pub rewritten: u64,
}

impl Log {
    /// Reads and verifies about `max_bytes` bytes, starting at `from` or at the start of the log.
    /// Corruption is recorded and reported as if a reader had found it. If `rests` is set, the
    /// partition is hibernating and receives no appends, so its log is scrubbed up to the end.
    /// Blocks.
    ///
    /// # Errors
    /// [`LogError::Closed`] if the log is closed, or a disk error.
    pub fn scrub(
        &self,
        from: Option<ScrubPosition>,
        max_bytes: u64,
        rests: bool,
    ) -> Result<ScrubResult, LogError> {
        let mut done = ScrubResult::default();
        let Some(ScrubPosition { segment, mut at }) = self.scrub_from(from) else {
            return Ok(done);
        };
        if at.pos == 0
            && !segment.lock().corrupt_spans().is_empty()
            && let Some(damage_handler) = self.damage_handler.get()
        {
            damage_handler.remains();
        }

        let (end, upto) = {
            let state = segment.lock();
            let left_out = if rests { 0 } else { TAIL_SKIP_BYTES };
            (
                state.end,
                if state.sealed {
                    state.end.pos
                } else {
                    state.synced.saturating_sub(left_out)
                },
            )
        };
        let mut walker = EntryReader::direct(&segment.file, end.pos);
        while at.pos < upto && done.bytes < max_bytes {
            let known = segment.lock().corruption_at(at.pos);
            if let Some(bad) = known {
                at = bad.to;
                continue;
            }
            let term = self.term_in(&segment, at.index);
            let fault = match walker.entry(at)? {
                Ok((header, next)) if term.is_none_or(|term| term == term_of(&header)) => {
                    done.bytes += next.pos - at.pos;
                    at = next;
                    continue;
                }
                Ok((header, _)) => EntryFault::Epoch(header.leader_epoch),
                Err(fault) => fault,
            };
            at = match self.rewrite(&segment, at)? {
                Some(next) => {
                    done.rewritten += 1;
                    next
                }
                None => self.record_corruption(&segment, at, fault)?.to,
            };
        }

        let is_over = at.pos >= end.pos;
        if is_over
            && at.index < end.index
            && !segment
                .lock()
                .corrupt_spans()
                .iter()
                .any(|bad| bad.from == at)
        {
            self.note_missing(&segment, at, end);
        }
        done.next = if at.pos < upto {
            Some(ScrubPosition { segment, at })
        } else {
            self.scrub_after(Some(&segment))
        };
        Ok(done)
    }

    fn scrub_from(&self, from: Option<ScrubPosition>) -> Option<ScrubPosition> {
        match from {
            Some(place) if self.is_live(&place.segment) => Some(place),
            gone => self.scrub_after(gone.as_ref().map(|place| &*place.segment)),
        }
    }

    /// Returns the start of the segment after `segment`, or of the first segment if `segment` is
    /// `None`. Cleaned segments come before the Raft log segments.
    fn scrub_after(&self, segment: Option<&Segment>) -> Option<ScrubPosition> {
        let place = |it: &Segment| {
            (
                it.cleaned.is_none(),
                it.name.first_index,
                it.name.first_offset,
            )
        };
        let shared = self.shared();
        let next = shared
            .cleaned
            .segments
            .iter()
            .chain(&shared.segments)
            .find(|it| Some(place(it)) > segment.map(place))?;
        Some(ScrubPosition {
            segment: Arc::clone(next),
            at: SegmentPoint::start_of(next.name),
        })
    }

    /// Rewrites an entry that is corrupt on disk from its copy in the page cache. Returns the
    /// position after the entry, or `None` if the cached copy is also corrupt.
    fn rewrite(
        &self,
        segment: &Arc<Segment>,
        at: SegmentPoint,
    ) -> Result<Option<SegmentPoint>, LogError> {
        let next = {
            let writer = self.writer();
            self.check_writable(&writer)?;
            let end = segment.lock().end;
            if at.pos >= end.pos || !self.is_live(segment) {
                return Ok(Some(end));
            }
            let Some((bytes, next)) = self.read_intact(segment, at, end)? else {
                return Ok(None);
            };
            segment
                .file
                .write_at(at.pos, &[IoSlice::new(&bytes)])
                .map_err(|error| self.fail_unless_full(error.into()))?;
            next
        };
        self.sync_if_live(segment)?;
        Ok(Some(next))
    }
}
