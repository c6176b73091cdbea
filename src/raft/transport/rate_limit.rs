//! Limits how fast this broker fills new replicas, in bytes a second over all of them: clients must
//! not wait for that.
use std::sync::Arc;
use std::time::Duration;

use ottla_base::sync::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// What may be sent at once after an idle time.
const BURST: Duration = Duration::from_millis(100);

/// Grants bytes at a rate, in the order of asking.
#[derive(Debug)]
pub struct RateLimit {
    turns: Arc<Mutex<Turns>>,
    /// Tells when the rate has changed: tasks that wait for a turn take another one.
    changed: watch::Sender<()>,
}

#[derive(Debug)]
struct Turns {
    /// Bytes a second; none: no limit.
    rate: Option<u64>,
    /// An operator's limit while the broker runs. The lower one counts.
    bound: Option<u64>,
    /// When all bytes granted so far have had their time.
    free: Option<Instant>,
}

impl RateLimit {
    /// A limit in bytes a second; 0: none.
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

    /// Sets an operator's limit, which does not raise the one from the start; none: removes it.
    pub fn bound(&self, bytes_per_second: Option<u64>) {
        {
            let mut turns = self.turns.lock();
            (turns.bound, turns.free) = (bytes_per_second, None);
        }
        self.changed.send_replace(());
    }

    /// Takes a turn, and waits until `bytes` may be sent.
    pub fn take(&self, bytes: usize) -> impl Future<Output = ()> + Send + use<> {
        let (turns, mut changed) = (Arc::clone(&self.turns), self.changed.subscribe());
        let mut turn = turns.lock().next(bytes, Instant::now());
        async move {
            while let Some(at) = turn {
                match timeout_at(at, changed.changed()).await {
                    Ok(Ok(())) => turn = turns.lock().next(bytes, Instant::now()),
                    // Its time has come, or the `Pace` is gone.
                    Err(_) | Ok(Err(_)) => return,
                }
            }
        }
    }
}

impl Turns {
    fn next(&mut self, bytes: usize, now: Instant) -> Option<Instant> {
        // At a rate of 0 it would never end.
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
