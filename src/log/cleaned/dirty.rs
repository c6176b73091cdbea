//! How much of a log is not cleaned, and how much of that may be.

use std::ops::Range;
use std::sync::Arc;

use crate::ids::{Offset, Timestamp};
use crate::log::contents::info;
use crate::log::error::LogError;
use crate::log::partition_log::Log;
use crate::log::segment::Segment;

/// The part of a log behind its cleaned end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dirty {
    /// Its size.
    pub bytes: u64,
    /// The time of the first batch of its first segment, if that has one.
    pub since: Option<Timestamp>,
    /// The same for the active segment.
    pub active_since: Option<Timestamp>,
    /// The size of what may be cleaned.
    pub cleanable_bytes: u64,
    /// Where that ends, if there is any.
    pub cleanable_end: Option<Offset>,
    /// Whether a sealed segment is left out because its records are too young.
    pub is_too_young: bool,
}

impl Log {
    /// Looks at what is dirty from `stable.start` on. Sealed segments may be cleaned up to `stable.end`, if they have no
    /// record later than `older_than`. Blocks: timestamps are in the files.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn dirty(&self, stable: Range<Offset>, older_than: Option<Timestamp>) -> Result<Dirty, LogError> {
        let from = stable.start.max(self.cleaned().end);
        let segments: Vec<Arc<Segment>> = self.shared().readable_from(from).cloned().collect();
        let mut dirty = Dirty::default();
        for segment in segments {
            let info = info(&segment);
            let (start, end) = (info.base_offset.max(from), info.next_offset);
            if end <= start {
                continue;
            }
            let since = || self.first_timestamp_of(&segment).map(|time| Some(time).filter(|time| time.0 >= 0));
            if dirty.bytes == 0 {
                dirty.since = since()?;
            }
            dirty.bytes += info.bytes_in(start..end);
            if !info.sealed {
                dirty.active_since = since()?;
            } else if start < stable.end && !dirty.is_too_young {
                dirty.is_too_young = older_than.is_some() && Some(self.max_timestamp_of(&segment)?) > older_than;
                if !dirty.is_too_young {
                    dirty.cleanable_end = Some(end.min(stable.end));
                    dirty.cleanable_bytes += info.bytes_in(start..end.min(stable.end));
                }
            }
        }
        Ok(dirty)
    }

    /// The lowest offset in the cleaned segments at which a horizon above it may remove something.
    #[must_use]
    pub fn first_expiring(&self) -> Option<Offset> {
        self.shared().cleaned.segments.iter().find_map(|segment| segment.cleaned.as_ref()?.first_expiring)
    }
}
