use std::collections::BTreeMap;

use ottla_base::ids::{BrokerId, Incarnation, LogId, PartitionId, ReplicaId, Term};

use super::super::record::encode_entry;
use super::super::{ClusterMetadata, DirectoryId, Topic};
use super::*;
use crate::metadata::recent_changes::HISTORY_MAX;
use crate::topic_config::Values;
use crate::{CommittedEntry, Payload, StateMachine};

/// A controller state and the index of the next entry to apply.
struct Log(ClusterMetadata, u64);

impl Log {
    fn apply(&mut self, record: Record) {
        let (entry, id) = (
            encode_entry(&[record]),
            LogId {
                term: Term(1),
                index: RaftIndex(self.1),
            },
        );
        self.0
            .apply(CommittedEntry {
                id,
                payload: Payload::Command(&entry),
            })
            .expect("the entry is valid");
        self.1 += 1;
    }

    /// Creates a topic whose partitions have one replica each.
    fn create(&mut self, number: u8, name: &str, partitions: usize) {
        let first = self.0.next_incarnation().0.max(1);
        let replica = |at| ReplicaId {
            broker: BrokerId(1),
            incarnation: Incarnation(at),
        };
        let partitions = (first..)
            .take(partitions)
            .map(|at| vec![replica(at)])
            .collect();
        let topic = Topic {
            id: id(number),
            name: name.to_owned(),
            partitions,
            configs: Values::new(),
        };
        self.apply(Record::TopicCreated(topic));
    }

    /// Returns the existing partitions that changed after `since`, as (topic number, partition
    /// index) pairs.
    fn touched(&self, since: Option<RaftIndex>) -> Vec<(u8, i32)> {
        let scope = self.0.partitions_changed_since(since);
        let found = self
            .0
            .partitions_in(&scope)
            .flat_map(|(topic, first, partitions)| {
                (first.0..)
                    .take(partitions.len())
                    .map(|at| (topic.id.0[0], at))
                    .collect::<Vec<_>>()
            });
        found.collect()
    }
}

fn id(number: u8) -> TopicId {
    TopicId([number; 16])
}

fn partition(topic: u8, at: i32) -> PartitionId {
    PartitionId {
        topic: id(topic),
        partition: PartitionIndex(at),
    }
}

fn set(resource: Resource) -> Record {
    Record::ConfigSet {
        resource,
        name: "retention.ms".to_owned(),
        value: "1".to_owned(),
    }
}

#[test]
fn only_partitions_affected_by_a_record_are_reported_as_changed() {
    let mut log = Log(ClusterMetadata::default(), 1);
    log.create(1, "many", 1000);
    let seen = Some(log.0.version());
    assert_eq!(log.touched(seen), []);
    log.create(2, "new", 2);
    log.apply(Record::BrokerJoined {
        broker: BrokerId(1),
        directory: DirectoryId([1; 16]),
    });
    assert_eq!(log.touched(seen), [(2, 0), (2, 1)]);
    let seen = Some(log.0.version());
    let added = vec![vec![ReplicaId {
        broker: BrokerId(1),
        incarnation: log.0.next_incarnation(),
    }]];
    log.apply(Record::PartitionsAdded {
        topic: id(1),
        first: PartitionIndex(1000),
        partitions: added,
    });
    let old = log
        .0
        .replicas(partition(1, 7))
        .expect("the partition exists")[0];
    let new = ReplicaId {
        incarnation: log.0.next_incarnation(),
        ..old
    };
    log.apply(Record::ReplicaReplaced {
        partition: partition(1, 7),
        old,
        new,
    });
    assert_eq!(log.touched(seen), [(1, 7), (1, 1000)]);
    let seen = Some(log.0.version());
    log.apply(Record::TopicDeleted { topic: id(2) });
    assert_eq!(log.touched(seen), [], "the topic no longer exists");
    assert_eq!(
        log.0.partitions_changed_since(seen).topics(),
        BTreeSet::from([id(2)])
    );
    log.apply(set(Resource::Topic(id(1))));
    assert_eq!(log.touched(seen).len(), 1001);
    assert!(!log.0.partitions_changed_since(seen).is_all());
}

#[test]
fn a_first_read_broker_config_change_or_snapshot_restore_reports_all_partitions() {
    let mut log = Log(ClusterMetadata::default(), 1);
    log.create(1, "a", 3);
    let seen = log.0.version();
    assert!(log.0.partitions_changed_since(None).is_all());
    log.apply(set(Resource::AllBrokers));
    log.create(2, "b", 1);
    assert!(log.0.partitions_changed_since(Some(seen)).is_all());
    assert_eq!(
        log.touched(Some(seen)).len(),
        4,
        "each partition is listed once"
    );
    log.0 = ClusterMetadata::restore(&log.0.snapshot()).expect("the snapshot is valid");
    assert!(
        log.0.partitions_changed_since(Some(seen)).is_all()
            && log.0.topics_changed_since(seen).is_none()
    );
    assert_eq!(
        log.touched(Some(log.0.version())),
        [],
        "nothing has changed since the current version"
    );
}

#[test]
fn history_is_bounded_and_a_reader_behind_it_sees_all_partitions_as_changed() {
    let mut log = Log(ClusterMetadata::default(), 1);
    log.create(1, "a", 3);
    log.create(2, "b", 2);
    let seen = log.0.version();
    for _ in 0..HISTORY_MAX {
        log.apply(set(Resource::Topic(id(1))));
    }
    assert_eq!(log.touched(Some(seen)).len(), 3);
    log.apply(set(Resource::Topic(id(1))));
    assert!(log.0.partitions_changed_since(Some(seen)).is_all());
    assert_eq!(log.0.changes.latest.len(), HISTORY_MAX);
}

#[test]
fn created_and_deleted_topics_are_reported_by_name() {
    let mut log = Log(ClusterMetadata::default(), 1);
    log.create(1, "a", 1);
    let seen = log.0.version();
    log.create(2, "b", 1);
    log.apply(set(Resource::Topic(id(1))));
    assert_eq!(
        log.0.topics_changed_since(seen),
        Some(BTreeSet::from(["b"]))
    );
    log.apply(Record::TopicDeleted { topic: id(1) });
    assert_eq!(
        log.0.topics_changed_since(seen),
        Some(BTreeSet::from(["a", "b"]))
    );
}

#[test]
fn a_scope_lists_each_partition_only_once() {
    let scope = scope_of(vec![
        span_from(id(2), PartitionIndex(3)),
        span_from(id(1), PartitionIndex(0)),
    ]);
    let scope = scope.and([partition(2, 5), partition(3, 0), partition(2, 1)]);
    let map: BTreeMap<PartitionId, ()> = (1..=4)
        .flat_map(|topic| (0..6).map(move |at| (partition(topic, at), ())))
        .collect();
    let found: Vec<_> = scope
        .of(&map)
        .map(|(id, ())| (id.topic.0[0], id.partition.0))
        .collect();
    let wanted = (0..6)
        .map(|at| (1, at))
        .chain([(2, 1), (2, 3), (2, 4), (2, 5), (3, 0)]);
    assert_eq!(found, wanted.collect::<Vec<_>>());
    assert_eq!(PartitionScope::all().of(&map).count(), 24);
    assert!(PartitionScope::all().and([partition(1, 1)]).is_all());
}
