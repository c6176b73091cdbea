//! A broker whose disk is full hands its leaderships to replicas on brokers with space, where writes can go on.

use std::sync::Arc;
use std::time::Duration;

use super::Reassignment;
use crate::controller::leadership::{AT_ONCE, hand_over};
use crate::log::disk::{Disk, Lane};
use crate::log::is_disk_full;
use crate::raft::Group;
use crate::raft::blocking::on_disk;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A full disk needs this many times the margin before it counts as free again, so that leaderships do not flap.
const HYSTERESIS: u64 = 2;

/// Runs until it is dropped.
pub(crate) async fn run(this: Arc<Reassignment>, disk: Arc<dyn Disk>) {
    loop {
        let checked = Arc::clone(&disk);
        if let Ok(Ok(space)) = on_disk(&disk, Lane::Read, move || checked.space()).await {
            let was_full = this.node.full_disks.is_full(this.broker);
            let is_full = is_disk_full(space, if was_full { HYSTERESIS } else { 1 });
            this.node.full_disks.set(this.broker, Some(is_full));
            if is_full && !was_full {
                tracing::warn!(
                    free_bytes = space.free_bytes,
                    "leaderships move to other brokers, because this one's disk is full"
                );
            }
            if is_full {
                this.hand_over_some().await;
            }
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

impl Reassignment {
    /// Hands over a limited number of leaderships: those of coordinators first, and of hibernating partitions last.
    async fn hand_over_some(&self) {
        if !self.node.alive().into_iter().any(|broker| self.node.full_disks.get(broker) == Some(false)) {
            return;
        }
        if self.controller.leads() {
            self.hand_to_broker_with_space(self.controller.group()).await;
        }

        let mut led = self.replicas.open();
        led.retain(|replica| replica.term().is_some());
        led.sort_by_cached_key(|replica| (!replica.coordinates(), replica.group().is_resting()));
        let mut moved = 0;
        for replica in led {
            moved += usize::from(self.hand_to_broker_with_space(replica.group()).await);
            if moved == AT_ONCE {
                break;
            }
        }
    }

    /// An older broker is no target: it does not report its space, and would hand the leadership back.
    async fn hand_to_broker_with_space(&self, group: &Group) -> bool {
        let mut targets = group.others();
        targets.retain(|replica| self.node.full_disks.get(replica.broker) == Some(false));
        let spread = usize::try_from(group.id().partition.0).unwrap_or(0).checked_rem(targets.len());
        targets.rotate_left(spread.unwrap_or(0));
        // Without a majority that has space, another leader could commit no more than this one.
        targets.retain(|target| !self.node.full_disks.block_majority(target.broker, || group.members().voters));
        for target in targets {
            if hand_over(&self.node, group, Some(target)).await {
                return true;
            }
        }
        false
    }
}
