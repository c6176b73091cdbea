//! The last entries of a log, in memory, so that applying them and reading at the log's end need no file access.
//!
//! They are contiguous and end with the log's last entry. There are many only while some wait to be applied.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::ids::{LogId, Offset, RaftIndex};
use crate::log::entry::{Body, EntrySummary, Point, RaftEntryKind, STAMP_BYTES, StampedEntry, StoredEntry, size_of};
use crate::log::segment::Segment;
use crate::protocol::batch::BatchHeader;

/// How many entries stay after they are applied, for readers at the log's end.
const KEEP: usize = 16;
/// The most entries that are kept, applied or not.
const KEEP_MAX: usize = 1024;
/// How many bytes of batches are kept until they are applied, for followers.
const BATCH_BYTES_MAX: usize = 8 << 20;

#[derive(Debug)]
pub(super) struct RecentEntry {
    id: LogId,
    header: BatchHeader,
    raft_body: Option<(RaftEntryKind, Bytes)>,
    /// The batch without its stamped prefix, if it is kept.
    batch: Option<Bytes>,
    /// The whole batch, once it was read: all followers get the same copy.
    stamped: Option<Bytes>,
    at: Point,
    next: Point,
}

#[derive(Debug, Default)]
pub(in crate::log) struct EntryCache {
    entries: VecDeque<(Arc<Segment>, RecentEntry)>,
    /// Whether entries are read whole, as on a leader with followers.
    keeps_batches: bool,
    batch_bytes: usize,
}

impl EntryCache {
    pub(in crate::log) fn push(&mut self, segment: &Arc<Segment>, entry: &StampedEntry, at: Point, next: Point) {
        if self.entries.len() == KEEP_MAX {
            self.let_batch_go(0);
            self.entries.pop_front();
        }
        let raft_body = entry.raft_body.clone();
        let kept = self.keeps_batches && self.batch_bytes < BATCH_BYTES_MAX;
        let batch = entry.batch().filter(|_| kept);
        self.batch_bytes += batch.as_ref().map_or(0, Bytes::len);
        let recent = RecentEntry { id: entry.id, header: entry.header, raft_body, batch, stamped: None, at, next };
        self.entries.push_back((Arc::clone(segment), recent));
    }

    fn let_batch_go(&mut self, at: usize) {
        let batch = self.entries.get_mut(at).and_then(|(_, entry)| {
            entry.stamped = None;
            entry.batch.take()
        });
        self.batch_bytes -= batch.map_or(0, |batch| batch.len());
    }

    /// Forgets the entries at and above `index`.
    pub(in crate::log) fn cut(&mut self, index: RaftIndex) {
        // Only a follower truncates, and it has no followers.
        self.keeps_batches = false;
        while self.entries.back().is_some_and(|(_, entry)| entry.id.index >= index) {
            self.let_batch_go(self.entries.len() - 1);
            self.entries.pop_back();
        }
    }

    /// Forgets the entries below `index`, whose segments are deleted: a file that is mapped keeps its space.
    pub(super) fn forget_before(&mut self, index: RaftIndex) {
        while self.entries.front().is_some_and(|(_, entry)| entry.id.index < index) {
            self.let_batch_go(0);
            self.entries.pop_front();
        }
    }

    /// Forgets all.
    pub(in crate::log) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Forgets all batches, and all entries but the last, at which a checkpoint may be captured.
    pub(super) fn shrink(&mut self) {
        (0..self.entries.len()).for_each(|at| self.let_batch_go(at));
        self.entries.drain(..self.entries.len().saturating_sub(1));
        self.entries.shrink_to_fit();
    }

    /// Forgets all but a few entries below `applied`, and their batches.
    pub(super) fn applied(&mut self, applied: RaftIndex) {
        if self.batch_bytes > 0 {
            let below = self.entries.partition_point(|(_, entry)| entry.id.index < applied);
            (0..below).for_each(|at| self.let_batch_go(at));
        }
        while self.entries.len() > KEEP && self.entries.front().is_some_and(|(_, entry)| entry.id.index < applied) {
            self.entries.pop_front();
        }
        if self.entries.len() <= KEEP && self.entries.capacity() > 8 * KEEP {
            self.entries.shrink_to(KEEP);
        }
    }

    /// The summaries of up to `max` entries from `first` on; `None` if that one is not kept any more.
    pub(super) fn summaries(&self, first: RaftIndex, max: usize) -> Option<Vec<EntrySummary>> {
        let skip = usize::try_from(first.0.checked_sub(self.entries.front()?.1.id.index.0)?).ok()?;
        let found = self.entries.iter().skip(skip).take(max).map(|(_, entry)| entry.summary());
        Some(found.collect())
    }

    /// Returns whole entries from the start of `range`: at least one, then as many as fit into `max_bytes`; `None` if
    /// one is not kept. Batches are kept from then on.
    pub(super) fn stored(&mut self, range: &Range<RaftIndex>, max_bytes: u64) -> Option<Vec<StoredEntry>> {
        self.keeps_batches = true;
        let skip = usize::try_from(range.start.0.checked_sub(self.entries.front()?.1.id.index.0)?).ok()?;
        let (mut found, mut left) = (Vec::new(), max_bytes);
        for (_, entry) in self.entries.iter_mut().skip(skip).take_while(|(_, entry)| entry.id.index < range.end) {
            let size = size_of(&entry.header);
            if !found.is_empty() && size > left {
                break;
            }
            let body = entry.body()?;
            left = left.saturating_sub(size);
            found.push(StoredEntry { id: entry.id, base_offset: entry.at.offset, body });
        }
        (!found.is_empty()).then_some(found)
    }

    /// Where the entry that holds `offset` is: its segment, its beginning and its end.
    pub(super) fn find_offset(&self, offset: Offset) -> Option<(&Arc<Segment>, Point, Point)> {
        // The first entry that ends above the offset, and so none of Raft's own: these take no offsets.
        let at = self.entries.partition_point(|(_, entry)| entry.next.offset <= offset);
        let (segment, entry) = self.entries.get(at)?;
        (entry.at.offset <= offset).then_some((segment, entry.at, entry.next))
    }

    /// The entry with this index: its id, its segment, and the point after it.
    pub(super) fn behind(&self, index: RaftIndex) -> Option<(LogId, &Arc<Segment>, Point)> {
        let at = usize::try_from(index.0.checked_sub(self.entries.front()?.1.id.index.0)?).ok()?;
        self.entries.get(at).map(|(segment, entry)| (entry.id, segment, entry.next))
    }
}

impl RecentEntry {
    fn body(&mut self) -> Option<Body> {
        if let Some((kind, body)) = &self.raft_body {
            return Some(Body::Raft { kind: *kind, body: body.clone() });
        }
        if self.stamped.is_none() {
            let stamped = Bytes::from([&self.header.encode()[..STAMP_BYTES], self.batch.as_ref()?].concat());
            (self.batch, self.stamped) = (Some(stamped.slice(STAMP_BYTES..)), Some(stamped));
        }
        self.stamped.clone().map(Body::Records)
    }

    fn summary(&self) -> EntrySummary {
        EntrySummary {
            id: self.id,
            header: self.header,
            size_bytes: u32::try_from(self.next.pos - self.at.pos).expect("an entry is at most 2 GiB"),
            raft_body: self.raft_body.clone(),
            starts_segment: self.at.pos == 0,
        }
    }
}
