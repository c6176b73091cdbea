//! The state of a consumer protocol group, including its members, their timeouts and persistence.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{Timestamp, TopicId};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::primitive::DecodeError;
use ottla_protocol::value::Text;

use super::member::{self, CurrentAssignment, Member, Timers};
use super::record::{
    CurrentValue, EpochValue, MemberValue, Partitions, RegexValue, TargetEpochValue, TargetValue,
    decode, partitions_of, partitions_value, record, tombstone,
};
use crate::groups::classic::MemberIdentity;
use crate::groups::record::{GroupPart, Record};
use crate::groups::response::Effects;
use crate::groups::setup::AclIdentity;
use crate::groups::{Moment, Now};

/// The state of a consumer protocol group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The group has no members.
    Empty,
    /// The target assignment for the current group epoch has not been computed yet.
    Assigning,
    /// Some members have not reached their target assignment yet.
    Reconciling,
    /// Every member has its target assignment.
    Stable,
}

impl State {
    /// Returns the state name that is reported to clients.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

/// The error code and message with which a consumer group request is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupError {
    /// The Kafka error code.
    pub code: ErrorCode,
    /// The error message for the client.
    pub message: String,
}

pub(in crate::groups) fn reject<T>(
    code: ErrorCode,
    message: impl Into<String>,
) -> Result<T, GroupError> {
    Err(GroupError {
        code,
        message: message.into(),
    })
}

/// A group that uses the consumer protocol (KIP-848).
#[derive(Debug)]
pub struct Group {
    pub(super) id: Text,
    pub(super) epoch: i32,
    /// A hash of the subscribed topics' metadata, used to detect changes.
    pub(super) digest: i64,
    since: Timestamp,
    pub(super) target_epoch: i32,
    pub(super) targets: BTreeMap<Text, Partitions>,
    pub(super) members: BTreeMap<Text, Member>,
    /// The member IDs of static members, keyed by instance ID.
    pub(super) instances: BTreeMap<Text, Text>,
    /// The member that currently owns each partition, including partitions that are pending
    /// revocation.
    pub(super) owners: BTreeMap<(TopicId, i32), Text>,
    /// The number of members that subscribe to each topic by name.
    pub(super) subscribers_by_topic: BTreeMap<Text, usize>,
    /// The subscribed regexes, each with its number of subscribers and its matching topics.
    pub(super) regexes: BTreeMap<Text, (usize, BTreeSet<Text>)>,
    /// For each regex, the member whose ACLs filter the matching topics, and that member's client
    /// identity (`None` if it may see all topics). This is not persisted: after a load, the first
    /// subscriber of the regex to send a heartbeat is used.
    pub(super) viewers: BTreeMap<Text, (Text, Option<AclIdentity>)>,
    /// The regexes whose persisted topic list is out of date, each with the time at which the list
    /// will be rewritten.
    pub(super) stale_regexes: BTreeMap<Text, Moment>,
    /// The topic metadata version that `digest` and `regexes` were computed from.
    pub(super) seen: Option<MetadataCheck>,
    /// The next deadline of each member.
    deadlines: BTreeSet<(Moment, Text)>,
    /// The earliest time at which the next target assignment may be computed. The computation is
    /// rate-limited because it blocks other requests.
    pub(super) no_target_before: Moment,
    /// The time at which a deferred target assignment will be computed, if one is pending.
    pub(super) retarget_at: Option<Moment>,
}

impl Group {
    /// Creates an empty group.
    #[must_use]
    pub fn new(id: Text, now: Now) -> Self {
        Self {
            id,
            // As in Kafka, a new group has an empty target assignment at epoch 1, so the first
            // member starts epoch 2.
            epoch: 1,
            digest: 0,
            since: now.wall,
            target_epoch: 1,
            targets: BTreeMap::new(),
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            owners: BTreeMap::new(),
            subscribers_by_topic: BTreeMap::new(),
            regexes: BTreeMap::new(),
            viewers: BTreeMap::new(),
            stale_regexes: BTreeMap::new(),
            seen: None,
            deadlines: BTreeSet::new(),
            no_target_before: Moment::default(),
            retarget_at: None,
        }
    }

    /// Restores one of the group's persisted records. Records may be restored in any order.
    ///
    /// # Errors
    /// Returns an error if the record value cannot be decoded.
    pub fn restore_part(&mut self, part: GroupPart, value: &[u8]) -> Result<(), DecodeError> {
        match part {
            GroupPart::Epoch => {
                let value: EpochValue = decode(value)?;
                (self.epoch, self.digest) = (value.epoch, value.metadata_hash);
                self.since = Timestamp(value.since);
            }
            GroupPart::TargetEpoch => self.target_epoch = decode::<TargetEpochValue>(value)?.epoch,
            GroupPart::Member(id) => self.restored_member(id).metadata = decode(value)?,
            GroupPart::Current(id) => {
                self.restored_member(id).current =
                    CurrentAssignment::stored(decode::<CurrentValue>(value)?)
            }
            GroupPart::Target(id) => {
                self.targets.insert(
                    id.detached(),
                    partitions_of(decode::<TargetValue>(value)?.partitions),
                );
            }
            GroupPart::Regex(regex) => {
                let topics = decode::<RegexValue>(value)?
                    .topics
                    .iter()
                    .map(Text::detached)
                    .collect();
                self.regexes.insert(regex.detached(), (0, topics));
            }
        }
        Ok(())
    }

    fn restored_member(&mut self, id: Text) -> &mut Member {
        self.members
            .entry(id.detached())
            .or_insert_with(|| Member::new(MemberValue::default()))
    }

    /// Rebuilds the derived state after all records have been restored. All session timeouts
    /// restart.
    pub fn finish_restore(&mut self, now: Now, session_ms: u64) {
        self.rebuild_owners();
        let epochs = self.members.values().map(|member| member.current.epoch);
        self.epoch = epochs.fold(self.epoch.max(self.target_epoch), i32::max);

        for (id, member) in &mut self.members {
            self.instances.extend(
                member
                    .metadata
                    .instance_id
                    .clone()
                    .map(|instance| (instance, id.clone())),
            );
            for topic in &member.metadata.topics {
                *self.subscribers_by_topic.entry(topic.clone()).or_default() += 1;
            }
            if let Some(regex) = member.regex() {
                self.regexes.entry(regex.clone()).or_default().0 += 1;
            }

            let session_ms = match &member.metadata.classic {
                Some(classic) => u64::try_from(classic.session_timeout_ms).unwrap_or(0),
                None => session_ms,
            };
            let revokes = member.current.state == member::State::Revoking && !member.is_classic();
            member.timers = Timers {
                session: Some(now.moment.after(session_ms)),
                revoke: revokes.then(|| now.moment.after(member.rebalance_timeout_ms())),
                ..Timers::default()
            };
            self.deadlines
                .extend(member.timers.first().map(|at| (at, id.clone())));
        }
    }

    /// Rebuilds `owners` so that each restored partition has exactly one owner. A member that is
    /// assigned the partition takes precedence over one that is revoking it.
    fn rebuild_owners(&mut self) {
        for gives_up in [false, true] {
            for (id, member) in &mut self.members {
                let standing = &mut member.current;
                let held = if gives_up {
                    &mut standing.revoking
                } else {
                    &mut standing.assigned
                };
                for (topic, partitions) in &mut *held {
                    partitions.retain(|partition, _| {
                        match self.owners.entry((*topic, *partition)) {
                            Entry::Vacant(free) => {
                                free.insert(id.clone());
                                true
                            }
                            Entry::Occupied(_) => false,
                        }
                    });
                }
                held.retain(|_, partitions| !partitions.is_empty());
            }
        }
    }

    /// Returns the group's state.
    #[must_use]
    pub fn state(&self) -> State {
        let is_there = |member: &Member| member.current.is_reconciled_to(self.target_epoch);
        if self.members.is_empty() {
            State::Empty
        } else if self.epoch > self.target_epoch {
            State::Assigning
        } else if self.members.values().all(is_there) {
            State::Stable
        } else {
            State::Reconciling
        }
    }

    /// Returns the number of members.
    #[must_use]
    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// Returns the time at which the current group epoch began.
    #[must_use]
    pub const fn since(&self) -> Timestamp {
        self.since
    }

    /// Returns whether the group is non-empty and all its members use the classic protocol.
    #[must_use]
    pub fn is_all_classic(&self) -> bool {
        !self.members.is_empty() && self.members.values().all(Member::is_classic)
    }

    /// Returns the earliest deadline that [`Group::expire`] has to handle.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        [self.deadlines.first().map(|(at, _)| *at), self.retarget_at]
            .into_iter()
            .flatten()
            .min()
    }

    /// Handles all deadlines up to `heard_until`: removes members whose session or rebalance
    /// timeout has expired, and computes a deferred target assignment.
    pub fn expire(
        &mut self,
        now: Now,
        heard_until: Moment,
        topics: &dyn crate::groups::Topics,
        out: &mut Effects,
    ) {
        let due = |(at, id): &(Moment, Text)| (*at <= heard_until).then(|| id.clone());
        let late: BTreeSet<Text> = self.deadlines.iter().map_while(due).collect();
        self.remove(now, &late, topics, out);
        if self.retarget_at.is_some_and(|at| at <= heard_until) {
            self.compute_target(now, topics, out);
        }
    }

    pub(super) fn remove(
        &mut self,
        now: Now,
        ids: &BTreeSet<Text>,
        topics: &dyn crate::groups::Topics,
        out: &mut Effects,
    ) {
        for id in ids {
            let Some(member) = self.members.remove(id) else {
                continue;
            };
            if let Some(at) = member.timers.first() {
                self.deadlines.remove(&(at, id.clone()));
            }
            member
                .current
                .held()
                .for_each(|partition| drop(self.owners.remove(&partition)));
            self.release_instance_id(member.metadata.instance_id.as_ref(), id);
            self.remove_subscription(&member.metadata, out);
            self.targets.remove(id);
            self.delete_member_records(id, out);
        }

        if !ids.is_empty() {
            self.digest = self.digest_of(topics);
            self.next_epoch(now, out);
            if self.members.is_empty() {
                self.mark_target_current(now, out);
            }
        }
    }

    pub(super) fn delete_member_records(&self, id: &Text, out: &mut Effects) {
        let parts = [
            GroupPart::Current(id.clone()),
            GroupPart::Target(id.clone()),
            GroupPart::Member(id.clone()),
        ];
        out.records
            .extend(parts.iter().map(|part| tombstone(&self.id, part)));
    }

    pub(super) fn next_epoch(&mut self, now: Now, out: &mut Effects) {
        // The epoch saturates at `i32::MAX`, after which the group keeps its last target
        // assignment.
        self.epoch = self.epoch.saturating_add(1);
        self.since = now.wall;
        out.records.push(self.epoch_record());
    }

    fn epoch_record(&self) -> Record {
        let value = EpochValue {
            epoch: self.epoch,
            metadata_hash: self.digest,
            since: self.since.0,
        };
        record(&self.id, &GroupPart::Epoch, &value)
    }

    pub(super) fn target_record(&self, id: &Text) -> Record {
        let partitions = self
            .targets
            .get(id)
            .map(partitions_value)
            .unwrap_or_default();
        record(
            &self.id,
            &GroupPart::Target(id.clone()),
            &TargetValue { partitions },
        )
    }

    pub(super) fn member_record(&self, id: &Text) -> Record {
        record(
            &self.id,
            &GroupPart::Member(id.clone()),
            &self.members[id].metadata,
        )
    }

    pub(super) fn current_record(&self, id: &Text) -> Record {
        record(
            &self.id,
            &GroupPart::Current(id.clone()),
            &self.members[id].current.value(),
        )
    }

    /// Modifies a member's timers and updates its entry in `deadlines`.
    pub(super) fn set_timers(&mut self, id: &Text, change: impl FnOnce(&mut Timers)) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let before = member.timers.first();
        change(&mut member.timers);
        let after = member.timers.first();
        if before != after {
            if let Some(before) = before {
                self.deadlines.remove(&(before, id.clone()));
            }
            self.deadlines.extend(after.map(|at| (at, id.clone())));
        }
    }

    /// Replaces a member's current assignment and updates `owners`.
    pub(super) fn set_current_assignment(&mut self, id: &Text, standing: CurrentAssignment) {
        let member = self.members.get_mut(id).expect("the member exists");
        let before = std::mem::replace(&mut member.current, standing);
        for partition in before.held() {
            self.owners.remove(&partition);
        }
        for partition in member.current.held() {
            let other = self.owners.insert(partition, id.clone());
            assert!(
                other.is_none(),
                "dual-owner: {partition:?} of {} is held by {other:?} and {id}",
                self.id
            );
        }
    }

    /// Appends tombstones for all of the group's records to `out`.
    pub fn delete_all_records(&self, out: &mut Effects) {
        self.members
            .keys()
            .for_each(|id| self.delete_member_records(id, out));
        let regexes = self
            .regexes
            .keys()
            .map(|regex| GroupPart::Regex(regex.clone()));
        let parts = regexes.chain([GroupPart::TargetEpoch, GroupPart::Epoch]);
        out.records
            .extend(parts.map(|part| tombstone(&self.id, &part)));
    }

    /// Appends the records that persist the whole group to `out`.
    pub(super) fn write_all_records(&self, now: Now, out: &mut Effects) {
        out.records.push(self.epoch_record());
        let target = TargetEpochValue {
            epoch: self.target_epoch,
            at: now.wall.0,
        };
        out.records
            .push(record(&self.id, &GroupPart::TargetEpoch, &target));
        for id in self.members.keys() {
            out.records.extend([
                self.member_record(id),
                self.target_record(id),
                self.current_record(id),
            ]);
        }
    }

    /// Formats the state that must survive a coordinator failover, for tests. Regex matches are
    /// omitted because the new coordinator recomputes them.
    #[cfg(test)]
    pub(in crate::groups) fn durable(&self) -> String {
        let targets = self
            .targets
            .iter()
            .filter(|(_, target)| !target.is_empty())
            .collect::<Vec<_>>();
        let members = self
            .members
            .iter()
            .map(|(id, member)| (id, &member.metadata, &member.current))
            .collect::<Vec<_>>();
        let group = (
            self.epoch,
            self.digest,
            self.since,
            self.target_epoch,
            targets,
        );
        let regexes = self
            .regexes
            .iter()
            .map(|(regex, (members, _))| (regex, members))
            .collect::<Vec<_>>();
        format!(
            "{:#?}",
            (
                group,
                members,
                &self.owners,
                &self.instances,
                &self.subscribers_by_topic,
                regexes
            )
        )
    }

    /// Looks up a member by ID. If `instance_id` is given, it must belong to that member.
    pub(super) fn find_member(
        &self,
        id: &Text,
        instance_id: Option<&Text>,
    ) -> Result<&Member, GroupError> {
        if let Some(instance) = instance_id {
            match self.instances.get(instance) {
                None => {
                    return reject(
                        ErrorCode::UNKNOWN_MEMBER_ID,
                        format!(
                            "Group {} has no member with instance id {instance}.",
                            self.id
                        ),
                    );
                }
                Some(owner) if owner != id => {
                    return reject(
                        ErrorCode::FENCED_INSTANCE_ID,
                        format!("Instance id {instance} belongs to member {owner} now."),
                    );
                }
                Some(_) => {}
            }
        }

        let unknown = || GroupError {
            code: ErrorCode::UNKNOWN_MEMBER_ID,
            message: format!("Member {id} is not a member of group {}.", self.id),
        };
        self.members.get(id).ok_or_else(unknown)
    }

    /// Checks whether a member may commit offsets for `partitions` at the epoch given in its
    /// request.
    ///
    /// # Errors
    /// Returns the error code with which the commit is rejected.
    pub fn check_commit(
        &self,
        of: &MemberIdentity,
        knows_member_epochs: bool,
        partitions: impl IntoIterator<Item = (TopicId, i32)>,
    ) -> Result<(), ErrorCode> {
        let epoch = of.generation;
        if epoch < 0 && self.members.is_empty() {
            return Ok(());
        }
        // A static member that was replaced must get FENCED_INSTANCE_ID. On UNKNOWN_MEMBER_ID it
        // would rejoin and displace its replacement.
        let is_replaced = || {
            of.instance_id
                .as_ref()
                .is_some_and(|instance| self.instances.contains_key(instance))
        };
        let Some(member) = self.members.get(&of.member_id) else {
            let replaced = !of.member_id.is_empty() && is_replaced();
            return Err(if replaced {
                ErrorCode::FENCED_INSTANCE_ID
            } else {
                ErrorCode::UNKNOWN_MEMBER_ID
            });
        };
        if !member.is_classic() && !knows_member_epochs {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }

        let stale = if member.is_classic() {
            ErrorCode::ILLEGAL_GENERATION
        } else {
            ErrorCode::STALE_MEMBER_EPOCH
        };
        let now = member.current.epoch;
        // An older epoch is accepted if the member has owned the partition continuously since that
        // epoch (KIP-1251).
        let has_had = |(topic, partition)| {
            member
                .current
                .epoch_of(topic, partition)
                .is_some_and(|since| since <= epoch)
        };
        let is_right = epoch == now || (epoch < now && partitions.into_iter().all(has_had));
        if is_right { Ok(()) } else { Err(stale) }
    }

    /// Checks whether a member may fetch offsets at `epoch`. A request with neither a member ID nor
    /// an epoch is always allowed.
    ///
    /// # Errors
    /// Returns an error code if the member is unknown or its epoch does not match.
    pub fn check_fetch(&self, member_id: Option<&Text>, epoch: i32) -> Result<(), ErrorCode> {
        let Some(id) = member_id else {
            return if epoch < 0 {
                Ok(())
            } else {
                Err(ErrorCode::UNKNOWN_MEMBER_ID)
            };
        };
        let member = self.members.get(id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        match member.current.epoch == epoch {
            true => Ok(()),
            false if member.is_classic() => Err(ErrorCode::ILLEGAL_GENERATION),
            false => Err(ErrorCode::STALE_MEMBER_EPOCH),
        }
    }
}

/// The topic metadata version that a group last checked, and the time of that check.
#[derive(Clone, Copy, Debug)]
pub(super) struct MetadataCheck {
    pub(super) version: u64,
    pub(super) at: Moment,
}
