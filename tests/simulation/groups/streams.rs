//! What a member of a streams group (KIP-1071) does differently from one of a consumer group.
//!
//! Both protocols have the same epochs and revocations, so [`super::consumer`] drives the member,
//! and [`StreamThread`] translates its heartbeats. In place of partitions, the member owns *claims*:
//! one for each active task, and one for its process's copy of each task. No two members may have
//! the same claim (`dual-active`).

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::consumer_group_heartbeat::{Assignment, TopicPartitions};
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::messages::streams_group_describe::{DescribedGroup, Member};
use ottla_protocol::messages::streams_group_heartbeat::{
    Subtopology, TaskIds, TaskOffset, TopicInfo, Topology,
};
use ottla_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, IncrementalAlterConfigsRequest,
    StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest,
};
use tokio::time::Instant;

use super::coordinator_client::{CoordinatorClient, REST};
use super::member::Spec;
use super::{GroupContext, HEARTBEAT, Rng, SESSION, TOPIC, partitions};
use crate::client::Lost;

/// The number of processes over which the members are spread.
pub const PROCESSES: usize = 4;
/// This process sends request version 0, and therefore gets tasks without a warm-up.
const OLD_PROCESS: i32 = 1;
/// The first subtopology reads [`TOPIC`] and has state. The second reads the repartition topic.
const SUBTOPOLOGIES: [&str; 2] = ["stateful", "stateless"];
/// Tasks are numbered through both subtopologies, so a stateful task has its partition's number.
const TASKS: i32 = 2 * TOPIC.partitions;
const STANDBYS: usize = 1;
/// The end offset of each changelog. A new copy restores one offset per millisecond.
const CHANGELOG_END: i64 = 400;
const ACCEPTABLE_LAG: i64 = 100;
/// One in this many responses with an assignment is dropped.
const DROPPED_ONE_IN: u64 = 6;
const GROUP_RESOURCE: i8 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Active,
    Standby,
    Warmup,
}

const ROLES: [Role; 3] = [Role::Active, Role::Standby, Role::Warmup];

/// The tasks of one member.
pub type Tasks = BTreeMap<i32, Role>;

/// The tasks and state stores of one member.
pub struct StreamThread {
    stage: GroupContext,
    process: i32,
    rng: Rng,
    pub tasks: Tasks,
    /// When each task was opened.
    opened: BTreeMap<i32, Instant>,
    /// Whether the next heartbeat lists the tasks, even if the claims are unchanged.
    must_list: bool,
}

impl StreamThread {
    pub fn new(stage: &GroupContext, spec: &Spec) -> Self {
        let mix = |seed: u64, byte: u8| seed.wrapping_mul(31).wrapping_add(byte.into());
        Self {
            stage: stage.clone(),
            process: spec.process,
            rng: Rng(spec.id.bytes().fold(0, mix)),
            tasks: Tasks::new(),
            opened: BTreeMap::new(),
            must_list: false,
        }
    }

    /// Sends the StreamsGroupHeartbeat that corresponds to `beat`. The assignment in the response
    /// has the member's claims.
    pub async fn call(
        &mut self,
        line: &mut CoordinatorClient,
        beat: ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, Lost> {
        let version = i16::from(self.process != OLD_PROCESS);
        let request = self.request(beat);
        self.must_list = true;
        tracing::debug!(target: "ottla::clients", process = self.process, ?request);
        let response = line.call(version, request).await?;
        tracing::debug!(target: "ottla::clients", ?response);
        self.must_list = response.error_code.is_error();
        let mut translated = ConsumerGroupHeartbeatResponse {
            error_code: response.error_code,
            member_epoch: response.member_epoch,
            ..Default::default()
        };
        let (Some(active), Some(standby), Some(warmup)) = (
            response.active_tasks,
            response.standby_tasks,
            response.warmup_tasks,
        ) else {
            return Ok(translated);
        };
        // Broker faults alone rarely lose one of the few responses that matter.
        if self.rng.below(DROPPED_ONE_IN) == 0 {
            tracing::debug!(target: "ottla::clients", "the response is dropped");
            return Err(Lost);
        }

        let mut tasks = Tasks::new();
        for (role, list) in ROLES.into_iter().zip([active, standby, warmup]) {
            for task in numbers(&list) {
                if tasks.insert(task, role).is_some() {
                    let what = format!("dual-active: a member got task {task} in two roles");
                    self.stage.log.lock().wrong(what);
                }
            }
        }
        self.set_tasks(tasks);
        let topic_partitions = vec![TopicPartitions {
            partitions: self.claims(),
            ..Default::default()
        }];
        translated.assignment = Some(Assignment { topic_partitions });
        Ok(translated)
    }

    fn request(&mut self, beat: ConsumerGroupHeartbeatRequest) -> StreamsGroupHeartbeatRequest {
        let mut request = StreamsGroupHeartbeatRequest {
            group_id: beat.group_id,
            member_id: beat.member_id,
            member_epoch: beat.member_epoch,
            instance_id: beat.instance_id,
            rebalance_timeout_ms: beat.rebalance_timeout_ms,
            ..Default::default()
        };
        if beat.member_epoch < 0 {
            return request;
        }
        if beat.member_epoch == 0 {
            self.set_tasks(Tasks::new());
            request.topology = Some(topology());
            request.process_id = Some(format!("process-{}", self.process).into());
        }
        if beat.topic_partitions.is_some() || self.must_list {
            [
                request.active_tasks,
                request.standby_tasks,
                request.warmup_tasks,
            ] = ROLES.map(|role| Some(self.task_ids(role)));
        }
        if self.process != OLD_PROCESS {
            request.task_offsets = Some(self.offsets(|opened| {
                let restored = i64::try_from(opened.elapsed().as_millis()).expect("short");
                restored.min(CHANGELOG_END)
            }));
            request.task_end_offsets = Some(self.offsets(|_| CHANGELOG_END));
        }
        request
    }

    fn set_tasks(&mut self, tasks: Tasks) {
        self.opened.retain(|task, _| tasks.contains_key(task));
        for (task, role) in &tasks {
            self.opened.entry(*task).or_insert_with(Instant::now);
            match (self.tasks.get(task), role) {
                (Some(Role::Standby), Role::Active) => self.stage.log.lock().promoted += 1,
                (Some(Role::Warmup), Role::Active) => self.stage.log.lock().warmed_up += 1,
                _ => {}
            }
        }
        self.must_list |= tasks != self.tasks;
        self.tasks = tasks;
    }

    fn claims(&self) -> Vec<i32> {
        let active = self.tasks.iter().filter(|it| *it.1 == Role::Active);
        let copy = |task: &i32| (1 + self.process) * TASKS + task;
        let copies = self.tasks.keys().map(copy);
        active.map(|it| *it.0).chain(copies).collect()
    }

    fn task_ids(&self, role: Role) -> Vec<TaskIds> {
        let of_subtopology = |(index, id): (i32, &'static str)| {
            let is_held = |partition: &i32| {
                self.tasks.get(&(index * TOPIC.partitions + partition)) == Some(&role)
            };
            TaskIds {
                subtopology_id: id.into(),
                partitions: partitions().into_iter().filter(is_held).collect(),
            }
        };
        let all = (0..).zip(SUBTOPOLOGIES).map(of_subtopology);
        all.filter(|ids| !ids.partitions.is_empty()).collect()
    }

    fn offsets(&self, offset: impl Fn(Instant) -> i64) -> Vec<TaskOffset> {
        let of_task = |(task, opened): (&i32, &Instant)| TaskOffset {
            subtopology_id: SUBTOPOLOGIES[0].into(),
            partition: *task,
            offset: offset(*opened),
        };
        self.opened.range(..TOPIC.partitions).map(of_task).collect()
    }
}

/// Describes what it means that two members have this claim.
pub fn conflict(claim: i32) -> String {
    let task = claim % TASKS;
    match claim / TASKS - 1 {
        -1 => format!("dual-active: two members run task {task}"),
        process => format!("dual-active: two copies of task {task} in process {process}"),
    }
}

fn numbers(list: &[TaskIds]) -> impl Iterator<Item = i32> {
    list.iter().flat_map(|ids| {
        let first = i32::from(*ids.subtopology_id != *SUBTOPOLOGIES[0]) * TOPIC.partitions;
        ids.partitions.iter().map(move |it| first + it)
    })
}

fn topology() -> Topology {
    let internal = |name: &'static str| TopicInfo {
        name: name.into(),
        ..Default::default()
    };
    let stateful = Subtopology {
        subtopology_id: SUBTOPOLOGIES[0].into(),
        source_topics: vec![TOPIC.name.into()],
        state_changelog_topics: vec![internal("streams-changelog")],
        repartition_sink_topics: vec!["streams-repartition".into()],
        ..Default::default()
    };
    let stateless = Subtopology {
        subtopology_id: SUBTOPOLOGIES[1].into(),
        repartition_source_topics: vec![internal("streams-repartition")],
        ..Default::default()
    };
    Topology {
        epoch: 0,
        subtopologies: vec![stateful, stateless],
    }
}

/// Sets a group's timeouts and its number of standby tasks.
pub async fn configure(stage: &GroupContext, group: &'static str) {
    let configs = [
        ("session.timeout.ms", SESSION.as_millis().to_string()),
        ("heartbeat.interval.ms", HEARTBEAT.as_millis().to_string()),
        ("initial.rebalance.delay.ms", "50".to_owned()),
        ("num.standby.replicas", STANDBYS.to_string()),
        ("acceptable.recovery.lag", ACCEPTABLE_LAG.to_string()),
    ];
    let configs = configs.map(|(name, value)| AlterableConfig {
        name: format!("streams.{name}").into(),
        config_operation: 0,
        value: Some(value.into()),
    });
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: group.into(),
            configs: configs.into(),
        }],
        validate_only: false,
    };
    let mut line = CoordinatorClient::new(stage, "administrator", group);
    loop {
        if let Ok(response) = line.call(1, request.clone()).await {
            let outcome = &response.responses[0];
            assert_ne!(outcome.error_code, ErrorCode::INVALID_CONFIG, "{outcome:?}");
            if !outcome.error_code.is_error() {
                return;
            }
        }
        tokio::time::sleep(REST).await;
    }
}

/// Returns `None` if the coordinator does not describe the group.
pub async fn describe(line: &mut CoordinatorClient, group: &'static str) -> Option<DescribedGroup> {
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![group.into()],
        ..Default::default()
    };
    let mut found = line.call(1, request).await.ok()?.groups.pop()?;
    if found.error_code.is_error() {
        line.hang_up();
        return None;
    }
    // The coordinator calls such a group stable, although its tasks are about to move.
    let warms_up = |member: &Member| !member.target_assignment.warmup_tasks.is_empty();
    if found.members.iter().any(warms_up) {
        found.group_state = "WarmingUp".into();
    }
    Some(found)
}

/// Returns the partitions of [`TOPIC`] that a described member reads.
pub fn partitions_of(member: &Member) -> BTreeSet<i32> {
    let active = numbers(&member.assignment.active_tasks);
    active.filter(|task| *task < TOPIC.partitions).collect()
}

/// Checks that each task has one active member and its standbys, and no other copies. `members` has
/// the process and the tasks of each.
pub fn check_complete(members: &[(i32, Tasks)]) -> Result<(), String> {
    let processes: BTreeSet<i32> = members.iter().map(|it| it.0).collect();
    let standbys = STANDBYS.min(processes.len().saturating_sub(1));
    for task in 0..TASKS {
        let roles = || members.iter().filter_map(|it| it.1.get(&task));
        let counts = ROLES.map(|role| roles().filter(|it| **it == role).count());
        if counts != [1, usize::from(task < TOPIC.partitions) * standbys, 0] {
            return Err(format!("task {task} has {counts:?} members as {ROLES:?}"));
        }
    }
    Ok(())
}
