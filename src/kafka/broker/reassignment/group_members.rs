//! Applies the controller's replica assignments to Raft groups. Each leader
//! changes the membership of its own group.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, Offset, PartitionId, RaftIndex, ReplicaId};
use ottla_controller::avoided_brokers::avoided_brokers;
use ottla_controller::leadership::{AT_ONCE, BEHIND_MAX, Transfer, hand_over_when_drained};
use ottla_controller::pacing::{BroadcastPacer, SMALL_CLUSTER_MAX};
use ottla_raft::group::Members;
use ottla_raft::transport::cleaned::cleaned_end;
use ottla_raft::{Group, Node, ProposeError};
use ottla_replica::Replica;
use ottla_state::metadata::brokers::BOOTSTRAP_INCARNATION;
use ottla_state::metadata::{ClusterMetadata, VoterCandidates};
use tokio::sync::watch;
use tokio::time::Instant;

use super::Reassignment;
use super::availability::AvailabilityTracker;
use super::controller_links::ControllerLinks;
use super::pending_checks::{MembershipCheck, PendingChecks};
use super::rebalance::RebalanceState;
use crate::tasks::stopped;

/// How often group membership is compared with the cluster metadata while the metadata is
/// unchanged.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The polling interval while a membership change is in progress.
const ACTIVE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout for one membership change step. A timeout means that the group has lost its quorum
/// or its disk is stalled, and the step is retried later.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a broker that has nothing to do and does not vote in the controller group sleeps. A
/// metadata change or a won election wakes it earlier.
const DORMANT_INTERVAL: Duration = Duration::from_secs(60);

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
    let (mut rebalancer, mut membership_changes) =
        (RebalanceState::default(), BroadcastPacer::default());
    let mut hibernating_returned_at = None;
    let mut controller_links = ControllerLinks::default();
    loop {
        meet_peers();
        let brokers = this.controller.read(ClusterMetadata::broker_count);
        let is_small = brokers <= SMALL_CLUSTER_MAX;
        availability.update(&this.node, this.watched_brokers(is_small, &pending));
        controller_links.check(&this).await;
        this.replicate_internal_topics().await;
        this.rebalance(&availability, &mut rebalancer).await;
        let moved = this
            .reconcile_controller(&availability, &mut membership_changes)
            .await
            | this.reconcile_partitions(&mut pending).await;
        this.restore_preferred_leaders(&availability, &mut pending, &mut hibernating_returned_at)
            .await;

        let is_idle = !moved && !is_small && pending.is_empty();
        let pause = async {
            if moved {
                return tokio::time::sleep(ACTIVE_POLL_INTERVAL).await;
            }
            tokio::time::sleep(IDLE_POLL_INTERVAL).await;
            if is_idle && !this.votes_in_controller() {
                drop(tokio::time::timeout(DORMANT_INTERVAL, this.any_elected.notified()).await);
            }
        };
        tokio::select! {
            biased;
            () = stopped(&mut stop) => return,
            changed = decided.changed() => if changed.is_err() { return },
            () = this.took_over.notified() => {}
            () = pause => {}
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

/// Ranks `staying`, the replicas on brokers that are not being drained, as controller voters.
/// Current voters come first, starting with the leader `me`, and lost brokers come last.
fn rank_controller_voters(
    staying: &BTreeSet<ReplicaId>,
    present: &BTreeSet<ReplicaId>,
    lost: &BTreeSet<BrokerId>,
    me: ReplicaId,
) -> Vec<ReplicaId> {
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
}

/// The replicas that the cluster metadata assigns to a partition.
#[derive(Clone, PartialEq, Eq)]
struct TargetReplicas {
    replicas: Vec<ReplicaId>,
    /// The voters to reach first, if some of `replicas` cannot catch up.
    interim_voters: Option<BTreeSet<ReplicaId>>,
    /// The controller log index at which the ongoing reassignment started, or `None` if there is no
    /// reassignment.
    since: Option<RaftIndex>,
}

impl TargetReplicas {
    /// Keeps `all` replicas of a paused reassignment, and its voters on their brokers. Those that
    /// were replaced are still rebuilt.
    fn paused(all: Vec<ReplicaId>, members: &Members) -> Self {
        let votes = |it: &ReplicaId| {
            let mut voters = members.voters.first().into_iter().flatten();
            voters.any(|voter| voter.broker == it.broker)
        };
        Self {
            interim_voters: Some(all.iter().copied().filter(votes).collect()),
            replicas: all,
            since: None,
        }
    }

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
        if self
            .controller
            .read(|it| it.decide_replicate_internal(is_alive))
            .is_empty()
        {
            return;
        }
        let avoided = avoided_brokers(&self.node, &alive);
        let raise = |controller: &ClusterMetadata| {
            Ok::<_, Infallible>((
                controller.decide_replicate_internal_avoiding(is_alive, &avoided),
                (),
            ))
        };
        if let Err(error) = self.controller.change(raise).await {
            tracing::debug!(%error, "failed to add replicas to internal topics; will retry");
        }
    }

    /// Returns the brokers whose availability matters here. In a large cluster, only the controller
    /// leader watches all of them.
    fn watched_brokers(&self, is_small: bool, pending: &PendingChecks) -> Vec<BrokerId> {
        if is_small || self.controller.leads() {
            self.controller
                .read(|controller| controller.brokers().map(|(id, _)| id).collect())
        } else {
            pending.preferred_brokers()
        }
    }

    /// Returns whether this broker can become the controller leader.
    fn votes_in_controller(&self) -> bool {
        let group = self.controller.group();
        group
            .members()
            .voters
            .iter()
            .any(|voters| voters.contains(&group.me()))
    }

    /// Moves the controller group one step toward its target membership. Returns whether more steps
    /// are needed.
    async fn reconcile_controller(
        &self,
        availability: &AvailabilityTracker,
        steps: &mut BroadcastPacer,
    ) -> bool {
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
        let members = group.members();
        if self.has_lagging_member(&members) {
            self.controller.heartbeat_if_due().await;
        }
        let present: BTreeSet<ReplicaId> = members.voters.iter().flatten().copied().collect();
        let voters = self.choose_controller_voters(&staying, &present, &availability.lost());
        let goal = TargetMembers {
            all: &all,
            ..TargetMembers::of(&voters)
        };
        if goal.is_met(&members) && voters.contains(&group.me()) {
            return false;
        }
        // Each membership entry restarts replication to all members, so let changes accumulate.
        let size = present.len() + members.learners.len();
        if steps.try_now(size, Instant::now()) {
            reconcile_membership(&self.node, group, None, &members, &goal).await;
        }
        true
    }

    fn choose_controller_voters(
        &self,
        staying: &BTreeSet<ReplicaId>,
        present: &BTreeSet<ReplicaId>,
        lost: &BTreeSet<BrokerId>,
    ) -> BTreeSet<ReplicaId> {
        let ranked = rank_controller_voters(staying, present, lost, self.controller.group().me());
        let count = controller_voter_count(ranked.len());
        let spread = self.controller.read(|controller| {
            controller.spread_voters(VoterCandidates {
                ranked: &ranked,
                count,
                present,
                lost,
                repairs: self.balances && !controller.is_balancer_paused(),
            })
        });
        spread
            .filter(|_| !self.node.flaws().has(Flaw::VotersIgnoreRacks))
            .unwrap_or_else(|| ranked.into_iter().take(count).collect())
    }

    /// Returns whether a live member is missing entries. In an idle group, that member needs a
    /// heartbeat, or it would have to wait for the next write.
    fn has_lagging_member(&self, members: &Members) -> bool {
        let mut all = members.voters.iter().flatten().chain(&members.learners);
        all.any(|replica| !members.is_caught_up(*replica, 0) && self.node.is_alive(replica.broker))
    }

    /// Returns the assigned replicas of a partition, or `None` if the partition was deleted.
    fn target(&self, id: PartitionId) -> Option<TargetReplicas> {
        self.controller.read(|controller| {
            let replicas = controller.replicas(id)?.to_vec();
            Some(TargetReplicas {
                replicas,
                interim_voters: controller.interim_voters(id),
                since: controller
                    .pending_reassignment(id)
                    .map(|moving| moving.since),
            })
        })
    }

    /// Moves each locally led partition one step toward its target membership. Returns whether more
    /// steps are needed.
    async fn reconcile_partitions(&self, pending: &mut PendingChecks) -> bool {
        let mut elected = std::mem::take(&mut *self.elected.lock());
        if pending.take_periodic_check(Instant::now()) {
            // The membership of a hibernating partition cannot have changed.
            let awake = self
                .replicas
                .open_where(|replica| !replica.group().is_hibernating());
            elected.extend(awake.iter().map(|replica| replica.id()));
        }
        let scope = self
            .controller
            .read(|controller| pending.take_due(controller))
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
                        preferred: None,
                    },
                );
                continue;
            }
            // Read the Raft membership before the cluster metadata. If the membership changes after
            // this read, the step based on it fails safely.
            let members = replica.group().members();
            if !replica.group().is_hibernating() && self.has_lagging_member(&members) {
                replica.group().heartbeat().await;
            }
            let Some(target) = self.target(replica.id()) else {
                continue;
            };
            let is_settled = target.is_met(&members);
            let preferred = target.replicas.first().map(|it| it.broker);
            pending.record_result(
                replica.id(),
                MembershipCheck {
                    is_open: !is_settled || !members.is_committed,
                    preferred: preferred.filter(|broker| *broker != self.broker),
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
        let steps = futures::stream::iter(open).map(|(replica, members)| async move {
            match self.target(replica.id()) {
                Some(target) => self.reconcile_partition(&replica, &members, target).await,
                None => Progress::Idle,
            }
        });
        let steps: Vec<Progress> = steps.buffer_unordered(AT_ONCE).collect().await;
        self.report_settled(&steps).await;
        steps.iter().any(|step| matches!(step, Progress::Moving))
    }

    async fn reconcile_partition(
        &self,
        replica: &Replica,
        members: &Members,
        target: TargetReplicas,
    ) -> Progress {
        let (id, group) = (replica.id(), replica.group());
        let paused =
            |it: &ClusterMetadata| it.awaits_directories(id).then(|| it.group_replicas(id));
        let target = match self.controller.read(paused) {
            Some(all) => TargetReplicas::paused(all, members),
            None => target,
        };
        let wanted: BTreeSet<ReplicaId> = target.replicas.iter().copied().collect();
        let cleaned = replica
            .machine()
            .lock()
            .compaction()
            .cleaned()
            .map(|(upto, _)| upto);
        let cleaned = cleaned.filter(|upto| *upto > replica.watermarks().log_start);
        let voters = target.interim_voters.unwrap_or_else(|| wanted.clone());
        let goal = TargetMembers {
            voters: &voters,
            all: &wanted,
            preferred: target.replicas.first().copied(),
            cleaned,
        };
        if !reconcile_membership(&self.node, group, Some(replica), members, &goal).await {
            return Progress::Moving;
        }
        match target.since {
            // Report completion only once the new membership is committed. Brokers then delete the
            // old replicas, so an election must not be able to undo the change.
            Some(since) if members.is_committed => Progress::Settled(id, voters, since),
            Some(_) => Progress::Moving,
            None => Progress::Idle,
        }
    }

    /// Reports the completed reassignments among `steps` to the controller in one change.
    async fn report_settled(&self, steps: &[Progress]) {
        if !steps
            .iter()
            .any(|step| matches!(step, Progress::Settled(..)))
        {
            return;
        }
        let decide = |controller: &ClusterMetadata| {
            let records = steps.iter().flat_map(|step| match step {
                Progress::Settled(id, replicas, since) => {
                    controller.decide_settled(*id, replicas, *since)
                }
                Progress::Moving | Progress::Idle => Vec::new(),
            });
            Ok::<_, Infallible>((records.collect(), ()))
        };
        if let Err(error) = self.controller.change(decide).await {
            tracing::debug!(%error, "failed to report completed reassignments to the controller; will retry");
        }
    }
}

/// The state of a partition after one step toward its target membership.
enum Progress {
    /// More steps are needed.
    Moving,
    /// The group has these voters, as the reassignment requested at this index requires.
    Settled(PartitionId, BTreeSet<ReplicaId>, RaftIndex),
    /// Nothing can be done until the metadata changes.
    Idle,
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
            node.can_lead(replica.broker)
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
    partition: Option<&Replica>,
    members: &Members,
    goal: &TargetMembers<'_>,
) -> bool {
    if goal.is_met(members) && goal.voters.contains(&group.me()) {
        return true;
    }
    match tokio::time::timeout(
        STEP_TIMEOUT,
        step_membership(node, group, partition, members, goal),
    )
    .await
    {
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

/// Orders a membership change with a partition's writes. `partition` is `None` for the controller.
async fn ordered<T>(partition: Option<&Replica>, change: impl Future<Output = T>) -> T {
    match partition {
        Some(replica) => replica.change_membership(change).await,
        None => change.await,
    }
}

async fn step_membership(
    node: &Node,
    group: &Group,
    partition: Option<&Replica>,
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
    let missing: BTreeSet<ReplicaId> = goal.all.difference(&present).copied().collect();
    if !missing.is_empty() {
        for replica in &missing {
            tracing::info!(partition = %group.id(), %replica, "adding a replica");
        }
        return ordered(partition, group.add_learners(missing)).await;
    }

    // A replica whose data waits for its throttle may lack few entries, but many megabytes.
    let is_throttled = |broker| {
        node.peers()
            .link(broker)
            .is_some_and(|it| it.throttles(group.id()))
    };
    // No data waits while the replica or its leader restarts, so it must also have the entry that
    // added it, and with that the whole backlog.
    let has_backlog = |replica| {
        let held = members.held.get(&replica).copied().flatten();
        partition.is_none() || held >= members.at.map(|at| at.index)
    };
    let is_ready = |replica: &ReplicaId| {
        members.voters.iter().any(|set| set.contains(replica))
            || (members.is_caught_up(*replica, BEHIND_MAX)
                && has_backlog(*replica)
                && !is_throttled(replica.broker))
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
        // Clients may be unable to resolve the name of a broker that has just been added.
        if !node.peers().has_just_moved(target.broker)
            && hand_over_when_drained(node, group, Some(*target)).await == Transfer::Started
        {
            tracing::info!(partition = %group.id(), to = %target, "transferring leadership because this replica is being removed");
        }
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
        return ordered(
            partition,
            group.change_voters(goal.voters.clone(), members.at),
        )
        .await;
    }

    let mut surplus: BTreeSet<ReplicaId> = members.learners.difference(goal.all).copied().collect();
    // Leave the leader's removal to the next one. openraft would transfer the leadership of a removed
    // leader while it still has its lease.
    surplus.remove(&group.me());
    if surplus.is_empty() {
        Ok(())
    } else {
        ordered(partition, group.remove_learners(surplus)).await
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
        rank_controller_voters(&replicas(all), &replicas(present), &lost, me)
            .into_iter()
            .take(controller_voter_count(all.len()))
            .collect::<BTreeSet<_>>()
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
