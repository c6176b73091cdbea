//! The replication throttle that `kafka-reassign-partitions --throttle` sets.
//!
//! Each broker keeps the two throttle configs in memory only, so a restart clears a throttle that
//! an operator forgot to remove.

use std::collections::BTreeMap;

use ottla_base::sync::Mutex;
use ottla_state::topic_config::Values;

/// The names of the two throttle configs. Kafka limits follower fetches and leader sends
/// separately; Ottla applies the lower rate to leaders.
pub const RATES: [&str; 2] = [
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
];

/// The replication throttle rates that are set on this broker.
#[derive(Debug, Default)]
pub struct Throttle {
    rates: Mutex<BTreeMap<&'static str, u64>>,
}

impl Throttle {
    /// Sets the given rates, where `None` removes a rate. Returns the effective rate in bytes per
    /// second.
    pub fn change(&self, changes: &[(&'static str, Option<u64>)]) -> Option<u64> {
        let mut rates = self.rates.lock();
        for (name, rate) in changes {
            match rate {
                Some(rate) => rates.insert(*name, *rate),
                None => rates.remove(name),
            };
        }
        rates.values().min().copied()
    }

    /// Returns the configured rates as strings.
    #[must_use]
    pub fn values(&self) -> Values {
        self.rates
            .lock()
            .iter()
            .map(|(name, rate)| ((*name).to_owned(), rate.to_string()))
            .collect()
    }
}

/// Returns the entry of [`RATES`] that equals `name`, if any.
#[must_use]
pub fn rate(name: &str) -> Option<&'static str> {
    RATES.into_iter().find(|rate| *rate == name)
}
