//! Tests of streams groups, with members that behave like stream threads.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_base::ids::{PartitionIndex, Timestamp};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::StreamsGroupHeartbeatRequest;
use ottla_protocol::messages::streams_group_heartbeat::{
    CopartitionGroup, Status, Subtopology, TaskIds, TaskOffset, TopicInfo, Topology,
};
use ottla_protocol::value::Text;
use proptest::prelude::*;

use super::{Heartbeat, HeartbeatOutcome};
use crate::group_config::GroupConfig;
use crate::groups::classic::MemberIdentity;
use crate::groups::group::Group;
use crate::groups::response::Effects;
use crate::groups::setup::Limits;
use crate::groups::shard::GroupShard;
use crate::groups::test_topics::TestTopics;
use crate::last_values::LastValues;
use crate::shard::{Moment, Now, Record, Shard as _};

const GROUP: &str = "app";
const SESSION_MS: u64 = 45_000;

fn internal(name: &str) -> TopicInfo {
    TopicInfo {
        name: name.into(),
        ..Default::default()
    }
}

/// A stateless subtopology that repartitions `source`, and a stateful one that counts.
fn word_count(source: &str) -> Topology {
    let split = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![source.into()],
        repartition_sink_topics: vec!["words".into()],
        ..Default::default()
    };
    let count = Subtopology {
        subtopology_id: "1".into(),
        repartition_source_topics: vec![internal("words")],
        state_changelog_topics: vec![internal("counts")],
        ..Default::default()
    };
    Topology {
        epoch: 0,
        subtopologies: vec![split, count],
    }
}

#[derive(Default)]
struct Thread {
    epoch: i32,
    /// The active, standby and warm-up tasks.
    tasks: [Vec<TaskIds>; 3],
    /// How far its copies of the state have been restored, out of a million.
    restored: i64,
}

impl Thread {
    fn names(&self, role: usize) -> Vec<String> {
        let each = self.tasks[role].iter();
        each.flat_map(|it| {
            it.partitions
                .iter()
                .map(|at| format!("{}_{at}", it.subtopology_id))
        })
        .collect()
    }
}

struct Fixture {
    shard: GroupShard,
    committed: LastValues,
    topics: Arc<TestTopics>,
    topology: Topology,
    /// By member id, whose first letter is the process id.
    threads: BTreeMap<&'static str, Thread>,
    ms: u64,
}

impl Fixture {
    fn new(standbys: u8) -> Self {
        let topics = TestTopics::new(&[("lines", 2), ("words", 2), ("counts", 2)]);
        let mut config = GroupConfig::clone(&GroupConfig::shared_default());
        (config.streams.standbys, config.streams.initial_delay_ms) = (standbys, 0);
        topics.configure_groups(config);
        let committed = LastValues::default();
        let shard = GroupShard::load(&committed, Limits::default(), at(0), topics.clone()).0;
        Self {
            shard,
            committed,
            topics,
            topology: word_count("lines"),
            threads: BTreeMap::new(),
            ms: 0,
        }
    }

    fn commit(&mut self, records: &[Record]) {
        for Record { key, value } in records {
            self.committed.put(key, value.as_deref());
        }
    }

    fn fail_over(&mut self) {
        let unreadable;
        (self.shard, unreadable) = GroupShard::load(
            &self.committed,
            Limits::default(),
            at(self.ms),
            self.topics.clone(),
        );
        assert_eq!(unreadable, [""; 0]);
    }

    fn request(&mut self, id: &'static str) -> StreamsGroupHeartbeatRequest {
        let thread = self.threads.entry(id).or_default();
        let offsets = |offset| {
            let copies = thread.tasks[1..].iter().flatten();
            let each = copies.flat_map(|it| {
                it.partitions
                    .iter()
                    .map(|at| (it.subtopology_id.clone(), *at))
            });
            Some(
                each.map(|(subtopology_id, partition)| TaskOffset {
                    subtopology_id,
                    partition,
                    offset,
                })
                .collect(),
            )
        };
        let [active_tasks, standby_tasks, warmup_tasks] = thread.tasks.clone().map(Some);
        StreamsGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: id.into(),
            member_epoch: thread.epoch,
            rebalance_timeout_ms: 300_000,
            topology: (thread.epoch == 0).then(|| self.topology.clone()),
            process_id: Some(id[..1].into()),
            active_tasks,
            standby_tasks,
            warmup_tasks,
            task_offsets: offsets(thread.restored),
            task_end_offsets: offsets(1_000_000),
            ..Default::default()
        }
    }

    /// Sends a request, and returns the outcome and the records without committing them.
    fn decide(
        &mut self,
        request: StreamsGroupHeartbeatRequest,
    ) -> (Result<HeartbeatOutcome, ErrorCode>, Vec<Record>) {
        let mut out = Effects::default();
        let heartbeat = Heartbeat::new(request, 1, Default::default());
        let outcome = heartbeat.and_then(|it| {
            self.shard
                .streams_heartbeat(at(self.ms), &GROUP.into(), it, &mut out)
        });
        self.shard.end_turn(&mut out);
        (outcome.map_err(|it| it.code), out.records)
    }

    fn send(
        &mut self,
        request: StreamsGroupHeartbeatRequest,
    ) -> Result<HeartbeatOutcome, ErrorCode> {
        let (outcome, records) = self.decide(request);
        self.commit(&records);
        outcome
    }

    fn beat(&mut self, id: &'static str) -> Result<HeartbeatOutcome, ErrorCode> {
        let request = self.request(id);
        let outcome = self.send(request);
        let thread = self.threads.get_mut(id).unwrap();
        match outcome.clone().map(|it| it.response) {
            Ok(response) => {
                thread.epoch = response.member_epoch;
                if let [Some(a), Some(b), Some(c)] = [
                    response.active_tasks,
                    response.standby_tasks,
                    response.warmup_tasks,
                ] {
                    thread.tasks = [a, b, c];
                }
            }
            Err(_) => (thread.epoch, thread.tasks) = Default::default(),
        }
        self.assert_exclusive();
        outcome
    }

    fn leave(&mut self, id: &'static str) {
        let request = StreamsGroupHeartbeatRequest {
            member_epoch: -1,
            topology: None,
            ..self.request(id)
        };
        drop(self.send(request));
        self.threads.remove(id);
    }

    fn pass(&mut self, ms: u64) {
        self.ms += ms;
        let mut out = Effects::default();
        self.shard.expire(at(self.ms), Moment(self.ms), &mut out);
        self.commit(&out.records);
    }

    fn settle(&mut self, ids: &[&'static str]) {
        for _ in 0..16 {
            ids.iter().for_each(|id| drop(self.beat(id)));
            self.pass(10);
        }
    }

    fn assert_exclusive(&self) {
        let (mut active, mut by_process) = (BTreeMap::new(), BTreeMap::new());
        for (id, thread) in &self.threads {
            for task in thread.names(0) {
                assert_eq!(
                    active.insert(task.clone(), id),
                    None,
                    "{task} is also active on {id}"
                );
            }
            for task in (0..3).flat_map(|role| thread.names(role)) {
                assert_eq!(
                    by_process.insert((&id[..1], task.clone()), id),
                    None,
                    "{task} is also on {id}"
                );
            }
        }
    }

    fn tasks(&self, id: &str) -> [Vec<String>; 3] {
        [0, 1, 2].map(|role| self.threads[id].names(role))
    }

    fn count(&self, role: usize) -> usize {
        self.threads.values().map(|it| it.names(role).len()).sum()
    }

    fn statuses(&mut self, id: &'static str) -> Vec<i8> {
        let statuses = self.beat(id).unwrap().response.status;
        statuses.iter().flatten().map(|it| it.status_code).collect()
    }
}

fn at(ms: u64) -> Now {
    Now {
        moment: Moment(ms),
        wall: Timestamp(ms.cast_signed()),
    }
}

#[test]
fn tasks_wait_for_the_source_topic_and_then_for_the_internal_topics() {
    let mut fixture = Fixture::new(0);
    ["lines", "words", "counts"]
        .iter()
        .for_each(|it| fixture.topics.delete(it));
    assert_eq!(fixture.statuses("a1"), [Status::MISSING_SOURCE_TOPICS]);

    fixture.topics.set("lines", 3);
    assert_eq!(fixture.statuses("a1"), [Status::MISSING_INTERNAL_TOPICS]);
    let missing = fixture.beat("a1").unwrap().missing_topics;
    let missing: BTreeMap<_, _> = missing
        .iter()
        .map(|it| (&*it.name, it.partitions))
        .collect();
    assert_eq!(missing, [("counts", 3), ("words", 3)].into());
    assert_eq!(fixture.count(0), 0);

    missing
        .iter()
        .for_each(|(name, size)| fixture.topics.set(name, *size));
    fixture.settle(&["a1"]);
    assert_eq!((fixture.statuses("a1"), fixture.count(0)), (vec![], 6));
}

#[test]
fn joined_topics_with_different_partition_counts_get_no_tasks() {
    let mut fixture = Fixture::new(0);
    fixture.topics.set("other", 3);
    let split = &mut fixture.topology.subtopologies[0];
    split.source_topics.push("other".into());
    split.copartition_groups = vec![CopartitionGroup {
        source_topics: vec![0, 1],
        ..Default::default()
    }];
    fixture.settle(&["a1"]);
    assert_eq!(
        (fixture.statuses("a1"), fixture.count(0)),
        (vec![Status::INCORRECTLY_PARTITIONED_TOPICS], 0)
    );
}

#[test]
fn an_invalid_topology_creates_no_group() {
    let changes: [fn(&mut Topology); 4] = [
        |it| it.subtopologies[0].source_topics = vec!["__consumer_offsets".into()],
        |it| it.subtopologies[1].subtopology_id = "0".into(),
        |it| it.subtopologies[0].repartition_sink_topics.clear(),
        |it| {
            it.subtopologies[0].copartition_groups = vec![CopartitionGroup {
                source_topics: vec![7],
                ..Default::default()
            }]
        },
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let mut fixture = Fixture::new(0);
        change(&mut fixture.topology);
        assert_eq!(
            fixture.beat("a1"),
            Err(ErrorCode::STREAMS_INVALID_TOPOLOGY),
            "{index}"
        );
        assert_eq!(fixture.committed, LastValues::default());
    }
}

#[test]
fn a_stateful_task_moves_only_once_its_warm_up_has_caught_up() {
    let mut fixture = Fixture::new(0);
    fixture.settle(&["a1"]);
    fixture.settle(&["a1", "b1"]);
    let [active, _, warming] = fixture.tasks("b1");
    assert!(active.iter().all(|it| it.starts_with("0_")), "{active:?}");
    assert_eq!(warming.len(), 1);

    // The next coordinator goes on waiting.
    fixture.fail_over();
    fixture.settle(&["a1", "b1"]);
    assert_eq!(fixture.tasks("b1")[2], warming);

    fixture.threads.get_mut("b1").unwrap().restored = 999_000;
    fixture.settle(&["a1", "b1"]);
    assert!(fixture.tasks("b1")[0].contains(&warming[0]));
    assert_eq!([0, 1, 2].map(|role| fixture.count(role)), [4, 0, 0]);
}

#[test]
fn a_standby_takes_over_when_the_session_of_the_active_member_ends() {
    let mut fixture = Fixture::new(1);
    for id in ["a1", "b1", "c1"] {
        fixture.threads.entry(id).or_default().restored = 1_000_000;
    }
    fixture.settle(&["a1", "b1", "c1"]);
    let holder = |fixture: &Fixture, role| {
        let mut all = fixture.threads.iter();
        *all.find(|(_, it)| it.names(role).contains(&"1_0".to_owned()))
            .unwrap()
            .0
    };
    let (active, standby) = (holder(&fixture, 0), holder(&fixture, 1));

    fixture.threads.remove(active);
    let others: Vec<_> = fixture.threads.keys().copied().collect();
    for _ in 0..2 {
        fixture.pass(SESSION_MS * 2 / 3);
        fixture.settle(&others);
    }
    assert_eq!(holder(&fixture, 0), standby);
    assert_eq!([fixture.count(0), fixture.count(1)], [4, 2]);
}

#[test]
fn a_rolling_deployment_replaces_the_topology() {
    let mut fixture = Fixture::new(0);
    fixture.settle(&["a1"]);
    fixture.topics.set("pages", 2);
    fixture.topology = word_count("pages");
    fixture.settle(&["a1", "b1"]);
    assert_eq!(fixture.statuses("b1"), [Status::STALE_TOPOLOGY]);
    assert_eq!(fixture.tasks("a1")[0].len(), 4);

    fixture.leave("a1");
    fixture.settle(&["b1"]);
    assert_eq!((fixture.statuses("b1"), fixture.count(0)), (vec![], 4));
}

#[test]
fn a_topology_that_cannot_run_gives_way_to_one_that_can() {
    let mut fixture = Fixture::new(0);
    fixture.topology = word_count("absent");
    fixture.settle(&["a1"]);
    fixture.topology = word_count("lines");
    fixture.settle(&["b1", "a1"]);
    assert_eq!(fixture.statuses("a1"), [Status::STALE_TOPOLOGY]);
    assert_eq!(fixture.tasks("b1")[0].len(), 4);
}

#[test]
fn of_two_new_topologies_the_one_that_can_run_wins() {
    let mut fixture = Fixture::new(0);
    fixture.topics.set("pages", 2);
    for (id, source) in [("a1", "lines"), ("b1", "absent"), ("c1", "pages")] {
        fixture.topology = word_count(source);
        fixture.settle(&[id]);
    }
    fixture.leave("a1");
    fixture.topology = word_count("absent");
    fixture.settle(&["b1"]);
    fixture.topology = word_count("pages");
    fixture.settle(&["c1", "b1"]);
    assert_eq!(fixture.tasks("c1")[0].len(), 4);
}

#[test]
fn a_copy_whose_promotion_was_missed_is_closed_before_another_thread_opens_it() {
    let mut fixture = Fixture::new(1);
    for id in ["a1", "b1"] {
        fixture.threads.entry(id).or_default().restored = 1_000_000;
    }
    fixture.settle(&["a1", "b1"]);
    fixture.leave("b1");
    let request = fixture.request("a1");
    fixture.send(request).unwrap();
    for id in ["a2", "a3", "a4"] {
        fixture.pass(10);
        fixture.beat(id).unwrap();
    }
    // The second response is lost as well, so the member still has its standby task open.
    let request = fixture.request("a1");
    fixture.send(request).unwrap();
    fixture.settle(&["a2", "a3", "a4"]);
    fixture.settle(&["a1", "a2", "a3", "a4"]);
    assert_eq!(fixture.count(0), 4);
}

#[test]
fn a_member_creates_only_topics_with_its_own_configs() {
    let mut fixture = Fixture::new(0);
    fixture.topics.delete("counts");
    fixture.settle(&["a1"]);
    fixture.topology.subtopologies[1].state_changelog_topics[0].replication_factor = 9;
    fixture.settle(&["b1"]);
    assert_eq!(fixture.beat("a1").unwrap().missing_topics, []);

    fixture.leave("b1");
    fixture.topology = word_count("lines");
    fixture.settle(&["a1"]);
    assert_eq!(
        fixture.beat("a1").unwrap().missing_topics[0].replication_factor,
        0
    );
}

#[test]
fn a_deleted_repartition_topic_gets_its_size_back_after_the_source_has_grown() {
    let mut fixture = Fixture::new(0);
    fixture.topics.set("lines", 5);
    fixture.topics.delete("words");
    assert_eq!(fixture.beat("a1").unwrap().missing_topics[0].partitions, 2);
}

#[test]
fn offsets_that_are_reported_while_a_topic_is_missing_place_the_tasks() {
    let mut fixture = Fixture::new(0);
    fixture.topics.delete("counts");
    for (id, partition) in [("a1", 1), ("b1", 0)] {
        fixture.settle(&[id]);
        let offset = TaskOffset {
            subtopology_id: "1".into(),
            partition,
            offset: 5,
        };
        let request = StreamsGroupHeartbeatRequest {
            task_offsets: Some(vec![offset]),
            ..fixture.request(id)
        };
        fixture.send(request).unwrap();
    }
    fixture.topics.set("counts", 2);
    let request = StreamsGroupHeartbeatRequest {
        task_offsets: None,
        ..fixture.request("a1")
    };
    let active = fixture
        .send(request)
        .unwrap()
        .response
        .active_tasks
        .unwrap();
    assert_eq!(active[1].partitions, [1]);
}

#[test]
fn an_old_epoch_commits_only_for_tasks_that_have_stayed() {
    let mut fixture = Fixture::new(0);
    fixture.settle(&["a1"]);
    let old = fixture.threads["a1"].epoch;
    fixture.settle(&["a1", "b1"]);
    let Group::Streams(group) = &fixture.shard.groups[&Text::from(GROUP)] else {
        panic!("not a streams group");
    };
    let member = MemberIdentity {
        member_id: "a1".into(),
        instance_id: None,
        generation: old,
    };
    let mut outcomes = Vec::new();
    for (task, topic) in [("0", "lines"), ("1", "words")] {
        for partition in 0..2 {
            let has_stayed = fixture.tasks("a1")[0].contains(&format!("{task}_{partition}"));
            let checked = group.check_commit(
                &member,
                true,
                [(&Text::from(topic), PartitionIndex(partition))].into_iter(),
            );
            assert_eq!(checked.is_ok(), has_stayed, "{topic}-{partition}");
            outcomes.push(has_stayed);
        }
    }
    assert!(outcomes.contains(&true) && outcomes.contains(&false));
}

#[test]
fn a_request_to_shut_down_reaches_the_others_and_ends_with_the_last_member() {
    let mut fixture = Fixture::new(0);
    fixture.settle(&["a1", "b1"]);
    let request = StreamsGroupHeartbeatRequest {
        shutdown_application: true,
        ..fixture.request("a1")
    };
    fixture.send(request).unwrap();
    fixture.fail_over();
    assert_eq!(fixture.statuses("b1"), [Status::SHUTDOWN_APPLICATION]);

    fixture.leave("a1");
    fixture.leave("b1");
    fixture.settle(&["c1"]);
    assert_eq!(fixture.statuses("c1"), [0; 0]);
}

proptest! {
    /// Members join, leave and lose responses, and coordinators fail with part of a round committed.
    #[test]
    fn no_task_is_ever_active_twice_and_all_get_assigned(steps in prop::collection::vec((0..5_usize, 0..12_usize), 0..80)) {
        const IDS: [&str; 5] = ["a1", "a2", "b1", "b2", "c1"];
        let mut fixture = Fixture::new(1);
        for (member, action) in steps {
            let id = IDS[member];
            match action {
                0 => fixture.leave(id),
                1 => {
                    let request = fixture.request(id);
                    drop(fixture.send(request));
                }
                2..=5 => {
                    let request = fixture.request(id);
                    let (_, records) = fixture.decide(request);
                    fixture.commit(&records[..records.len().min(action - 2)]);
                    fixture.fail_over();
                }
                6 => fixture.threads.entry(id).or_default().restored = 1_000_000,
                _ => drop(fixture.beat(id)),
            }
            fixture.pass(10);
        }
        for id in IDS {
            fixture.threads.entry(id).or_default().restored = 1_000_000;
        }
        fixture.settle(&IDS);
        prop_assert_eq!([0, 1, 2].map(|role| fixture.count(role)), [4, 2, 0]);
    }
}
