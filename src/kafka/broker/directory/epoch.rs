//! Counts a running broker's writes, and registers a new epoch when its directory turns out to be
//! another copy than the registered one.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ottla_base::clock::Clock;
use ottla_base::ids::PartitionId;
use ottla_controller::ControllerHandle;
use ottla_log::witness::Witness;
use ottla_raft::Node;
use ottla_state::metadata::ClusterMetadata;
use tokio::sync::watch;

use super::exchange::Directories;
use super::floor::controller_floor;
use crate::partitions::Partitions;
use crate::retry::WaitLogger;

/// How often writes are counted. A disk snapshot that is younger than this may pass for the original.
const COUNT_INTERVAL: Duration = Duration::from_millis(250);
/// While only the peers write, their counts are stored once in this many intervals.
const PEERS_ROUND: u32 = 4;
const MUST_RESTART: &str = "this machine was reverted to a snapshot while it led the controller, and must \
                            drop the metadata changes that it has proposed since: start the broker again";

impl Directories {
    /// Begins this process's run, unless the cluster must migrate first: older releases cannot read it.
    pub(crate) async fn begin_run(&self, controller: &ControllerHandle, clock: &dyn Clock) {
        if self.witness.is_running()
            || self.witness.is_reverted()
            || self.witness.has_met_fork()
            || controller.read(ClusterMetadata::needs_migration)
        {
            return;
        }
        self.witness.begin_run(clock.now().0.max(0).unsigned_abs());
        // A full journal only delays the evidence, and a failed one stops the broker.
        drop(self.witness.store().await);
    }

    /// Lets the open controller replica follow and vote again, once the peers have shown what it may
    /// have forgotten. Returns `false` if it must be stopped instead, to drop entries.
    async fn learn_controller_floor(
        &self,
        node: &Node,
        controller: &ControllerHandle,
    ) -> Result<bool, String> {
        let mut reports = self.ask_peers((node, controller), |_| true).await;
        let group = controller.group();
        let is_only_voter = group.members().voters == [BTreeSet::from([group.me()])];
        if !is_only_voter && group.suspect_tail().is_some() {
            return Ok(false);
        }
        reports.insert(self.me, self.report(Some(controller)));
        let brokers = node.peers().addresses().into_iter().map(|(id, _)| id);
        let (term, last) = controller_floor(&reports, &brokers.collect())?;
        self.witness.set_controller_floor(term, last);
        Ok(true)
    }

    /// Makes this directory's epoch the registered one, after which all replicas that it may have
    /// lost something of are missing. Returns `false` if that must be tried again.
    pub(crate) async fn register_epoch(&self, controller: &ControllerHandle) -> bool {
        let registered = controller.read(|it| it.directory_epoch(self.me));
        let is_current = |it: &Witness| !it.is_reverted() && it.own.version.epoch == registered;
        if self.witness.read(is_current) {
            return true;
        }
        let Ok(arrival) = self.plan_arrival(registered).await else {
            return false;
        };
        let directory = self.witness.read(|it| it.own.version.directory);
        let decide = |metadata: &ClusterMetadata| {
            let is_ours = (metadata.broker(self.me)).is_some_and(|it| it.directory.0 == directory);
            let count = self.registered_count(metadata, self.me, &[]);
            let records = is_ours.then(|| metadata.decide_epoch(self.me, arrival, count));
            Ok::<_, Infallible>((records.unwrap_or_default(), ()))
        };
        if controller.change(decide).await.is_err() {
            return false;
        }

        // The evidence must stay until no replica of the old epoch is open.
        let (version, epoch) = controller.read(|it| (it.version(), it.directory_epoch(self.me)));
        if epoch != arrival.epoch || !controller.confirm_reconciled(version).await {
            return false;
        }
        if self.witness.read(Witness::has_lost_writes) {
            tracing::error!(
                "this data directory was reverted to an older copy; rebuilding the replicas whose records other brokers have"
            );
        }
        self.witness.change(Witness::begin_epoch);
        if self.witness.is_running() {
            // Runs are only compared within an epoch, so this one needs no time.
            self.witness.begin_run(0);
        }
        controller.request_reconcile(PartitionId::CONTROLLER);
        self.epoch_begun.notify_one();
        self.witness.store().await.is_ok() && !self.witness.is_reverted()
    }
}

/// Keeps the directory's write count and epoch current until the future is dropped, or the broker
/// must restart for the reason that is sent to `expel`.
pub(crate) async fn run(partitions: Arc<Partitions>, expel: watch::Sender<Option<String>>) {
    let Partitions {
        directories,
        controller,
        node,
        ..
    } = &*partitions;
    let (witness, mut waiting) = (&directories.witness, WaitLogger::default());
    for round in (0..PEERS_ROUND).cycle() {
        // A single broker has no one to show a count to.
        let pause = COUNT_INTERVAL * if node.has_peers() { 1 } else { PEERS_ROUND };
        drop(tokio::time::timeout(pause, witness.reverted.notified()).await);
        if witness.is_reverted() {
            // Close the replicas even if the controller is unavailable.
            controller.request_reconcile(PartitionId::CONTROLLER);
            if witness.is_controller_unsafe() {
                match directories.learn_controller_floor(node, controller).await {
                    Ok(true) => {}
                    Ok(false) => {
                        drop(witness.store().await);
                        expel.send_replace(Some(MUST_RESTART.to_owned()));
                        return;
                    }
                    Err(why) => waiting.log_reason(&why),
                }
            }
            directories.register_epoch(controller).await;
        }
        directories.begin_run(controller, &*partitions.clock).await;
        if !witness.is_running() || !node.has_peers() {
            continue;
        }

        let was_written = partitions.flusher.take_written();
        if was_written || (round == 0 && witness.has_news()) {
            witness.change(|witness| {
                if was_written {
                    witness.count_writes();
                }
            });
            drop(witness.store().await);
        }
    }
}
