//! Planned changes of leaders: transfers, and elections of preferred replicas.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use tokio::time::Instant;

pub use crate::cluster::Elected;
use crate::cluster::calls;
use crate::controller::handle::ControllerHandle;
use crate::ids::{BrokerId, PartitionId, ReplicaId};
use crate::raft::{Group, Node};
use crate::replica::{Replica, ReplicaSet};

/// How many entries a replica may lack and still take over or get a vote.
pub const BEHIND_MAX: u64 = 64;
/// Groups that are worked on at the same time.
pub const AT_ONCE: usize = 64;
/// How long to wait until the next leader has caught up, and then until it leads.
const PATIENCE: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// How often the transfer is tried while the next leader catches up.
const CATCH_UP_LOOK: Duration = Duration::from_millis(100);

/// Asks another replica to lead, if one can. Returns whether one was asked. This broker then serves the group no more.
pub async fn hand_over(node: &Node, group: &Group, to: Option<ReplicaId>) -> bool {
    let members = group.members();
    let [voters] = members.voters.as_slice() else { return false };
    let fits = |replica: &ReplicaId| {
        *replica != group.me() && node.is_alive(replica.broker) && members.is_caught_up(*replica, BEHIND_MAX)
    };
    let mut able: Vec<ReplicaId> = voters.iter().copied().filter(fits).collect();
    let has_space = |replica: &ReplicaId| !node.full_disks.is_full(replica.broker);
    if to.is_none() && able.iter().any(has_space) {
        able.retain(has_space);
    }
    let spread = usize::try_from(group.id().partition.0).unwrap_or(0);
    let to = match to {
        Some(to) => able.contains(&to).then_some(to),
        None => able.get(spread % able.len().max(1)).copied(),
    };
    let Some(to) = to else { return false };
    // The other brokers would elect no leader while this one claims the group.
    node.withdraw(group.id());
    group.transfer(to).await;
    true
}

/// Has the preferred replicas lead those partitions that this broker leads. Returns the outcomes in the same order.
pub async fn elect_preferred(
    node: &Node,
    controller: &ControllerHandle,
    replicas: &ReplicaSet,
    partitions: &[PartitionId],
) -> Vec<Elected> {
    let elect = |id: PartitionId| async move {
        let Some(replica) = replicas.get(id).filter(|replica| replica.term().is_some()) else {
            return Elected::NotLeader;
        };
        let preferred = controller.read(|controller| controller.replicas(id)?.first().copied());
        match preferred {
            Some(preferred) if preferred == replica.group().me() => Elected::NotNeeded,
            Some(preferred) if node.full_disks.is_full(preferred.broker) => Elected::Unavailable,
            Some(preferred) => elect_one(node, &replica, preferred).await,
            None => Elected::NotNeeded,
        }
    };
    let distinct: BTreeSet<PartitionId> = partitions.iter().copied().collect();
    let outcomes = futures::stream::iter(distinct).map(|id| async move { (id, elect(id).await) });
    let outcomes: std::collections::BTreeMap<PartitionId, Elected> = outcomes.buffer_unordered(AT_ONCE).collect().await;
    partitions.iter().map(|id| outcomes[id]).collect()
}

/// Like [`elect_preferred`], for partitions that another broker leads.
pub async fn elect_elsewhere(node: &Node, leader: BrokerId, partitions: &[PartitionId]) -> Vec<Elected> {
    let asked = match node.peers().link(leader) {
        Some(link) => calls::elect(&link, partitions).await.map_err(|error| error.to_string()),
        None => Err("no address of it is known".to_owned()),
    };
    asked.unwrap_or_else(|error| {
        tracing::warn!(leader = leader.0, error, "a broker could not be asked to hand leaderships over");
        vec![Elected::Unavailable; partitions.len()]
    })
}

async fn elect_one(node: &Node, replica: &Replica, preferred: ReplicaId) -> Elected {
    let id = replica.id();
    let deadline = Instant::now() + PATIENCE;
    while !hand_over(node, replica.group(), Some(preferred)).await {
        if !node.is_alive(preferred.broker) || replica.term().is_none() || Instant::now() >= deadline {
            return Elected::Unavailable;
        }
        // A replica that has just come back hears from a heartbeat what it has missed.
        replica.group().heartbeat().await;
        tokio::time::sleep(CATCH_UP_LOOK).await;
    }
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        if node.leader(id).is_some_and(|(leader, _)| leader == preferred.broker) {
            return Elected::Done;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Elected::Unavailable
}
