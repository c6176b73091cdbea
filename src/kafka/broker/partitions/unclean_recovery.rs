//! Recovers partitions that have lost their quorum, using the longest surviving log.
//!
//! Recovery starts in two cases. An operator may have declared a majority of the replicas lost
//! (`ottla cluster unsafe-recover`). Or the other voters have lost their disks, and either the
//! survivors are known to have all acknowledged records or the topic uses page-cache durability.
//!
//! Each broker with a surviving replica asks the other survivors where their logs end. It waits for
//! all responses, because any of them may have a longer log. A log is not eligible if it lacks an
//! entry that another survivor knows to be committed: even the highest term may belong to a leader
//! that never had a majority. The broker with the longest log then records the recovery with the
//! controller, under a new incarnation. Its replica is reopened as the group's only voter
//! (`raft/unclean_recovery`), and the other replicas follow it.
//!
//! A partition that was being reassigned may still have a quorum on the target brokers, so a
//! partition with a serving leader is never recovered. The survivors are given enough time for an
//! election before the partition is considered leaderless.
//!
//! Conversely, a reassignment can lose the quorum of its new voters while the old ones keep theirs.
//! Only the Raft logs show that, so brokers also check their replicas of such partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use ottla_base::ids::{BrokerId, LogId, PartitionId, ReplicaId};
use ottla_log::Log;
use ottla_raft::group::Members;
use ottla_raft::transport::lending;
use ottla_raft::transport::lending::End;
use ottla_raft::transport::link::Link;
use ottla_state::metadata::lost_majority::RemainingReplicas;
use ottla_state::metadata::{ClusterMetadata, PartitionScope};
use ottla_state::topic_config::Durability;
use tokio::sync::watch;
use tokio::time::Instant;

use super::assignment::AssignedPartition;
use super::state::Partitions;
use crate::retry::LoggedReason;
use crate::tasks::stopped;

/// The polling interval during a recovery or a reassignment, or while a broker is declared lost.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The maximum number of partitions checked concurrently.
const MAX_CONCURRENT_CHECKS: usize = 16;
/// The maximum number of partitions recovered by a single controller log entry.
const MAX_RECOVERIES_PER_ENTRY: usize = 256;
/// How long a partition must be without a serving leader before it is recovered. This is longer
/// than an election takes.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
struct RecoveryWait {
    /// The time since which all survivors have been reachable without any of them serving as
    /// leader.
    unserved: Option<Instant>,
    /// The last logged reason why recovery is waiting.
    logged: LoggedReason,
}

/// The reason why a partition needs unclean recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RecoveryReason {
    /// An operator has declared a majority of the replicas lost.
    GivenUp,
    /// The other voters have lost their disks. `has_all` is set if the survivors are known to have
    /// all acknowledged records.
    Outnumbered { has_all: bool },
    /// The replicas that had, or may have had, the latest records are all gone. An older log is
    /// better than restarting empty, as a single replica does.
    VotersLost,
}

/// A partition that needs recovery.
struct QuorumLoss {
    reason: RecoveryReason,
    survivors: Vec<ReplicaId>,
    /// The local membership, if it is the only evidence of the loss.
    stalled: Option<Members>,
}

impl QuorumLoss {
    /// Returns `false` if another disk was lost since, so that `reason` may no longer hold.
    fn is_current(&self, controller: &ClusterMetadata, id: PartitionId) -> bool {
        let replicas = controller.group_replicas(id);
        (self.reason == RecoveryReason::GivenUp && self.stalled.is_none())
            || self.survivors.iter().all(|it| replicas.contains(it))
    }
}

pub(crate) async fn run(partitions: Arc<Partitions>, mut stop: watch::Receiver<bool>) {
    tokio::select! {
        biased;
        () = stopped(&mut stop) => {}
        () = recovery_loop(&partitions) => {}
    }
}

async fn recovery_loop(partitions: &Partitions) {
    let mut decided = partitions.controller.decided();
    let mut looks = BTreeMap::new();
    loop {
        if partitions.recover_all(&mut looks).await {
            tokio::time::sleep(POLL_INTERVAL).await;
        } else if decided.changed().await.is_err() {
            return;
        }
    }
}

impl Partitions {
    /// Returns the partitions that need recovery and have a surviving local replica.
    fn needing_recovery(&self, moving: &[PartitionId]) -> BTreeMap<PartitionId, QuorumLoss> {
        let mut found: BTreeMap<PartitionId, (RecoveryReason, Vec<ReplicaId>)> =
            self.controller.read(|controller| {
                let given_up = controller
                    .without_majority()
                    .map(|(id, left)| (id, (RecoveryReason::GivenUp, left.to_vec())));
                let outnumbered = controller.quorum_lost_to_disk_failures();
                let outnumbered = outnumbered.map(|(id, left)| {
                    (
                        id,
                        (
                            RecoveryReason::Outnumbered {
                                has_all: left.has_all,
                            },
                            left.replicas,
                        ),
                    )
                });
                let copies = controller.without_holders();
                let copies = copies.map(|(id, left)| (id, (RecoveryReason::VotersLost, left)));
                given_up.chain(outnumbered).chain(copies).collect()
            });
        found.retain(|_, (_, left)| left.iter().any(|replica| replica.broker == self.node.me()));
        let others = moving.iter().filter(|id| !found.contains_key(id));
        let mut due: BTreeMap<_, _> = others
            .filter_map(|id| Some((*id, self.stalled_reassignment(*id)?)))
            .collect();

        for (id, (mut reason, survivors)) in found {
            let is_lost = |voters: &BTreeSet<_>| !survivors.iter().any(|it| voters.contains(it));
            if reason == (RecoveryReason::Outnumbered { has_all: true })
                && let Some(replica) = self.replicas.get(id)
                && replica.group().members().voters.iter().any(is_lost)
            {
                reason = RecoveryReason::VotersLost;
            }
            let loss = QuorumLoss {
                reason,
                survivors,
                stalled: None,
            };
            due.insert(id, loss);
        }

        // Check the `page-cache-topics` file too. A topic that uses `fsync` now may have had
        // unsynced records when the power failed.
        let forgets = |id: &PartitionId| {
            let wanted = self.assigned_partitions(&PartitionScope::topic(id.topic));
            let is_page_cache =
                |wanted: &AssignedPartition| wanted.config.durability == Durability::PageCache;
            self.page_cache_topics.has(id.topic) || wanted.get(id).is_some_and(is_page_cache)
        };
        due.retain(|id, loss| {
            loss.reason != RecoveryReason::Outnumbered { has_all: false } || forgets(id)
        });
        due
    }

    /// Checks whether the local replica's membership has lost a quorum during a reassignment.
    fn stalled_reassignment(&self, id: PartitionId) -> Option<QuorumLoss> {
        // A follower that is catching up passes through old memberships, so its leader decides.
        let is_other = |leader| leader != self.node.me() && self.node.is_alive(leader);
        if self
            .node
            .leader(id)
            .is_some_and(|(leader, _)| is_other(leader))
        {
            return None;
        }
        let replica = self.replicas.get(id)?;
        let (me, members) = (replica.group().me(), replica.group().members());
        let (reason, survivors) = self.controller.read(|controller| {
            let left = controller.remaining_in_stalled_reassignment(id, &members.voters)?;
            let is_complete = members.voters.iter().any(|set| set.contains(&me))
                || controller.iter_holders(id).any(|it| it == me.broker);
            let is_declared = |broker| controller.is_lost(broker);
            let reason = match stall_reason(&members.voters, &left, is_declared) {
                reason @ RecoveryReason::GivenUp => reason,
                reason if left.has_all || is_complete => reason,
                _ => return None,
            };
            Some((reason, left.replicas))
        })?;
        Some(QuorumLoss {
            reason,
            survivors,
            stalled: Some(members),
        })
    }

    /// Returns the local partitions whose membership may be changing, and whether to look again
    /// even without a metadata change.
    fn possibly_changing(&self) -> (Vec<PartitionId>, bool) {
        let (mut ids, has_lost_broker): (Vec<_>, _) = self.controller.read(|controller| {
            let is_local = |id: &PartitionId| {
                let replicas = controller.group_replicas(*id);
                replicas.iter().any(|it| it.broker == self.node.me())
            };
            let all = controller.pending_reassignments().map(|(id, _)| id);
            let has_lost_broker = controller.brokers().any(|(id, _)| controller.is_lost(id));
            (all.filter(is_local).collect(), has_lost_broker)
        });
        if has_lost_broker {
            // The metadata omits a canceled reduction, but its leader cannot hibernate.
            ids.extend(self.replicas.awake().iter().map(|it| it.id()));
        }
        let polls = has_lost_broker || !ids.is_empty();
        (ids, polls)
    }

    /// Recovers all partitions that are ready. Returns whether any must be checked again.
    async fn recover_all(&self, looks: &mut BTreeMap<PartitionId, RecoveryWait>) -> bool {
        let (moving, polls) = self.possibly_changing();
        let due = self.needing_recovery(&moving);
        let mut known = std::mem::take(looks);
        let has_left = !due.is_empty() || polls;
        let due: Vec<_> = due
            .into_iter()
            .map(|(id, loss)| (id, loss, known.remove(&id).unwrap_or_default()))
            .collect();
        let looking = futures::stream::iter(due).map(|(id, loss, mut look)| async move {
            let found = self.check_recovery(id, &loss, &mut look).await;
            (id, look, found.map(|(me, last)| (id, loss, me, last)))
        });
        let looked_at: Vec<_> = looking
            .buffer_unordered(MAX_CONCURRENT_CHECKS)
            .collect()
            .await;

        let mut may_go_on = Vec::new();
        for (id, look, found) in looked_at {
            may_go_on.extend(found);
            looks.insert(id, look);
        }

        for some in may_go_on.chunks(MAX_RECOVERIES_PER_ENTRY) {
            let stalled = some
                .iter()
                .filter_map(|(id, loss, ..)| Some((*id, &loss.stalled.as_ref()?.voters[..])))
                .collect();
            let refound = |controller: &ClusterMetadata| {
                let valid = some
                    .iter()
                    .filter(|(id, loss, ..)| loss.is_current(controller, *id));
                let valid: Vec<_> = valid.collect();
                let replicas: Vec<_> = valid.iter().map(|(id, _, me, _)| (*id, *me)).collect();
                Ok::<_, Infallible>((controller.decide_recovery(&replicas, &stalled), valid))
            };
            match self.controller.change(refound).await {
                Ok(recovered) => {
                    for (id, loss, _, last) in recovered {
                        log_recovery(*id, loss.reason, *last);
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to record the unclean recovery of partitions with the controller; will retry");
                    break;
                }
            }
        }
        has_left
    }

    /// Returns the local replica and its last log entry if the partition should be recovered from
    /// this replica.
    async fn check_recovery(
        &self,
        id: PartitionId,
        loss: &QuorumLoss,
        look: &mut RecoveryWait,
    ) -> Option<(ReplicaId, Option<LogId>)> {
        let me = loss
            .survivors
            .iter()
            .copied()
            .find(|replica| replica.broker == self.node.me())?;
        match self.compare_logs(id, loss, me, look).await {
            Ok(last) => Some((me, last)),
            Err(waits) => {
                if look.logged.should_log(&waits) {
                    tracing::warn!(partition = %id, why = waits, "a partition has lost its quorum and is waiting for unclean recovery");
                }
                None
            }
        }
    }

    /// Compares the logs of all survivors, and returns the last local entry if recovery should use
    /// the local log. Otherwise, the error explains why not, or why not yet.
    async fn compare_logs(
        &self,
        id: PartitionId,
        loss: &QuorumLoss,
        me: ReplicaId,
        look: &mut RecoveryWait,
    ) -> Result<Option<LogId>, String> {
        let replica = self
            .replicas
            .get(id)
            .ok_or("the partition is not open on this broker")?;
        let (log, left) = (Arc::clone(replica.log()), &loss.survivors);
        // A leader without a quorum recovers immediately: it has every committed entry, and no
        // other replica can be elected. Waiting would never end, because new replicas acknowledge
        // the leader before they become voters, which makes the partition look healthy.
        let (leads, voters) = (
            replica.group().term().is_some(),
            replica.group().members().voters,
        );
        drop(replica);
        if loss.reason != RecoveryReason::GivenUp
            && loss.stalled.is_none()
            && leads
            && lacks_quorum(&voters, left)
        {
            return Ok(log.state().last);
        }
        let is_stalled = loss.stalled.is_some()
            || leads
                && self.controller.read(|controller| {
                    let mut present = controller.group_replicas(id);
                    present.retain(|it| !controller.is_lost(it.broker));
                    lacks_quorum(&voters, &present)
                });

        let mut links = Vec::new();
        for other in left.iter().filter(|other| **other != me) {
            let link = self.node.peers().link(other.broker);
            links.push((
                other.broker,
                link.ok_or_else(|| format!("no address of broker {} is known", other.broker))?,
            ));
        }
        let committed = self
            .fetch_log_ends(&log, &links, None)
            .await?
            .values()
            .filter_map(|end| end.committed)
            .max_by_key(|id| id.index);
        let ends = self.fetch_log_ends(&log, &links, committed).await?;

        if let Some(members) = &loss.stalled {
            let holders = self.fetch_log_ends(&log, &links, members.at).await?;
            let now = self.replicas.get(id).map(|it| it.group().members());
            let last = ends[&me.broker].last.map(|it| it.index);
            let is_current = now.is_some_and(|now| now.at == members.at && now.last >= last);
            if !is_current || can_revert(&members.voters, left, &holders) {
                look.unserved = None;
                return Err("the membership may still change".to_owned());
            }
        }
        // Replicas that do not vote can keep a leader's lease alive, although it cannot commit.
        if let Some((leader, _)) = ends
            .iter()
            .find(|(broker, end)| end.serves && !(is_stalled && **broker == me.broker))
        {
            look.unserved = None;
            return Err(format!(
                "broker {leader} is the leader, and a majority of the voters are online"
            ));
        }
        if look.unserved.get_or_insert_with(Instant::now).elapsed() < LEADERLESS_TIMEOUT {
            return Err("the surviving replicas may be about to elect a leader".to_owned());
        }
        match best_survivor(&ends, loss.reason == RecoveryReason::GivenUp) {
            Some(best) if best == self.node.me() => Ok(ends[&best].last),
            // A follower would defer to this leader. The controller accepts only one recovery.
            Some(best) if is_stalled && ends[&best].last == ends[&me.broker].last => {
                Ok(ends[&best].last)
            }
            Some(better) => Err(format!(
                "the partition will be recovered from the log of broker {better}"
            )),
            None => Err(
                "no surviving replica has all entries that are known to be committed".to_owned(),
            ),
        }
    }

    /// Returns where each survivor's log ends, and whether that log contains the entry `holds`.
    async fn fetch_log_ends(
        &self,
        log: &Log,
        others: &[(BrokerId, Arc<Link>)],
        holds: Option<LogId>,
    ) -> Result<BTreeMap<BrokerId, End>, String> {
        let mut ends = BTreeMap::from([(self.node.me(), End::here(&self.node, log, holds))]);
        for (broker, link) in others {
            ends.insert(*broker, lending::end(link, log.id(), holds).await?);
        }
        Ok(ends)
    }
}

/// Returns whether the replicas in `there` fail to form a majority in at least one of the voter
/// sets.
fn lacks_quorum(voters: &[BTreeSet<ReplicaId>], there: &[ReplicaId]) -> bool {
    voters
        .iter()
        .any(|set| 2 * set.iter().filter(|voter| there.contains(voter)).count() <= set.len())
}

/// Returns what justifies the recovery of a stalled reassignment.
fn stall_reason(
    voters: &[BTreeSet<ReplicaId>],
    left: &RemainingReplicas,
    is_declared_lost: impl Fn(BrokerId) -> bool,
) -> RecoveryReason {
    let has_half = |set: &BTreeSet<ReplicaId>| {
        2 * left.replicas.iter().filter(|it| set.contains(it)).count() >= set.len()
    };
    // Declaring only a minority lost does not authorize data loss.
    let is_given_up = |set: &BTreeSet<ReplicaId>| {
        2 * set.iter().filter(|it| is_declared_lost(it.broker)).count() >= set.len()
    };
    if left.has_all {
        RecoveryReason::Outnumbered { has_all: true }
    } else if voters.iter().all(|set| has_half(set) || is_given_up(set)) {
        RecoveryReason::GivenUp
    } else if voters
        .last()
        .is_some_and(|new| new.len() == 1 && !has_half(new))
    {
        RecoveryReason::VotersLost
    } else {
        RecoveryReason::Outnumbered { has_all: false }
    }
}

/// Returns whether the survivors that lack the membership entry are a majority of the previous
/// voters, and so could elect a leader that overwrites it.
fn can_revert(
    voters: &[BTreeSet<ReplicaId>],
    survivors: &[ReplicaId],
    ends: &BTreeMap<BrokerId, End>,
) -> bool {
    let mut without_entry = survivors.to_vec();
    without_entry.retain(|it| !ends.get(&it.broker).is_some_and(|end| end.holds));
    !lacks_quorum(&voters[..voters.len().min(1)], &without_entry)
}

fn log_recovery(partition: PartitionId, why: RecoveryReason, last: Option<LogId>) {
    match why {
        RecoveryReason::Outnumbered { has_all: true } => tracing::warn!(
            %partition, ?last,
            "half of a partition's replicas have lost their disks: recovering from this broker's log, which has all acknowledged records"
        ),
        RecoveryReason::Outnumbered { has_all: false } => tracing::error!(
            %partition, ?last,
            "most replicas of a partition with page-cache durability have lost data: recovering from this broker's \
             log; acknowledged records may be lost"
        ),
        RecoveryReason::VotersLost => tracing::error!(
            %partition, ?last,
            "a partition has lost all its voters during a reassignment or a rebuild: recovering from this broker's \
             older log; acknowledged records may be lost"
        ),
        RecoveryReason::GivenUp => tracing::error!(
            %partition, ?last,
            "a majority of a partition's replicas were declared lost: recovering from this broker's log alone; records that only the lost brokers had are gone"
        ),
    }
}

/// Returns the broker with the most up-to-date log (by term, then index), among those that have
/// every entry known to be committed. If none has, and an operator has accepted a loss, all count.
fn best_survivor(ends: &BTreeMap<BrokerId, End>, accepts_loss: bool) -> Option<BrokerId> {
    let takes_any = accepts_loss && ends.values().all(|end| !end.holds);
    let whole = ends.iter().filter(|(_, end)| end.holds || takes_any);
    let order = |end: &End| end.last.map(|last| (last.term, last.index));
    whole
        .max_by_key(|(broker, end)| (order(end), std::cmp::Reverse(**broker)))
        .map(|(broker, _)| *broker)
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{Incarnation, RaftIndex, Term};

    use super::*;

    fn end((term, index): (u64, u64), holds: bool) -> End {
        let last = Some(LogId {
            term: Term(term),
            index: RaftIndex(index),
        });
        End {
            last,
            committed: None,
            holds,
            serves: false,
        }
    }

    fn best_of(ends: &[End]) -> Option<i32> {
        let ends = (1..).map(BrokerId).zip(ends.iter().copied()).collect();
        best_survivor(&ends, false).map(|broker| broker.0)
    }

    #[test]
    fn an_accepted_loss_does_not_wait_for_a_committed_entry_that_no_log_has() {
        for (holds, best) in [(false, 2), (true, 1)] {
            let ends = (1..)
                .map(BrokerId)
                .zip([end((1, 5), holds), end((1, 9), false)]);
            assert_eq!(best_survivor(&ends.collect(), true), Some(BrokerId(best)));
        }
    }

    #[test]
    fn quorum_requires_a_majority_of_current_replicas_in_every_voter_set() {
        let replica = |broker, incarnation| ReplicaId {
            broker: BrokerId(broker),
            incarnation: Incarnation(incarnation),
        };
        let (old, lost, new) = (replica(1, 1), replica(2, 2), replica(2, 9));
        let there = [old, new];
        assert!(lacks_quorum(&[BTreeSet::from([old, lost])], &there));
        assert!(lacks_quorum(
            &[BTreeSet::from([old, lost]), BTreeSet::from([old, new])],
            &there
        ));
        assert!(!lacks_quorum(&[BTreeSet::from([old, new])], &there));
        assert!(!lacks_quorum(&[BTreeSet::from([old, lost, new])], &there));
    }

    fn replicas<T: FromIterator<ReplicaId>>(brokers: &[i32]) -> T {
        let replica = |broker: &i32| ReplicaId {
            broker: BrokerId(*broker),
            incarnation: Incarnation(1),
        };
        brokers.iter().map(replica).collect()
    }

    #[test]
    fn a_stalled_reassignment_is_given_up_only_with_half_of_its_voters() {
        let left = RemainingReplicas {
            replicas: replicas(&[1]),
            has_all: false,
        };
        let reason = |declared: &[i32]| {
            stall_reason(&[replicas(&[1, 2, 3])], &left, |it| {
                declared.contains(&it.0)
            })
        };
        assert_eq!(reason(&[3]), RecoveryReason::Outnumbered { has_all: false });
        assert_eq!(reason(&[2, 3]), RecoveryReason::GivenUp);
    }

    #[test]
    fn a_majority_of_the_old_voters_can_revert_a_joint_membership() {
        let voters = [replicas(&[1, 2, 3]), replicas(&[1, 4])];
        let survivors: Vec<_> = replicas(&[1, 2, 3]);
        for (holds, expected) in [([true, false, false], true), ([true, true, false], false)] {
            let ends = (1..).map(BrokerId).zip(holds.map(|it| end((1, 1), it)));
            assert_eq!(can_revert(&voters, &survivors, &ends.collect()), expected);
        }
    }

    #[test]
    fn recovery_picks_the_most_up_to_date_log_that_has_all_committed_entries() {
        assert_eq!(
            best_of(&[end((2, 7), true), end((2, 9), true), end((1, 20), true)]),
            Some(2)
        );
        assert_eq!(
            best_of(&[end((2, 7), true), end((2, 7), true)]),
            Some(1),
            "the lowest broker id breaks a tie"
        );
        // Broker 3 was the leader in term 3 but had no followers. In term 4, the other brokers
        // committed entries from term 2.
        assert_eq!(
            best_of(&[end((2, 7), true), end((2, 6), true), end((3, 30), false)]),
            Some(1)
        );
        let empty = End {
            last: None,
            committed: None,
            holds: true,
            serves: false,
        };
        assert_eq!(best_of(&[empty, end((0, 0), true)]), Some(2));
        assert_eq!(best_of(&[empty]), Some(1));
        assert_eq!(best_of(&[end((1, 1), false)]), None);
    }
}
