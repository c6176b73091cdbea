//! Opens replicas again whose Raft core has ended while the broker goes on.
//!
//! Until then their partitions are named offline. The cause may be over after a while: the disk was full, or no other
//! replica could lend what is damaged. If a core ends again and again, the pauses grow.

use std::convert::Infallible;
use std::sync::Arc;

use tokio::sync::watch;
use tokio::time::Instant;

use super::online_repair::{AGAIN_AFTER, RetryState};
use super::state::Partitions;
use crate::controller::handle::ControllerHandle;
use crate::ids::{PartitionId, ReplicaId};
use crate::log::disk::Lane;
use crate::log::journal::Journal;
use crate::log::{Damage, Log};
use crate::machine::controller::Controller;
use crate::raft::blocking::on_disk;
use crate::replica::Replica;

impl Partitions {
    /// Names partitions offline whose Raft core here has ended, so that operators and other brokers know. If it is the
    /// controller's, the broker ends.
    pub(crate) async fn name_ended(&self, stop: &watch::Receiver<bool>) {
        let has_ended = |replica: &Arc<Replica>| !replica.group().is_alive();
        let awake = self.replicas.open_where(|replica| !replica.group().is_resting());
        let ended: Vec<Arc<Replica>> = awake.into_iter().filter(has_ended).collect();
        let is_controller_whole = self.controller.is_alive();
        // A stop ends all cores.
        if *stop.borrow() {
            return;
        }
        if !is_controller_whole {
            crate::sync::broken("the controller's replica");
        }
        let reason: Arc<str> = "its replica has ended (see the error above); it is opened again after a while".into();
        for replica in &ended {
            // This does nothing if the partition was deleted or has another replica by now.
            if self.replicas.take_offline(replica, &reason) {
                tracing::error!(partition = %replica.id(), %reason, "a partition is offline");
                self.stop_coordinator(replica.id());
                replica.close().await;
                self.open_again(replica.id(), replica.log().damage());
            }
        }
        if !ended.is_empty() {
            self.count_partitions();
        }
    }

    /// Opens a partition again after its pause.
    pub(crate) fn open_again(&self, id: PartitionId, damage: Vec<Damage>) {
        let after = self.ended.pause(id, Instant::now());
        let (ended, controller) = (Arc::clone(&self.ended), Arc::clone(&self.controller));
        self.tasks.spawn(async move {
            tokio::time::sleep(after).await;
            if ended.has(id) {
                ended.open(&controller, id, damage);
            }
        });
    }
}

impl Partitions {
    /// Retries to mend a log that was too damaged to be opened, then has its partition opened. A replica that was open
    /// before (`has_met`) is opened even if no other one has what is missing. If only the newest state of the log
    /// counts (`is_state`), the others may have purged the missing entries. The replica is then given up once another
    /// one leads, and a new one is filled from that state.
    pub(crate) fn open_when_mended(&self, log: Arc<Log>, me: ReplicaId, (has_met, is_state): (bool, bool)) {
        let (replica_repair, controller, node) =
            (Arc::clone(&self.replica_repair), Arc::clone(&self.controller), Arc::clone(&self.node));
        let (ended, journal) = (Arc::clone(&self.ended), Arc::clone(&self.journal));
        self.tasks.spawn(async move {
            let (id, mut again) = (log.id(), RetryState::new());
            loop {
                tokio::time::sleep(AGAIN_AFTER).await;
                if !again.is_due(replica_repair.heard(id)) {
                    continue;
                }
                let are_all_heard = replica_repair.peers(id).len() == again.heard.len();
                let mended = replica_repair.mend(&log).await;
                if log.is_closed() {
                    // The partition was deleted, or its replica moved to another broker.
                    return;
                }
                let Err(why) = mended else { break };
                if is_state && node.leader(id).is_some() && give_up(&controller, &journal, &log, me).await {
                    break;
                }
                again.failed(id, &why);
                if has_met && are_all_heard {
                    break;
                }
            }
            drop(log);
            ended.open(&controller, id, Vec::new());
        });
    }
}

/// Has the controller replace a replica that cannot be mended, then removes its files. Returns whether both worked.
async fn give_up(controller: &ControllerHandle, journal: &Arc<Journal>, log: &Arc<Log>, me: ReplicaId) -> bool {
    let id = log.id();
    let damaged = [(id, me)];
    let replace = |controller: &Controller| Ok::<_, Infallible>((controller.decide_replace_replicas(&damaged), ()));
    if controller.change(replace).await.is_err() {
        return false;
    }
    tracing::warn!(partition = %id, replica = %me, "a replica that cannot be mended begins anew, and is filled by the others");
    // Only after that: with an empty log, the old replica would vote as if it had acknowledged nothing.
    let (disk, threads, journal) = (log.disk(), log.disk(), Arc::clone(journal));
    let removed = on_disk(&threads, Lane::Background, move || {
        journal.remove_group(id, Box::new(drop));
        disk.remove_dir_all(&crate::log::directory(id))
    });
    matches!(removed.await, Ok(Ok(())))
}
