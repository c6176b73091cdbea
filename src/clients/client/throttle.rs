//! Follows the quotas that a broker enforces (KIP-219).
//!
//! A broker reads nothing from a throttled connection, and its last response says for how long. The
//! client waits that long before it sends, so a request that times out was not merely held back.

use std::sync::OnceLock;
use std::time::Duration;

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
pub(crate) struct Throttle(Option<Instant>);

impl Throttle {
    /// Records the throttle time of a response that has just arrived.
    pub(crate) fn note(&mut self, ms: i32) {
        if let Ok(ms @ 1..) = u64::try_from(ms) {
            let time = Duration::from_millis(ms).min(THROTTLE_MAX);
            self.0 = self.0.max(Some(Instant::now() + time));
        }
    }

    pub(crate) fn left(&self) -> Duration {
        (self.0).map_or(Duration::ZERO, |it| {
            it.saturating_duration_since(Instant::now())
        })
    }

    pub(crate) async fn wait(&mut self, broker: &str) {
        let Some(until) = self.0 else { return };
        if let Some(observer) = OBSERVER.get() {
            observer(broker, self.left());
        }
        Box::pin(sleep_until(until)).await;
        self.0 = None;
    }
}
