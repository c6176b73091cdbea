//! Explains what the balancer would move, and what it cannot fix.

use ottla_base::ids::{BrokerId, ReplicaId};

use super::model::{BalancerInputs, Goal, HIGH_USAGE_PERCENT, LOW_USAGE_PERCENT, Move};
use super::planner::Planner;
use crate::metadata::state::ClusterMetadata;

/// The maximum number of copies in a report.
const PREVIEW_MAX: usize = 64;

/// The balancer's view of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BalanceReport {
    /// `off`, `paused`, `moving`, `waiting`, `blocked` or `balanced`.
    pub state: &'static str,
    /// The number of running reassignments, whoever started them.
    pub moving: usize,
    /// The next moves with their reasons, as if the balancer were on.
    pub moves: Vec<(Move, String)>,
    /// The brokers that receive no replicas, because they have not been healthy for long enough.
    pub waiting_for: Vec<BrokerId>,
    /// What no move can fix.
    pub problems: Vec<(Goal, String)>,
}

impl ClusterMetadata {
    /// Describes the balancer's next moves. `voters` are those of the controller.
    #[must_use]
    pub fn explain_balance(&self, inputs: &BalancerInputs, voters: &[BrokerId]) -> BalanceReport {
        let mut planner = Planner::new(self, inputs);
        planner.slots = PREVIEW_MAX;
        planner.drain();
        planner.balance();

        let is_busy = planner.under_way > 0 || !planner.moves.is_empty();
        // What remains is known only when nothing else can move.
        let mut problems = if is_busy {
            Vec::new()
        } else {
            planner.unmet_goals()
        };
        let stuck = self
            .moving
            .keys()
            .filter(|id| inputs.is_majority_lost(&self.holders(**id)))
            .count();
        if stuck > 0 {
            let what = format!(
                "{stuck} partition(s) cannot move until a majority of their replicas is online"
            );
            problems.push((Goal::Drain, what));
        }
        let manual = self.rack_index.manual.len();
        if manual > 0 {
            let what = format!(
                "{manual} manually assigned partition(s) have a majority in one rack: reassign or release them"
            );
            problems.push((Goal::Racks, what));
        }
        if self.has_rack_majority(voters) {
            let what = "one rack has a majority of the controller's voters: repair needs balancing on, and live brokers in three racks";
            problems.push((Goal::Racks, what.to_owned()));
        }

        let is_awaited = |it: &BrokerId| self.brokers.len() > 1 && !planner.is_steady(*it);
        let waiting_for: Vec<_> = self.placeable_brokers().filter(is_awaited).collect();
        let states = [
            (inputs.is_disabled, "off"),
            (self.is_balancer_paused(), "paused"),
            (is_busy, "moving"),
            (!waiting_for.is_empty(), "waiting"),
            (problems.iter().any(|it| it.0 < Goal::Leaders), "blocked"),
        ];
        BalanceReport {
            state: states.iter().find(|it| it.0).map_or("balanced", |it| it.1),
            moving: self
                .moving
                .values()
                .filter(|it| it.original_replicas.is_some())
                .count(),
            moves: planner
                .moves
                .iter()
                .map(|it| (it.clone(), self.reason_for(it)))
                .collect(),
            waiting_for,
            problems,
        }
    }

    fn reason_for(&self, planned: &Move) -> String {
        let before = self
            .replicas(planned.partition)
            .expect("planned on this state");
        let leaving = before.iter().filter(|it| !planned.replicas.contains(it));
        let urgency = |it: &&ReplicaId| (self.is_draining(it.broker), self.counts.held(it.broker));
        let from = leaving.max_by_key(urgency).unwrap_or(&before[0]).broker;
        match planned.goal {
            Goal::Drain if self.is_draining(from) => format!("broker {from} is draining"),
            Goal::Drain | Goal::Cancel => {
                format!("broker {from} has failed or has too little space")
            }
            Goal::DeadBroker => {
                format!("broker {from} has been offline for too long")
            }
            Goal::Racks => format!(
                "rack {} has a majority",
                self.rack(from).unwrap_or_default()
            ),
            Goal::DiskSpace => {
                format!("the disk of broker {from} is over {HIGH_USAGE_PERCENT}% full")
            }
            Goal::Leaders => format!("broker {from} leads more than its share"),
            Goal::ReplicaCounts => format!("broker {from} hosts more than its share"),
        }
    }
}

impl Planner<'_> {
    fn unmet_goals(&self) -> Vec<(Goal, String)> {
        let (cluster, mut unmet) = (self.cluster, Vec::new());
        for broker in cluster.brokers.keys() {
            let held = cluster.counts.held(*broker);
            if held > 0 && cluster.is_draining(*broker) {
                unmet.push((
                    Goal::Drain,
                    format!(
                        "no healthy broker has space for the {held} replica(s) of broker {broker}"
                    ),
                ));
            } else if held > 0 && self.inputs.dead.contains(broker) {
                let what = format!(
                    "{held} replica(s) of broker {broker} lack a live majority, or a destination in a suitable rack"
                );
                unmet.push((Goal::DeadBroker, what));
            }
            if let Some(used) = self
                .inputs
                .used_percent
                .get(broker)
                .filter(|it| **it > HIGH_USAGE_PERCENT)
            {
                let what = format!(
                    "the disk of broker {broker} is {used}% full, and no large replica can move to a disk that stays below {LOW_USAGE_PERCENT}%"
                );
                unmet.push((Goal::DiskSpace, what));
            }
        }
        let violations = cluster.rack_violations();
        let exposed = violations.partitions - violations.manual;
        if exposed > 0 {
            let what = format!(
                "{exposed} partition(s) have a majority in one rack: the other racks need running brokers with free space"
            );
            unmet.push((Goal::Racks, what));
        }
        if let Some((least, most)) = self.uneven_replicas() {
            let what = format!(
                "brokers host {least} to {most} replicas, because of racks, disks, neighbors or manual assignments"
            );
            unmet.push((Goal::ReplicaCounts, what));
        }
        unmet.sort_by_key(|it| it.0);
        unmet
    }
}
