//! Schedules log compaction on this broker (decision 20). The code that rewrites segment files is in `log/cleaned`.
//!
//! - [`rounds`] periodically checks the compacted partitions.
//! - [`visit`] checks one partition: the leader decides whether to compact, and each replica advances its Raft purge point.
//! - [`cleaner`] runs the committed compaction passes, one log at a time.

pub(super) mod cleaner;
pub(super) mod rounds;
mod visit;
