//! Flushes a log to make appended entries durable.
//!
//! # Invariants
//! - A flush captures the last entry that it will report as durable before its first sync starts.
//!   It then syncs every file with unsynced bytes up to that entry, oldest first, and the directory
//!   if files were created. For a small flush, the write-ahead log syncs a copy of the bytes
//!   instead.
//! - A failed sync is never retried: all later flushes of the log fail.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_base::flaws::Flaws;
use ottla_base::ids::{LogId, PartitionId};
use smallvec::SmallVec;

use crate::checkpoint::{FilePosition, FlushedPoint};
use crate::disk::{Disk, DiskFile, Writeback};
use crate::error::LogError;
use crate::partition_log::{Log, SharedLogState};
use crate::segment::Segment;
use crate::segment::tail::TailBudget;
use crate::shrink::seal_active;

/// The number of bytes synced between two flushed marks in the journal.
const MARK_BYTES: u64 = 8 << 20;

/// A pending flush of one log: the files to sync, and the entry that is durable afterward.
#[must_use = "a flush does nothing until it is run, and is not recorded until `end_flush` is called"]
pub struct FlushPlan {
    pub(super) partition: PartitionId,
    upto: LogId,
    /// The position after the entry `upto`.
    pub(super) mark: FlushedPoint,
    /// A copy of all non-durable bytes, for the WAL. Set only if they are few and are the tail of a
    /// segment whose file is already durable.
    pub(super) copy: Option<(Arc<Segment>, Vec<u8>)>,
    truncations: u64,
    /// The segments to sync, oldest first, each with the position up to which the flush covers it.
    files: SmallVec<(Arc<Segment>, u64), 1>,
    names: u64,
    /// The directory to sync, if it contains new files.
    dir: Option<(Arc<dyn Disk>, String)>,
    failed: Arc<AtomicBool>,
}

impl std::fmt::Debug for FlushPlan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FlushPlan")
            .field("upto", &self.upto)
            .field("files", &self.files)
            .finish_non_exhaustive()
    }
}

impl FlushPlan {
    /// Returns the last entry that is durable once the flush completes.
    #[must_use]
    pub fn upto(&self) -> LogId {
        self.upto
    }

    /// Returns whether the flush is small enough for the write-ahead log, and otherwise eligible
    /// for it.
    #[must_use]
    pub fn is_small(&self) -> bool {
        self.copy.is_some()
    }

    /// Returns the number of bytes that a small flush adds to a frame.
    #[must_use]
    pub fn wal_bytes(&self) -> u64 {
        self.copy.as_ref().map_or(0, |(_, it)| it.len() as u64)
    }

    /// Records that the entries were made durable by the WAL, so their segment is still unsynced.
    pub(super) fn leave_unsynced(&mut self) {
        self.files.clear();
    }

    /// Syncs the segment files and, if needed, their directory. Blocks, so call it inside
    /// [`Disk::offload`].
    ///
    /// # Errors
    /// If this sync or an earlier one failed. The error is fatal: the process must stop.
    pub fn run(&self) -> io::Result<()> {
        if self.failed.load(Ordering::Acquire) {
            return Err(io::Error::other(
                "an earlier write or sync of this log failed",
            ));
        }
        let result = self.sync();
        if result.is_err() {
            self.failed.store(true, Ordering::Release);
        }
        result
    }

    fn sync(&self) -> io::Result<()> {
        // After a roll, the new file is written while the old one is synced. The disk records a
        // failed writeback, so the syncs below report it.
        for (segment, end) in self.files.iter().skip(1) {
            drop(segment.file.write_back(0..*end, Writeback::Start));
        }
        for (segment, _) in &self.files {
            match segment.file.sync() {
                // The segment was removed by a truncation or deletion in the meantime, so it no
                // longer needs to be durable.
                Err(error) if error.kind() == io::ErrorKind::NotFound && segment.is_removed() => {}
                synced => synced?,
            }
        }
        match &self.dir {
            Some((disk, dir)) => disk.sync_dir(dir),
            None => Ok(()),
        }
    }
}

impl Log {
    /// Enables or disables [small](FlushPlan::is_small) flushes. While they are enabled, appended
    /// bytes are copied for the WAL.
    pub fn allow_small_flushes(&self, allowed: bool, flaws: Flaws) {
        let unflushed = &mut self.shared_mut().unflushed;
        (unflushed.is_kept, unflushed.flaws) = (allowed, flaws);
    }

    /// Lets small appends stay in memory, or with `None` makes each append write its entries. The
    /// caller must flush through the WAL that `budget` belongs to.
    pub fn buffer_appends(&self, budget: Option<Arc<TailBudget>>) {
        self.shared_mut().tails = budget;
    }

    /// Starts a flush of all appended entries. Returns `None` if they are already durable.
    pub fn begin_flush(&self) -> Option<FlushPlan> {
        let shared = &mut *self.shared_mut();
        let copy = shared.unflushed.take(shared.flushed.map(|id| id.index));
        let upto = shared.last?;
        if shared.flushed == Some(upto) || shared.segments.is_empty() {
            return None;
        }

        let segment = shared.segments.last()?;
        let (position, was_synced) = {
            let state = segment.lock();
            (state.end.pos, state.synced > 0)
        };
        let place = FilePosition {
            segment: segment.name,
            position,
        };
        let end_of = |it: &Arc<Segment>| match Arc::ptr_eq(it, segment) {
            true => position,
            false => it.lock().end.pos,
        };
        let files = (shared.dirty.iter().map(|it| (Arc::clone(it), end_of(it)))).collect();
        let new_names = shared.files_created > shared.files_created_synced;
        Some(FlushPlan {
            partition: self.id,
            // The WAL requires a segment file that is already durable: replay does not create
            // files, and syncing a directory does not sync the inodes in it.
            copy: copy
                .filter(|_| was_synced && !new_names)
                .map(|bytes| (Arc::clone(segment), bytes)),
            upto,
            mark: FlushedPoint {
                id: upto,
                next_offset: shared.next_offset,
                place,
            },
            truncations: shared.truncations,
            files,
            names: shared.files_created,
            dir: new_names.then(|| (Arc::clone(&self.disk), self.dir.clone())),
            failed: Arc::clone(&self.failed),
        })
    }

    /// Completes a flush that has been run, and returns the last durable entry. If the log was
    /// truncated in the meantime, the flush is ignored. The caller should start another flush while
    /// [`crate::LogState::flushed`] is behind `last`.
    ///
    /// # Errors
    /// [`LogError::Failed`] if this or an earlier flush failed.
    pub fn end_flush(&self, plan: FlushPlan) -> Result<Option<LogId>, LogError> {
        self.check_not_failed()?;
        let mut shared = self.shared_mut();
        if plan.truncations != shared.truncations {
            return Ok(shared.flushed);
        }

        assert!(
            Some(plan.upto.index) <= shared.last.map(|last| last.index)
                && plan.mark.next_offset <= shared.next_offset,
            "raft-state-order: a flush ends past the log"
        );
        if let (Some((synced, _)), Some(dirty)) = (plan.files.first(), shared.dirty.front()) {
            assert!(
                synced.name.first_index <= dirty.name.first_index,
                "acked-is-flushed: a flush has skipped the oldest unsynced segment"
            );
        }
        for (segment, bytes) in &plan.files {
            // A flush skips the sync of a segment that was removed.
            if !segment.is_removed() {
                segment.set_synced(*bytes);
            }
        }
        if !plan.files.is_empty() {
            shared.dirty.retain(|segment| {
                let state = segment.lock();
                state.synced < state.end.pos
            });
        }
        shared.files_created_synced = shared.files_created_synced.max(plan.names);

        if shared
            .flushed
            .is_none_or(|flushed| flushed.index < plan.upto.index)
        {
            let before = shared.flushed.replace(plan.upto);
            shared.durable = Some(plan.mark);
            if shared.mark_is_due() {
                self.put_mark(&mut shared);
            }
            if shared.committed > before {
                self.put_committed(&shared);
            }
        }
        Ok(shared.flushed)
    }

    /// Passes the latest flushed mark to the journal, if it has changed. Call this once per second
    /// while the log is being written. Flushes also do this automatically after each roll and every
    /// 8 MiB.
    pub fn mark_flushed(&self) {
        let mut shared = self.shared_mut();
        self.put_mark(&mut shared);
    }

    fn put_mark(&self, shared: &mut SharedLogState) {
        if let Some(durable) = shared.durable
            && shared.marked != Some(durable)
            && !self.is_closed()
        {
            shared.marked = Some(durable);
            self.journal.put_mark(self.id, durable);
        }
    }

    /// Closes the log cleanly: flushes it, records the final flushed mark, releases preallocated
    /// space, and writes the active segment's index. Blocks. Nothing may be appended afterward. The
    /// caller must sync the journal after closing all logs. A log that has not changed since it was
    /// opened or [shrunk](Log::shrink) normally needs no disk access.
    ///
    /// # Errors
    /// If any step fails. The log must then not be reopened as cleanly closed.
    pub fn close_cleanly(&self) -> Result<(), LogError> {
        let writer = self.writer();
        self.check_writable(&writer)?;
        let sealed = self.seal();
        self.mark_closed();
        sealed
    }

    fn seal(&self) -> Result<(), LogError> {
        if let Some(plan) = self.begin_flush() {
            plan.run()?;
            self.end_flush(plan)?;
        }
        self.mark_flushed();

        let unnamed = {
            let shared = self.shared();
            shared.files_created > shared.files_created_synced
        };
        let active = self.active();
        // `Log::shrink` may have synced the directory already.
        if unnamed && active.as_ref().is_none_or(|active| active.lock().is_new) {
            // The flush skips the directory sync if the only new file is empty, but startup after a
            // clean shutdown assumes that this file is durable too.
            self.disk.sync_dir(&self.dir)?;
        }

        if let Some(active) = active {
            // Exclude the background job of `Log::shrink`, which writes the same index file.
            self.background
                .run_now(|| seal_active(self.disk.as_ref(), &active))
                .ok_or(LogError::Closed)??;
        }
        Ok(())
    }
}

impl SharedLogState {
    fn mark_is_due(&self) -> bool {
        match (self.durable, self.marked) {
            (Some(durable), Some(marked)) => {
                durable.place.segment != marked.place.segment
                    || durable.place.position.saturating_sub(marked.place.position) >= MARK_BYTES
            }
            (durable, _) => durable.is_some(),
        }
    }
}
