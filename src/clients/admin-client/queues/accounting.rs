//! Sums up how a share group has finished its records.

use std::collections::BTreeMap;

use ottla_protocol::messages::admin::QueuePartition;
use ottla_state::queues::Outcome;
use serde_json::{Value, json};

/// The records that a group has finished since its start, its last reset or the upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accounting {
    /// The records that members accepted.
    pub accepted: i64,
    /// The records whose dead letters were written.
    pub dead_lettered: i64,
    /// The offsets that held no job for this group, such as transaction markers.
    pub skipped: i64,
    /// The other records, by cause. Causes without records are omitted.
    pub discarded_by_cause: BTreeMap<String, i64>,
}

impl Accounting {
    /// Sums the outcomes of these partitions.
    pub fn of(partitions: &[QueuePartition]) -> Self {
        let mut sums = BTreeMap::new();
        for it in partitions.iter().flat_map(|it| &it.outcomes) {
            *sums.entry(it.outcome.to_string()).or_insert(0) += it.records;
        }
        sums.retain(|_, records| *records != 0);
        let mut take = |outcome: Outcome| sums.remove(outcome.name()).unwrap_or(0);
        Self {
            accepted: take(Outcome::Accepted),
            dead_lettered: take(Outcome::DeadLettered),
            skipped: take(Outcome::Skipped),
            discarded_by_cause: sums,
        }
    }

    /// Returns the number of records that ended without an accept or a dead letter.
    pub fn discarded(&self) -> i64 {
        self.discarded_by_cause.values().sum()
    }

    /// Returns the labeled rows of a table that accounts for every record once.
    pub fn rows(&self, pending: i64) -> Vec<(String, i64)> {
        let mut rows = vec![
            ("pending".to_owned(), pending),
            ("accepted".to_owned(), self.accepted),
            ("dead-lettered".to_owned(), self.dead_lettered),
        ];
        if self.discarded_by_cause.is_empty() {
            rows.push(("discarded".to_owned(), 0));
        }
        for (cause, records) in &self.discarded_by_cause {
            rows.push((format!("discarded ({cause})"), *records));
        }
        if self.skipped > 0 {
            rows.push(("skipped (not jobs)".to_owned(), self.skipped));
        }
        rows
    }

    /// Adds the figures to a JSON object.
    pub fn add_to_json(&self, object: &mut Value) {
        object["accepted"] = json!(self.accepted);
        object["dead_lettered"] = json!(self.dead_lettered);
        object["skipped"] = json!(self.skipped);
        object["discarded"] = json!(self.discarded());
        object["discarded_by_cause"] = json!(self.discarded_by_cause);
    }
}
