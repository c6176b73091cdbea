//! For what is tried again and again: pauses that grow, and reasons that are logged once.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::time::Instant;

/// The pause before something that has failed is tried again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryPause {
    pub(crate) length: Duration,
    pub(crate) until: Instant,
}

impl RetryPause {
    /// The pause that begins now: twice as long as the last one, within these limits.
    pub(crate) fn after(last: Option<Self>, limits: RangeInclusive<Duration>, now: Instant) -> Self {
        let longer = last.map_or(Duration::ZERO, |last| last.length * 2);
        let length = longer.clamp(*limits.start(), *limits.end());
        Self { length, until: now + length }
    }
}

/// The reason that was logged last.
#[derive(Debug, Default)]
pub(crate) struct LoggedReason(String);

impl LoggedReason {
    /// Whether a reason is to be logged: it is not the last one. If so, it counts as logged.
    pub(crate) fn is_news(&mut self, reason: &str) -> bool {
        let is_news = self.0 != reason;
        if is_news {
            reason.clone_into(&mut self.0);
        }
        is_news
    }
}

/// How long one partition may keep housekeeping waiting: its group has lost its majority, or has no room.
pub(crate) const STEP_PATIENCE: Duration = Duration::from_secs(5);

/// How often a broker logs again what it waits for.
const SAY_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// Logs what a broker waits for, when that changes and every few seconds.
#[derive(Default)]
pub(super) struct Waiting {
    logged: LoggedReason,
    at: Option<Instant>,
    /// Why each address was last unreachable.
    causes: BTreeMap<String, LoggedReason>,
}

impl Waiting {
    /// Logs why a seed or a known broker is unreachable, when the cause changes.
    pub(super) fn unreachable(&mut self, address: &str, cause: &str) {
        if self.causes.entry(address.to_owned()).or_default().is_news(cause) {
            tracing::info!(address, cause, "a broker is unreachable");
        }
    }

    pub(super) fn say(&mut self, why: &str) {
        if self.logged.is_news(why) || self.at.is_none_or(|at| at.elapsed() > SAY_AGAIN_AFTER) {
            tracing::info!(why, "waiting for the cluster");
            self.at = Some(Instant::now());
        }
    }
}
