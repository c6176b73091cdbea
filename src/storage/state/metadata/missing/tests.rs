use ottla_base::ids::{Incarnation, PartitionIndex, RaftIndex, TopicId};

use super::super::missing_replicas::MissingReplicas;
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
    for id in 1..=3u8 {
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
    for (offline, expected) in [
        (0, [true, true, false]),
        (3, [false, true, false]),
        (2, [false, false, false]),
    ] {
        let is_online = |broker: BrokerId| broker.0 != offline;
        let found = [0, 1, 2].map(|it| metadata.others_have_all(partition(it), is_online));
        assert_eq!(found, expected, "without broker {offline}");
    }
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
