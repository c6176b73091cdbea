//! A partition's replica on this broker: appends, reads and watermarks.
//!
//! A [`Replica`] owns its Raft group, the bounded queue that feeds its leader task, and the
//! watermarks that readers see. Invariants: `hw-regress` and `log-start-regress` (asserted when the
//! watermarks are published), `read-past-hw` (reads stop at the published high watermark), and
//! `reply-names-its-entry` (see [`leader`]).

mod activity;
mod append;
mod archived;
mod follower;
pub mod leader;
mod membership;
mod mirror;
mod open;
mod proposals;
mod provisional;
mod publisher;
mod read;
mod read_failure;
mod request_queue;
pub mod set;
mod state;
mod submission;
mod submit;
mod table;
pub mod watermarks;

#[cfg(test)]
mod full_disk_tests;
#[cfg(test)]
mod hibernation_tests;
#[cfg(test)]
mod membership_tests;
#[cfg(any(test, feature = "test-kit"))]
pub mod test_kit;

pub use append::{AppendWaitResult, PendingAppend};
pub use follower::FollowerState;
pub use provisional::ELECTION_WAIT_MAX;
pub use publisher::Publisher;
pub use read::{ReadLimit, RepairWait};
pub use read_failure::ReadFailure;
pub use set::ReplicaSet;
pub use state::{Replica, close_log, log_config};
pub use submission::{MirrorGuard, MirrorWrite};
pub use submission::{Submission, SubmitCallback, SubmitError, Submitted};
pub use table::CompactionPause;
