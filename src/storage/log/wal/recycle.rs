//! Frees the inactive WAL file: syncs the segments of its records, then starts a new epoch.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use ottla_base::flaws::Flaw;

use super::contents::{Recycler, SYNC_BYTES, Unsynced};
use super::frame::HEADERS_BYTES;
use super::writer::Wal;
use crate::backlog::Backlog;
use crate::disk::{DiskFile, Writeback};
use crate::segment::Segment;

/// The syncs of the pacer's smallest step. Steps grow when syncs are slow, and only overlapping
/// them then meets the deadline.
const SYNCS_PER_THREAD: usize = 16;

/// The part of a segment that one step writes.
struct Write {
    segment: Arc<Segment>,
    range: Range<u64>,
    /// Whether the range extends to the end of the segment, so that a sync follows.
    is_last: bool,
}

impl Wal {
    /// Returns the work that remains for [`Wal::recycle_step`]. Does not block.
    #[must_use]
    pub fn recycle_backlog(&self) -> Option<Backlog> {
        self.contents.lock().recycle_backlog(self.file_bytes)
    }

    /// Does about `bytes` of the work of [`Wal::recycle`]. If the WAL is idle, continues with the
    /// active file. Blocks.
    ///
    /// # Errors
    /// If a write or sync fails. The error is fatal, as for [`Wal::write`].
    pub fn recycle_step(&self, bytes: u64) -> io::Result<()> {
        let recycler = &mut *self.recycler.lock();
        if self.contents.lock().is_idle() {
            self.switch(&mut self.writer.lock());
        }
        self.advance(recycler, bytes)
    }

    /// Empties the full WAL file, if there is one, after syncing the segments that it has records
    /// for. Blocks.
    ///
    /// # Errors
    /// If a write or sync fails. The error is fatal, as for [`Wal::write`].
    pub fn recycle(&self) -> io::Result<()> {
        self.advance(&mut self.recycler.lock(), u64::MAX)
    }

    /// Syncs the segments of all records written before this call, and invalidates those records.
    /// Blocks.
    ///
    /// # Errors
    /// If a write or sync fails. The error is fatal, as for [`Wal::write`].
    pub fn drain(&self) -> io::Result<()> {
        let recycler = &mut *self.recycler.lock();
        self.advance(recycler, u64::MAX)?;
        self.switch(&mut self.writer.lock());
        self.advance(recycler, u64::MAX)
    }

    fn advance(&self, recycler: &mut Recycler, budget: u64) -> io::Result<()> {
        if recycler.has_failed {
            return Err(io::Error::other(
                "an earlier sync for the write-ahead log has failed",
            ));
        }
        if self.contents.lock().recycling.is_none() {
            return Ok(());
        }

        let segments = recycler.segments.get_or_insert_with(|| self.unsynced());
        let (writes, bytes) = next_writes(segments, budget);
        let mut outcome = self.write_segments(&writes);
        if outcome.is_ok() && segments.is_empty() {
            recycler.segments = None;
            outcome = self.invalidate_inactive();
        } else if let Some(recycling) = &mut self.contents.lock().recycling {
            recycling.done_bytes += bytes;
        }
        recycler.has_failed = outcome.is_err();
        outcome
    }

    fn unsynced(&self) -> Vec<Unsynced> {
        if self.flaws.has(Flaw::WalReusedEarly) {
            return Vec::new();
        }
        let contents = self.contents.lock();
        let segments = contents.segments[contents.inactive_number()].values();
        let unsynced = segments.flatten().rev().map(|(segment, end)| Unsynced {
            segment: Arc::downgrade(segment),
            needed: *end,
        });
        unsynced.collect()
    }

    fn write_segments(&self, writes: &[Write]) -> io::Result<()> {
        // Once all data is on the device, one commit of the filesystem's journal serves every sync.
        for phase in [Writeback::Start, Writeback::Await] {
            for Write { segment, range, .. } in writes {
                unless_removed(segment.write_back(range.clone(), phase))?;
            }
        }
        let parts: Vec<_> = writes.chunks(SYNCS_PER_THREAD).collect();
        self.disk
            .run_each(parts.len(), &|part| self.sync_segments(parts[part]))
    }

    fn sync_segments(&self, writes: &[Write]) -> io::Result<()> {
        for Write { segment, .. } in writes.iter().filter(|it| it.is_last) {
            let end = segment.lock().end.pos;
            if self.flaws.has(Flaw::WritebackTakenForSync) || unless_removed(segment.file.sync())? {
                segment.set_synced(end);
            }
        }
        Ok(())
    }

    fn invalidate_inactive(&self) -> io::Result<()> {
        let file = self.contents.lock().inactive.take();
        let mut file = file.expect("only the recycler takes the inactive file");
        let synced = self.contents.lock().inactive_number();
        assert_eq!(
            file.number, synced,
            "wal-reused-early: the segments of the other file were synced"
        );
        file.begin_epoch(file.epoch.wrapping_add(2))?;

        let mut contents = self.contents.lock();
        let segments = std::mem::take(&mut contents.segments[file.number]);
        contents.counts.header_bytes += HEADERS_BYTES as u64;
        contents.end_recycling(file);
        // Drop the segments outside the lock, because closing a deleted file frees all its pages.
        drop(contents);
        drop(segments);
        Ok(())
    }
}

/// Takes about `budget` bytes of work from `segments`, and returns it with its actual cost.
fn next_writes(segments: &mut Vec<Unsynced>, budget: u64) -> (Vec<Write>, u64) {
    let (mut writes, mut bytes) = (Vec::new(), 0);
    while bytes < budget
        && let Some(next) = segments.pop()
    {
        let Some(segment) = next.segment.upgrade() else {
            continue;
        };
        let state = segment.lock();
        let (from, end) = (state.clean_until(), state.end.pos);
        if state.is_unlinked || state.synced >= next.needed.min(end) {
            continue;
        }

        // Splitting a segment costs an operation, so only one that exceeds a whole step is split.
        let is_last = end - from <= budget;
        let to = if is_last { end } else { from + budget - bytes };
        drop(state);
        bytes += SYNC_BYTES.max(to - from);
        if !is_last {
            segments.push(next);
        }
        writes.push(Write {
            segment,
            range: from..to,
            is_last,
        });
    }
    (writes, bytes)
}

/// Returns `false` if the segment's partition was removed from this broker.
pub(super) fn unless_removed(outcome: io::Result<()>) -> io::Result<bool> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        outcome => outcome.map(|()| true),
    }
}
