//! Helpers for retry loops: exponential backoff and deduplication of log messages.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::time::Instant;

/// The backoff before a failed operation is retried.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryBackoff {
    pub(crate) length: Duration,
    pub(crate) until: Instant,
}

impl RetryBackoff {
    /// Returns a backoff that starts at `now` and is twice as long as `last`, clamped to `limits`.
    pub(crate) fn after(
        last: Option<Self>,
        limits: RangeInclusive<Duration>,
        now: Instant,
    ) -> Self {
        let longer = last.map_or(Duration::ZERO, |last| last.length * 2);
        let length = longer.clamp(*limits.start(), *limits.end());
        Self {
            length,
            until: now + length,
        }
    }
}

/// The most recently logged reason, used to avoid logging the same message repeatedly.
#[derive(Debug, Default)]
pub(crate) struct LoggedReason(String);

impl LoggedReason {
    /// Returns whether `reason` differs from the last one and should be logged, and remembers it.
    pub(crate) fn should_log(&mut self, reason: &str) -> bool {
        let is_news = self.0 != reason;
        if is_news {
            reason.clone_into(&mut self.0);
        }
        is_news
    }
}

/// How long a background task waits for one partition, which may have lost its quorum or run out of
/// disk space.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a broker repeats the log message that says what it is waiting for.
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(5);

/// Logs why a starting broker is waiting for the cluster, whenever the reason changes and every few
/// seconds.
#[derive(Default)]
pub(super) struct WaitLogger {
    logged: LoggedReason,
    at: Option<Instant>,
    /// The last logged connection error for each address.
    causes: BTreeMap<String, LoggedReason>,
}

impl WaitLogger {
    /// Logs why a seed or a known broker is unreachable, when the cause changes.
    pub(super) fn log_unreachable(&mut self, address: &str, cause: &str) {
        if self
            .causes
            .entry(address.to_owned())
            .or_default()
            .should_log(cause)
        {
            tracing::info!(address, cause, "a broker is unreachable");
        }
    }

    pub(super) fn log_reason(&mut self, why: &str) {
        if self.is_due(why) {
            tracing::info!(why, "waiting for the cluster");
        }
    }

    pub(super) fn log_migration_obstacle(&mut self, why: &str) {
        if self.is_due(why) {
            let version = ottla_state::metadata::ClusterVersion::OLDEST_SERVED;
            tracing::warn!(why, "cannot migrate to cluster version {version}");
        }
    }

    fn is_due(&mut self, why: &str) -> bool {
        let is_due = self.logged.should_log(why)
            || self.at.is_none_or(|at| at.elapsed() > LOG_REPEAT_INTERVAL);
        if is_due {
            self.at = Some(Instant::now());
        }
        is_due
    }
}
