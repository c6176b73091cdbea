//! Releases what an idle log does not need: cached entries, indexes, descriptors, memory maps and
//! preallocated disk space. The log stays open, and reacquires each of them on demand.
//!
//! # Invariants
//! - The active segment keeps [`SLACK_BYTES`] of preallocated space, so that an election succeeds on
//!   a full disk.
//! - Space is released only under the writer lock, and only if nothing was appended or reserved
//!   since the log was shrunk.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use ottla_base::sync::{Mutex, order};

use crate::append::{SLACK_BYTES, allocate_slack, has_reserve_left, space_for_batches};
use crate::background::BackgroundJobs;
use crate::disk::{Disk, DiskFile};
use crate::index::SPACING;
use crate::partition_log::{Log, Writer};
use crate::segment::{Segment, State};

/// The preallocated space that is not worth releasing, which takes a sync.
const SPARE_BYTES_MAX: u64 = 3 * SLACK_BYTES;
/// The part of a file's length that is allowed for the filesystem's own metadata, which is reported
/// as space that the file occupies.
const METADATA_PART: u64 = 1024;
/// The largest index that an idle log keeps in memory. It covers about 256 KiB of log.
const INDEX_BYTES_MAX: usize = 512;
/// The part of the active segment that its index file may leave uncovered. The file is rewritten as
/// a whole, so this keeps the cost in proportion to the appended bytes.
const UNINDEXED_PART: u64 = 64;
/// An index file is smaller than this part of its segment.
const INDEX_FILE_PART: u64 = 256;

impl Log {
    /// Releases the memory, descriptors, memory maps and preallocated space that an idle log does
    /// not need. Does not block: work that needs the disk runs in the background, and a small log
    /// has none.
    ///
    /// Files that a later read opens are closed again by [`Disk::close_idle`].
    pub fn shrink(&self) {
        let (segments, active) = {
            let shared = &mut *self.shared_mut();
            shared.recent.shrink();
            shared.segments.shrink_to_fit();
            let all = shared.cleaned.segments.iter().chain(&shared.segments);
            let active = shared.segments.last().filter(|_| shared.has_active);
            (all.cloned().collect::<Vec<_>>(), active.cloned())
        };
        *self.loaded.lock() = VecDeque::new();

        let mut unsynced = Vec::new();
        for segment in segments {
            let is_sealed = {
                let mut state = segment.lock();
                if state.sealed {
                    state.drop_index();
                }
                state.sealed
            };
            if !segment.file.release() && is_sealed {
                unsynced.push(segment);
            }
        }

        let active = active.filter(|active| active.lock().begin_idle() || active.file.has_tail());
        if (active.is_none() && unsynced.is_empty()) || self.failed.load(Ordering::Acquire) {
            return;
        }
        let job = ShrinkJob {
            disk: Arc::clone(&self.disk),
            dir: self.dir.clone(),
            writer: Arc::downgrade(&self.writer),
            background: Arc::clone(&self.background),
            active,
            unsynced,
        };
        let shrinks = &self.journal.shrinks;
        shrinks.push(&self.disk, Box::new(move || job.run()));
    }
}

/// The part of [`Log::shrink`] that needs the disk.
struct ShrinkJob {
    disk: Arc<dyn Disk>,
    dir: String,
    /// Weak, so that the job does nothing if the log is dropped. Its files may be reopened by then.
    writer: Weak<Mutex<Writer, order::Writer>>,
    background: Arc<BackgroundJobs>,
    /// The active segment, if it has work left.
    active: Option<Arc<Segment>>,
    /// The sealed segments whose descriptor can be closed only after a sync.
    unsynced: Vec<Arc<Segment>>,
}

impl ShrinkJob {
    /// Errors are ignored, because the log works without any of these steps. The disk records a
    /// failed sync and fails all later syncs.
    fn run(self) {
        let Some(writer) = self.writer.upgrade() else {
            return;
        };
        if let Some(active) = &self.active {
            let released = {
                let _writer = writer.lock();
                self.background.run_now(|| {
                    active.file.write_tail()?;
                    self.release_space(active)
                })
            };
            if let Some(Ok(has_released)) = released {
                drop(
                    self.background
                        .run_now(|| self.finish(active, has_released)),
                );
            }
        }

        self.background.run_now(|| {
            for segment in &self.unsynced {
                if is_synced(segment) && segment.file.sync().is_ok() {
                    segment.file.release();
                }
            }
        });
    }

    /// Releases the active segment's excess space if the log is still idle, and returns whether it
    /// did. The caller must hold the writer lock.
    fn release_space(&self, active: &Segment) -> io::Result<bool> {
        let is_due = {
            let state = active.lock();
            let is_reserved = state.allocated > state.end.pos + SLACK_BYTES;
            state.is_idle() && !is_reserved && state.has_excess_space()
        };
        // The slack is released too and then allocated again, which could fail on a full disk.
        if !is_due || !has_reserve_left(self.disk.space()?, SLACK_BYTES) {
            return Ok(false);
        }
        truncate_to_slack(active).map(|()| true)
    }

    /// Syncs what a clean shutdown would otherwise have to sync, and unloads the index.
    fn finish(&self, active: &Segment, has_released: bool) -> io::Result<()> {
        let (is_idle, is_new_and_empty, needs_index_file) = {
            let state = active.lock();
            (
                state.is_idle(),
                state.is_new_and_empty(),
                state.needs_index_file(),
            )
        };
        if !is_idle {
            return Ok(());
        }

        if is_new_and_empty {
            self.disk.sync_dir(&self.dir)?;
            active.file.sync()?;
            active.lock().is_new = false;
        } else if has_released && is_synced(active) {
            active.file.sync()?;
        }

        // The space that a full disk keeps for commands must not go to index files.
        let index_bytes = active.lock().end.pos / INDEX_FILE_PART;
        if needs_index_file && space_for_batches(self.disk.space()?) > index_bytes {
            active.write_index(self.disk.as_ref())?;
        }
        {
            let mut state = active.lock();
            if state.is_idle() && state.has_large_index() && !state.needs_index_file() {
                state.drop_index();
            }
        }
        active.file.release();
        Ok(())
    }
}

/// Prepares the active segment of a flushed log for a clean shutdown. The caller must hold the
/// writer lock.
pub(super) fn seal_active(disk: &dyn Disk, active: &Segment) -> io::Result<()> {
    let (end, has_excess, lacks_slack, is_new_and_empty, unindexed) = {
        let state = active.lock();
        (
            state.end.pos,
            state.has_excess_space(),
            state.space_bytes() < state.end.pos + SLACK_BYTES,
            state.is_new_and_empty(),
            state.unindexed_bytes(),
        )
    };

    // Keep slack space allocated, so that entries that Raft appends without a reservation after the
    // next startup fit even on a full disk.
    if has_excess {
        truncate_to_slack(active)?;
    } else if lacks_slack {
        allocate_slack(&active.file, end)?;
    }
    if has_excess || is_new_and_empty || !is_synced(active) {
        active.file.sync()?;
    }
    // A shorter range adds nothing to the index that one read would not find.
    if unindexed > SPACING {
        active.write_index(disk)?;
    }
    Ok(())
}

/// Releases all preallocated space except the slack. The caller must hold the writer lock.
fn truncate_to_slack(active: &Segment) -> io::Result<()> {
    let end = {
        let mut state = active.lock();
        (state.allocated, state.occupied) = (state.end.pos, 0);
        state.end.pos
    };
    active.file.set_len(end)?;
    let allocated = allocate_slack(&active.file, end)?;
    active.lock().allocated = allocated;
    Ok(())
}

/// Returns whether all entries are synced in the segment's own file. If they are not, a flush or the
/// write-ahead log will sync it.
fn is_synced(segment: &Segment) -> bool {
    let state = segment.lock();
    state.synced >= state.end.pos
}

impl State {
    /// Marks the active segment as idle. Returns whether a [`ShrinkJob`] has work to do on it.
    fn begin_idle(&mut self) -> bool {
        let has_grown = std::mem::replace(&mut self.idle_end, self.end.pos) != self.end.pos;
        if let Some(index) = &mut self.index {
            index.shrink_to_fit();
        }
        // An append may be about to use a reservation. If not, the next shrink releases it.
        let is_reserved = self.reserved_at.take() == Some(self.end.pos);
        let has_excess = self.has_excess_space() && !is_reserved;
        if has_excess {
            // Stop counting on the excess now. A reservation must then allocate it again, which
            // shows the job that the space is needed.
            self.occupied = self.space_bytes();
            self.allocated = self.allocated.min(self.end.pos + SLACK_BYTES);
        }
        has_excess
            || self.is_new_and_empty()
            || self.has_large_index()
            || (has_grown && self.needs_index_file())
    }

    fn is_idle(&self) -> bool {
        self.idle_end == self.end.pos && !self.sealed && !self.removed
    }

    fn is_new_and_empty(&self) -> bool {
        self.is_new && self.end.pos == 0
    }

    /// Returns the estimated disk space that the file occupies.
    fn space_bytes(&self) -> u64 {
        self.allocated.max(self.occupied)
    }

    fn has_excess_space(&self) -> bool {
        self.space_bytes() > self.end.pos + SPARE_BYTES_MAX + self.end.pos / METADATA_PART
    }

    fn has_large_index(&self) -> bool {
        self.index
            .as_ref()
            .is_some_and(|index| index.heap_bytes() > INDEX_BYTES_MAX)
    }

    fn unindexed_bytes(&self) -> u64 {
        self.end.pos.saturating_sub(self.indexed)
    }

    fn needs_index_file(&self) -> bool {
        self.unindexed_bytes() > SPACING.max(self.end.pos / UNINDEXED_PART)
    }
}
