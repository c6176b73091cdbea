//! Schedules log compaction on this broker (decision 20). The code that rewrites segment files is
//! in `log/cleaned`.
//!
//! - [`scheduler`] periodically checks the compacted partitions.
//! - [`check`] checks one partition: the leader decides whether to compact, and each replica
//!   advances its Raft purge point.
//! - [`cleaner`] runs the committed compaction passes.

mod check;
pub(super) mod cleaner;
mod load;
mod pacing;
pub(super) mod scheduler;
