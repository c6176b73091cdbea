//! Tracks how long brokers have been reachable or unreachable.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::ids::BrokerId;
use ottla_raft::Node;
use ottla_raft::liveness::STEADY_AFTER;
use tokio::time::Instant;

/// How long a controller voter may be unreachable before it is replaced, if another broker is
/// available.
const LOST_AFTER: Duration = Duration::from_secs(30);

/// The time since which each watched broker has been reachable or unreachable.
#[derive(Default)]
pub(crate) struct AvailabilityTracker {
    reachable: BTreeMap<BrokerId, Instant>,
    unreachable: BTreeMap<BrokerId, Instant>,
    degraded: BTreeMap<BrokerId, Instant>,
}

impl AvailabilityTracker {
    /// Records the current state of the `watched` brokers, and forgets all others.
    pub(crate) fn update(&mut self, node: &Node, watched: Vec<BrokerId>) {
        let (before, now) = (std::mem::take(self), Instant::now());
        let since =
            |times: &BTreeMap<BrokerId, Instant>, broker| *times.get(&broker).unwrap_or(&now);
        for broker in watched {
            // A degraded or stopping broker is neither steady nor unreachable.
            if node.can_lead(broker) {
                // The broker may have been briefly unreachable between two checks, so also consult
                // the failure detector.
                let detected = node
                    .reachable_for(broker)
                    .and_then(|time| now.checked_sub(time));
                let observed = since(&before.reachable, broker);
                self.reachable
                    .insert(broker, detected.map_or(observed, |it| it.max(observed)));
            } else if broker != node.me() && !node.is_alive(broker) {
                self.unreachable
                    .insert(broker, since(&before.unreachable, broker));
            } else {
                self.degraded
                    .insert(broker, since(&before.degraded, broker));
            }
        }
    }

    /// Returns whether a broker has been reachable for [`STEADY_AFTER`], and is therefore unlikely
    /// to be flapping.
    pub(crate) fn is_steady(&self, broker: BrokerId) -> bool {
        self.reachable
            .get(&broker)
            .is_some_and(|since| since.elapsed() > STEADY_AFTER)
    }

    pub(crate) fn steady(&self) -> BTreeSet<BrokerId> {
        self.reachable
            .keys()
            .copied()
            .filter(|broker| self.is_steady(*broker))
            .collect()
    }

    /// Returns the brokers that have been unreachable for [`LOST_AFTER`].
    pub(crate) fn lost(&self) -> BTreeSet<BrokerId> {
        self.unreachable_for(LOST_AFTER)
    }

    /// Returns the brokers that have been degraded or stopping for [`LOST_AFTER`].
    pub(crate) fn degraded(&self) -> BTreeSet<BrokerId> {
        let long = self
            .degraded
            .iter()
            .filter(|(_, since)| since.elapsed() > LOST_AFTER);
        long.map(|(broker, _)| *broker).collect()
    }

    pub(crate) fn unreachable_for(&self, time: Duration) -> BTreeSet<BrokerId> {
        self.unreachable
            .iter()
            .filter(|(_, since)| since.elapsed() > time)
            .map(|(broker, _)| *broker)
            .collect()
    }
}
