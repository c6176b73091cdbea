//! `raft.journal`: one record log for each data directory, with the votes, committed and purged indexes, flushed marks
//! and checkpoints of all its Raft groups.
//!
//! # Invariants
//! - One frame at a time: a frame is written only after the one before it was synced. So a bad frame with a valid one
//!   behind it is damage, and the journal refuses to open. A bad last frame was never acknowledged, and is cut.
//! - A value counts only after the sync, when its callback says `Ok`. Marks, committed and purged indexes have no
//!   callback: after a crash they may be old, and their readers allow for that.
//! - 1 MiB is always allocated ahead, so that votes can be written on a full disk. `log/journal/priority` says what else is
//!   written then.
//! - Nothing is remembered of a removed group until its log is opened again.
//! - No record is encoded under the `queue` lock, for which all callers wait (`sync::holds`).
//! - After a failed sync nothing is written or acknowledged any more.
//!
//! The journal does not decode votes, memberships or machine states, and never touches segment files.

mod compaction;
mod file;
pub(super) mod frame;
mod priority;
mod state;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::checkpoint::{Checkpoint, FlushedPoint};
use super::cleaned::manifest::Manifest;
use super::disk::{Disk, Lane};
use super::journal::file::{JournalFile, failed_before};
use super::journal::frame::{Change, Record};
use super::journal::priority::{Priority, Removed};
use super::journal::state::{Deferred, Groups};
use super::synced_dirs::SyncedDirs;
use crate::ids::{LogId, Offset, PartitionId, RaftIndex};
use crate::sync::{Mutex, MutexGuard, order};

pub use super::journal::file::{JOURNAL, JournalError};
pub use super::journal::frame::FORMAT_VERSION;
pub use super::journal::state::GroupState;

/// Called once: after the sync that made the value durable, or with the error that prevents it.
/// `ErrorKind::StorageFull`: the value was not written, and the journal goes on. Any other error is final.
pub type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

/// See the module's documentation.
#[derive(Debug)]
pub struct Journal {
    pub(super) disk: Arc<dyn Disk>,
    /// Held for moments only, never during a write.
    queue: Mutex<Queue, order::Journal>,
    /// Held during writes: there is one commit at a time.
    file: Mutex<JournalFile, order::JournalFile>,
    parents: SyncedDirs,
}

/// Called with the reason when the journal fails.
pub type OnFailure = Box<dyn FnOnce(String) + Send>;

/// What a caller waits for.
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
    waiting: Vec<(Request, Done)>,
    lazy: Deferred,
    removed: Removed,
    /// For logs with a roll's checkpoint that is not written yet: the bytes before each segment's end.
    sizes: BTreeMap<PartitionId, Vec<(RaftIndex, u64)>>,
    committing: bool,
    /// Whether a compaction is running, and the callbacks that wait for its end, with their results.
    compacting: bool,
    after_compaction: Vec<(Done, io::Result<()>)>,
    failed: bool,
    on_failure: Option<OnFailure>,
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
    /// Creates the journal of a new data directory; it is durable on return.
    ///
    /// # Errors
    /// [`JournalError::Exists`] if there is one.
    pub fn create(disk: Arc<dyn Disk>) -> Result<Arc<Self>, JournalError> {
        let file = JournalFile::create(disk.as_ref())?;
        Ok(Self::with(disk, file, Groups::default()))
    }

    /// Opens the journal and reads it from the device, not from the page cache. A torn last frame is cut.
    ///
    /// # Errors
    /// A [`JournalError`] that says what is wrong, and where.
    pub fn open(disk: Arc<dyn Disk>) -> Result<Arc<Self>, JournalError> {
        let (file, groups) = JournalFile::open(disk.as_ref())?;
        Ok(Self::with(disk, file, groups))
    }

    /// Reads what the journal holds of each group, and changes nothing. For when no broker runs.
    ///
    /// # Errors
    /// As for [`Journal::open`].
    pub fn inspect(disk: &dyn Disk) -> Result<BTreeMap<PartitionId, GroupState>, JournalError> {
        let owned = |(id, state)| (id, Arc::unwrap_or_clone(state));
        JournalFile::look(disk).map(|groups| groups.0.into_iter().map(owned).collect())
    }

    fn with(disk: Arc<dyn Disk>, file: JournalFile, groups: Groups) -> Arc<Self> {
        let queue = Queue { groups, ..Queue::default() };
        Arc::new(Self { disk, queue: Mutex::new(queue), file: Mutex::new(file), parents: SyncedDirs::default() })
    }

    pub(super) fn parents(&self) -> &SyncedDirs {
        &self.parents
    }

    /// Returns what is remembered of a group: votes and checkpoints once they are durable, other values as last put.
    #[must_use]
    pub fn group(&self, id: PartitionId) -> GroupState {
        let (state, waiting) = {
            let queue = self.queue();
            (queue.groups.0.get(&id).cloned(), queue.lazy.of(id))
        };
        waiting.over(state.map(Arc::unwrap_or_clone).unwrap_or_default())
    }

    /// Returns the checkpoint to send as a snapshot while the log starts at `log_start`: one taken at a roll. It is
    /// kept until a later one can be sent, so that the log may be purged up to it.
    #[must_use]
    pub fn snapshot(&self, id: PartitionId, log_start: Offset) -> Option<Checkpoint> {
        Arc::make_mut(self.queue().groups.0.get_mut(&id)?).snapshot(log_start).cloned()
    }

    /// Returns all groups of which something durable is remembered.
    #[must_use]
    pub fn groups(&self) -> Vec<PartitionId> {
        self.queue().groups.0.keys().copied().collect()
    }

    /// Remembers a vote; `done` is called after the sync. Votes become durable in the order of the calls.
    pub fn put_vote(self: &Arc<Self>, id: PartitionId, vote: Bytes, done: Done) {
        self.put(id, Change::Vote(vote), done);
    }

    /// Remembers a checkpoint that came from another replica, before the log is purged up to it. One of this replica's
    /// own log goes through [`super::Log::put_checkpoint`], which makes sure that the log is synced that far.
    pub fn put_checkpoint(self: &Arc<Self>, id: PartitionId, checkpoint: Checkpoint, done: Done) {
        self.put(id, Change::Checkpoint(Box::new(checkpoint)), done);
    }

    /// As [`Journal::put_checkpoint`], for a roll. `sizes` says how many bytes of the log lie before each segment's
    /// end.
    pub(super) fn put_roll(
        self: &Arc<Self>,
        id: PartitionId,
        checkpoint: Checkpoint,
        sizes: Vec<(RaftIndex, u64)>,
        done: Done,
    ) {
        self.queue().sizes.insert(id, sizes);
        self.put_checkpoint(id, checkpoint, done);
    }

    /// Remembers a log's cleaned segments, which are durable.
    pub(super) fn put_cleaned(self: &Arc<Self>, id: PartitionId, manifest: Manifest, done: Done) {
        self.put(id, Change::Cleaned(Arc::new(manifest)), done);
    }

    /// Forgets a group and all of its values. Later values are not taken until its log is opened again.
    pub fn remove_group(self: &Arc<Self>, id: PartitionId, done: Done) {
        {
            let mut queue = self.queue();
            queue.lazy.forget(id);
            queue.sizes.remove(&id);
            queue.removed.add(id);
        }
        self.ask(Request::Record(Record::Group(id, Change::Removed)), done);
    }

    /// Called when a group's log is opened. If the group was removed before, this is a new one.
    pub(super) fn begin_group(&self, id: PartitionId) {
        self.queue().removed.forget(id);
    }

    /// Calls `done` when everything put before is durable; on a full disk maybe only votes, removals and raft cuts.
    pub fn sync(self: &Arc<Self>, done: Done) {
        self.ask(Request::Sync, done);
    }

    /// Calls `done` when everything put before is durable, without exception, or with the error that prevents it. A
    /// running compaction ends first. If nothing is put afterwards, another process may open the data directory.
    pub fn sync_all(self: &Arc<Self>, done: Done) {
        self.ask(Request::SyncAll, done);
    }

    /// Remembers a committed index with the next frame. [`super::Log::save_committed`] never puts more than is flushed.
    pub fn put_committed(&self, id: PartitionId, committed: LogId) {
        self.remember(id, |lazy| lazy.put_committed(id, committed));
    }

    /// Remembers the raft cut with the next frame.
    pub fn put_purged(&self, id: PartitionId, purged: LogId) {
        self.remember(id, |lazy| lazy.put_purged(id, purged));
    }

    /// Remembers, with the next frame, up to where a log's files are synced.
    pub fn put_mark(&self, id: PartitionId, mark: FlushedPoint) {
        self.remember(id, |lazy| lazy.put_mark(id, mark));
    }

    /// Stores those of the marks that are later than the stored ones; durable on return. No log may be open. Blocks.
    pub(super) fn raise_marks(&self, mut marks: Vec<(PartitionId, FlushedPoint)>) -> io::Result<()> {
        let age = |mark: &FlushedPoint| (mark.place.segment.generation, mark.id.index);
        marks.retain(|(id, mark)| self.group(*id).mark.is_none_or(|stored| age(&stored) < age(mark)));
        marks.sort_by_key(|(_, mark)| age(mark));
        let records: Vec<Record> = marks.into_iter().map(|(id, mark)| Record::Group(id, Change::Mark(mark))).collect();
        let (mut file, all) = (self.file.lock(), Vec::from_iter(&records));
        if !file.has_room_for(&all)? && !file.fits(&all, 0) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        file.append(&all)?;
        records.into_iter().for_each(|record| self.queue().groups.apply(record));
        Ok(())
    }

    fn remember(&self, id: PartitionId, put: impl FnOnce(&mut Deferred)) {
        let mut queue = self.queue();
        if !queue.removed.has(id) {
            put(&mut queue.lazy);
        }
    }

    /// Calls `hook` once, with the reason, when a write or sync fails, or now if one has. Callers do not always wait
    /// for a result, but nothing that needs the journal can go on.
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

    /// Whether a write or sync failed: nothing is acknowledged any more, and the process must stop.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.queue().failed
    }

    fn put(self: &Arc<Self>, id: PartitionId, change: Change, done: Done) {
        self.ask(Request::Record(Record::Group(id, change)), done);
    }

    fn ask(self: &Arc<Self>, asked: Request, done: Done) {
        let mut queue = self.queue();
        if let Request::Record(Record::Group(id, change)) = &asked
            && queue.removed.has(*id)
            && !matches!(change, Change::Removed)
        {
            drop(queue);
            return done(Err(io::Error::new(io::ErrorKind::NotFound, "the group was removed")));
        }
        queue.waiting.push((asked, done));
        if queue.committing {
            return;
        }
        queue.committing = true;
        drop(queue);
        self.start();
    }

    fn start(self: &Arc<Self>) {
        let journal = Arc::clone(self);
        self.disk.offload(Lane::Flush, Box::new(move || journal.commit()));
    }

    /// Writes everything that waits as one frame. Values that are put meanwhile go into the next one.
    fn commit(self: &Arc<Self>) {
        let (waiting, lazy, failed) = {
            let mut queue = self.queue();
            (std::mem::take(&mut queue.waiting), queue.lazy.take(), queue.failed)
        };
        let (asked, dones): (Vec<_>, Vec<_>) = waiting.into_iter().unzip();
        let written = if failed { Err(failed_before()) } else { self.write(&asked, &lazy) };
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
            self.disk.offload(Lane::Flush, Box::new(move || journal.compact()));
        }
    }

    /// Writes a frame and applies its records; on a full disk, some are left out. Returns the result for each of
    /// `asked`, and whether a compaction is to begin.
    fn write(&self, asked: &[Request], lazy: &[Record]) -> io::Result<(Vec<io::Result<()>>, bool)> {
        let mut file = self.file.lock();
        let records = asked.iter().filter_map(|it| if let Request::Record(record) = it { Some(record) } else { None });
        let all: Vec<&Record> = records.chain(lazy).collect();
        let part = if file.has_room_for(&all)? { Some(Priority::All) } else { part_that_fits(&file, asked, &all) };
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
        let are_cuts_written = lazy.iter().all(|it| is_written(it) || !Priority::Cuts.has(it));
        let is_done = |it: &Request| match it {
            Request::Record(record) => is_written(record),
            Request::Sync => are_cuts_written,
            Request::SyncAll => part == Some(Priority::All),
        };
        let answer = |it| if is_done(it) { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) };
        Ok((asked.iter().map(answer).collect(), compacts))
    }

    /// Keeps the answer to a [`Request::SyncAll`] while a compaction is running, and returns any other.
    fn defer_if_compacting(
        &self,
        asked: &Request,
        done: Done,
        result: io::Result<()>,
    ) -> Option<(Done, io::Result<()>)> {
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

    /// Sets how many dead bytes are worth a compaction.
    #[cfg(test)]
    pub(super) fn compact_above(&self, dead_bytes: u64) {
        self.file.lock().compact_above(dead_bytes);
    }

    pub(super) fn queue(&self) -> MutexGuard<'_, Queue, order::Journal> {
        self.queue.lock()
    }
}

/// The largest part of a frame that fits on a full disk. All of it is tried only for a [`Request::SyncAll`].
fn part_that_fits(file: &JournalFile, asked: &[Request], all: &[&Record]) -> Option<Priority> {
    let insists = asked.iter().any(|it| matches!(it, Request::SyncAll));
    let parts = Priority::ON_FULL_DISK.into_iter().filter(|(part, _)| insists || *part != Priority::All);
    let mut fitting = parts.filter(|(part, left)| {
        let records: Vec<&Record> = all.iter().copied().filter(|it| part.has(it)).collect();
        records.is_empty() || file.fits(&records, *left)
    });
    fitting.next().map(|(part, _)| part)
}

/// Copies an error for the next callback. A final one must not look like a full disk.
fn copy_of(error: &io::Error) -> io::Error {
    io::Error::other(error.to_string())
}

#[cfg(test)]
mod tests;

#[cfg(all(test, feature = "interleave"))]
mod interleavings;
