//! An in-memory cache of a log's most recent entries, so that applying entries and tail reads need
//! no file access.
//!
//! The cached entries are contiguous and end with the log's last entry. The cache is large only
//! while entries are waiting to be applied.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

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

#[derive(Debug)]
pub(super) struct RecentEntry {
    id: LogId,
    header: BatchHeader,
    raft_body: Option<(RaftEntryKind, Bytes)>,
    /// The batch without its rewritten header prefix, if it is cached.
    batch: Option<Bytes>,
    /// The complete batch, assembled on first read so that all followers share one copy.
    stamped: Option<Bytes>,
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
        let kept = self.keeps_batches && self.batch_bytes < BATCH_BYTES_MAX;
        let batch = entry.batch().filter(|_| kept);
        self.batch_bytes += batch.as_ref().map_or(0, Bytes::len);
        let recent = RecentEntry {
            id: entry.id,
            header: entry.header,
            raft_body,
            batch,
            stamped: None,
            at,
            next,
        };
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
    }

    /// Evicts the batch contents of entries before `applied`, and all but a few of those entries.
    pub(super) fn applied(&mut self, applied: RaftIndex) {
        if self.batch_bytes > 0 {
            let below = self
                .entries
                .partition_point(|(_, entry)| entry.id.index < applied);
            (0..below).for_each(|at| self.evict_batch(at));
        }
        while self.entries.len() > KEEP
            && self
                .entries
                .front()
                .is_some_and(|(_, entry)| entry.id.index < applied)
        {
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

    /// Returns the segment, start and end of the cached entry that contains `offset`.
    pub(super) fn find_offset(
        &self,
        offset: Offset,
    ) -> Option<(&Arc<Segment>, SegmentPoint, SegmentPoint)> {
        // Find the first entry that ends after the offset. This skips Raft-internal entries, which
        // consume no offsets.
        let at = self
            .entries
            .partition_point(|(_, entry)| entry.next.offset <= offset);
        let (segment, entry) = self.entries.get(at)?;
        (entry.at.offset <= offset).then_some((segment, entry.at, entry.next))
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
        if self.stamped.is_none() {
            let stamped =
                Bytes::from([&self.header.encode()[..STAMP_BYTES], self.batch.as_ref()?].concat());
            (self.batch, self.stamped) = (Some(stamped.slice(STAMP_BYTES..)), Some(stamped));
        }
        self.stamped.clone().map(EntryBody::Records)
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
