//! Planned leadership changes: leadership transfers and preferred leader elections.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use ottla_base::ids::{BrokerId, PartitionId, ReplicaId};
use ottla_raft::{Group, Node};
use ottla_replica::{Replica, ReplicaSet};
pub use ottla_rpc::ElectionOutcome;
use ottla_rpc::calls;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::handle::ControllerHandle;

/// The maximum lag, in entries, at which a replica may still take over leadership or become a
/// voter.
pub const BEHIND_MAX: u64 = 64;
/// The maximum number of groups that are processed concurrently.
pub const AT_ONCE: usize = 64;
/// How long to wait for the transfer target to catch up, and then again for it to become the
/// leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How often a transfer is retried while the target catches up.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The result of [`hand_over_when_drained`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transfer {
    /// This broker has stopped serving the group.
    Started,
    /// Share group members are finishing their records. The caller must try again.
    Draining,
    /// No suitable replica can take over.
    NoSuccessor,
}

/// Like [`hand_over`], for a transfer that is not urgent.
pub async fn hand_over_when_drained(node: &Node, group: &Group, to: Option<ReplicaId>) -> Transfer {
    let Some(to) = successor(node, group, to) else {
        return Transfer::NoSuccessor;
    };
    if !drain(node, group.id()) {
        return Transfer::Draining;
    }
    transfer(node, group, to).await;
    Transfer::Started
}

/// Starts a leadership transfer to `to`, or to any eligible voter if `to` is `None`. Returns
/// whether a transfer was started, in which case this broker stops serving the group.
pub async fn hand_over(node: &Node, group: &Group, to: Option<ReplicaId>) -> bool {
    let Some(to) = successor(node, group, to) else {
        return false;
    };
    transfer(node, group, to).await;
    true
}

fn drain(node: &Node, id: PartitionId) -> bool {
    node.transfer_hook().is_none_or(|it| it.drain(id))
}

fn successor(node: &Node, group: &Group, to: Option<ReplicaId>) -> Option<ReplicaId> {
    let members = group.members();
    let [voters] = members.voters.as_slice() else {
        return None;
    };
    let fits = |replica: &ReplicaId| {
        *replica != group.me()
            && node.can_lead(replica.broker)
            && members.is_caught_up(*replica, BEHIND_MAX)
    };
    let mut able: Vec<ReplicaId> = voters.iter().copied().filter(fits).collect();
    let has_space = |replica: &ReplicaId| !node.full_disks.is_full(replica.broker);
    if to.is_none() && able.iter().any(has_space) {
        able.retain(has_space);
    }

    let spread = usize::try_from(group.id().partition.0).unwrap_or(0);
    match to {
        Some(to) => able.contains(&to).then_some(to),
        None => able.get(spread % able.len().max(1)).copied(),
    }
}

async fn transfer(node: &Node, group: &Group, to: ReplicaId) {
    if let Some(hook) = node.transfer_hook() {
        hook.seal(group.id()).await;
    }
    // Withdraw the claim first, because the other brokers do not elect a leader while this broker
    // claims the group.
    node.withdraw(group.id());
    group.transfer(to).await;
}

/// Transfers leadership of the given partitions from this broker to their preferred replicas.
/// Returns the outcomes in the order of `partitions`.
pub async fn elect_preferred(
    node: &Node,
    controller: &ControllerHandle,
    replicas: &ReplicaSet,
    partitions: &[PartitionId],
) -> Vec<ElectionOutcome> {
    let transfers = &Semaphore::new(AT_ONCE);
    let elect = |id: PartitionId| async move {
        let Some(replica) = replicas.get(id).filter(|replica| replica.term().is_some()) else {
            return ElectionOutcome::NotLeader;
        };
        let preferred = controller.read(|controller| controller.replicas(id)?.first().copied());
        match preferred {
            Some(preferred) if preferred == replica.group().me() => ElectionOutcome::NotNeeded,
            Some(preferred) if node.full_disks.is_full(preferred.broker) => {
                ElectionOutcome::Unavailable
            }
            Some(preferred) => {
                // All partitions drain at once, so that the request takes one drain timeout at most.
                while node.can_lead(preferred.broker) && !drain(node, id) {
                    tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
                }
                let _permit = transfers.acquire().await;
                Box::pin(elect_one(node, &replica, preferred)).await
            }
            None => ElectionOutcome::NotNeeded,
        }
    };

    let distinct: BTreeSet<PartitionId> = partitions.iter().copied().collect();
    let outcomes = futures::stream::iter(distinct).map(|id| async move { (id, elect(id).await) });
    let outcomes: std::collections::BTreeMap<PartitionId, ElectionOutcome> =
        outcomes.buffer_unordered(usize::MAX).collect().await;
    partitions.iter().map(|id| outcomes[id]).collect()
}

/// Like [`elect_preferred`], for partitions that another broker leads.
pub async fn elect_elsewhere(
    node: &Node,
    leader: BrokerId,
    partitions: &[PartitionId],
) -> Vec<ElectionOutcome> {
    // The call may wait for share groups, so its timeout is too long to detect a failure.
    let failed = async {
        loop {
            tokio::time::sleep(TRANSFER_TIMEOUT).await;
            if !node.is_alive(leader) {
                break;
            }
        }
    };
    let asked = match node.peers().link(leader) {
        Some(link) => tokio::select! {
            biased;
            outcomes = calls::elect(&link, partitions) => outcomes.map_err(|it| it.to_string()),
            () = failed => Err("the broker is unreachable".to_owned()),
        },
        None => Err("the broker's address is unknown".to_owned()),
    };
    asked.unwrap_or_else(|error| {
        tracing::warn!(
            leader = leader.0,
            error,
            "failed to request leadership transfers from a broker"
        );
        vec![ElectionOutcome::Unavailable; partitions.len()]
    })
}

async fn elect_one(node: &Node, replica: &Replica, preferred: ReplicaId) -> ElectionOutcome {
    let id = replica.id();
    let timeout = node.timing().extend(TRANSFER_TIMEOUT);
    let mut deadline = Instant::now() + timeout;
    loop {
        match hand_over_when_drained(node, replica.group(), Some(preferred)).await {
            Transfer::Started => break,
            Transfer::Draining => deadline = Instant::now() + timeout,
            Transfer::NoSuccessor => {}
        }
        if !node.can_lead(preferred.broker)
            || replica.term().is_none()
            || Instant::now() >= deadline
        {
            return ElectionOutcome::Unavailable;
        }
        // A Raft heartbeat makes a replica that has just come back start catching up.
        replica.group().heartbeat().await;
        tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
    }

    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        if node
            .leader(id)
            .is_some_and(|(leader, _)| leader == preferred.broker)
        {
            return ElectionOutcome::Done;
        }
        tokio::time::sleep(LEADER_POLL_INTERVAL).await;
    }
    ElectionOutcome::Unavailable
}
