//! Lets the users of a group prepare for a transfer of its leadership.

use ottla_base::ids::PartitionId;
use ottla_net::BoxFuture;

/// Keeps state in a leader's memory that a planned transfer should not lose.
pub trait TransferHook: Send + Sync {
    /// Stops taking on work for a group, and returns whether its leadership may move now. Work
    /// resumes unless the call is repeated. The result becomes `true` within a bounded time.
    fn drain(&self, group: PartitionId) -> bool;

    /// Commits what the next leader needs. Completes promptly even if that fails.
    fn seal(&self, group: PartitionId) -> BoxFuture<'_, ()>;
}
