//! Tests placement, rebalancing and drains in clusters that bound each broker's neighbors.

mod goals;

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{BrokerId, LogId, Term, TopicId};
use proptest::prelude::*;

use super::Availability;
use crate::metadata::configs::{ConfigOp, DRAIN};
use crate::metadata::names::OFFSETS_TOPIC;
use crate::metadata::record::encode_entry;
use crate::metadata::round_robin::spread;
use crate::metadata::topics::{NewTopic, TopicDefaults};
use crate::metadata::{ClusterMetadata, DirectoryId, Endpoints, Record, Resource};
use crate::{CommittedEntry, Payload, StateMachine};

/// The bound on neighbors for a replication factor of three.
const NEIGHBORS_MAX: usize = 12;

struct Cluster {
    state: ClusterMetadata,
    /// The number of racks, over which the brokers are spread by id. 0 means no racks.
    racks: i32,
    last_broker: i32,
}

impl Cluster {
    fn new(brokers: i32, racks: i32) -> Self {
        let mut cluster = Self {
            state: ClusterMetadata::default(),
            racks,
            last_broker: 0,
        };
        cluster.grow(brokers);
        cluster
    }

    fn apply(&mut self, records: &[Record]) {
        let id = LogId {
            term: Term(1),
            index: self.state.version().next(),
        };
        let entry = encode_entry(records);
        let payload = Payload::Command(&entry);
        self.state.apply(CommittedEntry { id, payload }).unwrap();
    }

    fn grow(&mut self, brokers: i32) {
        for _ in 0..brokers {
            self.last_broker += 1;
            let rack = self.last_broker.checked_rem(self.racks);
            let endpoints = Endpoints {
                rack: rack.map(|rack| rack.to_string()).unwrap_or_default(),
                ..Endpoints::default()
            };
            let broker = BrokerId(self.last_broker);
            let joined = self
                .state
                .decide_join(broker, DirectoryId([1; 16]), &endpoints);
            self.apply(&joined.records);
        }
    }

    fn create(&mut self, topic: NewTopic, is_alive: &dyn Fn(BrokerId) -> bool) {
        let id = TopicId(u128::from(self.state.version().0).to_be_bytes());
        let defaults = TopicDefaults {
            partitions: 1,
            replication_factor: 1,
        };
        let topics = [NewTopic { id, ..topic }];
        let mut created = self.state.decide_create_topics(&topics, defaults, is_alive);
        self.apply(&[created.remove(0).unwrap().record]);
    }

    fn new_topic(&self, partitions: i32, start: u32) -> NewTopic {
        NewTopic {
            name: format!("t{}", self.state.version().0),
            partitions,
            replication_factor: 3,
            start,
            ..NewTopic::default()
        }
    }

    fn topic(&mut self, partitions: i32, start: u32) {
        self.create(self.new_topic(partitions, start), &|_| true);
    }

    fn drain(&mut self, broker: BrokerId) {
        let change = (DRAIN.to_owned(), ConfigOp::Set(Some("true".to_owned())));
        let records = self
            .state
            .decide_alter_configs(Resource::Broker(broker), &[change]);
        self.apply(&records.unwrap());
    }

    /// Runs reassignments until none is needed, and returns the number of copied replicas.
    fn rebalance(&mut self, evens_out: bool) -> usize {
        let presence = Availability {
            steady: self.state.brokers().map(|(id, _)| id).collect(),
            lost: BTreeSet::new(),
        };
        let mut copies = 0;
        loop {
            let records = self.state.decide_rebalance(&presence, evens_out);
            self.apply(&records);
            let moving = self.state.pending_reassignments().count();
            assert!(
                self.state.version().0 < 200_000,
                "rebalancing does not terminate"
            );
            match (moving, records.len()) {
                (0, 0) => return copies,
                (0, _) => continue,
                _ => {}
            }

            // Complete one reassignment at a time, as a running cluster does.
            let (id, moving) = self.state.pending_reassignments().next().unwrap();
            copies += moving.adding.len();

            let replicas = self.state.replicas(id).unwrap().iter().copied().collect();
            self.apply(&self.state.decide_settled(id, &replicas, moving.since));
        }
    }

    fn copysets(&self) -> impl Iterator<Item = Vec<BrokerId>> {
        let all = self.state.partitions_after(None);
        all.map(|(_, replicas)| replicas.iter().map(|it| it.broker).collect())
    }

    /// Returns the lowest and the highest value of `count` among the brokers that are not draining.
    fn range(&self, count: impl Fn(BrokerId) -> usize) -> (usize, usize) {
        let counts: BTreeSet<usize> = self.state.placeable_brokers().map(count).collect();
        (*counts.first().unwrap(), *counts.last().unwrap())
    }

    /// Counts neighbors from the assignments, independently of the incremental totals.
    fn neighbors(&self) -> (usize, usize) {
        let mut sharing: BTreeMap<BrokerId, BTreeSet<BrokerId>> = BTreeMap::new();
        for copyset in self.copysets() {
            for broker in &copyset {
                sharing.entry(*broker).or_default().extend(&copyset);
            }
        }
        self.range(|broker| sharing.get(&broker).map_or(0, |all| all.len() - 1))
    }

    fn held(&self) -> (usize, usize) {
        self.range(|broker| self.state.partitions_with(broker))
    }

    fn led(&self) -> (usize, usize) {
        self.range(|broker| self.state.counts.led(broker))
    }

    fn partitions_sharing_a_rack(&self) -> usize {
        let shares = |copyset: &Vec<BrokerId>| {
            let racks: Vec<_> = copyset
                .iter()
                .filter_map(|it| self.state.rack(*it))
                .collect();
            racks.iter().collect::<BTreeSet<_>>().len() < racks.len()
        };
        self.copysets().filter(shares).count()
    }

    fn check(&self) {
        let neighbors = self.neighbors();
        assert!(neighbors.1 <= NEIGHBORS_MAX, "{neighbors:?}");
        for copyset in self.copysets() {
            assert_eq!(copyset.iter().collect::<BTreeSet<_>>().len(), 3);
            assert!(copyset.iter().all(|it| !self.state.is_draining(*it)));
        }
        let restored = ClusterMetadata::restore(&self.state.snapshot()).unwrap();
        assert_eq!(restored.counts, self.state.counts);
    }
}

#[derive(Clone, Debug)]
enum Step {
    Topic(i32, u32),
    Grow(i32),
    Drain(prop::sample::Index),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (1..80i32, any::<u32>()).prop_map(|(partitions, start)| Step::Topic(partitions, start)),
        (1..8i32).prop_map(Step::Grow),
        any::<prop::sample::Index>().prop_map(Step::Drain),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_new_topic_is_balanced_and_spans_racks_with_few_neighbors(
        per_rack in 4..20i32,
        rounds in 8..20i32,
        racks in prop::sample::select(vec![0, 3]),
        start in any::<u32>(),
    ) {
        let mut cluster = Cluster::new(3 * per_rack, racks);
        cluster.topic(3 * per_rack * rounds, start);
        cluster.check();
        let (rounds, held) = (usize::try_from(rounds).unwrap(), cluster.held());
        prop_assert_eq!(cluster.led(), (rounds, rounds));
        prop_assert!(held.1 - held.0 <= rounds, "{:?}", held);
        prop_assert_eq!(cluster.partitions_sharing_a_rack(), 0);
        prop_assert!(cluster.neighbors().0 >= 4, "{:?}", cluster.neighbors());

        let successors = |broker| {
            let led = cluster.copysets().filter(|copyset| copyset[0] == broker);
            led.map(|copyset| copyset[1]).collect::<BTreeSet<_>>().len()
        };
        prop_assert!(cluster.range(successors).0 >= 2);
    }

    #[test]
    fn neighbors_stay_bounded_as_topics_and_brokers_come_and_go(
        brokers in 3..30i32,
        steps in prop::collection::vec(step(), 1..12),
    ) {
        let mut cluster = Cluster::new(brokers, 0);
        cluster.topic(100, 0);
        for step in steps {
            let staying: Vec<BrokerId> = cluster.state.placeable_brokers().collect();
            match step {
                Step::Topic(partitions, start) => cluster.topic(partitions, start),
                Step::Grow(brokers) => cluster.grow(brokers),
                Step::Drain(at) if staying.len() > 3 => cluster.drain(*at.get(&staying)),
                Step::Drain(_) => {}
            }
            cluster.rebalance(true);
            cluster.check();
            let (least, most) = cluster.held();
            prop_assert!(most - least <= 4 + most / 5, "{} to {}", least, most);
        }
    }
}

#[test]
fn a_cluster_grows_from_3_to_300_brokers_and_shrinks_to_30() {
    let mut cluster = Cluster::new(3, 3);
    cluster.topic(900, 0);
    cluster.grow(297);
    let copies = cluster.rebalance(true);
    cluster.check();
    assert!(copies <= 2700 + 270, "{copies} copies of 2,700 replicas");
    let (held, led) = (cluster.held(), cluster.led());
    assert!(held.0 >= 7 && held.1 <= 11, "{held:?}");
    assert!(led.0 >= 1 && led.1 <= 5, "{led:?}");
    assert_eq!(cluster.partitions_sharing_a_rack(), 0);

    (31..=300).for_each(|broker| cluster.drain(BrokerId(broker)));
    cluster.rebalance(true);
    cluster.check();
    let held = cluster.held();
    assert!(held.0 >= 81 && held.1 <= 99, "{held:?}");
    assert_eq!(cluster.partitions_sharing_a_rack(), 0);
}

#[test]
fn a_drain_spreads_a_brokers_replicas_over_several_brokers() {
    let mut cluster = Cluster::new(30, 3);
    cluster.topic(900, 0);
    let before = cluster.state.counts.clone();
    cluster.drain(BrokerId(7));
    cluster.rebalance(false);
    cluster.check();
    let gained = |broker: &BrokerId| cluster.state.counts.held(*broker) > before.held(*broker);
    assert!(cluster.state.placeable_brokers().filter(gained).count() >= 3);
    assert_eq!(cluster.partitions_sharing_a_rack(), 0);
}

#[test]
fn nine_brokers_without_racks_place_round_robin() {
    let mut cluster = Cluster::new(9, 0);
    cluster.topic(50, 4);
    let brokers: Vec<BrokerId> = cluster.state.placeable_brokers().collect();
    let placed: Vec<_> = cluster.copysets().collect();
    assert_eq!(placed, spread(&brokers, 50, 3, 4));
}

#[test]
fn assignments_with_many_neighbors_stay_in_place_and_a_new_broker_gets_its_share() {
    let mut cluster = Cluster::new(20, 0);
    let brokers: Vec<BrokerId> = cluster.state.placeable_brokers().collect();
    let manual = NewTopic {
        replication_factor: -1,
        assignments: (0..).zip(spread(&brokers, 400, 3, 0)).collect(),
        ..cluster.new_topic(-1, 0)
    };
    cluster.create(manual, &|_| true);
    assert_eq!(cluster.neighbors(), (19, 19));
    assert_eq!(cluster.rebalance(true), 0);

    cluster.grow(1);
    cluster.rebalance(true);
    let held = cluster.held();
    assert!(held.1 - held.0 <= 5, "{held:?}");
    assert!(cluster.neighbors().0 >= 4);
}

#[test]
fn new_partitions_have_a_follower_in_an_offline_rack() {
    let mut cluster = Cluster::new(30, 3);
    cluster.topic(300, 0);
    let is_alive = |broker: BrokerId| broker.0 % 3 != 0;
    cluster.create(cluster.new_topic(100, 0), &is_alive);
    cluster.check();
    assert_eq!(cluster.partitions_sharing_a_rack(), 0);
    assert!(
        cluster
            .copysets()
            .skip(300)
            .all(|it| is_alive(it[0]) && is_alive(it[1]))
    );
}

#[test]
fn an_internal_topic_gains_its_replicas_among_few_neighbors() {
    let mut cluster = Cluster::new(1, 0);
    let offsets = NewTopic {
        name: OFFSETS_TOPIC.to_owned(),
        replication_factor: 1,
        ..cluster.new_topic(50, 0)
    };
    cluster.create(offsets, &|_| true);
    cluster.grow(99);
    cluster.apply(&cluster.state.decide_replicate_internal(|_| true));
    cluster.check();
}
