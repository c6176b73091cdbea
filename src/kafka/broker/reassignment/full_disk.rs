//! Transfers leaderships away from a broker with a full disk to brokers with free space, so that
//! writes can continue.

use std::sync::Arc;
use std::time::Duration;

use ottla_controller::leadership::{AT_ONCE, hand_over};
use ottla_flush::blocking::on_disk;
use ottla_log::disk::{Disk, Lane};
use ottla_log::is_disk_full;
use ottla_raft::Group;

use super::Reassignment;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A full disk must regain this multiple of the usual free-space margin before it is no longer
/// considered full. This keeps leaderships from flapping.
const HYSTERESIS: u64 = 2;

/// Monitors free disk space until the future is dropped.
pub(crate) async fn run(this: Arc<Reassignment>, disk: Arc<dyn Disk>) {
    loop {
        let checked = Arc::clone(&disk);
        if let Ok(Ok(space)) = on_disk(&disk, Lane::Read, move || checked.space()).await {
            let was_full = this.node.full_disks.is_full(this.broker);
            let is_full = is_disk_full(space, if was_full { HYSTERESIS } else { 1 });
            let used = u128::from(space.total_bytes.saturating_sub(space.free_bytes));
            let percent = 100 * used / u128::from(space.total_bytes.max(1));
            this.node
                .set_disk_use(percent.try_into().unwrap_or(100), is_full);
            if is_full && !was_full {
                tracing::warn!(
                    free_bytes = space.free_bytes,
                    "the disk is full; transferring leaderships to other brokers"
                );
            }
            if is_full {
                this.transfer_some_leaderships().await;
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

impl Reassignment {
    /// Transfers a limited number of leaderships. Coordinator partitions go first, and hibernating
    /// partitions go last.
    async fn transfer_some_leaderships(&self) {
        if !self
            .node
            .alive()
            .into_iter()
            .any(|broker| self.node.full_disks.get(broker) == Some(false))
        {
            return;
        }
        if self.controller.leads() {
            self.transfer_to_broker_with_space(self.controller.group())
                .await;
        }

        let mut led = self.replicas.open();
        led.retain(|replica| replica.term().is_some());
        led.sort_by_cached_key(|replica| {
            (!replica.coordinates(), replica.group().is_hibernating())
        });
        let mut moved = 0;
        for replica in led {
            moved += usize::from(self.transfer_to_broker_with_space(replica.group()).await);
            if moved == AT_ONCE {
                break;
            }
        }
    }

    /// Transfers a group's leadership to a broker with free space, and returns whether it
    /// succeeded. Brokers on older releases are skipped, because they do not report their free
    /// space and would transfer the leadership back.
    async fn transfer_to_broker_with_space(&self, group: &Group) -> bool {
        let mut targets = group.others();
        targets.retain(|replica| self.node.full_disks.get(replica.broker) == Some(false));
        let spread = usize::try_from(group.id().partition.0)
            .unwrap_or(0)
            .checked_rem(targets.len());
        targets.rotate_left(spread.unwrap_or(0));
        // Skip the transfer unless a majority of the voters have free space, because a new leader
        // could not commit either.
        targets.retain(|target| {
            !self
                .node
                .full_disks
                .block_majority(target.broker, || group.members().voters)
        });
        for target in targets {
            if hand_over(&self.node, group, Some(target)).await {
                return true;
            }
        }
        false
    }
}
