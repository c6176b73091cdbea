//! Gathers the balancer's inputs and starts its moves. Runs only on the controller leader.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use ottla_base::ids::{BrokerId, PartitionId, RaftIndex};
use ottla_controller::shared_metadata::run_blocking;
use ottla_rpc::calls;
use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::balance::{
    Availability, BalancerInputs, DiskReport, Goal, LOW_USAGE_PERCENT, Move,
};
use tokio::time::Instant;

use crate::disk_report;
use crate::reassignment::Reassignment;
use crate::reassignment::availability::AvailabilityTracker;

/// The minimum interval between rebalancing runs, each of which may scan all partitions.
const REBALANCE_INTERVAL: Duration = Duration::from_millis(500);
/// For how long changes accumulate after a run without moves. A goal that cannot be met costs a
/// scan in each run.
const BACKOFF_PER_PARTITION: Duration = Duration::from_micros(50);
/// For how long disk reports are reused while the disks fill and no replica moves.
const REPORT_LIFETIME: Duration = Duration::from_secs(30);
const WATCHED_COPIES_MAX: usize = 64;
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// What the balancer remembers between its runs.
#[derive(Default)]
pub(super) struct RebalanceState {
    last_run: Option<Instant>,
    /// The placement version and inputs for which there was nothing to do.
    idle_for: Option<(RaftIndex, BalancerInputs)>,
    backoff_until: Option<Instant>,
    reports: BTreeMap<BrokerId, DiskReport>,
    /// The placement version and time at which `reports` were requested.
    reported_at: Option<(RaftIndex, Instant)>,
    moved_for_space: BTreeSet<PartitionId>,
    /// The first reassignments that were running during the last run.
    running: Vec<PartitionId>,
    copy_reports: BTreeMap<BrokerId, DiskReport>,
    copy_reported_at: BTreeMap<BrokerId, Instant>,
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

        let (version, backoff) = self
            .controller
            .read(|it| (it.placement_version(), backoff_time(it)));
        if !backoff.is_zero() && state.backoff_until.is_some_and(|end| Instant::now() < end) {
            return;
        }
        let mut inputs = self.observe(availability);
        self.refresh_reports(&inputs, version, state).await;
        self.refresh_copy_reports(&inputs, state).await;
        inputs.copy_reports.clone_from(&state.copy_reports);
        inputs.reports.clone_from(&state.reports);
        inputs.moved_for_space.clone_from(&state.moved_for_space);
        if state
            .idle_for
            .as_ref()
            .is_some_and(|it| it.0 == version && it.1 == inputs)
        {
            return;
        }
        state.idle_for = None;
        self.controller.balancer_inputs.lock().clone_from(&inputs);

        let decide = |controller: &ClusterMetadata| {
            let moves = run_blocking(|| controller.plan_balance(&inputs));
            let records = moves.iter().map(Move::record).collect();
            Ok::<_, Infallible>((records, moves))
        };
        let started = self.controller.change(decide).await;
        match started {
            Ok(moves) if moves.is_empty() => {
                self.forget_copy_reports(&inputs, state);
                state.idle_for = Some((version, inputs));
                state.backoff_until = Some(Instant::now() + backoff);
            }
            Ok(moves) => {
                for same in moves.chunk_by(|one, other| one.goal == other.goal) {
                    let (count, goal) = (same.len(), same[0].goal.name());
                    tracing::info!(count, goal, "reassigning replicas to balance the brokers");
                }
                let for_space = moves.iter().filter(|it| it.goal == Goal::DiskSpace);
                state
                    .moved_for_space
                    .extend(for_space.map(|it| it.partition));
                state
                    .moved_for_space
                    .retain(|id| self.controller.has_partition(*id));
            }
            Err(error) => tracing::debug!(%error, "failed to start reassignments; will retry"),
        }
    }

    /// Returns the inputs that the heartbeats provide.
    fn observe(&self, availability: &AvailabilityTracker) -> BalancerInputs {
        let draining: BTreeSet<BrokerId> =
            self.controller.read(|it| it.draining_brokers().collect());
        let mut inputs = BalancerInputs {
            is_disabled: !self.balances,
            degraded: availability.degraded(),
            availability: Availability {
                steady: availability.steady(),
                lost: availability.lost(),
            },
            ..BalancerInputs::default()
        };
        if !self.replaces_dead_after.is_zero() {
            inputs.dead = availability.unreachable_for(self.replaces_dead_after);
        }
        for broker in &inputs.availability.steady {
            let health = self.node.health(*broker);
            inputs.full.extend(health.is_disk_full.then_some(*broker));
            if !draining.contains(broker) {
                inputs
                    .used_percent
                    .insert(*broker, health.disk_used_percent);
            }
        }
        // Usage changes on disks with enough free space must not trigger the balancer.
        if inputs
            .used_percent
            .values()
            .all(|used| *used <= LOW_USAGE_PERCENT)
        {
            inputs.used_percent.clear();
        }
        inputs
    }

    async fn refresh_reports(
        &self,
        inputs: &BalancerInputs,
        version: RaftIndex,
        state: &mut RebalanceState,
    ) {
        let wanted = inputs.wanted_reports();
        let is_unchanged = state.reports.len() == wanted.len()
            && state
                .idle_for
                .as_ref()
                .is_some_and(|it| it.1.used_percent == inputs.used_percent);
        let is_fresh = state.reported_at.is_some_and(|(of, at)| {
            of == version && (is_unchanged || at.elapsed() < REPORT_LIFETIME)
        });
        if is_fresh && !wanted.is_empty() {
            return;
        }
        state.reported_at = (!wanted.is_empty()).then(|| (version, Instant::now()));
        let requests: Vec<_> = wanted
            .into_iter()
            .map(|(broker, is_nearly_full)| self.disk_report(broker, is_nearly_full))
            .collect();
        state.reports = join_all(requests).await.into_iter().flatten().collect();
    }

    /// Asks for the sizes of the copies that have outlasted a run. Shorter ones fill no disk.
    async fn refresh_copy_reports(&self, inputs: &BalancerInputs, state: &mut RebalanceState) {
        let mut brokers: BTreeSet<BrokerId> = state.copy_reported_at.keys().copied().collect();
        self.controller.read(|cluster| {
            let long = state
                .running
                .iter()
                .filter_map(|id| cluster.reassigning(*id));
            brokers.extend(
                long.filter(|it| !it.adding.is_empty())
                    .flat_map(|it| it.replicas),
            );
            let running = cluster.pending_reassignments().take(WATCHED_COPIES_MAX);
            state.running = running.map(|(id, _)| id).collect();
        });
        let mut requests = Vec::new();
        for broker in brokers.intersection(&inputs.availability.steady) {
            if state
                .copy_reported_at
                .get(broker)
                .is_none_or(|at| at.elapsed() >= REPORT_LIFETIME)
            {
                state.copy_reported_at.insert(*broker, Instant::now());
                requests.push(self.disk_report(*broker, true));
            }
        }
        state
            .copy_reports
            .extend(join_all(requests).await.into_iter().flatten());
    }

    /// Drops the reports once they no longer prevent a move.
    fn forget_copy_reports(&self, inputs: &BalancerInputs, state: &mut RebalanceState) {
        if state.running.is_empty() && !state.copy_reported_at.is_empty() {
            let without = BalancerInputs {
                copy_reports: BTreeMap::new(),
                ..inputs.clone()
            };
            if self
                .controller
                .read(|it| it.plan_balance(&without).is_empty())
            {
                (state.copy_reports, state.copy_reported_at) = Default::default();
            }
        }
    }

    async fn disk_report(
        &self,
        broker: BrokerId,
        lists_replicas: bool,
    ) -> Option<(BrokerId, DiskReport)> {
        let report = if broker == self.broker {
            let local = disk_report::measure(&self.disk, &self.replicas, lists_replicas);
            tokio::time::timeout(REPORT_TIMEOUT, local).await.ok()??
        } else {
            let link = self.node.peers().link(broker)?;
            calls::disk_report(&link, lists_replicas).await.ok()?
        };
        Some((broker, report))
    }
}

/// Returns for how long the balancer waits after a run without moves.
fn backoff_time(cluster: &ClusterMetadata) -> Duration {
    let is_busy = cluster.pending_reassignments().next().is_some()
        || cluster
            .draining_brokers()
            .any(|it| cluster.partitions_with(it) > 0);
    let partitions = if is_busy {
        0
    } else {
        cluster.partition_count()
    };
    BACKOFF_PER_PARTITION * u32::try_from(partitions).unwrap_or(u32::MAX)
}
