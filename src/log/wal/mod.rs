//! The write-ahead log (WAL) of a data directory: one sync makes small writes to many logs durable (decision 18).
//!
//! # Invariants
//! - A record is written only if all before it in its log is durable, and so are its segment's file and name.
//! - A file gets a new epoch only after the segments of all its records were synced (`wal-reused-early`).
//! - All records of a partition are of its log's last opening. Nothing opens a log before [`replay`] has run.
//! - After a failed write or sync nothing is written any more.

#[cfg(test)]
mod crash_tests;
mod file;
mod frame;
mod recovery;
#[cfg(test)]
mod test_kit;
#[cfg(test)]
mod tests;
mod writer;

pub use file::FILES;
pub use recovery::{Replayed, replay};
pub use writer::{FILE_BYTES, Wal};
