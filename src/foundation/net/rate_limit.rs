//! Limits the rate of bulk transfers, so that they do not delay clients.

use std::sync::Arc;
use std::time::Duration;

use ottla_base::sync::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// The burst allowance: this much time's worth of bytes may be sent at once after an idle period.
const BURST: Duration = Duration::from_millis(100);

/// A rate limiter that grants bytes in FIFO order.
#[derive(Debug)]
pub struct RateLimit {
    turns: Arc<Mutex<Turns>>,
    /// Signals a rate change, so that waiting tasks reschedule themselves.
    changed: watch::Sender<()>,
}

#[derive(Debug)]
struct Turns {
    /// The limit configured at startup, in bytes per second. `None` means unlimited.
    rate: Option<u64>,
    /// The limit that an operator set at runtime. The lower of the two limits applies.
    bound: Option<u64>,
    /// The time by which all bytes granted so far will have been sent at the limited rate.
    free: Option<Instant>,
}

impl RateLimit {
    /// Creates a rate limiter. A rate of 0 means unlimited.
    #[must_use]
    pub fn new(bytes_per_second: u64) -> Self {
        let rate = Some(bytes_per_second).filter(|rate| *rate > 0);
        let turns = Turns {
            rate,
            bound: None,
            free: None,
        };
        Self {
            turns: Arc::new(Mutex::new(turns)),
            changed: watch::Sender::new(()),
        }
    }

    /// Sets the operator's limit, or removes it if `None`. It cannot raise the startup limit.
    pub fn bound(&self, bytes_per_second: Option<u64>) {
        {
            let mut turns = self.turns.lock();
            // Starting afresh would allow a burst.
            if turns.bound == bytes_per_second {
                return;
            }
            (turns.bound, turns.free) = (bytes_per_second, None);
        }
        self.changed.send_replace(());
    }

    /// Returns whether the operator's limit is set.
    #[must_use]
    pub fn is_bounded(&self) -> bool {
        self.turns.lock().bound.is_some()
    }

    /// Reserves `bytes` immediately, and returns a future that waits until they may be sent.
    pub fn take(&self, bytes: usize) -> impl Future<Output = ()> + Send + use<> {
        let (turns, mut changed) = (Arc::clone(&self.turns), self.changed.subscribe());
        let mut turn = turns.lock().next(bytes, Instant::now());
        async move {
            while let Some(at) = turn {
                match timeout_at(at, changed.changed()).await {
                    Ok(Ok(())) => turn = turns.lock().next(bytes, Instant::now()),
                    // The wait is over, or the `RateLimit` was dropped.
                    Err(_) | Ok(Err(_)) => return,
                }
            }
        }
    }
}

impl Turns {
    fn next(&mut self, bytes: usize, now: Instant) -> Option<Instant> {
        // Use a rate of at least 1, because a rate of 0 would wait forever.
        let rate = self.rate.into_iter().chain(self.bound).min()?.max(1);
        let from = self.free.map_or(now, |free| free.max(now));
        let bytes = u64::try_from(bytes).expect("a length fits");
        let nanos = u128::from(bytes) * 1_000_000_000 / u128::from(rate);
        self.free = Some(from + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)));
        from.checked_sub(BURST).filter(|turn| *turn > now)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn wait(pace: &RateLimit, bytes: usize, at: Instant) -> Duration {
        pace.turns
            .lock()
            .next(bytes, at)
            .map_or(Duration::ZERO, |turn| turn - at)
    }

    #[test]
    fn bytes_go_at_their_rate_and_a_rest_is_not_made_up_for() {
        let (pace, now) = (RateLimit::new(1_000_000), Instant::now());
        assert_eq!(wait(&pace, 100_000, now), Duration::ZERO);
        assert_eq!(
            wait(&pace, 900_000, now),
            Duration::ZERO,
            "a little may go at once"
        );
        assert_eq!(wait(&pace, 1, now), Duration::from_millis(900));
        let later = now + Duration::from_secs(60);
        assert_eq!(wait(&pace, 2_000_000, later), Duration::ZERO);
        assert_eq!(wait(&pace, 1, later), Duration::from_millis(1_900));
    }

    #[test]
    fn without_a_rate_no_sender_waits() {
        let (pace, now) = (RateLimit::new(0), Instant::now());
        assert!((0..10).all(|_| wait(&pace, 1 << 30, now).is_zero()));
    }

    #[tokio::test(start_paused = true)]
    async fn the_lower_of_both_rates_holds_and_who_waits_hears_of_a_new_one() {
        let (pace, now) = (RateLimit::new(1_000_000), Instant::now());
        pace.bound(Some(5_000_000));
        assert_eq!(
            (wait(&pace, 1_000_000, now), wait(&pace, 1, now)),
            (Duration::ZERO, Duration::from_millis(900))
        );
        pace.bound(Some(1_000));
        assert_eq!(
            (wait(&pace, 1_000, now), wait(&pace, 1, now)),
            (Duration::ZERO, Duration::from_millis(900))
        );
        pace.take(1_000_000).await;
        let mut slow = Box::pin(pace.take(1));
        assert_eq!(
            slow.as_mut().now_or_never(),
            None,
            "a thousand seconds away"
        );
        pace.bound(None);
        assert_eq!(slow.now_or_never(), Some(()), "not any more");
    }
}
