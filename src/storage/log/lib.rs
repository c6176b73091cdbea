//! Storage: the append-only log of each partition, the journal that holds the votes and checkpoints
//! of all partitions, and the disk abstraction.
//!
//! A partition's Raft log *is* its Kafka log. Each Raft entry is one record batch, stored exactly
//! as clients fetch it. A few Raft-internal entries are interleaved with the batches. A Raft index
//! counts entries, while a Kafka offset counts records.
//!
//! - [`disk`]: the trait for file access. [`mmap`] implements it on real files, and [`mem_disk`] in
//!   memory for tests and the simulation.
//! - [`journal`]: `raft.journal`, one per data directory.
//! - [`wal`]: the data directory's write-ahead log, used for small writes.
//! - [`Log`]: one partition's log. [`Log::open`] recovers it, and [`entry`] defines its format.
//! - [`retention`]: decides which segments to delete.
//! - [`cleaned`]: the segments that log compaction produces.
//! - [`object`]: the format of a log range in an object store.
//!
//! # Invariants
//! - Recovery never truncates data that was reported as durable. If such data is corrupt, the
//!   corruption is reported and the bytes are kept.
//! - The journal never refers to an entry that has not been synced to this disk.
//! - Bytes that are visible to readers never change.
//! - Nothing here reads a clock or draws a random number, and only [`mmap`] starts threads.

mod aborted_index;
mod append;
mod background;
mod backlog;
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
pub mod object;
mod partition_log;
pub mod pooled;
mod read;
mod recovery;
mod removal;
pub mod repair;
pub mod retention;
mod segment;
mod serial_jobs;
pub mod set_aside;
mod shrink;
mod synced_dirs;
#[cfg(test)]
mod test_kit;
#[cfg(test)]
mod time_tests;
mod trim;
mod unflushed;
pub mod wal;
pub mod witness;

pub use aborted_index::AbortedTxn;
pub use append::{has_reserve_left, is_disk_full, space_for_batches};
pub use backlog::Backlog;
pub use checkpoint::{Checkpoint, FilePosition, FlushedPoint};
pub use disk::{mem_disk, mmap};
pub use error::{CorruptRange, LogError, ReadError};
pub use flush::FlushPlan;
pub use name::{SegmentName, TOPICS, directory};
pub use partition_log::{
    CorruptionHandler, Log, LogAppendInfo, LogConfig, LogState, PreviousShutdown, SegmentInfo,
};
pub use read::{ColdRange, FetchedBatches, LogPoint, LogReadOutcome, TimedOffset};
pub use recovery::{LogRecoveryReport, TruncatedTail};
pub use removal::{RemovalQueue, SegmentRemoval};
pub use repair::{
    Hole, OnlineRepairError, RepairPlan, RepairableRange, ScrubPosition, ScrubResult,
};
pub use trim::DeletedSegments;
pub use unflushed::SMALL_FLUSH_BYTES;
