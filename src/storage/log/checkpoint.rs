//! Checkpoints and flushed marks, which the journal stores for each log, and their encoding.

use bytes::{BufMut, Bytes};
use ottla_base::ids::{LogId, Offset, RaftIndex, Term};

use crate::codec::{Malformed, Reader, put_bytes, put_count};
use crate::epochs::{EpochStart, EpochTable};
use crate::name::SegmentName;

/// A position in a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilePosition {
    /// The name of the segment.
    pub segment: SegmentName,
    /// The byte position from the start of the file.
    pub position: u64,
}

/// A boundary between two log entries. All entries up to and including `id` are stored before
/// `place`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlushedPoint {
    /// The last entry before the boundary.
    pub id: LogId,
    /// The base offset of the entry after the boundary.
    pub next_offset: Offset,
    /// The file position of the boundary.
    pub place: FilePosition,
}

/// A partition's state as of one log entry, without the records. Recovery reads the log from this
/// entry onward. A checkpoint is also sent as a snapshot to a follower that needs entries that have
/// been purged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The last entry that the state includes.
    pub id: LogId,
    /// The Raft membership as of entry `id`, encoded by the Raft layer.
    pub membership: Bytes,
    /// The base offset of the next entry.
    pub next_offset: Offset,
    /// The replicated log start offset as of entry `id`.
    pub log_start: Offset,
    /// The epoch table as of entry `id`.
    pub epochs: Vec<EpochStart>,
    /// The serialized state machine as of entry `id`.
    pub machine: Bytes,
    /// The file position of the next entry on this replica. `None` if the checkpoint was received
    /// from another replica, in which case the local log may end before it.
    pub place: Option<FilePosition>,
    /// Whether this is a roll checkpoint, taken at the last entry of a segment. Lagging followers
    /// are sent the last roll checkpoint at or below the log start offset.
    pub roll: bool,
}

impl FilePosition {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64(self.segment.first_index.0);
        out.put_i64(self.segment.first_offset.0);
        out.put_u32(self.segment.generation);
        out.put_u64(self.position);
    }

    fn decode(from: &mut Reader) -> Result<Self, Malformed> {
        let segment = SegmentName {
            first_index: RaftIndex(from.u64()?),
            first_offset: Offset(from.i64()?),
            generation: from.u32()?,
        };
        Ok(Self {
            segment,
            position: from.u64()?,
        })
    }
}

impl FlushedPoint {
    /// Returns the first flushed mark of a log that is reset to start after checkpoint `at`, using
    /// files of the given generation.
    pub(super) fn beginning(at: &Checkpoint, generation: u32) -> Self {
        let segment = SegmentName {
            first_index: at.id.index.next(),
            first_offset: at.next_offset,
            generation,
        };
        Self {
            id: at.id,
            next_offset: at.next_offset,
            place: FilePosition {
                segment,
                position: 0,
            },
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        encode_id(self.id, out);
        out.put_i64(self.next_offset.0);
        self.place.encode(out);
    }

    pub(super) fn decode(from: &mut Reader) -> Result<Self, Malformed> {
        Ok(Self {
            id: decode_id(from)?,
            next_offset: Offset(from.i64()?),
            place: FilePosition::decode(from)?,
        })
    }
}

impl Checkpoint {
    /// Appends the checkpoint to `out` in the journal's encoding.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        encode_id(self.id, out);
        out.put_i64(self.next_offset.0);
        out.put_i64(self.log_start.0);
        out.put_u8(u8::from(self.roll));
        out.put_u8(u8::from(self.place.is_some()));
        if let Some(place) = &self.place {
            place.encode(out);
        }
        put_count(out, self.epochs.len());
        for start in &self.epochs {
            out.put_u64(start.term.0);
            out.put_u64(start.index.0);
            out.put_i64(start.offset.0);
        }
        put_bytes(out, &self.membership);
        put_bytes(out, &self.machine);
    }

    pub(super) fn decode(from: &mut Reader) -> Result<Self, Malformed> {
        let id = decode_id(from)?;
        let next_offset = Offset(from.i64()?);
        let log_start = Offset(from.i64()?);
        let roll = decode_bool(from)?;
        let place = if decode_bool(from)? {
            Some(FilePosition::decode(from)?)
        } else {
            None
        };
        let count = from.count(24)?;
        let mut epochs = Vec::with_capacity(count);
        for _ in 0..count {
            epochs.push(EpochStart {
                term: Term(from.u64()?),
                index: RaftIndex(from.u64()?),
                offset: Offset(from.i64()?),
            });
        }
        let epochs = EpochTable::new(epochs).ok_or(Malformed)?.starts().to_vec();
        let (membership, machine) = (from.bytes()?, from.bytes()?);
        Ok(Self {
            id,
            membership,
            next_offset,
            log_start,
            epochs,
            machine,
            place,
            roll,
        })
    }

    /// Returns the approximate size of the checkpoint, both on disk and in memory.
    pub(crate) fn bytes(&self) -> u64 {
        let bytes = size_of::<Self>()
            + self.epochs.len() * size_of::<EpochStart>()
            + self.membership.len()
            + self.machine.len();
        u64::try_from(bytes).expect("a length")
    }

    /// Encodes the checkpoint for transfer to another replica.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(256 + self.membership.len() + self.machine.len());
        self.encode(&mut out);
        out
    }

    /// Decodes the output of [`Checkpoint::to_bytes`] from another replica. Clears `place`, which
    /// refers to the sender's files. Returns `None` if the input is malformed.
    #[must_use]
    pub fn from_bytes(bytes: Bytes) -> Option<Self> {
        let mut from = Reader::new(bytes);
        let checkpoint = Self::decode(&mut from).ok().filter(|_| from.is_empty())?;
        Some(Self {
            place: None,
            ..checkpoint
        })
    }

    /// Returns the checkpoint's position in this replica's files, or `None` if it was received from
    /// another replica.
    #[must_use]
    pub fn mark(&self) -> Option<FlushedPoint> {
        self.place.map(|place| FlushedPoint {
            id: self.id,
            next_offset: self.next_offset,
            place,
        })
    }
}

pub(super) fn encode_id(id: LogId, out: &mut Vec<u8>) {
    out.put_u64(id.term.0);
    out.put_u64(id.index.0);
}

pub(super) fn decode_id(from: &mut Reader) -> Result<LogId, Malformed> {
    Ok(LogId {
        term: Term(from.u64()?),
        index: RaftIndex(from.u64()?),
    })
}

fn decode_bool(from: &mut Reader) -> Result<bool, Malformed> {
    match from.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(Malformed),
    }
}
