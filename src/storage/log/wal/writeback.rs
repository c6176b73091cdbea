//! Writes the segments of WAL records to the device early, without syncing them.
//!
//! The kernel writes all dirty pages at once when they expire, when memory is short or when another
//! program syncs the filesystem. Frames would wait for all of them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::recycle::unless_removed;
use super::writer::Wal;
use crate::backlog::Backlog;
use crate::disk::Writeback;

/// Fewer dirty bytes are not worth an operation.
const DIRTY_BYTES_MIN: u64 = 64 << 10;
/// The time until the next [`Wal::plan_writeback`].
const INTERVAL: Duration = Duration::from_secs(1);

impl Wal {
    /// Selects the segments for [`Wal::writeback_step`]. Call this after each tick.
    pub fn plan_writeback(&self) {
        let contents = &mut *self.contents.lock();
        let (mut segments, mut bytes) = (Vec::new(), 0);
        for (segment, _) in contents.segments[contents.active].values().flatten() {
            let state = segment.lock();
            if state.dirty_bytes() >= DIRTY_BYTES_MIN {
                segments.push((Arc::downgrade(segment), state.end.pos));
                bytes += state.dirty_bytes();
            }
        }
        contents.to_write_back = segments;
        contents.writeback = (bytes > 0).then_some(Backlog {
            bytes,
            overdue_bytes: 0,
            deadline: contents.now + INTERVAL,
        });
    }

    /// Returns the work that remains for [`Wal::writeback_step`]. Does not block.
    #[must_use]
    pub fn writeback_backlog(&self) -> Option<Backlog> {
        self.contents.lock().writeback
    }

    /// Starts writing about `bytes` of the selected segments. Blocks.
    ///
    /// # Errors
    /// If the writeback fails. The error is fatal, as for [`Wal::write`].
    pub fn writeback_step(&self, bytes: u64) -> io::Result<()> {
        let mut done = 0;
        while done < bytes {
            let mut contents = self.contents.lock();
            let Some((weak, end)) = contents.to_write_back.pop() else {
                contents.writeback = None;
                break;
            };
            let Some(segment) = weak.upgrade() else {
                continue;
            };
            let range = {
                let state = segment.lock();
                let (from, end) = (state.clean_until(), end.min(state.end.pos));
                from..from + end.saturating_sub(from).min(bytes)
            };
            done += range.end - range.start;
            if let Some(backlog) = &mut contents.writeback {
                backlog.bytes = backlog.bytes.saturating_sub(range.end - range.start);
            }
            drop(contents);
            let has_more = !range.is_empty() && range.end < end;
            if unless_removed(segment.write_back(range, Writeback::Start))? && has_more {
                self.contents.lock().to_write_back.push((weak, end));
            }
        }
        Ok(())
    }
}
