//! Implements the `/caught-up` check: whether this broker has caught up since it started and still
//! works, so that a rolling restart can move on to the next broker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_base::ids::{Offset, PartitionId, ReplicaId};
use ottla_controller::ControllerHandle;
use ottla_raft::Node;
use ottla_raft::liveness::BrokerHealth;
use ottla_replica::ReplicaSet;
use ottla_state::metadata::{ClusterMetadata, PartitionScope};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::partitions::Partitions;
use crate::remote_offsets::RemoteOffsets;

/// How long after startup leaderless and offline partitions fail the check. They cannot catch up,
/// and a single such partition must not take every broker out of a load balancer.
const UNAVAILABLE_GRACE_PERIOD: Duration = Duration::from_secs(60);
/// How long a leader may still list a restarted replica as in sync. Used only while the leader has
/// not reported its offsets.
const STALE_ISR_PERIOD: Duration = Duration::from_secs(3);

pub(super) struct CatchUpCheck {
    node: Arc<Node>,
    controller: Arc<ControllerHandle>,
    replicas: Arc<ReplicaSet>,
    started: Instant,
    /// The partitions that have not been seen in sync yet, each with the first high watermark
    /// reported by its leader. Partitions are tracked individually because, under load, they may
    /// never all be in sync at the same moment.
    pending: Mutex<BTreeMap<PartitionId, Option<Offset>>>,
}

impl CatchUpCheck {
    pub(super) fn new(partitions: &Partitions) -> Self {
        let pending = partitions
            .assigned_partitions(&PartitionScope::all())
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

    /// Checks whether all replicas have caught up. The error reports how many are still behind and
    /// names one of them.
    pub(super) async fn check(&self) -> Result<(), String> {
        let peers = self.node.alive().into_iter().map(|it| self.node.health(it));
        let brokers = self.controller.read(ClusterMetadata::broker_count);
        check_degradation(self.node.health(self.node.me()), peers, brokers)?;

        let mut left = self.pending.lock().await;
        // The ISR that a leader announces may predate a quick restart of this broker, so also
        // compare offsets with the leader.
        let mut leaders = RemoteOffsets::default();
        leaders.track(
            &left
                .iter()
                .filter(|(_, target)| target.is_none())
                .map(|(id, _)| *id)
                .collect(),
        );
        leaders.refresh(&self.node, &self.controller).await;
        left.retain(|id, target| {
            *target = target.or_else(|| Some(leaders.get(*id)?.end));
            !(self.is_excused(*id) || self.is_in_sync(*id) && self.has_reached(*id, *target))
        });

        let Some(first) = left.keys().next() else {
            return Ok(());
        };
        let name = self
            .controller
            .topic_name(first.topic)
            .map(|topic| format!("{topic}-{}", first.partition.0));
        Err(format!(
            "replicas not in sync yet: {}, including {}",
            left.len(),
            name.as_deref().unwrap_or("the cluster metadata")
        ))
    }

    /// Returns whether a partition has not been able to take a write since the grace period. That
    /// keeps all its followers behind, and no restart can help.
    fn is_excused(&self, id: PartitionId) -> bool {
        let can_write =
            |it: &&ReplicaId| self.node.is_alive(it.broker) && self.node.can_write(it.broker);
        let is_stuck =
            |set: &BTreeSet<ReplicaId>| 2 * set.iter().filter(can_write).count() <= set.len();
        self.started.elapsed() > UNAVAILABLE_GRACE_PERIOD
            && (self.replicas.get(id))
                .is_some_and(|it| it.group().members().voters.iter().any(is_stuck))
    }

    fn has_reached(&self, id: PartitionId, target: Option<Offset>) -> bool {
        let Some(replica) = self
            .replicas
            .get(id)
            .filter(|replica| replica.term().is_none())
        else {
            return true;
        };
        match target {
            Some(target) => replica.log().state().log_end_offset >= target,
            None => self.started.elapsed() > STALE_ISR_PERIOD,
        }
    }

    fn is_in_sync(&self, id: PartitionId) -> bool {
        let (me, is_late) = (
            self.node.me(),
            self.started.elapsed() > UNAVAILABLE_GRACE_PERIOD,
        );
        if id == PartitionId::CONTROLLER {
            return self.has_controller_role(is_late);
        }
        let is_assigned = self.controller.read(|it| {
            it.replicas(id)
                .is_some_and(|all| all.iter().any(|it| it.broker == me))
        });
        if !is_assigned {
            return true;
        }
        let (Some(replica), Some(_)) = (self.replicas.get(id), self.node.leader_for_clients(id))
        else {
            return is_late;
        };
        let voters = replica.group().members().voters;

        // A replica that replaces a lost one becomes a voter only after it has caught up.
        let is_voter = voters.iter().all(|set| set.contains(&replica.group().me()))
            && (voters.len() == 1 || is_late && !voters.is_empty());
        is_voter
            && self.controller.read(|it| it.holders(id).contains(&me))
            && !self.node.behind(id).contains(&me)
    }

    /// Returns whether this broker is a voter in the controller group, or is not expected to become
    /// one. Startup has already waited for the controller log to catch up.
    fn has_controller_role(&self, is_late: bool) -> bool {
        let group = self.controller.group();
        let members = group.members();
        let [voters] = members.voters.as_slice() else {
            // All brokers see the same joint membership.
            return is_late;
        };
        let replaces_voter = voters.iter().any(|voter| voter.broker == group.me().broker);
        let brokers = self.controller.read(ClusterMetadata::broker_count);
        let has_enough_voters = voters.len() >= 3 || brokers < 3 || is_late;
        voters.contains(&group.me()) || (!replaces_voter && has_enough_voters)
    }
}

/// Fails for a degraded broker, but only if most brokers are healthy: a shared slow disk or network
/// must not take every broker out of a load balancer.
fn check_degradation(
    own: BrokerHealth,
    peers: impl Iterator<Item = BrokerHealth>,
    brokers: usize,
) -> Result<(), String> {
    let Some(cause) = own.cause() else {
        return Ok(());
    };
    let healthy = peers.filter(|it| !it.is_degraded() && !it.is_disk_slow);
    if 2 * healthy.count() > brokers {
        return Err(format!("the broker is degraded: {cause}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_disk_fails_the_check_unless_the_other_brokers_share_it() {
        let good = BrokerHealth::default();
        let slow = BrokerHealth {
            is_disk_slow: true,
            ..good
        };
        let stalled = BrokerHealth {
            is_disk_stalled: true,
            ..slow
        };
        let passes =
            |own, peers: [BrokerHealth; 2]| check_degradation(own, peers.into_iter(), 3).is_ok();
        assert!(!passes(stalled, [good, good]));
        assert!(passes(stalled, [stalled, stalled]));
        assert!(passes(stalled, [good, slow]));
        assert!(passes(slow, [good, good]));
    }
}
