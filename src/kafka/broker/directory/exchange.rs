//! The reports about data directories that brokers exchange in Hello.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use futures::future::join_all;
use ottla_base::flaws::Flaws;
use ottla_base::ids::{BrokerId, Incarnation, PartitionId};
use ottla_base::sync::Mutex;
use ottla_controller::ControllerHandle;
use ottla_log::journal::Journal;
use ottla_log::witness::{DirectoryVersion, Verdict};
use ottla_net::Network;
use ottla_raft::Node;
use ottla_raft::log_store::stored_term;
use ottla_raft::node::directory_witness::DirectoryWitness;
use ottla_rpc::directory_report::{ControllerLog, DirectoryReport, Phase};
use ottla_rpc::{Introduction, calls};
use ottla_state::metadata::brokers::BOOTSTRAP_INCARNATION;
use ottla_state::metadata::{Arrival, ClusterMetadata, DirectoryId};
use tokio::sync::Notify;

use crate::identity::Identity;

/// No controller replica has this incarnation, so the broker registers again.
pub(crate) const NO_INCARNATION: Incarnation = Incarnation(0);

/// What this broker knows about its own directory and those of its peers.
pub(crate) struct Directories {
    pub(crate) me: BrokerId,
    pub(crate) witness: Arc<DirectoryWitness>,
    pub(super) journal: Arc<Journal>,
    pub(super) state: Mutex<State>,
    /// How to reach the peers. Set before the broker serves them.
    pub(crate) caller: OnceLock<(Arc<dyn Network>, Introduction)>,
    /// Notified when a new epoch has made the local replicas missing.
    pub(crate) epoch_begun: Notify,
}

pub(super) struct State {
    pub(super) controller_incarnation: Incarnation,
    /// The controller log as it was read from the disk, while its replica must stay closed.
    pub(super) closed_log: Option<ControllerLog>,
    /// The brokers that have run on an older copy of their directory than this one has seen.
    pub(super) forked: BTreeSet<BrokerId>,
}

impl Directories {
    pub(crate) fn open(identity: &Identity, journal: &Arc<Journal>, flaws: Flaws) -> Arc<Self> {
        Arc::new(Self {
            me: BrokerId(identity.broker_id),
            witness: DirectoryWitness::open(journal, identity.directory(), flaws),
            journal: Arc::clone(journal),
            state: Mutex::new(State {
                controller_incarnation: Incarnation(identity.controller_incarnation),
                closed_log: None,
                forked: BTreeSet::new(),
            }),
            caller: OnceLock::new(),
            epoch_begun: Notify::new(),
        })
    }

    /// Returns this broker's report. `controller` is set once the controller replica is open.
    pub(crate) fn report(&self, controller: Option<&ControllerHandle>) -> DirectoryReport {
        let (controller_incarnation, closed_log) = {
            let state = self.state.lock();
            (state.controller_incarnation, state.closed_log.clone())
        };
        let open_log = controller.map(|controller| {
            let term = stored_term(&self.journal, PartitionId::CONTROLLER);
            ControllerLog {
                term: term.ok().flatten().unwrap_or_default(),
                last: controller.log().state().last,
                voters: controller.group().members().voters,
            }
        });
        let phase = match controller {
            None => Phase::Checking,
            Some(_) if self.witness.is_running() => Phase::Running,
            Some(_) => Phase::Open,
        };
        self.witness.read(|witness| DirectoryReport {
            phase,
            lineage: witness.own.clone(),
            seen: witness.all_seen().collect(),
            is_reverted: witness.is_reverted(),
            controller_incarnation,
            controller: open_log.or(closed_log),
            duplicate: None,
            replaced_by_epoch: None,
        })
    }

    /// Returns the reports of the selected peers that respond.
    pub(crate) async fn ask_peers(
        &self,
        (node, controller): (&Node, &ControllerHandle),
        is_selected: impl Fn(BrokerId) -> bool,
    ) -> BTreeMap<BrokerId, DirectoryReport> {
        let Some((network, me)) = self.caller.get() else {
            return BTreeMap::new();
        };
        let (own, mut peers) = (self.report(Some(controller)), node.peers().addresses());
        peers.retain(|(id, _)| is_selected(*id));
        let hellos = peers.iter().map(|(_, address)| {
            calls::compare_directories(network, address, (me, Some(&own)), node.timing())
        });
        let hellos = join_all(hellos).await.into_iter().flatten();
        let ours = hellos.filter(|(hello, _)| hello.me.cluster_id == me.cluster_id);
        ours.filter_map(|(hello, report)| Some((hello.me.broker, report?)))
            .collect()
    }

    /// Compares a peer's report with what this broker knows.
    ///
    /// If one of the two has already run on a reverted directory, and the other is only starting, it
    /// is too late to prevent a fork. The latecomer then waits, and the cluster keeps running.
    pub(crate) fn compare(&self, peer: BrokerId, report: &DirectoryReport) {
        if peer == self.me {
            return;
        }
        let seen_by_peer = report.seen.iter().find(|(broker, _)| *broker == self.me);
        if let Some(&(_, seen)) = seen_by_peer {
            let is_fork = self.witness.read(|it| it.own.judge(seen)) == Verdict::Forked;
            if !is_fork || report.phase == Phase::Running {
                self.witness.hear(seen);
            }
        }

        let seen = self.witness.read(|it| it.seen(peer));
        let is_fork = !self.witness.is_running()
            && seen.is_some_and(|seen| report.lineage.judge(seen) == Verdict::Forked);
        let forked = &mut self.state.lock().forked;
        match is_fork {
            true => forked.insert(peer),
            false => forked.remove(&peer),
        };
    }

    /// Returns whether the controller replica must be closed, and the directory checked again.
    pub(crate) fn needs_check(&self) -> bool {
        self.witness.is_controller_unsafe()
            || self.witness.has_met_fork()
            || !self.state.lock().forked.is_empty()
    }

    /// Chooses the next epoch of this directory, durably, and returns the request for it.
    pub(super) async fn plan_arrival(&self, registered: u64) -> std::io::Result<Arrival> {
        let arrival = self.witness.change(|witness| {
            let own = witness.own.version;
            Arrival {
                epoch: witness.plan_epoch(registered),
                holds: (!witness.has_lost_writes()).then_some((own.epoch, own.count)),
            }
        });
        self.witness.store().await?;
        Ok(arrival)
    }

    /// Returns the highest write count that is known of a broker's registered directory.
    pub(crate) fn registered_count(
        &self,
        metadata: &ClusterMetadata,
        broker: BrokerId,
        seen_by_peers: &[DirectoryVersion],
    ) -> u64 {
        let registered = metadata.broker(broker).map(|it| it.directory.0);
        let registered = (registered, metadata.directory_epoch(broker));
        let known = self.witness.read(|witness| match broker == self.me {
            true => witness.evidence(),
            false => witness.seen(broker),
        });
        let known = known.iter().chain(seen_by_peers);
        let known = known.filter(|it| (Some(it.directory), it.epoch) == registered);
        known.map(|it| it.count).max().unwrap_or(0)
    }
}

/// Returns whether a directory that may return must register again before it can be used, because
/// another directory or controller replica has taken its place.
pub(crate) fn is_replaced(
    metadata: &ClusterMetadata,
    (broker, directory): (BrokerId, DirectoryId),
    controller_incarnation: Incarnation,
) -> bool {
    let Some(registered) = metadata.broker(broker) else {
        return false;
    };
    let incarnation = registered.controller.map(|it| it.incarnation);
    !metadata.needs_migration()
        && !metadata.is_directory_lost(directory)
        && !metadata.is_lost(broker)
        && (registered.directory != directory
            || incarnation.unwrap_or(BOOTSTRAP_INCARNATION) != controller_incarnation)
}

/// Returns whether a broker runs on the directory and the epoch that the metadata has for it.
pub(crate) fn is_registered(
    metadata: &ClusterMetadata,
    broker: BrokerId,
    report: &DirectoryReport,
) -> bool {
    let version = report.lineage.version;
    report.phase == Phase::Running
        && !report.is_reverted
        && version.epoch == metadata.directory_epoch(broker)
        && (metadata.broker(broker)).is_some_and(|it| it.directory.0 == version.directory)
}

/// Returns the reports whose controller log is the longest. A broker that is behind may still know
/// another directory as the registered one.
pub(crate) fn most_current<'a, K>(
    reports: impl Iterator<Item = (K, &'a DirectoryReport)> + Clone,
) -> impl Iterator<Item = (K, &'a DirectoryReport)> {
    let last = |report: &DirectoryReport| report.controller.as_ref().and_then(|it| it.last);
    let longest = reports.clone().map(|(_, it)| last(it)).max();
    reports.filter(move |(_, it)| Some(last(it)) == longest)
}

/// Explains that `others` have continued without something that this directory has.
pub(crate) fn fork_message(others: &str) -> String {
    format!(
        "{others} went back to an older copy of the data, and continued from there while this broker \
         was offline, so this data directory has records and metadata that the cluster has lost. To \
         give those up, stop this broker and run `ottla cluster accept-loss --data-dir DIR`. To give \
         up what the others have written since, see `ottla cluster unsafe-recover --help`"
    )
}
