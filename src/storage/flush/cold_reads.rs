//! Limits the rate of consumers' reads from disk while they push producers over their latency budget
//! (decision 18).

use tokio::time::Duration;

/// The limit is adjusted at this interval.
const WINDOW: Duration = Duration::from_millis(250);
/// With fewer syncs in a window, there is no live traffic to protect.
const SYNCS_MIN: u32 = 5;
/// The limit is at least this many bytes per second, and [`WRITE_RATE_FACTOR`] times the rate of
/// writes, so that consumers catch up.
const RATE_MIN: u64 = 32 << 20;
const WRITE_RATE_FACTOR: u64 = 4;
/// Syncs are delayed if their mean exceeds the usual one by half, and by at least this much.
const DELAY_MIN: Duration = Duration::from_micros(200);
/// Reads are not scheduled further ahead, however many consumers there are.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// The budget applies to the 99th percentile, so writes may be late for this part of a window.
const LATE_PART: u32 = 100;
/// After `n` windows within the budget, the limit grows by `n` such parts. It thus takes seconds to
/// return to the rate that stalled the disk, and little longer to forget a stall with another cause.
const GROWTH_PART: u64 = 512;
/// A limit ends after this many windows in which consumers used less than half of it.
const UNUSED_WINDOWS_MAX: u32 = 8;

#[derive(Debug, Default)]
pub(crate) struct ColdReads {
    /// How long a write may wait for the disk.
    pub(crate) budget: Duration,
    calm_windows: u64,
    last_sync: Duration,
    unused_windows: u32,
    window: Window,
    /// The mean duration of a sync while reads are near their lowest limit or below it.
    usual_sync: Option<Duration>,
    /// In bytes per second. `None` unless reads have delayed live traffic.
    limit: Option<u64>,
    next_read: Duration,
}

#[derive(Debug, Default)]
struct Window {
    start: Duration,
    syncs: u32,
    sync_time: Duration,
    /// The sum of the syncs' squared seconds.
    sync_squares: f64,
    /// The time during which an arriving write exceeded the budget.
    late: Duration,
    written_bytes: u64,
    read_bytes: u64,
}

impl ColdReads {
    pub(crate) fn synced(&mut self, now: Duration, took: Duration, bytes: u64) {
        self.window.syncs += 1;
        self.window.sync_time += took;
        self.window.sync_squares += took.as_secs_f64().powi(2);
        // A write waits for the rest of the sync in progress, and then for its own.
        let previous = std::mem::replace(&mut self.last_sync, took);
        self.window.late += (previous + took).saturating_sub(self.budget).min(previous);
        self.window.written_bytes += bytes;
        self.adjust(now);
    }

    /// Records a read, and returns how long it should wait.
    pub(crate) fn pause_before(&mut self, now: Duration, bytes: u64) -> Duration {
        self.adjust(now);
        self.window.read_bytes += bytes;
        let Some(limit) = self.limit.filter(|_| bytes > 0) else {
            return Duration::ZERO;
        };
        let start = self.next_read.clamp(now, now + PAUSE_MAX);
        self.next_read = start + Duration::from_micros(bytes.saturating_mul(1_000_000) / limit);
        start - now
    }

    fn adjust(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(self.window.start);
        if elapsed < WINDOW {
            return;
        }
        let window = std::mem::take(&mut self.window);
        self.window.start = now;
        // A few syncs that fill the window are stalled, not rare.
        let is_live =
            window.sync_time >= elapsed / 2 || (window.syncs >= SYNCS_MIN && elapsed < 2 * WINDOW);
        if !is_live {
            self.limit = None;
            return;
        }

        let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        let rate = |bytes: u64| bytes.saturating_mul(1000) / millis;
        let lowest = RATE_MIN.max(rate(window.written_bytes) * WRITE_RATE_FACTOR);
        // Reads are counted when they are scheduled, which can be ahead of the limit.
        let read_rate = rate(window.read_bytes).min(self.limit.unwrap_or(u64::MAX));
        // More writes arrive during a long sync, so each sync is weighted by its duration.
        let mean = window.sync_squares / window.sync_time.as_secs_f64();
        let mean = Duration::try_from_secs_f64(mean).unwrap_or_default();
        let usual = self.usual_sync.get_or_insert(mean);
        // A delay that remains at the lowest limit has another cause.
        if read_rate <= lowest + lowest / 4 || mean < *usual {
            *usual = (*usual * 7 + mean) / 8;
        }

        // So few reads are not the cause, and say nothing about what the disk can take.
        let is_late = window.late > elapsed / LATE_PART && read_rate >= lowest / 2;
        if is_late && mean > *usual + DELAY_MIN.max(*usual / 2) {
            (self.limit, self.calm_windows) = (Some(lowest.max(read_rate / 4 * 3)), 0);
        } else if let Some(limit) = self.limit {
            // An unused limit says nothing about what the disk can take.
            if read_rate < limit / 2 {
                self.unused_windows += 1;
                self.limit
                    .take_if(|_| self.unused_windows >= UNUSED_WINDOWS_MAX);
                return;
            }
            self.calm_windows += 1;
            let growth = (limit / GROWTH_PART).saturating_mul(self.calm_windows);
            self.limit = Some(limit.saturating_add(growth).max(lowest));
        }
        self.unused_windows = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(1);
    const SYNC: Duration = Duration::from_micros(500);
    const STALL: Duration = Duration::from_millis(30);

    fn policy() -> ColdReads {
        ColdReads {
            budget: Duration::from_millis(20),
            ..ColdReads::default()
        }
    }

    /// Returns the MiB per second of a consumer that could read 1,000, after it has run for 20 s.
    /// `sync` gets the MiB of the last 100 ms, and returns the duration and bytes of a sync, if any.
    fn drain(sync: impl Fn(usize) -> Option<(Duration, u64)>) -> usize {
        let (mut policy, mut reads) = (policy(), Vec::new());
        let since = |reads: &[Duration], time| reads.len() - reads.partition_point(|at| *at < time);
        for now in (100..35_000).map(|step| STEP * step) {
            if let Some((took, bytes)) = sync(since(&reads, now - STEP * 100)) {
                policy.synced(now, took, bytes);
            }
            if now > reads.last().copied().unwrap_or(STEP * 5_000) {
                reads.push(now + policy.pause_before(now, 1 << 20));
            }
        }
        since(&reads, STEP * 25_000) / 10
    }

    #[test]
    fn reads_that_delay_no_sync_are_not_limited() {
        assert_eq!(drain(|_| None), 1000);
        assert_eq!(drain(|_| Some((SYNC, 1000))), 1000);
    }

    #[test]
    fn reads_that_delay_syncs_within_the_budget_are_not_limited() {
        let rate = drain(|recent| Some((if recent > 20 { SYNC * 10 } else { SYNC }, 1000)));
        assert_eq!(rate, 1000);
    }

    #[test]
    fn reads_stay_below_the_rate_at_which_syncs_stall() {
        let rate = drain(|recent| Some((if recent > 20 { STALL } else { SYNC }, 1000)));
        assert!((100..200).contains(&rate), "{rate}");
    }

    #[test]
    fn consumers_outpace_producers_even_if_syncs_stall() {
        let rate = drain(|recent| Some((SYNC * u32::try_from(1 + recent).ok()?, 105_000)));
        assert!(rate >= 400, "{rate}");
    }

    #[test]
    fn a_rare_stall_among_fast_syncs_limits_reads() {
        let syncs = std::cell::Cell::new(0_u32);
        let rate = drain(|recent| {
            let is_stalled = syncs.replace(syncs.get() + 1).is_multiple_of(200) && recent > 20;
            Some((if is_stalled { STALL } else { SYNC }, 1000))
        });
        assert!(rate < 250, "{rate}");
    }

    #[test]
    fn a_delay_that_fewer_reads_do_not_cure_becomes_the_usual_one() {
        let rate = drain(|recent| Some((if recent > 0 { STALL } else { SYNC }, 1000)));
        assert_eq!(rate, 1000);
    }

    #[test]
    fn stalls_before_the_first_read_do_not_limit_a_backlog() {
        let mut policy = policy();
        (0..=250).for_each(|step| policy.synced(STEP * step, SYNC, 1000));
        (251..=500).for_each(|step| policy.synced(STEP * step, STALL, 1000));
        assert_eq!(policy.limit, None);
    }

    #[test]
    fn stalls_that_delay_under_a_percent_of_the_writes_do_not_limit_reads() {
        let syncs = std::cell::Cell::new(0_u32);
        let rate = drain(|_| {
            let is_stalled = syncs.replace(syncs.get() + 1) % 500 == 499;
            Some((if is_stalled { STEP * 21 } else { SYNC }, 1000))
        });
        assert_eq!(rate, 1000);
    }

    #[test]
    fn the_first_read_does_not_wait_and_no_read_waits_long() {
        let mut policy = policy();
        (0..=250).for_each(|step| policy.synced(STEP * step, SYNC, 1000));
        policy.pause_before(WINDOW, 8 << 20);
        (251..=500).for_each(|step| policy.synced(STEP * step, STALL, 1000));
        let pauses = [(); 100].map(|()| policy.pause_before(WINDOW * 2, 1 << 20));
        assert_eq!((pauses[0], pauses[99]), (Duration::ZERO, PAUSE_MAX));
    }
}
