//! Reads the batches of a downloaded chunk.

use std::ops::Range;

use bytes::Bytes;
use ottla_base::ids::{Offset, RaftIndex, Term, Timestamp};
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::record::read_records;

use crate::entry::is_served;
use crate::read::{FetchedBatches, TimedOffset};

/// The position of the leader epoch in a batch header.
const EPOCH_FIELD: Range<usize> = 12..16;
/// The maximum decompressed size of a batch that is searched for a record.
const DECOMPRESSED_MAX: usize = 64 << 20;

/// Splits bytes into entries. Yields `None` for an incomplete entry.
fn entries(bytes: &[u8]) -> impl Iterator<Item = Option<(BatchHeader, Range<usize>)>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let start = at;
        let rest = bytes.get(start..).filter(|rest| !rest.is_empty())?;
        let header = BatchHeader::parse(rest).ok();
        let header = header.filter(|header| header.size_bytes() <= rest.len());
        at = header.map_or(bytes.len(), |header| start + header.size_bytes());
        Some(header.map(|header| (header, start..at)))
    })
}

/// Returns the entries in `wanted` from a chunk that starts at Raft index `first`. The result is
/// empty if the chunk does not have the first of them.
#[must_use]
pub fn entries_by_index(chunk: &Bytes, first: RaftIndex, wanted: Range<RaftIndex>) -> Bytes {
    let numbered = (first.0..).zip(entries(chunk).flatten());
    let inside = numbered.filter(|(index, _)| wanted.contains(&RaftIndex(*index)));
    let span = inside
        .map(|(_, (_, span))| span)
        .reduce(|all, next| all.start..next.end);
    span.filter(|_| first <= wanted.start)
        .map_or_else(Bytes::new, |span| chunk.slice(span))
}

#[derive(Clone, Copy, Debug)]
struct BatchEnd {
    next_offset: Offset,
    max_timestamp: Timestamp,
    position: usize,
}

/// The record batches of a chunk, without its Raft-internal entries.
#[derive(Debug)]
pub struct ChunkBatches {
    bytes: Bytes,
    ends: Vec<BatchEnd>,
}

impl ChunkBatches {
    /// Indexes a chunk. With `clears_epochs`, each batch gets the leader epoch -1. Returns `None` if
    /// the chunk does not consist of whole entries.
    #[must_use]
    pub fn new(chunk: &Bytes, clears_epochs: bool) -> Option<Self> {
        let (mut ends, mut position) = (Vec::new(), 0);
        for entry in entries(chunk) {
            let (header, span) = entry?;
            if is_served(&header) {
                position += span.len();
                ends.push(BatchEnd {
                    next_offset: Offset(header.next_offset()),
                    max_timestamp: Timestamp(header.max_timestamp),
                    position,
                });
            }
        }
        ends.shrink_to_fit();
        if position == chunk.len() && !clears_epochs {
            let bytes = chunk.clone();
            return Some(Self { bytes, ends });
        }

        let mut copy = Vec::with_capacity(position);
        for (_, span) in entries(chunk).flatten().filter(|it| is_served(&it.0)) {
            let start = copy.len();
            copy.extend_from_slice(&chunk[span]);
            if clears_epochs {
                copy[start..][EPOCH_FIELD].fill(0xff);
            }
        }
        let bytes = copy.into();
        Some(Self { bytes, ends })
    }

    /// Returns the memory that the chunk occupies.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(self.ends.as_slice())
    }

    fn index_of(&self, offset: Offset) -> usize {
        self.ends.partition_point(|end| end.next_offset <= offset)
    }

    fn position_of(&self, batch: usize) -> usize {
        batch
            .checked_sub(1)
            .map_or(0, |before| self.ends[before].position)
    }

    /// Returns the offset after the batch that contains or follows `offset`, if there is one.
    #[must_use]
    pub fn batch_end(&self, offset: Offset) -> Option<Offset> {
        self.ends
            .get(self.index_of(offset))
            .map(|it| it.next_offset)
    }

    /// Reads like [`crate::Log::read`]: at least the batch that contains or follows `offset`, unless
    /// it ends after `visible_end`.
    #[must_use]
    pub fn read(&self, offset: Offset, max_bytes: usize, visible_end: Offset) -> FetchedBatches {
        let first = self.index_of(offset);
        let start = self.position_of(first);
        let limit = start.saturating_add(max_bytes);
        let fitting = self.ends.partition_point(|end| end.position <= limit);
        let count = fitting.max(first + 1).min(self.index_of(visible_end));
        let Some(last) = self.ends[..count].last().filter(|_| count > first) else {
            return FetchedBatches {
                next_offset: offset,
                ..FetchedBatches::default()
            };
        };
        let mut slice = self.bytes.slice(start..last.position);
        // A small slice would keep the whole chunk in memory after its eviction.
        if slice.len() < self.bytes.len() / 8 {
            slice = Bytes::copy_from_slice(&slice);
        }
        FetchedBatches {
            slices: vec![slice],
            bytes: last.position - start,
            next_offset: last.next_offset,
        }
    }

    fn within(&self, offsets: &Range<Offset>) -> impl Iterator<Item = (usize, Timestamp)> {
        let batches = self.index_of(offsets.start)..self.index_of(offsets.end);
        batches.map(|batch| (batch, self.ends[batch].max_timestamp))
    }

    /// Returns the first batch in `offsets` whose highest timestamp is at least `timestamp`.
    #[must_use]
    pub fn find_time(&self, timestamp: Timestamp, offsets: &Range<Offset>) -> Option<Bytes> {
        let (batch, _) = self.within(offsets).find(|(_, max)| *max >= timestamp)?;
        let span = self.position_of(batch)..self.ends[batch].position;
        Some(self.bytes.slice(span))
    }

    /// Returns the highest timestamp of the batches in `offsets`.
    #[must_use]
    pub fn max_timestamp(&self, offsets: &Range<Offset>) -> Option<Timestamp> {
        self.within(offsets).map(|(_, max)| max).max()
    }
}

/// A record that a lookup by time has found in either tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundRecord {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp.
    pub timestamp: Timestamp,
    /// The leader epoch of its batch. A restored batch has none.
    pub epoch: Option<Term>,
}

impl From<TimedOffset> for FoundRecord {
    fn from(found: TimedOffset) -> Self {
        Self {
            offset: found.offset,
            timestamp: found.timestamp,
            epoch: Some(found.epoch),
        }
    }
}

/// Finds the first record of a batch at or after `from` whose timestamp is at least `timestamp`.
/// Like [`crate::Log::offset_for_time`], returns the start of a batch that cannot be decoded.
#[must_use]
pub fn find_record(batch: &Bytes, timestamp: Timestamp, from: Offset) -> Option<FoundRecord> {
    let header = BatchHeader::parse(batch).ok()?;
    let found = |offset: i64, timestamp: i64| FoundRecord {
        offset: Offset(offset),
        timestamp: Timestamp(timestamp),
        epoch: u64::try_from(header.leader_epoch).ok().map(Term),
    };
    let whole = found(header.base_offset.max(from.0), header.max_timestamp);
    if header.is_log_append_time() {
        return Some(whole);
    }
    let mut is_readable = false;
    let record = read_records(batch, DECOMPRESSED_MAX)
        .into_iter()
        .flatten()
        .map_while(Result::ok)
        .inspect(|_| is_readable = true)
        .find(|record| record.offset >= from.0 && record.timestamp >= timestamp.0);
    match record {
        Some(record) => Some(found(record.offset, record.timestamp)),
        None if is_readable && header.base_offset < from.0 => None,
        None => Some(whole),
    }
}
