use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{Incarnation, LogId, RaftIndex, Term, TopicId};

use super::super::loss_preview::LossOutcome;
use super::super::record::encode_entry;
use super::super::topics::{NewTopic, TopicDefaults};
use super::super::{ClusterMetadata, DirectoryId, Endpoints, ErrorKind, Record};
use super::*;
use crate::{CommittedEntry, Payload, StateMachine};

const TOPIC: TopicId = TopicId([1; 16]);
const PARTITION: PartitionId = PartitionId {
    topic: TOPIC,
    partition: PartitionIndex(0),
};

struct Cluster {
    state: ClusterMetadata,
    index: u64,
}

impl Cluster {
    /// Creates a four-broker cluster with a single-partition topic whose replicas are on `brokers`.
    fn with(brokers: &[i32]) -> Self {
        let mut cluster = Self {
            state: ClusterMetadata::default(),
            index: 1,
        };
        let founded = cluster
            .state
            .decide_bootstrap("cluster", BrokerId(1), DirectoryId([1; 16]))
            .unwrap();
        cluster.apply(&founded);
        (1..=4).for_each(|broker| cluster.join(broker, 1));
        let assignments = vec![(0, brokers.iter().copied().map(BrokerId).collect())];
        let topic = NewTopic {
            name: "orders".into(),
            partitions: -1,
            replication_factor: -1,
            assignments,
            id: TOPIC,
            ..NewTopic::default()
        };
        let defaults = TopicDefaults {
            partitions: 1,
            replication_factor: 1,
        };
        let created = cluster
            .state
            .decide_create_topics(&[topic], defaults, &|_| true)
            .remove(0)
            .unwrap();
        cluster.apply(&[created.record]);
        cluster
    }

    fn apply(&mut self, records: &[Record]) {
        self.index += 1;
        let id = LogId {
            term: Term(1),
            index: RaftIndex(self.index),
        };
        let entry = encode_entry(records);
        self.state
            .apply(CommittedEntry {
                id,
                payload: Payload::Command(&entry),
            })
            .unwrap();
        assert_eq!(
            ClusterMetadata::restore(&self.state.snapshot()).as_ref(),
            Ok(&self.state)
        );
    }

    fn join(&mut self, broker: i32, directory: u8) {
        let joining = self.state.decide_join(
            BrokerId(broker),
            DirectoryId([directory; 16]),
            &Endpoints::default(),
        );
        self.apply(&joining.records);
    }

    fn decide(
        &self,
        brokers: Option<&[i32]>,
        may_resize: bool,
    ) -> Result<Option<Record>, ControllerError> {
        let brokers = brokers.map(|brokers| brokers.iter().copied().map(BrokerId).collect());
        let request = ReassignmentRequest {
            topic: "orders".into(),
            partition: 0,
            brokers,
        };
        self.state.decide_reassign(&[request], may_resize).remove(0)
    }

    fn reassign(&mut self, brokers: Option<&[i32]>) {
        let record = self.decide(brokers, true).unwrap().unwrap();
        self.apply(&[record]);
    }

    fn replicas(&self) -> Vec<ReplicaId> {
        self.state.replicas(PARTITION).unwrap().to_vec()
    }

    fn wanted(&self) -> Vec<i32> {
        self.replicas()
            .into_iter()
            .map(|replica| replica.broker.0)
            .collect()
    }

    /// Returns the replicas, adding replicas and removing replicas that ListPartitionReassignments
    /// would report.
    fn shown(&self) -> Option<(Vec<i32>, Vec<i32>, Vec<i32>)> {
        let ids = |brokers: Vec<BrokerId>| brokers.into_iter().map(|broker| broker.0).collect();
        self.state
            .reassigning(PARTITION)
            .map(|it| (ids(it.replicas), ids(it.adding), ids(it.removing)))
    }

    fn settled(&self) -> Vec<Record> {
        let since = self.state.pending_reassignment(PARTITION).unwrap().since;
        self.state.decide_settled(
            PARTITION,
            &self.replicas().into_iter().collect::<BTreeSet<_>>(),
            since,
        )
    }
}

#[test]
fn a_reassignment_lists_adding_and_removing_replicas_until_it_completes() {
    let mut cluster = Cluster::with(&[1, 2, 3]);
    let before = cluster.replicas();
    cluster.reassign(Some(&[4, 2, 3]));
    assert_eq!(cluster.shown(), Some((vec![4, 2, 3, 1], vec![4], vec![1])));
    assert_eq!(
        cluster.replicas()[1..],
        before[1..],
        "the retained replicas are unchanged"
    );
    let holders = cluster.state.holders(PARTITION);
    assert_eq!(
        holders,
        [2, 3, 1].map(BrokerId),
        "the new replica is still catching up"
    );
    let settled = cluster.settled();
    cluster.apply(&settled);
    assert_eq!((cluster.shown(), cluster.wanted()), (None, vec![4, 2, 3]));
}

#[test]
fn reordering_replicas_completes_immediately() {
    let mut cluster = Cluster::with(&[1, 2, 3]);
    assert_eq!(
        cluster.decide(Some(&[1, 2, 3]), true),
        Ok(None),
        "the partition already has these replicas"
    );
    cluster.reassign(Some(&[3, 2, 1]));
    assert_eq!((cluster.shown(), cluster.wanted()), (None, vec![3, 2, 1]));
}

#[test]
fn the_replication_factor_changes_only_if_the_request_allows_it() {
    let mut cluster = Cluster::with(&[1]);
    let refused = cluster.decide(Some(&[1, 2]), false).unwrap_err();
    assert_eq!(refused.kind, ErrorKind::InvalidReplicationFactor);
    assert_eq!(
        cluster
            .decide(Some(&[2]), false)
            .map(|record| record.is_some()),
        Ok(true)
    );
    cluster.reassign(Some(&[1, 2, 3]));
    assert_eq!(cluster.shown(), Some((vec![1, 2, 3], vec![2, 3], vec![])));
    let settled = cluster.settled();
    cluster.apply(&settled);
    cluster.reassign(Some(&[3]));
    assert_eq!(cluster.shown(), Some((vec![3, 1, 2], vec![], vec![1, 2])));
}

#[test]
fn canceling_a_reassignment_restores_the_original_replicas() {
    let mut cluster = Cluster::with(&[1, 2, 3]);
    assert_eq!(
        cluster.decide(None, true).unwrap_err().kind,
        ErrorKind::NoReassignment
    );
    let before = cluster.replicas();
    cluster.reassign(Some(&[4, 3]));
    cluster.reassign(Some(&[4, 2]));
    cluster.reassign(None);
    assert_eq!(cluster.replicas(), before);
    assert_eq!(cluster.shown(), None);
    let moving = cluster.state.pending_reassignment(PARTITION).unwrap();
    assert_eq!(
        moving
            .removing
            .iter()
            .map(|it| it.broker.0)
            .collect::<Vec<_>>(),
        [4],
        "the removal is pending"
    );
    assert_eq!(
        cluster.decide(None, true).unwrap_err().kind,
        ErrorKind::NoReassignment
    );
}

/// A leader's completion report for an earlier reassignment must not complete a later reassignment
/// to the same replicas.
#[test]
fn a_stale_completion_report_does_not_complete_a_later_reassignment() {
    let mut cluster = Cluster::with(&[1]);
    cluster.reassign(Some(&[2]));
    let early = cluster.settled();
    cluster.reassign(None);
    cluster.reassign(Some(&[2]));
    assert_eq!(cluster.shown(), Some((vec![2, 1], vec![2], vec![1])));
    cluster.apply(&early);
    assert!(
        cluster.shown().is_some(),
        "broker 1 must keep its replica until broker 2 has caught up"
    );
    let settled = cluster.settled();
    cluster.apply(&settled);
    assert_eq!(cluster.state.pending_reassignment(PARTITION), None);
}

#[test]
fn invalid_reassignments_are_rejected_per_partition() {
    let cluster = Cluster::with(&[1, 2]);
    let ask = |topic: &str, partition, brokers: &[i32]| ReassignmentRequest {
        topic: topic.into(),
        partition,
        brokers: Some(brokers.iter().copied().map(BrokerId).collect()),
    };
    let request = [
        ask("nothing", 0, &[1]),
        ask("orders", 1, &[1]),
        ask("orders", -1, &[1]),
        ask("orders", 0, &[]),
        ask("orders", 0, &[1, 1]),
        ask("orders", 0, &[1, 9]),
        ask("orders", 0, &[3, 4]),
    ];
    let kinds = cluster
        .state
        .decide_reassign(&request, true)
        .into_iter()
        .map(|it| it.map_err(|refused| refused.kind));
    let kinds: Vec<_> = kinds.collect();
    let assignment = || Err(ErrorKind::InvalidReplicaAssignment);
    let unknown = || Err(ErrorKind::UnknownTopic);
    assert_eq!(
        kinds[..6],
        [
            unknown(),
            unknown(),
            unknown(),
            assignment(),
            assignment(),
            assignment()
        ]
    );
    assert!(kinds[6].is_ok());
}

#[test]
fn a_reduction_to_one_replica_survives_the_loss_of_the_targets_disk() {
    for (brokers, needs_recovery) in [(&[1, 2][..], true), (&[1, 2, 3], false)] {
        let mut cluster = Cluster::with(brokers);
        let lost = cluster.replicas()[1];
        cluster.reassign(Some(&[2]));
        cluster.join(2, 8);
        cluster.join(2, 9);

        assert_eq!(cluster.wanted(), [2]);
        let moving = cluster.state.pending_reassignment(PARTITION).unwrap();
        assert_eq!(moving.lost_voters, [lost]);
        assert_eq!(moving.adding, cluster.replicas());
        assert_eq!(moving.removing.len(), brokers.len() - 1);
        let remaining = cluster.state.quorum_lost_to_disk_failures().next();
        let has_all = remaining.map(|(_, it)| it.has_all);
        assert_eq!(has_all, needs_recovery.then_some(true));
        cluster.reassign(None);
        assert_eq!(cluster.wanted(), brokers);
    }
}

/// A replica that loses its disk while it is being removed must not reopen as a voter.
#[test]
fn a_replica_that_loses_its_data_while_being_removed_is_dropped() {
    let mut cluster = Cluster::with(&[1, 2, 3]);
    let first = cluster.replicas()[0];
    cluster.reassign(Some(&[4, 2, 3]));
    let early = cluster.settled();
    cluster.join(1, 9);
    assert_eq!(
        cluster.shown(),
        Some((vec![4, 2, 3], vec![4], vec![])),
        "broker 1 no longer has a replica"
    );
    assert_eq!(
        cluster.state.decide_replace_replicas(&[(PARTITION, first)]),
        [],
        "the replica is already dropped"
    );
    cluster.apply(&early);
    assert!(cluster.shown().is_some());
    // Canceling the reassignment creates a new, empty replica on broker 1.
    cluster.reassign(None);
    assert_eq!(cluster.wanted(), [1, 2, 3]);
    assert!(cluster.replicas()[0].incarnation > first.incarnation);
    assert_eq!(
        cluster
            .state
            .pending_reassignment(PARTITION)
            .unwrap()
            .adding,
        [cluster.replicas()[0]]
    );
}

#[test]
fn a_replica_rebuild_is_not_listed_as_a_reassignment() {
    let mut cluster = Cluster::with(&[1, 2, 3]);
    cluster.join(2, 9);
    assert!(cluster.state.pending_reassignment(PARTITION).is_some());
    assert_eq!(cluster.shown(), None);
    assert_eq!(
        cluster.decide(None, true).unwrap_err().kind,
        ErrorKind::NoReassignment
    );
    assert_eq!(cluster.state.holders(PARTITION), [1, 3].map(BrokerId));
    cluster.reassign(Some(&[1, 2, 4]));
    assert_eq!(cluster.shown(), Some((vec![1, 2, 4, 3], vec![4], vec![3])));
    // The target broker also loses its disk, so its replica is rebuilt under a new incarnation.
    let target = cluster.replicas()[2];
    cluster.join(4, 9);
    assert!(
        cluster.replicas()[2].incarnation > target.incarnation
            && target.incarnation > Incarnation(0)
    );
    assert_eq!(cluster.shown(), Some((vec![1, 2, 4, 3], vec![4], vec![3])));
    cluster.reassign(None);
    assert_eq!(cluster.wanted(), [1, 2, 3]);
}

/// Starts a reassignment, and returns the voter sets of its joint consensus.
fn joint(from: &[i32], to: &[i32]) -> (Cluster, [BTreeSet<ReplicaId>; 2]) {
    let mut cluster = Cluster::with(from);
    let old = BTreeSet::from_iter(cluster.replicas());
    cluster.reassign(Some(to));
    let new = BTreeSet::from_iter(cluster.replicas());
    (cluster, [old, new])
}

/// Returns whether the survivors have all records, or `None` if the reassignment is not stalled.
fn has_all(cluster: &Cluster, voters: &[BTreeSet<ReplicaId>]) -> Option<bool> {
    let state = &cluster.state;
    let left = state.remaining_in_stalled_reassignment(PARTITION, voters)?;
    Some(left.has_all)
}

fn recovery(cluster: &Cluster, from: ReplicaId, voters: &[BTreeSet<ReplicaId>]) -> Vec<Record> {
    let stalled = BTreeMap::from([(PARTITION, voters)]);
    cluster
        .state
        .decide_recovery(&[(PARTITION, from)], &stalled)
}

#[test]
fn a_reassignment_is_stalled_only_if_a_voter_set_has_lost_its_quorum() {
    let after_loss = |from: &[i32], to: &[i32], broker: i32| {
        let (mut cluster, voters) = joint(from, to);
        assert_eq!(has_all(&cluster, &voters), None);
        assert_eq!(recovery(&cluster, cluster.replicas()[0], &voters), []);
        cluster.join(broker, 9);
        has_all(&cluster, &voters)
    };
    assert_eq!(after_loss(&[1, 2, 3], &[1, 2], 3), None);
    assert_eq!(after_loss(&[1, 2, 3], &[1, 2, 4], 4), None);
    assert_eq!(after_loss(&[1, 2, 3], &[1, 2], 2), Some(true));
    assert_eq!(after_loss(&[1, 2], &[1, 3], 3), Some(true));
    assert_eq!(after_loss(&[1], &[1, 2], 2), Some(true));
    assert_eq!(after_loss(&[1, 2, 3], &[2], 2), Some(false));
}

#[test]
fn a_stalled_reassignment_is_recovered_from_a_survivor_and_only_once() {
    let (mut cluster, voters) = joint(&[1, 2, 3], &[1, 2]);
    let (survivor, lost) = (cluster.replicas()[0], cluster.replicas()[1]);
    cluster.join(2, 9);
    assert_eq!(recovery(&cluster, lost, &voters), []);
    assert_eq!(
        cluster
            .state
            .decide_force_recovery(&[(PARTITION, survivor)]),
        [],
        "the metadata alone shows a quorum"
    );

    let records = recovery(&cluster, survivor, &voters);
    cluster.apply(&records);
    assert!(cluster.state.pending_reassignment(PARTITION).is_some());
    for replica in cluster.replicas() {
        assert_eq!(recovery(&cluster, replica, &voters), []);
    }
}

#[test]
fn a_voter_that_is_newer_than_the_metadata_does_not_count_as_lost() {
    let (stale, [old, _]) = joint(&[1], &[1, 2]);
    let (mut current, _) = joint(&[1], &[1, 2]);
    current.reassign(Some(&[1, 3]));
    let voters = [old, BTreeSet::from_iter(current.replicas())];
    assert_eq!(has_all(&stale, &voters), None);
    assert_eq!(recovery(&stale, stale.replicas()[0], &voters), []);
}

#[test]
fn a_canceled_reduction_is_stalled_once_its_target_is_declared_lost() {
    let (mut cluster, voters) = joint(&[1, 2, 3], &[1, 2]);
    cluster.reassign(None);
    assert_eq!(has_all(&cluster, &voters), None);
    let broker = BrokerId(2);
    cluster.apply(&[Record::BrokerLost { broker }]);
    assert_eq!(has_all(&cluster, &voters), Some(true));
}

impl Cluster {
    fn declare_lost(&mut self, broker: i32) {
        let broker = BrokerId(broker);
        self.apply(&[Record::BrokerLost { broker }]);
    }

    /// Recovers the partition from a broker's replica, on the evidence of the metadata alone.
    fn recover_from(&mut self, broker: i32) {
        let mut group = self.state.group_replicas(PARTITION);
        group.retain(|it| it.broker.0 == broker);
        let records = self.state.decide_force_recovery(&[(PARTITION, group[0])]);
        assert_ne!(records, [], "the partition stays leaderless");
        self.apply(&records);
        assert_eq!(self.state.holders(PARTITION), [BrokerId(broker)]);
        assert_eq!(self.state.without_holders().count(), 0);
    }

    fn group(&self) -> Vec<i32> {
        let group = self.state.group_replicas(PARTITION);
        group.iter().map(|it| it.broker.0).collect()
    }
}

#[test]
fn a_move_from_one_replica_recovers_from_a_copy_whatever_the_operator_does() {
    // The source's disk is replaced (`r`) or declared lost (`l`), and the move is canceled (`c`).
    let histories = ["r", "l", "cr", "rc", "cl", "lc", "rcl", "crl", "clr", "rcr"];
    for to in [&[2][..], &[1, 2], &[2, 3], &[1, 2, 3]] {
        for history in histories {
            println!("{to:?}: {history}");
            let mut cluster = Cluster::with(&[1]);
            cluster.reassign(Some(to));
            for (directory, step) in (10..).zip(history.chars()) {
                match step {
                    'r' => cluster.join(1, directory),
                    'l' => cluster.declare_lost(1),
                    _ => cluster.reassign(None),
                }
            }
            let wanted = cluster.wanted();
            cluster.recover_from(2);
            assert_eq!(cluster.wanted(), wanted);
        }
    }
}

#[test]
fn the_only_source_of_a_move_keeps_its_files_after_losing_its_page_cache() {
    let (mut cluster, [old, _]) = joint(&[1], &[2]);
    let source = (PARTITION, *old.first().unwrap());
    cluster.apply(&cluster.state.decide_replace_replicas(&[source]));
    cluster.recover_from(1);
    assert_eq!((cluster.wanted(), cluster.group()), (vec![2], vec![2, 1]));
}

#[test]
fn a_move_that_keeps_its_source_is_not_recovered_from_a_copy() {
    let (mut cluster, _) = joint(&[1], &[2, 3]);
    cluster.reassign(None);
    cluster.declare_lost(3);
    assert_eq!(cluster.state.without_holders().count(), 0);
}

#[test]
fn the_loss_of_several_sources_still_needs_an_operator() {
    let (mut cluster, _) = joint(&[1, 2], &[3, 4]);
    cluster.join(1, 9);
    cluster.join(2, 9);
    assert_eq!(cluster.state.without_holders().count(), 0);
}

#[test]
fn a_recovery_keeps_the_departing_replicas_until_the_targets_have_caught_up() {
    for survivor in [1, 2] {
        let (mut cluster, voters) = joint(&[1, 2, 3], &[1, 4]);
        let from = cluster.state.group_replicas(PARTITION);
        let from = from.iter().find(|it| it.broker.0 == survivor).unwrap();
        cluster.join(4, 9);
        cluster.apply(&recovery(&cluster, *from, &voters));
        assert_eq!(cluster.group(), [1, 4, 2, 3]);
        assert_eq!(cluster.state.holders(PARTITION), [BrokerId(survivor)]);

        cluster.declare_lost(survivor);
        cluster.join(survivor, 9);
        cluster.recover_from(3);
        cluster.apply(&cluster.settled());
        assert_eq!(cluster.group(), [1, 4]);
    }
}

#[test]
fn a_lost_broker_does_not_keep_the_other_replicas_from_becoming_voters() {
    let mut cluster = Cluster::with(&[1, 2, 3]);
    cluster.declare_lost(2);
    cluster.declare_lost(3);
    cluster.recover_from(1);
    assert_eq!(cluster.state.interim_voters(PARTITION), None);

    cluster.join(2, 9);
    let (replicas, voters) = (cluster.replicas(), cluster.state.interim_voters(PARTITION));
    let voters = voters.unwrap();
    assert!(voters.iter().eq(&replicas[..2]));
    let since = cluster.state.pending_reassignment(PARTITION).unwrap().since;
    cluster.apply(&cluster.state.decide_settled(PARTITION, &voters, since));
    assert_eq!(cluster.state.holders(PARTITION), [1, 2].map(BrokerId));
    assert_eq!((cluster.replicas(), cluster.shown()), (replicas, None));
    assert_eq!(cluster.state.interim_voters(PARTITION), None);

    cluster.join(3, 9);
    cluster.apply(&cluster.settled());
    assert_eq!(cluster.state.pending_reassignment(PARTITION), None);
}

#[test]
fn the_preview_of_a_loss_covers_moves_cancellations_and_rebuilds() {
    use LossOutcome::{AtRisk, Incomplete, Lost, Recovered};
    let outcome = |cluster: &Cluster, lost: &[i32]| {
        let lost: Vec<_> = lost.iter().copied().map(BrokerId).collect();
        cluster.state.preview_loss(&lost).first()?.outcome
    };
    let mut cluster = Cluster::with(&[1, 2, 3]);
    assert_eq!(outcome(&cluster, &[3, 4]), None);
    assert_eq!(outcome(&cluster, &[2, 3]), Some(Recovered));
    assert_eq!(outcome(&cluster, &[1, 2, 3]), Some(Lost));
    cluster.join(3, 9);
    assert_eq!(outcome(&cluster, &[3]), None);
    assert_eq!(outcome(&cluster, &[2]), Some(Recovered));
    assert_eq!(outcome(&cluster, &[1, 2]), Some(Incomplete));
    cluster.join(2, 9);
    assert_eq!(outcome(&cluster, &[4]), Some(Recovered));

    assert_eq!(outcome(&joint(&[1, 2, 3], &[1, 2, 4]).0, &[4]), None);
    let (mut cluster, _) = joint(&[1, 2], &[3]);
    for _ in ["moving", "canceled"] {
        assert_eq!(outcome(&cluster, &[1]), Some(Recovered));
        assert_eq!(outcome(&cluster, &[3]), Some(AtRisk));
        assert_eq!(outcome(&cluster, &[1, 2]), Some(Incomplete));
        if cluster.shown().is_some() {
            cluster.reassign(None);
        }
    }
}
