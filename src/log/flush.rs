//! Making a log durable.
//!
//! # Invariants
//! - What a flush reports as durable is captured before its first sync begins. It then syncs each file with unsynced
//!   bytes of that, oldest first, and the names of new files. Or, if it is small, the write-ahead log syncs a copy.
//! - A failed sync is never retried: all later flushes of the log fail.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::append::allocate_slack;
use super::checkpoint::{FilePosition, FlushedPoint};
use super::disk::Disk;
use super::error::LogError;
use super::partition_log::{Log, Shared};
use super::segment::Segment;
use crate::flaws::Flaws;
use crate::ids::{LogId, PartitionId};

/// How many bytes are synced between two flushed marks in the journal.
const MARK_BYTES: u64 = 8 << 20;

/// One flush of one log: what to sync, and what is durable then.
#[must_use = "a flush does nothing until it is run, and says nothing until it is ended"]
pub struct FlushPlan {
    pub(super) partition: PartitionId,
    upto: LogId,
    /// The point after that entry.
    pub(super) mark: FlushedPoint,
    /// All that is not durable, if that is little and ends a segment whose file is.
    pub(super) copy: Option<(Arc<Segment>, Vec<u8>)>,
    truncations: u64,
    /// Oldest first, each with the end of the data that the flush covers.
    files: Vec<(Arc<Segment>, u64)>,
    names: u64,
    /// The directory, if files in it are new.
    dir: Option<(Arc<dyn Disk>, String)>,
    failed: Arc<AtomicBool>,
}

impl std::fmt::Debug for FlushPlan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FlushPlan").field("upto", &self.upto).field("files", &self.files).finish_non_exhaustive()
    }
}

impl FlushPlan {
    /// The last entry that is durable when the flush has ended.
    #[must_use]
    pub fn upto(&self) -> LogId {
        self.upto
    }

    /// Whether the write-ahead log can make it durable.
    #[must_use]
    pub fn is_small(&self) -> bool {
        self.copy.is_some()
    }

    /// Notes that its entries are durable without a sync of their segment.
    pub(super) fn leave_unsynced(&mut self) {
        self.files.clear();
    }

    /// Syncs the files and names. Blocks; to be called inside [`Disk::offload`].
    ///
    /// # Errors
    /// If a sync fails, or one has failed earlier. This is final: the process must stop.
    pub fn run(&self) -> io::Result<()> {
        if self.failed.load(Ordering::Acquire) {
            return Err(io::Error::other("an earlier write or sync of this log failed"));
        }
        let result = self.sync();
        if result.is_err() {
            self.failed.store(true, Ordering::Release);
        }
        result
    }

    fn sync(&self) -> io::Result<()> {
        for (segment, _) in &self.files {
            match segment.file.sync() {
                // The segment was truncated or deleted since, so none of it has to be durable.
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
    /// Sets whether flushes may be [small](FlushPlan::is_small), for which appends are copied.
    pub fn allow_small_flushes(&self, allowed: bool, flaws: Flaws) {
        let unflushed = &mut self.shared_mut().unflushed;
        (unflushed.is_kept, unflushed.flaws) = (allowed, flaws);
    }

    /// Begins a flush of all that has been appended; `None` if all of it is durable.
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
        let place = FilePosition { segment: segment.name, position };
        let files = shared.dirty.iter().map(|segment| (Arc::clone(segment), segment.lock().end.pos)).collect();
        let new_names = shared.files_created > shared.files_created_synced;
        Some(FlushPlan {
            partition: self.id,
            // A replay creates no file, and the sync of a directory does not cover the inodes in it.
            copy: copy.filter(|_| was_synced && !new_names).map(|bytes| (Arc::clone(segment), bytes)),
            upto,
            mark: FlushedPoint { id: upto, next_offset: shared.next_offset, place },
            truncations: shared.truncations,
            files,
            names: shared.files_created,
            dir: new_names.then(|| (Arc::clone(&self.disk), self.dir.clone())),
            failed: Arc::clone(&self.failed),
        })
    }

    /// Ends a flush that has run, and returns the last durable entry. If the log was truncated meanwhile, the flush
    /// does not count: begin another while [`super::LogState::flushed`] is behind `last`.
    ///
    /// # Errors
    /// [`LogError::Failed`] if this or an earlier flush failed.
    pub fn end_flush(&self, plan: FlushPlan) -> Result<Option<LogId>, LogError> {
        self.check_not_failed()?;
        let mut shared = self.shared_mut();
        if plan.truncations != shared.truncations {
            return Ok(shared.flushed);
        }
        for (segment, bytes) in &plan.files {
            let mut state = segment.lock();
            state.synced = state.synced.max(*bytes);
        }
        shared.dirty.retain(|segment| {
            let state = segment.lock();
            state.synced < state.end.pos
        });
        shared.files_created_synced = shared.files_created_synced.max(plan.names);
        if shared.flushed.is_none_or(|flushed| flushed.index < plan.upto.index) {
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

    /// Gives the journal the newest flushed mark, if it has an older one. To be called each second while the log is
    /// written to; flushes do it by themselves at each roll and each 8 MiB.
    pub fn mark_flushed(&self) {
        let mut shared = self.shared_mut();
        self.put_mark(&mut shared);
    }

    fn put_mark(&self, shared: &mut Shared) {
        if let Some(durable) = shared.durable
            && shared.marked != Some(durable)
            && !self.is_closed()
        {
            shared.marked = Some(durable);
            self.journal.put_mark(self.id, durable);
        }
    }

    /// Closes the log: flushes it, puts the final mark, gives back space allocated ahead, and writes the active
    /// segment's index. Blocks. Nothing may be appended afterwards; sync the journal when all logs are closed.
    ///
    /// # Errors
    /// The log is then not clean, and must not be opened as such.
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
        if unnamed {
            // The flush has synced all names but that of an empty file, which a clean start takes for durable, too.
            self.disk.sync_dir(&self.dir)?;
        }
        if let Some(active) = self.active() {
            let end = active.lock().end.pos;
            active.file.set_len(end)?;
            // After the next start, what Raft appends before space is reserved must fit, even if the disk is full.
            allocate_slack(active.file.as_ref(), end)?;
            active.file.sync()?;
            active.write_index(self.disk.as_ref())?;
        }
        Ok(())
    }
}

impl Shared {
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
