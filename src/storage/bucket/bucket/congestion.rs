//! Limits concurrent downloads after a timeout. On a slow link, they would all time out each time.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::Instant;

const CONGESTED_DOWNLOADS: usize = 4;
/// Smaller downloads do not fill a link.
const LIMITED_BYTES_MIN: u64 = 64 << 10;
/// The limit ends once a download takes less than this fraction of its timeout.
const SPARE_FACTOR: u32 = 32;

pub(super) struct Congestion {
    permits: Semaphore,
    /// Downloads of at least this size need a permit.
    limited_from: AtomicU64,
}

impl Congestion {
    pub(super) fn new() -> Self {
        Self {
            permits: Semaphore::new(CONGESTED_DOWNLOADS),
            limited_from: AtomicU64::new(u64::MAX),
        }
    }

    /// Makes one attempt at a download, whose timeout starts after any wait for a permit.
    pub(super) async fn download<T, E, F>(
        &self,
        bytes: u64,
        timeout: Duration,
        attempt: impl FnOnce() -> F,
    ) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let permit = match bytes >= self.limited_from.load(Relaxed) {
            true => self.permits.acquire().await.ok(),
            false => None,
        };
        let started = Instant::now();
        let outcome = attempt().await;
        if started.elapsed() >= timeout {
            self.limited_from
                .fetch_min(LIMITED_BYTES_MIN.max(bytes / 2), Relaxed);
        } else if permit.is_some() && outcome.is_ok() && started.elapsed() < timeout / SPARE_FACTOR
        {
            self.limited_from.store(u64::MAX, Relaxed);
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::{sleep, timeout};

    use super::*;

    const CHUNK_BYTES: u64 = 4 << 20;
    const TIMEOUT: Duration = Duration::from_secs(36);

    /// Runs 32 downloads that share a link equally, and returns how many succeed.
    async fn successes(congestion: &Congestion, bytes_per_second: u64) -> usize {
        let link = tokio::sync::Mutex::new(());
        let transfer = || async {
            for _ in 0..16 {
                let _turn = link.lock().await;
                sleep(Duration::from_millis(
                    CHUNK_BYTES / 16 * 1000 / bytes_per_second,
                ))
                .await;
            }
        };
        let attempt = || timeout(TIMEOUT, transfer());
        let outcomes =
            join_all((0..32).map(|_| congestion.download(CHUNK_BYTES, TIMEOUT, attempt))).await;
        outcomes.iter().flatten().count()
    }

    #[tokio::test(start_paused = true)]
    async fn downloads_take_turns_only_while_the_link_is_slow() {
        let congestion = Congestion::new();
        for expected in [0, 32, 32] {
            assert_eq!(successes(&congestion, 1 << 20).await, expected);
        }
        assert_eq!(successes(&congestion, 100 << 20).await, 32);
        assert_eq!(congestion.limited_from.load(Relaxed), u64::MAX);
    }
}
