//! The journal's on-disk format: frames and the records in them.
//!
//! A frame consists of the magic `OTJF`, a CRC-32C of the remaining fields, the payload length, a
//! sequence number and the payload. Integers are big-endian. Each frame is zero-padded to a
//! multiple of 512 bytes, so that writing it never touches a sector of an earlier frame. Sequence
//! numbers are consecutive.

use std::io;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use ottla_base::ids::{LogId, PartitionId, PartitionIndex, TopicId};
use ottla_base::sync::{holds, order};
use ottla_protocol::batch::crc32c;

use crate::checkpoint::{Checkpoint, FlushedPoint, decode_id, encode_id};
use crate::cleaned::manifest::Manifest;
use crate::codec::{Malformed, Reader, put_bytes};
use crate::disk::DiskFile;
use crate::witness::Witness;

/// The format version of journal, segment and index files. It is stored in the journal's first
/// frame.
pub const FORMAT_VERSION: u32 = 1;
/// The alignment of frames in the file, in bytes.
pub(super) const ALIGN: u64 = 512;
const ALIGN_BYTES: usize = 512;
const HEADER_BYTES: usize = 20;
const MAGIC: [u8; 4] = *b"OTJF";

/// A record in the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Record {
    Format(u32),
    Group(PartitionId, Change),
}

/// An update to one group's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Vote(Bytes),
    Committed(LogId),
    Purged(LogId),
    Mark(FlushedPoint),
    Checkpoint(Box<Checkpoint>),
    Cleaned(Arc<Manifest>),
    /// Requires cluster version 17.
    Witness(Arc<Witness>),
    Removed,
}

/// An error from decoding the records of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DecodeError {
    /// The bytes are not a valid record in any version.
    Malformed,
    /// A newer version wrote a record of this kind.
    Newer(u8),
}

impl From<Malformed> for DecodeError {
    fn from(_: Malformed) -> Self {
        Self::Malformed
    }
}

/// The result of reading a frame at a file position.
pub(super) enum FrameRead {
    Frame { seq: u64, payload: Bytes, next: u64 },
    Nothing,
}

impl Record {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        debug_assert!(
            !holds::<order::Journal>(),
            "records must not be encoded while the journal queue is locked"
        );
        let (tag, group) = match self {
            Self::Format(version) => {
                out.put_u8(1);
                out.put_u32(*version);
                return;
            }
            Self::Group(group, Change::Vote(_)) => (2, group),
            Self::Group(group, Change::Committed(_)) => (3, group),
            Self::Group(group, Change::Purged(_)) => (4, group),
            Self::Group(group, Change::Mark(_)) => (5, group),
            Self::Group(group, Change::Checkpoint(_)) => (6, group),
            Self::Group(group, Change::Removed) => (7, group),
            Self::Group(group, Change::Cleaned(_)) => (8, group),
            Self::Group(group, Change::Witness(_)) => (9, group),
        };
        out.put_u8(tag);
        out.extend_from_slice(&group.topic.0);
        out.put_i32(group.partition.0);
        match self {
            Self::Format(_) | Self::Group(_, Change::Removed) => {}
            Self::Group(_, Change::Vote(vote)) => put_bytes(out, vote),
            Self::Group(_, Change::Committed(id) | Change::Purged(id)) => encode_id(*id, out),
            Self::Group(_, Change::Mark(mark)) => mark.encode(out),
            Self::Group(_, Change::Checkpoint(checkpoint)) => checkpoint.encode(out),
            Self::Group(_, Change::Cleaned(manifest)) => manifest.encode(out),
            Self::Group(_, Change::Witness(witness)) => out.put_slice(&witness.to_bytes()),
        }
    }

    fn decode(from: &mut Reader) -> Result<Self, DecodeError> {
        let tag = from.u8()?;
        if tag == 1 {
            return Ok(Self::Format(from.u32()?));
        }
        if !(2..=9).contains(&tag) {
            return Err(DecodeError::Newer(tag));
        }
        let group = PartitionId {
            topic: TopicId(from.array()?),
            partition: PartitionIndex(from.i32()?),
        };
        let change = match tag {
            2 => Change::Vote(from.bytes()?),
            3 => Change::Committed(decode_id(from)?),
            4 => Change::Purged(decode_id(from)?),
            5 => Change::Mark(FlushedPoint::decode(from)?),
            6 => Change::Checkpoint(Box::new(Checkpoint::decode(from)?)),
            7 => Change::Removed,
            8 => Change::Cleaned(Arc::new(Manifest::decode(from)?)),
            _ => Change::Witness(Arc::new(Witness::decode(from)?)),
        };
        Ok(Self::Group(group, change))
    }

    pub(super) fn decode_all(payload: Bytes) -> Result<Vec<Self>, DecodeError> {
        let mut from = Reader::new(payload);
        let mut records = Vec::new();
        while !from.is_empty() {
            records.push(Self::decode(&mut from)?);
        }
        Ok(records)
    }
}

/// Encodes a frame, padding included.
pub(super) fn encode_frame(seq: u64, payload: &[u8]) -> Vec<u8> {
    let mut covered = Vec::with_capacity(12);
    covered.put_u32(u32::try_from(payload.len()).expect("a frame payload is smaller than 4 GiB"));
    covered.put_u64(seq);
    let mut out = Vec::with_capacity((HEADER_BYTES + payload.len()).next_multiple_of(ALIGN_BYTES));
    out.extend_from_slice(&MAGIC);
    out.put_u32(crc32c(&[&covered, payload]));
    out.extend_from_slice(&covered);
    out.extend_from_slice(payload);
    out.resize(out.len().next_multiple_of(ALIGN_BYTES), 0);
    out
}

/// Reads the frame at `pos` in a file of `file_len` bytes.
pub(super) fn read_frame(file: &dyn DiskFile, pos: u64, file_len: u64) -> io::Result<FrameRead> {
    let mut header = [0; HEADER_BYTES];
    if file.read_at(pos, &mut header)? < HEADER_BYTES || header[0..4] != MAGIC {
        return Ok(FrameRead::Nothing);
    }
    let mut fields = Reader::new(Bytes::copy_from_slice(&header[4..]));
    let (Ok(crc), Ok(len), Ok(seq)) = (fields.u32(), fields.u32(), fields.u64()) else {
        return Ok(FrameRead::Nothing);
    };

    let body = pos + 20;
    if u64::from(len) > file_len.saturating_sub(body) {
        return Ok(FrameRead::Nothing);
    }
    let mut payload = vec![0; usize::try_from(len).expect("checked against the file's length")];
    let read = file.read_at(body, &mut payload)?;
    if read < payload.len() || crc32c(&[&header[8..], &payload]) != crc {
        return Ok(FrameRead::Nothing);
    }
    let next = (body + u64::from(len)).next_multiple_of(ALIGN);
    Ok(FrameRead::Frame {
        seq,
        payload: payload.into(),
        next,
    })
}

/// Returns whether there is a valid frame with a sequence number above `seq` at or after `pos`.
pub(super) fn later_frame(
    file: &dyn DiskFile,
    pos: u64,
    file_len: u64,
    seq: u64,
) -> io::Result<bool> {
    let mut pos = pos;
    while pos < file_len {
        if let FrameRead::Frame { seq: found, .. } = read_frame(file, pos, file_len)?
            && found > seq
        {
            return Ok(true);
        }
        pos += ALIGN;
    }
    Ok(false)
}
