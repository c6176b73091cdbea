//! Keyed token buckets for rate limiting. Buckets that have refilled completely are pruned, so only
//! recently used buckets take memory.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::time::Duration;

use ottla_base::sync::Mutex;
use tokio::time::Instant;

/// The maximum throttle time that a client can accumulate, so that a misconfigured quota does not
/// block the client for days.
const THROTTLE_TIME_MAX: Duration = Duration::from_secs(300);
/// The minimum number of buckets that triggers pruning. Full buckets are pruned whenever the count
/// has doubled since the last pruning.
const PRUNE_THRESHOLD: usize = 1024;

/// A handle to one token bucket.
#[derive(Clone, Copy, Debug)]
pub struct Bucket {
    /// A keyed hash of the bucket's key. The key itself is not stored, because clients choose their
    /// names, which may be long.
    key: u64,
    per_second: f64,
    burst: Duration,
}

impl Bucket {
    /// Returns the refill rate in tokens per second.
    #[must_use]
    pub const fn per_second(&self) -> f64 {
        self.per_second
    }
}

/// A set of token buckets.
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
    /// Returns the bucket for `key`, with a capacity of `burst` times the rate. A different rate
    /// selects a different bucket.
    #[must_use]
    pub fn of(&self, key: impl Hash, per_second: f64, burst: Duration) -> Bucket {
        Bucket {
            key: self.hasher.hash_one((key, per_second.to_bits())),
            per_second,
            burst,
        }
    }

    /// Takes `amount` tokens, letting the balance go negative. Returns the time until the balance
    /// is back to zero.
    pub fn take(&self, bucket: Bucket, amount: f64, now: Instant) -> Duration {
        let cost = Duration::try_from_secs_f64(amount / bucket.per_second)
            .unwrap_or(THROTTLE_TIME_MAX)
            .min(THROTTLE_TIME_MAX);
        let mut state = self.state.lock();
        let missing = state
            .full_at
            .get(&bucket.key)
            .map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
        let missing = (missing + cost).min(THROTTLE_TIME_MAX + bucket.burst);
        if !cost.is_zero() {
            state.full_at.insert(bucket.key, now + missing);
        }
        if state.full_at.len() > PRUNE_THRESHOLD.max(2 * state.after_pruning) {
            state.full_at.retain(|_, at| *at > now);
            state.after_pruning = state.full_at.len();
        }
        missing.saturating_sub(bucket.burst)
    }

    /// Returns the time until the bucket's balance is no longer negative.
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
    fn usage_above_the_burst_is_throttled_and_idle_time_earns_no_extra_credit() {
        let (buckets, now) = (Buckets::default(), Instant::now());
        let bucket = buckets.of("ann", 100.0, SECOND);
        assert_eq!(buckets.take(bucket, 100.0, now), Duration::ZERO);
        assert_eq!(buckets.take(bucket, 200.0, now), 2 * SECOND);
        assert_eq!(buckets.debt(bucket, now + SECOND), SECOND);
        assert_eq!(
            buckets.debt(buckets.of("bob", 100.0, SECOND), now),
            Duration::ZERO
        );
        assert_eq!(
            buckets.debt(buckets.of("ann", 101.0, SECOND), now),
            Duration::ZERO,
            "a new rate gets a new bucket"
        );
        assert_eq!(buckets.take(bucket, 200.0, now + 100 * SECOND), SECOND);
        assert!(
            buckets.take(buckets.of("slow", f64::MIN_POSITIVE, SECOND), 1e9, now)
                <= THROTTLE_TIME_MAX
        );
    }

    #[test]
    fn idle_buckets_are_pruned_to_bound_memory() {
        let (buckets, now) = (Buckets::default(), Instant::now());
        for number in 0..100_000 {
            buckets.take(
                buckets.of(number, 1.0, SECOND),
                1.0,
                now + number * SECOND / 100,
            );
        }
        assert!(buckets.state.lock().full_at.len() <= PRUNE_THRESHOLD);
    }
}
