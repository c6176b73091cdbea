//! The commands that change a partition's archive. They require cluster version 9.

use prost::{Enumeration, Message, Oneof};

use super::ledger::{LedgerCommand, Obsolete};
use super::manifest::{CompactionProgress, Manifest, Row};
use super::revision::Revision;
use crate::extensions::read_extensions;
use crate::queues::StoredQueue;
use crate::state_codec::{Reader, StateError, Writer};

/// What an archive holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum ArchiveKind {
    /// The partition has no archive.
    None = 0,
    /// Every log entry, so that local files can be deleted.
    Tiered = 1,
    /// The batches of a compacted log.
    Compacted = 2,
    /// The latest values of a group coordinator's partition.
    Offsets = 3,
}

/// Replaces the archive with an empty one of another kind.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Beginning {
    /// The new kind.
    #[prost(enumeration = "ArchiveKind", tag = "1")]
    pub kind: i32,
    /// The leader's time.
    #[prost(sint64, tag = "2")]
    pub at: i64,
}

/// An object that is in the store.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Upload {
    /// The object's row.
    #[prost(message, required, tag = "1")]
    pub row: Row,
    /// The Raft index after the object's last entry.
    #[prost(uint64, optional, tag = "2")]
    pub end_index: Option<u64>,
    /// How far the log was compacted while the object was read.
    #[prost(message, optional, tag = "3")]
    pub compaction: Option<CompactionProgress>,
    /// The leader's time.
    #[prost(sint64, tag = "4")]
    pub at: i64,
}

/// A head that is in the store.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Publication {
    /// The ownership generation in the head's name.
    #[prost(uint32, tag = "1")]
    pub generation: u32,
    /// The term in the head's name.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// The revision of the archive that the head describes.
    #[prost(uint64, tag = "3")]
    pub revision: u64,
    /// The head's log start offset.
    #[prost(int64, tag = "4")]
    pub log_start: i64,
    /// The head's `flushed_for`.
    #[prost(uint64, tag = "5")]
    pub flushed_for: u64,
    /// The new local start offset, which the head's manifest must reach.
    #[prost(int64, tag = "6")]
    pub local_start: i64,
    /// The highest timestamp of the records that leave the local tier.
    #[prost(sint64, tag = "7")]
    pub max_timestamp: i64,
    /// The leader's time.
    #[prost(sint64, tag = "8")]
    pub at: i64,
}

impl Publication {
    /// Returns the head's name.
    #[must_use]
    pub const fn head(&self) -> Revision {
        Revision {
            generation: self.generation,
            term: self.term,
            number: self.revision,
        }
    }
}

/// A finished deletion of garbage.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Cleanup {
    /// No object ends at or below this offset any more.
    #[prost(int64, tag = "1")]
    pub expired_to: i64,
    /// The leader's time, if it has also searched for orphans.
    #[prost(sint64, optional, tag = "2")]
    pub searched_at: Option<i64>,
}

/// The manifest from the newest head, for a replica that was recovered without it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Adoption {
    /// The manifest, which ends where the local log starts.
    #[prost(message, required, tag = "1")]
    pub manifest: Manifest,
    /// The head's log start offset.
    #[prost(int64, tag = "2")]
    pub log_start: i64,
}

/// What a restore aims for. It is fixed at the start, because the source's head may change.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RestoreTarget {
    /// The end of the source.
    #[prost(int64, tag = "1")]
    pub end: i64,
    /// Whether the records stay in the store, so that the log gets only empty batches.
    #[prost(bool, tag = "2")]
    pub is_tiered: bool,
}

/// The end of a partition's restore. [`super::Head::restoration`] creates it from a backup.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Restoration {
    /// The log start offset.
    #[prost(int64, tag = "1")]
    pub log_start: i64,
    /// The log end offset.
    #[prost(int64, tag = "2")]
    pub end: i64,
    /// The kind of `manifest`.
    #[prost(enumeration = "ArchiveKind", tag = "3")]
    pub kind: i32,
    /// The manifest that the partition continues, if any.
    #[prost(message, optional, tag = "4")]
    pub manifest: Option<Manifest>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) queues: Vec<StoredQueue>,
    /// The highest timestamp, or -1.
    #[prost(sint64, tag = "6")]
    pub newest: i64,
    /// The outcome that is reported to the controller.
    #[prost(uint32, tag = "7")]
    pub outcome: u32,
    /// What the writer of `manifest` had yet to delete. Requires cluster version 11.
    #[prost(message, optional, tag = "8")]
    pub obsolete: Option<Obsolete>,
}

impl Restoration {
    /// Ends a restore that takes no archive and no share groups from a backup.
    #[must_use]
    pub fn of_offsets(log_start: i64, end: i64) -> Self {
        Self {
            log_start,
            end,
            ..Self::default()
        }
    }
}

/// A change to a partition's archive. A command that does not fit the state has no effect.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum ArchiveCommand {
    /// Starts or ends an archive.
    #[prost(message, tag = "1")]
    Begin(Beginning),
    /// Adds an object to the manifest, or to its replacement during a rebuild.
    #[prost(message, tag = "2")]
    Uploaded(Upload),
    /// Replaces the newest level of that manifest with a page.
    #[prost(message, tag = "3")]
    Paged(Row),
    /// Records a head, and advances the local start offset.
    #[prost(message, tag = "4")]
    Published(Publication),
    /// Records a deletion of garbage.
    #[prost(message, tag = "5")]
    Cleaned(Cleanup),
    /// Records that everything was uploaded for the copy with this controller index.
    #[prost(uint64, tag = "6")]
    Flushed(u64),
    /// Starts a replacement of a compacted log's manifest, at this time.
    #[prost(sint64, tag = "7")]
    Rebuild(i64),
    /// Fills a gap below the local log.
    #[prost(message, tag = "8")]
    Adopted(Adoption),
    /// Precedes the first batch of a restore, so that no replica serves it early.
    #[prost(message, tag = "9")]
    RestoreStarted(RestoreTarget),
    /// Ends a restore.
    #[prost(message, tag = "10")]
    Restored(Restoration),
    /// Changes the ledger. Requires cluster version 11.
    #[prost(message, tag = "11")]
    Ledger(LedgerCommand),
}

#[derive(Clone, PartialEq, Eq, Message)]
struct StoredCommand {
    #[prost(oneof = "ArchiveCommand", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11")]
    command: Option<ArchiveCommand>,
}

impl ArchiveCommand {
    pub(crate) fn write(&self, out: &mut Writer) {
        let command = Some(self.clone());
        out.raw(&StoredCommand { command }.encode_to_vec());
    }

    pub(crate) fn read(from: Reader<'_>) -> Result<Self, StateError> {
        let stored: StoredCommand = read_extensions(from)?;
        stored
            .command
            .ok_or(StateError::CutShort("archive command"))
    }
}
