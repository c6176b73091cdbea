//! The deadline that all of a broker's leases share.

use std::time::Duration;

/// One deadline for all of this broker's leases, so that an acknowledgment renews them at once.
#[derive(Debug, Default)]
pub(super) struct LeaseDeadline {
    /// The earliest expiry among the acknowledgments that were valid at `computed`.
    pub(super) until: Option<Duration>,
    pub(super) computed: Duration,
}
