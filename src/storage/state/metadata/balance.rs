//! Automatic reassignments, which pursue the [`Goal`]s in order (decision 12).
//!
//! Only a few reassignments run at a time, because each copies a replica and may leave its
//! partition briefly leaderless. A goal that is met reads no partitions.

mod evenness;
mod explain;
mod model;
mod planner;
mod repairs;
mod space;

pub use explain::BalanceReport;
pub use model::{Availability, BalancerInputs, DiskReport, Goal, LOW_USAGE_PERCENT, Move};

use self::planner::Planner;
use super::record::Record;
use super::state::ClusterMetadata;

/// The maximum number of concurrent reassignments that the balancer allows.
pub const CONCURRENT_REASSIGNMENTS_MAX: usize = 8;

impl ClusterMetadata {
    /// Like [`Self::plan_balance`], without knowledge of disks or dead brokers. Plans only drains
    /// unless `evens_out` is set.
    #[must_use]
    pub fn decide_rebalance(&self, presence: &Availability, evens_out: bool) -> Vec<Record> {
        let inputs = BalancerInputs {
            is_disabled: !evens_out,
            availability: presence.clone(),
            ..BalancerInputs::default()
        };
        self.plan_balance(&inputs)
            .iter()
            .map(Move::record)
            .collect()
    }

    /// Plans the reassignments to start now.
    #[must_use]
    pub fn plan_balance(&self, inputs: &BalancerInputs) -> Vec<Move> {
        let mut planner = Planner::new(self, inputs);
        planner.slots = CONCURRENT_REASSIGNMENTS_MAX.saturating_sub(planner.under_way);
        planner.drain();
        if !inputs.is_disabled && !self.is_balancer_paused() {
            planner.balance();
        }
        planner.moves
    }
}

impl Planner<'_> {
    /// Pursues the goals after drains.
    fn balance(&mut self) {
        self.cancel_stuck_moves(false);
        self.replace_dead_brokers();
        self.repair_racks();
        let needs_space = self.relieve_disks();
        self.spread_coordinators();
        if !needs_space {
            self.even_out_replicas();
        }
        // Copies choose leaders too, so a scan between them would mostly be wasted.
        if self.moves.is_empty() && self.slots > 0 {
            self.spread_leaders();
        }
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod large_cluster_tests;
