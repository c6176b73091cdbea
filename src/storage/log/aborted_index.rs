//! The index of a segment's aborted transactions, and the file that is stored next to the segment.
//!
//! The index is built from its own segment only, so it needs no state from earlier segments. The
//! file is a CRC-protected cache: if it is missing or corrupt, the segment is scanned again.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{BufMut, Bytes};
use ottla_base::ids::{Offset, ProducerId};
use ottla_protocol::batch::crc32c;

use crate::codec::{Malformed, Reader, put_count};
use crate::entry::SegmentPoint;
use crate::index::{put_point, read_point};

/// The file magic. Its last byte is the format version.
const MAGIC: [u8; 4] = *b"OTA1";

/// An aborted transaction of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AbortedTxn {
    /// The offset of the abort marker.
    pub marker: Offset,
    /// The id of the producer that ran the transaction.
    pub producer: ProducerId,
    /// The offset of the transaction's first record. In a segment's index, this is its first record
    /// within that segment.
    pub first: Offset,
}

impl AbortedTxn {
    /// Returns whether the transaction overlaps `range`, in which case a consumer of that range
    /// needs to know about it.
    #[must_use]
    pub fn overlaps(&self, range: &Range<Offset>) -> bool {
        self.first < range.end && self.marker >= range.start
    }
}

/// A record batch or marker that belongs to a transaction.
#[derive(Clone, Copy, Debug)]
pub(super) struct TransactionalBatch {
    pub(super) producer: ProducerId,
    pub(super) offset: Offset,
    /// `Some(true)` for a commit marker, `Some(false)` for an abort marker, and `None` for a data
    /// batch.
    pub(super) commits: Option<bool>,
}

/// The transactions of a segment, indexed from the start of the segment up to `end`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AbortedIndex {
    /// The end of the indexed range. All earlier entries are committed, so a truncation never
    /// invalidates the index.
    pub(super) end: SegmentPoint,
    /// The aborted transactions, sorted by marker offset.
    aborted: Vec<AbortedTxn>,
    /// The largest offset distance between an aborted transaction's first record and its marker.
    /// Used to bound searches.
    longest: i64,
    /// The first offsets of the transactions that are open at `end`.
    open: BTreeMap<ProducerId, Offset>,
    /// The offset of each producer's first marker, and whether it is a commit. That marker ends any
    /// transaction left open by earlier segments.
    first_markers: BTreeMap<ProducerId, (Offset, bool)>,
}

impl AbortedIndex {
    pub(super) fn new(start: SegmentPoint) -> Self {
        Self {
            end: start,
            ..Self::default()
        }
    }

    /// Adds the next transactional batch of the segment to the index.
    pub(super) fn add(
        &mut self,
        TransactionalBatch {
            producer,
            offset,
            commits,
        }: TransactionalBatch,
    ) {
        let Some(commits) = commits else {
            self.open.entry(producer).or_insert(offset);
            return;
        };
        self.first_markers
            .entry(producer)
            .or_insert((offset, commits));
        if let Some(first) = self.open.remove(&producer).filter(|_| !commits) {
            self.push(AbortedTxn {
                marker: offset,
                producer,
                first,
            });
        }
    }

    fn push(&mut self, aborted: AbortedTxn) {
        self.longest = self
            .longest
            .max(aborted.marker.0.saturating_sub(aborted.first.0));
        self.aborted.push(aborted);
    }

    /// Returns the aborted transactions that overlap `range` and end in this segment.
    pub(super) fn aborted_in(&self, range: &Range<Offset>) -> impl Iterator<Item = AbortedTxn> {
        let from = self.aborted.partition_point(|it| it.marker < range.start);
        let near = self.aborted[from..]
            .iter()
            .take_while(|it| it.marker.0 - self.longest < range.end.0);
        near.filter(|it| it.overlaps(range)).copied()
    }

    /// Returns the producer and first offset of each open transaction that started before `end`.
    pub(super) fn open_before(&self, end: Offset) -> impl Iterator<Item = (ProducerId, Offset)> {
        self.open
            .iter()
            .map(|(producer, first)| (*producer, *first))
            .filter(move |(_, first)| *first < end)
    }

    /// Returns the offset of the producer's first marker in this segment, and whether it is a
    /// commit marker.
    pub(super) fn first_marker(&self, producer: ProducerId) -> Option<(Offset, bool)> {
        self.first_markers.get(&producer).copied()
    }

    /// Encodes the index file.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut body = Vec::new();
        put_point(&mut body, self.end);
        put_count(&mut body, self.aborted.len());
        for aborted in &self.aborted {
            body.put_i64(aborted.marker.0);
            body.put_i64(aborted.producer.0);
            body.put_i64(aborted.first.0);
        }
        put_count(&mut body, self.open.len());
        for (producer, first) in &self.open {
            body.put_i64(producer.0);
            body.put_i64(first.0);
        }
        put_count(&mut body, self.first_markers.len());
        for (producer, (offset, commits)) in &self.first_markers {
            body.put_i64(producer.0);
            body.put_i64(offset.0);
            body.put_u8(u8::from(*commits));
        }
        [&MAGIC[..], &crc32c(&[&body]).to_be_bytes(), &body].concat()
    }

    /// Decodes an index file.
    pub(super) fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        let mut from = Reader::new(bytes.clone());
        if from.array()? != MAGIC || from.u32()? != crc32c(&[&bytes[8..]]) {
            return Err(Malformed);
        }
        let mut index = Self::new(read_point(&mut from)?);
        for _ in 0..from.count(24)? {
            index.push(AbortedTxn {
                marker: Offset(from.i64()?),
                producer: ProducerId(from.i64()?),
                first: Offset(from.i64()?),
            });
        }
        for _ in 0..from.count(16)? {
            index
                .open
                .insert(ProducerId(from.i64()?), Offset(from.i64()?));
        }
        for _ in 0..from.count(17)? {
            index.first_markers.insert(
                ProducerId(from.i64()?),
                (Offset(from.i64()?), from.u8()? != 0),
            );
        }
        from.end()?;
        Ok(index)
    }
}
