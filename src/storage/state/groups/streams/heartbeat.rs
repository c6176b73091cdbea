//! StreamsGroupHeartbeat handling, through which stream threads join, get their tasks and leave.

use std::collections::BTreeMap;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::streams_group_heartbeat::{
    Endpoint, KeyValue, Status, TaskOffset, TopicInfo,
};
use ottla_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use ottla_protocol::value::Text;

use super::group::Group;
use super::layout::{Layout, TASKS_MAX, check_resolvable};
use super::member::{Member, STATIC_LEAVE_EPOCH, size_bytes};
use super::reconcile::OwnedTasks;
use super::record::{MemberMetadata, TOPOLOGY, record};
use super::task::{Role, Task};
use super::topology::Topology;
use crate::group_config::StreamsConfig;
use crate::groups::consumer::GroupError;
use crate::groups::response::Effects;
use crate::groups::setup::{GROUP_BYTES_MAX, Limits};
use crate::groups::share::group_error;
use crate::groups::{Now, Topics};

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// The first version whose clients report task offsets and know `MISSING_CLIENT_TAGS`.
const REPORTS_FROM: i16 = 1;
/// The limit for the ids in a request, which every record of the member repeats.
const ID_BYTES_MAX: usize = 255;
const METADATA_BYTES_MAX: usize = 16 << 10;
/// The base heartbeat interval for a member that has not reached its target assignment. One
/// millisecond is added per group member.
const BUSY_HEARTBEAT_MS: i32 = 500;

/// A StreamsGroupHeartbeat request that is valid regardless of the group's state.
#[derive(Clone, Debug)]
pub struct Heartbeat {
    request: StreamsGroupHeartbeatRequest,
    version: i16,
    /// The topology and the metadata of a joining member.
    join: Option<(Topology, MemberMetadata)>,
}

/// The coordinator's decision on a heartbeat.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HeartbeatOutcome {
    /// The response.
    pub response: StreamsGroupHeartbeatResponse,
    /// The internal topics that the caller should create with the member's permissions.
    pub missing_topics: Vec<TopicInfo>,
}

impl Heartbeat {
    /// Validates a request from the client with this id and host.
    ///
    /// # Errors
    /// Returns the error with which the request is rejected.
    pub fn new(
        mut request: StreamsGroupHeartbeatRequest,
        version: i16,
        (client_id, client_host): (Text, Text),
    ) -> Result<Self, GroupError> {
        let invalid = |why| group_error(ErrorCode::INVALID_REQUEST, why);
        check_request(&request).map_err(invalid)?;
        request.member_id = request.member_id.detached();
        let Some(topology) = request.topology.take() else {
            return Ok(Self {
                request,
                version,
                join: None,
            });
        };

        let topology = Topology::new(topology)?;
        check_resolvable(&topology)?;
        let detached = |text: &Option<Text>| text.as_ref().map(Text::detached);
        let tags = request.client_tags.iter().flatten();
        let tags: BTreeMap<_, _> = tags.map(|tag| (&tag.key, &tag.value)).collect();
        let tag = |(key, value): (&Text, &Text)| KeyValue {
            key: key.detached(),
            value: value.detached(),
        };
        let endpoint = |it: &Endpoint| Endpoint {
            host: it.host.detached(),
            port: it.port,
        };
        let metadata = MemberMetadata {
            instance_id: detached(&request.instance_id),
            rack_id: detached(&request.rack_id),
            client_id,
            client_host,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            topology_epoch: topology.definition.epoch,
            topology_checksum: topology.checksum,
            topology_full_checksum: topology.full_checksum,
            process_id: detached(&request.process_id).unwrap_or_default(),
            endpoint: request.user_endpoint.as_ref().map(endpoint),
            tags: tags.into_iter().map(tag).collect(),
            reports_offsets: version >= REPORTS_FROM,
        };
        if size_bytes(&metadata) > METADATA_BYTES_MAX {
            return Err(invalid(format!(
                "A member's tags and endpoint can be at most {METADATA_BYTES_MAX} bytes long."
            )));
        }
        let join = Some((topology, metadata));
        Ok(Self {
            request,
            version,
            join,
        })
    }

    /// Returns whether the member is joining.
    #[must_use]
    pub const fn joins(&self) -> bool {
        self.join.is_some()
    }

    /// Iterates over the topics in the topology of a joining member.
    pub fn topics(&self) -> impl Iterator<Item = &Text> {
        self.join.iter().flat_map(|(topology, _)| topology.topics())
    }
}

fn check_request(request: &StreamsGroupHeartbeatRequest) -> Result<(), String> {
    let ids = [
        ("MemberId", Some(&request.member_id)),
        ("GroupId", Some(&request.group_id)),
        ("InstanceId", request.instance_id.as_ref()),
        ("RackId", request.rack_id.as_ref()),
        (
            "ProcessId",
            request.process_id.as_ref().filter(|id| !id.is_empty()),
        ),
    ];
    for (field, id) in ids {
        match id.map(|it| {
            if field == "GroupId" {
                ottla_base::namespace::local(it)
            } else {
                it
            }
        }) {
            Some(id) if id.trim().is_empty() => return Err(format!("{field} can't be empty.")),
            Some(id) if id.len() > ID_BYTES_MAX => {
                return Err(format!("{field} can be at most {ID_BYTES_MAX} bytes long."));
            }
            _ => {}
        }
    }

    let lists = [
        &request.active_tasks,
        &request.standby_tasks,
        &request.warmup_tasks,
    ];
    let (epoch, joins) = (request.member_epoch, request.member_epoch == JOIN_EPOCH);
    let why = if epoch < STATIC_LEAVE_EPOCH {
        "MemberEpoch must be at least -2."
    } else if epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none() {
        "InstanceId can't be null."
    } else if joins && request.rebalance_timeout_ms < 0 {
        "RebalanceTimeoutMs must be provided in first request."
    } else if joins
        && !lists
            .iter()
            .all(|it| it.as_ref().is_some_and(Vec::is_empty))
    {
        "ActiveTasks, StandbyTasks and WarmupTasks must be empty when joining."
    } else if joins != request.topology.is_some() {
        "Topology must be provided when joining, and only then."
    } else if lists.iter().any(|it| it.is_some() != lists[0].is_some()) {
        "ActiveTasks, StandbyTasks and WarmupTasks must be provided together."
    } else {
        return Ok(());
    };
    Err(why.to_owned())
}

impl Group {
    /// Handles a heartbeat. A rejected one leaves the group unchanged, except that a member is
    /// removed if it must rejoin with its topology.
    pub(in crate::groups) fn heartbeat(
        &mut self,
        now: Now,
        limits: &Limits,
        Heartbeat {
            request,
            version,
            join,
        }: Heartbeat,
        topics: &dyn Topics,
        out: &mut Effects,
    ) -> Result<HeartbeatOutcome, GroupError> {
        let (id, config) = (&request.member_id, topics.group_config(&self.id));
        let (config, joins) = (&config.streams, join.is_some());
        if request.member_epoch < JOIN_EPOCH {
            return self.leave(now, &request, out);
        }

        self.refresh_layout(topics);
        let owned = self.owned_tasks(&request);
        let has_new_member = match join {
            Some((topology, metadata)) => {
                self.check_join(id, &metadata, limits)?;
                let is_adopted = self.adopts(id, &topology, topics);
                self.join(
                    now,
                    id,
                    is_adopted.then_some(topology),
                    metadata,
                    config,
                    out,
                )
            }
            None => {
                self.check_epoch(&request, owned.as_ref())?;
                self.require_rejoin_if_topology_is_needed(now, id, out)?;
                false
            }
        };
        self.refresh_layout(topics);
        self.record_offsets(&request);
        self.request_shutdown(&request, out);

        let is_current = self.epoch == self.target_epoch;
        if has_new_member || (is_current && self.is_target_outdated(now, id, config)) {
            self.bump_epoch(now, out);
        }
        self.compute_target_if_due(now, config, out);
        let has_changed = self.reconcile(now, id, owned.as_ref());
        if has_changed || joins {
            self.store_member(id, out);
        }
        self.update_member(id, |it| {
            it.session_ends = now.moment.after(config.session_ms)
        });

        // A member that lists other tasks has missed a response, or is still working on one.
        let member = &self.members[id];
        let differs = owned.is_some_and(|owned| !owned.into_iter().eq(member.tasks()));
        let mut response = StreamsGroupHeartbeatResponse {
            member_id: id.clone(),
            member_epoch: member.epoch,
            heartbeat_interval_ms: self.heartbeat_ms(member, config),
            task_offset_interval_ms: config.task_offset_interval_ms,
            acceptable_recovery_lag: config.acceptable_lag,
            status: Some(self.statuses(member, version, config)),
            ..Default::default()
        };
        if joins || has_changed || differs {
            [
                response.active_tasks,
                response.standby_tasks,
                response.warmup_tasks,
            ] = self.topology.task_ids(member.tasks()).map(Some);
        }
        if self.is_stale(member) {
            return Ok(HeartbeatOutcome {
                response,
                ..Default::default()
            });
        }
        let endpoints = self.endpoints();
        response.endpoint_information_epoch = endpoints.epoch;
        if request.endpoint_information_epoch != endpoints.epoch {
            response.partitions_by_user_endpoint = Some(endpoints.partitions.clone());
        }
        // A member's permissions create only the topics that it has asked for, configs included.
        let missing = self
            .layout
            .missing
            .iter()
            .filter(|_| self.has_definition(&self.members[id]));
        let missing_topics = missing.cloned().collect();
        Ok(HeartbeatOutcome {
            response,
            missing_topics,
        })
    }

    /// Omits tasks that the topology does not have, which no member can have been assigned.
    fn owned_tasks(&self, request: &StreamsGroupHeartbeatRequest) -> Option<OwnedTasks> {
        let lists = [
            &request.active_tasks,
            &request.standby_tasks,
            &request.warmup_tasks,
        ];
        let mut owned = OwnedTasks::new();
        for (role, list) in Role::ALL.into_iter().zip(lists) {
            for ids in list.as_ref()? {
                let Some(subtopology) = self.topology.index_of(&ids.subtopology_id) else {
                    continue;
                };
                let tasks = ids.partitions.iter().map(|it| Task {
                    subtopology,
                    partition: *it,
                });
                let is_known =
                    |task: &Task| self.layout.contains(*task) || self.holders.contains_key(task);
                owned.extend(tasks.filter(is_known).map(|task| (task, role)));
            }
        }
        Some(owned)
    }

    fn find_member(&self, request: &StreamsGroupHeartbeatRequest) -> Result<&Member, GroupError> {
        let id = &request.member_id;
        if let Some(instance) = &request.instance_id
            && let Some(owner) = self.instances.get(instance).filter(|owner| *owner != id)
        {
            let why = format!("Instance id {instance} belongs to member {owner} now.");
            return Err(group_error(ErrorCode::FENCED_INSTANCE_ID, why));
        }
        self.members.get(id).ok_or_else(|| {
            let why = format!("Member {id} is not a member of group {}.", self.id);
            group_error(ErrorCode::UNKNOWN_MEMBER_ID, why)
        })
    }

    /// Accepts the member's epoch, and its previous one if it may have missed a response.
    fn check_epoch(
        &self,
        request: &StreamsGroupHeartbeatRequest,
        owned: Option<&OwnedTasks>,
    ) -> Result<(), GroupError> {
        let (member, sent) = (self.find_member(request)?, request.member_epoch);
        let is_held = |(task, role): &(Task, Role)| match role {
            Role::Active => member.active_since(*task).is_some(),
            _ => member.assigned.contains_key(task) || member.revoking.contains_key(task),
        };
        let has_missed_response = sent == member.previous_epoch
            && member.epoch != STATIC_LEAVE_EPOCH
            && owned.is_some_and(|owned| owned.iter().all(is_held));
        if sent == member.epoch || has_missed_response {
            return Ok(());
        }
        let relation = if sent > member.epoch {
            "greater"
        } else {
            "smaller"
        };
        let why = format!(
            "The streams group member has a {relation} member epoch ({sent}) than the one known by \
             the group coordinator ({}). The member must abandon all its partitions and rejoin.",
            member.epoch
        );
        Err(group_error(ErrorCode::FENCED_MEMBER_EPOCH, why))
    }

    /// Returns whether a running member other than `except` has the group's topology.
    fn is_topology_in_use(&self, except: &Text) -> bool {
        let mut others = self.members.iter().filter(|(id, _)| *id != except);
        others.any(|(_, it)| !self.is_stale(it) && it.epoch != STATIC_LEAVE_EPOCH)
    }

    /// Returns whether a running member has the group's topology and its topics' configs.
    fn has_definition(&self, member: &Member) -> bool {
        member.metadata.topology_full_checksum == self.topology.full_checksum
            && member.epoch != STATIC_LEAVE_EPOCH
    }

    fn is_stuck(&self) -> bool {
        self.layout.problem.is_some() && self.holders.is_empty()
    }

    /// Returns whether the group takes a joining member's topology. One that cannot run gives way
    /// to one that can.
    fn adopts(&self, id: &Text, topology: &Topology, topics: &dyn Topics) -> bool {
        topology.checksum == self.topology.checksum
            || !self.is_topology_in_use(id)
            || (self.is_stuck() && Layout::resolve(topology, topics).problem.is_none())
    }

    /// Only a join carries a topology, so a waiting member must rejoin to install its own.
    fn require_rejoin_if_topology_is_needed(
        &mut self,
        now: Now,
        id: &Text,
        out: &mut Effects,
    ) -> Result<(), GroupError> {
        let is_needed = match self.is_stale(&self.members[id]) {
            true => {
                !self.is_topology_in_use(id)
                    || (self.is_stuck()
                        && self.members[id].has_challenged != Some(self.topology.checksum))
            }
            false => {
                !self.layout.missing.is_empty()
                    && self.members[id].held().next().is_none()
                    && !self.members.values().any(|it| self.has_definition(it))
            }
        };
        if !is_needed {
            return Ok(());
        }
        self.remove_members(now, std::slice::from_ref(id), out);
        let why = "The group needs this member's topology. The member must rejoin.";
        Err(group_error(ErrorCode::UNKNOWN_MEMBER_ID, why))
    }

    /// Returns the member whose state a joining member takes over: itself, or the static member
    /// with its instance id.
    fn predecessor<'a>(&'a self, id: &'a Text, metadata: &MemberMetadata) -> Option<&'a Text> {
        let by_instance = metadata
            .instance_id
            .as_ref()
            .and_then(|it| self.instances.get(it));
        by_instance.or_else(|| self.members.contains_key(id).then_some(id))
    }

    fn check_join(
        &self,
        id: &Text,
        metadata: &MemberMetadata,
        limits: &Limits,
    ) -> Result<(), GroupError> {
        let predecessor = self.predecessor(id, metadata);
        if let Some(other) = predecessor.filter(|other| *other != id)
            && (self.members[other].epoch != STATIC_LEAVE_EPOCH || self.members.contains_key(id))
        {
            let why = format!(
                "Member {other} still has instance id {}. Stop it, or wait for its session to end.",
                metadata.instance_id.as_deref().unwrap_or_default()
            );
            return Err(group_error(ErrorCode::UNRELEASED_INSTANCE_ID, why));
        }

        let freed = predecessor.map_or(0, |it| size_bytes(&self.members[it].metadata));
        if (predecessor.is_none() && self.members.len() >= limits.members_max)
            || self.member_bytes - freed + size_bytes(metadata) > GROUP_BYTES_MAX
        {
            let why = format!(
                "The streams group has reached its maximum capacity of {} members or \
                 {GROUP_BYTES_MAX} bytes.",
                limits.members_max
            );
            return Err(group_error(ErrorCode::GROUP_MAX_SIZE_REACHED, why));
        }
        Ok(())
    }

    /// Adds a member. Returns whether the group needs a new target assignment.
    fn join(
        &mut self,
        now: Now,
        id: &Text,
        adopted: Option<Topology>,
        metadata: MemberMetadata,
        config: &StreamsConfig,
        out: &mut Effects,
    ) -> bool {
        if self.members.is_empty() {
            self.no_target_before = now.moment.after(config.initial_delay_ms);
        }
        let predecessor = self.predecessor(id, &metadata).cloned();
        let previous = predecessor
            .as_ref()
            .and_then(|it| self.take_member(it, out));
        if let Some(topology) = adopted {
            self.set_topology(topology, out);
        }

        // The assignor depends on these fields. If they are equal, the member keeps its tasks.
        let placed_by = |it: &MemberMetadata| {
            (
                it.topology_checksum,
                it.process_id.clone(),
                it.tags.clone(),
                it.reports_offsets,
            )
        };
        let previous = previous.filter(|it| placed_by(&it.metadata) == placed_by(&metadata));
        let (is_new, mut member) = (previous.is_none(), previous.unwrap_or_default());
        (member.metadata, member.is_complete) = (metadata, false);
        member.has_challenged = self.is_stuck().then_some(self.topology.checksum);
        if let Some(other) = predecessor.filter(|other| other != id) {
            // Its tasks are granted again, so that an old epoch cannot commit offsets for them.
            member.assigned.clear();
            if let Some(target) = self.targets.remove(&other) {
                self.targets.insert(id.clone(), target);
                self.store_target(out);
            }
        }
        member.epoch = member.epoch.max(JOIN_EPOCH);
        self.put_member(id, member);
        is_new
    }

    fn set_topology(&mut self, topology: Topology, out: &mut Effects) {
        if topology.checksum != self.topology.checksum {
            // Tasks of the old topology mean nothing in the new one.
            let all = self.members.iter();
            let departed = all
                .filter(|(_, it)| !self.is_stale(it) && it.epoch == STATIC_LEAVE_EPOCH)
                .map(|(id, _)| id.clone());
            for id in departed.collect::<Vec<_>>() {
                self.take_member(&id, out);
            }
            self.targets.clear();
            self.store_target(out);
        }
        if topology != self.topology {
            let value = Some(&topology.definition);
            (out.records).push(record(&self.id, TOPOLOGY, &Text::default(), value));
            (self.topology, self.layout_version) = (topology, None);
        }
    }

    fn leave(
        &mut self,
        now: Now,
        request: &StreamsGroupHeartbeatRequest,
        out: &mut Effects,
    ) -> Result<HeartbeatOutcome, GroupError> {
        let id = &request.member_id;
        let assigned = self.find_member(request)?.assigned.clone();
        self.request_shutdown(request, out);
        if request.member_epoch == LEAVE_EPOCH {
            self.remove_members(now, std::slice::from_ref(id), out);
        } else {
            self.set_tasks(id, assigned, BTreeMap::new());
            self.update_member(id, |it| {
                (it.epoch, it.revoke_by) = (STATIC_LEAVE_EPOCH, None)
            });
            self.store_member(id, out);
        }
        // Static members may never all leave, and the request must not stop their successors.
        let has_left = |it: &Member| it.epoch == STATIC_LEAVE_EPOCH;
        if self.shutdown_requester.is_some() && self.members.values().all(has_left) {
            self.shutdown_requester = None;
            self.store_epoch(out);
        }
        let response = StreamsGroupHeartbeatResponse {
            member_id: id.clone(),
            member_epoch: request.member_epoch,
            ..Default::default()
        };
        Ok(HeartbeatOutcome {
            response,
            ..Default::default()
        })
    }

    fn request_shutdown(&mut self, request: &StreamsGroupHeartbeatRequest, out: &mut Effects) {
        if request.shutdown_application && self.shutdown_requester.is_none() {
            self.shutdown_requester = Some(request.member_id.clone());
            self.store_epoch(out);
        }
    }

    fn record_offsets(&mut self, request: &StreamsGroupHeartbeatRequest) {
        let convert = |offsets: &Vec<TaskOffset>| {
            let entry = |it: &TaskOffset| {
                let subtopology = self.topology.index_of(&it.subtopology_id)?;
                let task = Task {
                    subtopology,
                    partition: it.partition,
                };
                // While topics are missing, the tasks are not known. The offsets are sent only once.
                (self.layout.contains(task) || self.layout.problem.is_some())
                    .then_some((task, it.offset))
            };
            offsets
                .iter()
                .filter_map(entry)
                .take(TASKS_MAX as usize)
                .collect()
        };
        let offsets = request.task_offsets.as_ref().map(convert);
        let end_offsets = request.task_end_offsets.as_ref().map(convert);
        let member = self.members.get_mut(&request.member_id);
        let member = member.expect("the member exists");
        if let Some(offsets) = offsets {
            member.offsets = offsets;
        }
        if let Some(end_offsets) = end_offsets {
            member.end_offsets = end_offsets;
        }
    }

    /// Shortens the interval while the member waits for tasks or revokes them. Clients measure
    /// their patience with missing topics in heartbeat intervals, so those keep the full one.
    fn heartbeat_ms(&self, member: &Member, config: &StreamsConfig) -> i32 {
        if self.is_reconciled(member) || self.layout.problem.is_some() {
            return config.heartbeat_ms;
        }
        let members = i32::try_from(self.members.len()).unwrap_or(i32::MAX);
        (config.heartbeat_ms).min(BUSY_HEARTBEAT_MS.saturating_add(members))
    }

    fn statuses(&self, member: &Member, version: i16, config: &StreamsConfig) -> Vec<Status> {
        let mut statuses = Vec::new();
        if self.is_stale(member) {
            let detail = "This member's topology differs from the group's. It gets tasks once all \
                          members with the other topology have stopped.";
            statuses.push(Status::new(Status::STALE_TOPOLOGY, detail));
        } else if let Some(problem) = &self.layout.problem {
            statuses.push(problem.clone());
        } else if self.epoch > self.target_epoch && member.assigned.is_empty() {
            let detail = "The group waits for more members before it assigns tasks.";
            statuses.push(Status::new(Status::ASSIGNMENT_DELAYED, detail));
        }
        if let Some(requester) = &self.shutdown_requester {
            let detail =
                format!("Member {requester} has failed and asked the application to shut down.");
            statuses.push(Status::new(Status::SHUTDOWN_APPLICATION, detail));
        }
        let is_missing = |key: &&String| member.metadata.tags.iter().all(|it| it.key != ***key);
        if let Some(key) = config
            .tags
            .iter()
            .find(is_missing)
            .filter(|_| version >= REPORTS_FROM)
        {
            let detail =
                format!("Standby tasks are spread over the tag {key}. Set client.tag.{key}.");
            statuses.push(Status::new(Status::MISSING_CLIENT_TAGS, detail));
        }
        statuses
    }
}
