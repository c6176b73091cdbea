//! JoinGroup handling for new and rejoining members of a classic group.

use bytes::Bytes;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::JoinGroupResponse;
use ottla_protocol::messages::join_group::JoinGroupResponseMember;
use ottla_protocol::value::Text;

use super::group::{Group, JoinWait, State, fail_waiting_request};
use crate::groups::member::{Member, WaitingRequest};
use crate::groups::response::Effects;
use crate::groups::setup::{GROUP_BYTES_MAX, Limits};
use crate::groups::{Now, Ticket};

/// The maximum time that a new member may wait for its first rebalance to complete.
const NEW_MEMBER_JOIN_MS: u64 = 5 * 60_000;

/// A JoinGroup request.
#[derive(Clone, Debug)]
pub struct JoinRequest {
    /// Identifies the request so that the response can be routed back.
    pub ticket: Ticket,
    /// The member ID. Empty on the first join.
    pub member_id: Text,
    /// The group instance ID, for a static member.
    pub instance_id: Option<Text>,
    /// The client ID.
    pub client_id: Text,
    /// The client's address.
    pub client_host: Text,
    /// The member's session timeout.
    pub session_timeout_ms: i32,
    /// How long a rebalance waits for the member to rejoin. If negative, the session timeout is
    /// used.
    pub rebalance_timeout_ms: i32,
    /// The protocol type, such as `consumer`.
    pub protocol_type: Text,
    /// The member's supported protocols in order of preference, each with its metadata.
    pub protocols: Vec<(Text, Bytes)>,
    /// A freshly generated member ID to assign if the member has none and the group is a classic
    /// group.
    pub new_id: Text,
    /// A freshly generated member ID to assign if the member has none and the group uses the
    /// consumer protocol.
    pub new_consumer_id: Text,
    /// Whether a member without an ID receives `MEMBER_ID_REQUIRED` and must rejoin with the
    /// assigned ID (version 4 and later).
    pub must_know_id: bool,
    /// Whether the client supports `skip_assignment`, which makes the leader keep the current
    /// assignments (KIP-814, version 9 and later).
    pub can_skip_assignment: bool,
}

impl JoinRequest {
    pub(in crate::groups) fn error_response(&self, error_code: ErrorCode) -> JoinGroupResponse {
        JoinGroupResponse {
            error_code,
            member_id: self.member_id.clone(),
            ..Default::default()
        }
    }
}

impl Group {
    /// Handles JoinGroup for a new or rejoining member.
    pub fn join(&mut self, now: Now, limits: &Limits, join: JoinRequest, out: &mut Effects) {
        if !self.has_capacity(&join.member_id, limits) || self.bytes_with(&join) > GROUP_BYTES_MAX {
            let refused = JoinGroupResponse {
                member_id: Text::default(),
                ..join.error_response(ErrorCode::GROUP_MAX_SIZE_REACHED)
            };
            return out.respond(join.ticket, refused);
        }
        if !self.shares_protocol(&join) {
            return out.respond(
                join.ticket,
                join.error_response(ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
            );
        }

        if join.member_id.is_empty() {
            self.join_new(now, limits, join, out);
        } else {
            self.join_known(now, limits, join, out);
        }
        self.complete_if_all_joined(now, out);
    }

    fn has_capacity(&self, member_id: &Text, limits: &Limits) -> bool {
        // Pending member IDs count toward the limit, because their clients may still join.
        if member_id.is_empty() && self.pending.len() + self.members.len() >= limits.members_max {
            return false;
        }
        match self.state {
            State::Empty => true,
            State::Preparing => {
                self.members.get(member_id).is_some_and(Member::is_joining)
                    || self.joining() < limits.members_max
            }
            State::Completing | State::Stable => {
                self.members.contains_key(member_id) || self.members.len() < limits.members_max
            }
        }
    }

    /// Returns the total size of the members' metadata if `join` were accepted.
    fn bytes_with(&self, join: &JoinRequest) -> usize {
        let of = |protocols: &[(Text, Bytes)]| {
            protocols
                .iter()
                .map(|(name, says)| name.len() + says.len())
                .sum::<usize>()
        };
        let others = self
            .members
            .values()
            .filter(|member| member.id != join.member_id);
        let names = |member: &Member| {
            let instance = member.instance_id.as_ref().map_or(0, |id| id.len());
            member.id.len() + instance + member.client_id.len() + member.client_host.len()
        };
        others
            .map(|member| of(&member.protocols) + names(member))
            .sum::<usize>()
            + of(&join.protocols)
    }

    fn shares_protocol(&self, join: &JoinRequest) -> bool {
        if self.members.is_empty() {
            return !join.protocol_type.is_empty() && !join.protocols.is_empty();
        }
        let is_known_to_all =
            |name: &Text| self.members.values().all(|member| member.supports(name));
        self.protocol_type.as_ref() == Some(&join.protocol_type)
            && join.protocols.iter().any(|(name, _)| is_known_to_all(name))
    }

    fn join_new(&mut self, now: Now, limits: &Limits, join: JoinRequest, out: &mut Effects) {
        let known = join
            .instance_id
            .as_ref()
            .and_then(|instance| self.instances.get(instance))
            .cloned();
        match known {
            Some(old) => self.replace_static(now, limits, &old, join, out),
            None if join.must_know_id && join.instance_id.is_none() => {
                let given = join.new_id.clone();
                let session_ms = u64::try_from(join.session_timeout_ms).unwrap_or(0);
                self.pending.insert(given.clone());
                self.expiries
                    .insert((now.moment.after(session_ms), given.clone()));
                let told = JoinGroupResponse {
                    member_id: given,
                    ..join.error_response(ErrorCode::MEMBER_ID_REQUIRED)
                };
                out.respond(join.ticket, told);
            }
            None => {
                let id = join.new_id.clone();
                self.add(now, id, join);
                self.rebalance(now, limits, out);
            }
        }
    }

    fn join_known(&mut self, now: Now, limits: &Limits, join: JoinRequest, out: &mut Effects) {
        if self.pending.contains(&join.member_id) && join.instance_id.is_none() {
            self.remove_pending_id(&join.member_id);
            let id = join.member_id.clone();
            self.add(now, id, join);
            return self.rebalance(now, limits, out);
        }
        if let Err(code) = self.check_member(&join.member_id, join.instance_id.as_ref()) {
            return out.respond(join.ticket, join.error_response(code));
        }

        let is_leader = self.leader.as_ref() == Some(&join.member_id);
        let is_same = self.members[&join.member_id].protocols == join.protocols;
        match self.state {
            // The member is retrying because it missed the JoinGroup response for this generation.
            State::Completing if is_same => self.respond_with_generation(&join, is_leader, out),
            State::Stable if is_same && !is_leader => {
                self.respond_with_generation(&join, false, out)
            }
            _ => {
                let id = join.member_id.clone();
                self.update(&id, join, out);
                self.rebalance(now, limits, out);
            }
        }
    }

    fn respond_with_generation(&self, join: &JoinRequest, with_members: bool, out: &mut Effects) {
        let members = if with_members {
            self.joined_members()
        } else {
            Vec::new()
        };
        let told = JoinGroupResponse {
            members,
            ..self.join_response(join.member_id.clone())
        };
        out.respond(join.ticket, told);
    }

    /// Builds the JoinGroup response for a member of the current generation.
    pub(super) fn join_response(&self, member_id: Text) -> JoinGroupResponse {
        JoinGroupResponse {
            generation_id: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            member_id,
            ..Default::default()
        }
    }

    pub(super) fn joined_members(&self) -> Vec<JoinGroupResponseMember> {
        let protocol = self.protocol.clone().unwrap_or_default();
        let of = |member: &Member| JoinGroupResponseMember {
            member_id: member.id.clone(),
            group_instance_id: member.instance_id.clone(),
            metadata: member.metadata(&protocol),
        };
        self.members.values().map(of).collect()
    }

    fn add(&mut self, now: Now, id: Text, join: JoinRequest) {
        let session_timeout_ms = u64::try_from(join.session_timeout_ms).unwrap_or(0);
        let member = Member {
            id: id.clone(),
            instance_id: join.instance_id.clone(),
            client_id: join.client_id,
            client_host: join.client_host,
            rebalance_timeout_ms: u64::try_from(join.rebalance_timeout_ms)
                .unwrap_or(session_timeout_ms),
            session_timeout_ms,
            protocols: join.protocols,
            assignment: Bytes::new(),
            waiting: Some(WaitingRequest::Join(join.ticket)),
            is_new: true,
            synced: true,
            expires: None,
        };

        if self.members.is_empty() {
            self.protocol_type = Some(join.protocol_type);
        }
        self.leader.get_or_insert_with(|| id.clone());
        self.instances
            .extend(join.instance_id.map(|instance| (instance, id.clone())));
        self.members.insert(id.clone(), member);
        self.expire_at(&id, Some(now.moment.after(NEW_MEMBER_JOIN_MS)));
        if let Some(JoinWait::Initial { more, .. }) = &mut self.join_wait {
            *more = true;
        }
    }

    /// Updates an existing member from its latest JoinGroup request.
    fn update(&mut self, id: &Text, join: JoinRequest, out: &mut Effects) {
        let member = self
            .members
            .get_mut(id)
            .expect("the caller checked that the member exists");
        let session_timeout_ms = u64::try_from(join.session_timeout_ms).unwrap_or(0);
        member.session_timeout_ms = session_timeout_ms;
        member.rebalance_timeout_ms =
            u64::try_from(join.rebalance_timeout_ms).unwrap_or(session_timeout_ms);
        member.protocols = join.protocols;
        (member.client_id, member.client_host) = (join.client_id, join.client_host);

        let is_new = member.is_new;
        let before = member.waiting.replace(WaitingRequest::Join(join.ticket));
        fail_waiting_request(before, id, ErrorCode::REBALANCE_IN_PROGRESS, out);
        if !is_new {
            self.expire_at(id, None);
        }
    }

    /// Replaces a rejoining static member's old member ID with a new one. A stable group rebalances
    /// only if its selected protocol changes.
    fn replace_static(
        &mut self,
        now: Now,
        limits: &Limits,
        old: &Text,
        join: JoinRequest,
        out: &mut Effects,
    ) {
        let id = join.new_id.clone();
        let leader_before = self.leader.clone().unwrap_or_default();
        let mut member = self
            .members
            .remove(old)
            .expect("every instance ID maps to a member");
        self.record_removal(member.waiting.is_some());
        fail_waiting_request(
            member.waiting.take(),
            old,
            ErrorCode::FENCED_INSTANCE_ID,
            out,
        );
        self.expiries.retain(|(_, expiring)| expiring != old);

        member.id = id.clone();
        member.expires = None;
        self.instances.extend(
            member
                .instance_id
                .clone()
                .map(|instance| (instance, id.clone())),
        );
        self.members.insert(id.clone(), member);
        if self.leader.as_ref() == Some(old) {
            self.leader = Some(id.clone());
        }

        let (ticket, can_skip_assignment) = (join.ticket, join.can_skip_assignment);
        self.update(&id, join, out);
        if self.state != State::Stable || self.select_protocol() != self.protocol {
            return self.rebalance(now, limits, out);
        }

        self.members
            .get_mut(&id)
            .expect("the member was just inserted")
            .waiting = None;
        self.renew_session(&id, now);
        self.mark_changed(out);
        let is_leader = self.leader.as_ref() == Some(&id);
        let told = if can_skip_assignment {
            let members = if is_leader {
                self.joined_members()
            } else {
                Vec::new()
            };
            JoinGroupResponse {
                members,
                skip_assignment: is_leader,
                ..self.join_response(id)
            }
        } else {
            // Report the previous leader ID. If the member saw itself as the leader, it would
            // compute new assignments that the other members would never receive.
            JoinGroupResponse {
                leader: leader_before,
                ..self.join_response(id)
            }
        };
        out.respond(ticket, told);
    }
}
