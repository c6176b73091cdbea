//! An in-memory cache of a log's most recent entries, so that applying entries and tail reads need
//! no file access.
//!
//! The cached entries are contiguous and end with the log's last entry. The cache is large only
//! while entries are waiting to be applied. While a consumer reads at the tail, it also keeps the
//! last few small batches after they are applied.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use ottla_base::ids::{LogId, Offset, RaftIndex};
use ottla_protocol::batch::BatchHeader;

use crate::entry::{
    EntryBody, EntrySummary, RaftEntryKind, STAMP_BYTES, SegmentPoint, StampedEntry, StoredEntry,
    size_of,
};
use crate::segment::Segment;

/// The number of entries that stay cached after being applied, for readers at the tail of the log.
const KEEP: usize = 16;
/// The maximum number of cached entries, applied or not.
const KEEP_MAX: usize = 1024;
/// The maximum total size of unapplied batches that are cached for replication to followers.
const BATCH_BYTES_MAX: usize = 8 << 20;
/// The largest batch that is copied for tail reads. Larger batches are served from the mapped file.
const TAIL_BATCH_BYTES_MAX: usize = 8 << 10;
/// The maximum total size of the applied batches that stay cached for tail reads.
const TAIL_BYTES_MAX: usize = 16 << 10;
/// The largest read that is served from the cache. Bounds the memory that a slow client can pin.
const TAIL_READ_BYTES_MAX: usize = 32 << 10;
/// The number of entries that are cached for tail reads after the last such read.
const TAIL_APPENDS: u32 = 64;

#[derive(Debug)]
pub(super) struct RecentEntry {
    id: LogId,
    header: BatchHeader,
    raft_body: Option<(RaftEntryKind, Bytes)>,
    /// The batch without its rewritten header prefix, if it is cached.
    batch: Option<Bytes>,
    /// The complete batch, assembled on first read so that all followers share one copy.
    stamped: Option<Bytes>,
    /// Whether the batch was cached for tail reads. Such a batch is a copy, so it does not keep the
    /// producer's whole request in memory.
    is_for_tail: bool,
    at: SegmentPoint,
    next: SegmentPoint,
}

#[derive(Debug, Default)]
pub(crate) struct EntryCache {
    entries: VecDeque<(Arc<Segment>, RecentEntry)>,
    /// Whether to cache batch contents. Set once complete entries are read, as they are on a leader
    /// with followers.
    keeps_batches: bool,
    batch_bytes: usize,
    /// How many more entries to cache for tail reads. Atomic, because readers share the log's lock.
    tail_appends: AtomicU32,
}

impl EntryCache {
    pub(crate) fn push(
        &mut self,
        segment: &Arc<Segment>,
        entry: &StampedEntry,
        at: SegmentPoint,
        next: SegmentPoint,
    ) {
        if self.entries.len() == KEEP_MAX {
            self.evict_batch(0);
            self.entries.pop_front();
        }
        let raft_body = entry.raft_body.clone();
        let tail_appends = self.tail_appends.get_mut();
        // The batches of the last apply stay cached until the next one, so limit those too.
        let has_space =
            self.keeps_batches || self.batch_bytes < TAIL_BYTES_MAX + TAIL_READ_BYTES_MAX;
        let is_for_tail =
            *tail_appends > 0 && has_space && entry.header.size_bytes() <= TAIL_BATCH_BYTES_MAX;
        *tail_appends = tail_appends.saturating_sub(1);

        let kept = (self.keeps_batches || is_for_tail) && self.batch_bytes < BATCH_BYTES_MAX;
        let batch = entry.batch().filter(|_| kept);
        self.batch_bytes += batch.as_ref().map_or(0, Bytes::len);
        let mut recent = RecentEntry {
            id: entry.id,
            header: entry.header,
            raft_body,
            batch,
            stamped: None,
            is_for_tail,
            at,
            next,
        };
        if is_for_tail {
            recent.stamp();
        }
        self.entries.push_back((Arc::clone(segment), recent));
    }

    fn evict_batch(&mut self, at: usize) {
        let batch = self.entries.get_mut(at).and_then(|(_, entry)| {
            entry.stamped = None;
            entry.batch.take()
        });
        self.batch_bytes -= batch.map_or(0, |batch| batch.len());
    }

    /// Evicts the entries at and after `index`.
    pub fn truncate_from(&mut self, index: RaftIndex) {
        // Only followers truncate their logs, and a follower does not need batches for replication.
        self.keeps_batches = false;
        while self
            .entries
            .back()
            .is_some_and(|(_, entry)| entry.id.index >= index)
        {
            self.evict_batch(self.entries.len() - 1);
            self.entries.pop_back();
        }
    }

    /// Evicts the entries before `index`, whose segments were deleted. Otherwise the cache would
    /// keep those files mapped and their disk space in use.
    pub(super) fn forget_before(&mut self, index: RaftIndex) {
        while self
            .entries
            .front()
            .is_some_and(|(_, entry)| entry.id.index < index)
        {
            self.evict_batch(0);
            self.entries.pop_front();
        }
    }

    /// Evicts all entries.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Evicts all batch contents, and all entries except the last, which a checkpoint may still
    /// need.
    pub(super) fn shrink(&mut self) {
        (0..self.entries.len()).for_each(|at| self.evict_batch(at));
        self.entries.drain(..self.entries.len().saturating_sub(1));
        self.entries.shrink_to_fit();
        if let Some((_, entry)) = self.entries.back_mut()
            && let Some((_, body)) = &mut entry.raft_body
        {
            // On a follower, the body is a slice of the buffer that it was received in.
            *body = Bytes::copy_from_slice(body);
        }
    }

    /// Returns the number of bytes that the cache has allocated for entries and batches.
    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        self.entries.capacity() * std::mem::size_of::<(Arc<Segment>, RecentEntry)>()
            + self.batch_bytes
    }

    /// Evicts all but a few of the entries before `applied`, and the batch contents of those that
    /// tail reads do not need.
    pub(super) fn applied(&mut self, applied: RaftIndex) {
        if self.batch_bytes > 0 {
            let below = self
                .entries
                .partition_point(|(_, entry)| entry.id.index < applied);
            let mut tail_bytes = 0;
            for at in (0..below).rev() {
                let entry = &self.entries[at].1;
                tail_bytes += entry.header.size_bytes();
                if !entry.is_for_tail || tail_bytes > TAIL_BYTES_MAX {
                    self.evict_batch(at);
                }
            }
        }
        while self.entries.len() > KEEP
            && self
                .entries
                .front()
                .is_some_and(|(_, entry)| entry.id.index < applied)
        {
            self.evict_batch(0);
            self.entries.pop_front();
        }
        if self.entries.len() <= KEEP && self.entries.capacity() > 8 * KEEP {
            self.entries.shrink_to(KEEP);
        }
    }

    /// Returns the summaries of up to `max` entries starting at `first`, or `None` if `first` is no
    /// longer cached.
    pub(super) fn summaries(&self, first: RaftIndex, max: usize) -> Option<Vec<EntrySummary>> {
        let skip =
            usize::try_from(first.0.checked_sub(self.entries.front()?.1.id.index.0)?).ok()?;
        let found = self
            .entries
            .iter()
            .skip(skip)
            .take(max)
            .map(|(_, entry)| entry.summary());
        Some(found.collect())
    }

    /// Returns complete entries from the start of `range`: at least one, and more while they fit in
    /// `max_bytes`. Returns `None` if any of them is not cached. Also enables caching of batch
    /// contents for later appends.
    pub(super) fn stored(
        &mut self,
        range: &Range<RaftIndex>,
        max_bytes: u64,
    ) -> Option<Vec<StoredEntry>> {
        self.keeps_batches = true;
        let skip = usize::try_from(
            range
                .start
                .0
                .checked_sub(self.entries.front()?.1.id.index.0)?,
        )
        .ok()?;
        let (mut found, mut left) = (Vec::new(), max_bytes);
        for (_, entry) in self
            .entries
            .iter_mut()
            .skip(skip)
            .take_while(|(_, entry)| entry.id.index < range.end)
        {
            let size = size_of(&entry.header);
            if !found.is_empty() && size > left {
                break;
            }
            let body = entry.body()?;
            left = left.saturating_sub(size);
            found.push(StoredEntry {
                id: entry.id,
                base_offset: entry.at.offset,
                body,
            });
        }
        (!found.is_empty()).then_some(found)
    }

    /// Returns the batches from the one that contains `offset` up to `visible_end`, and the offset
    /// after them: at least one batch, and more while they fit in `max_bytes`. Returns `None` if the
    /// read is large or any of its batches is not cached. A small read also enables caching for
    /// later appends.
    pub(super) fn tail(
        &self,
        offset: Offset,
        max_bytes: usize,
        visible_end: Offset,
    ) -> Option<(Vec<Bytes>, Offset)> {
        let first = self.position_of(offset)?;
        let (mut batches, mut bytes, mut next_offset) = (Vec::new(), 0, offset);
        let mut is_complete = true;
        for (_, entry) in self.entries.range(first..) {
            match entry.raft_body {
                Some((RaftEntryKind::Lost, _)) => return None,
                Some(_) => continue,
                None if crate::entry::is_filler(&entry.header) => return None,
                None => {}
            }
            let size = entry.header.size_bytes();
            if entry.next.offset > visible_end || (bytes > 0 && bytes + size > max_bytes) {
                break;
            }
            (bytes, next_offset) = (bytes + size, entry.next.offset);
            if bytes > TAIL_READ_BYTES_MAX {
                return None;
            }
            match &entry.stamped {
                Some(batch) if entry.is_for_tail => batches.push(batch.clone()),
                _ => is_complete = false,
            }
        }

        self.tail_appends.store(TAIL_APPENDS, Ordering::Relaxed);
        (is_complete && bytes > 0).then_some((batches, next_offset))
    }

    /// Returns the segment, start and end of the cached entry that contains `offset`.
    pub(super) fn find_offset(
        &self,
        offset: Offset,
    ) -> Option<(&Arc<Segment>, SegmentPoint, SegmentPoint)> {
        let (segment, entry) = &self.entries[self.position_of(offset)?];
        Some((segment, entry.at, entry.next))
    }

    /// Returns the position in the cache of the entry that contains `offset`.
    fn position_of(&self, offset: Offset) -> Option<usize> {
        // Find the first entry that ends after the offset. This skips Raft-internal entries, which
        // consume no offsets.
        let at = self
            .entries
            .partition_point(|(_, entry)| entry.next.offset <= offset);
        (self.entries.get(at)?.1.at.offset <= offset).then_some(at)
    }

    /// Returns the id, segment and end position of the cached entry at `index`.
    pub(super) fn end_of_entry(
        &self,
        index: RaftIndex,
    ) -> Option<(LogId, &Arc<Segment>, SegmentPoint)> {
        let at = usize::try_from(index.0.checked_sub(self.entries.front()?.1.id.index.0)?).ok()?;
        self.entries
            .get(at)
            .map(|(segment, entry)| (entry.id, segment, entry.next))
    }
}

impl RecentEntry {
    fn body(&mut self) -> Option<EntryBody> {
        if let Some((kind, body)) = &self.raft_body {
            return Some(EntryBody::Raft {
                kind: *kind,
                body: body.clone(),
            });
        }
        self.stamp();
        self.stamped.clone().map(EntryBody::Records)
    }

    /// Assembles the batch as it is stored on disk, if its contents are cached.
    fn stamp(&mut self) {
        if let (None, Some(batch)) = (&self.stamped, &self.batch) {
            let stamped = Bytes::from([&self.header.encode()[..STAMP_BYTES], batch].concat());
            (self.batch, self.stamped) = (Some(stamped.slice(STAMP_BYTES..)), Some(stamped));
        }
    }

    fn summary(&self) -> EntrySummary {
        EntrySummary {
            id: self.id,
            header: self.header,
            size_bytes: u32::try_from(self.next.pos - self.at.pos)
                .expect("an entry is at most 2 GiB"),
            raft_body: self.raft_body.clone(),
            starts_segment: self.at.pos == 0,
        }
    }
}

#[cfg(test)]
mod tests;
