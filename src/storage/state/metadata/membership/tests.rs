use std::collections::BTreeSet;

use ottla_base::ids::{Incarnation, LogId, RaftIndex, Term, TopicId};

use super::super::names::OFFSETS_TOPIC;
use super::super::record::{decode_entry, encode_entry};
use super::super::topics::{NewTopic, TopicDefaults};
use super::super::{ClusterMetadata, DirectoryId, Endpoints, Record};
use super::*;
use crate::{CommittedEntry, Payload, StateMachine};

const DEFAULTS: TopicDefaults = TopicDefaults {
    partitions: 2,
    replication_factor: 1,
};
const TOPIC: TopicId = TopicId([1; 16]);
const PARTITION: PartitionId = PartitionId {
    topic: TOPIC,
    partition: PartitionIndex(0),
};

fn apply(state: &mut ClusterMetadata, records: &[Record]) {
    let entry = encode_entry(records);
    assert_eq!(decode_entry(&entry).as_deref(), Ok(records));
    state
        .apply(CommittedEntry {
            id: LogId {
                term: Term(1),
                index: RaftIndex(1),
            },
            payload: Payload::Command(&entry),
        })
        .unwrap();
    assert_eq!(
        ClusterMetadata::restore(&state.snapshot()).as_ref(),
        Ok(&*state),
        "snapshots include reassignments"
    );
}

fn join(state: &mut ClusterMetadata, broker: i32) {
    let endpoints = Endpoints {
        cluster: String::new(),
        kafka_host: String::new(),
        kafka_port: 1,
        rack: String::new(),
    };
    let joining = state.decide_join(BrokerId(broker), DirectoryId([1; 16]), &endpoints);
    apply(state, &joining.records);
}

/// Creates a cluster of `brokers` brokers with one topic called `name`.
fn cluster_with_topic(name: &str, brokers: i32, replication_factor: i16) -> ClusterMetadata {
    let mut state = ClusterMetadata::default();
    let founded = state
        .decide_bootstrap("cluster", BrokerId(1), DirectoryId([1; 16]))
        .unwrap();
    apply(&mut state, &founded);
    (2..=brokers).for_each(|broker| join(&mut state, broker));
    let topic = NewTopic {
        name: name.into(),
        partitions: 4,
        replication_factor,
        id: TOPIC,
        ..NewTopic::default()
    };
    let created = state
        .decide_create_topics(&[topic], DEFAULTS, &|_| true)
        .remove(0)
        .unwrap();
    apply(&mut state, &[created.record]);
    state
}

fn replicas(state: &ClusterMetadata) -> Vec<ReplicaId> {
    state.replicas(PARTITION).unwrap().to_vec()
}

#[test]
fn internal_topics_gain_replicas_as_brokers_join() {
    let mut state = cluster_with_topic(OFFSETS_TOPIC, 1, 1);
    assert_eq!(state.decide_replicate_internal(|_| true), []);
    join(&mut state, 2);
    join(&mut state, 3);
    join(&mut state, 4);
    assert_eq!(
        state.decide_replicate_internal(|broker| broker == BrokerId(1)),
        [],
        "no other broker is online"
    );
    let first = replicas(&state)[0];
    let raised = state.decide_replicate_internal(|_| true);
    apply(&mut state, &raised);
    for partition in 0..4 {
        let id = PartitionId {
            topic: TOPIC,
            partition: PartitionIndex(partition),
        };
        let brokers: BTreeSet<_> = state
            .replicas(id)
            .unwrap()
            .iter()
            .map(|replica| replica.broker)
            .collect();
        assert_eq!(brokers.len(), 3);
        assert_eq!(state.pending_reassignment(id).unwrap().adding.len(), 2);
    }
    let held = |broker| state.replicas_on(BrokerId(broker)).count();
    assert!(
        [2, 3, 4]
            .iter()
            .all(|broker| (2..=3).contains(&held(*broker))),
        "the new replicas are spread evenly"
    );
    assert_eq!(
        replicas(&state)[0],
        first,
        "the preferred leader is unchanged"
    );
    assert_eq!(
        state.initial_replicas(PARTITION).unwrap(),
        [first],
        "added replicas do not bootstrap the group"
    );
    assert_eq!(
        state.decide_replicate_internal(|_| true),
        [],
        "one step at a time"
    );
}

#[test]
fn user_topics_keep_their_replication_factor_as_brokers_join() {
    let mut state = cluster_with_topic("orders", 1, 1);
    join(&mut state, 2);
    assert_eq!(state.decide_replicate_internal(|_| true), []);
}

#[test]
fn a_reassignment_is_pending_until_the_leader_reports_the_target_replicas() {
    let mut state = cluster_with_topic("orders", 4, 2);
    let before = replicas(&state);
    let away = [1, 2, 3, 4]
        .map(BrokerId)
        .into_iter()
        .find(|id| before.iter().all(|it| it.broker != *id))
        .unwrap();
    let new = ReplicaId {
        broker: away,
        incarnation: Incarnation(1_000),
    };
    let wanted = vec![new, before[1]];
    apply(
        &mut state,
        &[Record::ReplicasChanged {
            partition: PARTITION,
            replicas: wanted.clone(),
        }],
    );
    let since = RaftIndex(1);
    let moving = PendingReassignment {
        adding: vec![new],
        removing: vec![before[0]],
        original_replicas: Some(before.clone()),
        since,
        ..PendingReassignment::default()
    };
    assert_eq!(state.pending_reassignment(PARTITION), Some(&moving));
    let old: BTreeSet<_> = before.iter().copied().collect();
    assert_eq!(
        state.decide_settled(PARTITION, &old, since),
        [],
        "the group has not reached the target"
    );
    // Canceling the reassignment immediately removes the new replica and keeps the one that was
    // being removed.
    let mut cancelled = state.clone();
    apply(
        &mut cancelled,
        &[Record::ReplicasChanged {
            partition: PARTITION,
            replicas: before.clone(),
        }],
    );
    let back = PendingReassignment {
        adding: vec![],
        removing: vec![new],
        original_replicas: None,
        since,
        ..PendingReassignment::default()
    };
    assert_eq!(cancelled.pending_reassignment(PARTITION), Some(&back));
    let settled = state.decide_settled(PARTITION, &wanted.iter().copied().collect(), since);
    assert_eq!(
        settled,
        [Record::ReplicasSettled {
            partition: PARTITION,
            replicas: wanted.clone(),
            since
        }]
    );
    apply(&mut cancelled, &settled);
    assert!(
        cancelled.pending_reassignment(PARTITION).is_some(),
        "the report is for the canceled reassignment"
    );
    apply(&mut state, &settled);
    assert_eq!(
        (state.pending_reassignment(PARTITION), replicas(&state)),
        (None, wanted)
    );
}

#[test]
fn a_replica_change_that_reuses_an_incarnation_or_repeats_a_broker_is_ignored() {
    let mut state = cluster_with_topic("orders", 3, 2);
    let before = state.clone();
    let [first, second] = replicas(&state)[..] else {
        panic!("two replicas")
    };
    let again = ReplicaId {
        broker: first.broker,
        incarnation: Incarnation(2_000),
    };
    for wanted in [
        vec![],
        vec![first, again],
        vec![
            ReplicaId {
                incarnation: Incarnation(1),
                ..first
            },
            second,
        ],
    ] {
        let records = [Record::ReplicasChanged {
            partition: PARTITION,
            replicas: wanted.clone(),
        }];
        // An entry with an empty replica list fails to decode, so it cannot be applied.
        if !wanted.is_empty() {
            apply(&mut state, &records);
            assert_eq!(
                state.replicas(PARTITION),
                before.replicas(PARTITION),
                "{wanted:?}"
            );
        }
    }
}

#[test]
fn a_replica_that_lost_its_data_is_replaced_through_a_pending_reassignment() {
    let mut state = cluster_with_topic("orders", 3, 3);
    let before = replicas(&state);
    let records = state.decide_replace_replicas(&[(PARTITION, before[1])]);
    apply(&mut state, &records);
    let new = replicas(&state)[1];
    assert_eq!(state.pending_reassignment(PARTITION).unwrap().adding, [new]);
    let records = state.decide_replace_replicas(&[(PARTITION, new)]);
    apply(&mut state, &records);
    let newer = replicas(&state)[1];
    assert_eq!(
        state.pending_reassignment(PARTITION).unwrap().adding,
        [newer],
        "the replacement also lost its data"
    );
    let alone = cluster_with_topic("orders", 1, 1);
    let mut state = alone;
    let records = state.decide_replace_replicas(&[(PARTITION, replicas(&state)[0])]);
    apply(&mut state, &records);
    assert_eq!(
        state.pending_reassignment(PARTITION),
        None,
        "there is no other replica to catch up from"
    );
}

#[test]
fn deleting_a_topic_drops_its_pending_reassignments() {
    let mut state = cluster_with_topic("orders", 3, 3);
    let records = state.decide_replace_replicas(&[(PARTITION, replicas(&state)[0])]);
    apply(&mut state, &records);
    apply(&mut state, &[Record::TopicDeleted { topic: TOPIC }]);
    assert_eq!(state.pending_reassignments().count(), 0);
}

#[test]
fn a_new_topic_uses_offline_brokers_only_if_needed_and_a_quorum_is_online() {
    let state = cluster_with_topic("orders", 3, 1);
    let decide = |away: &[i32], replication_factor| {
        let topic = NewTopic {
            name: "t".into(),
            partitions: 3,
            replication_factor,
            id: TopicId([2; 16]),
            ..NewTopic::default()
        };
        let is_alive = |broker: BrokerId| !away.contains(&broker.0);
        let created = state
            .decide_create_topics(&[topic], DEFAULTS, &is_alive)
            .remove(0)
            .ok()?;
        let Record::TopicCreated(topic) = created.record else {
            panic!("a topic is created")
        };
        let brokers = |replicas: &Vec<ReplicaId>| {
            replicas
                .iter()
                .map(|replica| replica.broker.0)
                .collect::<Vec<_>>()
        };
        Some(topic.partitions.iter().map(brokers).collect::<Vec<_>>())
    };
    for placed in decide(&[2], 3).unwrap() {
        assert_eq!(
            (placed.len(), placed[2]),
            (3, 2),
            "the offline broker is listed last"
        );
    }
    assert!(
        decide(&[2], 2)
            .unwrap()
            .iter()
            .flatten()
            .all(|broker| *broker != 2)
    );
    assert_eq!(
        decide(&[2, 3], 3),
        None,
        "the partitions would have no quorum"
    );
    assert_eq!(decide(&[2, 3], 2), None);
    assert!(decide(&[2, 3], 1).is_some());
}

#[test]
fn the_encoding_of_reassignment_records_is_stable() {
    let replica = ReplicaId {
        broker: BrokerId(3),
        incarnation: Incarnation(4),
    };
    let changed = Record::ReplicasChanged {
        partition: PARTITION,
        replicas: vec![replica],
    };
    let settled = |since| Record::ReplicasSettled {
        partition: PARTITION,
        replicas: vec![replica],
        since,
    };
    let bytes = |tag: u8| {
        [
            &[tag][..],
            &[1; 16],
            &[0, 0, 0, 0],
            &[0, 0, 0, 1],
            &[0, 0, 0, 3],
            &[0, 0, 0, 0, 0, 0, 0, 4],
        ]
        .concat()
    };
    assert_eq!(encode_entry(&[changed]), bytes(12));
    assert_eq!(
        decode_entry(&bytes(13)),
        Ok(vec![settled(RaftIndex(0))]),
        "the legacy encoding still decodes"
    );
    let since = [bytes(14), vec![0, 0, 0, 0, 0, 0, 0, 5]].concat();
    assert_eq!(encode_entry(&[settled(RaftIndex(5))]), since);
    let dropped = Record::ReplicaDropped {
        partition: PARTITION,
        replica,
    };
    let about = [
        &[15][..],
        &[1; 16],
        &[0, 0, 0, 0],
        &[0, 0, 0, 3],
        &[0, 0, 0, 0, 0, 0, 0, 4],
    ]
    .concat();
    assert_eq!(encode_entry(&[dropped]), about);
    assert_eq!(
        encode_entry(&[Record::BrokerRemoved {
            broker: BrokerId(3)
        }]),
        [16u8, 0, 0, 0, 3][..]
    );
}
