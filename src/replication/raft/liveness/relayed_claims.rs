//! The claims that peers have relayed for brokers that this broker cannot reach.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};

use super::messages::Relay;

/// How long relayed claims are valid.
const VALID_FOR: Duration = Duration::from_millis(1500);

#[derive(Debug)]
struct Report {
    at: Duration,
    claimed: BTreeMap<PartitionId, Term>,
}

/// The latest report on each broker.
#[derive(Debug, Default)]
pub(super) struct RelayedClaims {
    reports: BTreeMap<BrokerId, Report>,
}

impl RelayedClaims {
    pub(super) fn learn(&mut self, relay: Relay, now: Duration) {
        let claimed = relay.claimed.into_iter().collect();
        self.reports
            .insert(relay.broker, Report { at: now, claimed });
    }

    pub(super) fn remove_expired(&mut self, now: Duration) {
        self.reports.retain(|_, report| now < report.at + VALID_FOR);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.reports.is_empty()
    }

    /// Returns whether a peer has recently reported `broker` as reachable.
    pub(super) fn has_broker(&self, broker: BrokerId, now: Duration) -> bool {
        let report = self.reports.get(&broker);
        report.is_some_and(|report| now < report.at + VALID_FOR)
    }

    /// Returns the brokers that are reported to lead a group.
    pub(super) fn leaders(
        &self,
        group: PartitionId,
        now: Duration,
    ) -> impl Iterator<Item = (BrokerId, Term)> {
        let valid = self
            .reports
            .iter()
            .filter(move |(_, it)| now < it.at + VALID_FOR);
        valid.filter_map(move |(broker, report)| Some((*broker, *report.claimed.get(&group)?)))
    }
}
