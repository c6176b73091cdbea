//! Log compaction. A log's cleaned segments cover all offsets below its *cleaned end offset*
//! (decision 20).
//!
//! - `manifest` is the list of cleaned segments in the journal, `set` holds the open segments, and
//!   `swap` replaces old segments with new ones.
//! - `pass` runs one compaction pass, using `scan`, `key_map`, `superseded`, `filter` and
//!   `writer`. `dirty` measures the part of the log that is not compacted yet.
//! - `copy` copies cleaned batches from one replica to another.
//!
//! # Invariants
//! - Below the cleaned end offset, each key has at most one record, and there are no aborted
//!   records.
//! - Each cleaned segment starts where the previous one ends, and is durable before it is added to
//!   the manifest.
//! - The Raft log starts at or below either the cleaned end offset or the log start offset.

mod copy;
mod dirty;
mod error;
#[cfg(test)]
mod filler_tests;
mod filter;
mod key_map;
pub(super) mod manifest;
#[cfg(test)]
mod model_tests;
mod pass;
#[cfg(test)]
mod pass_tests;
#[cfg(test)]
mod repair_tests;
mod scan;
pub(super) mod set;
mod superseded;
mod swap;
#[cfg(test)]
mod test_kit;
#[cfg(test)]
mod test_model;
#[cfg(test)]
mod test_reader;
mod writer;

pub use copy::{CleanedChunk, CleanedCopy};
pub use dirty::DirtyStats;
pub use error::CleanError;
pub use pass::{CleanOptions, CleanerPass, CleanerStep, CompactionTarget};
pub use set::CleanedState;
pub use swap::SegmentSwap;
