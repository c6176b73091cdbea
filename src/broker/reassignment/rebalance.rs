//! Reassigns replicas away from draining brokers and toward brokers with fewer replicas. Runs only
//! on the controller leader.

use std::convert::Infallible;
use std::time::Duration;

use ottla_base::ids::RaftIndex;
use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::balance::Availability;
use tokio::time::Instant;

use crate::reassignment::Reassignment;
use crate::reassignment::availability::AvailabilityTracker;

/// The minimum interval between rebalancing runs, each of which may scan all partitions.
const REBALANCE_INTERVAL: Duration = Duration::from_millis(500);

/// What the balancer remembers between its runs.
#[derive(Default)]
pub(super) struct RebalanceState {
    last_run: Option<Instant>,
    /// The metadata version and broker availability for which there was nothing to do.
    idle_for: Option<(RaftIndex, Availability)>,
}

impl Reassignment {
    /// Starts the reassignments needed to balance the cluster, a few at a time.
    pub(super) async fn rebalance(
        &self,
        availability: &AvailabilityTracker,
        state: &mut RebalanceState,
    ) {
        let is_soon = state
            .last_run
            .is_some_and(|last| last.elapsed() < REBALANCE_INTERVAL);
        if is_soon || !self.controller.leads() {
            return;
        }
        state.last_run = Some(Instant::now());

        let presence = Availability {
            steady: availability.steady(),
            lost: availability.lost(),
        };
        let inputs = (self.controller.read(ClusterMetadata::version), presence);
        if state.idle_for.as_ref() == Some(&inputs) {
            return;
        }

        let decide = |controller: &ClusterMetadata| {
            let records = controller.decide_rebalance(&inputs.1, self.balances);
            let count = records.len();
            Ok::<_, Infallible>((records, count))
        };
        match self.controller.change(decide).await {
            Ok(0) => state.idle_for = Some(inputs),
            Ok(count) => tracing::info!(count, "reassigning replicas to balance the brokers"),
            Err(error) => tracing::debug!(%error, "failed to start reassignments; will retry"),
        }
    }
}
