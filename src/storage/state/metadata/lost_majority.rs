//! Handles brokers that an operator has declared permanently lost, and partitions that have lost
//! their quorum.
//!
//! A Raft group without a majority of its voters cannot commit. A surviving replica must not
//! continue on its own, because it may lack the most recently acknowledged records. Only an
//! operator can know that the lost voters will never return, and declares this with
//! `ottla cluster unsafe-recover`. The partition then recovers from the longest surviving log. The
//! replica with that log gets a new incarnation and is the only voter until the other replicas have
//! caught up.
//!
//! Recovery is automatic if exactly half of a partition's voters have lost their disks and been
//! replaced by new replicas. Every acknowledged record was on more than half of the voters, so the
//! surviving half has all acknowledged records even though it is not a majority. With two replicas,
//! this happens after a single disk loss.
//!
//! When brokers are declared lost, the state records which partitions have lost their quorum and
//! which replicas survive. Otherwise new brokers could replace the lost ones before recovery, and
//! the partition would appear to have a quorum.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{BrokerId, Incarnation, PartitionId, PartitionIndex, RaftIndex, ReplicaId};

use super::error::{ControllerError, ErrorKind};
use super::pending_reassignment::PendingReassignment;
use super::record::{DirectoryId, Record};
use super::state::ClusterMetadata;

/// The remaining replicas of a partition that lost its quorum to disk failures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemainingReplicas {
    /// The remaining replicas, including those that are not voters yet.
    pub replicas: Vec<ReplicaId>,
    /// Whether every acknowledged record is guaranteed to be on at least one of these replicas.
    pub has_all: bool,
}

impl ClusterMetadata {
    /// Returns the partitions that have lost their quorum because voters lost their disks and were
    /// replaced by empty replicas. Partitions whose brokers an operator has declared lost are
    /// returned by [`ClusterMetadata::without_majority`] instead.
    pub fn quorum_lost_to_disk_failures(
        &self,
    ) -> impl Iterator<Item = (PartitionId, RemainingReplicas)> {
        let replaced = self
            .moving
            .iter()
            .filter(|(_, moving)| !moving.lost_voters.is_empty());
        replaced.filter_map(|(partition, _)| {
            Some((*partition, self.remaining_after_disk_failures(*partition)?))
        })
    }

    fn remaining_after_disk_failures(&self, partition: PartitionId) -> Option<RemainingReplicas> {
        let moving = self
            .moving
            .get(&partition)
            .filter(|_| !self.without_majority.contains_key(&partition))?;
        let group = self.group_replicas(partition);
        let voters = group
            .iter()
            .filter(|replica| !moving.adding.contains(replica))
            .count();
        let is_outnumbered = 0 < voters && voters <= moving.lost_voters.len();
        is_outnumbered.then_some(RemainingReplicas {
            replicas: group,
            // A replica that is being removed may be a copy that never became a voter.
            has_all: self.holders(partition).len() == moving.lost_voters.len(),
        })
    }

    /// Returns the remaining replicas of a partition that is being reassigned, if one of the
    /// `voters` sets in a replica's log has lost its quorum. The metadata alone does not show how
    /// far the membership change got.
    #[must_use]
    pub fn remaining_in_stalled_reassignment(
        &self,
        partition: PartitionId,
        voters: &[BTreeSet<ReplicaId>],
    ) -> Option<RemainingReplicas> {
        let newest = self.newest_current_voter(partition, voters)?;
        let is_metadata_stale = newest >= self.next_incarnation;
        let mut replicas = self.group_replicas(partition);
        // Canceling a reduction leaves no pending reassignment, even in joint consensus.
        let may_be_changing = self.moving.contains_key(&partition)
            || replicas.iter().any(|it| self.is_lost(it.broker));
        if is_metadata_stale || !may_be_changing {
            return None;
        }

        replicas.retain(|it| !self.is_lost(it.broker));
        let compare_with_half = |set: &BTreeSet<ReplicaId>| {
            (2 * replicas.iter().filter(|it| set.contains(it)).count()).cmp(&set.len())
        };
        let worst = voters.iter().map(compare_with_half).min()?;
        worst.is_le().then_some(RemainingReplicas {
            replicas,
            has_all: worst.is_eq(),
        })
    }

    /// Returns the newest incarnation among the `voters` of a replica's log, unless the partition has
    /// since been recovered from another log.
    pub(super) fn newest_current_voter(
        &self,
        partition: PartitionId,
        voters: &[BTreeSet<ReplicaId>],
    ) -> Option<Incarnation> {
        let newest = voters.iter().flatten().map(|it| it.incarnation).max()?;
        // Once the group has settled without the recovered replica, its voters may all be older.
        let may_vote = |replica| {
            self.group_replicas(partition).contains(replica)
                || (self.moving.get(&partition)).is_some_and(|it| it.lost_voters.contains(replica))
        };
        let is_recovered = matches!(
            self.initial_replicas(partition)?,
            [only] if only.incarnation > newest && may_vote(only)
        );
        (!is_recovered).then_some(newest)
    }

    /// Returns the partitions that have only unfinished or abandoned copies left, each with those
    /// copies. The quorum counts miss them, because they take abandoned copies for voters.
    pub fn without_holders(&self) -> impl Iterator<Item = (PartitionId, Vec<ReplicaId>)> {
        let moving = self.moving.keys();
        moving.filter_map(|id| Some((*id, self.copies_without_holder(*id)?)))
    }

    fn copies_without_holder(&self, partition: PartitionId) -> Option<Vec<ReplicaId>> {
        let moving = self.moving.get(&partition)?;
        if self.without_majority.contains_key(&partition)
            || self.iter_holders(partition).any(|it| !self.is_lost(it))
        {
            return None;
        }
        let lost_voters = moving.lost_voters.iter().map(|it| it.broker);
        let mut sources = self.iter_holders(partition).chain(lost_voters);
        // The loss of a sole voter needs no operator, as a single replica even restarts empty.
        let before = moving.original_replicas.as_deref();
        let was_alone =
            before.or(self.replicas(partition))?.len() == 1 || moving.lost_voters.len() == 1;
        let mut copies = self.group_replicas(partition);
        copies.retain(|it| !self.is_lost(it.broker));
        sources
            .any(|it| was_alone || self.is_lost(it))
            .then_some(copies)
    }

    /// Returns whether an operator has declared `broker` permanently lost, which invalidates the
    /// data in its directory.
    #[must_use]
    pub fn is_lost(&self, broker: BrokerId) -> bool {
        self.brokers
            .get(&broker)
            .is_some_and(|broker| broker.directory == DirectoryId::default())
    }

    /// Returns whether `directory` belongs to a broker that was declared lost. No broker can join
    /// with such a directory.
    #[must_use]
    pub fn is_directory_lost(&self, directory: DirectoryId) -> bool {
        self.given_up.contains(&directory)
    }

    /// Returns the records that declare the `lost` brokers permanently lost and give the surviving
    /// broker a new replica in the controller's Raft group.
    #[must_use]
    pub fn decide_lost(&self, lost: &[BrokerId], survivor: ReplicaId) -> Vec<Record> {
        let lost = lost
            .iter()
            .filter(|broker| self.brokers.contains_key(broker));
        let lost = lost.map(|broker| Record::BrokerLost { broker: *broker });
        lost.chain([Record::ControllerReplica { replica: survivor }])
            .collect()
    }

    /// Returns the record that declares `broker` lost while the controller still has a quorum.
    /// Returns no records if the broker is already declared lost.
    ///
    /// # Errors
    /// Returns [`ErrorKind::UnknownBroker`] if the broker is not registered, or
    /// [`ErrorKind::Limit`] if it is running.
    pub fn decide_declare_lost(
        &self,
        broker: BrokerId,
        is_alive: bool,
    ) -> Result<Vec<Record>, ControllerError> {
        match self.brokers.contains_key(&broker) {
            false => Err(ControllerError::new(
                ErrorKind::UnknownBroker,
                format!("Broker ID {broker} is not currently registered"),
            )),
            true if is_alive => Err(ControllerError::new(
                ErrorKind::Limit,
                format!("Broker {broker} is running and cannot be declared lost."),
            )),
            true if self.is_lost(broker) => Ok(Vec::new()),
            true => Ok(vec![Record::BrokerLost { broker }]),
        }
    }

    /// Returns the surviving replicas of a partition that awaits recovery after its majority was
    /// declared lost. Non-voting replicas are included, because one of them may have the latest
    /// acknowledged records.
    #[must_use]
    pub fn survivors(&self, partition: PartitionId) -> Option<&[ReplicaId]> {
        self.without_majority.get(&partition).map(Vec::as_slice)
    }

    /// Returns all partitions whose majority was declared lost, each with its surviving replicas.
    pub fn without_majority(&self) -> impl Iterator<Item = (PartitionId, &[ReplicaId])> {
        self.without_majority
            .iter()
            .map(|(partition, left)| (*partition, left.as_slice()))
    }

    /// Returns a partition's surviving replicas if at least half of its voters are permanently
    /// lost.
    pub(super) fn survivors_if_quorum_lost(
        &self,
        partition: PartitionId,
    ) -> Option<Vec<ReplicaId>> {
        let nothing = PendingReassignment::default();
        let moving = self.moving.get(&partition).unwrap_or(&nothing);
        let is_left = |replica: &ReplicaId| !self.is_lost(replica.broker);
        let group = self.group_replicas(partition);
        let voters: Vec<ReplicaId> = group
            .iter()
            .copied()
            .filter(|replica| !moving.adding.contains(replica))
            .collect();
        let (voting, left) = (
            voters.len() + moving.lost_voters.len(),
            voters.iter().copied().filter(is_left).count(),
        );
        let is_doomed = left < voting && 2 * left <= voting;
        is_doomed.then(|| group.into_iter().filter(is_left).collect())
    }

    #[cfg(test)]
    pub(crate) fn decide_force_recovery(
        &self,
        partitions: &[(PartitionId, ReplicaId)],
    ) -> Vec<Record> {
        self.decide_recovery(partitions, &BTreeMap::new())
    }

    /// Returns the records that recover each listed partition from the given replica after a quorum
    /// loss. A partition is skipped unless that replica is still one of its survivors. `stalled` has
    /// the stalled reassignments, each with the voter sets in the replica's log.
    #[must_use]
    pub fn decide_recovery(
        &self,
        partitions: &[(PartitionId, ReplicaId)],
        stalled: &BTreeMap<PartitionId, &[BTreeSet<ReplicaId>]>,
    ) -> Vec<Record> {
        let is_left = |(partition, old): &&(PartitionId, ReplicaId)| {
            let outnumbered = || {
                let left = match stalled.get(partition) {
                    Some(voters) => self.remaining_in_stalled_reassignment(*partition, voters),
                    None => self.remaining_after_disk_failures(*partition),
                };
                left.map(|left| left.replicas)
                    .or_else(|| self.copies_without_holder(*partition))
            };
            self.survivors(*partition)
                .map(<[_]>::to_vec)
                .or_else(outnumbered)
                .is_some_and(|left| left.contains(old))
        };

        let mut next = self.next_incarnation;
        let recoverable = partitions.iter().filter(is_left);
        recoverable
            .flat_map(|&(partition, old)| self.recovery_records(partition, old, &mut next))
            .collect()
    }

    /// Returns the records that recover a partition from `old`.
    ///
    /// [`Record::ReplicaRefounded`] alone deletes the other replicas that are being removed, and
    /// hides `old` from clients if it is one of them. They are therefore made targets for a moment,
    /// and so stay until the real targets have caught up.
    fn recovery_records(
        &self,
        partition: PartitionId,
        old: ReplicaId,
        next: &mut Incarnation,
    ) -> Vec<Record> {
        let mut renew = |replica: ReplicaId| ReplicaId {
            incarnation: std::mem::replace(next, next.next()),
            ..replica
        };
        let assign = |replicas| Record::ReplicasChanged {
            partition,
            replicas,
        };
        let new = renew(old);
        let mut targets = self.replicas(partition).unwrap_or_default().to_vec();
        let mut departing = self.group_replicas(partition);
        departing.retain(|it| *it != old && !targets.contains(it) && !self.is_lost(it.broker));

        let (mut records, mut kept) = (Vec::new(), Vec::new());
        if let Some(target) = targets.iter_mut().find(|it| **it == old) {
            *target = new;
        } else {
            records.push(assign([&targets[..], &[old]].concat()));
            kept.push(new);
        }
        records.push(Record::ReplicaRefounded {
            partition,
            old,
            new,
        });
        if targets != [new] {
            kept.extend(departing.into_iter().map(renew));
        }
        if !kept.is_empty() {
            records.extend([assign([&targets[..], &kept].concat()), assign(targets)]);
        }
        records
    }

    pub(super) fn mark_broker_lost(&mut self, broker: BrokerId) -> bool {
        let Some(lost) = self.brokers.get_mut(&broker) else {
            return false;
        };
        if lost.directory != DirectoryId::default() {
            self.given_up.insert(lost.directory);
        }
        (lost.directory, lost.endpoints, lost.controller) = (DirectoryId::default(), None, None);
        self.give_up_missing(broker);

        let all = self.topics.values().flat_map(|topic| {
            (0..).zip(&topic.partitions).map(|(at, _)| PartitionId {
                topic: topic.id,
                partition: PartitionIndex(at),
            })
        });
        let doomed: Vec<_> = all
            .filter_map(|partition| Some((partition, self.survivors_if_quorum_lost(partition)?)))
            .collect();
        for (partition, left) in doomed {
            // Keep the survivor list of a partition that already awaits recovery, because empty
            // replicas may have replaced lost ones since the list was recorded.
            self.without_majority.entry(partition).or_insert(left);
        }
        self.without_majority
            .values_mut()
            .for_each(|left| left.retain(|replica| replica.broker != broker));
        true
    }

    /// Removes a replica that has lost its data from the partition's survivors, so that it is not
    /// chosen for recovery.
    pub(super) fn remove_survivor(&mut self, partition: PartitionId, replica: ReplicaId) {
        if let Some(left) = self.without_majority.get_mut(&partition) {
            left.retain(|it| *it != replica);
        }
    }

    /// Recovers a partition with `new` as its only voter and the other replicas pending addition.
    /// If `new` replaces a replica that was being removed, `new` is removed once the others have
    /// caught up.
    pub(super) fn force_recovery(
        &mut self,
        partition: PartitionId,
        old: ReplicaId,
        new: ReplicaId,
        at: RaftIndex,
    ) -> bool {
        let is_new = new.incarnation >= self.next_incarnation && new.incarnation.0 != u64::MAX;
        if !is_new || new.broker != old.broker || !self.group_replicas(partition).contains(&old) {
            return false;
        }

        let mut wanted = self.replicas(partition).unwrap_or_default().to_vec();
        wanted
            .iter_mut()
            .filter(|replica| **replica == old)
            .for_each(|replica| *replica = new);
        let adding: Vec<ReplicaId> = wanted
            .iter()
            .copied()
            .filter(|replica| *replica != new)
            .collect();
        let removing = if wanted.contains(&new) {
            Vec::new()
        } else {
            vec![new]
        };

        self.without_majority.remove(&partition);
        self.founders.insert(partition, vec![new]);
        self.set_replicas(partition, wanted);
        self.next_incarnation = new.incarnation.next();
        if adding.is_empty() {
            self.moving.remove(&partition);
        } else {
            self.moving.insert(
                partition,
                PendingReassignment {
                    adding,
                    removing,
                    since: at,
                    ..PendingReassignment::default()
                },
            );
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{Incarnation, TopicId};

    use super::super::{Broker, Topic};
    use super::*;
    use crate::topic_config::Values;

    fn replica(broker: i32, incarnation: u64) -> ReplicaId {
        ReplicaId {
            broker: BrokerId(broker),
            incarnation: Incarnation(incarnation),
        }
    }

    fn partition(at: i32) -> PartitionId {
        PartitionId {
            topic: TopicId([1; 16]),
            partition: PartitionIndex(at),
        }
    }

    /// Creates a cluster of three brokers. Partition 0 is on all brokers, partition 1 on brokers 1
    /// and 2, and partition 2 on broker 3.
    fn cluster() -> ClusterMetadata {
        let mut controller = ClusterMetadata::default();
        for id in 1..=3u8 {
            let broker = Broker {
                directory: DirectoryId([id; 16]),
                endpoints: None,
                controller: None,
            };
            controller.brokers.insert(BrokerId(i32::from(id)), broker);
        }
        let partitions = vec![
            vec![replica(1, 1), replica(2, 2), replica(3, 3)],
            vec![replica(1, 4), replica(2, 5)],
            vec![replica(3, 6)],
        ];
        let topic = Topic {
            id: TopicId([1; 16]),
            name: "t".to_owned(),
            partitions,
            configs: Values::new(),
        };
        assert!(controller.add_topic(topic));
        controller
    }

    fn apply(controller: &mut ClusterMetadata, records: Vec<Record>) {
        for record in records {
            assert!(controller.apply_record(record, RaftIndex(1)));
        }
    }

    #[test]
    fn a_healthy_partition_is_not_force_recovered() {
        let controller = cluster();
        assert_eq!(controller.without_majority().count(), 0);
        assert!(
            controller
                .decide_force_recovery(&[(partition(0), replica(1, 1))])
                .is_empty()
        );
    }

    #[test]
    fn a_surviving_replica_is_force_recovered_as_the_sole_voter_only_once() {
        let mut controller = cluster();
        let records = controller.decide_lost(&[BrokerId(2), BrokerId(3)], replica(1, 9));
        apply(&mut controller, records);
        assert!(controller.is_lost(BrokerId(2)) && !controller.is_lost(BrokerId(1)));
        let left: Vec<_> = controller.without_majority().collect();
        let wanted: [(_, &[_]); 3] = [
            (partition(0), &[replica(1, 1)]),
            (partition(1), &[replica(1, 4)]),
            (partition(2), &[]),
        ];
        assert_eq!(left, wanted);
        assert!(
            controller
                .decide_force_recovery(&[(partition(0), replica(2, 2))])
                .is_empty(),
            "the replica is lost"
        );
        let records = controller.decide_force_recovery(&[(partition(0), replica(1, 1))]);
        apply(&mut controller, records);
        let new = controller
            .replicas(partition(0))
            .expect("the partition exists")[0];
        assert_eq!(
            (new.broker, controller.initial_replicas(partition(0))),
            (BrokerId(1), Some(&[new][..]))
        );
        assert_eq!(
            controller.survivors(partition(0)),
            None,
            "the only voter forms a quorum"
        );
        assert!(
            controller
                .decide_force_recovery(&[(partition(0), new)])
                .is_empty()
        );
        assert_eq!(
            controller
                .pending_reassignment(partition(0))
                .expect("the other replicas are being added")
                .adding,
            [replica(2, 2), replica(3, 3)]
        );
    }

    #[test]
    fn the_survivor_of_two_replicas_recovers_from_a_disk_loss_without_an_operator() {
        let mut controller = cluster();
        // Partition 0 keeps two of three replicas, which is a majority. Partition 1 keeps one of
        // two, which has all records but is not a majority.
        let records = controller.decide_replace_replicas(&[
            (partition(0), replica(2, 2)),
            (partition(1), replica(2, 5)),
        ]);
        apply(&mut controller, records);
        let new = controller
            .replicas(partition(1))
            .expect("the partition exists")[1];
        let left = RemainingReplicas {
            replicas: vec![replica(1, 4), new],
            has_all: true,
        };
        assert_eq!(
            controller
                .quorum_lost_to_disk_failures()
                .collect::<Vec<_>>(),
            [(partition(1), left)]
        );
        let records = controller
            .decide_force_recovery(&[(partition(0), replica(1, 1)), (partition(1), replica(1, 4))]);
        assert_eq!(records.len(), 1, "partition 0 still has a quorum");
        apply(&mut controller, records);
        let alone = controller
            .replicas(partition(1))
            .expect("the partition exists")[0];
        assert_eq!(
            controller.initial_replicas(partition(1)),
            Some(&[alone][..])
        );
        assert_eq!(
            controller
                .pending_reassignment(partition(1))
                .expect("the other replica must catch up")
                .adding,
            [new]
        );
        assert_eq!(controller.quorum_lost_to_disk_failures().count(), 0);
    }

    #[test]
    fn losing_two_of_three_disks_may_lose_data_so_recovery_needs_an_operator() {
        let mut controller = cluster();
        let records = controller.decide_replace_replicas(&[
            (partition(0), replica(2, 2)),
            (partition(0), replica(3, 3)),
        ]);
        apply(&mut controller, records);
        let left: Vec<_> = controller
            .quorum_lost_to_disk_failures()
            .map(|(id, left)| (id, left.has_all))
            .collect();
        assert_eq!(left, [(partition(0), false)]);
        // Once an operator declares a broker lost, the partition may recover despite the possible
        // data loss.
        let records = vec![Record::BrokerLost {
            broker: BrokerId(2),
        }];
        apply(&mut controller, records);
        assert!(
            controller
                .survivors(partition(0))
                .is_some_and(|left| left.contains(&replica(1, 1)))
        );
        assert_eq!(controller.quorum_lost_to_disk_failures().count(), 0);
    }

    #[test]
    fn a_broker_declared_lost_rejoins_with_an_empty_directory_and_new_replicas() {
        let mut controller = cluster();
        apply(
            &mut controller,
            vec![Record::BrokerLost {
                broker: BrokerId(2),
            }],
        );
        let joining = controller.decide_join(
            BrokerId(2),
            DirectoryId([9; 16]),
            &super::super::Endpoints::default(),
        );
        assert!(joining.has_lost_data);
        apply(&mut controller, joining.records);
        assert!(!controller.is_lost(BrokerId(2)));
        assert!(
            controller.is_directory_lost(DirectoryId([2; 16]))
                && !controller.is_directory_lost(DirectoryId([9; 16]))
        );
        let restored = <ClusterMetadata as crate::StateMachine>::restore(
            &crate::StateMachine::snapshot(&controller),
        );
        assert_eq!(restored.as_ref(), Ok(&controller));
        let replicas = controller
            .replicas(partition(0))
            .expect("the partition exists")
            .to_vec();
        assert!(
            replicas.iter().all(|it| *it != replica(2, 2)),
            "{replicas:?}"
        );
    }

    fn assert_restored(controller: &ClusterMetadata) {
        let restored = <ClusterMetadata as crate::StateMachine>::restore(
            &crate::StateMachine::snapshot(controller),
        );
        assert_eq!(restored.as_ref(), Ok(controller));
    }

    fn join(controller: &mut ClusterMetadata, broker: i32) {
        let directory = DirectoryId([0x40 + u8::try_from(broker).expect("small"); 16]);
        let joining = controller.decide_join(
            BrokerId(broker),
            directory,
            &super::super::Endpoints::default(),
        );
        assert!(joining.has_lost_data);
        apply(controller, joining.records);
    }

    #[test]
    fn replacing_lost_brokers_does_not_block_recovery_from_the_surviving_replica() {
        let mut controller = cluster();
        let records = controller.decide_lost(&[BrokerId(2), BrokerId(3)], replica(1, 9));
        apply(&mut controller, records);
        join(&mut controller, 2);
        join(&mut controller, 3);
        assert_eq!(
            controller.survivors(partition(0)),
            Some(&[replica(1, 1)][..])
        );
        assert_restored(&controller);
        let records = controller.decide_force_recovery(&[(partition(0), replica(1, 1))]);
        apply(&mut controller, records);
        assert_eq!(controller.survivors(partition(0)), None);
        assert_restored(&controller);
    }

    #[test]
    fn only_a_registered_offline_broker_can_be_declared_lost_and_only_once() {
        let mut controller = cluster();
        let refused = |broker, is_alive| {
            cluster()
                .decide_declare_lost(BrokerId(broker), is_alive)
                .unwrap_err()
                .kind
        };
        assert_eq!(
            (refused(9, false), refused(2, true)),
            (ErrorKind::UnknownBroker, ErrorKind::Limit)
        );
        for broker in [2, 3] {
            let records = controller
                .decide_declare_lost(BrokerId(broker), false)
                .expect("the broker is offline");
            apply(&mut controller, records);
            assert_eq!(
                controller.decide_declare_lost(BrokerId(broker), false),
                Ok(Vec::new())
            );
        }
        assert_eq!(
            controller.survivors(partition(0)),
            Some(&[replica(1, 1)][..]),
            "two of three voters are lost"
        );
    }

    #[test]
    fn a_survivor_that_loses_its_disk_before_recovery_is_no_longer_a_candidate() {
        let mut controller = cluster();
        apply(
            &mut controller,
            vec![Record::BrokerLost {
                broker: BrokerId(2),
            }],
        );
        assert_eq!(
            controller.survivors(partition(1)),
            Some(&[replica(1, 4)][..])
        );
        join(&mut controller, 1);
        assert_eq!(
            controller.survivors(partition(1)),
            Some(&[][..]),
            "the survivor's disk was replaced"
        );
        assert!(
            controller
                .decide_force_recovery(&[(partition(1), replica(1, 4))])
                .is_empty()
        );
    }

    #[test]
    fn replacement_replicas_that_have_not_caught_up_do_not_count_toward_a_quorum() {
        let mut controller = cluster();
        join(&mut controller, 3);
        assert_eq!(
            controller.survivors(partition(0)),
            None,
            "no broker was declared lost"
        );
        apply(
            &mut controller,
            vec![Record::BrokerLost {
                broker: BrokerId(2),
            }],
        );
        let left = controller
            .survivors(partition(0))
            .expect("only one of three voters survives");
        assert_eq!(
            left.iter().map(|it| it.broker.0).collect::<Vec<_>>(),
            [1, 3],
            "a non-voter may be ahead"
        );
    }

    #[test]
    fn a_replica_being_removed_can_be_force_recovered_and_the_reassignment_continues() {
        let mut controller = cluster();
        for id in 4..=6u8 {
            let directory = DirectoryId([id; 16]);
            apply(
                &mut controller,
                vec![Record::BrokerJoined {
                    broker: BrokerId(i32::from(id)),
                    directory,
                }],
            );
        }
        let wanted = vec![replica(4, 11), replica(5, 12), replica(6, 13)];
        let records = vec![Record::ReplicasChanged {
            partition: partition(0),
            replicas: wanted.clone(),
        }];
        apply(&mut controller, records);
        let lost = [1, 2, 4, 5, 6].map(|broker| Record::BrokerLost {
            broker: BrokerId(broker),
        });
        apply(&mut controller, lost.to_vec());
        assert_eq!(
            controller.survivors(partition(0)),
            Some(&[replica(3, 3)][..])
        );
        let records = controller.decide_force_recovery(&[(partition(0), replica(3, 3))]);
        apply(&mut controller, records);
        assert_eq!(
            controller.survivors(partition(0)),
            None,
            "the partition is recovered only once"
        );
        assert_eq!(controller.holders(partition(0)), [BrokerId(3)]);
        let moving = controller
            .pending_reassignment(partition(0))
            .expect("the reassignment is in progress");
        assert_eq!(
            (moving.adding.as_slice(), moving.removing.len()),
            (wanted.as_slice(), 1)
        );
        assert_eq!(
            controller.initial_replicas(partition(0)),
            Some(moving.removing.as_slice())
        );
        assert_restored(&controller);
    }
}
