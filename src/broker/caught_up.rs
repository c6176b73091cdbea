//! Decides whether this broker has caught up once since its start, so that the next one may be restarted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use super::partitions::Partitions;
use super::remote_offsets::RemoteOffsets;
use crate::controller::ControllerHandle;
use crate::ids::{Offset, PartitionId};
use crate::machine::controller::Scope;
use crate::raft::Node;
use crate::replica::ReplicaSet;

/// After this long, leaderless and offline partitions no longer count. They cannot catch up, and one of them must not
/// take all brokers out of a load balancer.
const UNAVAILABLE_COUNTS_FOR: Duration = Duration::from_secs(60);
/// How long an older leader, which reports no offsets, may still list a restarted replica as in sync.
const IN_SYNC_IS_STALE_FOR: Duration = Duration::from_secs(3);

pub(super) struct CaughtUp {
    node: Arc<Node>,
    controller: Arc<ControllerHandle>,
    replicas: Arc<ReplicaSet>,
    started: Instant,
    /// The groups that were not seen in sync yet, each with the first high watermark that its leader has reported.
    /// Under load, all may never be in sync at the same moment.
    pending: Mutex<BTreeMap<PartitionId, Option<Offset>>>,
}

impl CaughtUp {
    pub(super) fn new(partitions: &Partitions) -> Self {
        let pending = partitions
            .wanted(&Scope::all())
            .into_keys()
            .chain([PartitionId::CONTROLLER])
            .map(|id| (id, None))
            .collect();
        Self {
            node: Arc::clone(&partitions.node),
            controller: Arc::clone(&partitions.controller),
            replicas: Arc::clone(&partitions.replicas),
            started: Instant::now(),
            pending: Mutex::new(pending),
        }
    }

    /// The error says what is still behind.
    pub(super) async fn check(&self) -> Result<(), String> {
        let mut left = self.pending.lock().await;
        // The in-sync replicas that a leader announces may date from before a quick restart.
        let mut leaders = RemoteOffsets::default();
        leaders.track(&left.iter().filter(|(_, target)| target.is_none()).map(|(id, _)| *id).collect());
        leaders.refresh(&self.node, &self.controller).await;
        left.retain(|id, target| {
            *target = target.or_else(|| Some(leaders.get(*id)?.end));
            !(self.is_in_sync(*id) && self.has_reached(*id, *target))
        });

        let Some(first) = left.keys().next() else { return Ok(()) };
        let name = self.controller.topic_name(first.topic).map(|topic| format!("{topic}-{}", first.partition.0));
        Err(format!(
            "replicas not in sync yet: {}, including {}",
            left.len(),
            name.as_deref().unwrap_or("the cluster metadata")
        ))
    }

    fn has_reached(&self, id: PartitionId, target: Option<Offset>) -> bool {
        let Some(replica) = self.replicas.get(id).filter(|replica| replica.term().is_none()) else { return true };
        match target {
            Some(target) => replica.log().state().log_end_offset >= target,
            None => self.started.elapsed() > IN_SYNC_IS_STALE_FOR,
        }
    }

    fn is_in_sync(&self, id: PartitionId) -> bool {
        let (me, is_late) = (self.node.me(), self.started.elapsed() > UNAVAILABLE_COUNTS_FOR);
        if id == PartitionId::CONTROLLER {
            return self.has_controller_role(is_late);
        }
        let is_assigned =
            self.controller.read(|it| it.replicas(id).is_some_and(|all| all.iter().any(|it| it.broker == me)));
        if !is_assigned {
            return true;
        }
        let (Some(replica), Some(_)) = (self.replicas.get(id), self.node.told_leader(id)) else { return is_late };

        // A replica that replaces a lost one votes only once it is filled.
        let is_voter =
            matches!(replica.group().members().voters.as_slice(), [voters] if voters.contains(&replica.group().me()));
        is_voter && self.controller.read(|it| it.holders(id).contains(&me)) && !self.node.behind(id).contains(&me)
    }

    /// Whether this broker votes in the controller's group, or is not going to. Its start has waited for that log.
    fn has_controller_role(&self, is_late: bool) -> bool {
        let group = self.controller.group();
        let members = group.members();
        let [voters] = members.voters.as_slice() else { return false };
        let replaces_voter = voters.iter().any(|voter| voter.broker == group.me().broker);
        let brokers = self.controller.read(|controller| controller.brokers().count());
        let has_enough_voters = voters.len() >= 3 || brokers < 3 || is_late;
        voters.contains(&group.me()) || (!replaces_voter && has_enough_voters)
    }
}
