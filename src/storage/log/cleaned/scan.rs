//! Reads and verifies log entries by offset, in bounded steps, from both cleaned segments and Raft
//! log segments.

use std::ops::Range;

use ottla_base::ids::Offset;
use ottla_protocol::batch::BatchHeader;

use super::error::CleanError;
use crate::disk::DiskFile;
use crate::entry::{EntryFault, term_of};
use crate::error::LogError;
use crate::partition_log::Log;
use crate::segment::entry_reader::{EntryReader, ReadWatcher};

/// How many steps ahead a scan prefetches, so that the disk works while records are processed.
const PREFETCH_STEPS: u64 = 8;

/// The progress made by one scan step.
pub(super) struct ScanProgress {
    pub(super) next: Offset,
    pub(super) bytes: u64,
    pub(super) ends_segment: bool,
}

impl Log {
    /// Calls `each` for the entries of one segment whose offsets are in `range`, until about
    /// `max_bytes` have been read or `each` returns `false`. Offsets that no segment contains are
    /// skipped, because they are below the log start offset. Corruption is returned as an error.
    /// This call blocks.
    pub(super) fn scan(
        &self,
        range: Range<Offset>,
        max_bytes: u64,
        mut each: impl FnMut(&BatchHeader, &[u8]) -> Result<bool, CleanError>,
    ) -> Result<ScanProgress, CleanError> {
        let segment = self.shared().readable_from(range.start).next().cloned();
        let Some(segment) = segment.filter(|segment| segment.name.first_offset < range.end) else {
            return Ok(ScanProgress {
                next: range.end,
                bytes: 0,
                ends_segment: true,
            });
        };

        let (start, end) = (self.find_offset(&segment, range.start)?, segment.lock().end);
        // Linux shortens a long prefetch, so each step only requests a part that is as long as its
        // own read, with an overlap because a step ends at an entry boundary.
        let ahead = start
            .pos
            .saturating_add(max_bytes.saturating_mul(PREFETCH_STEPS));
        let len = max_bytes
            .saturating_mul(2)
            .min(end.pos.saturating_sub(ahead));
        if len > 0 {
            segment.will_read(ahead, ahead + len);
            segment.file.prefetch(ahead, len);
        }

        let (mut at, mut reader) = (
            start,
            EntryReader::incremental(&segment.file, end.pos).watched(&*segment),
        );
        while at.offset < range.end.min(end.offset) && at.pos - start.pos < max_bytes {
            if at.pos >= end.pos {
                self.note_missing(&segment, at, end);
                return Err(LogError::Damaged(Box::new(segment.missing(at, end))).into());
            }
            let entry = reader.entry(at)?.and_then(|(header, next)| {
                match self.term_in(&segment, at.index) {
                    Some(term) if term != term_of(&header) => {
                        Err(EntryFault::Epoch(header.leader_epoch))
                    }
                    Some(_) | None => Ok((header, next)),
                }
            });
            let (header, next) = match entry {
                Ok(entry) => entry,
                Err(fault) => {
                    let bad = self.record_corruption(&segment, at, fault)?;
                    return Err(LogError::Damaged(Box::new(segment.corrupt_range(bad))).into());
                }
            };
            if next.offset > at.offset.max(range.start)
                && !each(&header, reader.bytes(at.pos, header.size_bytes())?)?
            {
                break;
            }
            at = next;
        }

        let next = at.offset.clamp(range.start, range.end);
        Ok(ScanProgress {
            next,
            bytes: at.pos - start.pos,
            ends_segment: at.offset >= end.offset,
        })
    }
}
