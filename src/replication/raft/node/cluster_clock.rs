//! The time on which most brokers agree (decision 45).
//!
//! Each wall clock is tracked as its offset from this broker's monotonic clock, so a step shows as a
//! change of that offset.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use ottla_base::clock::Clock;
use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{BrokerId, Timestamp};
use ottla_base::sync::Mutex;
use tokio::time::Instant;

/// Clocks that differ by more than this disagree, and a larger change is a step.
const TOLERANCE_MS: u64 = 60_000;
/// How long a step must last before data expires by it.
const STEP_HOLD_MS: i64 = 24 * 3_600_000;
/// How long the clock of a peer that no longer responds still counts.
const READING_KEPT_MS: i64 = 600_000;
const REFRESH_INTERVAL_MS: i64 = 1_000;
const NO_MEDIAN: i64 = i64::MIN;

/// One wall clock. All times are monotonic.
#[derive(Clone, Copy, Debug)]
struct Reading {
    at: i64,
    offset: i64,
    /// The offset before a step that has not lasted long enough, and when it was last seen.
    steady: (i64, i64),
    /// The lowest offset of the last day, and when it was last seen. Data may have been stamped with it.
    earliest: (i64, i64),
}

impl Reading {
    const fn new(offset: i64, at: i64) -> Self {
        Self {
            at,
            offset,
            steady: (offset, at),
            earliest: (offset, at),
        }
    }

    /// Returns whether the clock has stepped since the last reading.
    fn update(&mut self, offset: i64, at: i64) -> bool {
        let (steady, seen_at) = self.steady;
        if !disagree(offset, steady) || at - seen_at >= STEP_HOLD_MS {
            self.steady = (offset, at);
        }
        let (earliest, seen_at) = self.earliest;
        if offset < earliest || !disagree(offset, earliest) || at - seen_at >= STEP_HOLD_MS {
            self.earliest = (offset, at);
        }
        self.at = at;
        disagree(std::mem::replace(&mut self.offset, offset), offset)
    }

    fn expiry_offset(&self) -> i64 {
        self.offset.min(self.earliest.0)
    }
}

const fn disagree(one: i64, other: i64) -> bool {
    one.abs_diff(other) > TOLERANCE_MS
}

#[derive(Debug)]
struct Readings {
    own: Reading,
    peers: BTreeMap<BrokerId, Reading>,
    has_peers: bool,
    refreshed_at: i64,
    /// The offset that a majority had reached when a peer's clock was last known.
    majority: Option<i64>,
}

impl Readings {
    /// Returns the highest offset that a majority of the clocks has reached.
    fn lower_median(&self, offset_of: impl Fn(&Reading) -> i64) -> i64 {
        let all = self.peers.values().chain([&self.own]);
        let mut offsets: Vec<i64> = all.map(offset_of).collect();
        let middle = (offsets.len() - 1) / 2;
        *offsets.select_nth_unstable(middle).1
    }

    /// Returns the median offset, if there are enough clocks to outvote one.
    fn refresh(&mut self, at: i64) -> Option<i64> {
        self.refreshed_at = at;
        self.peers.retain(|_, it| at - it.at < READING_KEPT_MS);
        if !self.peers.is_empty() {
            self.majority = Some(self.lower_median(Reading::expiry_offset));
        }
        if self.peers.len() > 1 {
            return Some(self.lower_median(|it| it.offset));
        }
        // Between two clocks, what this one showed before its step decides.
        let peer = self.peers.values().next()?.offset;
        (!disagree(peer, self.own.steady.0)).then_some(peer)
    }
}

/// A broker's wall clock, checked against its monotonic clock and its peers' wall clocks.
pub struct ClusterClock {
    own: Arc<dyn Clock>,
    born: Instant,
    flaws: Flaws,
    /// Lets [`Clock::now`] go without the lock.
    median: AtomicI64,
    readings: Mutex<Readings>,
}

impl ClusterClock {
    /// Wraps the machine's clock.
    pub fn new(own: Arc<dyn Clock>, flaws: Flaws) -> Arc<Self> {
        let readings = Readings {
            own: Reading::new(own.now().0, 0),
            peers: BTreeMap::new(),
            has_peers: false,
            refreshed_at: 0,
            majority: None,
        };
        Arc::new(Self {
            own,
            born: Instant::now(),
            flaws,
            median: AtomicI64::new(NO_MEDIAN),
            readings: Mutex::new(readings),
        })
    }

    fn monotonic(&self) -> i64 {
        self.born.elapsed().as_millis().try_into().unwrap_or(0)
    }

    /// Returns the time of the machine's clock.
    pub(crate) fn own_time(&self) -> Timestamp {
        self.own.now()
    }

    /// Reads the machine's clock. Must be called about once a second, or more often.
    pub(crate) fn tick(&self, has_peers: bool) {
        let (at, wall) = (self.monotonic(), self.own.now().0);
        let mut readings = self.readings.lock();
        readings.has_peers = has_peers;
        let has_stepped = readings.own.update(wall.saturating_sub(at), at);
        if has_stepped || at - readings.refreshed_at >= REFRESH_INTERVAL_MS {
            self.refresh(&mut readings, at);
        }
    }

    /// Records the time that a peer has just reported.
    pub(crate) fn observe(&self, peer: BrokerId, time: Timestamp) {
        let at = self.monotonic();
        let offset = time.0.saturating_sub(at).max(NO_MEDIAN + 1);
        let mut readings = self.readings.lock();
        let known = readings.peers.get_mut(&peer);
        if known.is_none_or(|it| it.update(offset, at)) {
            let first = Reading::new(offset, at);
            readings.peers.entry(peer).or_insert(first);
            self.refresh(&mut readings, at);
        }
    }

    fn refresh(&self, readings: &mut Readings, at: i64) {
        let median = readings.refresh(at).unwrap_or(NO_MEDIAN);
        self.median.store(median, Ordering::Relaxed);
    }

    /// Returns by how many milliseconds the machine's clock is ahead of the other brokers', if they
    /// disagree. Of two brokers, both report that.
    pub fn skew_ms(&self) -> Option<i64> {
        let own = self.own.now().0.saturating_sub(self.monotonic());
        let others = match self.median.load(Ordering::Relaxed) {
            NO_MEDIAN => self.readings.lock().peers.values().next()?.offset,
            median => median,
        };
        disagree(own, others).then(|| own.saturating_sub(others))
    }

    /// Returns by how many milliseconds the time of day has stepped back within the last day, if it has.
    pub fn step_back_ms(&self) -> Option<i64> {
        let steady = self.readings.lock().own.steady.0;
        let (before, now) = (steady.saturating_add(self.monotonic()), self.now().0);
        (before > now && disagree(before, now)).then(|| before.saturating_sub(now))
    }

    /// Returns whether data may expire by the time of day.
    pub fn is_trusted(&self) -> bool {
        !disagree(self.now().0, self.expiry_time().0)
    }

    /// Returns by how many milliseconds expiry lags the time of day, if it does.
    pub fn expiry_lag_ms(&self) -> Option<i64> {
        let (expiry, now) = (self.expiry_time().0, self.now().0);
        (expiry > 0 && disagree(now, expiry)).then(|| now.saturating_sub(expiry))
    }
}

impl Clock for ClusterClock {
    fn now(&self) -> Timestamp {
        let (own, median) = (self.own.now(), self.median.load(Ordering::Relaxed));
        if median == NO_MEDIAN || self.flaws.has(Flaw::OwnClockExpires) {
            return own;
        }
        let agreed = median.saturating_add(self.monotonic());
        Timestamp(if disagree(own.0, agreed) {
            agreed
        } else {
            own.0
        })
    }

    fn expiry_time(&self) -> Timestamp {
        let now = self.now();
        if self.flaws.has(Flaw::OwnClockExpires) {
            return now;
        }
        let offset = {
            let readings = self.readings.lock();
            match readings.has_peers {
                true => readings.majority,
                false => Some(readings.own.expiry_offset()),
            }
        };
        let reached = offset.map_or(0, |it| it.saturating_add(self.monotonic()));
        Timestamp(reached.clamp(0, now.0.max(0)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const START: i64 = 1_800_000_000_000;
    const DAY: i64 = 86_400_000;

    struct SteppedClock(Instant, AtomicI64);

    impl SteppedClock {
        fn true_time(&self) -> i64 {
            START + i64::try_from(self.0.elapsed().as_millis()).unwrap()
        }
    }

    impl Clock for SteppedClock {
        fn now(&self) -> Timestamp {
            Timestamp(self.true_time() + self.1.load(Ordering::Relaxed))
        }
    }

    /// Returns a clock whose peers are ahead by `peers`, and the machine's clock behind it.
    fn clocks(ahead: i64, peers: &[i64]) -> (Arc<ClusterClock>, Arc<SteppedClock>) {
        let own = Arc::new(SteppedClock(Instant::now(), AtomicI64::new(ahead)));
        let clock = ClusterClock::new(Arc::clone(&own) as _, Flaws::NONE);
        clock.tick(!peers.is_empty());
        for (peer, ahead) in (2..).zip(peers) {
            clock.observe(BrokerId(peer), Timestamp(START + ahead));
        }
        (clock, own)
    }

    #[tokio::test(start_paused = true)]
    async fn one_wrong_clock_of_three_changes_neither_the_time_nor_expiry() {
        for wrong in [8 * DAY, -8 * DAY] {
            for (own, peers) in [(wrong, [0, 0]), (0, [wrong, 0]), (0, [0, wrong])] {
                let (clock, _) = clocks(own, &peers);
                assert_eq!([clock.now().0, clock.expiry_time().0], [START; 2]);
                assert_eq!(clock.skew_ms(), (own != 0).then_some(own));
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_has_no_effect_even_before_it_is_noticed() {
        let (clock, own) = clocks(0, &[0, 0]);
        own.1.store(8 * DAY, Ordering::Relaxed);
        assert_eq!([clock.now().0, clock.expiry_time().0], [START; 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn of_two_clocks_the_earlier_expires_data_and_without_a_second_none_does() {
        let (clock, _) = clocks(DAY, &[0]);
        assert_eq!((clock.expiry_time().0, clock.skew_ms()), (START, Some(DAY)));

        let (clock, _) = clocks(DAY, &[]);
        clock.tick(true);
        assert_eq!(clock.expiry_time().0, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_broker_expires_by_a_step_only_after_a_day() {
        let (clock, own) = clocks(0, &[]);
        own.1.store(8 * DAY, Ordering::Relaxed);
        for _ in 0..23 {
            tokio::time::advance(Duration::from_secs(3_600)).await;
            clock.tick(false);
            assert_eq!(clock.expiry_time().0, own.true_time());
            assert_eq!(clock.expiry_lag_ms(), Some(8 * DAY));
        }
        tokio::time::advance(Duration::from_secs(3_600)).await;
        clock.tick(false);
        assert_eq!(clock.expiry_time(), own.now());
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_stamped_after_a_step_back_does_not_expire_with_the_correction() {
        let (clock, own) = clocks(0, &[]);
        for (ahead, step_back) in [(-8 * DAY, Some(8 * DAY)), (0, None)] {
            own.1.store(ahead, Ordering::Relaxed);
            clock.tick(false);
            assert_eq!(clock.expiry_time().0, START - 8 * DAY);
            assert_eq!(clock.step_back_ms(), step_back);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn of_two_clocks_the_one_that_has_stepped_is_outvoted() {
        let (clock, own) = clocks(0, &[0]);
        own.1.store(-8 * DAY, Ordering::Relaxed);
        clock.tick(true);
        assert_eq!((clock.now().0, clock.skew_ms()), (START, Some(-8 * DAY)));

        let (clock, _) = clocks(0, &[0]);
        clock.observe(BrokerId(2), Timestamp(START - 8 * DAY));
        assert_eq!(clock.now().0, START);
    }
}
