//! Tests of the limits on the size of a cluster, and of checkpoints of a large state.

use super::*;

fn large_topic(n: u8, replication_factor: i16) -> NewTopic {
    NewTopic {
        partitions: 10_000,
        replication_factor,
        ..new_topic(n, &format!("t{n}"))
    }
}

/// Creates `topics` topics of 10,000 partitions each.
fn fill(state: &mut ClusterMetadata, topics: u8, replication_factor: i16) {
    for n in 1..=topics {
        let created = decide(state, large_topic(n, replication_factor)).unwrap();
        assert!(state.apply_record(created.record, RaftIndex(n.into())));
    }
}

#[test]
fn a_full_broker_gets_no_new_replicas_but_committed_records_still_apply() {
    let mut state = cluster(3);
    fill(&mut state, 19, 3);
    let last = decide(&state, large_topic(20, 3)).unwrap();
    apply(&mut state, &[last.record]);
    let (kind, message) = rejected(decide(&state, new_topic(21, "more")));
    assert_eq!(kind, ErrorKind::Limit);
    assert!(message.contains("at most 200000 replicas"), "{message}");
    let more = NewPartitions {
        name: "t1".into(),
        count: 10_001,
        ..NewPartitions::default()
    };
    let mut added = state.decide_create_partitions(&[more], &|_| true);
    assert_eq!(rejected(added.remove(0)).0, ErrorKind::Limit);

    let joined = state.decide_join(BrokerId(4), DirectoryId([4; 16]), &at(4));
    apply(&mut state, &joined.records);
    let on_new_broker = NewTopic {
        assignments: vec![(0, vec![BrokerId(4)])],
        ..new_topic(22, "small")
    };
    let created = decide(&state, on_new_broker).unwrap();
    apply(&mut state, &[created.record]);
    let to_full_broker = ReassignmentRequest {
        topic: "small".into(),
        partition: 0,
        brokers: Some(vec![BrokerId(1)]),
    };
    let mut moved = state.decide_reassign(&[to_full_broker], true);
    assert_eq!(rejected(moved.remove(0)).0, ErrorKind::Limit);

    let replica = ReplicaId {
        broker: BrokerId(1),
        incarnation: state.next_incarnation(),
    };
    let record = Record::PartitionsAdded {
        topic: id(22),
        first: PartitionIndex(1),
        partitions: vec![vec![replica]],
    };
    apply(&mut state, &[record]);
    assert_eq!(state.partitions_with(BrokerId(1)), 200_001);
}

#[test]
fn a_cluster_holds_at_most_a_million_partitions() {
    let mut state = cluster(6);
    fill(&mut state, 100, 1);
    let (kind, message) = rejected(decide(&state, new_topic(101, "more")));
    assert_eq!(kind, ErrorKind::Limit);
    assert!(message.contains("at most 1000000 partitions"), "{message}");
}

#[test]
fn only_a_large_state_defers_its_checkpoints() {
    let mut state = cluster(3);
    create(&mut state, 9, "small");
    assert_eq!(state.snapshot_size_hint(), 0);
    fill(&mut state, 2, 3);
    let bytes = u64::try_from(state.snapshot().len()).unwrap();
    assert!((bytes * 9 / 10..=bytes).contains(&state.snapshot_size_hint()));
}

#[test]
fn a_full_cluster_admits_only_registered_brokers() {
    let mut state = ClusterMetadata::default();
    for broker in (1..=1000).map(BrokerId) {
        assert_eq!(state.check_broker_limit(broker), Ok(()));
        let directory = DirectoryId([1; 16]);
        state.apply_record(Record::BrokerJoined { broker, directory }, RaftIndex(1));
    }
    assert_eq!(state.check_broker_limit(BrokerId(7)), Ok(()));
    let (_, message) = rejected(state.check_broker_limit(BrokerId(1001)));
    assert!(message.contains("at most 1000 brokers"), "{message}");
}
