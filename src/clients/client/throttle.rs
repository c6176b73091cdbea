//! Follows the quotas that a broker enforces (KIP-219).
//!
//! A broker reads nothing from a throttled connection, and its last response says for how long. The
//! client waits that long before it sends, so a request that times out was not merely held back.
//! After a response about records, only the next request about records waits: Ottla reads the others,
//! which may keep a lock or a group membership alive.

use std::sync::OnceLock;
use std::time::Duration;

use ottla_protocol::api::ApiKey;
use tokio::time::{Instant, sleep_until};

/// Bounds the wait that a faulty broker can cause.
const THROTTLE_MAX: Duration = Duration::from_secs(3600);

static OBSERVER: OnceLock<fn(&str, Duration)> = OnceLock::new();

/// Sets the function that learns of each wait for a quota in this process, with the broker's address.
pub fn observe_throttling(observer: fn(&str, Duration)) {
    OBSERVER.get_or_init(|| observer);
}

/// The time until which a broker does not read a connection.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    until: Option<Instant>,
    holds_back_all: bool,
}

impl Throttle {
    /// Records the throttle time of a response that has just arrived.
    pub(crate) fn note(&mut self, api: ApiKey, ms: i32) {
        if let Ok(ms @ 1..) = u64::try_from(ms) {
            let time = Duration::from_millis(ms).min(THROTTLE_MAX);
            self.until = self.until.max(Some(Instant::now() + time));
            self.holds_back_all = !api.carries_records();
        }
    }

    pub(crate) fn left(&self) -> Duration {
        (self.until).map_or(Duration::ZERO, |it| {
            it.saturating_duration_since(Instant::now())
        })
    }

    /// Waits until a request of `api` may be sent.
    pub(crate) async fn wait(&mut self, broker: &str, api: ApiKey) {
        if self.holds_back_all || api.carries_records() {
            self.wait_within(broker, THROTTLE_MAX).await;
        }
    }

    /// Waits for at most `limit`, and returns whether the throttle has ended.
    pub(crate) async fn wait_within(&mut self, broker: &str, limit: Duration) -> bool {
        let Some(until) = self.until else { return true };
        if let Some(observer) = OBSERVER.get() {
            observer(broker, self.left());
        }
        let end = until.min(Instant::now() + limit);
        Box::pin(sleep_until(end)).await;
        self.until.take_if(|it| *it == end).is_some()
    }
}
