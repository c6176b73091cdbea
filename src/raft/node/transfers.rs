//! Lets the users of a group prepare for a transfer of its leadership.

use std::sync::{Arc, Weak};

use ottla_base::ids::PartitionId;
use ottla_net::BoxFuture;

use super::Node;

/// Keeps state in a leader's memory that a planned transfer should not lose.
pub trait TransferHook: Send + Sync {
    /// Stops taking on work for a group, and returns whether its leadership may move now. Work
    /// resumes unless the call is repeated. The result becomes `true` within a bounded time.
    fn drain(&self, group: PartitionId) -> bool;

    /// Commits what the next leader needs. Completes promptly even if that fails.
    fn seal(&self, group: PartitionId) -> BoxFuture<'_, ()>;
}

impl Node {
    /// Sets the hook for leadership transfers. Must be called once.
    pub fn on_transfer(&self, hook: Weak<dyn TransferHook>) {
        let _ = self.transfer_hook.set(hook);
    }

    /// Returns the hook for leadership transfers.
    #[must_use]
    pub fn transfer_hook(&self) -> Option<Arc<dyn TransferHook>> {
        self.transfer_hook.get()?.upgrade()
    }
}
