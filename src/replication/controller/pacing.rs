//! Limits how often the controller leader does something that involves every broker, and spreads
//! out the retries of conflicting changes.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use tokio::time::Instant;

/// In a cluster of up to this many brokers, nothing is paced.
pub const SMALL_CLUSTER_MAX: usize = 8;
/// The pause per broker between two broadcasts, which limits them to 100 messages per second.
const PAUSE_PER_BROKER: Duration = Duration::from_millis(10);
/// The longest pause. It is well below the time that a broker waits to catch up.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The longest backoff after the first conflict.
const FIRST_BACKOFF_MAX: Duration = Duration::from_millis(50);
/// How often the backoff doubles.
const DOUBLINGS_MAX: u32 = 3;

/// Paces an operation that sends a message to every broker.
#[derive(Debug, Default)]
pub struct BroadcastPacer {
    /// When the last broadcast ran, or when the next one is scheduled.
    last: Option<Instant>,
}

impl BroadcastPacer {
    /// Schedules a broadcast and returns when it may run. Returns `None` if one is already
    /// scheduled, which then serves this request too.
    pub fn schedule(&mut self, brokers: usize, now: Instant) -> Option<Instant> {
        if self.last.is_some_and(|last| last > now) {
            return None;
        }
        self.last = Some(self.earliest(brokers, now));
        self.last
    }

    /// Returns whether a broadcast may run now, and records it if so.
    pub fn try_now(&mut self, brokers: usize, now: Instant) -> bool {
        let is_due = self.earliest(brokers, now) == now;
        if is_due {
            self.last = Some(now);
        }
        is_due
    }

    fn earliest(&self, brokers: usize, now: Instant) -> Instant {
        let pause = PAUSE_PER_BROKER.saturating_mul(u32::try_from(brokers).unwrap_or(u32::MAX));
        let last = self.last.filter(|_| brokers > SMALL_CLUSTER_MAX);
        last.map_or(now, |last| now.max(last + pause.min(PAUSE_MAX)))
    }
}

/// Returns the backoff after `conflicts` earlier conflicts. The jitter is derived from `seed`,
/// which keeps the simulation deterministic.
pub(crate) fn conflict_backoff(conflicts: u32, seed: impl Hash) -> Duration {
    let mut hasher = DefaultHasher::new();
    (conflicts, seed).hash(&mut hasher);
    let percent = u32::try_from(hasher.finish() % 100).expect("a percentage fits") + 1;
    FIRST_BACKOFF_MAX * (1 << conflicts.min(DOUBLINGS_MAX)) * percent / 100
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Returns the times of requests that arrive every 10 ms for 10 s.
    fn requests() -> impl Iterator<Item = Instant> {
        let start = Instant::now();
        (0..1000).map(move |nth| start + Duration::from_millis(10 * nth))
    }

    #[test]
    fn broadcasts_become_rarer_as_the_cluster_grows() {
        let broadcasts = |brokers| {
            let mut pacer = BroadcastPacer::default();
            requests()
                .filter(|now| pacer.try_now(brokers, *now))
                .count()
        };
        assert_eq!([5, 20, 100, 1000].map(broadcasts), [1000, 50, 10, 5]);
    }

    #[test]
    fn every_request_is_followed_by_a_scheduled_broadcast() {
        let (mut pacer, mut scheduled) = (BroadcastPacer::default(), Vec::new());
        for now in requests() {
            scheduled.extend(pacer.schedule(100, now));
            assert!(scheduled.last().is_some_and(|last| *last >= now));
        }
        assert_eq!(scheduled.len(), 11);
    }

    #[test]
    fn brokers_that_conflict_retry_at_different_times() {
        let backoffs = |conflicts| -> BTreeSet<Duration> {
            (0..100)
                .map(|broker| conflict_backoff(conflicts, broker))
                .collect()
        };
        assert!(backoffs(0).len() > 40);
        assert!(backoffs(0).last() <= Some(&FIRST_BACKOFF_MAX));
        assert!(backoffs(20).last() > Some(&(FIRST_BACKOFF_MAX * 4)));
        assert!(backoffs(20).last() <= Some(&(FIRST_BACKOFF_MAX * 8)));
    }
}
