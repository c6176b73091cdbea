use ottla_base::ids::{Incarnation, PartitionIndex, RaftIndex, Term, TopicId};

use super::super::missing_replicas::MissingReplicas;
use super::super::reassign::ReassignmentRequest;
use super::super::{Broker, Topic};
use super::*;
use crate::state_codec::{Reader, Writer};

const ORIGINAL: DirectoryId = DirectoryId([1; 16]);
const INTERIM: DirectoryId = DirectoryId([9; 16]);
const ONE: BrokerId = BrokerId(1);

fn partition(index: i32) -> PartitionId {
    PartitionId {
        topic: TopicId([1; 16]),
        partition: PartitionIndex(index),
    }
}

/// Partition 0 is on three brokers, partition 1 on brokers 1 and 2, and partition 2 on broker 1.
fn cluster() -> ClusterMetadata {
    let mut metadata = ClusterMetadata::default();
    metadata.level = ClusterVersion::MISSING_REPLICAS;
    for id in 1..=4u8 {
        let broker = Broker {
            directory: DirectoryId([id; 16]),
            endpoints: None,
            controller: None,
        };
        metadata.brokers.insert(BrokerId(id.into()), broker);
    }
    let replicas = |count: u8| {
        let replica = |broker: u8| ReplicaId {
            broker: BrokerId(broker.into()),
            incarnation: Incarnation((100 - 10 * count + broker).into()),
        };
        (1..=count).map(replica).collect()
    };
    assert!(metadata.add_topic(Topic {
        id: partition(0).topic,
        name: "t".to_owned(),
        partitions: [3, 2, 1].map(replicas).into(),
        configs: Default::default(),
    }));
    metadata
}

fn change(metadata: &mut ClusterMetadata, decide: impl Fn(&ClusterMetadata) -> Vec<Record>) {
    for record in decide(metadata) {
        assert!(metadata.apply_record(record, RaftIndex(1)));
    }
    let mut out = Writer::default();
    metadata.missing.write(&mut out);
    let bytes = out.finish();
    let read = MissingReplicas::read(&mut Reader::new(&bytes));
    assert_eq!(read.as_ref(), Ok(&metadata.missing));
}

/// Registers a directory of broker 1. The previous one was last seen with the write count 7.
fn arrive(metadata: &mut ClusterMetadata, directory: DirectoryId, arrival: Arrival) {
    let endpoints = Endpoints::default();
    change(metadata, |it| {
        it.decide_directory((ONE, directory, Incarnation(1)), &endpoints, arrival, 7)
    });
}

fn missing(metadata: &ClusterMetadata) -> Vec<i32> {
    metadata
        .missing_on(ONE)
        .map(|(id, _)| id.partition.0)
        .collect()
}

fn returning(count: u64) -> Arrival {
    Arrival {
        epoch: 1,
        holds: Some((0, count)),
    }
}

#[test]
fn a_replica_may_be_replaced_only_if_half_of_the_voters_are_intact_and_online() {
    let mut metadata = cluster();
    arrive(&mut metadata, INTERIM, Arrival::default());
    assert_eq!(missing(&metadata), [0, 1, 2]);
    let logs = ReplicaLogs::new();
    for (offline, expected) in [
        (0, [true, true, false]),
        (3, [false, true, false]),
        (2, [false, false, false]),
    ] {
        let is_online = |broker: BrokerId| broker.0 != offline;
        let found = [0, 1, 2].map(|it| metadata.others_have_all(partition(it), &logs, is_online));
        assert_eq!(found, expected, "without broker {offline}");
    }
}

/// Reassigns a partition, or cancels that with `None`.
fn reassign(metadata: &mut ClusterMetadata, index: i32, brokers: Option<&[i32]>) {
    let request = [ReassignmentRequest {
        topic: "t".to_owned(),
        partition: index,
        brokers: brokers.map(|it| it.iter().copied().map(BrokerId).collect()),
    }];
    change(metadata, |it| {
        let decided = it.decide_reassign(&request, true).remove(0);
        Vec::from_iter(decided.expect("the request is valid"))
    });
}

fn lose_directory(metadata: &mut ClusterMetadata, broker: i32) {
    change(metadata, |_| {
        let departed = DirectoryChange::Departed(BrokerId(broker), 7);
        vec![Record::Directory(departed)]
    });
}

/// Returns a log of this length, whose voters are the present replicas on these brokers.
fn log(
    metadata: &ClusterMetadata,
    id: PartitionId,
    length: u64,
    voters: &[&[i32]],
) -> (Option<LogId>, Vec<BTreeSet<ReplicaId>>) {
    let last = LogId {
        term: Term(1),
        index: RaftIndex(length),
    };
    let set = |brokers: &&[i32]| {
        let all = metadata.group_replicas(id).into_iter();
        all.filter(|it| brokers.contains(&it.broker.0)).collect()
    };
    (Some(last), voters.iter().map(set).collect())
}

#[test]
fn after_a_canceled_reassignment_the_voters_in_the_latest_log_decide() {
    let (mut metadata, id) = (cluster(), partition(1));
    reassign(&mut metadata, 1, Some(&[1, 3]));
    reassign(&mut metadata, 1, None);
    lose_directory(&mut metadata, 3);
    assert!(!metadata.others_have_all(id, &ReplicaLogs::new(), |_| true));

    let cases: [(&[&[i32]], _, _); 5] = [
        (&[&[1, 3]], 0, true),
        (&[&[1, 2], &[1, 3]], 2, true),
        (&[&[1, 3]], 1, false),
        (&[&[1, 2], &[3]], 0, false),
        (&[&[3], &[1, 2]], 0, false),
    ];
    for (voters, offline, expected) in cases {
        let logs = ReplicaLogs::from([
            (ONE, log(&metadata, id, 9, voters)),
            (BrokerId(2), log(&metadata, id, 5, &[&[1, 2]])),
        ]);
        let found = metadata.others_have_all(id, &logs, |it| it.0 != offline);
        assert_eq!(found, expected, "{voters:?} without broker {offline}");
    }
    let without_one = [(BrokerId(2), log(&metadata, id, 9, &[&[1, 3]]))].into();
    assert!(!metadata.others_have_all(id, &without_one, |_| true));
}

#[test]
fn a_new_target_that_has_no_log_yet_does_not_keep_a_replica_waiting() {
    let (mut metadata, id) = (cluster(), partition(1));
    reassign(&mut metadata, 1, Some(&[1, 3]));
    reassign(&mut metadata, 1, Some(&[4]));
    lose_directory(&mut metadata, 3);
    let logs = [(ONE, log(&metadata, id, 9, &[&[1, 3]]))].into();
    assert!(metadata.others_have_all(id, &logs, |_| true));
}

#[test]
fn the_last_of_the_new_voters_waits_although_the_old_ones_are_intact() {
    for is_canceled in [false, true] {
        let (mut metadata, id) = (cluster(), partition(0));
        reassign(&mut metadata, 0, Some(&[1, 4]));
        let moved = log(&metadata, id, 9, &[&[1, 4]]);
        if is_canceled {
            reassign(&mut metadata, 0, None);
        }
        lose_directory(&mut metadata, 4);
        change(&mut metadata, |it| {
            it.decide_rebuild(BrokerId(4), [id].into_iter())
        });
        lose_directory(&mut metadata, 1);

        let logs = [2, 3].map(|it| (BrokerId(it), moved.clone())).into();
        assert!(metadata.others_may_have_all(id, |_| true));
        assert!(!metadata.others_have_all(id, &logs, |_| true));
    }
}

#[test]
fn a_reassignment_pauses_only_if_it_would_depend_on_a_broker_with_missing_replicas() {
    let (mut metadata, id) = (cluster(), partition(1));
    lose_directory(&mut metadata, 3);
    let cases: [(&[i32], _); 4] = [
        (&[3], true),
        (&[3, 4], false),
        (&[1, 2, 3], false),
        (&[4], false),
    ];
    for (targets, expected) in cases {
        reassign(&mut metadata, 1, Some(targets));
        assert_eq!(metadata.awaits_directories(id), expected, "{targets:?}");
    }

    reassign(&mut metadata, 1, Some(&[3]));
    change(&mut metadata, |it| {
        it.decide_rebuild(BrokerId(3), [partition(0)].into_iter())
    });
    assert!(!metadata.awaits_directories(id));
}

#[test]
fn the_only_target_of_a_reduction_waits_only_once_it_may_have_voted_alone() {
    let (mut metadata, id) = (cluster(), partition(1));
    reassign(&mut metadata, 1, Some(&[1]));
    lose_directory(&mut metadata, 1);
    let cases: [(&[&[i32]], _); 2] = [(&[&[1, 2]], true), (&[&[1, 2], &[1]], false)];
    for (voters, expected) in cases {
        let logs = [(BrokerId(2), log(&metadata, id, 9, voters))].into();
        let found = metadata.others_have_all(id, &logs, |_| true);
        assert_eq!(found, expected, "{voters:?}");
    }
}

#[test]
fn a_voter_waits_while_the_target_that_a_recovery_needs_is_offline() {
    let (mut metadata, id) = (cluster(), partition(1));
    reassign(&mut metadata, 1, Some(&[3]));
    lose_directory(&mut metadata, 2);
    let logs = [(ONE, log(&metadata, id, 9, &[&[1, 2]]))].into();
    assert!(metadata.others_have_all(id, &logs, |_| true));
    assert!(!metadata.others_have_all(id, &logs, |it| it != BrokerId(3)));
}

fn settle(metadata: &mut ClusterMetadata, id: PartitionId) {
    let targets = metadata.replicas(id).expect("it exists").to_vec();
    assert!(metadata.settle_replicas(id, &targets, None));
}

#[test]
fn canceling_a_reduction_does_not_give_up_its_only_voter() {
    let (mut metadata, id) = (cluster(), partition(0));
    reassign(&mut metadata, 0, Some(&[1]));
    lose_directory(&mut metadata, 1);
    reassign(&mut metadata, 0, None);
    assert_eq!(metadata.pending_reassignment(id), None);

    let cases: [(&[&[i32]], _); 3] = [
        (&[&[1, 2, 3]], true),
        (&[&[1, 2, 3], &[1]], false),
        (&[&[1]], false),
    ];
    for (voters, expected) in cases {
        let logs = [2, 3].map(|it| (BrokerId(it), log(&metadata, id, 9, voters)));
        let found = metadata.others_have_all(id, &logs.into(), |_| true);
        assert_eq!(found, expected, "{voters:?}");
    }
}

#[test]
fn a_completed_reassignment_does_not_need_its_former_voters() {
    let (mut metadata, id) = (cluster(), partition(2));
    reassign(&mut metadata, 2, Some(&[1, 2]));
    settle(&mut metadata, id);
    lose_directory(&mut metadata, 1);
    let logs = [(BrokerId(2), log(&metadata, id, 9, &[&[1], &[1, 2]]))].into();
    assert!(metadata.others_have_all(id, &logs, |_| true));
}

#[test]
fn voters_that_outlast_a_recovered_replica_are_evidence() {
    let (mut metadata, id) = (cluster(), partition(0));
    recover_from_one(&mut metadata, id);
    reassign(&mut metadata, 0, Some(&[2, 3]));
    settle(&mut metadata, id);
    reassign(&mut metadata, 0, Some(&[3, 4]));
    lose_directory(&mut metadata, 2);
    let logs = [(BrokerId(3), log(&metadata, id, 9, &[&[2, 3]]))].into();
    assert!(metadata.others_have_all(id, &logs, |_| true));
}

fn recover_from_one(metadata: &mut ClusterMetadata, id: PartitionId) {
    let (old, incarnation) = (metadata.group_replicas(id)[0], metadata.next_incarnation);
    let new = ReplicaId { incarnation, ..old };
    assert!(metadata.force_recovery(id, old, new, RaftIndex(1)));
}

#[test]
fn a_log_from_before_a_recovery_is_no_evidence() {
    let (mut metadata, id) = (cluster(), partition(1));
    let logs = [(BrokerId(2), log(&metadata, id, 9, &[&[1, 2]]))].into();
    recover_from_one(&mut metadata, id);
    reassign(&mut metadata, 1, Some(&[1, 4]));
    reassign(&mut metadata, 1, None);
    lose_directory(&mut metadata, 1);
    assert!(metadata.others_may_have_all(id, |_| true));
    assert!(!metadata.others_have_all(id, &logs, |_| true));
}

#[test]
fn a_directory_that_returns_resumes_only_the_replicas_that_waited() {
    let mut metadata = cluster();
    let single = metadata.group_replicas(partition(2));
    arrive(&mut metadata, INTERIM, Arrival::default());
    change(&mut metadata, |it| {
        it.decide_rebuild(ONE, [partition(0)].into_iter())
    });
    assert_eq!(missing(&metadata), [1, 2]);

    arrive(&mut metadata, ORIGINAL, returning(7));
    assert_eq!(missing(&metadata), [0]);
    let rebuilt = metadata.missing_replica(partition(0), ONE);
    assert_eq!(rebuilt.map(|it| it.directory), Some(INTERIM));
    assert_eq!(metadata.group_replicas(partition(2)), single);
}

#[test]
fn a_returning_directory_never_gets_the_controller_incarnation_that_it_has() {
    let mut metadata = cluster();
    let (own, endpoints) = (metadata.next_incarnation, Endpoints::default());
    change(&mut metadata, |it| {
        it.decide_directory((ONE, ORIGINAL, own), &endpoints, returning(7), 7)
    });
    let replica = metadata.broker(ONE).and_then(|it| it.controller);
    assert!(replica.is_some_and(|it| it.incarnation > own));
}

#[test]
fn an_older_copy_of_the_directory_resumes_nothing() {
    let mut metadata = cluster();
    arrive(&mut metadata, INTERIM, Arrival::default());
    arrive(&mut metadata, ORIGINAL, returning(6));
    assert_eq!(missing(&metadata), [0, 1, 2]);
}

#[test]
fn a_copy_from_an_earlier_epoch_does_not_pass_for_the_epoch_that_it_asks_for() {
    let mut metadata = cluster();
    change(&mut metadata, |it| it.decide_epoch(ONE, returning(7), 7));
    assert_eq!(metadata.missing_count(ONE), 0);
    arrive(&mut metadata, INTERIM, Arrival::default());
    arrive(&mut metadata, ORIGINAL, returning(7));
    assert_eq!(missing(&metadata), [0, 1, 2]);
}

#[test]
fn a_directory_is_declared_lost_once_no_partition_waits_for_it() {
    let mut metadata = cluster();
    arrive(&mut metadata, INTERIM, Arrival::default());
    for (indexes, is_lost) in [(&[2][..], false), (&[0, 1], true)] {
        let ids = indexes.iter().copied().map(partition).collect();
        change(&mut metadata, |it| {
            [
                it.decide_directories_lost(&ids),
                it.decide_accept_loss(&ids),
            ]
            .concat()
        });
        assert_eq!(metadata.is_directory_lost(ORIGINAL), is_lost);
    }
    assert_eq!(metadata.missing_count(ONE), 0);
}

#[test]
fn accepting_a_revert_does_not_declare_the_running_directory_lost() {
    let mut metadata = cluster();
    let arrival = Arrival {
        epoch: 1,
        holds: None,
    };
    change(&mut metadata, |it| it.decide_epoch(ONE, arrival, 7));
    let waiting = metadata.waiting_for(|_| true);
    assert_eq!(waiting.len(), 3);
    assert_eq!(metadata.decide_directories_lost(&waiting), []);
}
