//! Compaction on this broker (decision 20). The work on a log's files is in `log/cleaned`.
//!
//! - [`rounds`] visits the compacted partitions. In a [`visit`] a leader decides, and each replica moves its Raft cut.
//! - [`cleaner`] carries out what is decided, one log at a time.

pub(super) mod cleaner;
pub(super) mod rounds;
mod visit;
