//! Tells replica placement (`state/metadata/copysets`) which brokers to avoid.

use std::collections::BTreeSet;

use ottla_base::ids::BrokerId;
use ottla_raft::Node;

/// Returns those of the `alive` brokers that are full, degraded or stopping.
#[must_use]
pub fn avoided_brokers(node: &Node, alive: &BTreeSet<BrokerId>) -> BTreeSet<BrokerId> {
    let is_avoided = |broker: &BrokerId| {
        let health = node.health(*broker);
        health.is_disk_full || health.is_degraded() || health.is_stopping
    };
    alive.iter().copied().filter(is_avoided).collect()
}
