//! ConsumerGroupHeartbeat handling, through which consumer protocol members join, renew their
//! sessions and leave.

use std::collections::BTreeSet;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ConsumerGroupHeartbeatResponse;
use ottla_protocol::messages::consumer_group_heartbeat::{Assignment, TopicPartitions};
use ottla_protocol::value::Text;

use super::assignor::Assignor;
use super::group::{Group, GroupError, reject};
use super::member::{Member, STATIC_LEAVE_EPOCH, Timers};
use super::record::{AssignedPartitions, MemberValue, Partitions};
use crate::groups::response::Effects;
use crate::groups::setup::{AclIdentity, GROUP_BYTES_MAX, Limits, Topics};
use crate::groups::{Now, Ticket};

/// The member epoch that a member sends to join the group.
const JOIN: i32 = 0;
/// The member epoch that a member sends to leave the group.
const LEAVE: i32 = -1;

/// The base heartbeat interval for a member that has not reached its target assignment. One
/// millisecond is added per group member.
const BUSY_HEARTBEAT_MS: i32 = 500;

/// A ConsumerGroupHeartbeat request.
#[derive(Clone, Debug, Default)]
pub struct Heartbeat {
    /// The member ID.
    pub member_id: Text,
    /// The member epoch. 0 joins the group, -1 leaves it, and -2 is a temporary leave by a static
    /// member.
    pub epoch: i32,
    /// The group instance ID, for a static member.
    pub instance_id: Option<Text>,
    /// The member's rack.
    pub rack_id: Option<Text>,
    /// How long the member may take to revoke partitions, or -1 if unchanged.
    pub rebalance_timeout_ms: i32,
    /// The subscribed topic names, or `None` if unchanged.
    pub topics: Option<Vec<Text>>,
    /// The subscribed topic regex, or `None` if unchanged.
    pub regex: Option<Text>,
    /// The compiled form of `regex`, or `None` if the request has no regex.
    pub compiled: Option<regex::Regex>,
    /// The requested server-side assignor, or `None` if unchanged.
    pub assignor: Option<Text>,
    /// The partitions that the member owns, or `None` if unchanged.
    pub owned: Option<Partitions>,
    /// The client ID.
    pub client_id: Text,
    /// The client's address.
    pub client_host: Text,
    /// The client identity for ACL checks, or `None` if the client may see all topics.
    pub viewer: Option<AclIdentity>,
}

impl Heartbeat {
    /// Validates the request fields that do not depend on the group's state. `must_have_id` is set
    /// from version 1 on, where the client generates its own member ID.
    ///
    /// # Errors
    /// Returns the error with which the invalid request is rejected.
    pub fn check(&self, group: &str, must_have_id: bool) -> Result<(), GroupError> {
        let invalid = |message: &str| reject(ErrorCode::INVALID_REQUEST, message);
        let is_blank =
            |text: &Option<Text>| text.as_ref().is_some_and(|text| text.trim().is_empty());
        if (must_have_id || self.epoch > JOIN || self.epoch == LEAVE)
            && self.member_id.trim().is_empty()
        {
            return invalid("MemberId can't be empty.");
        }
        if ottla_base::namespace::local(group).trim().is_empty() {
            return invalid("GroupId can't be empty.");
        }
        if is_blank(&self.instance_id) {
            return invalid("InstanceId can't be empty.");
        }
        if is_blank(&self.rack_id) {
            return invalid("RackId can't be empty.");
        }

        if self.epoch == JOIN {
            if self.rebalance_timeout_ms == -1 {
                return invalid("RebalanceTimeoutMs must be provided in first request.");
            }
            if self.owned.as_ref().is_none_or(|owned| !owned.is_empty()) {
                return invalid("TopicPartitions must be empty when (re-)joining.");
            }
            if self.topics.is_none() && self.regex.is_none() {
                return invalid(
                    "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when \
                     (re-)joining.",
                );
            }
        } else if self.epoch == STATIC_LEAVE_EPOCH && self.instance_id.is_none() {
            return invalid("InstanceId can't be null.");
        } else if self.epoch < STATIC_LEAVE_EPOCH {
            return invalid("MemberEpoch is invalid.");
        }

        match &self.assignor {
            Some(name) if Assignor::by_name(name).is_none() => reject(
                ErrorCode::UNSUPPORTED_ASSIGNOR,
                format!(
                    "ServerAssignor {name} is not supported. Supported assignors: {}.",
                    Assignor::NAMES
                ),
            ),
            _ => Ok(()),
        }
    }

    /// Returns whether the member is leaving, either permanently or temporarily.
    #[must_use]
    pub const fn leaves(&self) -> bool {
        self.epoch == LEAVE || self.epoch == STATIC_LEAVE_EPOCH
    }

    /// Returns whether the member is joining.
    #[must_use]
    pub const fn joins(&self) -> bool {
        self.epoch == JOIN
    }

    /// Returns whether this is a full heartbeat, whose response must always include the assignment.
    const fn is_full(&self) -> bool {
        let subscribes = self.topics.is_some() || self.regex.is_some();
        self.joins() || (self.rebalance_timeout_ms != -1 && subscribes && self.owned.is_some())
    }

    /// Returns the member metadata that results from applying this request to `before`.
    fn updated_metadata(&self, before: &MemberValue) -> MemberValue {
        let or = |new: &Option<Text>, old: &Option<Text>| new.clone().or_else(|| old.clone());
        MemberValue {
            instance_id: or(&self.instance_id, &before.instance_id),
            rack_id: or(&self.rack_id, &before.rack_id),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            topics: self
                .topics
                .as_ref()
                .map_or_else(|| before.topics.clone(), |topics| sorted(topics)),
            regex: or(&self.regex, &before.regex),
            rebalance_timeout_ms: match self.rebalance_timeout_ms {
                -1 => before.rebalance_timeout_ms,
                ms => ms,
            },
            assignor: or(&self.assignor, &before.assignor),
            classic: None,
        }
    }
}

/// Returns `names` sorted and deduplicated.
pub(super) fn sorted(names: &[Text]) -> Vec<Text> {
    let names: BTreeSet<&Text> = names.iter().collect();
    names.into_iter().cloned().collect()
}

/// Returns the approximate size of a member's metadata in bytes.
fn bytes_of(says: &MemberValue) -> usize {
    let some = |text: &Option<Text>| text.as_ref().map_or(0, |text| text.len());
    let classic = says.classic.iter().flat_map(|classic| &classic.protocols);
    let names = says
        .topics
        .iter()
        .map(|topic| topic.len() + 2)
        .sum::<usize>();
    let fields = [&says.instance_id, &says.rack_id, &says.regex]
        .map(some)
        .iter()
        .sum::<usize>();
    names
        + fields
        + says.client_id.len()
        + says.client_host.len()
        + classic
            .map(|protocol| protocol.name.len() + protocol.metadata.len())
            .sum::<usize>()
}

impl Group {
    /// Handles a heartbeat that leaves the group. Removes the member, or marks a static member as
    /// temporarily absent.
    ///
    /// # Errors
    /// Returns an error if the sender is not a member of the group.
    pub fn leave(
        &mut self,
        now: Now,
        beat: &Heartbeat,
        topics: &dyn Topics,
        out: &mut Effects,
    ) -> Result<ConsumerGroupHeartbeatResponse, GroupError> {
        let id = beat.member_id.clone();
        self.find_member(&id, beat.instance_id.as_ref())?;

        if beat.epoch == STATIC_LEAVE_EPOCH {
            let member = &self.members[&id];
            let (state, revoking) = (super::member::State::Stable, AssignedPartitions::new());
            let standing = super::member::CurrentAssignment {
                epoch: STATIC_LEAVE_EPOCH,
                state,
                revoking,
                ..member.current.clone()
            };
            self.set_current_assignment(&id, standing);
            out.records.push(self.current_record(&id));
            self.set_timers(&id, |timers| {
                *timers = Timers {
                    session: timers.session,
                    ..Timers::default()
                }
            });
        } else {
            self.remove(now, &BTreeSet::from([id.clone()]), topics, out);
        }

        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(id),
            member_epoch: beat.epoch,
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }

    /// Validates a joining or regular heartbeat against the group's state, without modifying the
    /// group.
    ///
    /// # Errors
    /// Returns the error with which the heartbeat is rejected.
    pub fn check_heartbeat(&self, beat: &Heartbeat, limits: &Limits) -> Result<(), GroupError> {
        let known = self.members.get(&beat.member_id);
        let owner = beat
            .instance_id
            .as_ref()
            .and_then(|instance| self.instances.get(instance));
        if known.is_none() && self.members.len() >= limits.members_max {
            return self.group_full_error(limits);
        }

        match owner.filter(|owner| **owner != beat.member_id) {
            Some(owner) if beat.joins() => {
                let owner_of = &self.members[owner];
                let is_free = owner_of.is_classic() || owner_of.current.epoch == STATIC_LEAVE_EPOCH;
                // An existing member cannot take over another member's instance ID.
                if !is_free || known.is_some() {
                    return reject(
                        ErrorCode::UNRELEASED_INSTANCE_ID,
                        format!(
                            "Static member {} with instance id {} cannot join the group because \
                             the instance id is owned by {owner} member.",
                            beat.member_id,
                            beat.instance_id.as_deref().unwrap_or_default()
                        ),
                    );
                }
            }
            // A joining member owns no partitions, so its epoch is not checked. It may already be
            // known if it left temporarily, was fenced or missed its previous join response.
            _ if beat.joins() => {}
            _ => check_epoch(
                self.find_member(&beat.member_id, beat.instance_id.as_ref())?,
                beat,
            )?,
        }

        let nothing = MemberValue::default();
        let says = beat.updated_metadata(known.map_or(&nothing, |member| &member.metadata));
        if beat
            .regex
            .as_ref()
            .is_some_and(|regex| !regex.is_empty() && !self.can_add_regex(regex))
        {
            return reject(
                ErrorCode::INVALID_REGULAR_EXPRESSION,
                format!(
                    "Group {} has reached the limit for subscribed regular expressions.",
                    self.id
                ),
            );
        }
        self.check_bytes(&beat.member_id, &says)
    }

    /// Checks that a member's new metadata does not push the group over its size limit.
    pub(super) fn check_bytes(&self, id: &Text, says: &MemberValue) -> Result<(), GroupError> {
        if self
            .members
            .get(id)
            .is_some_and(|member| member.metadata == *says)
        {
            return Ok(());
        }
        let others = self.members.iter().filter(|(other, _)| *other != id);
        let bytes = others
            .map(|(id, member)| id.len() + bytes_of(&member.metadata))
            .sum::<usize>();
        if bytes + id.len() + bytes_of(says) > GROUP_BYTES_MAX {
            let message = format!(
                "Group {} would exceed the maximum size of {GROUP_BYTES_MAX} bytes.",
                self.id
            );
            return reject(ErrorCode::GROUP_MAX_SIZE_REACHED, message);
        }
        Ok(())
    }

    pub(super) fn group_full_error(&self, limits: &Limits) -> Result<(), GroupError> {
        let message = format!(
            "The consumer group has reached its maximum capacity of {} members.",
            limits.members_max
        );
        reject(ErrorCode::GROUP_MAX_SIZE_REACHED, message)
    }

    /// Handles a heartbeat that [`Group::check_heartbeat`] has accepted, and returns the response.
    pub fn heartbeat(
        &mut self,
        now: Now,
        limits: &Limits,
        beat: &Heartbeat,
        topics: &dyn Topics,
        out: &mut Effects,
    ) -> ConsumerGroupHeartbeatResponse {
        let id = beat.member_id.clone();
        let is_new = self.ensure_member(&id, beat.instance_id.as_ref(), out);
        let before = &self.members[&id].metadata;
        let says = beat.updated_metadata(before);
        let assignor = (says.assignor != before.assignor).then(|| self.assignor());
        self.update_regex_viewer(&id, &says, beat.viewer.as_ref());
        let expression = beat.compiled.as_ref();
        let reads_others = self.update_member(now, &id, says, expression, is_new, topics, out);

        let is_shared_otherwise = assignor.is_some_and(|before| before != self.assignor());
        self.refresh_topics(now, reads_others || is_shared_otherwise, topics, out);
        self.compute_target_if_due(now, topics, out);
        let has_others = self.reconcile(now, &id, reads_others, beat.owned.as_ref(), topics, out);

        let session = Some(now.moment.after(limits.consumer_session_ms));
        self.set_timers(&id, |timers| {
            *timers = Timers {
                session,
                revoke: timers.revoke,
                ..Timers::default()
            }
        });
        let standing = &self.members[&id].current;
        let assignment = (beat.is_full() || has_others).then(|| assignment(&standing.assigned));
        ConsumerGroupHeartbeatResponse {
            member_epoch: standing.epoch,
            member_id: Some(id),
            heartbeat_interval_ms: self.heartbeat_ms(standing, limits),
            assignment,
            ..ConsumerGroupHeartbeatResponse::default()
        }
    }

    /// Returns a member's heartbeat interval, which is shortened while the member is waiting for
    /// partitions or revoking them.
    fn heartbeat_ms(&self, standing: &super::member::CurrentAssignment, limits: &Limits) -> i32 {
        if standing.is_reconciled_to(self.epoch) {
            return limits.consumer_heartbeat_ms;
        }
        let members = i32::try_from(self.members.len()).unwrap_or(i32::MAX);
        limits
            .consumer_heartbeat_ms
            .min(BUSY_HEARTBEAT_MS.saturating_add(members))
    }

    /// Adds the member if it is unknown. A static member takes over the state of the previous
    /// member with the same instance ID. Returns `true` only if a member was added without
    /// replacing another.
    pub(super) fn ensure_member(
        &mut self,
        id: &Text,
        instance_id: Option<&Text>,
        out: &mut Effects,
    ) -> bool {
        if let Some(member) = self.members.get_mut(id) {
            if member.current.epoch == STATIC_LEAVE_EPOCH {
                (member.current.epoch, member.current.previous_epoch) = (0, 0);
            }
            return false;
        }

        let before = instance_id
            .and_then(|instance| self.instances.get(instance))
            .cloned();
        let Some(before) = before else {
            self.members
                .insert(id.clone(), Member::new(MemberValue::default()));
            return true;
        };

        self.set_timers(&before, |timers| *timers = Timers::default());
        let mut member = self
            .members
            .remove(&before)
            .expect("every instance ID maps to a member");
        self.delete_member_records(&before, out);
        (member.current.epoch, member.current.previous_epoch) = (0, 0);
        // Treat the inherited partitions as newly assigned, so that an earlier member with the same
        // ID cannot commit offsets for them at an old epoch.
        member.current.set_assignment_epochs(self.target_epoch);
        for partition in member.current.held() {
            self.owners.insert(partition, id.clone());
        }
        if let Some(target) = self.targets.remove(&before) {
            self.targets.insert(id.clone(), target);
        }

        self.instances
            .extend(instance_id.map(|instance| (instance.clone(), id.clone())));
        self.members.insert(id.clone(), member);
        out.records.extend([
            self.member_record(id),
            self.target_record(id),
            self.current_record(id),
        ]);
        false
    }

    /// Updates a member's metadata. Returns whether its subscription has changed.
    #[allow(
        clippy::too_many_arguments,
        reason = "shared by the classic and consumer protocol handlers"
    )]
    pub(super) fn update_member(
        &mut self,
        now: Now,
        id: &Text,
        says: MemberValue,
        expression: Option<&regex::Regex>,
        is_new: bool,
        topics: &dyn Topics,
        out: &mut Effects,
    ) -> bool {
        let before = &self.members[id].metadata;
        if *before == says && !is_new {
            return false;
        }

        let before = before.clone();
        let is_regex = |regex: &Option<Text>| regex.clone().filter(|regex| !regex.is_empty());
        let reads_others =
            before.topics != says.topics || is_regex(&before.regex) != is_regex(&says.regex);
        if before.instance_id != says.instance_id {
            self.release_instance_id(before.instance_id.as_ref(), id);
            self.instances.extend(
                says.instance_id
                    .clone()
                    .map(|instance| (instance, id.clone())),
            );
        }
        // Add the new subscription before removing the old one, so that a regex that is in both is
        // not dropped in between.
        if reads_others {
            self.add_subscription(now, &says, expression, topics, out);
            self.remove_subscription(&before, out);
        }
        self.members
            .get_mut(id)
            .expect("the member exists")
            .metadata = says;
        out.records.push(self.member_record(id));
        reads_others
    }

    /// Releases an instance ID, unless another member has taken it over.
    pub(super) fn release_instance_id(&mut self, instance_id: Option<&Text>, owner: &Text) {
        if let Some(instance) = instance_id
            && self.instances.get(instance) == Some(owner)
        {
            self.instances.remove(instance);
        }
    }
}

/// Checks that a heartbeat carries the member's current epoch. The previous epoch is also accepted
/// if the member may have missed the response with the new one.
fn check_epoch(member: &Member, beat: &Heartbeat) -> Result<(), GroupError> {
    let (told, standing) = (beat.epoch, &member.current);
    let rejoin = "The member must abandon all its partitions and rejoin.";
    if told > standing.epoch {
        return reject(
            ErrorCode::FENCED_MEMBER_EPOCH,
            format!(
                "The consumer group member has a greater member epoch ({told}) than the one known \
                 by the group coordinator ({}). {rejoin}",
                standing.epoch
            ),
        );
    }

    let was_told_before = || {
        told == standing.previous_epoch
            && beat
                .owned
                .as_ref()
                .is_some_and(|owned| standing.has_all(owned))
    };
    if told < standing.epoch && !was_told_before() {
        return reject(
            ErrorCode::FENCED_MEMBER_EPOCH,
            format!(
                "The consumer group member has a smaller member epoch ({told}) than the one known \
                 by the group coordinator ({}). {rejoin}",
                standing.epoch
            ),
        );
    }
    Ok(())
}

fn assignment(given: &AssignedPartitions) -> Assignment {
    let of = |(topic, partitions): (
        &ottla_base::ids::TopicId,
        &std::collections::BTreeMap<i32, i32>,
    )| TopicPartitions {
        topic_id: *topic,
        partitions: partitions.keys().copied().collect(),
    };
    Assignment {
        topic_partitions: given.iter().map(of).collect(),
    }
}

/// A heartbeat together with the context that the coordinator needs to handle it.
#[derive(Clone, Debug)]
pub struct PendingHeartbeat {
    /// Identifies the request so that the response can be routed back.
    pub ticket: Ticket,
    /// The heartbeat request.
    pub heartbeat: Heartbeat,
    /// Whether the client must generate its own member ID (version 1 and later).
    pub must_have_id: bool,
    /// A freshly generated member ID to assign if the member has none.
    pub new_id: Text,
}
