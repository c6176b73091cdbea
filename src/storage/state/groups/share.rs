//! The membership of a share group (KIP-932). The delivery state is in the partitions.
//!
//! Partition leaders do not enforce assignments, so members need no reconciliation: a member gets
//! its whole assignment whenever its epoch differs from the group's.
//!
//! A member whose connection has closed has probably crashed. It stays a member until its session
//! ends, but the connected members divide all partitions among themselves.

mod assignor;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;

use bytes::Bytes;
use ottla_base::ids::{Timestamp, TopicId};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ShareGroupHeartbeatResponse;
use ottla_protocol::messages::{share_group_describe as describe, share_group_heartbeat};
use ottla_protocol::primitive::DecodeError;
use ottla_protocol::value::Text;
use ottla_protocol::wire::{Wire, message};

use super::consumer::GroupError;
use super::record::{GroupKey, NEVER, Record, encode, versioned, wire_context};
use super::response::Effects;
use super::setup::{GROUP_BYTES_MAX, TopicInfo, Topics};
use crate::shard::{Moment, Now};

/// The key version of a share group's record. It is specific to Ottla, and Kafka's tools skip it.
pub(super) const SHARE_KEY: i16 = 10_001;
/// The group type and protocol type that are reported to clients.
pub const SHARE: &str = "share";

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// The number of members' connections that a heartbeat checks on average, in a group of any size.
const CHECKS_PER_HEARTBEAT: usize = 16;

/// A reference to a value that is dropped when a client's connection closes.
pub type ConnectionWatch = Weak<dyn Send + Sync>;

message! {
    /// The persisted state of a share group.
    part ShareGroupValue {
        /// The group epoch.
        epoch: i32 [0..],
        /// The members.
        members: Vec<ShareMember> [0..],
    }

    /// The persisted state of a share group member.
    part ShareMember {
        /// The member ID.
        member_id: Text [0..],
        /// The member's rack.
        rack_id: Option<Text> [0..] [null 0..],
        /// The client ID.
        client_id: Text [0..],
        /// The client's address.
        client_host: Text [0..],
        /// The names of the subscribed topics, in order. In a heartbeat, empty if unchanged.
        topics: Vec<Text> [0..],
    }
}

impl ShareMember {
    fn bytes(&self) -> usize {
        let names = [&self.member_id, &self.client_id, &self.client_host];
        let names = names.into_iter().chain(&self.rack_id).chain(&self.topics);
        names.map(|name| name.len() + 2).sum()
    }
}

/// A ShareGroupHeartbeat request.
#[derive(Clone, Debug)]
pub struct ShareHeartbeat {
    /// The member's identity and subscription.
    pub member: ShareMember,
    /// The member epoch: 0 to join, or -1 to leave.
    pub epoch: i32,
    /// Whether the request has a list of topics.
    pub has_topics: bool,
}

impl ShareHeartbeat {
    pub(super) const fn joins(&self) -> bool {
        self.epoch == JOIN_EPOCH
    }

    pub(super) fn check(&self, group: &Text) -> Result<(), GroupError> {
        let message = if self.member.member_id.trim().is_empty() {
            "MemberId can't be empty."
        } else if ottla_base::namespace::local(group).trim().is_empty() {
            "GroupId can't be empty."
        } else if self
            .member
            .rack_id
            .as_ref()
            .is_some_and(|it| it.trim().is_empty())
        {
            "RackId can't be empty."
        } else if self.joins() && self.member.topics.is_empty() {
            "SubscribedTopicNames must be set in first request."
        } else if self.epoch < LEAVE_EPOCH {
            "MemberEpoch is invalid."
        } else {
            return Ok(());
        };
        Err(group_error(ErrorCode::INVALID_REQUEST, message))
    }
}

pub(super) fn group_error(code: ErrorCode, message: impl Into<String>) -> GroupError {
    let message = message.into();
    GroupError { code, message }
}

#[derive(Debug)]
struct Member {
    stored: ShareMember,
    /// The epoch that the member was last given.
    epoch: i32,
    deadline: Moment,
    /// The connection of the latest heartbeat, if this coordinator received it.
    connection: Option<ConnectionWatch>,
}

impl Member {
    fn is_disconnected(&self) -> bool {
        self.connection
            .as_ref()
            .is_some_and(|it| it.strong_count() == 0)
    }
}

#[derive(Debug, Default)]
struct SubscribedTopic {
    members: BTreeSet<Text>,
    info: Option<TopicInfo>,
}

/// A share group.
#[derive(Debug)]
pub(super) struct Group {
    id: Text,
    epoch: i32,
    since: Timestamp,
    members: BTreeMap<Text, Member>,
    deadlines: BTreeSet<(Moment, Text)>,
    topics: BTreeMap<Text, SubscribedTopic>,
    /// The metadata version at which `topics` were looked up.
    topics_version: Option<u64>,
    /// Whether this epoch assigns every partition to every member.
    assigns_all: bool,
    /// The members that this epoch treats as crashed.
    disconnected: BTreeSet<Text>,
    heartbeats_since_check: usize,
    bytes: usize,
}

/// Encodes the key of a share group's record.
pub(super) fn key(group: &Text) -> Bytes {
    let group = group.clone();
    encode(SHARE_KEY, NEVER, &GroupKey { group })
}

impl Group {
    pub(super) fn new(id: Text, now: Now) -> Self {
        Self {
            id,
            epoch: 0,
            since: now.wall,
            members: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            topics: BTreeMap::new(),
            topics_version: None,
            assigns_all: false,
            disconnected: BTreeSet::new(),
            heartbeats_since_check: 0,
            bytes: 0,
        }
    }

    /// Decodes a group's record. The caller must then call [`Group::restart_sessions`].
    pub(super) fn load(key: &[u8], value: &[u8], now: Now) -> Result<(Text, Self), DecodeError> {
        let id = GroupKey::read(&mut versioned(key)?.1, wire_context(0, NEVER))?.group;
        let (version, mut reader) = versioned(value)?;
        let value = ShareGroupValue::read(&mut reader, wire_context(version, 0))?;

        let mut group = Self::new(id.clone(), now);
        group.epoch = value.epoch;
        for member in value.members {
            group.insert(member, now.moment);
        }
        Ok((id, group))
    }

    pub(super) fn restart_sessions(&mut self, deadline: Moment) {
        self.deadlines = self
            .members
            .keys()
            .map(|id| (deadline, id.clone()))
            .collect();
        self.members
            .values_mut()
            .for_each(|it| it.deadline = deadline);
    }

    pub(super) fn store(&self) -> Record {
        let value = ShareGroupValue {
            epoch: self.epoch,
            members: self.members.values().map(|it| it.stored.clone()).collect(),
        };
        Record {
            key: key(&self.id),
            value: Some(encode(0, 0, &value)),
        }
    }

    pub(super) fn size(&self) -> usize {
        self.members.len()
    }

    pub(super) const fn since(&self) -> Timestamp {
        self.since
    }

    pub(super) fn state_name(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else {
            "Stable"
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Removes the members whose sessions ended by `until`.
    pub(super) fn expire(&mut self, until: Moment, out: &mut Effects) {
        while let Some((_, id)) = self.deadlines.first().filter(|it| it.0 <= until).cloned() {
            self.remove(&id);
            self.bump_epoch(out);
        }
    }

    pub(super) fn bump_epoch(&mut self, out: &mut Effects) {
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        out.mark_changed(&self.id, || self.bytes);
    }

    /// Handles a valid heartbeat. Also returns the existing topics that the member subscribes to.
    pub(super) fn heartbeat(
        &mut self,
        now: Now,
        heartbeat: ShareHeartbeat,
        members_max: usize,
        topics: &dyn Topics,
        out: &mut Effects,
    ) -> Result<(ShareGroupHeartbeatResponse, Vec<TopicId>), GroupError> {
        self.check_member(&heartbeat, members_max)?;
        let (mut stored, id) = (heartbeat.member.clone(), heartbeat.member.member_id);
        let mut response = ShareGroupHeartbeatResponse {
            member_id: Some(id.clone()),
            member_epoch: LEAVE_EPOCH,
            ..Default::default()
        };
        if heartbeat.epoch == LEAVE_EPOCH {
            self.remove(&id);
            self.bump_epoch(out);
            return Ok((response, Vec::new()));
        }

        let config = topics.group_config(&self.id);
        let deadline = now.moment.after(config.session_ms);
        let known = self.members.get(&id).map(|member| &member.stored);
        if let Some(known) = known {
            stored.rack_id = stored.rack_id.or_else(|| known.rack_id.clone());
            if !heartbeat.has_topics {
                stored.topics.clone_from(&known.topics);
            }
        }
        let is_changed = known != Some(&stored);
        if is_changed {
            if self.bytes - known.map_or(0, ShareMember::bytes) + stored.bytes() > GROUP_BYTES_MAX {
                let why = "The subscriptions of the group's members would exceed 8 MiB.";
                return Err(group_error(ErrorCode::GROUP_MAX_SIZE_REACHED, why));
            }
            self.remove(&id);
            self.insert(stored, deadline);
        }
        self.set_connection(&id, None);
        if self.refresh(topics) || is_changed {
            self.bump_epoch(out);
        }

        let member = self
            .members
            .get_mut(&id)
            .expect("checked or inserted above");
        self.deadlines.remove(&(member.deadline, id.clone()));
        self.deadlines.insert((deadline, id.clone()));
        (member.deadline, member.epoch) = (deadline, self.epoch);

        let member = &self.members[&id].stored;
        response.member_epoch = self.epoch;
        response.heartbeat_interval_ms = config.heartbeat_ms;
        if heartbeat.epoch != self.epoch || heartbeat.has_topics {
            let assigned = self.assignment(member).map(|(_, topic_id, partitions)| {
                share_group_heartbeat::TopicPartitions {
                    topic_id,
                    partitions,
                }
            });
            let topic_partitions = assigned.collect();
            response.assignment = Some(share_group_heartbeat::Assignment { topic_partitions });
        }
        let existing = member
            .topics
            .iter()
            .filter_map(|name| self.topics[name].info);
        Ok((response, existing.map(|info| info.id).collect()))
    }

    pub(super) fn set_connection(&mut self, id: &Text, connection: Option<ConnectionWatch>) {
        if let Some(member) = self.members.get_mut(id) {
            member.connection = connection;
        }
    }

    fn check_member(
        &self,
        heartbeat: &ShareHeartbeat,
        members_max: usize,
    ) -> Result<(), GroupError> {
        let (id, group) = (&heartbeat.member.member_id, &self.id);
        let is_known = self.members.contains_key(id);
        if !is_known && !heartbeat.joins() {
            let why = format!("Member {id} is not a member of group {group}.");
            return Err(group_error(ErrorCode::UNKNOWN_MEMBER_ID, why));
        }
        if !is_known && self.members.len() >= members_max {
            let why = format!(
                "The share group has reached its maximum capacity of {members_max} members \
                 (queues.members)."
            );
            return Err(group_error(ErrorCode::GROUP_MAX_SIZE_REACHED, why));
        }
        if heartbeat.epoch > self.epoch {
            let why = format!(
                "The share group member has a greater member epoch ({}) than the one known by the \
                 group coordinator ({}). The member must abandon all its partitions and rejoin.",
                heartbeat.epoch, self.epoch
            );
            return Err(group_error(ErrorCode::FENCED_MEMBER_EPOCH, why));
        }
        Ok(())
    }

    /// Updates the inputs of the assignment that are not stored. Returns whether one has changed.
    /// Polling them is enough, because only a heartbeat's response can carry an assignment.
    fn refresh(&mut self, topics: &dyn Topics) -> bool {
        let assigns_all = topics.group_config(&self.id).assigns_all_partitions;
        self.heartbeats_since_check += 1;
        if assigns_all == self.assigns_all
            && self.heartbeats_since_check * CHECKS_PER_HEARTBEAT < self.members.len()
        {
            return self.refresh_topics(topics);
        }
        self.heartbeats_since_check = 0;
        let disconnected: BTreeSet<Text> = self
            .members
            .iter()
            .filter(|(_, member)| !assigns_all && member.is_disconnected())
            .map(|(id, _)| id.clone())
            .collect();
        let is_changed = assigns_all != self.assigns_all || disconnected != self.disconnected;
        (self.assigns_all, self.disconnected) = (assigns_all, disconnected);
        self.refresh_topics(topics) || is_changed
    }

    /// Looks up the subscribed topics if they may have changed. Returns whether one has.
    fn refresh_topics(&mut self, topics: &dyn Topics) -> bool {
        let version = topics.version();
        if self.topics_version.replace(version) == Some(version) {
            return false;
        }
        let mut is_changed = false;
        for (name, topic) in &mut self.topics {
            let info = topics.find(name);
            is_changed |= std::mem::replace(&mut topic.info, info) != info;
        }
        is_changed
    }

    fn assignment<'a>(
        &'a self,
        member: &'a ShareMember,
    ) -> impl Iterator<Item = (&'a Text, TopicId, Vec<i32>)> {
        member.topics.iter().filter_map(|name| {
            let SubscribedTopic { members, info } = &self.topics[name];
            let info = (*info)?;
            if self.assigns_all {
                return Some((name, info.id, (0..info.partitions).collect()));
            }

            // A disconnected member may still be fetching, so it keeps its usual partitions.
            let counts_all = self.disconnected.contains(&member.member_id);
            let peers = members
                .iter()
                .filter(|id| counts_all || !self.disconnected.contains(*id));
            let rank = peers.clone().position(|id| *id == member.member_id)?;
            let partitions = assignor::assign(info.partitions, peers.count(), rank);
            Some((name, info.id, partitions))
        })
    }

    fn insert(&mut self, stored: ShareMember, deadline: Moment) {
        let id = stored.member_id.clone();
        for name in &stored.topics {
            let topic = self.topics.entry(name.clone()).or_default();
            topic.members.insert(id.clone());
        }
        self.topics_version = None;
        self.bytes += stored.bytes();
        self.deadlines.insert((deadline, id.clone()));
        let epoch = self.epoch;
        self.members.insert(
            id,
            Member {
                stored,
                epoch,
                deadline,
                connection: None,
            },
        );
    }

    fn remove(&mut self, id: &Text) {
        let Some(member) = self.members.remove(id) else {
            return;
        };
        self.disconnected.remove(id);
        self.bytes -= member.stored.bytes();
        self.deadlines.remove(&(member.deadline, id.clone()));
        for name in &member.stored.topics {
            let topic = self.topics.entry(name.clone()).or_default();
            topic.members.remove(id);
            if topic.members.is_empty() {
                self.topics.remove(name);
            }
        }
    }

    pub(super) fn describe(
        &mut self,
        topics: &dyn Topics,
        out: &mut Effects,
    ) -> describe::DescribedGroup {
        if self.refresh(topics) {
            self.bump_epoch(out);
        }
        let describe_member = |Member { stored, epoch, .. }: &Member| {
            let assigned = self.assignment(stored).map(|(name, topic_id, partitions)| {
                let topic_name = name.clone();
                describe::TopicPartitions {
                    topic_id,
                    topic_name,
                    partitions,
                }
            });
            describe::Member {
                member_id: stored.member_id.clone(),
                rack_id: stored.rack_id.clone(),
                member_epoch: *epoch,
                client_id: stored.client_id.clone(),
                client_host: stored.client_host.clone(),
                subscribed_topic_names: stored.topics.clone(),
                assignment: describe::Assignment {
                    topic_partitions: assigned.collect(),
                },
            }
        };
        describe::DescribedGroup {
            group_id: self.id.clone(),
            group_state: Text::from_static(self.state_name()),
            group_epoch: self.epoch,
            assignment_epoch: self.epoch,
            assignor_name: Text::from_static(assignor::NAME),
            members: self.members.values().map(describe_member).collect(),
            ..Default::default()
        }
    }
}
