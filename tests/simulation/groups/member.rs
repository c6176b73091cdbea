//! Code shared by members of all protocols: identity, test commands, reading and committing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::{FetchPartition, FetchTopic};
use ottla_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use ottla_protocol::messages::{FetchRequest, OffsetCommitRequest, OffsetFetchRequest};
use ottla_protocol::value::Text;

use super::coordinator_client::{CoordinatorClient, REST};
use super::events::{Commit, LogicalTime, Seen};
use super::group_set::GroupSet;
use super::streams::Tasks;
use super::{GroupContext, TOPIC, classic, consumer};
use crate::client::Lost;

const VERSION_FETCH: i16 = 11;
const VERSION_COMMIT: i16 = 8;
const VERSION_COMMIT_OF_EPOCHS: i16 = 9;
const VERSION_OFFSETS: i16 = 7;
const VERSION_OFFSETS_OF_EPOCHS: i16 = 9;
/// How long a fetch waits for records.
const FETCH_WAIT_MS: i32 = 20;

/// The protocol that a member speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// JoinGroup, SyncGroup and Heartbeat, with this version of JoinGroup.
    Classic { join: i16 },
    /// ConsumerGroupHeartbeat.
    Consumer,
    /// StreamsGroupHeartbeat.
    Streams,
}

impl Kind {
    /// Returns whether the member has an epoch of its own.
    pub const fn has_epoch(self) -> bool {
        matches!(self, Self::Consumer | Self::Streams)
    }

    /// Returns whether both speak the same protocol.
    pub fn is_as(self, other: Self) -> bool {
        std::mem::discriminant(&self) == std::mem::discriminant(&other)
    }
}

/// The configuration of a member.
#[derive(Clone, Debug)]
pub struct Spec {
    pub group: &'static str,
    /// The member's unique client id.
    pub name: String,
    /// The instance id of a static member.
    pub instance: Option<String>,
    pub kind: Kind,
    /// The member id, for protocols in which the client generates it.
    pub id: String,
    /// The process of a streams member.
    pub process: i32,
    pub commits_every: Duration,
    /// How long the member takes to compute assignments as the group leader.
    pub thinks: Duration,
}

/// A command from the test to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Leave, and continue to commit for a while.
    Leave,
    /// Leave temporarily. Only for static members that have an epoch.
    Away,
    /// Rejoin under the same id without leaving. Only for members that have an epoch.
    Again,
    /// Do nothing for this long, then commit as if nothing had happened.
    Pause(Duration),
}

/// The state of a member.
#[derive(Clone, Debug, Default)]
pub struct Status {
    pub member: String,
    /// The member's generation or epoch.
    pub generation: i32,
    /// The member's partitions, or `None` while its assignment is unknown.
    pub owned: Option<BTreeSet<i32>>,
    /// The tasks of a streams member.
    pub tasks: Tasks,
    /// The number of acknowledged commits.
    pub acked: u64,
    /// Whether the member has left, crashed, or been fenced by its replacement.
    pub gone: bool,
}

/// The test's handle for controlling a member.
pub struct Member {
    pub spec: Spec,
    stage: GroupContext,
    me: Me,
    task: tokio::task::JoinHandle<()>,
}

/// The member task's handle to its own status and commands.
#[derive(Clone)]
pub struct Me {
    status: Arc<Mutex<Status>>,
    orders: Arc<Mutex<VecDeque<Order>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Me {
    pub fn status(&self) -> MutexGuard<'_, Status> {
        lock(&self.status)
    }

    /// Returns the next pending command.
    pub fn order(&self) -> Option<Order> {
        lock(&self.orders).front().copied()
    }

    /// Removes the completed command from the queue.
    pub fn obeyed(&self) {
        lock(&self.orders).pop_front();
    }
}

impl Member {
    pub fn spawn(stage: &GroupContext, spec: Spec) -> Self {
        let me = Me {
            status: Arc::default(),
            orders: Arc::default(),
        };
        let task = match spec.kind {
            Kind::Classic { join } => {
                tokio::spawn(classic::live(stage.clone(), spec.clone(), me.clone(), join))
            }
            Kind::Consumer | Kind::Streams => {
                tokio::spawn(consumer::live(stage.clone(), spec.clone(), me.clone()))
            }
        };
        Self {
            spec,
            stage: stage.clone(),
            me,
            task,
        }
    }

    pub fn status(&self) -> Status {
        self.me.status().clone()
    }

    /// Queues a command for the member.
    pub fn order(&self, order: Order) {
        lock(&self.me.orders).push_back(order);
    }

    /// Returns whether the member has completed all commands.
    pub fn has_obeyed(&self) -> bool {
        lock(&self.me.orders).is_empty()
    }

    /// Ends the member at once, whatever it is doing.
    pub fn crash(&self) {
        self.task.abort();
        let mut status = self.me.status();
        status.gone = true;
        let mut events = self.stage.log.lock();
        for member in [&self.spec.id, &status.member] {
            events.keeps(self.spec.group, member, &BTreeSet::new());
        }
    }
}

/// The identity with which a commit is sent.
#[derive(Clone, Debug)]
pub struct Identity {
    pub member: String,
    pub instance: Option<String>,
    /// The generation, or the epoch; negative for a client that is no member.
    pub generation: i32,
    /// How many times the member has left or been removed and then rejoined with the same id.
    pub life: u32,
    /// Whether the client uses request versions that support member epochs.
    pub knows_epochs: bool,
}

impl Identity {
    /// Returns the identity of a client that is not a member.
    pub fn no_member() -> Self {
        Self {
            member: String::new(),
            instance: None,
            generation: -1,
            life: 0,
            knows_epochs: false,
        }
    }
}

/// The part of a member that reads and commits, in both protocols.
pub struct Reader {
    stage: GroupContext,
    group: &'static str,
    line: CoordinatorClient,
    /// The next offset in each partition.
    positions: BTreeMap<i32, i64>,
    /// Partitions whose committed offsets have not been fetched yet.
    unknown: BTreeSet<i32>,
    /// The identity used to fetch committed offsets in the consumer protocol.
    identity: Option<Identity>,
}

impl Reader {
    pub fn new(stage: &GroupContext, name: &str, group: &'static str) -> Self {
        let line = CoordinatorClient::new(stage, name, group);
        Self {
            stage: stage.clone(),
            group,
            line,
            positions: BTreeMap::new(),
            unknown: BTreeSet::new(),
            identity: None,
        }
    }

    /// Replaces the assigned partitions. Reading restarts at the group's committed offsets.
    pub fn own(&mut self, partitions: &BTreeSet<i32>) {
        self.positions.clear();
        self.unknown = partitions.clone();
    }

    /// Replaces the assigned partitions, and keeps the positions of retained partitions.
    pub fn change(&mut self, partitions: &BTreeSet<i32>) {
        self.positions
            .retain(|partition, _| partitions.contains(partition));
        self.unknown = partitions
            .iter()
            .filter(|partition| !self.positions.contains_key(*partition))
            .copied()
            .collect();
    }

    /// Sets the identity used to fetch committed offsets.
    pub fn identify(&mut self, identity: &Identity) {
        self.identity = Some(identity.clone());
    }

    /// Reads the next records.
    pub async fn read(&mut self, coordinator: &mut CoordinatorClient) -> Result<(), Lost> {
        if !self.unknown.is_empty() {
            let found = match &self.identity {
                Some(member) => {
                    offsets_of_member(&self.stage, coordinator, self.group, member, &self.unknown)
                        .await?
                }
                None => offsets(&self.stage, coordinator, self.group, &self.unknown).await?,
            };
            self.unknown.clear();
            self.positions.extend(
                found
                    .into_iter()
                    .map(|(partition, offset)| (partition, offset.unwrap_or(0))),
            );
        }
        if self.positions.is_empty() {
            tokio::time::sleep(REST).await;
            return Ok(());
        }
        if self.stage.cluster.is_some() || GroupSet::is_streams(self.group) {
            // These runs test only commits: the offsets advance without a fetch.
            tokio::time::sleep(REST).await;
            self.positions.values_mut().for_each(|offset| *offset += 1);
            return Ok(());
        }
        let wanted = self
            .positions
            .iter()
            .map(|(partition, offset)| FetchPartition {
                partition: *partition,
                fetch_offset: *offset,
                partition_max_bytes: 4096,
                ..Default::default()
            });
        let topic = FetchTopic {
            topic: TOPIC.name.into(),
            partitions: wanted.collect(),
            ..Default::default()
        };
        let request = FetchRequest {
            max_wait_ms: FETCH_WAIT_MS,
            min_bytes: 1,
            max_bytes: 1 << 20,
            session_epoch: -1,
            topics: vec![topic],
            ..Default::default()
        };
        let response = self.line.call(VERSION_FETCH, request).await?;
        for partition in response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions)
        {
            let bytes = partition
                .records
                .clone()
                .map(|records| records.into_bytes())
                .unwrap_or_default();
            let Some(position) = self.positions.get_mut(&partition.partition_index) else {
                continue;
            };
            *position = (*position).max(end_of(&bytes));
        }
        Ok(())
    }

    /// Commits the positions of all partitions in one request. Returns `None` if the reader has no
    /// partitions or no positions yet.
    pub async fn commit(
        &mut self,
        coordinator: &mut CoordinatorClient,
        identity: &Identity,
    ) -> Option<Result<ErrorCode, Lost>> {
        let positions = self.positions();
        if positions.is_empty() {
            return None;
        }
        Some(commit(&self.stage, coordinator, self.group, identity, &positions).await)
    }

    pub fn positions(&self) -> BTreeMap<i32, i64> {
        self.positions.clone()
    }
}

/// Returns the offset after the last complete batch.
fn end_of(mut bytes: &[u8]) -> i64 {
    const LAST_OFFSET_DELTA: usize = 23;
    let mut end = 0;
    while let Some((base, rest)) = bytes.split_first_chunk::<8>() {
        let Some(size) = rest
            .first_chunk::<4>()
            .map(|size| 12 + u32::from_be_bytes(*size) as usize)
        else {
            break;
        };
        let Some(delta) = bytes
            .get(LAST_OFFSET_DELTA..)
            .and_then(|rest| rest.first_chunk::<4>())
        else {
            break;
        };
        if bytes.len() < size {
            break;
        }
        end = i64::from_be_bytes(*base) + i64::from(i32::from_be_bytes(*delta)) + 1;
        bytes = &bytes[size..];
    }
    end
}

/// Commits offsets, and records the result.
pub async fn commit(
    stage: &GroupContext,
    line: &mut CoordinatorClient,
    group: &'static str,
    identity: &Identity,
    offsets: &BTreeMap<i32, i64>,
) -> Result<ErrorCode, Lost> {
    let (numbers, request) = {
        let mut events = stage.log.lock();
        let sent = events.now();
        let first = events.commits.len();
        events
            .commits
            .extend(offsets.iter().map(|(partition, offset)| Commit {
                group,
                partition: *partition,
                offset: *offset,
                member: identity.member.clone(),
                life: identity.life,
                generation: identity.generation,
                sent,
                told: None,
            }));
        let numbers = first..events.commits.len();
        let partitions = offsets
            .iter()
            .zip(first..)
            .map(
                |((partition, offset), number)| OffsetCommitRequestPartition {
                    partition_index: *partition,
                    committed_offset: *offset,
                    committed_metadata: Some(number.to_string().into()),
                    ..Default::default()
                },
            );
        let topic = OffsetCommitRequestTopic {
            name: TOPIC.name.into(),
            partitions: partitions.collect(),
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: group.into(),
            generation_id_or_member_epoch: identity.generation,
            member_id: identity.member.as_str().into(),
            group_instance_id: identity.instance.as_deref().map(Into::into),
            topics: vec![topic],
            ..Default::default()
        };
        (numbers, request)
    };
    let version = if identity.knows_epochs {
        VERSION_COMMIT_OF_EPOCHS
    } else {
        VERSION_COMMIT
    };
    let response = line.call(version, request).await?;
    let codes: Vec<ErrorCode> = response.topics[0]
        .partitions
        .iter()
        .map(|partition| partition.error_code)
        .collect();
    let mut events = stage.log.lock();
    let told = events.now();
    for (number, code) in numbers.zip(&codes) {
        events.commits[number].told = Some((told, *code));
    }
    if codes.iter().any(|code| *code != codes[0]) {
        events.wrong(format!("a commit of {group} was taken in part: {codes:?}"));
    }
    events.refused(group, identity, codes[0]);
    Ok(codes[0])
}

/// Reads committed offsets, and records them.
pub async fn offsets(
    stage: &GroupContext,
    line: &mut CoordinatorClient,
    group: &'static str,
    partitions: &BTreeSet<i32>,
) -> Result<BTreeMap<i32, Option<i64>>, Lost> {
    let sent = stage.log.now();
    let topic = OffsetFetchRequestTopic {
        name: TOPIC.name.into(),
        partition_indexes: partitions.iter().copied().collect(),
    };
    let request = OffsetFetchRequest {
        group_id: group.into(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let response = line.call(VERSION_OFFSETS, request).await?;
    if response.error_code.is_error() {
        line.hang_up();
        return Err(Lost);
    }
    let shown = response
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions);
    Ok(note_offsets(
        stage,
        group,
        sent,
        shown.map(|it| (it.partition_index, it.committed_offset, it.metadata)),
    ))
}

/// Fetches and records committed offsets as a consumer protocol member, at its epoch.
async fn offsets_of_member(
    stage: &GroupContext,
    line: &mut CoordinatorClient,
    group: &'static str,
    member: &Identity,
    partitions: &BTreeSet<i32>,
) -> Result<BTreeMap<i32, Option<i64>>, Lost> {
    let sent = stage.log.now();
    let partition_indexes = partitions.iter().copied().collect();
    let topic = OffsetFetchRequestTopics {
        name: TOPIC.name.into(),
        partition_indexes,
        ..Default::default()
    };
    let of_group = OffsetFetchRequestGroup {
        group_id: group.into(),
        member_id: Some(member.member.as_str().into()),
        member_epoch: member.generation,
        topics: Some(vec![topic]),
    };
    let request = OffsetFetchRequest {
        groups: vec![of_group],
        ..Default::default()
    };
    let response = line.call(VERSION_OFFSETS_OF_EPOCHS, request).await?;
    let of_group = response.groups.into_iter().next().ok_or(Lost)?;
    match of_group.error_code {
        ErrorCode::NONE => {
            let shown = of_group
                .topics
                .into_iter()
                .flat_map(|topic| topic.partitions);
            Ok(note_offsets(
                stage,
                group,
                sent,
                shown.map(|it| (it.partition_index, it.committed_offset, it.metadata)),
            ))
        }
        // The next heartbeat tells the member what has changed.
        ErrorCode::STALE_MEMBER_EPOCH | ErrorCode::UNKNOWN_MEMBER_ID => {
            tokio::time::sleep(REST).await;
            Err(Lost)
        }
        _ => {
            line.hang_up();
            Err(Lost)
        }
    }
}

/// Records committed offsets that a client read: partition, offset and metadata.
fn note_offsets(
    stage: &GroupContext,
    group: &'static str,
    sent: LogicalTime,
    shown: impl Iterator<Item = (i32, i64, Option<Text>)>,
) -> BTreeMap<i32, Option<i64>> {
    let mut events = stage.log.lock();
    let told = events.now();
    let mut offsets = BTreeMap::new();
    for (partition, offset, stored) in shown {
        let found =
            (offset >= 0).then(|| (offset, stored.as_deref().unwrap_or_default().to_owned()));
        offsets.insert(partition, found.as_ref().map(|(offset, _)| *offset));
        events.seen.push(Seen {
            group,
            partition,
            found,
            sent,
            told,
        });
    }
    offsets
}
