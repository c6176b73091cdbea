//! The replication throttle that `kafka-reassign-partitions --throttle` sets.
//!
//! Each broker keeps its own rates in memory only, so a restart clears a throttle that an operator
//! forgot to remove. The controller stores the cluster-wide defaults.

use std::collections::BTreeMap;

use ottla_controller::handle::ControllerHandle;
use ottla_raft::Node;
use ottla_state::metadata::configs::{THROTTLE_RATES, parse_throttle_rate};
use ottla_state::topic_config::Values;
use tokio::sync::watch;

/// The names of the two throttle configs: for what a broker receives, and for what it sends.
pub const RATES: [&str; 2] = THROTTLE_RATES;

type Rates = BTreeMap<&'static str, u64>;

/// The replication throttle rates that are set on this broker.
#[derive(Debug, Default)]
pub struct Throttle {
    rates: watch::Sender<Rates>,
}

impl Throttle {
    /// Sets the given rates, where `None` removes a rate. Returns the lowest rate that is set on
    /// this broker, in bytes per second.
    pub fn change(&self, changes: &[(&'static str, Option<u64>)]) -> Option<u64> {
        let mut lowest = None;
        self.rates.send_modify(|rates| {
            for (name, rate) in changes {
                match rate {
                    Some(rate) => rates.insert(*name, *rate),
                    None => rates.remove(name),
                };
            }
            lowest = rates.values().min().copied();
        });
        lowest
    }

    /// Returns the configured rates as strings.
    #[must_use]
    pub fn values(&self) -> Values {
        self.rates
            .borrow()
            .iter()
            .map(|(name, rate)| ((*name).to_owned(), rate.to_string()))
            .collect()
    }

    /// Applies the effective rates to `node` whenever this broker's rates or the defaults change.
    pub async fn enforce(&self, controller: &ControllerHandle, node: &Node) {
        let (mut own, mut decided) = (self.rates.subscribe(), controller.decided());
        let mut applied = [None; 2];
        loop {
            let rates = own.borrow_and_update().clone();
            let rates = controller.read(|it| effective_rates(&rates, it.default_broker_configs()));
            let [receiving, sending] = rates;
            node.peers().receiving().bound(receiving);
            node.peers().bound_pace(sending);
            if rates != applied {
                applied = rates;
                match rates {
                    [None, None] => tracing::info!("removed the replication throttle"),
                    _ => tracing::info!(receiving, sending, "set the replication throttle"),
                }
            }

            let changed = tokio::select! {
                biased;
                changed = own.changed() => changed,
                changed = decided.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }
}

/// Returns the two rates, each of which overrides its cluster-wide default.
fn effective_rates(own: &Rates, defaults: &Values) -> [Option<u64>; 2] {
    let default = |name: &str| parse_throttle_rate(name, defaults.get(name)?).ok();
    let rate = |name: &'static str| own.get(name).copied().or_else(|| default(name));
    RATES.map(rate)
}

/// Returns the entry of [`RATES`] that equals `name`, if any.
#[must_use]
pub fn rate(name: &str) -> Option<&'static str> {
    RATES.into_iter().find(|rate| *rate == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rate_overrides_its_default() {
        let [follower, leader] = RATES;
        let defaults = Values::from([(follower.into(), "50".into()), (leader.into(), "9".into())]);
        let rate = |own: &[(&'static str, u64)]| {
            effective_rates(&own.iter().copied().collect(), &defaults)
        };
        assert_eq!(rate(&[]), [Some(50), Some(9)]);
        assert_eq!(rate(&[(leader, 70)]), [Some(50), Some(70)]);
        assert_eq!(effective_rates(&Rates::new(), &Values::new()), [None; 2]);
    }
}
