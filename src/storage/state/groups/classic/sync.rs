//! SyncGroup handling, which distributes the assignments to the members of a generation.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::SyncGroupResponse;
use ottla_protocol::value::Text;

use super::group::{Group, MemberIdentity, State, fail_waiting_request, sync_error};
use crate::groups::member::WaitingRequest;
use crate::groups::response::Effects;
use crate::groups::setup::GROUP_BYTES_MAX;
use crate::groups::{Now, Ticket};

/// A SyncGroup request.
#[derive(Clone, Debug)]
pub struct SyncRequest {
    /// Identifies the request so that the response can be routed back.
    pub ticket: Ticket,
    /// The member that sent the request.
    pub member: MemberIdentity,
    /// The protocol type that the member expects the group to have.
    pub protocol_type: Option<Text>,
    /// The protocol that the member expects the group to have selected.
    pub protocol_name: Option<Text>,
    /// The assignments of all members. Only the leader sends them.
    pub assignments: Vec<(Text, Bytes)>,
}

impl Group {
    /// Handles SyncGroup. Once the leader has sent the assignments, each member receives its own.
    pub fn sync(&mut self, now: Now, sync: SyncRequest, out: &mut Effects) {
        let SyncRequest {
            ticket,
            member,
            protocol_type,
            protocol_name,
            assignments,
        } = sync;
        let differs = |told: &Option<Text>, ours: &Option<Text>| told.is_some() && told != ours;
        let checked = self.check_generation(&member).and_then(|()| {
            let inconsistent = differs(&protocol_type, &self.protocol_type)
                || differs(&protocol_name, &self.protocol);
            if inconsistent {
                Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)
            } else {
                Ok(())
            }
        });
        let share_bytes: usize = assignments.iter().map(|(_, share)| share.len()).sum();
        // Kafka returns this error when the group record is too large for the offsets topic.
        let too_large = || {
            if share_bytes > GROUP_BYTES_MAX {
                Err(ErrorCode::UNKNOWN_SERVER_ERROR)
            } else {
                Ok(())
            }
        };
        if let Err(code) = checked.and_then(|()| too_large()) {
            return out.respond(ticket, sync_error(code));
        }

        let id = member.member_id;
        match self.state {
            State::Empty => out.respond(ticket, sync_error(ErrorCode::UNKNOWN_MEMBER_ID)),
            State::Preparing => out.respond(ticket, sync_error(ErrorCode::REBALANCE_IN_PROGRESS)),
            State::Completing => {
                self.mark_synced(&id);
                let waiting = &mut self
                    .members
                    .get_mut(&id)
                    .expect("the member was validated")
                    .waiting;
                let before = waiting.replace(WaitingRequest::Sync(ticket));
                fail_waiting_request(before, &id, ErrorCode::REBALANCE_IN_PROGRESS, out);
                self.expire_at(&id, None);
                if self.leader.as_ref() == Some(&id) {
                    self.store_assignments(now, assignments, out);
                }
            }
            State::Stable => {
                self.mark_synced(&id);
                self.renew_session(&id, now);
                out.respond(ticket, self.assignment_of(&id));
            }
        }
    }

    /// Persists the leader's assignments and responds to the members that are waiting for them.
    fn store_assignments(&mut self, now: Now, assignments: Vec<(Text, Bytes)>, out: &mut Effects) {
        let mut shares: BTreeMap<Text, Bytes> = assignments.into_iter().collect();
        for member in self.members.values_mut() {
            member.assignment = shares.remove(&member.id).unwrap_or_default();
        }
        self.state = State::Stable;
        self.since = now.wall;
        self.mark_changed(out);

        let waiting: Vec<(Text, Ticket)> = self.waiting_for_assignment().collect();
        for (id, ticket) in waiting {
            self.members
                .get_mut(&id)
                .expect("a waiting member exists")
                .waiting = None;
            self.renew_session(&id, now);
            out.respond(ticket, self.assignment_of(&id));
        }
    }

    pub(super) fn waiting_for_assignment(&self) -> impl Iterator<Item = (Text, Ticket)> {
        self.members
            .values()
            .filter_map(|member| match member.waiting {
                Some(WaitingRequest::Sync(ticket)) => Some((member.id.clone(), ticket)),
                _ => None,
            })
    }

    fn assignment_of(&self, id: &Text) -> SyncGroupResponse {
        SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            assignment: self.members[id].assignment.clone(),
            ..Default::default()
        }
    }

    fn mark_synced(&mut self, id: &Text) {
        self.members
            .get_mut(id)
            .expect("the member was validated")
            .synced = true;
        if self.members.values().all(|member| member.synced) {
            self.sync_by = None;
        }
    }
}
