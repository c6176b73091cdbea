//! The write-ahead log (WAL) of a data directory. It makes small writes to many logs durable with a
//! single sync (decision 18).
//!
//! # Invariants
//! - A record is written only if all earlier entries of its log are durable, along with its
//!   segment's file and directory entry.
//! - A WAL file starts a new epoch only after the segments of all its records have been synced
//!   (`wal-reused-early`).
//! - Zeros overwrite only frames whose epoch has durably ended (`wal-erases-valid`).
//! - All of a partition's records were written since its log was last opened. No log is opened
//!   before [`replay`] has run.
//! - After a failed write or sync, nothing more is written.

mod contents;
#[cfg(test)]
mod crash_tests;
mod erase;
mod extents;
mod file;
mod frame;
#[cfg(test)]
mod interleavings;
mod recovery;
mod recycle;
#[cfg(test)]
mod test_kit;
#[cfg(test)]
mod tests;
mod writeback;
mod writer;

pub use contents::WalCounts;
pub use file::FILES;
pub use recovery::{WalReplayReport, incomplete_files, replay};
pub use writer::{FILE_BYTES, Wal};
