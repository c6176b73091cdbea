//! The state of a group of the consumer protocol: its members, their expiry, and what is stored of it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::member::{self, CurrentAssignment, Member, Timers};
use super::record::{
    CurrentValue, EpochValue, MemberValue, Partitions, RegexValue, TargetEpochValue, TargetValue, decode,
    partitions_of, partitions_value, record, tombstone,
};
use crate::ids::{Timestamp, TopicId};
use crate::machine::groups::answer::Effects;
use crate::machine::groups::classic::MemberIdentity;
use crate::machine::groups::record::{Part, Record};
use crate::machine::groups::setup::Viewer;
use crate::machine::groups::{Moment, Now};
use crate::protocol::error_code::ErrorCode;
use crate::protocol::primitive::DecodeError;
use crate::protocol::value::Text;

/// The state of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It has no members.
    Empty,
    /// The target assignment is of an older epoch.
    Assigning,
    /// Some members have not reached the target yet.
    Reconciling,
    /// Every member has its target assignment.
    Stable,
}

impl State {
    /// The name that clients know.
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

/// Why a request is refused, as the client is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The error.
    pub code: ErrorCode,
    /// The error in words.
    pub message: String,
}

pub(in crate::machine::groups) fn refuse<T>(code: ErrorCode, message: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal { code, message: message.into() })
}

/// A group of the consumer protocol.
#[derive(Debug)]
pub struct Group {
    pub(super) id: Text,
    pub(super) epoch: i32,
    /// A digest of the subscribed topics.
    pub(super) digest: i64,
    since: Timestamp,
    pub(super) target_epoch: i32,
    pub(super) targets: BTreeMap<Text, Partitions>,
    pub(super) members: BTreeMap<Text, Member>,
    /// The member ids of static members, by instance id.
    pub(super) instances: BTreeMap<Text, Text>,
    /// The member that has each partition, or has still to give it up.
    pub(super) owners: BTreeMap<(TopicId, i32), Text>,
    /// How many members subscribe to each topic by name.
    pub(super) subscribers_by_topic: BTreeMap<Text, usize>,
    /// The members' regular expressions: how many members have each, and which topics match.
    pub(super) regexes: BTreeMap<Text, (usize, BTreeSet<Text>)>,
    /// For each expression, the member with whose rights it is matched, and its client unless that may see all. This is
    /// not stored: after a load, the first member with the expression that is heard takes the place.
    pub(super) viewers: BTreeMap<Text, (Text, Option<Viewer>)>,
    /// Expressions whose stored topics are out of date, and when they are stored again.
    pub(super) stale_regexes: BTreeMap<Text, Moment>,
    /// The state of the cluster's topics that `digest` and `regexes` are based on.
    pub(super) seen: Option<Seen>,
    /// The next deadline of each member.
    deadlines: BTreeSet<(Moment, Text)>,
    /// No new target is computed before this: it takes time, and other requests wait meanwhile.
    pub(super) no_target_before: Moment,
    /// When a new target is due, if one is.
    pub(super) retarget_at: Option<Moment>,
}

impl Group {
    /// Makes a group without members.
    #[must_use]
    pub fn new(id: Text, now: Now) -> Self {
        Self {
            id,
            // As in Kafka, there is a target from the beginning, and the first member begins epoch 2.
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

    /// Restores a stored part of the group. Parts may come in any order.
    ///
    /// # Errors
    /// When the part cannot be read.
    pub fn restore_part(&mut self, part: Part, value: &[u8]) -> Result<(), DecodeError> {
        match part {
            Part::Epoch => {
                let value: EpochValue = decode(value)?;
                (self.epoch, self.digest) = (value.epoch, value.metadata_hash);
                self.since = Timestamp(value.since);
            }
            Part::TargetEpoch => self.target_epoch = decode::<TargetEpochValue>(value)?.epoch,
            Part::Member(id) => self.member_stored(id).metadata = decode(value)?,
            Part::Current(id) => {
                self.member_stored(id).current = CurrentAssignment::stored(decode::<CurrentValue>(value)?)
            }
            Part::Target(id) => {
                self.targets.insert(id.detached(), partitions_of(decode::<TargetValue>(value)?.partitions));
            }
            Part::Regex(regex) => {
                let topics = decode::<RegexValue>(value)?.topics.iter().map(Text::detached).collect();
                self.regexes.insert(regex.detached(), (0, topics));
            }
        }
        Ok(())
    }

    fn member_stored(&mut self, id: Text) -> &mut Member {
        self.members.entry(id.detached()).or_insert_with(|| Member::new(MemberValue::default()))
    }

    /// Completes the group after all its parts were restored. All sessions begin anew.
    pub fn finish_restore(&mut self, now: Now, session_ms: u64) {
        self.own_what_is_stored();
        let epochs = self.members.values().map(|member| member.current.epoch);
        self.epoch = epochs.fold(self.epoch.max(self.target_epoch), i32::max);
        for (id, member) in &mut self.members {
            self.instances.extend(member.metadata.instance_id.clone().map(|instance| (instance, id.clone())));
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
            self.deadlines.extend(member.timers.first().map(|at| (at, id.clone())));
        }
    }

    /// Gives each stored partition one owner: a member that may use it comes before one that has to give it up.
    fn own_what_is_stored(&mut self) {
        for gives_up in [false, true] {
            for (id, member) in &mut self.members {
                let standing = &mut member.current;
                let held = if gives_up { &mut standing.revoking } else { &mut standing.assigned };
                for (topic, partitions) in &mut *held {
                    partitions.retain(|partition, _| match self.owners.entry((*topic, *partition)) {
                        Entry::Vacant(free) => {
                            free.insert(id.clone());
                            true
                        }
                        Entry::Occupied(_) => false,
                    });
                }
                held.retain(|_, partitions| !partitions.is_empty());
            }
        }
    }

    /// Its state.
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

    /// How many members it has.
    #[must_use]
    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// Since when it has been at its epoch.
    #[must_use]
    pub const fn since(&self) -> Timestamp {
        self.since
    }

    /// Whether it has members, and all are of the classic protocol.
    #[must_use]
    pub fn is_all_classic(&self) -> bool {
        !self.members.is_empty() && self.members.values().all(Member::is_classic)
    }

    /// When [`Group::expire`] has something to do.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        [self.deadlines.first().map(|(at, _)| *at), self.retarget_at].into_iter().flatten().min()
    }

    /// Does what was due by `heard_until`: removes members that were silent, or kept partitions, for too long.
    pub fn expire(
        &mut self,
        now: Now,
        heard_until: Moment,
        topics: &dyn crate::machine::groups::Topics,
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
        topics: &dyn crate::machine::groups::Topics,
        out: &mut Effects,
    ) {
        for id in ids {
            let Some(member) = self.members.remove(id) else { continue };
            if let Some(at) = member.timers.first() {
                self.deadlines.remove(&(at, id.clone()));
            }
            member.current.held().for_each(|partition| drop(self.owners.remove(&partition)));
            self.forget_instance(member.metadata.instance_id.as_ref(), id);
            self.forget_subscription(&member.metadata, out);
            self.targets.remove(id);
            self.forget_records(id, out);
        }
        if !ids.is_empty() {
            self.digest = self.digest_of(topics);
            self.next_epoch(now, out);
            if self.members.is_empty() {
                self.mark_target_current(now, out);
            }
        }
    }

    pub(super) fn forget_records(&self, id: &Text, out: &mut Effects) {
        let parts = [Part::Current(id.clone()), Part::Target(id.clone()), Part::Member(id.clone())];
        out.records.extend(parts.iter().map(|part| tombstone(&self.id, part)));
    }

    pub(super) fn next_epoch(&mut self, now: Now, out: &mut Effects) {
        // After two thousand million changes, a group keeps its last target.
        self.epoch = self.epoch.saturating_add(1);
        self.since = now.wall;
        out.records.push(self.epoch_record());
    }

    fn epoch_record(&self) -> Record {
        let value = EpochValue { epoch: self.epoch, metadata_hash: self.digest, since: self.since.0 };
        record(&self.id, &Part::Epoch, &value)
    }

    pub(super) fn target_record(&self, id: &Text) -> Record {
        let partitions = self.targets.get(id).map(partitions_value).unwrap_or_default();
        record(&self.id, &Part::Target(id.clone()), &TargetValue { partitions })
    }

    pub(super) fn member_record(&self, id: &Text) -> Record {
        record(&self.id, &Part::Member(id.clone()), &self.members[id].metadata)
    }

    pub(super) fn current_record(&self, id: &Text) -> Record {
        record(&self.id, &Part::Current(id.clone()), &self.members[id].current.value())
    }

    /// Changes a member's timers, and its deadline with them.
    pub(super) fn set_timers(&mut self, id: &Text, change: impl FnOnce(&mut Timers)) {
        let Some(member) = self.members.get_mut(id) else { return };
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

    /// Changes what a member has, and updates `owners`.
    pub(super) fn set_current_assignment(&mut self, id: &Text, standing: CurrentAssignment) {
        let member = self.members.get_mut(id).expect("it is one of them");
        let before = std::mem::replace(&mut member.current, standing);
        for partition in before.held() {
            self.owners.remove(&partition);
        }
        for partition in member.current.held() {
            let other = self.owners.insert(partition, id.clone());
            assert!(other.is_none(), "dual-owner: {partition:?} of {} is held by {other:?} and {id}", self.id);
        }
    }

    /// Adds tombstones for the whole group.
    pub fn forget_all(&self, out: &mut Effects) {
        self.members.keys().for_each(|id| self.forget_records(id, out));
        let regexes = self.regexes.keys().map(|regex| Part::Regex(regex.clone()));
        let parts = regexes.chain([Part::TargetEpoch, Part::Epoch]);
        out.records.extend(parts.map(|part| tombstone(&self.id, &part)));
    }

    /// Adds records of the whole group.
    pub(super) fn remember_all(&self, now: Now, out: &mut Effects) {
        out.records.push(self.epoch_record());
        let target = TargetEpochValue { epoch: self.target_epoch, at: now.wall.0 };
        out.records.push(record(&self.id, &Part::TargetEpoch, &target));
        for id in self.members.keys() {
            out.records.extend([self.member_record(id), self.target_record(id), self.current_record(id)]);
        }
    }

    /// All that a new leader must know, for tests. It matches expressions by itself.
    #[cfg(test)]
    pub(in crate::machine::groups) fn durable(&self) -> String {
        let targets = self.targets.iter().filter(|(_, target)| !target.is_empty()).collect::<Vec<_>>();
        let members =
            self.members.iter().map(|(id, member)| (id, &member.metadata, &member.current)).collect::<Vec<_>>();
        let group = (self.epoch, self.digest, self.since, self.target_epoch, targets);
        let regexes = self.regexes.iter().map(|(regex, (members, _))| (regex, members)).collect::<Vec<_>>();
        format!("{:#?}", (group, members, &self.owners, &self.instances, &self.subscribers_by_topic, regexes))
    }

    /// The member of this id. If the request names an instance id, it must be that member's.
    pub(super) fn known(&self, id: &Text, instance_id: Option<&Text>) -> Result<&Member, Refusal> {
        if let Some(instance) = instance_id {
            match self.instances.get(instance) {
                None => {
                    return refuse(
                        ErrorCode::UNKNOWN_MEMBER_ID,
                        format!("Group {} has no member with instance id {instance}.", self.id),
                    );
                }
                Some(owner) if owner != id => {
                    return refuse(
                        ErrorCode::FENCED_INSTANCE_ID,
                        format!("Instance id {instance} belongs to member {owner} now."),
                    );
                }
                Some(_) => {}
            }
        }
        let unknown = || Refusal {
            code: ErrorCode::UNKNOWN_MEMBER_ID,
            message: format!("Member {id} is not a member of group {}.", self.id),
        };
        self.members.get(id).ok_or_else(unknown)
    }

    /// Checks whether a member may commit offsets of these partitions at its epoch.
    ///
    /// # Errors
    /// Why not.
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
        // A static member that was replaced must be told so. If it took itself for unknown, it would take its place
        // back.
        let is_replaced = || of.instance_id.as_ref().is_some_and(|instance| self.instances.contains_key(instance));
        let Some(member) = self.members.get(&of.member_id) else {
            let replaced = !of.member_id.is_empty() && is_replaced();
            return Err(if replaced { ErrorCode::FENCED_INSTANCE_ID } else { ErrorCode::UNKNOWN_MEMBER_ID });
        };
        if !member.is_classic() && !knows_member_epochs {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        let stale = if member.is_classic() { ErrorCode::ILLEGAL_GENERATION } else { ErrorCode::STALE_MEMBER_EPOCH };
        let now = member.current.epoch;
        // The member had the partition at that epoch, and has had it ever since (KIP-1251).
        let has_had =
            |(topic, partition)| member.current.epoch_of(topic, partition).is_some_and(|since| since <= epoch);
        let is_right = epoch == now || (epoch < now && partitions.into_iter().all(has_had));
        if is_right { Ok(()) } else { Err(stale) }
    }

    /// Checks whether a member may read offsets at its epoch. A client that names neither may.
    ///
    /// # Errors
    /// Why not.
    pub fn check_fetch(&self, member_id: Option<&Text>, epoch: i32) -> Result<(), ErrorCode> {
        let Some(id) = member_id else {
            return if epoch < 0 { Ok(()) } else { Err(ErrorCode::UNKNOWN_MEMBER_ID) };
        };
        let member = self.members.get(id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        match member.current.epoch == epoch {
            true => Ok(()),
            false if member.is_classic() => Err(ErrorCode::ILLEGAL_GENERATION),
            false => Err(ErrorCode::STALE_MEMBER_EPOCH),
        }
    }
}

/// The cluster's topics that were looked at last, and when.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    pub(super) version: u64,
    pub(super) at: Moment,
}
