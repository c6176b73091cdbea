//! The object from which a partition is restored.

use prost::Message;

use super::command::{ArchiveKind, Restoration};
use super::ledger::Obsolete;
use super::manifest::Manifest;
use crate::extensions::read_extensions;
use crate::last_values::LastValues;
use crate::queues::StoredQueue;
use crate::state_codec::{Reader, StateError};

/// A copy of a partition's committed state, without its producers.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Head {
    /// What the archive holds.
    #[prost(enumeration = "ArchiveKind", tag = "1")]
    pub kind: i32,
    /// The archive's revision.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// The log start offset. It exceeds the manifest's end if retention has overtaken the uploads.
    #[prost(int64, tag = "3")]
    pub log_start: i64,
    /// The objects.
    #[prost(message, required, tag = "4")]
    pub manifest: Manifest,
    /// The controller index of the latest copy for which everything was uploaded.
    #[prost(uint64, tag = "5")]
    pub flushed_for: u64,
    #[prost(message, repeated, tag = "6")]
    pub(crate) queues: Vec<StoredQueue>,
    #[prost(bytes = "bytes", tag = "7")]
    pub(crate) values: bytes::Bytes,
    /// What the writer had yet to delete. Requires cluster version 11, as does the next field.
    #[prost(message, optional, tag = "8")]
    pub obsolete: Option<Obsolete>,
    /// Whether the partition was filled from a backup, and this head lacks some of those records.
    #[prost(bool, tag = "9")]
    pub is_partial: bool,
}

impl Head {
    /// Decodes a head.
    ///
    /// # Errors
    /// Fails if the head is malformed or a newer release wrote it.
    pub fn read(bytes: &[u8]) -> Result<Self, StateError> {
        read_extensions(Reader::new(bytes))
    }

    /// Returns the offset after the last one that can be restored.
    #[must_use]
    pub fn end(&self) -> i64 {
        self.manifest.end.max(self.log_start)
    }

    /// Returns the latest values of a coordinator's partition.
    ///
    /// # Errors
    /// Fails if the head is of another kind.
    pub fn values(&self) -> Result<LastValues, StateError> {
        LastValues::read(&mut Reader::new(&self.values))
    }

    /// Ends the restore of this head's own partition, whose log now has `log_start..end`. Takes the
    /// share groups, and with `adopts` the archive, which must end at `end`.
    #[must_use]
    pub fn restoration(&self, log_start: i64, end: i64, adopts: bool) -> Restoration {
        Restoration {
            log_start,
            end,
            kind: if adopts { self.kind } else { 0 },
            manifest: adopts.then(|| self.manifest.clone()),
            queues: self.queues.clone(),
            obsolete: self.obsolete.clone().filter(|_| adopts),
            ..Restoration::default()
        }
    }
}
