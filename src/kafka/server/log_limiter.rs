//! Limits each warning to once per hour per client, because an incompatible client reconnects
//! repeatedly.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use ottla_base::sync::Mutex;
use tokio::time::Instant;

/// The minimum time between identical warnings about one client.
const REPEAT_INTERVAL: Duration = Duration::from_secs(3600);
/// The maximum number of tracked warnings. Once this many are logged within an hour, new warnings
/// are suppressed.
const TRACKED_WARNINGS_MAX: usize = 1000;

/// Tracks when each warning was last logged, keyed by client address and message.
#[derive(Debug, Default)]
pub struct LogLimiter {
    said: Mutex<HashMap<(IpAddr, String), Instant>>,
}

impl LogLimiter {
    /// Returns whether the warning `what` about `client` should be logged now. If so, records it as
    /// logged.
    pub fn is_due(&self, client: IpAddr, what: String, now: Instant) -> bool {
        let key = (client, what);
        let mut said = self.said.lock();
        if said.get(&key).is_some_and(|at| now < *at + REPEAT_INTERVAL) {
            return false;
        }
        if said.len() >= TRACKED_WARNINGS_MAX {
            said.retain(|_, at| now < *at + REPEAT_INTERVAL);
        }
        let has_room = said.len() < TRACKED_WARNINGS_MAX;
        if has_room {
            said.insert(key, now);
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_warning_is_logged_once_an_hour_and_memory_is_bounded() {
        let (seldom, now) = (LogLimiter::default(), Instant::now());
        let is_due = |client: u32, what: &str, now| {
            seldom.is_due(client.to_be_bytes().into(), what.to_owned(), now)
        };
        assert!(
            is_due(0, "a", now)
                && !is_due(0, "a", now + REPEAT_INTERVAL / 2)
                && is_due(0, "b", now)
        );
        assert!(
            is_due(0, "a", now + REPEAT_INTERVAL),
            "the warning is logged again after an hour"
        );
        let said = (1..5000)
            .filter(|client| is_due(*client, "a", now + REPEAT_INTERVAL))
            .count();
        assert_eq!(said, TRACKED_WARNINGS_MAX - 1);
        assert!(
            is_due(1, "a", now + REPEAT_INTERVAL * 2),
            "expired entries are evicted"
        );
    }
}
