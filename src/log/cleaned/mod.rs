//! Compaction: the cleaned segments of a log, which hold all offsets below its *cleaned end* (decision 20).
//!
//! - `manifest`: their list in the journal. `set`: the open ones. `swap`: how new ones replace old ones.
//! - `pass`: one pass of the cleaner, which uses `scan`, `key_map`, `filter` and `writer`. `dirty`: what is left to do.
//! - `copy`: cleaned batches from one replica to another.
//!
//! # Invariants
//! - Below the cleaned end each key has one record at most, and no record is aborted.
//! - Each cleaned segment begins where the one before it ends. It is durable before it is listed.
//! - Raft's log begins at or below the cleaned end, or else at or below log start.

mod copy;
mod dirty;
mod error;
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
mod swap;
#[cfg(test)]
mod test_kit;
#[cfg(test)]
mod test_model;
#[cfg(test)]
mod test_reader;
mod writer;

pub use copy::{CleanedCopy, Lent};
pub use dirty::Dirty;
pub use error::CleanError;
pub use pass::{CleanOptions, Cleaning, Pass, Step};
pub use set::CleanedState;
pub use swap::Swap;
