//! Paces the steps of all compaction passes.
//!
//! The steps run back to back while the broker is idle, or while the CPUs and the disk have spare
//! capacity. Otherwise the cleaner sleeps after each step for as long as the step took, so it uses
//! at most half of one core and half of the disk's time, regardless of their speed. Work with a
//! deadline (`flush/pacer`) is charged to the same half.

use std::ops::Range;

use tokio::time::{Duration, Instant};

use super::load::LoadCounters;

/// The interval between load readings. The kernel counts CPU time in ticks of 10 ms, so a shorter
/// interval would be too imprecise.
const LOAD_INTERVAL: Duration = Duration::from_millis(100);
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
    /// The time spent on the background work that writes cause.
    pub(super) paced_time: Duration,
}

pub(super) struct Pacer {
    /// The configured limit, or 0 if there is none.
    bytes_per_second: u64,
    traffic: Traffic,
    busy_at: Instant,
    /// The time and result of the last load reading.
    load: Option<(Instant, Option<LoadCounters>)>,
    /// Whether the last two load readings show spare capacity.
    has_headroom: bool,
    next: Instant,
}

impl Pacer {
    /// Creates a pacer that considers the broker busy until it has been observed to be idle or to
    /// have spare capacity.
    pub(super) fn new(bytes_per_second: u64, traffic: Traffic, now: Instant) -> Self {
        Self {
            bytes_per_second,
            traffic,
            busy_at: now,
            load: None,
            has_headroom: false,
            next: now,
        }
    }

    /// Sets the limit. A new limit does not inherit the wait that the old one imposed.
    pub(super) fn set_limit(&mut self, bytes_per_second: u64, now: Instant) {
        if std::mem::replace(&mut self.bytes_per_second, bytes_per_second) != bytes_per_second {
            self.next = now;
        }
    }

    /// Returns whether a load reading is due.
    pub(super) fn needs_load(&self, now: Instant) -> bool {
        self.load.is_none_or(|(at, _)| now - at >= LOAD_INTERVAL)
    }

    /// Records a load reading. If the load is unknown, the host is assumed to be contended.
    pub(super) fn record_load(&mut self, now: Instant, load: Option<LoadCounters>) {
        self.has_headroom = match (self.load.replace((now, load)), load) {
            // An earlier pass's reading says nothing about the current load.
            (Some((at, Some(before))), Some(load)) if now - at < 10 * LOAD_INTERVAL => {
                load.has_headroom_since(&before, now - at)
            }
            _ => false,
        };
    }

    /// Returns when the next step may start, after a step that read and wrote `bytes`.
    pub(super) fn next_step_at(
        &mut self,
        step: Range<Instant>,
        bytes: u64,
        traffic: Traffic,
    ) -> Instant {
        let before = std::mem::replace(&mut self.traffic, traffic);
        if before != traffic {
            self.busy_at = step.end;
        }
        let is_busy = !self.has_headroom && step.end - self.busy_at < IDLE_AFTER;
        let took = step.end - step.start;
        // The charge is limited, so that compaction keeps a quarter of the time.
        let paced = traffic
            .paced_time
            .saturating_sub(before.paced_time)
            .min(took);
        let by_load = (took + paced) * if is_busy { 2 } else { 0 };
        let nanos = bytes
            .saturating_mul(1_000_000_000)
            .checked_div(self.bytes_per_second);
        let by_limit = Duration::from_nanos(nanos.unwrap_or(0));

        if step.start - self.next >= TIMER_SLACK {
            self.next = step.start;
        }
        self.next += by_limit.max(by_load);
        self.next.max(step.end)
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
                paced_time: Duration::ZERO,
            };
            let end = now + STEP;
            now = pacer.next_step_at(now..end, 1_000, traffic);
            now - end
        };
        (0..100).map(sleep).collect()
    }

    /// Like [`sleeps`], with constant traffic. `idle_percent` returns the idle CPU time during each
    /// step, or `None` if the load is unknown.
    fn sleeps_under_load(
        bytes_per_second: u64,
        idle_percent: impl Fn(u64) -> Option<u64>,
    ) -> Vec<Duration> {
        let (mut now, mut load) = (Instant::now(), LoadCounters::default());
        let mut pacer = Pacer::new(bytes_per_second, Traffic::default(), now);
        let sleep = |step| {
            let (idle, end) = (idle_percent(step), now + STEP);
            load.cpu_ticks += 100;
            load.idle_ticks += idle.unwrap_or(100);
            if pacer.needs_load(end) {
                pacer.record_load(end, idle.map(|_| load));
            }
            let traffic = Traffic {
                applied_bytes: step + 1,
                ..Traffic::default()
            };
            now = pacer.next_step_at(now..end, 1_000, traffic);
            now - end
        };
        (0..100).map(sleep).collect()
    }

    #[test]
    fn clients_slow_down_the_cleaner_only_while_the_host_is_contended() {
        let sleeps = sleeps_under_load(0, |step| {
            Some(if (30..60).contains(&step) { 5 } else { 50 })
        });
        assert_eq!(sleeps[..5], [STEP; 5], "the load is not known yet");
        assert_eq!(sleeps[5..30], [Duration::ZERO; 25]);
        assert_eq!(sleeps[45..60], [STEP; 15]);
        assert_eq!(sleeps[70..], [Duration::ZERO; 30]);
    }

    #[test]
    fn an_unknown_load_counts_as_contention() {
        let sleeps = sleeps_under_load(0, |step| (step < 30).then_some(50));
        assert_eq!(sleeps[40..], [STEP; 60]);
    }

    #[test]
    fn the_configured_limit_also_applies_with_spare_capacity() {
        assert_eq!(sleeps_under_load(20_000, |_| Some(100)), [4 * STEP; 100]);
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
