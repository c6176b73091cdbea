//! Queries about a log's segments: their sizes, timestamps and corrupt ranges.

use std::io;
use std::sync::Arc;

use ottla_base::ids::{Offset, RaftIndex, Term, Timestamp};

use crate::cleaned::set::CleanedState;
use crate::error::{CorruptRange, LogError};
use crate::index::NO_TIMESTAMP;
use crate::partition_log::{Log, SegmentInfo};
use crate::segment::Segment;

impl Log {
    /// Returns the first offset that this replica still stores. Clients see the replicated log
    /// start offset instead.
    #[must_use]
    pub fn local_log_start_offset(&self) -> Offset {
        self.shared().first_offset()
    }

    /// Returns the total size of the data in all segments.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        let shared = self.shared();
        bytes_of(&shared.cleaned.segments) + bytes_of(&shared.segments)
    }

    /// Returns the segments of the Raft log, oldest first. Cleaned segments are not included.
    #[must_use]
    pub fn segments(&self) -> Vec<SegmentInfo> {
        self.shared().segments.iter().map(info).collect()
    }

    /// Returns the segments that consumers read from, oldest first. For the segment that contains
    /// the cleaned end offset, only the estimated size above that offset is reported.
    #[must_use]
    pub fn readable_segments(&self) -> Vec<SegmentInfo> {
        let shared = self.shared();
        let end = shared.cleaned.state.end;
        let seen = |it: SegmentInfo| match it.base_offset < end && end < it.next_offset {
            true => SegmentInfo {
                size_bytes: it.bytes_in(end..it.next_offset),
                ..it
            },
            false => it,
        };
        shared
            .readable_from(Offset(0))
            .map(info)
            .map(seen)
            .collect()
    }

    /// Returns whether all records in a segment are older than `than`. As in Kafka, the file's
    /// modification time is used for batches without a timestamp. May block to load or rebuild the
    /// index.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn is_older(&self, segment: &SegmentInfo, than: Timestamp) -> Result<bool, LogError> {
        if segment.base_offset == segment.next_offset {
            return Ok(true);
        }
        if segment.size_bytes == 0 {
            // The segment's data is missing, so use the age of the next segment.
            let next = self
                .segments()
                .into_iter()
                .find(|it| it.first_index == segment.next_index);
            return next.map_or(Ok(false), |next| self.is_older(&next, than));
        }

        let is_it = |it: &&Arc<Segment>| {
            it.name.first_index == segment.first_index
                && it.lock().end.offset == segment.next_offset
        };
        let Some(found) = self
            .shared()
            .readable_from(Offset(segment.next_offset.0 - 1))
            .next()
            .filter(is_it)
            .cloned()
        else {
            return Ok(false);
        };
        // The first timestamp is much cheaper to read and almost always settles the question.
        if self.first_timestamp_of(&found)? >= than {
            return Ok(false);
        }
        let newest = self.max_timestamp_of(&found)?;
        if newest >= than {
            return Ok(false);
        }
        // If the file was last modified before `than`, all its records are older. Otherwise every
        // batch must have a timestamp.
        let is_old = self.is_modified_before(&found, than)?;
        Ok(is_old || (newest != NO_TIMESTAMP && !found.has_untimed()?))
    }

    /// Returns whether a segment's file was last written before `than`.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn is_written_before(&self, segment: &SegmentInfo, than: Timestamp) -> io::Result<bool> {
        let found = self.shared().segment_of_index(segment.first_index).cloned();
        found.map_or(Ok(false), |it| self.is_modified_before(&it, than))
    }

    fn is_modified_before(&self, segment: &Segment, than: Timestamp) -> io::Result<bool> {
        // The file's time does not cover its tail.
        if segment.file.has_tail() {
            return Ok(false);
        }
        let modified = self.disk.modified(&segment.path())?;
        Ok(modified.is_some_and(|modified| modified < than))
    }

    pub(super) fn first_timestamp_of(&self, segment: &Arc<Segment>) -> io::Result<Timestamp> {
        segment.first_timestamp(|| self.load_index(segment).map(drop))
    }

    pub(super) fn max_timestamp_of(&self, segment: &Arc<Segment>) -> io::Result<Timestamp> {
        segment.max_timestamp(|| self.load_index(segment).map(drop))
    }

    /// Returns all known corrupt ranges in the segments of the Raft log.
    #[must_use]
    pub fn damage(&self) -> Vec<CorruptRange> {
        corrupt_ranges_of(&self.shared().segments)
    }

    /// Returns all known corrupt ranges in the cleaned segments.
    #[must_use]
    pub fn cleaned_damage(&self) -> Vec<CorruptRange> {
        corrupt_ranges_of(&self.shared().cleaned.segments)
    }

    /// Returns the log's compaction progress.
    #[must_use]
    pub fn cleaned(&self) -> CleanedState {
        self.shared().cleaned.state
    }

    /// Returns the total size of the cleaned segments.
    #[must_use]
    pub fn cleaned_bytes(&self) -> u64 {
        bytes_of(&self.shared().cleaned.segments)
    }

    /// Returns the first index and base offset of the active segment, if there is one.
    #[must_use]
    pub fn active_start(&self) -> Option<(RaftIndex, Offset)> {
        self.active()
            .map(|active| (active.name.first_index, active.name.first_offset))
    }

    /// Returns the expected term of the entry at `index` in `segment`, if known.
    pub(super) fn term_in(&self, segment: &Segment, index: RaftIndex) -> Option<Term> {
        segment.cleaned.as_ref().map_or_else(
            || self.shared().epochs.term_at(index),
            |file| file.term_at(index),
        )
    }

    /// Runs `read`, and retries if it fails while cleaned segments are being swapped, because the
    /// swap may have removed a file.
    pub(super) fn retry_on_swap<T, E>(&self, read: impl Fn() -> Result<T, E>) -> Result<T, E> {
        loop {
            let swaps = self.cleaned().swaps;
            match read() {
                Err(_) if self.cleaned().swaps != swaps => {}
                result => return result,
            }
        }
    }
}

pub(super) fn info(segment: &Arc<Segment>) -> SegmentInfo {
    let state = segment.lock();
    SegmentInfo {
        first_index: segment.name.first_index,
        next_index: state.end.index,
        base_offset: segment.name.first_offset,
        next_offset: state.end.offset,
        size_bytes: state.end.pos,
        sealed: state.sealed,
    }
}

fn bytes_of(segments: &[Arc<Segment>]) -> u64 {
    segments.iter().map(|segment| segment.lock().end.pos).sum()
}

pub(super) fn corrupt_ranges_of(segments: &[Arc<Segment>]) -> Vec<CorruptRange> {
    let of = |segment: &Arc<Segment>| {
        let bad = segment.lock().corrupt_spans().to_vec();
        bad.into_iter()
            .map(|bad| segment.corrupt_range(bad))
            .collect::<Vec<_>>()
    };
    segments.iter().flat_map(of).collect()
}
