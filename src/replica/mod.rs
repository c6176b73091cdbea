//! A partition's replica on this broker: appends, reads and watermarks.
//!
//! A [`Replica`] owns its Raft group, the bounded queue that feeds its leader task, and the watermarks that readers see. Invariants: `hw-regress` and `log-start-regress` (asserted when the watermarks are published), `read-past-hw` (reads stop at the published high watermark), and `reply-names-its-entry` (see [`leader`]).

mod append;
mod compaction_status;
pub mod leader;
mod open;
mod proposals;
mod publisher;
mod read;
pub mod set;
mod state;
mod submission;
mod submit;
pub mod watermarks;

#[cfg(test)]
pub(crate) mod full_disk_tests;

pub use append::{PendingAppend, AppendWaitResult};
pub use compaction_status::CompactionStatus;
pub use publisher::Publisher;
pub use read::{RepairWait, ReadFailure, ReadLimit};
pub use set::ReplicaSet;
pub use state::{Replica, close_log, log_config};
pub use submission::{SubmitCallback, Submission, SubmitError, Submitted};
