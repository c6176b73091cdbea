//! The heartbeats that are due before the next regular ones.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_base::ids::BrokerId;

#[derive(Debug, Default)]
pub(super) struct EarlyHeartbeats {
    pub(super) peers: BTreeSet<BrokerId>,
    /// Whether this broker's claims or health have changed, which all contacts must learn.
    pub(super) has_new_claims: bool,
    /// Whether a peer has changed, which the controller leader of a large cluster reports.
    pub(super) has_unreported_changes: bool,
    /// Whether heartbeats to all contacts wait for `next_broadcast`.
    pub(super) is_broadcast_pending: bool,
    pub(super) next_broadcast: Duration,
}
