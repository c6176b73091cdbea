//! Applies the controller's replica assignments and preferred leaders to Raft groups. Each leader
//! changes the membership of its own group.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use ottla_base::ids::{BrokerId, Offset, PartitionId, RaftIndex, ReplicaId};
use ottla_controller::leadership::{AT_ONCE, BEHIND_MAX, hand_over};
use ottla_raft::group::Members;
use ottla_raft::transport::cleaned::cleaned_end;
use ottla_raft::{Group, Node, ProposeError};
use ottla_replica::Replica;
use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::brokers::BOOTSTRAP_INCARNATION;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Reassignment;
use super::pending_checks::{MembershipCheck, PendingChecks};
use crate::tasks::stopped;

/// How often group membership is compared with the cluster metadata while the metadata is
/// unchanged.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The polling interval while a membership change is in progress.
const ACTIVE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout for one membership change step. A timeout means that the group has lost its quorum
/// or its disk is stalled, and the step is retried later.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a controller voter may be unreachable before it is replaced, if another broker is
/// available.
pub(crate) const LOST_AFTER: Duration = Duration::from_secs(30);
/// How long a broker must be continuously reachable before leaderships and replicas are moved to
/// it.
pub(crate) const STEADY_AFTER: Duration = Duration::from_secs(10);
/// The maximum number of leaderships that a broker returns to preferred leaders per round. It is
/// limited because clients must discover each new leader.
const MAX_PREFERRED_TRANSFERS: usize = 8;
/// How long a stopping broker waits for other brokers to take over its leaderships.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a stopping broker checks whether its leadership transfers have completed.
const TRANSFER_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Reconciles group membership and leadership until `stop` becomes true. `meet_peers` is called in
/// each round to pick up brokers that were added to the cluster metadata.
pub(crate) async fn run(
    this: Arc<Reassignment>,
    meet_peers: impl Fn(),
    mut stop: watch::Receiver<bool>,
) {
    let mut decided = this.controller.decided();
    let (mut availability, mut pending) =
        (AvailabilityTracker::default(), PendingChecks::default());
    loop {
        meet_peers();
        this.update_availability(&mut availability);
        this.replicate_internal_topics().await;
        this.rebalance(&mut availability).await;
        let moved = this.reconcile_controller(&availability).await
            | this.reconcile_partitions(&mut pending).await;
        this.restore_preferred_leaders(&availability, &mut pending)
            .await;
        let pause = if moved {
            ACTIVE_POLL_INTERVAL
        } else {
            IDLE_POLL_INTERVAL
        };
        tokio::select! {
            biased;
            () = stopped(&mut stop) => return,
            changed = decided.changed() => if changed.is_err() { return },
            () = this.took_over.notified() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Returns the number of controller voters for a cluster of the given size. The number is odd,
/// because an even number tolerates no more failures than one voter fewer. The remaining brokers
/// replicate the controller log as learners.
const fn controller_voter_count(brokers: usize) -> usize {
    match brokers {
        0 => 0,
        1 | 2 => 1,
        3 | 4 => 3,
        _ => 5,
    }
}

/// Chooses the controller voters from `staying`, the replicas on brokers that are not being
/// drained. Current voters are preferred, starting with the leader `me`. A lost voter is replaced
/// if another broker is available.
fn choose_controller_voters(
    staying: &BTreeSet<ReplicaId>,
    present: &BTreeSet<ReplicaId>,
    lost: &BTreeSet<BrokerId>,
    me: ReplicaId,
) -> BTreeSet<ReplicaId> {
    let mut by_merit: Vec<ReplicaId> = staying.iter().copied().collect();
    by_merit.sort_by_key(|it| {
        (
            lost.contains(&it.broker),
            !present.contains(it),
            *it != me,
            *it,
        )
    });
    by_merit
        .into_iter()
        .take(controller_voter_count(staying.len()))
        .collect()
}

/// Tracks how long each broker has been reachable or unreachable.
#[derive(Default)]
pub(crate) struct AvailabilityTracker {
    reachable: BTreeMap<BrokerId, Instant>,
    unreachable: BTreeMap<BrokerId, Instant>,
    /// The last time replica rebalancing ran.
    pub(crate) relocated: Option<Instant>,
}

impl AvailabilityTracker {
    /// Returns whether a broker has been reachable for [`STEADY_AFTER`], and is therefore unlikely
    /// to be flapping.
    pub(crate) fn is_steady(&self, broker: BrokerId) -> bool {
        self.reachable
            .get(&broker)
            .is_some_and(|since| since.elapsed() > STEADY_AFTER)
    }

    pub fn steady(&self) -> BTreeSet<BrokerId> {
        self.reachable
            .keys()
            .copied()
            .filter(|broker| self.is_steady(*broker))
            .collect()
    }

    /// Returns the brokers that have been unreachable for [`LOST_AFTER`].
    pub(crate) fn lost(&self) -> BTreeSet<BrokerId> {
        self.unreachable
            .iter()
            .filter(|(_, since)| since.elapsed() > LOST_AFTER)
            .map(|(broker, _)| *broker)
            .collect()
    }
}

/// The replicas that the cluster metadata assigns to a partition.
#[derive(Clone, PartialEq, Eq)]
struct TargetReplicas {
    replicas: Vec<ReplicaId>,
    /// The controller log index at which the ongoing reassignment started, or `None` if there is no
    /// reassignment.
    since: Option<RaftIndex>,
}

impl TargetReplicas {
    fn is_met(&self, members: &Members) -> bool {
        let wanted: BTreeSet<ReplicaId> = self.replicas.iter().copied().collect();
        self.since.is_none() && TargetMembers::of(&wanted).is_met(members)
    }
}

impl Reassignment {
    /// Adds the missing replicas to internal topics that were created when there were fewer
    /// brokers.
    async fn replicate_internal_topics(&self) {
        if !self.controller.leads() {
            return;
        }
        let alive = self.node.alive();
        let is_alive = |broker| broker == self.broker || alive.contains(&broker);
        let raise = |controller: &ClusterMetadata| {
            Ok::<_, Infallible>((controller.decide_replicate_internal(is_alive), ()))
        };
        if !self
            .controller
            .read(|controller| controller.decide_replicate_internal(is_alive))
            .is_empty()
            && let Err(error) = self.controller.change(raise).await
        {
            tracing::debug!(%error, "failed to add replicas to internal topics; will retry");
        }
    }

    /// Updates `availability` with the brokers that are currently reachable and unreachable.
    fn update_availability(&self, availability: &mut AvailabilityTracker) {
        let brokers: BTreeSet<BrokerId> = self
            .controller
            .read(|controller| controller.brokers().map(|(id, _)| id).collect());
        let (reachable, unreachable): (BTreeSet<_>, BTreeSet<_>) = brokers
            .into_iter()
            .partition(|broker| *broker == self.broker || self.node.is_alive(*broker));
        for (since, now) in [
            (&mut availability.reachable, reachable),
            (&mut availability.unreachable, unreachable),
        ] {
            since.retain(|broker, _| now.contains(broker));
            now.into_iter().for_each(|broker| {
                since.entry(broker).or_insert_with(Instant::now);
            });
        }

        let now = Instant::now();
        for (broker, since) in &mut availability.reachable {
            // The broker may have been briefly unreachable between two checks, so also consult the
            // failure detector.
            if let Some(steady_since) = self
                .node
                .reachable_for(*broker)
                .and_then(|time| now.checked_sub(time))
            {
                *since = steady_since.max(*since);
            }
        }
    }

    /// Moves the controller group one step toward its target membership. Returns whether more steps
    /// are needed.
    async fn reconcile_controller(&self, availability: &AvailabilityTracker) -> bool {
        if !self.controller.leads() {
            return false;
        }
        let (all, staying) = self.controller.read(|controller| {
            let replica = |(broker, state): (BrokerId, &ottla_state::metadata::Broker)| {
                state.controller.unwrap_or(ReplicaId {
                    broker,
                    incarnation: BOOTSTRAP_INCARNATION,
                })
            };
            let known = controller
                .brokers()
                .filter(|(broker, _)| !controller.is_lost(*broker));
            let all: BTreeSet<ReplicaId> = known.map(replica).collect();
            let staying = all
                .iter()
                .copied()
                .filter(|replica| !controller.is_draining(replica.broker));
            (all.clone(), staying.collect::<BTreeSet<ReplicaId>>())
        });

        let group = self.controller.group();
        self.heartbeat_if_lagging(group).await;
        let members = group.members();
        let present: BTreeSet<ReplicaId> = members.voters.iter().flatten().copied().collect();
        let voters = choose_controller_voters(&staying, &present, &availability.lost(), group.me());
        !reconcile_membership(
            &self.node,
            group,
            &members,
            &TargetMembers {
                all: &all,
                ..TargetMembers::of(&voters)
            },
        )
        .await
    }

    /// Sends a heartbeat if a live member is missing entries or may not know that they are
    /// committed. In an idle group, that member would otherwise have to wait for the next write.
    async fn heartbeat_if_lagging(&self, group: &Group) {
        let members = group.members();
        let mut all = members.voters.iter().flatten().chain(&members.learners);
        if all
            .any(|replica| self.node.is_alive(replica.broker) && !members.is_caught_up(*replica, 0))
        {
            group.heartbeat().await;
        }
    }

    /// Returns the assigned replicas of a partition, or `None` if the partition was deleted.
    fn target(&self, id: PartitionId) -> Option<TargetReplicas> {
        self.controller.read(|controller| {
            let replicas = controller.replicas(id)?.to_vec();
            Some(TargetReplicas {
                replicas,
                since: controller
                    .pending_reassignment(id)
                    .map(|moving| moving.since),
            })
        })
    }

    /// Sends a heartbeat in each locally led group that has a lagging live follower.
    async fn heartbeat_lagging_groups(&self) {
        for (id, brokers) in self.node.behind_here() {
            let Some(replica) = self
                .replicas
                .get(id)
                .filter(|replica| replica.term().is_some())
            else {
                continue;
            };
            if brokers.iter().any(|broker| self.node.is_alive(*broker)) {
                replica.group().heartbeat().await;
            }
        }
    }

    /// Moves each locally led partition one step toward its target membership. Returns whether more
    /// steps are needed.
    async fn reconcile_partitions(&self, pending: &mut PendingChecks) -> bool {
        self.heartbeat_lagging_groups().await;
        let elected = std::mem::take(&mut *self.elected.lock());
        let scope = self
            .controller
            .read(|controller| pending.take_due(controller, Instant::now()))
            .and(elected);
        let due = self.replicas.ids_in(&scope);
        self.metrics.compared(due.len());

        let mut open = Vec::new();
        for replica in due.into_iter().filter_map(|id| self.replicas.get(id)) {
            if replica.term().is_none() {
                // Check again later if the replica has won the election but is still waiting for
                // its lease.
                let is_open = replica.group().term().is_some();
                pending.record_result(
                    replica.id(),
                    MembershipCheck {
                        is_open,
                        is_astray: false,
                    },
                );
                continue;
            }
            self.heartbeat_if_lagging(replica.group()).await;
            // Read the Raft membership before the cluster metadata. If the membership changes after
            // this read, the step based on it fails safely.
            let members = replica.group().members();
            let Some(target) = self.target(replica.id()) else {
                continue;
            };
            let is_settled = target.is_met(&members);
            let is_astray = target.replicas.first() != Some(&replica.group().me());
            pending.record_result(
                replica.id(),
                MembershipCheck {
                    is_open: !is_settled || !members.is_committed,
                    is_astray,
                },
            );
            if !is_settled {
                open.push((replica, members));
            }
        }

        // Catch up with the controller first. Acting on stale metadata could add members that have
        // since been removed.
        if open.is_empty() || !self.controller.catch_up().await {
            return !open.is_empty();
        }
        let settling = futures::stream::iter(open).map(|(replica, members)| async move {
            match self.target(replica.id()) {
                Some(target) => self.reconcile_partition(&replica, &members, &target).await,
                None => false,
            }
        });
        settling
            .buffer_unordered(AT_ONCE)
            .fold(false, |any, moves| std::future::ready(any | moves))
            .await
    }

    async fn reconcile_partition(
        &self,
        replica: &Replica,
        members: &Members,
        target: &TargetReplicas,
    ) -> bool {
        let (id, group) = (replica.id(), replica.group());
        let wanted: BTreeSet<ReplicaId> = target.replicas.iter().copied().collect();
        let cleaned = replica
            .machine()
            .lock()
            .compaction()
            .cleaned()
            .map(|(upto, _)| upto);
        let cleaned = cleaned.filter(|upto| *upto > replica.watermarks().log_start);
        let goal = TargetMembers {
            preferred: target.replicas.first().copied(),
            cleaned,
            ..TargetMembers::of(&wanted)
        };
        if !reconcile_membership(&self.node, group, members, &goal).await {
            return true;
        }
        // Report completion only once the new membership is committed. Brokers then delete the old
        // replicas, so an election must not be able to undo the change.
        if let Some(since) = target
            .since
            .filter(|_| members.is_committed && wanted.contains(&group.me()))
        {
            let settled = |controller: &ClusterMetadata| {
                Ok::<_, Infallible>((controller.decide_settled(id, &wanted, since), ()))
            };
            if let Err(error) = self.controller.change(settled).await {
                tracing::debug!(partition = %id, %error, "failed to report a completed reassignment to the controller; will retry");
            }
        }
        target.since.is_some() && !members.is_committed
    }
}

impl Reassignment {
    /// Transfers leaderships back to the preferred replicas, a few at a time, once their brokers
    /// have been reachable for long enough.
    async fn restore_preferred_leaders(
        &self,
        availability: &AvailabilityTracker,
        pending: &mut PendingChecks,
    ) {
        let mut returned = 0;
        for id in pending.not_preferred() {
            if returned == MAX_PREFERRED_TRANSFERS {
                return;
            }
            let elected = self
                .replicas
                .get(id)
                .filter(|replica| replica.group().term().is_some());
            let Some(replica) = elected else {
                pending.record_result(id, MembershipCheck::default());
                continue;
            };
            if replica.term().is_none() {
                continue;
            }

            let preferred = self.controller.read(|controller| {
                let preferred = controller.replicas(replica.id())?.first().copied();
                preferred.filter(|preferred| !controller.is_draining(preferred.broker))
            });
            let Some(preferred) = preferred.filter(|preferred| *preferred != replica.group().me())
            else {
                continue;
            };
            let can_lead = availability.is_steady(preferred.broker)
                && !self.node.full_disks.is_full(preferred.broker);
            if can_lead && hand_over(&self.node, replica.group(), Some(preferred)).await {
                tracing::debug!(partition = %replica.id(), to = %preferred, "transferred leadership to the preferred replica");
                returned += 1;
            }
        }
    }

    /// Transfers all leaderships before shutdown, and waits for the new leaders to take over.
    pub(crate) async fn transfer_all_leaderships(&self) {
        let node = &self.node;
        let led: Vec<_> = self
            .replicas
            .open()
            .into_iter()
            .filter(|replica| replica.term().is_some())
            .collect();
        let moving = futures::stream::iter(led).map(|replica| async move {
            hand_over(node, replica.group(), None)
                .await
                .then(|| replica.id())
        });
        let mut moved: Vec<_> = moving
            .buffer_unordered(AT_ONCE)
            .filter_map(std::future::ready)
            .collect()
            .await;
        if self.controller.leads() && hand_over(node, self.controller.group(), None).await {
            moved.push(PartitionId::CONTROLLER);
        }

        let count = moved.len();
        let deadline = Instant::now() + TRANSFER_TIMEOUT;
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

/// The target membership of a Raft group.
struct TargetMembers<'a> {
    voters: &'a BTreeSet<ReplicaId>,
    /// The voters and the learners.
    all: &'a BTreeSet<ReplicaId>,
    /// The preferred leader.
    preferred: Option<ReplicaId>,
    /// The offset up to which the current voters have compacted.
    cleaned: Option<Offset>,
}

impl<'a> TargetMembers<'a> {
    const fn of(voters: &'a BTreeSet<ReplicaId>) -> Self {
        Self {
            voters,
            all: voters,
            preferred: None,
            cleaned: None,
        }
    }

    fn is_met(&self, members: &Members) -> bool {
        let present: BTreeSet<ReplicaId> = members
            .voters
            .iter()
            .flatten()
            .chain(&members.learners)
            .copied()
            .collect();
        self.has_voters(members) && present == *self.all
    }

    fn has_voters(&self, members: &Members) -> bool {
        members.voters.len() == 1 && members.voters[0] == *self.voters
    }

    /// Returns the target voters that can take over leadership now, with the preferred leader
    /// first.
    fn transfer_targets(&self, node: &Node, members: &Members) -> Vec<ReplicaId> {
        let [present] = members.voters.as_slice() else {
            return Vec::new();
        };
        let fits = |replica: &&ReplicaId| {
            node.is_alive(replica.broker)
                && members.is_caught_up(**replica, BEHIND_MAX)
                && present.contains(replica)
        };
        let mut targets: Vec<ReplicaId> = self.voters.iter().filter(fits).copied().collect();
        targets.sort_by_key(|replica| Some(*replica) != self.preferred);
        targets
    }
}

/// Moves a group one step from its current `members` toward `goal`. Returns `true` if the goal was
/// already met.
async fn reconcile_membership(
    node: &Node,
    group: &Group,
    members: &Members,
    goal: &TargetMembers<'_>,
) -> bool {
    if goal.is_met(members) && goal.voters.contains(&group.me()) {
        return true;
    }
    match tokio::time::timeout(STEP_TIMEOUT, step_membership(node, group, members, goal)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::debug!(partition = %group.id(), %error, "failed to change the group membership; will retry")
        }
        Err(_) => {
            tracing::debug!(partition = %group.id(), "timed out changing the group membership; will retry")
        }
    }
    false
}

/// Returns whether a majority of `voters` are alive. Switching to a voter set without a live
/// majority would stall the group, and could not be undone.
fn has_majority(voters: &BTreeSet<ReplicaId>, is_alive: impl Fn(BrokerId) -> bool) -> bool {
    voters.iter().filter(|voter| is_alive(voter.broker)).count() * 2 > voters.len()
}

async fn step_membership(
    node: &Node,
    group: &Group,
    members: &Members,
    goal: &TargetMembers<'_>,
) -> Result<(), ProposeError> {
    let present: BTreeSet<ReplicaId> = members
        .voters
        .iter()
        .flatten()
        .chain(&members.learners)
        .copied()
        .collect();
    let missing: Vec<ReplicaId> = goal.all.difference(&present).copied().collect();
    if !missing.is_empty() {
        for replica in missing {
            tracing::info!(partition = %group.id(), %replica, "adding a replica");
            group.add_learner(replica).await?;
        }
        return Ok(());
    }

    let is_ready = |replica: &ReplicaId| {
        members.voters.iter().any(|set| set.contains(replica))
            || members.is_caught_up(*replica, BEHIND_MAX)
    };
    if !goal.voters.iter().all(is_ready)
        || !has_majority(goal.voters, |broker| node.is_alive(broker))
    {
        return Ok(());
    }

    // A leader that is being removed transfers leadership to a remaining voter, which continues the
    // change. If no such voter exists yet, the voter set is changed first.
    if !goal.voters.contains(&group.me())
        && let Some(target) = goal.transfer_targets(node, members).first()
    {
        tracing::info!(partition = %group.id(), to = %target, "transferring leadership because this replica is being removed");
        hand_over(node, group, Some(*target)).await;
        return Ok(());
    }

    if !goal.has_voters(members) {
        // Promote a learner only after it has compacted as far as the voters. Otherwise, as leader,
        // it could serve values whose tombstones the other replicas are about to remove, and a
        // consumer that later switched to one of them would miss the deletion.
        if let Some(cleaned) = goal.cleaned {
            for learner in goal.voters.intersection(&members.learners) {
                if !cleaned_end(node, group.id(), *learner)
                    .await
                    .is_ok_and(|end| end >= cleaned)
                {
                    // After a restart, the learner may not know that the compaction command is
                    // committed.
                    group.heartbeat().await;
                    return Ok(());
                }
            }
        }
        let names: Vec<String> = goal.voters.iter().map(ToString::to_string).collect();
        tracing::info!(partition = %group.id(), voters = names.join(" "), "changing the voters");
        return group.change_voters(goal.voters.clone(), members.at).await;
    }

    let mut surplus: BTreeSet<ReplicaId> = members.learners.difference(goal.all).copied().collect();
    // A leader cannot remove itself, so leave that to the next leader.
    surplus.remove(&group.me());
    if surplus.is_empty() {
        Ok(())
    } else {
        group.remove_learners(surplus).await
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::Incarnation;

    use super::*;

    fn replicas(ids: &[i32]) -> BTreeSet<ReplicaId> {
        ids.iter()
            .map(|id| ReplicaId {
                broker: BrokerId(*id),
                incarnation: Incarnation(1),
            })
            .collect()
    }

    fn chosen(all: &[i32], present: &[i32], lost: &[i32]) -> Vec<i32> {
        let lost = lost.iter().copied().map(BrokerId).collect();
        let me = *replicas(&[2]).first().unwrap();
        choose_controller_voters(&replicas(all), &replicas(present), &lost, me)
            .into_iter()
            .map(|replica| replica.broker.0)
            .collect()
    }

    #[test]
    fn two_voters_have_no_majority_if_one_is_offline() {
        let is_alive = |broker| broker != BrokerId(2);
        assert!(!has_majority(&replicas(&[1, 2]), is_alive));
        assert!(has_majority(&replicas(&[1, 3]), is_alive));
        assert!(has_majority(&replicas(&[1, 2, 4]), is_alive));
    }

    #[test]
    fn controller_voters_are_kept_until_they_are_declared_lost() {
        assert_eq!(chosen(&[1], &[1], &[]), [1]);
        assert_eq!(chosen(&[1, 2], &[1], &[]), [1]);
        assert_eq!(
            chosen(&[1, 2], &[1, 2, 3], &[]),
            [2],
            "the leader stays a voter"
        );
        assert_eq!(chosen(&[1, 2, 3, 4], &[2, 3, 4], &[]), [2, 3, 4]);
        assert_eq!(chosen(&[1, 2, 3, 4], &[2, 3, 4], &[3]), [1, 2, 4]);
        assert_eq!(
            chosen(&[1, 2, 3], &[1, 2, 3], &[3]),
            [1, 2, 3],
            "no broker can replace the lost voter"
        );
        assert_eq!(chosen(&[1, 2, 3, 4, 5, 6], &[1, 2, 3], &[]).len(), 5);
    }
}
