//! Shortens a log: truncates uncommitted entries from its end, purges Raft entries, and deletes its
//! oldest segments.
//!
//! # Invariants
//! - A truncation does not modify existing bytes, because readers may be using them. It creates a
//!   file of a higher generation, which supersedes the truncated entries. That file's directory
//!   entry is durable before the truncation returns, so no truncated entry can reappear after a
//!   crash.
//! - A segment file is removed only after the journal has recorded a purge that covers the whole
//!   segment.

use std::io;
use std::sync::Arc;

use ottla_base::ids::{LogId, Offset, RaftIndex};

use crate::append::SLACK_BYTES;
use crate::checkpoint::FlushedPoint;
use crate::disk::{DiskFile, Lane};
use crate::entry::SegmentPoint;
use crate::error::LogError;
use crate::name::SegmentName;
use crate::partition_log::Log;
use crate::removal::{RemovalQueue, SegmentRemoval};
use crate::segment::Segment;

/// The amount of data that [`Log::delete_before`] removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeletedSegments {
    /// The number of segments removed.
    pub segments: usize,
    /// The number of data bytes removed.
    pub bytes: u64,
}

impl Log {
    /// Records that an entry which is committed, but does not fit on this disk, deletes the records
    /// below `offset`.
    pub fn set_deleted_by_leader(&self, offset: Offset) {
        (self.deleted_by_leader).fetch_max(offset.0, std::sync::atomic::Ordering::Relaxed);
    }

    /// Returns the highest offset passed to [`Log::set_deleted_by_leader`].
    #[must_use]
    pub fn deleted_by_leader(&self) -> Offset {
        Offset((self.deleted_by_leader).load(std::sync::atomic::Ordering::Relaxed))
    }

    /// Removes the entries at and after `from`, none of which may be committed. The truncation is
    /// durable on return. Blocks.
    ///
    /// # Errors
    /// [`LogError::TruncateCommitted`] if an entry is committed, [`LogError::Damaged`] if
    /// corruption hides the position of `from`, or a disk error.
    pub fn truncate_from(&self, from: RaftIndex) -> Result<(), LogError> {
        let mut writer = self.writer();
        self.check_writable(&writer)?;
        {
            let shared = self.shared();
            if shared.last.is_none_or(|last| last.index < from) {
                return Ok(());
            }
            if let Some(kept) = shared
                .purged
                .max(shared.committed)
                .filter(|kept| kept.index >= from)
            {
                return Err(LogError::TruncateCommitted { from, kept });
            }
        }

        self.write_tail()?;
        // Look up the truncation position without holding `shared`, because the lookup may read
        // from disk.
        let holds = self.shared().segment_of_index(from).cloned();
        let cut = match holds {
            Some(segment) if segment.name.first_index < from => {
                Some((self.find_index(&segment, from)?, segment))
            }
            Some(_) | None => None,
        };
        let kept = self
            .shared()
            .segments
            .partition_point(|segment| segment.name.first_index < from);
        let first_offset = match &cut {
            Some((point, _)) => point.offset,
            None => self.shared().segments[kept].name.first_offset,
        };

        writer.generation += 1;
        let name = SegmentName {
            first_index: from,
            first_offset,
            generation: writer.generation,
        };
        let segment = match self.create(&mut writer, name, SLACK_BYTES) {
            Err(LogError::Full) => {
                // Later entries go to the new file, so release the space that was reserved for them
                // in the old file.
                self.release_allocated()?;
                match self.create(&mut writer, name, SLACK_BYTES) {
                    // An empty file can be created even on a full disk.
                    Err(LogError::Full) => self.create(&mut writer, name, 0)?,
                    created => created?,
                }
            }
            created => created?,
        };

        let mut guard = self.shared_mut();
        let shared = &mut *guard;
        let newest = shared.segments.last().map(|it| it.name.generation);
        assert!(
            newest < Some(writer.last_durable_generation),
            "truncated-stays-away: no durable file supersedes the entries from {from}"
        );
        let gone = shared.segments.split_off(kept);
        shared.next_offset = first_offset;
        if let Some((point, segment)) = cut {
            segment.lock().truncate(point);
        }
        shared
            .dirty
            .retain(|it| !gone.iter().any(|gone| Arc::ptr_eq(it, gone)));
        let last = shared.id_before(from);
        let begins = shared.segments.is_empty() && shared.purged.is_none();
        assert!(
            last.is_some() || begins,
            "log-is-contiguous: the term of the entry before {from} is known"
        );
        shared.last = last;
        shared.activate(&segment);
        shared.files_created_synced = shared.files_created;
        shared.epochs.truncate_from(from);
        shared.recent.truncate_from(from);
        shared.flushed = shared.flushed.min(shared.last);
        shared.truncations += 1;
        shared.durable = None;
        drop(guard);
        self.remove_later(gone);
        Ok(())
    }

    /// Releases the preallocated space past the end of the active segment.
    fn release_allocated(&self) -> Result<(), LogError> {
        let Some(active) = self.active() else {
            return Ok(());
        };
        let end = {
            let mut state = active.lock();
            (state.allocated, state.occupied) = (state.end.pos, 0);
            state.end.pos
        };
        active.file.set_len(end).map_err(|error| self.stop(error))
    }

    /// Purges the entries up to `upto`, so that they can no longer be read by index. Does not wait
    /// for the journal.
    ///
    /// If `upto` is in the log, no file is removed. If it is past the end of the log, all files are
    /// removed and the log is reset to start after `upto`. This requires a durable checkpoint at
    /// exactly that entry.
    ///
    /// # Errors
    /// [`LogError::PurgeWithoutCheckpoint`] or [`LogError::Closed`]. In both cases nothing was
    /// changed.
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
        self.write_tail()?;
        writer.generation += 1;
        let beginning = FlushedPoint::beginning(&checkpoint, writer.generation);
        let removed = {
            let mut shared = self.shared_mut();
            shared.purged = Some(upto);
            shared.last = Some(upto);
            // The checkpoint is durable, and no entries follow it.
            shared.flushed = Some(upto);
            shared.next_offset = checkpoint.next_offset;
            shared.epochs = crate::epochs::EpochTable::new(checkpoint.epochs).unwrap_or_default();
            shared.recent.clear();
            shared.dirty.clear();
            shared.has_active = false;
            shared.truncations += 1;
            shared.durable = None;
            shared.marked = Some(beginning);
            std::mem::take(&mut shared.segments)
        };

        self.journal.put_purged(self.id, upto);
        // Record the new flushed mark before removing the files. Otherwise recovery would see the
        // old mark and conclude that durable entries were lost.
        self.journal.put_mark(self.id, beginning);
        self.remove_later(removed);
        Ok(())
    }

    /// Removes the oldest segments that are fully purged and entirely below `log_start`. The active
    /// segment is never removed. The files are deleted later, once the journal has recorded the
    /// purge.
    pub fn delete_before(&self, log_start: Offset) -> DeletedSegments {
        let _writer = self.writer();
        let removed = {
            let mut guard = self.shared_mut();
            let shared = &mut *guard;
            let Some(purged) = shared.purged else {
                return DeletedSegments::default();
            };
            let gone = |segment: &Arc<Segment>| {
                let state = segment.lock();
                state.sealed
                    && state.end.offset <= log_start
                    && state.end.index <= purged.index.next()
            };
            // The removed segments no longer need a sync, but later ones do, so the order of
            // `dirty` is preserved.
            let count = shared
                .segments
                .iter()
                .take_while(|segment| gone(segment))
                .count();
            // Keep the last segment even if it is sealed, because recovery uses it to find the end
            // of the log.
            let count = count.min(shared.segments.len().saturating_sub(1));
            assert!(
                count == 0 || shared.segments[count].name.first_index <= purged.index.next(),
                "log-is-contiguous: the entry after {purged} would be deleted"
            );
            let removed: Vec<_> = shared.segments.drain(..count).collect();
            shared
                .dirty
                .retain(|it| !removed.iter().any(|gone| Arc::ptr_eq(it, gone)));
            // Keep the terms of the remaining entries, because a truncation needs the term of the
            // preceding entry.
            if let Some(first) = shared.segments.first() {
                shared.recent.forget_before(first.name.first_index);
                // Also keep the epochs of the cleaned segments, whose end offsets consumers may
                // still request.
                let cleaned = shared
                    .cleaned
                    .segments
                    .first()
                    .map(|it| shared.epochs.start_of(it.name.first_offset));
                shared.epochs.forget_before(
                    first
                        .name
                        .first_index
                        .min(cleaned.unwrap_or(first.name.first_index)),
                );
            }
            removed
        };

        let bytes = removed.iter().map(|segment| segment.lock().end.pos).sum();
        let deleted = DeletedSegments {
            segments: removed.len(),
            bytes,
        };
        self.remove_through(self.journal.removal_queue(), removed);
        deleted
    }

    /// Deletes the segments' files once all earlier journal updates are durable. Files left over
    /// from earlier attempts are deleted first.
    pub(super) fn remove_later(&self, segments: Vec<Arc<Segment>>) {
        self.remove_through(None, segments);
    }

    fn remove_through(&self, queue: Option<RemovalQueue>, segments: Vec<Arc<Segment>>) {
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
        let mut removal = SegmentRemoval {
            disk: Arc::clone(&self.disk),
            dir: self.dir.clone(),
            segments: segments.into(),
            has_new_names,
            background: Arc::clone(&self.background),
            failed: Arc::clone(&self.failed),
            retries: Arc::clone(&self.to_remove),
        };
        self.journal.sync(Box::new(move |synced| match synced {
            Ok(()) => match queue {
                Some(queue) => queue(removal),
                None => Arc::clone(&removal.disk)
                    .offload(Lane::Background, Box::new(move || removal.step(usize::MAX))),
            },
            // The disk is too full for the journal to record that the files are obsolete.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => removal.retry_later(),
            // The journal has failed, and the process is about to exit.
            Err(_) => {}
        }));
    }

    /// Retries deleting the files that could not be deleted earlier.
    pub fn retry_removal(&self) {
        self.remove_later(Vec::new());
    }

    /// Returns the start position of the entry at `index`, which must be in `segment`.
    fn find_index(
        &self,
        segment: &Arc<Segment>,
        index: RaftIndex,
    ) -> Result<SegmentPoint, LogError> {
        let (mut at, end) = self.seek_index(segment, index)?;
        let mut walker = segment.headers(end.pos);
        while at.index < index && at.pos < end.pos {
            let known = segment.lock().corruption_at(at.pos);
            at = match known {
                Some(bad) => bad.to,
                None => match walker.confirmed_header(at, end)? {
                    Ok((_, next)) => next,
                    Err(_) => break,
                },
            };
        }
        if at.index == index {
            Ok(at)
        } else {
            Err(LogError::Damaged(Box::new(segment.missing(at, end))))
        }
    }
}
