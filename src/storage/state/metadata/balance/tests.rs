use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{BrokerId, LogId, RaftIndex, ReplicaId, Term, TopicId};

use super::super::configs::{ConfigOp, DRAIN};
use super::super::names::OFFSETS_TOPIC;
use super::super::record::encode_entry;
use super::super::topics::{NewTopic, TopicDefaults};
use super::super::{ClusterMetadata, DirectoryId, Endpoints, ErrorKind, Record, Resource};
use super::*;
use crate::{CommittedEntry, Payload, StateMachine};

const DEFAULTS: TopicDefaults = TopicDefaults {
    partitions: 2,
    replication_factor: 1,
};

/// A test cluster that applies controller entries sequentially.
struct Cluster {
    state: ClusterMetadata,
    index: u64,
}

impl Cluster {
    fn new(brokers: i32) -> Self {
        let mut cluster = Self {
            state: ClusterMetadata::default(),
            index: 1,
        };
        let founded = cluster
            .state
            .decide_bootstrap("cluster", BrokerId(1), DirectoryId([1; 16]))
            .unwrap();
        cluster.apply(&founded);
        (1..=brokers).for_each(|broker| cluster.join(broker, ""));
        cluster
    }

    fn apply(&mut self, records: &[Record]) {
        let entry = encode_entry(records);
        self.index += 1;
        let id = LogId {
            term: Term(1),
            index: RaftIndex(self.index),
        };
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

    fn join(&mut self, broker: i32, rack: &str) {
        let endpoints = Endpoints {
            rack: rack.to_owned(),
            kafka_port: 1,
            ..Endpoints::default()
        };
        let joining = self
            .state
            .decide_join(BrokerId(broker), DirectoryId([1; 16]), &endpoints);
        self.apply(&joining.records);
    }

    fn topic(&mut self, name: &str, partitions: i32, replication_factor: i16) {
        let id = TopicId([u8::try_from(self.index).unwrap(); 16]);
        let topic = NewTopic {
            name: name.into(),
            partitions,
            replication_factor,
            id,
            ..NewTopic::default()
        };
        let created = self
            .state
            .decide_create_topics(&[topic], DEFAULTS, &|_| true)
            .remove(0)
            .unwrap();
        self.apply(&[created.record]);
    }

    fn drain(&mut self, broker: i32, on: bool) -> Result<(), super::super::ControllerError> {
        let change = (DRAIN.to_owned(), ConfigOp::Set(Some(on.to_string())));
        let records = self
            .state
            .decide_alter_configs(Resource::Broker(BrokerId(broker)), &[change])?;
        self.apply(&records);
        Ok(())
    }

    fn all(&self) -> Availability {
        Availability {
            steady: self.state.brokers().map(|(broker, _)| broker).collect(),
            lost: BTreeSet::new(),
        }
    }

    fn settle(&mut self) {
        let moving: Vec<_> = self
            .state
            .pending_reassignments()
            .map(|(id, moving)| (id, moving.since))
            .collect();
        for (id, since) in moving {
            let replicas = self.state.replicas(id).unwrap().iter().copied().collect();
            let settled = self.state.decide_settled(id, &replicas, since);
            assert_eq!(settled.len(), 1);
            self.apply(&settled);
        }
    }

    /// Runs reassignments until none is needed, and returns how many ran.
    fn run(&mut self, presence: &Availability, evens_out: bool) -> usize {
        let mut moves = 0;
        loop {
            let records = self.state.decide_rebalance(presence, evens_out);
            if records.is_empty() {
                return moves;
            }
            self.apply(&records);
            let copies = self.state.pending_reassignments().count();
            assert!(copies <= CONCURRENT_REASSIGNMENTS_MAX);
            moves += copies;
            assert!(self.index < 10_000, "rebalancing does not terminate");
            self.settle();
        }
    }

    fn held(&self) -> BTreeMap<i32, usize> {
        self.state
            .brokers()
            .map(|(broker, _)| (broker.0, self.state.replicas_on(broker).count()))
            .collect()
    }

    fn led(&self) -> BTreeMap<i32, usize> {
        let mut led: BTreeMap<i32, usize> = self
            .state
            .brokers()
            .map(|(broker, _)| (broker.0, 0))
            .collect();
        self.state
            .partitions_after(None)
            .for_each(|(_, replicas)| *led.get_mut(&replicas[0].broker.0).unwrap() += 1);
        led
    }
}

#[test]
fn replicas_and_leaders_are_rebalanced_onto_a_new_broker() {
    let mut cluster = Cluster::new(3);
    cluster.topic("orders", 60, 3);
    let before = cluster.all();
    assert_eq!(
        cluster.run(&before, true),
        0,
        "three brokers are already balanced"
    );
    cluster.join(4, "");
    assert_eq!(
        cluster.run(&before, true),
        0,
        "the new broker has not been online long enough"
    );
    let all = cluster.all();
    assert_eq!(
        cluster.state.decide_rebalance(&all, false).len(),
        0,
        "balancing is disabled"
    );
    assert_eq!(
        cluster.run(&all, true),
        45,
        "only the new broker's share of replicas moves"
    );
    assert_eq!(cluster.held(), [(1, 45), (2, 45), (3, 45), (4, 45)].into());
    assert!(
        cluster.led().values().all(|led| (12..=18).contains(led)),
        "{:?}",
        cluster.led()
    );
}

#[test]
fn a_small_imbalance_triggers_no_reassignment() {
    let mut cluster = Cluster::new(1);
    cluster.topic("a", 2, 1);
    cluster.join(2, "");
    assert_eq!(cluster.held(), [(1, 2), (2, 0)].into());
    let all = cluster.all();
    assert_eq!(cluster.run(&all, true), 0);
}

#[test]
fn a_drained_broker_loses_all_replicas_and_is_assigned_no_new_ones() {
    let mut cluster = Cluster::new(4);
    cluster.topic("orders", 40, 3);
    cluster.topic("single", 8, 1);
    cluster.drain(1, true).unwrap();
    let away = Availability {
        steady: [2, 3, 4].map(BrokerId).into(),
        lost: [BrokerId(1)].into(),
    };
    assert!(
        cluster.run(&away, true) > 0,
        "an offline broker can be drained"
    );
    assert_eq!(cluster.state.partitions_with(BrokerId(1)), 0);
    let held = cluster.held();
    assert!(
        [2, 3, 4]
            .iter()
            .all(|broker| held[broker].abs_diff(128 / 3) <= 1),
        "{held:?}"
    );
    cluster.topic("new", 12, 3);
    assert_eq!(cluster.state.partitions_with(BrokerId(1)), 0);
    let manual = NewTopic {
        name: "manual".into(),
        partitions: -1,
        replication_factor: -1,
        assignments: vec![(0, vec![BrokerId(1)])],
        id: TopicId([99; 16]),
        ..NewTopic::default()
    };
    let refused = cluster
        .state
        .decide_create_topics(&[manual], DEFAULTS, &|_| true)
        .remove(0)
        .unwrap_err();
    assert_eq!(refused.kind, ErrorKind::InvalidReplicaAssignment);
    cluster.drain(1, false).unwrap();
    let all = cluster.all();
    cluster.run(&all, true);
    assert!(
        cluster.held()[&1] > 30,
        "the broker receives replicas again: {:?}",
        cluster.held()
    );
}

#[test]
fn a_drain_is_rejected_if_too_few_brokers_would_remain_for_a_user_topic() {
    let mut cluster = Cluster::new(3);
    cluster.topic(OFFSETS_TOPIC, 4, 3);
    cluster.drain(1, true).unwrap();
    cluster.drain(1, false).unwrap();
    cluster.topic("orders", 4, 3);
    let refused = cluster.drain(1, true).unwrap_err();
    assert_eq!(refused.kind, ErrorKind::Limit);
    assert!(refused.message.contains("orders"), "{}", refused.message);
    let odd = (DRAIN.to_owned(), ConfigOp::Set(Some("perhaps".to_owned())));
    assert!(
        cluster
            .state
            .decide_alter_configs(Resource::Broker(BrokerId(1)), std::slice::from_ref(&odd))
            .is_err()
    );
    assert!(
        cluster
            .state
            .decide_alter_configs(Resource::AllBrokers, &[odd])
            .is_err(),
        "draining is per broker"
    );
}

#[test]
fn internal_topics_shrink_to_the_remaining_brokers_during_a_drain() {
    let mut cluster = Cluster::new(3);
    cluster.topic(OFFSETS_TOPIC, 16, 3);
    cluster.drain(2, true).unwrap();
    let all = cluster.all();
    cluster.run(&all, true);
    assert_eq!(cluster.held(), [(1, 16), (2, 0), (3, 16)].into());
    assert_eq!(
        cluster.state.decide_replicate_internal(|_| true),
        [],
        "no replicas are added during the drain"
    );
    cluster.drain(2, false).unwrap();
    assert_eq!(cluster.state.decide_replicate_internal(|_| true).len(), 16);
}

#[test]
fn a_reassignment_to_a_lost_broker_is_redirected_to_another_broker() {
    let mut cluster = Cluster::new(4);
    cluster.topic("orders", 1, 2);
    let on: Vec<i32> = (1..=4)
        .filter(|broker| cluster.held()[broker] == 1)
        .collect();
    let off: Vec<i32> = (1..=4).filter(|broker| !on.contains(broker)).collect();
    cluster.drain(on[0], true).unwrap();
    let records = cluster.state.decide_rebalance(&cluster.all(), true);
    cluster.apply(&records);
    let target = if cluster.held()[&off[0]] == 1 {
        off[0]
    } else {
        off[1]
    };
    let other = if target == off[0] { off[1] } else { off[0] };
    let mut presence = cluster.all();
    presence.steady.remove(&BrokerId(target));
    assert_eq!(
        cluster.state.decide_rebalance(&presence, true),
        [],
        "the target broker may come back soon"
    );
    presence.lost.insert(BrokerId(target));
    // The first pass cancels the copy, and the second starts another.
    let records = cluster.state.decide_rebalance(&presence, true);
    cluster.apply(&records);
    cluster.settle();
    assert_eq!(cluster.held()[&target], 0);
    let records = cluster.state.decide_rebalance(&presence, true);
    cluster.apply(&records);
    assert_eq!(cluster.held()[&other], 1);
    cluster.settle();
    assert_eq!(cluster.state.partitions_with(BrokerId(target)), 0);
    assert_eq!(cluster.state.partitions_with(BrokerId(on[0])), 0);
}

#[test]
fn rebalancing_keeps_a_partitions_replicas_on_distinct_racks() {
    let mut cluster = Cluster::new(1);
    cluster.join(1, "a");
    cluster.join(2, "b");
    cluster.topic("orders", 30, 2);
    cluster.join(3, "a");
    let all = cluster.all();
    assert!(cluster.run(&all, true) > 0);
    assert_eq!(
        cluster.held(),
        [(1, 15), (2, 30), (3, 15)].into(),
        "broker 2 is alone on its rack"
    );
    let rack = |replica: &ReplicaId| cluster.state.rack(replica.broker).unwrap().to_owned();
    for (id, replicas) in cluster.state.partitions_after(None) {
        let racks: BTreeSet<String> = replicas.iter().map(rack).collect();
        assert_eq!(racks.len(), 2, "{id}");
    }
    cluster.join(4, "b");
    cluster.drain(2, true).unwrap();
    let all = cluster.all();
    cluster.run(&all, true);
    assert_eq!(cluster.held(), [(1, 15), (2, 0), (3, 15), (4, 30)].into());
}

#[test]
fn a_broker_can_be_removed_only_when_it_has_no_replicas() {
    let mut cluster = Cluster::new(3);
    cluster.topic("orders", 6, 2);
    let remove = |cluster: &Cluster, broker, is_alive| {
        cluster
            .state
            .decide_remove_broker(BrokerId(broker), is_alive)
    };
    assert_eq!(
        remove(&cluster, 9, false).unwrap_err().kind,
        ErrorKind::UnknownBroker
    );
    assert!(
        remove(&cluster, 1, false)
            .unwrap_err()
            .message
            .contains("4 partition")
    );
    cluster.apply(&[Record::BrokerRemoved {
        broker: BrokerId(1),
    }]);
    assert!(
        cluster.state.broker(BrokerId(1)).is_some(),
        "a broker with replicas is never removed"
    );
    cluster.drain(1, true).unwrap();
    let records = cluster.state.decide_rebalance(&cluster.all(), false);
    cluster.apply(&records);
    assert_eq!(
        remove(&cluster, 1, true).unwrap_err().kind,
        ErrorKind::Limit,
        "reassignments are still in progress"
    );
    cluster.settle();
    let removed = remove(&cluster, 1, true).unwrap();
    cluster.apply(&[removed]);
    assert!(cluster.state.broker(BrokerId(1)).is_none() && !cluster.state.is_draining(BrokerId(1)));
    // The removed broker joins again.
    cluster.join(1, "");
    assert!(
        remove(&cluster, 1, true)
            .unwrap_err()
            .message
            .contains("running")
    );
    let removed = remove(&cluster, 1, false).unwrap();
    cluster.apply(&[removed]);
    let mut alone = Cluster::new(1);
    assert!(
        remove(&alone, 1, false)
            .unwrap_err()
            .message
            .contains("no other broker")
    );
    alone.apply(&[Record::BrokerRemoved {
        broker: BrokerId(1),
    }]);
    assert!(alone.state.broker(BrokerId(1)).is_some());
}
