//! Describes background work to the disk's pacer (decision 18).

use std::time::Duration;

/// The background work of one kind that remains to be done. Work is measured in bytes, and an
/// operation counts as the bytes that the disk could write in the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backlog {
    /// All remaining work.
    pub bytes: u64,
    /// The part that must be done now, however much time is left.
    pub overdue_bytes: u64,
    /// When the work must be finished, on the pacer's clock.
    pub deadline: Duration,
}
