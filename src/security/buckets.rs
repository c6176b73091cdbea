//! Token buckets by key. A bucket that is full again is forgotten, so there are only as many as were used lately.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::time::Duration;

use tokio::time::Instant;

use crate::sync::Mutex;

/// No client owes more time than this, so that a mistaken quota does not shut it out for days.
const DEBT_MAX: Duration = Duration::from_secs(300);
/// Full buckets are looked for when there are twice as many as after the last look, and at least so many.
const PRUNE_FROM: usize = 1024;

/// One bucket.
#[derive(Clone, Copy, Debug)]
pub struct Bucket {
    /// A keyed hash: clients choose their names, which may be long.
    key: u64,
    per_second: f64,
    burst: Duration,
}

impl Bucket {
    /// What it gives each second.
    #[must_use]
    pub const fn per_second(&self) -> f64 {
        self.per_second
    }
}

/// All buckets.
#[derive(Debug, Default)]
pub struct Buckets {
    hasher: RandomState,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    full_at: HashMap<u64, Instant>,
    after_pruning: usize,
}

impl Buckets {
    /// The bucket of a key, which holds what it gives in the time `burst`. With another rate it is a new one.
    #[must_use]
    pub fn of(&self, key: impl Hash, per_second: f64, burst: Duration) -> Bucket {
        Bucket { key: self.hasher.hash_one((key, per_second.to_bits())), per_second, burst }
    }

    /// Takes `amount`, even if it is not there. Returns how long it takes until the bucket owes nothing.
    pub fn take(&self, bucket: Bucket, amount: f64, now: Instant) -> Duration {
        let cost = Duration::try_from_secs_f64(amount / bucket.per_second).unwrap_or(DEBT_MAX).min(DEBT_MAX);
        let mut state = self.state.lock();
        let missing = state.full_at.get(&bucket.key).map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
        let missing = (missing + cost).min(DEBT_MAX + bucket.burst);
        if !cost.is_zero() {
            state.full_at.insert(bucket.key, now + missing);
        }
        if state.full_at.len() > PRUNE_FROM.max(2 * state.after_pruning) {
            state.full_at.retain(|_, at| *at > now);
            state.after_pruning = state.full_at.len();
        }
        missing.saturating_sub(bucket.burst)
    }

    /// How long it takes until the bucket owes nothing.
    #[must_use]
    pub fn debt(&self, bucket: Bucket, now: Instant) -> Duration {
        self.take(bucket, 0.0, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn what_exceeds_the_burst_is_owed_and_idle_time_is_not_saved_up() {
        let (buckets, now) = (Buckets::default(), Instant::now());
        let bucket = buckets.of("ann", 100.0, SECOND);
        assert_eq!(buckets.take(bucket, 100.0, now), Duration::ZERO);
        assert_eq!(buckets.take(bucket, 200.0, now), 2 * SECOND);
        assert_eq!(buckets.debt(bucket, now + SECOND), SECOND);
        assert_eq!(buckets.debt(buckets.of("bob", 100.0, SECOND), now), Duration::ZERO);
        assert_eq!(buckets.debt(buckets.of("ann", 101.0, SECOND), now), Duration::ZERO, "a new quota begins anew");
        assert_eq!(buckets.take(bucket, 200.0, now + 100 * SECOND), SECOND);
        assert!(buckets.take(buckets.of("slow", f64::MIN_POSITIVE, SECOND), 1e9, now) <= DEBT_MAX);
    }

    #[test]
    fn names_that_are_used_once_take_no_memory_for_good() {
        let (buckets, now) = (Buckets::default(), Instant::now());
        for number in 0..100_000 {
            buckets.take(buckets.of(number, 1.0, SECOND), 1.0, now + number * SECOND / 100);
        }
        assert!(buckets.state.lock().full_at.len() <= PRUNE_FROM);
    }
}
