//! Reassigns replicas away from draining brokers and toward brokers with fewer replicas. Runs only
//! on the controller leader.

use std::convert::Infallible;
use std::time::Duration;

use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::balance::Availability;
use tokio::time::Instant;

use crate::reassignment::Reassignment;
use crate::reassignment::group_members::AvailabilityTracker;

/// The minimum interval between rebalancing runs, each of which scans all partitions.
const REBALANCE_INTERVAL: Duration = Duration::from_millis(500);

impl Reassignment {
    /// Starts the reassignments needed to balance the cluster, a few at a time.
    pub async fn rebalance(&self, availability: &mut AvailabilityTracker) {
        let is_soon = availability
            .relocated
            .is_some_and(|last| last.elapsed() < REBALANCE_INTERVAL);
        if is_soon || !self.controller.leads() {
            return;
        }
        availability.relocated = Some(Instant::now());

        let presence = Availability {
            steady: availability.steady(),
            lost: availability.lost(),
        };
        let evens_out = self.balances;
        if self
            .controller
            .read(|controller| controller.decide_rebalance(&presence, evens_out))
            .is_empty()
        {
            return;
        }

        let decide = |controller: &ClusterMetadata| {
            let records = controller.decide_rebalance(&presence, evens_out);
            let count = records.len();
            Ok::<_, Infallible>((records, count))
        };
        match self.controller.change(decide).await {
            Ok(count) => tracing::info!(count, "reassigning replicas to balance the brokers"),
            Err(error) => tracing::debug!(%error, "failed to start reassignments; will retry"),
        }
    }
}
