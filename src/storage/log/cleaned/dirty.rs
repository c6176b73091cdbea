//! Measures the dirty (uncompacted) part of a log and how much of it is eligible for compaction.

use std::ops::Range;
use std::sync::Arc;

use ottla_base::ids::{Offset, Timestamp};

use crate::contents::info;
use crate::error::LogError;
use crate::partition_log::Log;
use crate::segment::Segment;

/// Statistics about the dirty part of a log, which is the part after the cleaned end offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DirtyStats {
    /// The size of the dirty part.
    pub bytes: u64,
    /// The timestamp of the first batch in the first dirty segment, if it has one.
    pub since: Option<Timestamp>,
    /// The timestamp of the first batch in the active segment, if it has one.
    pub active_since: Option<Timestamp>,
    /// The number of dirty bytes that are eligible for compaction.
    pub cleanable_bytes: u64,
    /// The end offset of the cleanable range, or `None` if nothing is cleanable.
    pub cleanable_end: Option<Offset>,
    /// Whether a sealed segment was excluded because its records are too recent.
    pub is_too_young: bool,
}

impl Log {
    /// Measures the dirty part of the log, starting at `stable.start`. A sealed segment is
    /// cleanable up to `stable.end` if none of its records is newer than `older_than`. This call
    /// blocks, because it reads timestamps from the segment files.
    ///
    /// # Errors
    /// Returns any I/O error from the disk.
    pub fn dirty(
        &self,
        stable: Range<Offset>,
        older_than: Option<Timestamp>,
    ) -> Result<DirtyStats, LogError> {
        let from = stable.start.max(self.cleaned().end);
        let segments: Vec<Arc<Segment>> = self.shared().readable_from(from).cloned().collect();
        let mut dirty = DirtyStats::default();
        for segment in segments {
            let info = info(&segment);
            let (start, end) = (info.base_offset.max(from), info.next_offset);
            if end <= start {
                continue;
            }

            let since = || {
                self.first_timestamp_of(&segment)
                    .map(|time| Some(time).filter(|time| time.0 >= 0))
            };
            if dirty.bytes == 0 {
                dirty.since = since()?;
            }
            dirty.bytes += info.bytes_in(start..end);
            if !info.sealed {
                dirty.active_since = since()?;
            } else if start < stable.end && !dirty.is_too_young {
                dirty.is_too_young =
                    older_than.is_some() && Some(self.max_timestamp_of(&segment)?) > older_than;
                if !dirty.is_too_young {
                    dirty.cleanable_end = Some(end.min(stable.end));
                    dirty.cleanable_bytes += info.bytes_in(start..end.min(stable.end));
                }
            }
        }
        Ok(dirty)
    }

    /// Returns the offset of the first tombstone or transaction marker in the cleaned segments that
    /// may be removed once the tombstone horizon passes it.
    #[must_use]
    pub fn first_expiring(&self) -> Option<Offset> {
        self.shared()
            .cleaned
            .segments
            .iter()
            .find_map(|segment| segment.cleaned.as_ref()?.first_expiring)
    }
}
