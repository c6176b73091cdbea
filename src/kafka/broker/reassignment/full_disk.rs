//! Transfers leaderships away from a broker with a full disk to brokers with free space, so that
//! writes can continue.

use std::sync::Arc;
use std::time::Duration;

use ottla_controller::leadership::{AT_ONCE, hand_over};
use ottla_flush::blocking::on_disk;
use ottla_log::disk::Lane;
use ottla_log::is_disk_full;
use ottla_raft::Group;

use super::Reassignment;
use crate::partitions::Partitions;
use crate::partitions::full_disks::BlockedLeaders;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A full disk must regain this multiple of the usual free-space margin before it is no longer
/// considered full. This keeps leaderships from flapping.
const HYSTERESIS: u64 = 2;
/// A disk that has refused a leader's entries counts as full until it has more space, or for this
/// many checks. Otherwise, that leader would accept more records that do not fit.
const REFUSAL_CHECKS: u32 = 30;

/// Monitors free disk space until the future is dropped.
pub(crate) async fn run(this: Arc<Reassignment>, partitions: Arc<Partitions>) {
    let (disk, mut blocked) = (&partitions.disk, BlockedLeaders::default());
    // The free bytes at the last refusal, and the remaining checks.
    let mut refused: Option<(u64, u32)> = None;
    let mut last_free = u64::MAX;
    loop {
        let refusals = this.node.full_disks.take_refusals();
        partitions.drop_blocked_tails(&refusals, &mut blocked).await;
        partitions.follow_deletions(&refusals).await;

        let checked = Arc::clone(disk);
        if let Ok(Ok(space)) = on_disk(disk, Lane::Read, move || checked.space()).await {
            // Space may have been freed between the refusal and this check.
            let least_free = std::mem::replace(&mut last_free, space.free_bytes).min(last_free);
            refused = match refusals.values().any(|by| by.contains(&this.broker)) {
                true => Some((least_free, REFUSAL_CHECKS)),
                false => (refused.filter(|(free, _)| space.free_bytes <= *free))
                    .and_then(|(free, checks)| Some((free, checks.checked_sub(1)?))),
            };
            let was_full = this.node.full_disks.is_full(this.broker);
            let is_full =
                refused.is_some() || is_disk_full(space, if was_full { HYSTERESIS } else { 1 });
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
    /// succeeded.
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
