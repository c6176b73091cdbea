//! Estimates the disk space and the time that a copy of the topics takes.

use std::cmp::Reverse;

use ottla_notation::times::format_span;
use ottla_notation::units::in_units;

use super::findings::{Check, Findings};
use crate::migrate::inventory::Inventory;

/// A mirror gets the default replication factor, which is this in a cluster of three or more brokers.
const REPLICAS: u64 = 3;

pub(super) struct Estimate {
    pub(super) bytes: u64,
    pub(super) disk_bytes: u64,
    pub(super) seconds: u64,
}

/// `rate` is in bytes per second. Returns `None` if the sizes are unknown.
pub(super) fn estimate(inventory: &Inventory, rate: u64) -> Option<Estimate> {
    let bytes = (inventory.topics.values().map(|it| it.bytes)).fold(0, u64::saturating_add);
    inventory.has_sizes().then(|| Estimate {
        bytes,
        disk_bytes: bytes.saturating_mul(REPLICAS),
        seconds: bytes.div_ceil(rate),
    })
}

pub(super) fn check(inventory: &Inventory, rate: u64, findings: &mut Findings) {
    let Some(estimate) = estimate(inventory, rate).filter(|it| it.bytes > 0) else {
        return;
    };
    let replicas =
        (inventory.topics.values()).map(|it| it.bytes.saturating_mul(it.replication_factor as u64));
    let mut largest: Vec<_> = inventory.topics.iter().collect();
    largest.sort_by_key(|(_, topic)| Reverse(topic.bytes));
    let largest = largest.iter().take(3);
    let largest =
        Vec::from_iter(largest.map(|(name, it)| format!("{name} ({})", in_units(it.bytes))));

    let ms = i64::try_from(estimate.seconds.saturating_mul(1000)).unwrap_or(i64::MAX);
    let message = format!(
        "The topics hold {}, or {} with their replicas. Largest: {}. Their mirrors need {} of disk space \
         with three replicas. The copy takes about {} at {} per second (--rate), beyond what producers add.",
        in_units(estimate.bytes),
        in_units(replicas.fold(0, u64::saturating_add)),
        largest.join(", "),
        in_units(estimate.disk_bytes),
        format_span(ms),
        in_units(rate),
    );
    let fix = "Use `ottla link create` to mirror them with their offsets while the applications \
               run. If those can stop, `ottla topic export` and `ottla topic import` also work.";
    findings.note(Check::Data, message, fix);
}
