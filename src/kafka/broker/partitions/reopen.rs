//! Reopens replicas whose Raft core has terminated while the broker keeps running.
//!
//! Such a partition is marked offline until it is reopened. The cause may be temporary, such as a
//! full disk, or a corrupt range that no other replica could supply yet. If a core terminates
//! repeatedly, the backoff grows.

use std::convert::Infallible;
use std::sync::Arc;

use ottla_base::ids::{PartitionId, ReplicaId};
use ottla_controller::handle::ControllerHandle;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::Lane;
use ottla_log::journal::Journal;
use ottla_log::{CorruptRange, Log};
use ottla_replica::Replica;
use ottla_state::metadata::ClusterMetadata;
use tokio::sync::watch;
use tokio::time::Instant;

use super::divergence::first_lost_entry;
use super::online_repair::{REPAIR_BACKOFF_MIN, RepairBackoff};
use super::state::Partitions;

impl Partitions {
    /// Marks partitions as offline if their local Raft core has terminated, so that operators and
    /// other brokers can see the failure. If the controller's core has terminated, the broker
    /// exits.
    pub(crate) async fn mark_terminated_offline(&self, stop: &watch::Receiver<bool>) {
        let has_ended = |replica: &Arc<Replica>| !replica.group().is_alive();
        let awake = self.replicas.awake();
        let ended: Vec<Arc<Replica>> = awake.into_iter().filter(has_ended).collect();
        let is_controller_whole = self.controller.is_alive();
        // During shutdown, all cores are expected to terminate.
        if *stop.borrow() {
            return;
        }
        if !is_controller_whole {
            ottla_base::sync::broken("the controller's replica");
        }

        let reason: Arc<str> = "its replica has terminated (see the error above) and will be \
                                reopened after a backoff"
            .into();
        for replica in &ended {
            // This is a no-op if the partition has since been deleted or its replica replaced.
            if self.replicas.take_offline(replica, &reason) {
                tracing::error!(partition = %replica.id(), %reason, "a partition is offline");
                self.stop_coordinator(replica.id());
                replica.close().await;
                // A replica that is being rebuilt may have files from before an accepted loss.
                let is_rebuilt = self.controller.read(|it| {
                    let moving = it.pending_reassignment(replica.id());
                    moving.is_some_and(|it| it.adding.contains(&replica.group().me()))
                });
                let may_diverge = is_rebuilt || self.page_cache_topics.has(replica.id().topic);
                let suspect =
                    may_diverge.then(|| (replica.group().me(), Arc::clone(replica.log())));
                self.schedule_reopen(replica.id(), replica.log().damage(), suspect);
            }
        }
        if !ended.is_empty() {
            self.count_partitions();
        }
    }

    /// Schedules a partition to be reopened after its backoff. A `suspect` replica is rebuilt
    /// instead if its leader lacks entries that are committed in its log.
    pub(crate) fn schedule_reopen(
        &self,
        id: PartitionId,
        damage: Vec<CorruptRange>,
        suspect: Option<(ReplicaId, Arc<Log>)>,
    ) {
        let after = self.ended.next_backoff(id, Instant::now());
        let (ended, controller) = (Arc::clone(&self.ended), Arc::clone(&self.controller));
        let node = Arc::clone(&self.node);
        self.tasks.spawn(async move {
            tokio::time::sleep(after).await;
            if let Some((me, log)) = suspect
                && let Some(lost) = first_lost_entry(&node, &log).await
            {
                ended.diverged.lock().insert(id, (me, lost));
            }
            if ended.has(id) {
                ended.request_reopen(&controller, id, damage);
            }
        });
    }
}

impl Partitions {
    /// Spawns a task that keeps trying to repair a log that was too corrupt to open, and then
    /// reopens the partition.
    ///
    /// - `has_met`: the replica was open before. It is reopened even if no other replica has the
    ///   missing entries.
    /// - `may_rebuild`: only the latest state of the log matters, or the replica is still being
    ///   added. The other replicas may have purged the missing entries. Once one of them is the
    ///   leader, this replica is discarded and rebuilt.
    pub(crate) fn reopen_after_repair(
        &self,
        log: Arc<Log>,
        me: ReplicaId,
        (has_met, may_rebuild): (bool, bool),
    ) {
        let (replica_repair, controller, node) = (
            Arc::clone(&self.replica_repair),
            Arc::clone(&self.controller),
            Arc::clone(&self.node),
        );
        let (ended, journal) = (Arc::clone(&self.ended), Arc::clone(&self.journal));
        self.tasks.spawn(async move {
            let (id, mut again) = (log.id(), RepairBackoff::new());
            loop {
                tokio::time::sleep(REPAIR_BACKOFF_MIN).await;
                if !again.is_due(replica_repair.reachable_peers(id)) {
                    continue;
                }

                let are_all_reachable = replica_repair.peers(id).len() == again.reachable.len();
                let outcome = replica_repair.repair_log(&log).await;
                if log.is_closed() {
                    // The partition was deleted, or its replica moved to another broker.
                    return;
                }
                let Err(why) = outcome else { break };
                if may_rebuild
                    && node.leader(id).is_some()
                    && discard_corrupt_replica(&controller, &journal, &log, me).await
                {
                    break;
                }
                again.failed(id, &why);
                if has_met && are_all_reachable {
                    break;
                }
            }
            drop(log);
            ended.request_reopen(&controller, id, Vec::new());
        });
    }
}

/// Asks the controller to replace a replica that cannot be repaired, then deletes its files.
/// Returns whether both steps succeeded.
async fn discard_corrupt_replica(
    controller: &ControllerHandle,
    journal: &Arc<Journal>,
    log: &Arc<Log>,
    me: ReplicaId,
) -> bool {
    let id = log.id();
    let damaged = [(id, me)];
    let replace = |controller: &ClusterMetadata| {
        Ok::<_, Infallible>((controller.decide_replace_replicas(&damaged), ()))
    };
    if controller.change(replace).await.is_err() {
        return false;
    }
    tracing::warn!(partition = %id, replica = %me, "a replica cannot be repaired; rebuilding it from the other replicas");

    // Delete the files only after the replacement is committed. With an empty log, the old
    // incarnation would vote as if it had never acknowledged anything.
    let is_listed = controller.read(|it| it.replicas(id).is_some_and(|all| all.contains(&me)));
    assert!(
        !is_listed,
        "forgotten-never-votes: the replica of {id} was not replaced"
    );
    ottla_replica::close_log(log).await;
    let (disk, threads, journal) = (log.disk(), log.disk(), Arc::clone(journal));
    let removed = on_disk(&threads, Lane::Background, move || {
        journal.remove_group(id, Box::new(drop));
        disk.remove_dir_all(&ottla_log::directory(id))
    });
    matches!(removed.await, Ok(Ok(())))
}
