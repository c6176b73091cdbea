//! The state of a classic group, including heartbeats, leaving, session expiration and persistence.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::Timestamp;
use ottla_protocol::consumer_protocol::{CONSUMER, Subscription};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_groups::{DescribedGroup, DescribedGroupMember};
use ottla_protocol::messages::{JoinGroupResponse, SyncGroupResponse};
use ottla_protocol::value::Text;

use crate::groups::member::{Member, WaitingRequest};
use crate::groups::record::{GroupValue, Phase, Record, group_key};
use crate::groups::response::Effects;
use crate::groups::setup::Limits;
use crate::groups::{Moment, Now};

/// The state of a classic group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The group has no members.
    Empty,
    /// Members are joining the next generation.
    Preparing,
    /// All members have joined, but the leader has not sent the assignments yet.
    Completing,
    /// Every member has its assignment.
    Stable,
}

impl State {
    /// Returns the state name that is reported to clients.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Preparing => "PreparingRebalance",
            Self::Completing => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

/// The deadline until which a rebalance waits for members to join.
#[derive(Clone, Copy, Debug)]
pub(super) enum JoinWait {
    /// The initial rebalance delay of a previously empty group. The delay is extended if another
    /// member joins in the meantime (`more`).
    Initial {
        at: Moment,
        remaining_ms: u64,
        more: bool,
    },
    /// The rebalance waits for the members of the previous generation to rejoin.
    Members { at: Moment },
}

impl JoinWait {
    pub(super) fn at(self) -> Moment {
        match self {
            Self::Initial { at, .. } | Self::Members { at } => at,
        }
    }
}

/// Identifies the group member that sent a request.
#[derive(Clone, Debug, Default)]
pub struct MemberIdentity {
    /// The member ID.
    pub member_id: Text,
    /// The group instance ID, for a static member.
    pub instance_id: Option<Text>,
    /// The generation or member epoch. Negative if the client is not a group member.
    pub generation: i32,
}

/// A group that uses the classic protocol.
#[derive(Debug)]
pub struct Group {
    pub(super) id: Text,
    pub(super) state: State,
    pub(super) generation: i32,
    pub(super) protocol_type: Option<Text>,
    pub(super) protocol: Option<Text>,
    pub(super) leader: Option<Text>,
    pub(super) members: BTreeMap<Text, Member>,
    /// The member IDs of static members, keyed by instance ID.
    pub(super) instances: BTreeMap<Text, Text>,
    /// Member IDs that were issued to clients that have not yet joined with them.
    pub(super) pending: BTreeSet<Text>,
    /// The expiration times of member sessions and pending member IDs.
    pub(super) expiries: BTreeSet<(Moment, Text)>,
    pub(super) join_wait: Option<JoinWait>,
    /// The deadline by which all members must have sent SyncGroup.
    pub(super) sync_by: Option<Moment>,
    pub(super) since: Timestamp,
    /// Whether the persisted group record still lists a member that has been removed.
    has_unstored_removal: bool,
    /// Whether the group must be persisted because a removed member was notified of its removal.
    /// Otherwise the next coordinator would accept that member again.
    must_store: bool,
}

impl Group {
    /// Creates an empty group.
    #[must_use]
    pub fn new(id: Text, now: Now) -> Self {
        Self {
            id,
            state: State::Empty,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            pending: BTreeSet::new(),
            expiries: BTreeSet::new(),
            join_wait: None,
            sync_by: None,
            since: now.wall,
            has_unstored_removal: false,
            must_store: false,
        }
    }

    /// Creates a classic consumer group from members that already have their assignments.
    #[must_use]
    pub(in crate::groups) fn of_consumers(
        id: Text,
        generation: i32,
        members: Vec<Member>,
        now: Now,
    ) -> Self {
        let mut group = Self::new(id, now);
        (group.generation, group.protocol_type) = (generation, Some(Text::from_static(CONSUMER)));
        group.state = if members.is_empty() {
            State::Empty
        } else {
            State::Stable
        };
        for member in members {
            group.insert_member(member);
        }
        group.leader = group.members.keys().next().cloned();
        group.protocol = group.select_protocol();
        group
    }

    fn insert_member(&mut self, member: Member) {
        self.expiries
            .extend(member.expires.map(|at| (at, member.id.clone())));
        self.instances.extend(
            member
                .instance_id
                .clone()
                .map(|instance| (instance, member.id.clone())),
        );
        self.members.insert(member.id.clone(), member);
    }

    /// Returns whether the group has neither members nor pending member IDs.
    pub(in crate::groups) fn is_vacant(&self) -> bool {
        self.members.is_empty() && self.pending.is_empty()
    }

    /// Resumes the group after a protocol migration. Keeps the current assignments if `with_shares`
    /// is set, and starts a rebalance otherwise.
    pub(in crate::groups) fn resume_after_migration(
        &mut self,
        now: Now,
        limits: &Limits,
        with_shares: bool,
        out: &mut Effects,
    ) {
        if !with_shares {
            self.rebalance(now, limits, out);
        }
        self.mark_changed(out);
    }

    /// Fails all waiting requests with `REBALANCE_IN_PROGRESS`, which makes their members rejoin.
    pub(in crate::groups) fn fail_waiting_requests(&mut self, out: &mut Effects) {
        for (id, member) in &mut self.members {
            fail_waiting_request(
                member.waiting.take(),
                id,
                ErrorCode::REBALANCE_IN_PROGRESS,
                out,
            );
        }
    }

    pub(in crate::groups) const fn generation(&self) -> i32 {
        self.generation
    }

    /// Returns the selected protocol.
    pub(in crate::groups) fn protocol(&self) -> Option<&Text> {
        self.protocol.as_ref()
    }

    pub(in crate::groups) fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// Restores a group from its persisted record. All session timeouts restart.
    #[must_use]
    pub fn stored(id: Text, value: GroupValue, now: Now) -> Self {
        let mut group = Self::new(id, now);
        group.generation = value.generation;
        group.protocol_type = Some(value.protocol_type).filter(|it| !it.is_empty());
        group.since = Timestamp(value.current_state_timestamp);
        if value.members.is_empty() {
            return group;
        }

        (group.protocol, group.leader) = (value.protocol, value.leader);
        for member in value.members {
            group.insert_member(Member::stored(member, group.protocol.as_ref(), now.moment));
        }

        let wait = now.moment.after(group.rebalance_timeout_ms());
        match Phase::from_number(value.phase) {
            Phase::Stable => group.state = State::Stable,
            Phase::Completing => {
                group.state = State::Completing;
                group
                    .members
                    .values_mut()
                    .for_each(|member| member.synced = false);
                group.sync_by = Some(wait);
            }
            Phase::Preparing => {
                group.state = State::Preparing;
                group.join_wait = Some(JoinWait::Members { at: wait });
            }
        }
        group
    }

    /// Returns the group's state.
    #[must_use]
    pub const fn state(&self) -> State {
        self.state
    }

    /// Returns the group's protocol type, or `None` if the group has never had members.
    #[must_use]
    pub fn protocol_type(&self) -> Option<&Text> {
        self.protocol_type.as_ref()
    }

    /// Returns the time at which the group entered its current state.
    #[must_use]
    pub const fn since(&self) -> Timestamp {
        self.since
    }

    /// Returns the earliest deadline that [`Group::expire`] has to handle.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        let first = self.expiries.first().map(|(at, _)| *at);
        [first, self.join_wait.map(JoinWait::at), self.sync_by]
            .into_iter()
            .flatten()
            .min()
    }

    /// Handles a heartbeat by renewing the member's session. Returns an error code if the member
    /// must rejoin.
    pub fn heartbeat(&mut self, now: Now, member: &MemberIdentity) -> ErrorCode {
        if let Err(code) = self.check_generation(member) {
            return code;
        }
        self.renew_session(&member.member_id, now);
        if self.state == State::Preparing {
            ErrorCode::REBALANCE_IN_PROGRESS
        } else {
            ErrorCode::NONE
        }
    }

    /// Removes a member. A static member may be identified by its instance ID alone.
    pub fn leave(
        &mut self,
        now: Now,
        limits: &Limits,
        member_id: &Text,
        instance_id: Option<&Text>,
        out: &mut Effects,
    ) -> ErrorCode {
        let id = if member_id.is_empty() {
            let found = instance_id.and_then(|instance| self.instances.get(instance));
            let Some(id) = found.cloned() else {
                self.must_store |= self.has_unstored_removal;
                return ErrorCode::UNKNOWN_MEMBER_ID;
            };
            id
        } else if self.remove_pending_id(member_id) {
            self.complete_if_all_joined(now, out);
            return ErrorCode::NONE;
        } else {
            if let Err(code) = self.check_member(member_id, instance_id) {
                return code;
            }
            member_id.clone()
        };

        self.remove(&id, out);
        self.rebalance(now, limits, out);
        self.complete_if_all_joined(now, out);
        ErrorCode::NONE
    }

    /// Persists the group after members have left, so that a new coordinator does not wait for them
    /// to rejoin. This is unnecessary during the initial rebalance, when the members do not belong
    /// to a generation yet.
    pub fn persist_after_leave(&self, codes: &[ErrorCode], out: &mut Effects) {
        let has_left = codes.iter().any(|code| !code.is_error());
        if has_left && matches!(self.join_wait, Some(JoinWait::Members { .. })) {
            self.mark_changed(out);
        }
    }

    /// Checks whether a client may commit offsets, and renews its session if it is a member.
    ///
    /// # Errors
    /// Returns the error code with which the commit is rejected.
    pub fn check_commit(&mut self, now: Now, member: &MemberIdentity) -> Result<(), ErrorCode> {
        // A client that uses manual partition assignment has no generation, even if it sends a
        // member ID.
        if member.generation < 0 && self.state == State::Empty {
            return Ok(());
        }
        self.check_generation(member)?;
        if self.state == State::Completing {
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        self.renew_session(&member.member_id, now);
        Ok(())
    }

    pub(super) fn rebalance_timeout_ms(&self) -> u64 {
        self.members
            .values()
            .map(|member| member.rebalance_timeout_ms)
            .max()
            .unwrap_or(0)
    }

    /// Records that a member was removed. `is_told` means that a waiting request of that member is
    /// being failed because of the removal.
    pub(super) fn record_removal(&mut self, is_told: bool) {
        self.has_unstored_removal = true;
        self.must_store |= is_told;
    }

    /// Returns whether the group must be persisted because it rejected a member that its persisted
    /// record may still list.
    pub(in crate::groups) const fn must_store(&self) -> bool {
        self.must_store
    }

    pub(super) fn check_member(
        &mut self,
        member_id: &Text,
        instance_id: Option<&Text>,
    ) -> Result<(), ErrorCode> {
        let checked = self.find_member(member_id, instance_id);
        self.must_store |= checked.is_err() && self.has_unstored_removal;
        checked
    }

    fn find_member(&self, member_id: &Text, instance_id: Option<&Text>) -> Result<(), ErrorCode> {
        if let Some(instance_id) = instance_id {
            match self.instances.get(instance_id) {
                None => return Err(ErrorCode::UNKNOWN_MEMBER_ID),
                Some(id) if id != member_id => return Err(ErrorCode::FENCED_INSTANCE_ID),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) {
            Ok(())
        } else {
            Err(ErrorCode::UNKNOWN_MEMBER_ID)
        }
    }

    pub(in crate::groups) fn check_generation(
        &mut self,
        member: &MemberIdentity,
    ) -> Result<(), ErrorCode> {
        self.check_member(&member.member_id, member.instance_id.as_ref())?;
        if member.generation == self.generation {
            Ok(())
        } else {
            Err(ErrorCode::ILLEGAL_GENERATION)
        }
    }

    /// Renews a member's session. Does nothing while the member has a waiting request, because its
    /// session is suspended then.
    pub(super) fn renew_session(&mut self, id: &Text, now: Now) {
        let Some(member) = self.members.get(id) else {
            return;
        };
        if member.waiting.is_none() {
            let at = now.moment.after(member.session_timeout_ms);
            self.expire_at(id, Some(at));
        }
    }

    pub(super) fn expire_at(&mut self, id: &Text, at: Option<Moment>) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        if let Some(before) = std::mem::replace(&mut member.expires, at) {
            self.expiries.remove(&(before, id.clone()));
        }
        self.expiries.extend(at.map(|at| (at, id.clone())));
    }

    pub(super) fn remove_pending_id(&mut self, id: &Text) -> bool {
        let was_pending = self.pending.remove(id);
        if was_pending {
            self.expiries.retain(|(_, expiring)| expiring != id);
        }
        was_pending
    }

    pub(super) fn remove(&mut self, id: &Text, out: &mut Effects) {
        self.expire_at(id, None);
        let Some(member) = self.members.remove(id) else {
            return;
        };
        self.record_removal(member.waiting.is_some());
        fail_waiting_request(member.waiting, id, ErrorCode::UNKNOWN_MEMBER_ID, out);
        if let Some(instance) = member.instance_id {
            self.instances.remove(&instance);
        }
        if self.leader.as_ref() == Some(id) {
            self.leader = self.members.keys().next().cloned();
        }
    }

    /// Returns the topics that the members subscribe to, or `None` if their metadata cannot be
    /// decoded as consumer subscriptions.
    #[must_use]
    pub fn subscribed(&self) -> Option<BTreeSet<Text>> {
        if self.members.is_empty() {
            return Some(BTreeSet::new());
        }
        if self.protocol_type.as_deref() != Some(CONSUMER) {
            return None;
        }

        let protocol = self.protocol.clone()?;
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            topics.extend(
                Subscription::decode(member.metadata(&protocol))
                    .ok()?
                    .topics,
            );
        }
        Some(topics)
    }

    /// Marks the group as changed, so that its record is written at the end of the current round.
    pub(super) fn mark_changed(&self, out: &mut Effects) {
        out.mark_changed(&self.id, || {
            self.members
                .values()
                .map(|member| member.bytes(self.protocol.as_ref()))
                .sum()
        });
    }

    /// Returns the record that persists the group, and clears the flags that track unpersisted
    /// removals.
    pub(in crate::groups) fn store(&mut self) -> Record {
        (self.has_unstored_removal, self.must_store) = (false, false);
        self.record()
    }

    pub(super) fn record(&self) -> Record {
        // Omit the members during the initial rebalance. They do not belong to a generation yet, so
        // a new coordinator must not wait for them.
        let is_begun = !matches!(self.join_wait, Some(JoinWait::Initial { .. }));
        let phase = match self.state {
            State::Preparing if is_begun => Phase::Preparing,
            State::Completing => Phase::Completing,
            State::Empty | State::Preparing | State::Stable => Phase::Stable,
        };
        let members = self.members.values().filter(|_| is_begun);
        let value = GroupValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone().filter(|_| is_begun),
            current_state_timestamp: self.since.0,
            members: members
                .map(|member| member.value(self.protocol.as_ref()))
                .collect(),
            phase: 0,
        };
        Record {
            key: group_key(&self.id),
            value: Some(value.encode(phase)),
        }
    }

    /// Describes the group for DescribeGroups.
    #[must_use]
    pub fn describe(&self) -> DescribedGroup {
        let protocol = self
            .protocol
            .clone()
            .filter(|_| self.state == State::Stable);
        let of = |member: &Member| DescribedGroupMember {
            member_id: member.id.clone(),
            group_instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            member_metadata: protocol
                .as_ref()
                .map(|protocol| member.metadata(protocol))
                .unwrap_or_default(),
            member_assignment: member.assignment.clone(),
        };
        DescribedGroup {
            group_id: self.id.clone(),
            group_state: Text::from_static(self.state.name()),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            members: self.members.values().map(of).collect(),
            protocol_data: protocol.clone().unwrap_or_default(),
            ..Default::default()
        }
    }
}

/// Fails a member's waiting request, if any, with `error_code`.
pub(super) fn fail_waiting_request(
    waiting: Option<WaitingRequest>,
    id: &Text,
    error_code: ErrorCode,
    out: &mut Effects,
) {
    match waiting {
        Some(WaitingRequest::Join(ticket)) => {
            out.respond(
                ticket,
                JoinGroupResponse {
                    error_code,
                    member_id: id.clone(),
                    ..Default::default()
                },
            );
        }
        Some(WaitingRequest::Sync(ticket)) => out.respond(ticket, sync_error(error_code)),
        None => {}
    }
}

pub(super) fn sync_error(error_code: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse {
        error_code,
        ..Default::default()
    }
}
