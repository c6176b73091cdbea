//! Limits the rate of consumers' reads from disk while they delay syncs (decision 18).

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

#[derive(Debug, Default)]
pub(crate) struct ColdReads {
    window: Window,
    /// The mean duration of a sync while reads are near their lowest limit or below it.
    usual_sync: Option<Duration>,
    /// In bytes per second. `None` without live traffic.
    limit: Option<u64>,
    next_read: Duration,
}

#[derive(Debug, Default)]
struct Window {
    start: Duration,
    syncs: u32,
    sync_time: Duration,
    written_bytes: u64,
    read_bytes: u64,
}

impl ColdReads {
    pub(crate) fn synced(&mut self, now: Duration, took: Duration, bytes: u64) {
        self.window.syncs += 1;
        self.window.sync_time += took;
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
        let (read_rate, mean) = (rate(window.read_bytes), window.sync_time / window.syncs);
        let usual = self.usual_sync.get_or_insert(mean);
        // A delay that remains at the lowest limit has another cause.
        if read_rate <= lowest + lowest / 4 || mean < *usual {
            *usual = (*usual * 7 + mean) / 8;
        }

        let limit = match self.limit {
            _ if mean > *usual + DELAY_MIN.max(*usual / 2) => read_rate / 2,
            // An unused limit says nothing about what the disk can take.
            Some(limit) => (limit + limit / 8).min(read_rate * 2),
            None => read_rate,
        };
        self.limit = Some(limit.max(lowest));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(1);
    const SYNC: Duration = Duration::from_micros(500);

    /// Returns the MiB per second of a consumer that could read 1,000, after it has run for 20 s.
    /// `sync` gets the MiB of the last 100 ms, and returns the duration and bytes of a sync, if any.
    fn drain(sync: impl Fn(usize) -> Option<(Duration, u64)>) -> usize {
        let (mut policy, mut reads) = (ColdReads::default(), Vec::new());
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
    fn reads_stay_below_the_rate_at_which_syncs_stall() {
        let rate = drain(|recent| Some((if recent > 20 { SYNC * 10 } else { SYNC }, 1000)));
        assert!((100..200).contains(&rate), "{rate}");
    }

    #[test]
    fn consumers_outpace_producers_even_if_syncs_stall() {
        let rate = drain(|recent| Some((SYNC * u32::try_from(1 + recent).ok()?, 105_000)));
        assert!(rate >= 400, "{rate}");
    }

    #[test]
    fn a_delay_that_fewer_reads_do_not_cure_becomes_the_usual_one() {
        let rate = drain(|recent| Some((if recent > 0 { SYNC * 10 } else { SYNC }, 1000)));
        assert_eq!(rate, 1000);
    }

    #[test]
    fn the_first_read_does_not_wait_and_no_read_waits_long() {
        let mut policy = ColdReads::default();
        (0..=250).for_each(|step| policy.synced(STEP * step, SYNC, 1000));
        let pauses = [(); 100].map(|()| policy.pause_before(WINDOW, 1 << 20));
        assert_eq!((pauses[0], pauses[99]), (Duration::ZERO, PAUSE_MAX));
    }
}
