//! The journal (`raft.journal`): an append-only file per data directory that stores the votes,
//! committed and purged indexes, flushed marks and checkpoints of all its Raft groups.
//!
//! # Invariants
//! - A frame is written only after the previous frame has been synced. An invalid frame followed by
//!   a valid one is therefore corruption, and the journal refuses to open. An invalid last frame
//!   was never acknowledged and is truncated.
//! - A value is durable only after the sync, when its callback receives `Ok`. Flushed marks,
//!   committed indexes and purged indexes have no callback. They may be stale after a crash, and
//!   their readers tolerate that.
//! - 1 MiB is always preallocated, so that votes can be written on a full disk.
//!   `log/journal/priority` defines which other records are written in that case.
//! - Updates for a removed group are discarded until its log is opened again.
//! - Records are never encoded while holding the `queue` lock, because every caller needs that lock
//!   (`sync::holds`).
//! - After a failed sync, nothing more is written or acknowledged.
//!
//! The journal treats votes, memberships and state machine snapshots as opaque bytes, and never
//! touches segment files.

mod compaction;
mod file;
pub(super) mod frame;
mod priority;
mod state;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::{LogId, Offset, PartitionId, RaftIndex};
use ottla_base::sync::{Mutex, MutexGuard, order};

use crate::checkpoint::{Checkpoint, FlushedPoint};
use crate::cleaned::manifest::Manifest;
use crate::disk::{Disk, Lane};
pub use crate::journal::file::{JOURNAL, JournalError};
use crate::journal::file::{JournalFile, failed_before};
pub use crate::journal::frame::FORMAT_VERSION;
use crate::journal::frame::{Change, Record};
use crate::journal::priority::{Priority, RemovedGroups};
pub use crate::journal::state::GroupState;
use crate::journal::state::{DeferredUpdates, Groups};
use crate::removal::RemovalQueue;
use crate::serial_jobs::SerialJobs;
use crate::synced_dirs::{SHARED_SYNC_LOGS_MIN, SyncedDirs};
use crate::witness::Witness;

/// A completion callback, called once after the value is synced or with the error that prevented
/// it. `ErrorKind::StorageFull` means that the value was not written but the journal is still
/// usable. Any other error is fatal.
pub type JournalCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Durable storage for the votes, checkpoints and log positions of all Raft groups in a data
/// directory.
#[derive(Debug)]
pub struct Journal {
    pub(super) disk: Arc<dyn Disk>,
    /// The in-memory state and pending requests. The lock is held only briefly, and never during a
    /// write.
    queue: Mutex<Queue, order::Journal>,
    /// The journal file. The lock is held during writes, so commits run one at a time.
    file: Mutex<JournalFile, order::JournalFile>,
    parents: SyncedDirs,
    /// The background work of the logs that have become idle.
    pub(super) shrinks: Arc<SerialJobs>,
}

/// A callback that receives the error message when the journal fails.
pub type OnFailure = Box<dyn FnOnce(String) + Send>;

/// A journal operation whose completion a caller waits for.
enum Request {
    Record(Record),
    /// See [`Journal::sync`].
    Sync,
    /// See [`Journal::sync_all`].
    SyncAll,
}

#[derive(Default)]
pub(super) struct Queue {
    groups: Groups,
    waiting: Vec<(Request, JournalCallback)>,
    lazy: DeferredUpdates,
    removed: RemovedGroups,
    /// The cumulative log size at the end of each segment, for each log with a pending roll
    /// checkpoint.
    sizes: BTreeMap<PartitionId, Vec<(RaftIndex, u64)>>,
    committing: bool,
    /// Whether a compaction is running. Callbacks that must wait for it are kept in
    /// `after_compaction` with their results.
    compacting: bool,
    after_compaction: Vec<(JournalCallback, io::Result<()>)>,
    failed: bool,
    on_failure: Option<OnFailure>,
    removal_queue: Option<RemovalQueue>,
    /// The number of [`CheckpointBatch`] guards.
    batches: usize,
}

/// While this guard exists, checkpoints wait for the next frame instead of starting one.
#[derive(Debug)]
pub struct CheckpointBatch(Arc<Journal>);

impl Drop for CheckpointBatch {
    fn drop(&mut self) {
        let mut queue = self.0.queue();
        queue.batches -= 1;
        self.0.commit_waiting(queue);
    }
}

impl std::fmt::Debug for Queue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Queue")
            .field("waiting", &self.waiting.len())
            .field("failed", &self.failed)
            .finish_non_exhaustive()
    }
}

impl Journal {
    /// Creates the journal for a new data directory. The journal is durable on return.
    ///
    /// # Errors
    /// [`JournalError::Exists`] if the data directory already has a journal.
    pub fn create(disk: Arc<dyn Disk>) -> Result<Arc<Self>, JournalError> {
        let file = JournalFile::create(disk.as_ref())?;
        Ok(Self::with(disk, file, Groups::default()))
    }

    /// Opens the journal and reads it from disk, bypassing stale data in the page cache. A torn
    /// last frame is truncated.
    ///
    /// # Errors
    /// Returns a [`JournalError`] that describes the problem and its position in the file.
    pub fn open(disk: Arc<dyn Disk>) -> Result<Arc<Self>, JournalError> {
        let (file, groups) = JournalFile::open(disk.as_ref())?;
        Ok(Self::with(disk, file, groups))
    }

    /// Reads the stored state of every group without modifying the journal. Intended for use while
    /// the broker is stopped.
    ///
    /// # Errors
    /// Returns the same errors as [`Journal::open`].
    pub fn inspect(disk: &dyn Disk) -> Result<BTreeMap<PartitionId, GroupState>, JournalError> {
        let owned = |(id, state)| (id, Arc::unwrap_or_clone(state));
        JournalFile::inspect(disk).map(|groups| groups.0.into_iter().map(owned).collect())
    }

    fn with(disk: Arc<dyn Disk>, file: JournalFile, groups: Groups) -> Arc<Self> {
        let parents = SyncedDirs::default();
        if groups.0.len() >= SHARED_SYNC_LOGS_MIN {
            parents.inherit(groups.0.keys().copied());
        }
        let queue = Queue {
            groups,
            ..Queue::default()
        };
        Arc::new(Self {
            disk,
            queue: Mutex::new(queue),
            file: Mutex::new(file),
            parents,
            shrinks: Arc::default(),
        })
    }

    pub(super) fn parents(&self) -> &SyncedDirs {
        &self.parents
    }

    /// Passes the deletions of [`crate::Log::delete_before`] to `queue`. Without one, they start at
    /// once.
    pub fn set_removal_queue(&self, queue: RemovalQueue) {
        self.queue().removal_queue = Some(queue);
    }

    pub(super) fn removal_queue(&self) -> Option<RemovalQueue> {
        self.queue().removal_queue.clone()
    }

    /// Lets the checkpoints of several groups share one sync. Hold the guard only briefly.
    #[must_use]
    pub fn batch_checkpoints(self: &Arc<Self>) -> CheckpointBatch {
        self.queue().batches += 1;
        CheckpointBatch(Arc::clone(self))
    }

    /// Returns a group's state. Votes and checkpoints are included only once they are durable.
    /// Other fields have their latest value, even if it is not written yet.
    #[must_use]
    pub fn group(&self, id: PartitionId) -> GroupState {
        let (state, waiting) = {
            let queue = self.queue();
            (queue.groups.0.get(&id).cloned(), queue.lazy.of(id))
        };
        waiting.apply_to(state.map(Arc::unwrap_or_clone).unwrap_or_default())
    }

    /// Returns [`GroupState::vote`] without copying the rest of the group's state.
    #[must_use]
    pub fn vote(&self, id: PartitionId) -> Option<Bytes> {
        self.queue().groups.0.get(&id)?.vote.clone()
    }

    /// Writes a record that changes nothing, and calls `done` after the sync.
    pub fn probe(self: &Arc<Self>, done: JournalCallback) {
        self.submit(Request::Record(Record::Format(frame::FORMAT_VERSION)), done);
    }

    /// Returns the last state passed to [`Journal::put_witness`] that is durable.
    #[must_use]
    pub fn witness(&self) -> Option<Arc<Witness>> {
        let queue = self.queue();
        queue
            .groups
            .0
            .get(&PartitionId::CONTROLLER)?
            .witness
            .clone()
    }

    /// Stores the directory's write count and those of its peers, and calls `done` after the sync.
    pub fn put_witness(self: &Arc<Self>, witness: Witness, done: JournalCallback) {
        self.put(
            PartitionId::CONTROLLER,
            Change::Witness(Arc::new(witness)),
            done,
        );
    }

    /// Returns [`GroupState::committed`] without copying the rest of the group's state.
    #[must_use]
    pub fn committed(&self, id: PartitionId) -> Option<LogId> {
        let queue = self.queue();
        let written = || queue.groups.0.get(&id)?.committed;
        queue.lazy.of(id).committed().or_else(written)
    }

    /// Returns the roll checkpoint to send as a snapshot when the log start offset is `log_start`.
    /// The journal keeps this checkpoint until a later one can be sent, so the log may be purged up
    /// to it.
    #[must_use]
    pub fn snapshot(&self, id: PartitionId, log_start: Offset) -> Option<Checkpoint> {
        Arc::make_mut(self.queue().groups.0.get_mut(&id)?)
            .snapshot(log_start)
            .cloned()
    }

    /// Returns all groups that have durable state in the journal.
    #[must_use]
    pub fn groups(&self) -> Vec<PartitionId> {
        self.queue().groups.0.keys().copied().collect()
    }

    /// Stores a vote and calls `done` after the sync. Votes become durable in call order.
    pub fn put_vote(self: &Arc<Self>, id: PartitionId, vote: Bytes, done: JournalCallback) {
        self.put(id, Change::Vote(vote), done);
    }

    /// Stores a checkpoint received from another replica. Call this before purging the log up to
    /// the checkpoint. For a local checkpoint, use [`crate::Log::put_checkpoint`], which verifies
    /// that the log is synced that far.
    pub fn put_checkpoint(
        self: &Arc<Self>,
        id: PartitionId,
        checkpoint: Checkpoint,
        done: JournalCallback,
    ) {
        self.put(id, Change::Checkpoint(Box::new(checkpoint)), done);
    }

    /// Like [`Journal::put_checkpoint`], but for a roll checkpoint. `sizes` gives the cumulative
    /// log size at the end of each segment.
    pub(super) fn put_roll(
        self: &Arc<Self>,
        id: PartitionId,
        checkpoint: Checkpoint,
        sizes: Vec<(RaftIndex, u64)>,
        done: JournalCallback,
    ) {
        self.queue().sizes.insert(id, sizes);
        self.put_checkpoint(id, checkpoint, done);
    }

    /// Stores the manifest of a log's cleaned segments. The segments must already be durable.
    pub(super) fn put_cleaned(
        self: &Arc<Self>,
        id: PartitionId,
        manifest: Manifest,
        done: JournalCallback,
    ) {
        self.put(id, Change::Cleaned(Arc::new(manifest)), done);
    }

    /// Removes a group and all its state. Later updates for the group are discarded until its log
    /// is opened again.
    pub fn remove_group(self: &Arc<Self>, id: PartitionId, done: JournalCallback) {
        {
            let mut queue = self.queue();
            queue.lazy.forget(id);
            queue.sizes.remove(&id);
            queue.removed.add(id);
        }
        self.submit(Request::Record(Record::Group(id, Change::Removed)), done);
    }

    /// Called when a group's log is opened. If the group was removed earlier, updates for it are
    /// accepted again.
    pub(super) fn begin_group(&self, id: PartitionId) {
        self.queue().removed.forget(id);
    }

    /// Calls `done` once all earlier updates are durable. On a full disk, only votes, group
    /// removals and purge points are guaranteed to be durable.
    pub fn sync(self: &Arc<Self>, done: JournalCallback) {
        self.submit(Request::Sync, done);
    }

    /// Calls `done` once all earlier updates are durable, even on a full disk, or with the error
    /// that prevented it. Also waits for a running compaction. If no further updates follow,
    /// another process may then open the data directory.
    pub fn sync_all(self: &Arc<Self>, done: JournalCallback) {
        self.submit(Request::SyncAll, done);
    }

    /// Queues a committed index to be written with the next frame. [`crate::Log::save_committed`]
    /// caps the index at the last flushed entry.
    pub fn put_committed(&self, id: PartitionId, committed: LogId) {
        self.put_deferred(id, |lazy| lazy.put_committed(id, committed));
    }

    /// Queues the id of the last purged entry to be written with the next frame.
    pub fn put_purged(&self, id: PartitionId, purged: LogId) {
        self.put_deferred(id, |lazy| lazy.put_purged(id, purged));
    }

    /// Queues a flushed mark, the position up to which a log's files are synced, to be written with
    /// the next frame.
    pub fn put_mark(&self, id: PartitionId, mark: FlushedPoint) {
        self.put_deferred(id, |lazy| lazy.put_mark(id, mark));
    }

    /// Stores each flushed mark that is newer than the group's current one. The marks are durable
    /// on return. No log may be open. Blocks.
    pub(super) fn raise_marks(
        &self,
        mut marks: Vec<(PartitionId, FlushedPoint)>,
    ) -> io::Result<()> {
        let age = |mark: &FlushedPoint| (mark.place.segment.generation, mark.id.index);
        marks.retain(|(id, mark)| {
            self.group(*id)
                .mark
                .is_none_or(|stored| age(&stored) < age(mark))
        });
        marks.sort_by_key(|(_, mark)| age(mark));

        let records: Vec<Record> = marks
            .into_iter()
            .map(|(id, mark)| Record::Group(id, Change::Mark(mark)))
            .collect();
        let (mut file, all) = (self.file.lock(), Vec::from_iter(&records));
        if !file.allocate_for(&all)? && !file.fits(&all, 0) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        file.append(&all)?;
        records
            .into_iter()
            .for_each(|record| self.queue().groups.apply(record));
        Ok(())
    }

    fn put_deferred(&self, id: PartitionId, put: impl FnOnce(&mut DeferredUpdates)) {
        let mut queue = self.queue();
        if !queue.removed.has(id) {
            put(&mut queue.lazy);
        }
    }

    /// Calls `hook` once with the error message when a write or sync fails, or immediately if one
    /// already has. The hook is needed because callers do not always wait for a result, yet nothing
    /// that depends on the journal can continue after a failure.
    pub fn on_failure(&self, hook: OnFailure) {
        let mut queue = self.queue();
        if queue.failed {
            drop(queue);
            return hook(failed_before().to_string());
        }
        queue.on_failure = Some(hook);
    }

    fn fail(&self, error: &io::Error) {
        let hook = {
            let mut queue = self.queue();
            queue.failed = true;
            queue.on_failure.take()
        };
        if let Some(hook) = hook {
            hook(format!("the journal: {error}"));
        }
    }

    /// Returns whether a write or sync has failed. If so, nothing more is acknowledged and the
    /// process must stop.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.queue().failed
    }

    fn put(self: &Arc<Self>, id: PartitionId, change: Change, done: JournalCallback) {
        self.submit(Request::Record(Record::Group(id, change)), done);
    }

    fn submit(self: &Arc<Self>, asked: Request, done: JournalCallback) {
        let mut queue = self.queue();
        if let Request::Record(Record::Group(id, change)) = &asked
            && queue.removed.has(*id)
            && !matches!(change, Change::Removed)
        {
            drop(queue);
            return done(Err(io::Error::new(
                io::ErrorKind::NotFound,
                "the group was removed",
            )));
        }

        let is_checkpoint = matches!(
            asked,
            Request::Record(Record::Group(_, Change::Checkpoint(_)))
        );
        queue.waiting.push((asked, done));
        if !(is_checkpoint && queue.batches > 0) {
            self.commit_waiting(queue);
        }
    }

    fn commit_waiting(self: &Arc<Self>, mut queue: MutexGuard<'_, Queue, order::Journal>) {
        if queue.committing || queue.waiting.is_empty() {
            return;
        }
        queue.committing = true;
        drop(queue);
        self.start();
    }

    fn start(self: &Arc<Self>) {
        let journal = Arc::clone(self);
        self.disk
            .offload(Lane::Flush, Box::new(move || journal.commit()));
    }

    /// Writes all pending updates as one frame. Updates that arrive in the meantime go into the
    /// next frame.
    fn commit(self: &Arc<Self>) {
        let (waiting, lazy, failed) = {
            let mut queue = self.queue();
            (
                std::mem::take(&mut queue.waiting),
                queue.lazy.take(),
                queue.failed,
            )
        };
        let (asked, dones): (Vec<_>, Vec<_>) = waiting.into_iter().unzip();
        let written = if failed {
            Err(failed_before())
        } else {
            self.write(&asked, &lazy)
        };
        let count = dones.len();
        let (results, compacts) = written.unwrap_or_else(|error| {
            self.fail(&error);
            ((0..count).map(|_| Err(copy_of(&error))).collect(), false)
        });

        for ((asked, done), result) in asked.iter().zip(dones).zip(results) {
            if let Some((done, result)) = self.defer_if_compacting(asked, done, result) {
                done(result);
            }
        }

        let mut queue = self.queue();
        queue.committing = !queue.waiting.is_empty();
        let goes_on = queue.committing;
        drop(queue);
        if goes_on {
            self.start();
        }
        if compacts {
            let journal = Arc::clone(self);
            self.disk
                .offload(Lane::Flush, Box::new(move || journal.compact()));
        }
    }

    /// Writes a frame and applies its records to the in-memory state. On a full disk, low-priority
    /// records are omitted. Returns the result of each request in `asked`, and whether a compaction
    /// should start.
    fn write(&self, asked: &[Request], lazy: &[Record]) -> io::Result<(Vec<io::Result<()>>, bool)> {
        let mut file = self.file.lock();
        let records = asked.iter().filter_map(|it| {
            if let Request::Record(record) = it {
                Some(record)
            } else {
                None
            }
        });
        let all: Vec<&Record> = records.chain(lazy).collect();
        let part = if file.allocate_for(&all)? {
            Some(Priority::All)
        } else {
            part_that_fits(&file, asked, &all)
        };
        let is_written = |record: &Record| part.is_some_and(|part| part.has(record));
        let written: Vec<&Record> = all.into_iter().filter(|it| is_written(it)).collect();
        file.append(&written)?;

        let compacts = {
            let queue = &mut *self.queue();
            for record in written {
                queue.groups.apply(record.clone());
                if let Record::Group(id, Change::Checkpoint(_)) = record {
                    queue.groups.thin(*id, queue.sizes.remove(id).as_deref());
                }
            }
            for record in lazy.iter().filter(|it| !is_written(it)) {
                if let Record::Group(id, change) = record
                    && !queue.removed.has(*id)
                {
                    queue.lazy.put_back(*id, change);
                }
            }
            file.is_long() && !std::mem::replace(&mut queue.compacting, true)
        };

        let are_cuts_written = lazy
            .iter()
            .all(|it| is_written(it) || !Priority::Cuts.has(it));
        let is_done = |it: &Request| match it {
            Request::Record(record) => is_written(record),
            Request::Sync => are_cuts_written,
            Request::SyncAll => part == Some(Priority::All),
        };
        let answer = |it| {
            if is_done(it) {
                Ok(())
            } else {
                Err(io::ErrorKind::StorageFull.into())
            }
        };
        Ok((asked.iter().map(answer).collect(), compacts))
    }

    /// Defers the completion of a [`Request::SyncAll`] while a compaction is running. In all other
    /// cases, returns the callback and result to the caller.
    fn defer_if_compacting(
        &self,
        asked: &Request,
        done: JournalCallback,
        result: io::Result<()>,
    ) -> Option<(JournalCallback, io::Result<()>)> {
        let mut queue = self.queue();
        if queue.compacting && matches!(asked, Request::SyncAll) {
            queue.after_compaction.push((done, result));
            return None;
        }
        Some((done, result))
    }

    fn compact(&self) {
        if let Err(error) = self.replace_file() {
            self.fail(&error);
        }
        let last = {
            let mut queue = self.queue();
            queue.compacting = false;
            std::mem::take(&mut queue.after_compaction)
        };
        last.into_iter().for_each(|(done, result)| done(result));
    }

    /// Sets the number of obsolete bytes above which the journal is compacted.
    #[cfg(test)]
    pub(super) fn compact_above(&self, dead_bytes: u64) {
        self.file.lock().compact_above(dead_bytes);
    }

    pub(super) fn queue(&self) -> MutexGuard<'_, Queue, order::Journal> {
        self.queue.lock()
    }
}

/// Returns the most inclusive priority class whose records fit on a full disk. Writing all records
/// is attempted only for a [`Request::SyncAll`].
fn part_that_fits(file: &JournalFile, asked: &[Request], all: &[&Record]) -> Option<Priority> {
    let insists = asked.iter().any(|it| matches!(it, Request::SyncAll));
    let parts = Priority::ON_FULL_DISK
        .into_iter()
        .filter(|(part, _)| insists || *part != Priority::All);
    let mut fitting = parts.filter(|(part, left)| {
        let records: Vec<&Record> = all.iter().copied().filter(|it| part.has(it)).collect();
        records.is_empty() || file.fits(&records, *left)
    });
    fitting.next().map(|(part, _)| part)
}

/// Copies a fatal error for another callback. The error kind is dropped so that it cannot be
/// mistaken for a recoverable full disk.
fn copy_of(error: &io::Error) -> io::Error {
    io::Error::other(error.to_string())
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod interleavings;
