//! The intervals and sizes of archives.

use std::num::NonZero;
use std::time::Duration;

/// The intervals and sizes of archives.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The longest time that a stable record waits for its upload.
    pub upload_interval: Duration,
    /// The longest time that a change waits for a head or a backup of the controller.
    pub backup_interval: Duration,
    /// The time after which new uploads are verified, and unfinished ones are abandoned.
    pub cleanup_interval: Duration,
    /// The size at which an object is due.
    pub object_bytes: u64,
    /// The size of a chunk.
    pub chunk_bytes: u64,
    /// The number of rows in a page. At least 2.
    pub page_rows: usize,
    /// The broker's limit on uploaded records, in bytes per second.
    pub upload_rate: Option<NonZero<u64>>,
    /// The value of `storage.keep_deleted` in this broker's configuration.
    pub keep_deleted: Option<Duration>,
}

impl Settings {
    #[cfg(test)]
    pub(crate) const FOR_TESTS: Self = Self {
        upload_interval: Duration::from_secs(600),
        backup_interval: Duration::from_secs(60),
        cleanup_interval: Duration::from_secs(3600),
        object_bytes: 1_000,
        chunk_bytes: 100,
        page_rows: 2,
        upload_rate: None,
        keep_deleted: None,
    };

    /// Returns the time between two verifications of a whole archive.
    pub(crate) fn verify_interval(&self) -> Duration {
        24 * self.cleanup_interval
    }
}

/// Returns how much of the `period` that began at `since` is left at `now`. A clock that is set back
/// prolongs it.
pub(crate) fn time_left(since: i64, period: Duration, now: i64) -> Duration {
    let elapsed = Duration::from_millis(now.saturating_sub(since).max(0).unsigned_abs());
    period.saturating_sub(elapsed)
}
