//! The replicated record of a partition's objects in the object store (decision 30).
//!
//! All types here are encoded with Protocol Buffers, in the log and in the store. Field numbers must
//! never be reused.

mod command;
mod head;
mod ledger;
mod manifest;
mod offset_set;
mod revision;
mod state;
#[cfg(test)]
mod tests;

pub use command::{
    Adoption, ArchiveCommand, ArchiveKind, Beginning, Cleanup, Publication, Restoration,
    RestoreTarget, Upload,
};
pub use head::Head;
pub use ledger::{
    BegunUpload, Damage, Deletion, Ledger, LedgerChange, LedgerCommand, Obsolete, Replacement,
    Retirement,
};
pub use manifest::{CompactionProgress, Manifest, Page, Row};
pub use offset_set::OffsetSet;
pub use revision::{Revision, Revisions};
pub use state::{ArchiveMarks, ArchiveState, RestorePhase};
