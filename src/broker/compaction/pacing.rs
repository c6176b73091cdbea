//! Paces the steps of a compaction pass.
//!
//! On an idle broker the steps run back to back. Otherwise the cleaner sleeps after each step for as
//! long as the step took, so it uses at most half of one core and half of the disk's time,
//! regardless of their speed.

use std::ops::Range;

use tokio::time::{Duration, Instant};

/// A broker is idle once it has neither written nor served records for this long.
const IDLE_AFTER: Duration = Duration::from_millis(250);
/// How late a timer may fire. A delay up to this long is credited to the cleaner's sleep time.
const TIMER_SLACK: Duration = Duration::from_millis(2);

/// Counters that change whenever the broker writes or serves records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Traffic {
    /// Includes the records that the broker receives as a follower.
    pub(super) applied_bytes: u64,
    pub(super) fetched_bytes: u64,
}

pub(super) struct Pacer {
    /// The configured limit, or 0 if there is none.
    bytes_per_second: u64,
    traffic: Traffic,
    busy_at: Instant,
    next: Instant,
}

impl Pacer {
    /// Creates a pacer that considers the broker busy until it has been observed to be idle.
    pub(super) fn new(bytes_per_second: u64, traffic: Traffic, now: Instant) -> Self {
        Self {
            bytes_per_second,
            traffic,
            busy_at: now,
            next: now,
        }
    }

    /// Returns when the next step may start, after a step that read and wrote `bytes`.
    pub(super) fn next_step_at(
        &mut self,
        step: Range<Instant>,
        bytes: u64,
        traffic: Traffic,
    ) -> Instant {
        if std::mem::replace(&mut self.traffic, traffic) != traffic {
            self.busy_at = step.end;
        }
        let is_busy = step.end - self.busy_at < IDLE_AFTER;
        let by_load = (step.end - step.start) * if is_busy { 2 } else { 1 };
        let nanos = bytes
            .saturating_mul(1_000_000_000)
            .checked_div(self.bytes_per_second);
        let by_limit = Duration::from_nanos(nanos.unwrap_or(0));

        if step.start - self.next >= TIMER_SLACK {
            self.next = step.start;
        }
        self.next += by_limit.max(by_load);
        self.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(10);

    /// Returns the sleep after each of 100 steps of 1,000 bytes.
    fn sleeps(bytes_per_second: u64, fetched_bytes: impl Fn(u64) -> u64) -> Vec<Duration> {
        let mut now = Instant::now();
        let mut pacer = Pacer::new(bytes_per_second, Traffic::default(), now);
        let sleep = |step| {
            let traffic = Traffic {
                applied_bytes: 0,
                fetched_bytes: fetched_bytes(step),
            };
            let end = now + STEP;
            now = pacer.next_step_at(now..end, 1_000, traffic);
            now - end
        };
        (0..100).map(sleep).collect()
    }

    #[test]
    fn the_cleaner_runs_half_of_the_time_on_a_busy_broker() {
        assert_eq!(sleeps(0, |step| step), [STEP; 100]);
    }

    #[test]
    fn the_cleaner_runs_at_full_speed_until_clients_return() {
        let sleeps = sleeps(0, |step| step.saturating_sub(89));
        assert_eq!(sleeps[20..90], [Duration::ZERO; 70]);
        assert_eq!(sleeps[90..], [STEP; 10]);
    }

    #[test]
    fn the_configured_limit_also_applies_on_an_idle_broker() {
        assert_eq!(sleeps(20_000, |_| 0), [4 * STEP; 100]);
    }
}
