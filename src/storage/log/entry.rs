//! The on-disk format of log entries. A segment file is a sequence of entries.
//!
//! An entry is either a Kafka v2 record batch, exactly as a client fetches it, or a Raft-internal
//! entry. An internal entry uses the same 61-byte header and the same CRC as a batch. It has magic
//! 0x7F, no records, a last offset delta of -1, the log's next offset as its base offset, its kind
//! in `attributes`, and its body after the header.
//!
//! The only internal entries that consume offsets are the placeholders that a repair writes for
//! lost entries, so that later entries keep their offsets. The partition leader epoch field holds
//! the Raft term. The Raft index is not stored in the entry; it is derived by counting entries.
//!
//! The CRC does not cover the base offset, length, epoch and magic, so these fields are validated
//! against the previous entry.

use std::io::IoSlice;

use bytes::Bytes;
use ottla_base::ids::{LogId, Offset, RaftIndex, Term};
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES, MAGIC, crc_matches, crc32c};

use crate::name::SegmentName;

/// The magic byte of Raft-internal entries. Produce rejects batches with this magic, and Fetch
/// skips such entries.
pub const RAFT_MAGIC: i8 = 0x7f;

/// The length of the batch header prefix that the log rewrites on append: base offset, length and
/// leader epoch.
pub(super) const STAMP_BYTES: usize = 16;
/// The first byte that the CRC covers.
const CRC_FROM: usize = 21;

/// The kind of a Raft-internal entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftEntryKind {
    /// The empty entry that a new leader appends at the start of its term.
    Blank = 0,
    /// A membership configuration, encoded by the Raft layer.
    Membership = 1,
    /// A state machine command, encoded by the state machine.
    Command = 2,
    /// A placeholder for an entry that became unreadable. Only a repair writes it.
    Lost = 3,
}

impl RaftEntryKind {
    /// Returns the kind encoded in a header's `attributes` field, or `None` if the kind is unknown.
    #[must_use]
    pub const fn from_attributes(attributes: i16) -> Option<Self> {
        match attributes {
            0 => Some(Self::Blank),
            1 => Some(Self::Membership),
            2 => Some(Self::Command),
            3 => Some(Self::Lost),
            _ => None,
        }
    }
}

/// The payload of a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryBody {
    /// One complete v2 record batch. The log overwrites its base offset and leader epoch when
    /// storing it.
    Records(Bytes),
    /// A Raft-internal entry.
    Raft {
        /// The kind of the entry.
        kind: RaftEntryKind,
        /// The payload, without the header.
        body: Bytes,
    },
}

impl EntryBody {
    /// Returns a mutable reference to the record batch, or to the payload of a Raft-internal entry.
    pub fn bytes_mut(&mut self) -> &mut Bytes {
        match self {
            Self::Records(bytes) | Self::Raft { body: bytes, .. } => bytes,
        }
    }
}

/// An entry to be appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewEntry {
    /// The term and index of the entry.
    pub id: LogId,
    /// The payload of the entry.
    pub body: EntryBody,
}

/// A complete entry as stored in the log, read for replication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredEntry {
    /// The term and index of the entry.
    pub id: LogId,
    /// The base offset of the entry.
    pub base_offset: Offset,
    /// The payload, including the base offset and leader epoch that the log assigned.
    pub body: EntryBody,
}

/// An entry without its records. This is all that the state machine needs to apply the entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntrySummary {
    /// The term and index of the entry.
    pub id: LogId,
    /// The batch header of the entry.
    pub header: BatchHeader,
    /// The size of the entry on disk, in bytes.
    pub size_bytes: u32,
    /// The kind and payload, if this is a Raft-internal entry.
    pub raft_body: Option<(RaftEntryKind, Bytes)>,
    /// Whether the entry is the first in its segment. If so, the state before it should be saved as
    /// a roll checkpoint.
    pub starts_segment: bool,
}

/// The reason why a stored entry failed validation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryFault {
    /// There is no valid header: the data ends here or is not an entry.
    #[error("no entry header")]
    Header,
    /// The entry extends past the end of the data.
    #[error("the entry's length goes past the end")]
    Length,
    /// The entry's base offset is not the offset at which the previous entry ended.
    #[error("base offset {found} instead of {expected}")]
    BaseOffset {
        /// The offset at which the previous entry ended.
        expected: Offset,
        /// The base offset in the entry's header.
        found: Offset,
    },
    /// The entry's term differs from the term that the log has recorded for this index.
    #[error("unexpected leader epoch {0}")]
    Epoch(i32),
    /// The CRC does not match.
    #[error("CRC mismatch")]
    Crc,
    /// The entry is intact, but its kind is known only to a newer version of Ottla.
    #[error("an entry of kind {0}: a newer version of Ottla wrote it")]
    Newer(i16),
    /// The file ends where this entry should be, or continues with a later one.
    #[error("entries are missing")]
    Missing,
}

/// A boundary between two entries of a segment: the file position, Raft index and offset at which
/// the next entry starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SegmentPoint {
    pub(super) pos: u64,
    pub(super) index: RaftIndex,
    pub(super) offset: Offset,
}

impl SegmentPoint {
    pub(super) fn start_of(name: SegmentName) -> Self {
        Self {
            pos: 0,
            index: name.first_index,
            offset: name.first_offset,
        }
    }

    /// Returns the boundary after the entry with this header. Fails if the header is not valid at
    /// this boundary, or if the entry ends past `limit`.
    pub(super) fn step(&self, header: &BatchHeader, limit: u64) -> Result<Self, EntryFault> {
        let well_formed = match header.magic {
            MAGIC => header.last_offset_delta >= 0,
            RAFT_MAGIC => match RaftEntryKind::from_attributes(header.attributes) {
                Some(RaftEntryKind::Lost) => {
                    header.last_offset_delta >= -1 && header.record_count == 0
                }
                Some(_) => header.last_offset_delta == -1 && header.record_count == 0,
                None => false,
            },
            _ => false,
        };
        if !well_formed {
            return Err(EntryFault::Header);
        }

        if header.base_offset != self.offset.0 {
            return Err(EntryFault::BaseOffset {
                expected: self.offset,
                found: Offset(header.base_offset),
            });
        }
        if header.leader_epoch < 0 {
            return Err(EntryFault::Epoch(header.leader_epoch));
        }

        let pos = self.pos + size_of(header);
        if pos > limit {
            return Err(EntryFault::Length);
        }
        let offset = header
            .base_offset
            .checked_add(i64::from(header.last_offset_delta) + 1)
            .ok_or(EntryFault::Header)?;
        Ok(Self {
            pos,
            index: self.index.next(),
            offset: Offset(offset),
        })
    }
}

/// Returns whether the header may belong to an entry kind from a newer version. The caller confirms
/// this with the CRC, because new kinds keep the same entry format.
pub(super) const fn may_be_newer(header: &BatchHeader) -> bool {
    header.magic == RAFT_MAGIC && RaftEntryKind::from_attributes(header.attributes).is_none()
}

/// An entry that is ready to be written: a small header prefix with the assigned offset and epoch,
/// followed by the caller's bytes.
pub(super) struct StampedEntry {
    pub(super) id: LogId,
    pub(crate) header: BatchHeader,
    prefix: [u8; HEADER_BYTES],
    prefix_len: usize,
    rest: Bytes,
    pub(super) raft_body: Option<(RaftEntryKind, Bytes)>,
}

impl StampedEntry {
    /// Assigns the base offset and leader epoch to an entry. Returns `None` if the entry is not
    /// exactly one complete v2 batch, or is too large.
    pub(super) fn new(entry: &NewEntry, base_offset: Offset) -> Option<Self> {
        match &entry.body {
            EntryBody::Records(batch) => {
                let mut header = BatchHeader::parse(batch).ok()?;
                if header.magic != MAGIC
                    || header.last_offset_delta < 0
                    || header.size_bytes() != batch.len()
                {
                    return None;
                }
                header.base_offset = base_offset.0;
                header.leader_epoch = entry.id.term.epoch();
                let rest = batch.slice(STAMP_BYTES..);
                Some(Self {
                    id: entry.id,
                    prefix: header.encode(),
                    header,
                    prefix_len: STAMP_BYTES,
                    rest,
                    raft_body: None,
                })
            }
            EntryBody::Raft { kind, body } => {
                let header = raft_header(entry.id, base_offset, *kind, body)?;
                Some(Self {
                    id: entry.id,
                    prefix: header.encode(),
                    header,
                    prefix_len: HEADER_BYTES,
                    rest: body.clone(),
                    raft_body: Some((*kind, body.clone())),
                })
            }
        }
    }

    pub(super) fn size(&self) -> u64 {
        size_of(&self.header)
    }

    /// Returns the batch without its rewritten header prefix, or `None` for a Raft-internal entry.
    pub(super) fn batch(&self) -> Option<Bytes> {
        self.raft_body.is_none().then(|| self.rest.clone())
    }

    pub(super) fn slices(&self) -> [IoSlice<'_>; 2] {
        [
            IoSlice::new(&self.prefix[..self.prefix_len]),
            IoSlice::new(&self.rest),
        ]
    }
}

/// The smallest size of an entry.
pub(super) const MIN_ENTRY_BYTES: u64 = HEADER_BYTES as u64;

/// A placeholder for a lost entry: a header followed by zeros.
pub(super) struct LostEntry {
    pub(crate) header: [u8; HEADER_BYTES],
    pub(super) body_bytes: u64,
}

impl LostEntry {
    /// Creates a placeholder that covers `offsets` offsets, starting at `base_offset`.
    ///
    /// # Panics
    /// If `body_bytes` or `offsets` is too large for a single entry.
    pub(super) fn new(id: LogId, base_offset: Offset, offsets: i64, body_bytes: u64) -> Self {
        static ZEROS: [u8; 1 << 16] = [0; 1 << 16];
        let body = usize::try_from(body_bytes).expect("the caller splits oversized bodies");
        let mut header = internal_header(id, base_offset, RaftEntryKind::Lost, body)
            .expect("the caller splits oversized bodies");
        header.last_offset_delta =
            i32::try_from(offsets - 1).expect("the caller splits oversized offset ranges");

        let encoded = header.encode();
        let mut parts = vec![&encoded[CRC_FROM..]];
        parts.extend(std::iter::repeat_n(&ZEROS[..], body / ZEROS.len()));
        parts.push(&ZEROS[..body % ZEROS.len()]);
        header.crc = crc32c(&parts);
        Self {
            header: header.encode(),
            body_bytes,
        }
    }
}

fn raft_header(
    id: LogId,
    base_offset: Offset,
    kind: RaftEntryKind,
    body: &[u8],
) -> Option<BatchHeader> {
    let mut header = internal_header(id, base_offset, kind, body.len())?;
    header.crc = crc32c(&[&header.encode()[CRC_FROM..], body]);
    Some(header)
}

/// Builds the header of a Raft-internal entry, leaving the CRC unset.
fn internal_header(
    id: LogId,
    base_offset: Offset,
    kind: RaftEntryKind,
    body_bytes: usize,
) -> Option<BatchHeader> {
    Some(BatchHeader {
        base_offset: base_offset.0,
        batch_length: i32::try_from(HEADER_BYTES - 12 + body_bytes).ok()?,
        leader_epoch: id.term.epoch(),
        magic: RAFT_MAGIC,
        crc: 0,
        attributes: kind as i16,
        last_offset_delta: -1,
        base_timestamp: -1,
        max_timestamp: -1,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        record_count: 0,
    })
}

/// Returns the kind of a Raft-internal entry, or `None` for a record batch.
pub(super) fn kind_of(header: &BatchHeader) -> Option<RaftEntryKind> {
    RaftEntryKind::from_attributes(header.attributes).filter(|_| header.magic == RAFT_MAGIC)
}

/// Returns whether the entry is an empty batch, with which a restore spans offsets that have no
/// records. Reads skip it like a placeholder, because some clients cannot get past an empty batch.
pub(super) const fn is_filler(header: &BatchHeader) -> bool {
    header.magic == MAGIC && header.record_count == 0
}

/// Returns whether clients read the entry.
pub(super) const fn is_served(header: &BatchHeader) -> bool {
    header.magic == MAGIC && !is_filler(header)
}

/// Returns the size of an entry on disk, in bytes.
pub(super) fn size_of(header: &BatchHeader) -> u64 {
    u64::try_from(header.size_bytes()).expect("a usize fits in u64")
}

/// Returns the term of a header that [`SegmentPoint::step`] has validated.
pub(super) fn term_of(header: &BatchHeader) -> Term {
    Term(u64::try_from(header.leader_epoch).expect("a validated leader epoch is not negative"))
}

/// Returns whether an entry's bytes, including the header, match its CRC.
pub(super) fn is_intact(entry: &[u8]) -> bool {
    crc_matches(entry)
}

/// Extracts the payload from the bytes of an entry.
pub(super) fn body_of(header: &BatchHeader, entry: Bytes) -> EntryBody {
    match kind_of(header) {
        Some(kind) => EntryBody::Raft {
            kind,
            body: entry.slice(HEADER_BYTES..),
        },
        None => EntryBody::Records(entry),
    }
}
