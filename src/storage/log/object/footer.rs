//! An object's footer: where its chunks are, and how its transactions ended.

use std::ops::Range;

use bytes::{BufMut, Bytes};
use ottla_base::ids::{Offset, ProducerId, RaftIndex, Timestamp};

use crate::aborted_index::AbortedTxn;
use crate::codec::{Malformed, Reader, put_count};

/// The last byte is the format version.
const MAGIC: [u8; 4] = *b"OTF1";

/// A run of whole entries that is downloaded and verified as a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The position of the first entry in the object.
    pub position: u64,
    /// The size in bytes.
    pub bytes: u32,
    /// The CRC-32C of all bytes.
    pub crc: u32,
    /// The Raft index of the first entry. 0 in the backup of a compacted log.
    pub first_index: RaftIndex,
    /// The offset after the last entry.
    pub end: Offset,
    /// The highest timestamp, or -1.
    pub max_timestamp: Timestamp,
}

/// A transaction that has records in an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectTransaction {
    /// The producer's id.
    pub producer: ProducerId,
    /// The offset of its first record in this object.
    pub first: Offset,
    /// The offset of its marker, which may be in a later object.
    pub marker: Offset,
    /// Whether it committed.
    pub commits: bool,
}

impl ObjectTransaction {
    /// Returns whether a reader of `range` needs to know about the transaction.
    #[must_use]
    pub fn overlaps(&self, range: &Range<Offset>) -> bool {
        self.first < range.end && self.marker >= range.start
    }

    /// Returns the transaction if it was aborted.
    #[must_use]
    pub fn aborted(&self) -> Option<AbortedTxn> {
        (!self.commits).then_some(AbortedTxn {
            marker: self.marker,
            producer: self.producer,
            first: self.first,
        })
    }
}

/// The index of an object. Its position, size and CRC are in the manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Footer {
    /// The chunks, in order.
    pub chunks: Vec<Chunk>,
    /// The transactions, sorted by first offset.
    pub transactions: Vec<ObjectTransaction>,
}

impl Footer {
    /// Returns the chunks that have entries at or after `offset`.
    #[must_use]
    pub fn chunks_from(&self, offset: Offset) -> &[Chunk] {
        &self.chunks[self.chunks.partition_point(|chunk| chunk.end <= offset)..]
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&MAGIC);
        put_count(out, self.chunks.len());
        for chunk in &self.chunks {
            out.put_u32(chunk.bytes);
            out.put_u32(chunk.crc);
            out.put_u64(chunk.first_index.0);
            out.put_i64(chunk.end.0);
            out.put_i64(chunk.max_timestamp.0);
        }
        put_count(out, self.transactions.len());
        for transaction in &self.transactions {
            out.put_i64(transaction.producer.0);
            out.put_i64(transaction.first.0);
            out.put_i64(transaction.marker.0);
            out.put_u8(u8::from(transaction.commits));
        }
    }

    /// Decodes a footer. Returns `None` if it is malformed.
    #[must_use]
    pub fn decode(bytes: Bytes) -> Option<Self> {
        Self::read(&mut Reader::new(bytes)).ok()
    }

    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        if from.array()? != MAGIC {
            return Err(Malformed);
        }
        let (mut footer, mut position) = (Self::default(), 0);
        for _ in 0..from.count(32)? {
            let chunk = Chunk {
                position,
                bytes: from.u32()?,
                crc: from.u32()?,
                first_index: RaftIndex(from.u64()?),
                end: Offset(from.i64()?),
                max_timestamp: Timestamp(from.i64()?),
            };
            position += u64::from(chunk.bytes);
            footer.chunks.push(chunk);
        }
        for _ in 0..from.count(25)? {
            footer.transactions.push(ObjectTransaction {
                producer: ProducerId(from.i64()?),
                first: Offset(from.i64()?),
                marker: Offset(from.i64()?),
                commits: from.u8()? != 0,
            });
        }
        from.end()?;
        Ok(footer)
    }
}
