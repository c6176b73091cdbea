//! Delays the return of leaderships to a peer that keeps failing without a restart.

use std::time::Duration;

/// How long a broker must work without an interruption before it gets leaderships and replicas.
pub const STEADY_AFTER: Duration = Duration::from_secs(10);
const DOUBLINGS_MAX: u32 = 5;
const FORGOTTEN_AFTER: Duration = Duration::from_secs(600);
/// If this broker is at fault, its other peers seem to fail within this time.
const CONFIRMED_AFTER: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(super) struct Flapping {
    failures: u32,
    working_since: Option<Duration>,
    /// When a failure began that is not counted yet.
    unconfirmed: Option<Duration>,
}

impl Flapping {
    /// Records whether the peer works, and whether at least half of all contacts do.
    pub(super) fn record(&mut self, works: bool, others_work: bool, now: Duration) {
        if works {
            self.working_since.get_or_insert(now);
        } else if let Some(since) = self.working_since.take() {
            if now >= since + FORGOTTEN_AFTER {
                self.failures = 0;
            }
            // A peer that has got nothing back has disturbed nobody.
            if now >= since + STEADY_AFTER + self.delay() {
                self.unconfirmed = Some(now);
            }
        }
        if self
            .unconfirmed
            .take_if(|at| now >= *at + CONFIRMED_AFTER || !others_work)
            .is_some()
        {
            self.failures += u32::from(others_work);
        }
    }

    /// Returns how much longer than [`STEADY_AFTER`] the peer must work.
    pub(super) fn delay(&self) -> Duration {
        STEADY_AFTER * ((1 << self.failures.saturating_sub(1).min(DOUBLINGS_MAX)) - 1)
    }
}
