//! The append-only log of one partition, the journal with votes and checkpoints of all partitions, and the disk below.
//!
//! A partition's Raft log *is* its Kafka log. Each Raft entry is one record batch, exactly as clients fetch it; a few
//! entries of Raft's own stand between the batches. A Raft index counts entries, a Kafka offset counts records.
//!
//! - [`disk`]: the trait for file access. [`mmap`] is the real disk, [`mem_disk`] that of tests and the simulation.
//! - [`journal`]: `raft.journal`, one for each data directory. [`wal`]: its write-ahead log, for small writes.
//! - [`Log`]: one partition's log; [`Log::open`] recovers it. [`entry`]: its format. [`retention`]: what to delete.
//! - [`cleaned`]: what compaction leaves of it.
//!
//! # Invariants
//! - Recovery never cuts what was reported as durable. Damage to it is reported, and the bytes are kept.
//! - Nothing in the journal names an entry that this disk has not synced.
//! - Bytes that a reader can see never change.
//! - Nothing here reads a clock or draws a random number, and only [`mmap`] starts threads.

mod aborted_index;
mod append;
mod background;
pub mod checkpoint;
pub mod cleaned;
mod codec;
mod contents;
#[cfg(test)]
mod crash_tests;
pub mod disk;
pub mod entry;
mod entry_cache;
pub mod epochs;
mod error;
mod flush;
#[cfg(test)]
mod full_disk_tests;
mod index;
pub mod journal;
#[cfg(test)]
mod log_tests;
mod name;
mod partition_log;
pub mod pooled;
mod read;
mod recovery;
pub mod repair;
pub mod retention;
mod segment;
pub(crate) mod set_aside;
mod synced_dirs;
#[cfg(test)]
mod test_kit;
#[cfg(test)]
mod time_tests;
mod trim;
mod unflushed;
pub mod wal;

pub use aborted_index::Aborted;
pub(crate) use append::{has_reserve_left, is_disk_full, room_for_batches};
pub use checkpoint::{Checkpoint, FilePosition, FlushedPoint};
pub use disk::{mem_disk, mmap};
pub use error::{Damage, LogError, ReadError};
pub use flush::FlushPlan;
pub use name::{SegmentName, TOPICS, directory};
pub use partition_log::{Appended, DamageHandler, Log, LogConfig, LogState, OpenAfter, SegmentInfo};
pub use read::{ColdRange, Fetched, LogPoint, Reading, TimedOffset};
pub use recovery::{CutReport, Recovered};
pub use repair::{Gap, Gaps, Hole, MendError, ScrubPosition, ScrubResult};
pub use trim::Deleted;
pub use unflushed::SMALL_FLUSH_BYTES;
