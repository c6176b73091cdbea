//! Deprecated names of renamed methods.

use std::collections::BTreeSet;

use ottla_base::ids::PartitionId;

use crate::ControllerHandle;

impl ControllerHandle {
    /// Deprecated name of [`Self::request_reconcile`].
    #[deprecated(note = "renamed to `request_reconcile`")]
    pub fn look_again(&self, id: PartitionId) {
        self.request_reconcile(id)
    }

    /// Deprecated name of [`Self::take_reconcile_requests`].
    #[deprecated(note = "renamed to `take_reconcile_requests`")]
    pub fn take_again(&self) -> BTreeSet<PartitionId> {
        self.take_reconcile_requests()
    }
}
