//! What the WAL's files contain, and when they must be switched, recycled and zeroed (decision 18).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_base::ids::PartitionId;

use super::extents::{Extent, Extents};
use super::file::WalFile;
use super::frame::HEADERS_BYTES;
use crate::backlog::Backlog;
use crate::segment::Segment;

/// The age at which the active file is replaced. New frames overwrite it at twice this age.
const SWITCH_AGE: Duration = Duration::from_secs(20);
/// Like [`SWITCH_AGE`], if syncing the file's segments costs more than zeroing it. There is a limit
/// even then, because only a sync reveals that a segment cannot be written.
const LATE_SWITCH_AGE: Duration = Duration::from_secs(30);
const RECYCLE_TIME: Duration = Duration::from_secs(10);
/// The age at which a frame no longer waits for another frame to overwrite it.
const ZERO_AGE: Duration = Duration::from_secs(44);
/// The age at which a frame must be gone. The rest of [`ERASURE_LIMIT`] is for a slow disk.
const ERASED_AGE: Duration = Duration::from_secs(48);
const ERASURE_LIMIT: Duration = Duration::from_secs(60);
/// The time for erasing the frames of an earlier process, whose age is unknown.
const INHERITED_TIME: Duration = Duration::from_secs(5);
/// The least that syncing a segment costs.
pub(super) const SYNC_BYTES: u64 = 16 << 10;
/// A file with records of this many partitions is recycled twice as fast. Each step journals every
/// inode that was modified since the previous step, so slower recycling writes more.
const MANY_PARTITIONS: usize = 256;

/// The partitions that have records in a WAL file, each with its segments and the position after
/// their last record.
pub(super) type Segments = BTreeMap<PartitionId, Vec<(Arc<Segment>, u64)>>;

/// Counts of what the WAL has written or refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalCounts {
    /// The bytes of log entries.
    pub record_bytes: u64,
    /// The bytes of frame headers and file headers.
    pub header_bytes: u64,
    /// The bytes that align frames to blocks.
    pub padding_bytes: u64,
    /// The bytes of zeros that extended or erased a file.
    pub zero_bytes: u64,
    /// The flushes for which there was no space.
    pub fallbacks: u64,
}

/// The arrays are indexed by file number.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) segments: [Segments; 2],
    pub(super) extents: [Extents; 2],
    pub(super) active: usize,
    /// The inactive file. `None` while it starts a new epoch.
    pub(super) inactive: Option<WalFile>,
    /// Set while the inactive file has valid frames.
    pub(super) recycling: Option<Recycling>,
    /// By how much the last recycling missed its deadline.
    overrun: Duration,
    /// The segments to write back before the next tick, each with the position to reach.
    pub(super) to_write_back: Vec<(Weak<Segment>, u64)>,
    pub(super) writeback: Option<Backlog>,
    pub(super) has_unsynced_zeros: bool,
    pub(super) counts: WalCounts,
    first_tick: Option<Duration>,
    /// The time of the last tick.
    pub(super) now: Duration,
    /// The number of ticks since the last frame ended.
    pub(super) quiet_ticks: u8,
    /// Set during a frame, so that a stalled disk does not look idle.
    pub(super) is_writing: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Recycling {
    estimated_bytes: u64,
    pub(super) done_bytes: u64,
    deadline: Duration,
}

/// The state that only the recycling thread uses.
#[derive(Debug, Default)]
pub(super) struct Recycler {
    /// The segments that remain to be synced, last one first. `None` before a file's first step.
    pub(super) segments: Option<Vec<Unsynced>>,
    /// A failed sync is never retried. The next startup needs the file's frames.
    pub(super) has_failed: bool,
}

#[derive(Debug)]
pub(super) struct Unsynced {
    /// Weak, because a deleted file keeps its space while it is open.
    pub(super) segment: Weak<Segment>,
    /// The position after the segment's last record in the WAL file.
    pub(super) needed: u64,
}

impl Contents {
    pub(super) fn inactive_number(&self) -> usize {
        1 - self.active
    }

    /// Returns whether a whole interval between ticks has passed without a frame.
    pub(super) fn is_idle(&self) -> bool {
        self.quiet_ticks >= 2
    }

    pub(super) fn tick(&mut self, now: Duration) {
        self.first_tick.get_or_insert(now);
        self.now = now;
        self.quiet_ticks = self.quiet_ticks.saturating_add(u8::from(!self.is_writing));
        self.select_zeros();
    }

    /// Selects the stale frames that new frames will not overwrite in time.
    fn select_zeros(&mut self) {
        let (now, is_idle) = (self.now, self.is_idle());
        let recent = |extents: &Extents| extents.bytes_since(now.saturating_sub(SWITCH_AGE));
        let reach = HEADERS_BYTES as u64 + self.extents.iter().map(recent).sum::<u64>() * 5 / 4;
        for extents in &mut self.extents {
            extents.set_due(|extent| {
                let wait = match extent.range.end <= reach {
                    true => ZERO_AGE,
                    false => SWITCH_AGE,
                };
                is_idle || extent.written_at.is_none_or(|at| at + wait <= now)
            });
        }
    }

    pub(super) fn is_active_file_old(&self) -> bool {
        let extents = &self.extents[self.active];
        // A disk that is slow to sync the segments must start earlier to meet the erasure limit.
        let now = self.now + self.overrun;
        let is_older = |age| extents.valid_since().is_some_and(|at| at + age <= now);
        // Switching late saves a third of the syncs.
        let saved_bytes = self.segments[self.active].len() as u64 * SYNC_BYTES / 3;
        is_older(LATE_SWITCH_AGE) || (is_older(SWITCH_AGE) && saved_bytes <= extents.valid_bytes())
    }

    /// Switches to the inactive file if it is empty and `active` is not. Returns whether it did.
    pub(super) fn switch(&mut self, active: &mut WalFile) -> bool {
        let is_usable = |inactive: &&mut WalFile| inactive.is_empty() && !active.is_empty();
        let Some(inactive) = self.inactive.as_mut().filter(is_usable) else {
            return false;
        };
        std::mem::swap(active, inactive);
        let full = std::mem::replace(&mut self.active, active.number);
        let cost =
            |(segment, _): &(Arc<Segment>, u64)| SYNC_BYTES.max(segment.lock().dirty_bytes());
        self.recycling = Some(Recycling {
            // The segments keep growing until they are synced.
            estimated_bytes: self.segments[full]
                .values()
                .flatten()
                .map(cost)
                .sum::<u64>()
                + self.extents[full].valid_bytes() / 4,
            done_bytes: 0,
            deadline: self.now + RECYCLE_TIME,
        });
        true
    }

    /// Takes back the inactive file, which has durably started a new epoch.
    pub(super) fn end_recycling(&mut self, file: WalFile) {
        self.extents[file.number].invalidate();
        self.inactive = Some(file);
        if let Some(recycling) = self.recycling.take() {
            self.overrun = self.now.saturating_sub(recycling.deadline);
        }
        self.select_zeros();
    }

    /// Returns the work that frees the inactive file, or both files if the WAL is idle. It keeps
    /// ahead of the frames, so that it is done before the active file is half full.
    pub(super) fn recycle_backlog(&self, file_bytes: u64) -> Option<Backlog> {
        let filled = self.extents[self.active].valid_bytes();
        let Some(recycling) = self.recycling else {
            return (self.is_idle() && filled > 0).then_some(Backlog {
                bytes: filled,
                overdue_bytes: 0,
                deadline: self.now + RECYCLE_TIME,
            });
        };
        let has_many = self.segments[self.inactive_number()].len() >= MANY_PARTITIONS;
        let capacity = file_bytes.saturating_sub(HEADERS_BYTES as u64);
        let (half, speed) = (capacity / 2, if has_many { 2 } else { 1 });
        let left_of = |bytes: u64| bytes.saturating_sub(recycling.done_bytes);
        Some(Backlog {
            bytes: left_of(recycling.estimated_bytes),
            overdue_bytes: match filled < half {
                true => left_of(recycling.estimated_bytes * speed * filled / half),
                false => u64::MAX,
            },
            deadline: recycling.deadline,
        })
    }

    pub(super) fn is_erasure_late(&self) -> bool {
        self.extents.iter().any(|extents| {
            let stale = extents
                .stale()
                .filter_map(|it| it.written_at.or(self.first_tick));
            stale
                .chain(extents.valid_since())
                .any(|at| at + ERASURE_LIMIT < self.now)
        })
    }

    pub(super) fn erase_backlog(&self) -> Option<Backlog> {
        let due = || self.extents.iter().flat_map(Extents::due);
        let oldest = due().map(|it| it.written_at).min()?;
        Some(Backlog {
            bytes: due().map(Extent::bytes).sum(),
            overdue_bytes: 0,
            deadline: match oldest {
                Some(at) => at + ERASED_AGE,
                None => self.first_tick? + INHERITED_TIME,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn a_file_with_many_partitions_is_recycled_sooner() {
        let overdue_at_a_quarter = |partitions| {
            let mut contents = Contents {
                recycling: Some(Recycling {
                    estimated_bytes: 1000,
                    done_bytes: 0,
                    deadline: RECYCLE_TIME,
                }),
                ..Contents::default()
            };
            for partition in (0..partitions).map(PartitionIndex) {
                let topic = TopicId([1; 16]);
                contents.segments[1].insert(PartitionId { topic, partition }, Vec::new());
            }
            let start = HEADERS_BYTES as u64;
            contents.extents[0].add_frame(start..start + (1 << 20), Duration::ZERO);
            let backlog = contents.recycle_backlog(start + (4 << 20));
            backlog.map(|it| it.overdue_bytes)
        };
        assert_eq!(overdue_at_a_quarter(100), Some(500));
        assert_eq!(overdue_at_a_quarter(1000), Some(1000));
    }
}
