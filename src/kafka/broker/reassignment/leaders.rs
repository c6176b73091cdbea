//! Returns leaderships to their preferred replicas, and transfers them away before shutdown.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use ottla_base::ids::{BrokerId, PartitionId, ReplicaId};
use ottla_controller::leadership::{AT_ONCE, Transfer, hand_over, hand_over_when_drained};
use ottla_replica::Replica;
use tokio::time::Instant;

use super::Reassignment;
use super::availability::AvailabilityTracker;
use super::pending_checks::{MembershipCheck, PendingChecks};

/// The maximum number of awake partitions whose leadership a broker returns per round. It is
/// limited because clients must discover each new leader.
const AWAKE_RETURNS_MAX: usize = 8;
/// The maximum number of hibernating partitions whose leadership a broker returns per
/// [`HIBERNATING_RETURNS_INTERVAL`]. No producer is waiting for them.
const HIBERNATING_RETURNS_MAX: usize = 64;
const HIBERNATING_RETURNS_INTERVAL: Duration = Duration::from_secs(1);
/// The number of partitions that are examined per preferred broker and round.
const EXAMINED_MAX: usize = 1024;
/// The maximum number of hibernating partitions that a stopping broker transfers. The others elect
/// a leader when they are needed.
const HIBERNATING_TRANSFERS_MAX: usize = 256;
/// How long a stopping broker waits for other brokers to take over its leaderships.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a stopping broker checks whether its leadership transfers have completed.
const TRANSFER_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How urgently a partition needs a leader, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Coordinator,
    Awake,
    Hibernating,
}

impl Urgency {
    fn of(replica: &Replica) -> Self {
        if replica.coordinates() {
            Self::Coordinator
        } else if replica.group().is_hibernating() {
            Self::Hibernating
        } else {
            Self::Awake
        }
    }
}

/// Returns the partitions that a stopping broker transfers, most urgent first.
fn transfer_order<T>(mut led: Vec<(Urgency, T)>) -> Vec<T> {
    led.sort_by_key(|(urgency, _)| *urgency);
    let urgent = led.partition_point(|(urgency, _)| *urgency < Urgency::Hibernating);
    led.truncate(urgent + HIBERNATING_TRANSFERS_MAX);
    led.into_iter().map(|(_, partition)| partition).collect()
}

impl Reassignment {
    /// Transfers leaderships back to the preferred replicas, a few at a time, once their brokers
    /// have been reachable for long enough. `hibernating_at` is the last time that hibernating
    /// partitions were transferred.
    pub(super) async fn restore_preferred_leaders(
        &self,
        availability: &AvailabilityTracker,
        pending: &mut PendingChecks,
        hibernating_at: &mut Option<Instant>,
    ) {
        let can_lead = |broker: &BrokerId| {
            availability.is_steady(*broker)
                && self.node.can_lead(*broker)
                && !self.node.peers().has_just_moved(*broker)
                && !self.node.full_disks.is_full(*broker)
                && !self.controller.read(|it| it.is_draining(*broker))
        };
        let mut brokers = pending.preferred_brokers();
        brokers.retain(can_lead);

        let (mut awake, mut hibernating) = (Vec::new(), Vec::new());
        for broker in brokers {
            for id in pending.next_preferring(broker, EXAMINED_MAX) {
                let replica = self.replicas.get(id);
                match replica.filter(|replica| replica.group().term().is_some()) {
                    None => pending.record_result(id, MembershipCheck::default()),
                    Some(replica) if replica.group().is_hibernating() => {
                        hibernating.push((replica, broker));
                    }
                    Some(replica) => awake.push((replica, broker)),
                }
            }
        }

        self.return_leaderships(awake, AWAKE_RETURNS_MAX).await;
        if !hibernating.is_empty()
            && hibernating_at.is_none_or(|at| at.elapsed() >= HIBERNATING_RETURNS_INTERVAL)
        {
            *hibernating_at = Some(Instant::now());
            self.return_leaderships(hibernating, HIBERNATING_RETURNS_MAX)
                .await;
        }
    }

    /// Transfers up to `most` of the partitions, each to its preferred replica on the given broker.
    async fn return_leaderships(&self, mut partitions: Vec<(Arc<Replica>, BrokerId)>, most: usize) {
        // In a fixed order, the next round continues with the partitions that are draining.
        partitions.sort_by_key(|(replica, _)| replica.id());
        let mut returned = 0;
        for (replica, broker) in partitions {
            if returned == most {
                return;
            }
            let Some(preferred) = self.preferred_on(&replica, broker) else {
                continue;
            };
            let transfer =
                hand_over_when_drained(&self.node, replica.group(), Some(preferred)).await;
            returned += usize::from(transfer != Transfer::NoSuccessor);
            if transfer == Transfer::Started {
                tracing::debug!(partition = %replica.id(), to = %preferred, "transferred leadership to the preferred replica");
            }
        }
    }

    /// Returns the partition's preferred replica, if it is still on `broker` and the local replica
    /// serves as the leader.
    fn preferred_on(&self, replica: &Replica, broker: BrokerId) -> Option<ReplicaId> {
        replica.term()?;
        let preferred = self
            .controller
            .read(|it| it.replicas(replica.id())?.first().copied());
        preferred.filter(|preferred| preferred.broker == broker)
    }

    /// Transfers leaderships before shutdown, and waits for the new leaders to take over.
    pub(crate) async fn transfer_all_leaderships(&self) {
        let node = &self.node;
        let mut moved = Vec::new();
        if self.controller.leads() && hand_over(node, self.controller.group(), None).await {
            moved.push(PartitionId::CONTROLLER);
        }

        let open = self.replicas.open().into_iter();
        let led = open.filter(|replica| replica.term().is_some());
        let mut led = transfer_order(led.map(|it| (Urgency::of(&it), it)).collect());
        while !led.is_empty() {
            let moving =
                futures::stream::iter(std::mem::take(&mut led)).map(|replica| async move {
                    (
                        hand_over_when_drained(node, replica.group(), None).await,
                        replica,
                    )
                });
            for (transfer, replica) in moving.buffer_unordered(AT_ONCE).collect::<Vec<_>>().await {
                match transfer {
                    Transfer::Started => moved.push(replica.id()),
                    Transfer::Draining => led.push(replica),
                    Transfer::NoSuccessor => {}
                }
            }
            if !led.is_empty() {
                tokio::time::sleep(TRANSFER_POLL_INTERVAL).await;
                led.retain(|replica| replica.group().term().is_some());
            }
        }

        let count = moved.len();
        let deadline = Instant::now() + node.timing().extend(TRANSFER_TIMEOUT);
        while !moved.is_empty() && Instant::now() < deadline {
            tokio::time::sleep(TRANSFER_POLL_INTERVAL).await;
            moved.retain(|id| node.leader(*id).is_none());
        }
        if count > 0 {
            tracing::info!(
                count,
                without_leader = moved.len(),
                "transferred leaderships"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopping_broker_transfers_all_partitions_in_use_and_few_hibernating_ones() {
        let urgency = |n| match n {
            9_999 => Urgency::Coordinator,
            9_000.. => Urgency::Awake,
            _ => Urgency::Hibernating,
        };
        let order = transfer_order((0..10_000).map(|n| (urgency(n), n)).collect());
        let expected: Vec<usize> = [9_999]
            .into_iter()
            .chain(9_000..9_999)
            .chain(0..HIBERNATING_TRANSFERS_MAX)
            .collect();
        assert_eq!(order, expected);
    }
}
