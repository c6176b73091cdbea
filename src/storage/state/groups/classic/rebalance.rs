//! Rebalances, which advance a classic group to its next generation.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::JoinGroupResponse;
use ottla_protocol::value::Text;

use super::group::{Group, JoinWait, State, sync_error};
use crate::groups::member::{Member, WaitingRequest};
use crate::groups::response::Effects;
use crate::groups::setup::Limits;
use crate::groups::{Moment, Now, Ticket};

/// The minimum delay before a rebalance that no member has joined is checked again.
const WAIT_AGAIN_MS: u64 = 1_000;

impl Group {
    /// Handles all deadlines up to `heard_until`.
    pub fn expire(&mut self, now: Now, heard_until: Moment, limits: &Limits, out: &mut Effects) {
        // Timeouts may be zero, so handling one deadline can create another that is already due.
        while self.next_deadline().is_some_and(|at| at <= heard_until) {
            self.expire_once(now, heard_until, limits, out);
        }
    }

    fn expire_once(&mut self, now: Now, heard_until: Moment, limits: &Limits, out: &mut Effects) {
        while let Some((at, id)) = self
            .expiries
            .first()
            .cloned()
            .filter(|(at, _)| *at <= heard_until)
        {
            self.expiries.remove(&(at, id.clone()));
            if !self.pending.remove(&id) {
                self.remove(&id, out);
                self.rebalance(now, limits, out);
            }
            self.complete_if_all_joined(now, out);
        }

        if self.join_wait.is_some_and(|wait| wait.at() <= heard_until) {
            self.handle_join_timeout(now, limits, out);
        }

        if self.sync_by.is_some_and(|by| by <= heard_until) {
            self.sync_by = None;
            let late: Vec<Text> = self
                .members
                .values()
                .filter(|it| !it.synced)
                .map(|it| it.id.clone())
                .collect();
            for id in &late {
                self.remove(id, out);
            }
            if !late.is_empty() {
                self.rebalance(now, limits, out);
            }
        }
    }

    fn handle_join_timeout(&mut self, now: Now, limits: &Limits, out: &mut Effects) {
        match self.join_wait {
            Some(JoinWait::Initial {
                remaining_ms,
                more: true,
                ..
            }) if remaining_ms > 0 => {
                let delay_ms = limits.initial_delay_ms.min(remaining_ms);
                let at = now.moment.after(delay_ms);
                let remaining_ms = remaining_ms.saturating_sub(delay_ms);
                self.join_wait = Some(JoinWait::Initial {
                    at,
                    remaining_ms,
                    more: false,
                });
            }
            _ => self.complete(now, out),
        }
    }

    /// Starts a rebalance, unless the group is already preparing one.
    pub(super) fn rebalance(&mut self, now: Now, limits: &Limits, out: &mut Effects) {
        if self.state == State::Preparing {
            return;
        }
        if self.state == State::Completing {
            let waiting: Vec<(Text, Ticket)> = self.waiting_for_assignment().collect();
            for (id, ticket) in waiting {
                self.members
                    .get_mut(&id)
                    .expect("a waiting member exists")
                    .waiting = None;
                self.renew_session(&id, now);
                out.respond(ticket, sync_error(ErrorCode::REBALANCE_IN_PROGRESS));
            }
        }

        self.sync_by = None;
        let timeout_ms = self.rebalance_timeout_ms();
        self.join_wait = Some(if self.state == State::Empty {
            let remaining_ms = timeout_ms.saturating_sub(limits.initial_delay_ms);
            JoinWait::Initial {
                at: now.moment.after(limits.initial_delay_ms),
                remaining_ms,
                more: false,
            }
        } else {
            JoinWait::Members {
                at: now.moment.after(timeout_ms),
            }
        });
        self.state = State::Preparing;
        self.since = now.wall;
    }

    pub(super) fn complete_if_all_joined(&mut self, now: Now, out: &mut Effects) {
        let waits = self.state == State::Preparing
            && matches!(self.join_wait, Some(JoinWait::Members { .. }));
        if waits && self.pending.is_empty() && self.members.values().all(Member::is_joining) {
            self.complete(now, out);
        }
    }

    pub(super) fn joining(&self) -> usize {
        self.members
            .values()
            .filter(|member| member.is_joining())
            .count()
    }

    /// Completes the join phase. The members that have joined form the next generation. Dynamic
    /// members that have not joined are removed, but static members are kept.
    fn complete(&mut self, now: Now, out: &mut Effects) {
        self.join_wait = None;
        let has_gone = |member: &&Member| !member.is_joining() && member.instance_id.is_none();
        let gone: Vec<Text> = self
            .members
            .values()
            .filter(has_gone)
            .map(|it| it.id.clone())
            .collect();
        for id in gone {
            self.remove(&id, out);
        }

        if !self.members.is_empty() && !self.elect() {
            // Only static members remain and none has rejoined. Keep waiting until one rejoins or
            // their sessions expire.
            let at = now
                .moment
                .after(self.rebalance_timeout_ms().max(WAIT_AGAIN_MS));
            self.join_wait = Some(JoinWait::Members { at });
            return;
        }

        self.generation = self.generation.checked_add(1).unwrap_or(0);
        self.since = now.wall;
        self.protocol = self.select_protocol();
        if self.members.is_empty() {
            self.state = State::Empty;
            self.leader = None;
            return self.mark_changed(out);
        }

        self.state = State::Completing;
        self.sync_by = Some(now.moment.after(self.rebalance_timeout_ms()));
        for member in self.members.values_mut() {
            member.synced = false;
        }
        self.mark_changed(out);
        self.send_join_responses(now, out);
    }

    fn send_join_responses(&mut self, now: Now, out: &mut Effects) {
        let mut everybody = self.joined_members();
        let ids: Vec<Text> = self.members.keys().cloned().collect();
        for id in ids {
            let member = self.members.get_mut(&id).expect("the member exists");
            let Some(WaitingRequest::Join(ticket)) = member.waiting else {
                continue;
            };
            (member.waiting, member.is_new) = (None, false);
            self.renew_session(&id, now);
            let is_leader = self.leader.as_ref() == Some(&id);
            let members = if is_leader {
                std::mem::take(&mut everybody)
            } else {
                Vec::new()
            };
            out.respond(
                ticket,
                JoinGroupResponse {
                    members,
                    ..self.join_response(id)
                },
            );
        }
    }

    /// Keeps the current leader if it has rejoined, and otherwise elects a member that has. Returns
    /// `false` if no member has joined.
    fn elect(&mut self) -> bool {
        let has_joined = |id: &Text| self.members.get(id).is_some_and(Member::is_joining);
        if !self.leader.as_ref().is_some_and(has_joined) {
            let first = self.members.values().find(|member| member.is_joining());
            let Some(first) = first else { return false };
            self.leader = Some(first.id.clone());
        }
        true
    }

    /// Selects the protocol with the most votes among the protocols that all members support.
    pub(super) fn select_protocol(&self) -> Option<Text> {
        let first = self.members.values().next()?;
        let is_known_to_all =
            |name: &&Text| self.members.values().all(|member| member.supports(name));
        let candidates: Vec<Text> = first
            .protocols
            .iter()
            .map(|(name, _)| name)
            .filter(is_known_to_all)
            .cloned()
            .collect();
        let votes = |name: &Text| {
            self.members
                .values()
                .filter(|member| member.vote(&candidates) == Some(name))
                .count()
        };
        // Iterate in reverse so that the earliest candidate wins a tie.
        candidates
            .iter()
            .rev()
            .max_by_key(|name| votes(name))
            .cloned()
    }
}
