//! The group coordinator *shard*: the in-memory state of the groups that belong to one coordinator
//! partition, held by that partition's leader.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::consumer_protocol::CONSUMER;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::consumer_group_describe::DescribedGroup as DescribedConsumers;
use ottla_protocol::messages::describe_groups::DescribedGroup;
use ottla_protocol::messages::list_groups::ListedGroup;
use ottla_protocol::messages::sync_group::SyncGroupResponse;
use ottla_protocol::messages::{ConsumerGroupHeartbeatResponse, JoinGroupResponse};
use ottla_protocol::value::Text;

use super::classic::{self, JoinRequest, MemberIdentity, SyncRequest};
use super::consumer::heartbeat::PendingHeartbeat;
use super::consumer::{self, GroupError};
use super::group::Group;
use super::loading::GroupLoader;
use super::pending::PendingOffsets;
use super::record::{Record, group_key, offsets_of};
use super::response::{Effects, GroupResponse};
use super::scoped::Scoped;
use super::setup::{Limits, Setup, Topics};
use super::{Moment, Now, Ticket, share};
use crate::last_values::LastValues;
use crate::shard::Shard;

/// The state name that is reported for a group that does not exist.
const DEAD: &str = "Dead";

/// The groups of one coordinator partition.
pub struct GroupShard {
    pub(super) groups: BTreeMap<Text, Group>,
    /// The next deadline of each group.
    deadlines: BTreeSet<(Moment, Text)>,
    /// The classic groups that must be persisted because they rejected a member that their
    /// persisted record may still list.
    refusing: BTreeSet<Text>,
    pub(super) pending: PendingOffsets,
    pub(super) limits: Limits,
    pub(super) topics: Arc<dyn Topics + Send + Sync>,
}

impl fmt::Debug for GroupShard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupShard")
            .field("groups", &self.groups)
            .finish_non_exhaustive()
    }
}

impl Shard for GroupShard {
    type Answer = GroupResponse;
    type Setup = Setup;
    type Loading = GroupLoader;

    fn new(mut loaded: GroupLoader, setup: Setup) -> (Self, Vec<String>) {
        let pending = std::mem::take(&mut loaded.pending);
        let (groups, unreadable) = loaded.end(&setup);
        let deadlines = groups
            .iter()
            .filter_map(|(id, group)| Some((group.next_deadline()?, id.clone())))
            .collect();
        let Setup { limits, topics } = setup;
        (
            Self {
                groups,
                deadlines,
                refusing: BTreeSet::new(),
                pending,
                limits,
                topics,
            },
            unreadable,
        )
    }

    fn next_deadline(&self) -> Option<Moment> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    fn expire(&mut self, now: Now, heard_until: Moment, out: &mut Effects) {
        while let Some((_, id)) = self
            .deadlines
            .first()
            .cloned()
            .filter(|(at, _)| *at <= heard_until)
        {
            let limits = self.limits;
            let next = self.with_group(&id, |group, topics| {
                match group {
                    Group::Classic(group) => group.expire(now, heard_until, &limits, out),
                    Group::Consumer(group) => group.expire(now, heard_until, topics, out),
                    Group::Share(group) => group.expire(heard_until, out),
                    Group::Streams(group) => group.expire(now, heard_until, out),
                }
                group.next_deadline()
            });
            self.downgrade_if_due(now, &id, out);
            let next = next.expect("every deadline belongs to an existing group");
            assert!(
                next.is_none_or(|next| next > heard_until),
                "all due deadlines have been handled"
            );
        }
    }

    /// Writes one record for each changed classic or share group, regardless of how often the group
    /// changed in this round.
    fn end_turn(&mut self, out: &mut Effects) {
        let mut changed = out.take_changed();
        changed.append(&mut self.refusing);
        for id in changed {
            // Skip groups that were deleted or changed protocol, because their records have already
            // been added.
            match self.groups.get_mut(&id) {
                Some(Group::Classic(group)) => out.records.push(group.store()),
                Some(Group::Share(group)) => out.records.push(group.store()),
                Some(Group::Consumer(_) | Group::Streams(_)) | None => {}
            }
        }
        // Most rounds have at most one record, which is not worth a hash set.
        if out.records.len() > 1 {
            out.keep_last_records();
        }
    }
}

impl GroupShard {
    /// Returns whether the group exists.
    #[must_use]
    pub fn has(&self, id: &Text) -> bool {
        self.groups.contains_key(id)
    }

    /// Lists the groups whose ids start with `namespace`.
    #[must_use]
    pub fn list_in(&self, namespace: &str) -> Vec<ListedGroup> {
        let from = self.groups.range(Text::from(namespace)..);
        from.take_while(|it| it.0.starts_with(namespace))
            .map(|(id, group)| group.listed(id))
            .collect()
    }

    /// Counts the groups in a namespace other than the default one.
    #[must_use]
    pub fn count_in(&self, namespace: &str) -> usize {
        let from = self.groups.range(Text::from(namespace)..);
        from.take_while(|it| it.0.starts_with(namespace)).count()
    }

    /// Loads all committed groups in one call. Returns the shard and a description of each
    /// unreadable record.
    #[must_use]
    pub fn load(
        values: &LastValues,
        limits: Limits,
        now: Now,
        topics: Arc<dyn Topics + Send + Sync>,
    ) -> (Self, Vec<String>) {
        use crate::shard::Loading;
        let mut loading = GroupLoader::new(now);
        while loading.go_on(values, usize::MAX) {}
        Self::new(loading, Setup { limits, topics })
    }

    /// Runs `change` on a group and updates the group's deadline. Returns `None` if the group does
    /// not exist.
    pub(super) fn with_group<T>(
        &mut self,
        id: &Text,
        change: impl FnOnce(&mut Group, &dyn Topics) -> T,
    ) -> Option<T> {
        let group = self.groups.get_mut(id)?;
        let before = group.next_deadline();
        let changed = change(group, &Scoped::new(&self.topics, id));
        let after = group.next_deadline();

        if matches!(group, Group::Classic(group) if group.must_store()) {
            self.refusing.insert(id.clone());
        }
        if before != after {
            self.deadlines.extend(after.map(|at| (at, id.clone())));
            if let Some(before) = before {
                self.deadlines.remove(&(before, id.clone()));
            }
        }
        Some(changed)
    }

    /// Adds a group, replacing any existing group with the same ID.
    pub(super) fn put(&mut self, id: &Text, group: Group) {
        self.remove_group(id);
        self.deadlines
            .extend(group.next_deadline().map(|at| (at, id.clone())));
        self.groups.insert(id.clone(), group);
    }

    /// Downgrades a group to the classic protocol if its last consumer protocol member has left.
    fn downgrade_if_due(&mut self, now: Now, id: &Text, out: &mut Effects) {
        let is_due =
            |group: &Group| matches!(group, Group::Consumer(group) if group.is_all_classic());
        if !self.groups.get(id).is_some_and(is_due)
            || !self
                .topics
                .group_config(id)
                .migration_policy
                .allows_downgrade
        {
            return;
        }
        let Some(Group::Consumer(group)) = self.remove_group(id) else {
            return;
        };
        let group = group.into_classic(now, &self.limits, &Scoped::new(&self.topics, id), out);
        self.put(id, Group::Classic(group));
    }

    /// Handles JoinGroup.
    pub fn join(&mut self, now: Now, id: &Text, join: JoinRequest, out: &mut Effects) {
        let sessions = self.limits.session_ms_min..=self.limits.session_ms_max;
        let code = if ottla_base::namespace::local(id).is_empty() {
            Some(ErrorCode::INVALID_GROUP_ID)
        } else if !sessions.contains(&join.session_timeout_ms) {
            Some(ErrorCode::INVALID_SESSION_TIMEOUT)
        } else if !join.member_id.is_empty() && !self.groups.contains_key(id) {
            Some(ErrorCode::UNKNOWN_MEMBER_ID)
        } else {
            None
        };
        if let Some(code) = code {
            return out.respond(join.ticket, join.error_response(code));
        }

        let is_new = !self.groups.contains_key(id);
        if is_new {
            self.put(id, Group::Classic(classic::Group::new(id.clone(), now)));
        } else if let Err(code) = self.convert_empty_to_classic(now, id, &join, out) {
            return out.respond(join.ticket, join.error_response(code));
        }

        let limits = self.limits;
        self.with_group(id, |group, topics| match group {
            Group::Classic(group) => group.join(now, &limits, join, out),
            Group::Share(_) | Group::Streams(_) => out.respond(
                join.ticket,
                join.error_response(ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
            ),
            Group::Consumer(group) => {
                let policy = topics.group_config(id).migration_policy;
                let joined = match policy.allows_upgrade || policy.allows_downgrade {
                    true => group.join(now, &limits, &join, topics, out),
                    false => Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
                };
                // As in Kafka, a rejection by a consumer group carries no member ID.
                let rejected = |error_code| JoinGroupResponse {
                    error_code,
                    ..Default::default()
                };
                out.respond(join.ticket, joined.unwrap_or_else(rejected));
            }
        });

        self.downgrade_if_due(now, id, out);
        if is_new && matches!(self.groups.get(id), Some(Group::Classic(group)) if group.is_vacant())
        {
            self.remove_group(id);
        }
    }

    /// Converts an empty consumer protocol or streams group into a classic group, provided that the
    /// JoinGroup request is valid for it.
    fn convert_empty_to_classic(
        &mut self,
        now: Now,
        id: &Text,
        join: &JoinRequest,
        out: &mut Effects,
    ) -> Result<(), ErrorCode> {
        let Some(group @ (Group::Consumer(_) | Group::Streams(_))) =
            self.groups.get(id).filter(|group| group.is_empty())
        else {
            return Ok(());
        };
        if !join.member_id.is_empty() {
            return Err(ErrorCode::UNKNOWN_MEMBER_ID);
        }
        if join.protocol_type != CONSUMER || join.protocols.is_empty() {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }

        let since = group.since();
        let now = Now { wall: since, ..now };
        if matches!(group, Group::Streams(_)) {
            self.retire(id, out);
            self.put(id, Group::Classic(classic::Group::new(id.clone(), now)));
        } else if let Some(Group::Consumer(group)) = self.remove_group(id) {
            let group = group.into_classic(now, &self.limits, &Scoped::new(&self.topics, id), out);
            self.put(id, Group::Classic(group));
        }
        Ok(())
    }

    /// Handles SyncGroup.
    pub fn sync(&mut self, now: Now, id: &Text, sync: SyncRequest, out: &mut Effects) {
        let ticket = sync.ticket;
        let refused = |error_code| SyncGroupResponse {
            error_code,
            ..SyncGroupResponse::default()
        };
        let found = self.with_group(id, |group, topics| match group {
            Group::Classic(group) => group.sync(now, sync, out),
            Group::Share(_) | Group::Streams(_) => {
                out.respond(ticket, refused(ErrorCode::UNKNOWN_MEMBER_ID))
            }
            Group::Consumer(group) => out.respond(
                ticket,
                group.sync(now, &sync, topics).unwrap_or_else(refused),
            ),
        });
        if found.is_none() {
            out.respond(ticket, refused(ErrorCode::UNKNOWN_MEMBER_ID));
        }
    }

    /// Handles Heartbeat.
    pub fn heartbeat(
        &mut self,
        now: Now,
        id: &Text,
        ticket: Ticket,
        member: &MemberIdentity,
        out: &mut Effects,
    ) {
        let code = self.with_group(id, |group, _| match group {
            Group::Classic(group) => group.heartbeat(now, member),
            Group::Consumer(group) => group.classic_heartbeat(now, member),
            Group::Share(_) | Group::Streams(_) => ErrorCode::UNKNOWN_MEMBER_ID,
        });
        out.respond(ticket, code.unwrap_or(ErrorCode::UNKNOWN_MEMBER_ID));
    }

    /// Handles LeaveGroup for the given (member ID, instance ID) pairs.
    pub fn leave(
        &mut self,
        now: Now,
        id: &Text,
        ticket: Ticket,
        members: &[(Text, Option<Text>)],
        out: &mut Effects,
    ) {
        let limits = self.limits;
        let left = self.with_group(id, |group, topics| match group {
            Group::Classic(group) => {
                let mut leave = |(member, instance): &(Text, Option<Text>)| {
                    group.leave(now, &limits, member, instance.as_ref(), out)
                };
                let codes = members.iter().map(&mut leave).collect::<Vec<_>>();
                group.persist_after_leave(&codes, out);
                codes
            }
            Group::Consumer(group) => group.classic_leave(now, members, topics, out),
            Group::Share(_) | Group::Streams(_) => {
                vec![ErrorCode::UNKNOWN_MEMBER_ID; members.len()]
            }
        });
        self.downgrade_if_due(now, id, out);
        out.respond(ticket, GroupResponse::Left(left));
    }

    /// Handles ConsumerGroupHeartbeat.
    pub fn consumer_heartbeat(
        &mut self,
        now: Now,
        id: &Text,
        beat: PendingHeartbeat,
        out: &mut Effects,
    ) {
        let ticket = beat.ticket;
        let told = self.try_consumer_heartbeat(now, id, beat, out);
        self.downgrade_if_due(now, id, out);
        let refused = |refusal: GroupError| ConsumerGroupHeartbeatResponse {
            error_code: refusal.code,
            error_message: Some(refusal.message.into()),
            ..ConsumerGroupHeartbeatResponse::default()
        };
        out.respond(ticket, told.unwrap_or_else(refused));
    }

    fn try_consumer_heartbeat(
        &mut self,
        now: Now,
        id: &Text,
        beat: PendingHeartbeat,
        out: &mut Effects,
    ) -> Result<ConsumerGroupHeartbeatResponse, GroupError> {
        let mut heartbeat = beat.heartbeat;
        heartbeat.check(id, beat.must_have_id)?;
        let limits = self.limits.with_config(&self.topics.group_config(id));

        if heartbeat.leaves() {
            self.consumers(id)?;
            let left = self.with_group(id, |group, topics| match group {
                Group::Consumer(group) => group.leave(now, &heartbeat, topics, out),
                Group::Classic(_) | Group::Share(_) | Group::Streams(_) => Err(not_consumers(id)),
            });
            return left.unwrap_or_else(|| Err(no_group(id)));
        }

        if heartbeat.member_id.is_empty() {
            heartbeat.member_id = beat.new_id;
        }
        match self.consumers(id) {
            Ok(group) => group.check_heartbeat(&heartbeat, &limits)?,
            Err(refusal) if !heartbeat.joins() => {
                self.check_had_members(id)?;
                return Err(refusal);
            }
            Err(_) => self.create_or_migrate(now, id, &heartbeat, out)?,
        }

        let told = self.with_group(id, |group, topics| match group {
            Group::Consumer(group) => Ok(group.heartbeat(now, &limits, &heartbeat, topics, out)),
            Group::Classic(_) | Group::Share(_) | Group::Streams(_) => Err(not_consumers(id)),
        });
        told.unwrap_or_else(|| Err(no_group(id)))
    }

    fn consumers(&self, id: &Text) -> Result<&consumer::Group, GroupError> {
        match self.groups.get(id) {
            Some(Group::Consumer(group)) => Ok(group),
            Some(Group::Classic(_) | Group::Share(_) | Group::Streams(_)) => Err(not_consumers(id)),
            None => Err(no_group(id)),
        }
    }

    /// Creates a consumer protocol group or upgrades a classic group, provided that the joining
    /// member's heartbeat is valid.
    fn create_or_migrate(
        &mut self,
        now: Now,
        id: &Text,
        heartbeat: &consumer::Heartbeat,
        out: &mut Effects,
    ) -> Result<(), GroupError> {
        let limits = self.limits;
        let group = match self.groups.get_mut(id) {
            Some(Group::Classic(classic)) if classic.state() != classic::State::Empty => {
                if !self.topics.group_config(id).migration_policy.allows_upgrade {
                    return Err(GroupError {
                        code: ErrorCode::GROUP_ID_NOT_FOUND,
                        message: format!(
                            "Cannot upgrade classic group {id} to consumer group because online \
                             upgrade is disabled."
                        ),
                    });
                }
                let group = consumer::Group::from_classic(
                    id,
                    classic,
                    &limits,
                    now,
                    &Scoped::new(&self.topics, id),
                );
                let refused = |consumer::MigrationError(message)| GroupError {
                    code: ErrorCode::GROUP_ID_NOT_FOUND,
                    message,
                };
                let group = group.map_err(refused)?;
                group.check_heartbeat(heartbeat, &limits)?;
                classic.fail_waiting_requests(out);
                group.write_upgrade_records(now, out);
                group
            }
            Some(Group::Share(_)) => return Err(not_consumers(id)),
            Some(Group::Streams(group)) if group.size() > 0 => return Err(not_consumers(id)),
            _ => {
                let group = consumer::Group::new(id.clone(), now);
                group.check_heartbeat(heartbeat, &limits)?;
                self.retire(id, out);
                group
            }
        };
        self.put(id, Group::Consumer(group));
        Ok(())
    }

    /// Describes a classic group for DescribeGroups.
    #[must_use]
    pub fn describe(&self, id: &Text) -> Option<DescribedGroup> {
        match self.groups.get(id)? {
            Group::Classic(group) => Some(group.describe()),
            Group::Consumer(_) | Group::Share(_) | Group::Streams(_) => None,
        }
    }

    /// Describes a group for ConsumerGroupDescribe.
    #[must_use]
    pub fn describe_consumers(&self, id: &Text) -> DescribedConsumers {
        match self.consumers(id) {
            Ok(group) => group.describe(&Scoped::new(&self.topics, id)),
            Err(refusal) => DescribedConsumers {
                error_code: refusal.code,
                error_message: Some(refusal.message.into()),
                group_id: id.clone(),
                ..DescribedConsumers::default()
            },
        }
    }

    /// Formats the state of a consumer protocol group that must survive a coordinator failover, for
    /// tests.
    #[cfg(test)]
    pub(super) fn durable(&self, id: &Text) -> Option<String> {
        self.consumers(id).ok().map(consumer::Group::durable)
    }

    /// Returns the DescribeGroups result for a group that does not exist.
    #[must_use]
    pub fn dead(id: &Text) -> DescribedGroup {
        DescribedGroup {
            group_id: id.clone(),
            group_state: Text::from_static(DEAD),
            ..Default::default()
        }
    }

    /// Lists all groups.
    #[must_use]
    pub fn list(&self) -> Vec<ListedGroup> {
        self.list_in("")
    }

    /// Iterates over the state name and member count of each group.
    pub fn sizes(&self) -> impl Iterator<Item = (&'static str, usize)> {
        self.groups
            .values()
            .map(|group| (group.state_name(), group.size()))
    }

    /// Handles DeleteGroups for one group by deleting the group and its offsets. The group must be
    /// empty.
    pub fn delete(&mut self, id: &Text, values: &LastValues, ticket: Ticket, out: &mut Effects) {
        let code = match self.groups.get(id).map(Group::is_empty) {
            None => ErrorCode::GROUP_ID_NOT_FOUND,
            Some(true) => {
                let prefix = offsets_of(id);
                let keys = values
                    .with_prefix(&prefix)
                    .map(|(key, _)| Bytes::copy_from_slice(key));
                out.records
                    .extend(keys.map(|key| Record { key, value: None }));
                self.pending.supersede(&prefix, &mut out.records);
                self.delete_group_records(id, values, out);
                ErrorCode::NONE
            }
            Some(false) => ErrorCode::NON_EMPTY_GROUP,
        };
        out.respond(ticket, code);
    }

    /// Deletes an empty group but keeps its offsets.
    pub(super) fn delete_group_records(
        &mut self,
        id: &Text,
        values: &LastValues,
        out: &mut Effects,
    ) {
        self.retire(id, out);
        // A group that was loaded as empty, or that has another type by now, may have this record.
        let key = group_key(id);
        if values.get(&key).is_some() && out.records.last().is_none_or(|last| last.key != key) {
            out.records.push(Record { key, value: None });
        }
    }

    /// Removes an empty group and its records, but not its offsets.
    pub(super) fn retire(&mut self, id: &Text, out: &mut Effects) {
        let key = match self.remove_group(id) {
            Some(Group::Consumer(group)) => return group.delete_all_records(out),
            Some(Group::Streams(group)) => return group.delete_all_records(out),
            Some(Group::Share(_)) => share::key(id),
            Some(group) if !group.is_simple() => group_key(id),
            _ => return,
        };
        out.records.push(Record { key, value: None });
    }

    fn remove_group(&mut self, id: &Text) -> Option<Group> {
        let group = self.groups.remove(id)?;
        if let Some(at) = group.next_deadline() {
            self.deadlines.remove(&(at, id.clone()));
        }
        Some(group)
    }
}

fn no_group(id: &Text) -> GroupError {
    GroupError {
        code: ErrorCode::GROUP_ID_NOT_FOUND,
        message: format!("Group {id} not found."),
    }
}

fn not_consumers(id: &Text) -> GroupError {
    GroupError {
        code: ErrorCode::GROUP_ID_NOT_FOUND,
        message: format!("Group {id} is not a consumer group."),
    }
}
