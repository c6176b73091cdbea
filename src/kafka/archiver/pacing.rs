//! Fits the size, concurrency and rate of a broker's uploads to its link.

use std::num::NonZero;
use std::time::Duration;

use ottla_base::sync::Mutex;
use ottla_bucket::request_timeout;
use ottla_net::rate_limit::RateLimit;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::settings::Settings;

/// Each running upload holds its object in memory.
const CONCURRENT_UPLOADS: u32 = 4;
/// How often the size can be halved.
const HALVINGS_MAX: u32 = 7;
/// Under a rate limit, an object takes at most this long, which bounds the bursts.
const BURST_SECONDS: u64 = 4;

pub(crate) struct Pacing {
    uploads: Semaphore,
    halvings: Mutex<u32>,
    /// The configured limit, which an operator can lower at runtime.
    pub(crate) rate: RateLimit,
}

impl Pacing {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            uploads: Semaphore::new(CONCURRENT_UPLOADS as usize),
            halvings: Mutex::default(),
            rate: RateLimit::new(settings.upload_rate.map_or(0, NonZero::get)),
        }
    }

    /// Waits until another upload may start.
    pub(crate) async fn admit(&self) -> SemaphorePermit<'_> {
        let permits = CONCURRENT_UPLOADS.min(1 << *self.halvings.lock());
        self.uploads
            .acquire_many(permits)
            .await
            .expect("the semaphore is never closed")
    }

    /// Returns the size of the next object.
    pub(crate) fn object_bytes(&self, settings: &Settings) -> u64 {
        let burst = settings
            .upload_rate
            .map_or(u64::MAX, |it| it.get().saturating_mul(BURST_SECONDS));
        (settings.object_bytes.min(burst) >> *self.halvings.lock()).max(1)
    }

    /// Waits until the rate limit allows an upload of this size.
    pub(crate) async fn throttle(&self, bytes: u64) {
        self.rate.take(bytes.try_into().unwrap_or(usize::MAX)).await;
    }

    /// Halves the size and the concurrency after a timeout, and doubles them if a full object has
    /// shown that there is capacity for both.
    pub(crate) fn record(&self, settings: &Settings, bytes: u64, took: Duration, succeeded: bool) {
        let (timeout, is_full) = (request_timeout(bytes), bytes >= self.object_bytes(settings));
        let mut halvings = self.halvings.lock();
        if !succeeded && took >= request_timeout(0) {
            *halvings = HALVINGS_MAX.min(*halvings + 1);
        } else if succeeded && took < timeout / if is_full { 8 } else { 64 } {
            *halvings = halvings.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    const SETTINGS: Settings = Settings {
        object_bytes: 32 << 20,
        ..Settings::FOR_TESTS
    };

    #[tokio::test(start_paused = true)]
    async fn uploads_shrink_until_they_fit_through_a_slow_link_and_grow_again() {
        let pacing = Pacing::new(&SETTINGS);
        let upload = |bytes_per_second: u64| {
            let bytes = pacing.object_bytes(&SETTINGS);
            let (needs, timeout) = (
                Duration::from_secs(bytes / bytes_per_second),
                request_timeout(bytes),
            );
            pacing.record(&SETTINGS, bytes, needs.min(timeout), needs < timeout);
            needs < timeout
        };
        assert_eq!((0..20).filter(|_| !upload(64 << 10)).count(), 5);
        let permit = pacing.admit().await;
        assert_eq!(pacing.uploads.available_permits(), 0);
        drop(permit);
        assert!((0..5).all(|_| upload(100 << 20)));
        assert_eq!(pacing.object_bytes(&SETTINGS), SETTINGS.object_bytes);
    }

    #[tokio::test(start_paused = true)]
    async fn a_rate_limit_spaces_out_smaller_objects() {
        let settings = Settings {
            upload_rate: NonZero::new(1 << 20),
            ..SETTINGS
        };
        let (pacing, start) = (Pacing::new(&settings), Instant::now());
        for _ in 0..6 {
            pacing.throttle(pacing.object_bytes(&settings)).await;
        }
        // The rate limiter allows a burst of 100 ms.
        let expected = Duration::from_secs(5 * BURST_SECONDS) - Duration::from_millis(100);
        assert_eq!(start.elapsed(), expected);
    }
}
