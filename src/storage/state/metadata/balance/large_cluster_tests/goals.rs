//! Tests the rack rule and the balancer's goals, in clusters of every size.

use ottla_base::ids::{Incarnation, ReplicaId};

use super::*;
use crate::metadata::balance::{BalancerInputs, DiskReport, Goal, Move};
use crate::metadata::reassign::ReassignmentRequest;
use crate::metadata::{ClusterVersion, VoterCandidates};

fn ids(brokers: &[i32]) -> BTreeSet<BrokerId> {
    brokers.iter().copied().map(BrokerId).collect()
}

impl Cluster {
    /// Creates a broker for each letter, which names its rack. `-` is no rack.
    fn with_racks(racks: &str) -> Self {
        let mut cluster = Self::new(0, 0);
        cluster.apply(&[Record::LevelRaised {
            level: ClusterVersion::BROKER_HEALTH,
        }]);
        cluster.set_racks(racks);
        cluster
    }

    fn set_racks(&mut self, racks: &str) {
        for (id, rack) in (1..).zip(racks.chars()) {
            let endpoints = Endpoints {
                rack: rack.to_string().replace('-', ""),
                ..Endpoints::default()
            };
            self.apply(
                &self
                    .state
                    .decide_join(BrokerId(id), DirectoryId([1; 16]), &endpoints)
                    .records,
            );
        }
    }

    fn inputs(&self, dead: &[i32]) -> BalancerInputs {
        let dead = ids(dead);
        let steady = self
            .state
            .brokers()
            .map(|it| it.0)
            .filter(|it| !dead.contains(it))
            .collect();
        BalancerInputs {
            availability: Availability {
                steady,
                lost: dead.clone(),
            },
            dead,
            ..BalancerInputs::default()
        }
    }

    fn round(&mut self, inputs: &BalancerInputs) -> Vec<Move> {
        let moves = self.state.plan_balance(inputs);
        self.apply(&moves.iter().map(Move::record).collect::<Vec<_>>());
        for it in &moves {
            let replicas = it.replicas.iter().copied().collect();
            assert_eq!(self.state.replicas(it.partition), Some(&*it.replicas));
            if let Some(moving) = self.state.pending_reassignment(it.partition) {
                self.apply(
                    &self
                        .state
                        .decide_settled(it.partition, &replicas, moving.since),
                );
            }
        }
        moves
    }

    fn converge(&mut self, dead: &[i32]) {
        let inputs = self.inputs(dead);
        assert!(
            (0..500).any(|_| self.round(&inputs).is_empty()),
            "no convergence"
        );
        assert_eq!(
            ClusterMetadata::restore(&self.state.snapshot()).as_ref(),
            Ok(&self.state)
        );
    }

    fn rack_sizes(&self, brokers: impl Iterator<Item = BrokerId>) -> Vec<usize> {
        let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
        for rack in brokers.filter_map(|it| self.state.rack(it)) {
            *sizes.entry(rack).or_default() += 1;
        }
        sizes.into_values().collect()
    }

    /// Counts the avoidable rack majorities, independently of the index.
    fn exposed(&self) -> usize {
        let racks = self.rack_sizes(self.state.placeable_brokers());
        let is_exposed = |copyset: &Vec<BrokerId>| {
            let (size, held) = (copyset.len(), self.rack_sizes(copyset.iter().copied()));
            let capacity: usize = racks.iter().map(|it| (size / 2).min(*it)).sum();
            racks.len().min(size) >= 3 && capacity >= size && held.iter().any(|it| 2 * it > size)
        };
        self.copysets().filter(is_exposed).count()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn creating_topics_moves_no_leaders(
        racks in prop::sample::select(vec!["---", "abc", "-----", "aabbcc", "abcabcabcabc"]),
        topics in prop::collection::vec((1..8i32, any::<u32>()), 30),
    ) {
        let mut cluster = Cluster::with_racks(racks);
        let name = OFFSETS_TOPIC.to_owned();
        cluster.create(NewTopic { name, ..cluster.new_topic(16, 0) }, &|_| true);
        for (partitions, start) in topics {
            cluster.topic(partitions, start);
            let moves = cluster.state.plan_balance(&cluster.inputs(&[]));
            prop_assert!(moves.iter().all(|it| it.goal != Goal::Leaders), "{moves:?}");
        }
    }

    #[test]
    fn replicas_span_uneven_racks_and_the_balancer_converges(
        layout in prop::collection::vec(prop::sample::select(vec![0, 0, 0, 1, 1, 2, 2, 3, 4u8]), 30),
        racks in 1..=5u8,
        mut brokers in 3..=30usize,
        steps in prop::collection::vec((step(), 1..=7usize), 1..8),
    ) {
        let layout: String = layout.iter().map(|it| char::from(b'a' + it % racks)).collect();
        let mut cluster = Cluster::with_racks(&layout[..brokers]);
        cluster.topic(40, 0);
        prop_assert_eq!(cluster.exposed(), 0);
        for (step, size) in steps {
            let staying: Vec<BrokerId> = cluster.state.placeable_brokers().collect();
            match step {
                Step::Topic(partitions, start) => {
                    let replication_factor = i16::try_from(size.min(staying.len())).unwrap();
                    let topic = cluster.new_topic(partitions, start);
                    cluster.create(NewTopic { replication_factor, ..topic }, &|_| true);
                    prop_assert_eq!(cluster.exposed(), 0);
                }
                Step::Grow(more) => {
                    brokers = (brokers + usize::try_from(more).unwrap()).min(30);
                    cluster.set_racks(&layout[..brokers]);
                }
                Step::Drain(at) if cluster.copysets().all(|it| it.len() < staying.len()) => {
                    cluster.drain(*at.get(&staying));
                    cluster.rebalance(false);
                    prop_assert_eq!(cluster.state.partitions_with(*at.get(&staying)), 0);
                    prop_assert_eq!(cluster.exposed(), 0);
                }
                Step::Drain(_) => {}
            }
            cluster.converge(&[]);
            prop_assert_eq!(cluster.exposed(), 0);
        }
    }
}

#[test]
fn a_new_topic_in_a_small_cluster_with_racks_needs_no_moves() {
    for racks in ["aabbcc", "abcabc", "aaabbbccc", "aabc", "aabb", "aabbc-"] {
        let mut cluster = Cluster::with_racks(racks);
        cluster.topic(36, 1);
        assert_eq!(cluster.exposed(), 0, "{racks}");
        assert_eq!(cluster.round(&cluster.inputs(&[])), [], "{racks}");
    }
}

#[test]
fn an_unhealthy_broker_gets_new_replicas_only_if_it_is_needed() {
    for (avoided, replication_factor, held) in
        [(&[4][..], 3, 0), (&[4], 4, 8), (&[1, 2, 3, 4], 1, 2)]
    {
        let mut cluster = Cluster::with_racks("----");
        let topic = NewTopic {
            id: TopicId([1; 16]),
            replication_factor,
            ..cluster.new_topic(8, 0)
        };
        let defaults = TopicDefaults {
            partitions: 1,
            replication_factor,
        };
        let mut created = cluster.state.decide_create_topics_avoiding(
            &[topic],
            defaults,
            &|_| true,
            &ids(avoided),
        );
        cluster.apply(&[created.remove(0).unwrap().record]);
        assert_eq!(cluster.state.partitions_with(BrokerId(4)), held);
    }
}

#[test]
fn racks_are_repaired_unless_the_assignment_is_manual_or_the_balancer_is_paused() {
    let mut cluster = Cluster::with_racks("------");
    cluster.topic(12, 0);
    let topic = cluster.state.topics().next().unwrap().clone();
    cluster.apply(&[cluster
        .state
        .decide_mark_created(&Record::TopicCreated(topic.clone()))
        .unwrap()]);
    cluster.set_racks("aabbcc");
    let exposed = cluster.exposed();
    cluster.converge(&[]);
    assert_eq!(cluster.state.rack_violations().manual, exposed);
    assert_eq!(
        cluster
            .state
            .explain_balance(&cluster.inputs(&[]), &[])
            .state,
        "blocked"
    );

    cluster.apply(
        &cluster
            .state
            .decide_balancer_settings(Some(true), &[&topic.name])
            .unwrap(),
    );
    cluster.converge(&[]);
    let report = cluster.state.explain_balance(&cluster.inputs(&[]), &[]);
    assert_eq!(
        report
            .moves
            .iter()
            .filter(|it| it.0.goal == Goal::Racks)
            .count(),
        exposed
    );

    cluster.apply(
        &cluster
            .state
            .decide_balancer_settings(Some(false), &[])
            .unwrap(),
    );
    assert_eq!(cluster.rebalance(false), 0);
    cluster.converge(&[]);
    assert_eq!(
        (
            cluster.exposed(),
            cluster.state.rack_violations().partitions
        ),
        (0, 0)
    );
}

#[test]
fn a_dead_broker_is_replaced_only_with_a_live_majority_and_within_the_rack_rule() {
    for (racks, dead, held) in [
        ("aabbcc", &[6][..], 0),
        ("aabbcc", &[5, 6], 6),
        ("------", &[2, 3, 4, 5, 6], 6),
    ] {
        let mut cluster = Cluster::with_racks(racks);
        cluster.topic(12, 0);
        cluster.converge(dead);
        assert_eq!(
            (
                cluster.state.partitions_with(BrokerId(6)),
                cluster.exposed()
            ),
            (held, 0)
        );
    }
}

#[test]
fn coordinators_spread_after_a_single_broker_grows() {
    let mut cluster = Cluster::with_racks("-");
    let offsets = NewTopic {
        name: OFFSETS_TOPIC.to_owned(),
        replication_factor: 1,
        ..cluster.new_topic(16, 0)
    };
    cluster.create(offsets, &|_| true);
    cluster.set_racks("---");
    cluster.apply(&cluster.state.decide_replicate_internal(|_| true));
    cluster.rebalance(false);
    assert_eq!((cluster.rebalance(true), cluster.led()), (0, (5, 6)));
}

#[test]
fn a_nearly_full_disk_is_relieved_only_if_another_has_free_space_and_nothing_moves_back() {
    // Each broker starts with nine replicas of 1% each, and with other files.
    for (other_files, held) in [([74, 10, 10, 10], 1), ([74; 4], 9), ([74, 61, 61, 61], 9)] {
        let mut cluster = Cluster::with_racks("----");
        cluster.topic(12, 0);
        let mut inputs = cluster.inputs(&[]);
        let has_converged = (0..20).any(|_| {
            for (broker, other) in (1..).map(BrokerId).zip(other_files) {
                let largest: Vec<_> = cluster
                    .state
                    .replicas_on(broker)
                    .map(|it| (it.0, 1 << 30))
                    .collect();
                let used = other + u8::try_from(largest.len()).unwrap();
                inputs.used_percent.insert(broker, used);
                inputs.reports.insert(
                    broker,
                    DiskReport {
                        total_bytes: 100 << 30,
                        used_bytes: u64::from(used) << 30,
                        largest,
                    },
                );
            }
            cluster.round(&inputs).is_empty()
        });
        assert!(has_converged);
        assert_eq!(cluster.state.partitions_with(BrokerId(1)), held);
    }
}

#[test]
fn controller_voters_are_spread_one_at_a_time() {
    let next = |racks: &str, present: &[i32], lost: &[i32], repairs| -> Vec<i32> {
        let state = Cluster::with_racks(racks).state;
        let replica = |broker| ReplicaId {
            broker,
            incarnation: Incarnation(1),
        };
        let voters = state.spread_voters(VoterCandidates {
            ranked: &state.placeable_brokers().map(replica).collect::<Vec<_>>(),
            count: 5,
            present: &ids(present).into_iter().map(replica).collect(),
            lost: &ids(lost),
            repairs,
        });
        voters.unwrap().iter().map(|it| it.broker.0).collect()
    };
    let (first, spread) = ([1, 2, 3, 4, 5], [1, 2, 4, 5, 7]);
    assert_eq!(next("aaabbbccc", &first, &[], true), spread);
    assert_eq!(next("aaabbbccc", &first, &[], false), first);
    assert_eq!(next("aaabbbccc", &first, &[7, 8, 9], true), first);
    assert_eq!(next("aaabbbccc", &spread, &[7, 8, 9], true), spread);
    assert_eq!(next("aaabbbccc", &spread, &[7], true), [1, 2, 4, 5, 8]);
    assert_eq!(next("aaaaabbcc", &first, &[], true), [1, 2, 3, 4, 6]);
    assert_eq!(next("aaabc", &first, &[], true), [1, 4, 5]);
    assert_eq!(next("aaabc", &first, &[5], true), first);
    assert_eq!(next("aaabc", &[1, 4, 5], &[5], true), [1, 2, 4]);
}

#[test]
fn rack_repair_spares_a_nearly_full_disk_and_its_stuck_copies_block_no_drain() {
    let mut cluster = Cluster::with_racks("-----");
    cluster.topic(40, 0);
    cluster.set_racks("aabbc");
    let mut inputs = cluster.inputs(&[]);
    inputs.used_percent = (1..).map(BrokerId).zip([10, 10, 10, 10, 85]).collect();
    let before = cluster.state.partitions_with(BrokerId(5));
    assert!((0..50).any(|_| cluster.round(&inputs).is_empty()));
    assert!(cluster.state.partitions_with(BrokerId(5)) <= before);

    let mut inputs = cluster.inputs(&[]);
    let started = cluster.state.plan_balance(&inputs);
    cluster.apply(&started.iter().map(Move::record).collect::<Vec<_>>());
    cluster.drain(BrokerId(5));
    inputs.full = ids(&[5]);
    assert_eq!(cluster.state.plan_balance(&inputs)[0].goal, Goal::Drain);
}

#[test]
fn copies_are_canceled_if_their_destination_is_lost_or_too_small() {
    for (is_lost, held) in [(true, 0), (false, 2)] {
        let mut cluster = Cluster::with_racks("---");
        cluster.topic(8, 0);
        let largest: Vec<_> = cluster
            .state
            .replicas_on(BrokerId(1))
            .map(|it| (it.0, 30 << 30))
            .collect();
        cluster.set_racks("----");
        let mut inputs = cluster.inputs(&[]);
        cluster.apply(&cluster.state.decide_rebalance(&inputs.availability, true));
        assert_eq!(cluster.state.partitions_with(BrokerId(4)), 6);
        if is_lost {
            inputs.availability = cluster.inputs(&[4]).availability;
        } else {
            let source = DiskReport {
                total_bytes: 1_000 << 30,
                used_bytes: 240 << 30,
                largest,
            };
            let small = DiskReport {
                total_bytes: 100 << 30,
                ..DiskReport::default()
            };
            inputs.copy_reports = [(BrokerId(1), source), (BrokerId(4), small)].into();
        }
        assert!((0..10).any(|_| cluster.round(&inputs).is_empty()));
        assert_eq!(cluster.state.partitions_with(BrokerId(4)), held);
    }
}

#[test]
fn partitions_without_a_majority_do_not_hold_up_a_drain() {
    let mut cluster = Cluster::with_racks("----");
    cluster.create(
        NewTopic {
            replication_factor: 2,
            ..cluster.new_topic(40, 0)
        },
        &|_| true,
    );
    cluster.topic(8, 0);
    cluster.drain(BrokerId(4));
    let presence = cluster.inputs(&[4]).availability;
    for _ in 0..20 {
        cluster.apply(&cluster.state.decide_rebalance(&presence, false));
    }
    assert!(cluster.copysets().all(|it| !it.contains(&BrokerId(4))));
}

#[test]
fn a_drain_waits_for_a_starting_broker_that_the_rack_rule_needs() {
    let mut cluster = Cluster::with_racks("abca");
    cluster.topic(6, 0);
    let mut presence = cluster.inputs(&[]).availability;
    cluster.set_racks("abcac");
    cluster.drain(BrokerId(3));
    assert_eq!(cluster.state.decide_rebalance(&presence, false).len(), 0);
    presence.lost = ids(&[5]);
    assert_eq!(cluster.state.decide_rebalance(&presence, false).len(), 6);
}

#[test]
fn a_drain_is_canceled_if_no_disk_has_free_space_or_its_destination_stays_degraded() {
    for is_degraded in [false, true] {
        let mut cluster = Cluster::with_racks("---");
        cluster.topic(1, 0);
        let largest: Vec<_> = cluster
            .state
            .replicas_on(BrokerId(1))
            .map(|it| (it.0, 95 << 30))
            .collect();
        cluster.set_racks("----");
        cluster.drain(BrokerId(1));
        let mut inputs = cluster.inputs(&[]);
        cluster.apply(&cluster.state.decide_rebalance(&inputs.availability, false));
        if is_degraded {
            (inputs.degraded, inputs.availability.steady) = (ids(&[4]), ids(&[1, 2, 3]));
        } else {
            let source = DiskReport {
                total_bytes: 1_000 << 30,
                used_bytes: 95 << 30,
                largest,
            };
            let small = DiskReport {
                total_bytes: 100 << 30,
                ..DiskReport::default()
            };
            inputs.copy_reports = [(BrokerId(1), source), (BrokerId(4), small)].into();
        }
        assert_eq!(cluster.round(&inputs)[0].goal, Goal::Cancel);
        assert_eq!(cluster.round(&inputs), []);
        assert_eq!(
            cluster.state.explain_balance(&inputs, &[]).problems[0].0,
            Goal::Drain
        );
    }
}

#[test]
fn an_abandoned_copy_neither_holds_data_nor_justifies_an_automatic_recovery() {
    let mut cluster = Cluster::with_racks("---");
    cluster.topic(1, 0);
    cluster.set_racks("-----");
    let id = cluster.state.replicas_on(BrokerId(1)).next().unwrap().0;
    for target in [4, 5] {
        let request = ReassignmentRequest {
            topic: cluster.state.topics().next().unwrap().name.clone(),
            partition: 0,
            brokers: Some([1, 2, target].map(BrokerId).into()),
        };
        cluster.apply(&[cluster
            .state
            .decide_reassign(&[request], false)
            .remove(0)
            .unwrap()
            .unwrap()]);
    }
    assert_eq!(
        BTreeSet::from_iter(cluster.state.holders(id)),
        ids(&[1, 2, 3])
    );

    for wiped in [1, 2].map(BrokerId) {
        cluster.apply(
            &cluster
                .state
                .decide_join(wiped, DirectoryId([2; 16]), &Endpoints::default())
                .records,
        );
    }
    let (_, left) = cluster.state.quorum_lost_to_disk_failures().next().unwrap();
    assert!(!left.has_all);
}
