//! Making a log shorter: truncation of uncommitted entries at its end, the raft cut, deletion of segments at its
//! beginning.
//!
//! # Invariants
//! - A truncation changes no bytes, since readers may be using them: it begins a file of a higher generation, which
//!   supersedes the truncated entries. That file's name is durable before the truncation returns, so that they do not
//!   come back, not even in part behind another file.
//! - A segment's file is removed only after a raft cut at or behind its end is in the journal.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::append::SLACK_BYTES;
use super::checkpoint::FlushedPoint;
use super::disk::Disk;
use super::entry::Point;
use super::error::LogError;
use super::name::SegmentName;
use super::partition_log::Log;
use super::segment::Segment;
use crate::ids::{LogId, Offset, RaftIndex};
use crate::sync::Mutex;

/// What [`Log::delete_before`] removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Deleted {
    /// Segments.
    pub segments: usize,
    /// Bytes of data.
    pub bytes: u64,
}

impl Log {
    /// Truncates the log from `from` on. None of these entries may be committed. Durable on return. Blocks.
    ///
    /// # Errors
    /// [`LogError::TruncateCommitted`]; [`LogError::Damaged`] if the place of `from` cannot be found; errors of the
    /// disk.
    pub fn truncate_from(&self, from: RaftIndex) -> Result<(), LogError> {
        let mut writer = self.writer();
        self.check_writable(&writer)?;
        {
            let shared = self.shared();
            if shared.last.is_none_or(|last| last.index < from) {
                return Ok(());
            }
            if let Some(kept) = shared.purged.max(shared.committed).filter(|kept| kept.index >= from) {
                return Err(LogError::TruncateCommitted { from, kept });
            }
        }
        // Not while the shared state is locked: the place may have to be read from the disk.
        let holds = self.shared().segment_of_index(from).cloned();
        let cut = match holds {
            Some(segment) if segment.name.first_index < from => Some((self.find_index(&segment, from)?, segment)),
            Some(_) | None => None,
        };
        let kept = self.shared().segments.partition_point(|segment| segment.name.first_index < from);
        let first_offset = match &cut {
            Some((point, _)) => point.offset,
            None => self.shared().segments[kept].name.first_offset,
        };
        writer.generation += 1;
        let name = SegmentName { first_index: from, first_offset, generation: writer.generation };
        let segment = match self.create(&mut writer, name, SLACK_BYTES) {
            Err(LogError::Full) => {
                // The next entries go to the new file, but the space reserved for them is behind the old one's end.
                self.release_allocated()?;
                match self.create(&mut writer, name, SLACK_BYTES) {
                    // A full disk still has room for a name.
                    Err(LogError::Full) => self.create(&mut writer, name, 0)?,
                    created => created?,
                }
            }
            created => created?,
        };
        let mut guard = self.shared_mut();
        let shared = &mut *guard;
        let gone = shared.segments.split_off(kept);
        shared.next_offset = first_offset;
        if let Some((point, segment)) = cut {
            segment.lock().truncate(point);
        }
        shared.dirty.retain(|it| !gone.iter().any(|gone| Arc::ptr_eq(it, gone)));
        let last = shared.id_before(from);
        let begins = shared.segments.is_empty() && shared.purged.is_none();
        assert!(last.is_some() || begins, "log-is-contiguous: the term of the entry before {from} is known");
        shared.last = last;
        shared.activate(&segment);
        shared.files_created_synced = shared.files_created;
        shared.epochs.truncate_from(from);
        shared.recent.cut(from);
        shared.flushed = shared.flushed.min(shared.last);
        shared.truncations += 1;
        shared.durable = None;
        drop(guard);
        self.remove_later(gone);
        Ok(())
    }

    /// Gives back the space that is allocated behind the active segment's end.
    fn release_allocated(&self) -> Result<(), LogError> {
        let Some(active) = self.active() else { return Ok(()) };
        let end = {
            let mut state = active.lock();
            state.allocated = state.end.pos;
            state.end.pos
        };
        active.file.set_len(end).map_err(|error| self.stop(error))
    }

    /// Moves the raft cut: entries up to `upto` cannot be read by index any more. If `upto` is in the log, no file is
    /// removed. If it is beyond the log's end, all are, and the log begins anew behind it: a checkpoint for exactly
    /// that entry must be durable. Does not wait for the journal.
    ///
    /// # Errors
    /// [`LogError::PurgeWithoutCheckpoint`], [`LogError::Closed`]: nothing was changed.
    pub fn purge(&self, upto: LogId) -> Result<(), LogError> {
        let mut writer = self.writer();
        if self.is_closed() {
            return Err(LogError::Closed);
        }
        let (last, purged) = {
            let shared = self.shared();
            (shared.last, shared.purged)
        };
        if purged.is_some_and(|purged| purged.index >= upto.index) {
            return Ok(());
        }
        if last.is_some_and(|last| last.index >= upto.index) {
            self.shared_mut().purged = Some(upto);
            self.journal.put_purged(self.id, upto);
            return Ok(());
        }
        let group = self.journal.group(self.id);
        let Some(checkpoint) = group.checkpoints.into_iter().find(|it| it.id == upto) else {
            return Err(LogError::PurgeWithoutCheckpoint { upto, last });
        };
        writer.generation += 1;
        let beginning = FlushedPoint::beginning(&checkpoint, writer.generation);
        let removed = {
            let mut shared = self.shared_mut();
            shared.purged = Some(upto);
            shared.last = Some(upto);
            // The checkpoint is durable, and there is nothing behind it.
            shared.flushed = Some(upto);
            shared.next_offset = checkpoint.next_offset;
            shared.epochs = super::epochs::EpochTable::new(checkpoint.epochs).unwrap_or_default();
            shared.recent.clear();
            shared.dirty.clear();
            shared.has_active = false;
            shared.truncations += 1;
            shared.durable = None;
            shared.marked = Some(beginning);
            std::mem::take(&mut shared.segments)
        };
        self.journal.put_purged(self.id, upto);
        // Before the files go: without them, the old mark would mean that entries are forgotten.
        self.journal.put_mark(self.id, beginning);
        self.remove_later(removed);
        Ok(())
    }

    /// Removes the oldest segments that hold nothing at or above log start and nothing above the raft cut, but never
    /// the active one. The files go later, when the journal has the raft cut.
    pub fn delete_before(&self, log_start: Offset) -> Deleted {
        let _writer = self.writer();
        let removed = {
            let mut guard = self.shared_mut();
            let shared = &mut *guard;
            let Some(purged) = shared.purged else { return Deleted::default() };
            let gone = |segment: &Arc<Segment>| {
                let state = segment.lock();
                state.sealed && state.end.offset <= log_start && state.end.index <= purged.index.next()
            };
            // The removed segments need no sync, but those behind them do: `dirty` keeps its order.
            let count = shared.segments.iter().take_while(|segment| gone(segment)).count();
            // The last one stays even if it is sealed: a start finds the log's end there.
            let count = count.min(shared.segments.len().saturating_sub(1));
            let removed: Vec<_> = shared.segments.drain(..count).collect();
            shared.dirty.retain(|it| !removed.iter().any(|gone| Arc::ptr_eq(it, gone)));
            // The entries that stay keep their terms: a truncation needs the term of the entry before it.
            if let Some(first) = shared.segments.first() {
                shared.recent.forget_before(first.name.first_index);
                // Consumers of cleaned segments ask where those epochs end.
                let cleaned = shared.cleaned.segments.first().map(|it| shared.epochs.start_of(it.name.first_offset));
                shared.epochs.forget_before(first.name.first_index.min(cleaned.unwrap_or(first.name.first_index)));
            }
            removed
        };
        let bytes = removed.iter().map(|segment| segment.lock().end.pos).sum();
        let deleted = Deleted { segments: removed.len(), bytes };
        self.remove_later(removed);
        deleted
    }

    /// Removes the files of segments once everything put to the journal before is durable. Files left from earlier go
    /// first.
    pub(super) fn remove_later(&self, segments: Vec<Arc<Segment>>) {
        self.unload(&segments);
        let segments = {
            let mut doomed = self.to_remove.lock();
            doomed.extend(segments);
            std::mem::take(&mut *doomed)
        };
        if segments.is_empty() {
            return;
        }
        let has_new_names = {
            let shared = self.shared();
            shared.files_created > shared.files_created_synced
        };
        let (disk, dir, background) = (Arc::clone(&self.disk), self.dir.clone(), Arc::clone(&self.background));
        let (failed, doomed) = (Arc::clone(&self.failed), Arc::clone(&self.to_remove));
        self.journal.sync(Box::new(move |synced| match synced {
            Ok(()) => {
                let from = Arc::clone(&disk);
                background.later(&disk, move || match remove_all(from.as_ref(), &dir, &segments, has_new_names) {
                    Ok(()) => {}
                    Err(NotRemoved::Yet) => put_back(&doomed, segments),
                    Err(NotRemoved::Unsynced) => failed.store(true, Ordering::Release),
                });
            }
            // The disk is too full for the journal to record that the files are not needed.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => put_back(&doomed, segments),
            // The journal has failed, and the process is about to end.
            Err(_) => {}
        }));
    }

    /// Tries again to remove files that could not be removed earlier.
    pub fn retry_removal(&self) {
        self.remove_later(Vec::new());
    }

    /// The point before the entry with an index, which the segment holds.
    fn find_index(&self, segment: &Arc<Segment>, index: RaftIndex) -> Result<Point, LogError> {
        let (mut at, end) = self.seek_index(segment, index)?;
        let mut walker = segment.headers(end.pos);
        while at.index < index && at.pos < end.pos {
            let known = segment.lock().bad_at(at.pos);
            at = match known {
                Some(bad) => bad.to,
                None => match walker.header(at)? {
                    Ok((_, next)) => next,
                    Err(_) => break,
                },
            };
        }
        if at.index == index { Ok(at) } else { Err(LogError::Damaged(Box::new(segment.missing(at, end)))) }
    }
}

/// Puts segments back before those that were added since: the oldest files go first.
fn put_back(doomed: &Mutex<Vec<Arc<Segment>>>, mut segments: Vec<Arc<Segment>>) {
    let mut doomed = doomed.lock();
    segments.append(&mut doomed);
    *doomed = segments;
}

/// Why files were not removed.
enum NotRemoved {
    /// Some are still there, and can be removed later.
    Yet,
    /// A sync failed: it is unknown which names the device has.
    Unsynced,
}

/// Removes files, oldest first. After a power cut, only the beginning of the log can then be missing.
fn remove_all(disk: &dyn Disk, dir: &str, segments: &[Arc<Segment>], has_new_names: bool) -> Result<(), NotRemoved> {
    // The write-ahead log lets go of a removed segment at once. If a power cut brings that back without its end, a
    // start must find the file behind it.
    if has_new_names {
        disk.sync_dir(dir).map_err(|_| NotRemoved::Unsynced)?;
    }
    for segment in segments {
        segment.remove(disk).map_err(|_| NotRemoved::Yet)?;
    }
    disk.sync_dir(dir).map_err(|_| NotRemoved::Unsynced)
}
