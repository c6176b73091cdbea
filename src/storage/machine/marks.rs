//! The parts of a state machine that are published with the watermarks.

use ottla_base::ids::Offset;
use prost::Enumeration;

/// The transaction offsets of a partition that `read_committed` fetches depend on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionOffsets {
    /// The first offset of the oldest open transaction.
    pub first_open: Option<Offset>,
    /// The offset of the most recent abort marker.
    pub last_abort: Option<Offset>,
}

/// How far a partition's restore has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum RestorePhase {
    /// No restore has started.
    None = 0,
    /// The log is being filled.
    Started = 1,
    /// The partition was restored.
    Finished = 2,
}

/// The part of an archive's state that is published with the watermarks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArchiveMarks {
    /// Offsets below this one are read from the store.
    pub local_start: Offset,
    /// How far the partition's restore has come.
    pub restore: RestorePhase,
}
