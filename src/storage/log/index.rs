//! A segment's sparse index, and the index file that is stored next to a sealed segment.
//!
//! The index has one entry per 16 KiB of log, or one per batch if batches are larger. It also
//! records the positions of Raft-internal entries, which Fetch skips. The index file is a
//! CRC-protected cache: if it is missing or corrupt, the index is rebuilt from the entry headers.

use bytes::{BufMut, Bytes};
use ottla_base::ids::{Offset, RaftIndex, Timestamp};
use ottla_protocol::batch::{BatchHeader, crc32c};

use crate::codec::{Malformed, Reader, put_count};
use crate::entry::{SegmentPoint, is_served};
use crate::journal::frame::FORMAT_VERSION;
use crate::name::SegmentName;

/// The minimum number of log bytes between two index entries.
pub(super) const SPACING: u64 = 16 << 10;
const MAGIC: [u8; 4] = *b"OTIX";
/// The value that Kafka uses for a missing timestamp.
pub(super) const NO_TIMESTAMP: Timestamp = Timestamp(-1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct IndexEntry {
    at: SegmentPoint,
    /// The max timestamp of all batches before this position.
    max_before: Timestamp,
}

/// A byte range in a segment file. The index stores one for each run of adjacent Raft-internal
/// entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ByteRange {
    pub(crate) from: u64,
    pub(super) to: u64,
}

/// The sparse index of a segment, or of the segment's tail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Index {
    /// The start of the indexed range. This is later than the start of the segment until the
    /// earlier part is needed.
    from: SegmentPoint,
    entries: Vec<IndexEntry>,
    gaps: Vec<ByteRange>,
    first_timestamp: Timestamp,
    max_timestamp: Timestamp,
}

impl Index {
    pub(super) fn new(from: SegmentPoint) -> Self {
        let (first_timestamp, max_timestamp) = (NO_TIMESTAMP, NO_TIMESTAMP);
        Self {
            from,
            entries: Vec::new(),
            gaps: Vec::new(),
            first_timestamp,
            max_timestamp,
        }
    }

    pub(crate) fn from(&self) -> SegmentPoint {
        self.from
    }

    pub(super) fn max_timestamp(&self) -> Timestamp {
        self.max_timestamp
    }

    /// Returns the max timestamp of the segment's first batch.
    pub(super) fn first_timestamp(&self) -> Timestamp {
        self.first_timestamp
    }

    /// Returns the number of bytes that the index has allocated.
    pub(super) fn heap_bytes(&self) -> usize {
        self.entries.capacity() * size_of::<IndexEntry>()
            + self.gaps.capacity() * size_of::<ByteRange>()
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.entries.shrink_to_fit();
        self.gaps.shrink_to_fit();
    }

    /// Updates the index with the next log entry.
    pub(super) fn add(&mut self, at: SegmentPoint, header: &BatchHeader, next: SegmentPoint) {
        if self
            .entries
            .last()
            .is_none_or(|last| at.pos - last.at.pos >= SPACING)
        {
            self.entries.push(IndexEntry {
                at,
                max_before: self.max_timestamp,
            });
        }
        if !is_served(header) {
            match self.gaps.last_mut() {
                Some(last) if last.to == at.pos => last.to = next.pos,
                _ => self.gaps.push(ByteRange {
                    from: at.pos,
                    to: next.pos,
                }),
            }
        } else {
            let timestamp = Timestamp(header.max_timestamp);
            if self.first_timestamp == NO_TIMESTAMP {
                self.first_timestamp = timestamp;
            }
            self.max_timestamp = self.max_timestamp.max(timestamp);
        }
    }

    /// Adds an index entry at the end of an unreadable range.
    pub(super) fn skip(&mut self, to: SegmentPoint) {
        self.entries.push(IndexEntry {
            at: to,
            max_before: self.max_timestamp,
        });
    }

    /// Appends this index to `before`, the index of the preceding part of the segment, and returns
    /// the result.
    pub(super) fn append_to(self, mut before: Self) -> Self {
        before
            .entries
            .extend(self.entries.into_iter().map(|mut entry| {
                entry.max_before = entry.max_before.max(before.max_timestamp);
                entry
            }));
        before.gaps.extend(self.gaps);
        if before.first_timestamp == NO_TIMESTAMP {
            before.first_timestamp = self.first_timestamp;
        }
        before.max_timestamp = before.max_timestamp.max(self.max_timestamp);
        before
    }

    /// Returns the last indexed position at or before the entry at `index`, or `None` if the
    /// indexed range starts later.
    pub(crate) fn seek_index(&self, index: RaftIndex) -> Option<SegmentPoint> {
        self.seek(index >= self.from.index, |entry| entry.at.index <= index)
    }

    /// Returns the last indexed position at or before the batch that contains `offset`.
    pub(super) fn seek_offset(&self, offset: Offset) -> Option<SegmentPoint> {
        self.seek(self.from.pos == 0 || offset >= self.from.offset, |entry| {
            entry.at.offset <= offset
        })
    }

    /// Returns the last indexed position at or before `pos`.
    pub(super) fn seek_pos(&self, pos: u64) -> Option<SegmentPoint> {
        self.seek(pos >= self.from.pos, |entry| entry.at.pos <= pos)
    }

    /// Returns the last indexed position before the first batch whose timestamp is at least
    /// `timestamp`.
    pub(super) fn seek_time(&self, timestamp: Timestamp) -> Option<SegmentPoint> {
        self.seek(self.from.pos == 0, |entry| entry.max_before < timestamp)
    }

    /// Returns the first indexed position after `pos`.
    pub(super) fn after(&self, pos: u64) -> Option<SegmentPoint> {
        let at = self.entries.partition_point(|entry| entry.at.pos <= pos);
        self.entries.get(at).map(|entry| entry.at)
    }

    /// Returns the byte ranges of Raft-internal entries that overlap `from..to`.
    pub(super) fn gaps(&self, from: u64, to: u64) -> Vec<ByteRange> {
        let first = self.gaps.partition_point(|gap| gap.to <= from);
        self.gaps[first..]
            .iter()
            .copied()
            .take_while(|gap| gap.from < to)
            .collect()
    }

    fn seek(&self, covered: bool, before: impl FnMut(&IndexEntry) -> bool) -> Option<SegmentPoint> {
        if !covered {
            return None;
        }
        let at = self.entries.partition_point(before);
        Some(
            at.checked_sub(1)
                .map_or(self.from, |at| self.entries[at].at),
        )
    }

    /// Encodes the index file for a segment whose data ends at `end`.
    pub(super) fn encode(&self, name: SegmentName, end: SegmentPoint) -> Vec<u8> {
        assert_eq!(self.from.pos, 0, "only a complete index can be written");

        let mut body = Vec::with_capacity(64 + self.entries.len() * 32 + self.gaps.len() * 16);
        body.put_u32(FORMAT_VERSION);
        put_point(&mut body, SegmentPoint::start_of(name));
        body.put_u32(name.generation);
        put_point(&mut body, end);
        body.put_i64(self.first_timestamp.0);
        body.put_i64(self.max_timestamp.0);
        put_count(&mut body, self.entries.len());
        for entry in &self.entries {
            put_point(&mut body, entry.at);
            body.put_i64(entry.max_before.0);
        }
        put_count(&mut body, self.gaps.len());
        for gap in &self.gaps {
            body.put_u64(gap.from);
            body.put_u64(gap.to);
        }

        let mut out = Vec::with_capacity(body.len() + 8);
        out.extend_from_slice(&MAGIC);
        out.put_u32(crc32c(&[&body]));
        out.extend_from_slice(&body);
        out
    }

    /// Decodes an index file. Returns the index and the end of the data that it covers. On error,
    /// the index must be rebuilt.
    pub(super) fn decode(
        name: SegmentName,
        bytes: Bytes,
    ) -> Result<(Self, SegmentPoint), Malformed> {
        let mut from = Reader::new(bytes.clone());
        let (magic, crc) = (from.array::<4>()?, from.u32()?);
        if magic != MAGIC || crc32c(&[&bytes[8..]]) != crc || from.u32()? != FORMAT_VERSION {
            return Err(Malformed);
        }
        let start = read_point(&mut from)?;
        if start != SegmentPoint::start_of(name) || from.u32()? != name.generation {
            return Err(Malformed);
        }

        let end = read_point(&mut from)?;
        let mut index = Self::new(start);
        index.first_timestamp = Timestamp(from.i64()?);
        index.max_timestamp = Timestamp(from.i64()?);
        for _ in 0..from.count(32)? {
            index.entries.push(IndexEntry {
                at: read_point(&mut from)?,
                max_before: Timestamp(from.i64()?),
            });
        }
        for _ in 0..from.count(16)? {
            index.gaps.push(ByteRange {
                from: from.u64()?,
                to: from.u64()?,
            });
        }
        from.end()?;
        Ok((index, end))
    }
}

pub(super) fn put_point(out: &mut Vec<u8>, point: SegmentPoint) {
    out.put_u64(point.pos);
    out.put_u64(point.index.0);
    out.put_i64(point.offset.0);
}

pub(super) fn read_point(from: &mut Reader) -> Result<SegmentPoint, Malformed> {
    Ok(SegmentPoint {
        pos: from.u64()?,
        index: RaftIndex(from.u64()?),
        offset: Offset(from.i64()?),
    })
}
