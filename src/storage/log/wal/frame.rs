//! The format of a WAL file: two copies of the file header, followed by frames. Each starts on a
//! block boundary, so that a write never touches durable data.
//!
//! | | Fields, big-endian |
//! |---|---|
//! | file header | CRC, magic, epoch |
//! | length, in the second header's block (optional) | CRC of the epoch and the length, a durable length of the file |
//! | frame | CRC of the frame header, length of the frame header, frame header, the bytes of each record, zero padding |
//! | frame header | epoch, sequence number, record locations; epoch and record locations of the previous frame |
//! | record location | partition, log position after the record, record length, record CRC |

use bytes::{BufMut, Bytes};
use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};
use ottla_protocol::batch::crc32c;

use crate::checkpoint::FlushedPoint;
use crate::codec::{Malformed, Reader, put_count};

pub(super) const BLOCK_BYTES: usize = 4096;
/// The position of the first frame in a file.
pub(super) const HEADERS_BYTES: usize = 2 * BLOCK_BYTES;
const MAGIC: [u8; 4] = *b"OTW1";
/// The position of the recorded length. It has a sector of its own, where earlier releases ignore it.
pub(super) const LENGTH_AT: usize = BLOCK_BYTES + 512;
const PLACE_BYTES: usize = 80;
/// The size of a frame header without record locations, including its CRC and length.
const HEAD_BYTES: usize = 40;

/// The location of a WAL record's bytes in a partition's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordLocation {
    pub(super) partition: PartitionId,
    pub(super) end: FlushedPoint,
    len: u32,
    crc: u32,
}

/// A frame header. It describes its own frame and the previous frame, which was durable before this
/// one was written.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct FrameHeader {
    pub(super) epoch: u64,
    /// The frame's sequence number, starting at 1 in each run of the process.
    pub(super) number: u64,
    pub(super) places: Vec<RecordLocation>,
    pub(super) previous_epoch: u64,
    pub(super) previous_places: Vec<RecordLocation>,
}

/// A frame read from a WAL file.
pub(super) struct Frame {
    pub(super) head: FrameHeader,
    /// The records whose bytes match their CRC.
    pub(super) records: Vec<(RecordLocation, Bytes)>,
}

impl RecordLocation {
    pub(super) fn new(partition: PartitionId, end: FlushedPoint, bytes: &[u8]) -> Self {
        Self {
            partition,
            end,
            len: u32::try_from(bytes.len()).expect("a record is small"),
            crc: crc32c(&[bytes]),
        }
    }

    /// Returns the position of the record's first byte in its segment.
    pub(super) fn start(&self) -> u64 {
        self.end.place.position - u64::from(self.len)
    }

    fn encode_all(places: &[Self], out: &mut Vec<u8>) {
        put_count(out, places.len());
        for place in places {
            out.put_slice(&place.partition.topic.0);
            out.put_i32(place.partition.partition.0);
            place.end.encode(out);
            out.put_u32(place.len);
            out.put_u32(place.crc);
        }
    }

    fn decode_all(from: &mut Reader) -> Result<Vec<Self>, Malformed> {
        (0..from.count(PLACE_BYTES)?)
            .map(|_| Self::decode(from))
            .collect()
    }

    fn decode(from: &mut Reader) -> Result<Self, Malformed> {
        let partition = PartitionId {
            topic: TopicId(from.array()?),
            partition: PartitionIndex(from.i32()?),
        };
        let place = Self {
            partition,
            end: FlushedPoint::decode(from)?,
            len: from.u32()?,
            crc: from.u32()?,
        };
        if place.end.place.position < u64::from(place.len) {
            Err(Malformed)
        } else {
            Ok(place)
        }
    }
}

impl FrameHeader {
    /// Returns the header of the next frame, assuming that it goes to the same file.
    pub(super) fn next(&self, places: Vec<RecordLocation>) -> Self {
        let (epoch, number) = (self.epoch, self.number + 1);
        Self {
            epoch,
            number,
            places,
            previous_epoch: epoch,
            previous_places: self.places.clone(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        HEAD_BYTES + (self.places.len() + self.previous_places.len()) * PLACE_BYTES
    }

    pub(super) fn record_bytes(&self) -> usize {
        self.places.iter().map(|place| place.len as usize).sum()
    }

    pub(super) fn padding_bytes(&self) -> usize {
        self.frame_bytes() - self.bytes() - self.record_bytes()
    }

    /// Returns the size of the complete frame, including padding.
    pub(super) fn frame_bytes(&self) -> usize {
        (self.bytes() + self.record_bytes()).next_multiple_of(BLOCK_BYTES)
    }

    /// Encodes the start of the frame, which its records and padding follow.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.bytes());
        out.put_u32(0);
        put_count(&mut out, self.bytes() - 8);
        out.put_u64(self.epoch);
        out.put_u64(self.number);
        RecordLocation::encode_all(&self.places, &mut out);
        out.put_u64(self.previous_epoch);
        RecordLocation::encode_all(&self.previous_places, &mut out);
        let crc = crc32c(&[&out[8..]]);
        out[..4].copy_from_slice(&crc.to_be_bytes());
        out
    }
}

impl Frame {
    /// Decodes the frame at the start of `bytes`. Fails unless the header is intact and `counts`
    /// accepts its epoch.
    pub(super) fn decode(bytes: &Bytes, counts: impl Fn(u64) -> bool) -> Result<Self, Malformed> {
        let mut from = Reader::new(bytes.clone());
        let (crc, head) = (from.u32()?, from.bytes()?);
        let mut from = Reader::new(head.clone());
        let epoch = from.u64()?;
        if !counts(epoch) || crc32c(&[&head]) != crc {
            return Err(Malformed);
        }
        let (number, places) = (from.u64()?, RecordLocation::decode_all(&mut from)?);
        let head = FrameHeader {
            epoch,
            number,
            places,
            previous_epoch: from.u64()?,
            previous_places: RecordLocation::decode_all(&mut from)?,
        };

        let (mut records, mut at) = (Vec::new(), head.bytes());
        for place in &head.places {
            let range = at..at + place.len as usize;
            at = range.end;
            if bytes
                .get(range.clone())
                .is_some_and(|record| crc32c(&[record]) == place.crc)
            {
                records.push((*place, bytes.slice(range)));
            }
        }
        Ok(Self { head, records })
    }

    pub(super) fn is_whole(&self) -> bool {
        self.records.len() == self.head.places.len()
    }
}

/// Encodes both copies of the file header.
pub(super) fn encode_headers(epoch: u64) -> Vec<u8> {
    let epoch = epoch.to_be_bytes();
    let mut block = [&crc32c(&[&MAGIC, &epoch]).to_be_bytes()[..], &MAGIC, &epoch].concat();
    block.resize(BLOCK_BYTES, 0);
    block.repeat(2)
}

/// Returns a file's epoch. If a power failure left the two headers with different epochs, either is
/// valid: the old frames were no longer needed, and no new frame had been written.
pub(super) fn decode_headers(file: &[u8]) -> Option<u64> {
    file.chunks(BLOCK_BYTES).take(2).find_map(|block| {
        let epoch = u64::from_be_bytes(*block.get(8..)?.first_chunk()?);
        (block[..16] == encode_headers(epoch)[..16]).then_some(epoch)
    })
}

pub(super) fn encode_length(epoch: u64, length: u64) -> Vec<u8> {
    let length = length.to_be_bytes();
    let crc = crc32c(&[&epoch.to_be_bytes(), &length]);
    [&crc.to_be_bytes()[..], &length].concat()
}

/// Returns a length that the file has durably had in this epoch, if one was recorded.
pub(super) fn decode_length(epoch: u64, file: &[u8]) -> Option<u64> {
    let stored = file.get(LENGTH_AT..)?;
    let length = u64::from_be_bytes(*stored.get(4..)?.first_chunk()?);
    (stored.starts_with(&encode_length(epoch, length))).then_some(length)
}
