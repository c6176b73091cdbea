//! The state of a streams group, its timeouts and its persistence.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{PartitionIndex, Timestamp};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::streams_group_heartbeat::EndpointToPartitions;
use ottla_protocol::value::Text;

use super::layout::Layout;
use super::member::{Member, STATIC_LEAVE_EPOCH, size_bytes};
use super::record::{
    EPOCH, EpochValue, MEMBER, StreamsKey, TARGET, TOPOLOGY, TargetValue, loaded_tasks, record,
    tombstone,
};
use super::task::{Task, Tasks};
use super::topology::Topology;
use crate::groups::classic::MemberIdentity;
use crate::groups::consumer::record::decode;
use crate::groups::response::Effects;
use crate::groups::{Moment, Now, Topics};

/// Where interactive queries find each partition.
#[derive(Clone, Debug)]
pub(super) struct Endpoints {
    /// A positive checksum of `partitions`, or 0 if there is no endpoint.
    pub(super) epoch: i32,
    pub(super) partitions: Vec<EndpointToPartitions>,
}

/// A group that uses the streams protocol (KIP-1071).
#[derive(Debug)]
pub struct Group {
    pub(super) id: Text,
    pub(super) epoch: i32,
    since: Timestamp,
    pub(super) shutdown_requester: Option<Text>,
    pub(super) topology: Topology,
    pub(super) layout: Layout,
    /// The metadata version that `layout` is from.
    pub(super) layout_version: Option<u64>,
    pub(super) members: BTreeMap<Text, Member>,
    /// The member IDs of static members, keyed by instance ID.
    pub(super) instances: BTreeMap<Text, Text>,
    /// The members that may have a copy of each task.
    pub(super) holders: BTreeMap<Task, Vec<Text>>,
    /// The total size of the members' metadata.
    pub(super) member_bytes: usize,
    pub(super) target_epoch: i32,
    /// A checksum of what the target assignment depends on, besides the members.
    pub(super) target_inputs: i32,
    pub(super) targets: BTreeMap<Text, Tasks>,
    /// The end of the initial rebalance delay, or of the pause after a large assignment.
    pub(super) no_target_before: Moment,
    /// Computed on demand.
    pub(super) endpoints: Option<Endpoints>,
    deadlines: BTreeSet<(Moment, Text)>,
}

impl Group {
    /// Creates an empty group.
    #[must_use]
    pub fn new(id: Text, now: Now) -> Self {
        Self {
            id,
            // As in Kafka, the first member starts epoch 2.
            epoch: 1,
            since: now.wall,
            shutdown_requester: None,
            topology: Topology::new(Default::default()).expect("an empty topology is valid"),
            layout: Layout::default(),
            layout_version: None,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            holders: BTreeMap::new(),
            member_bytes: 0,
            target_epoch: 1,
            target_inputs: 0,
            targets: BTreeMap::new(),
            no_target_before: Moment::default(),
            endpoints: None,
            deadlines: BTreeSet::new(),
        }
    }

    /// Restores one of the group's records, in any order. Fails if it cannot be decoded.
    pub(in crate::groups) fn restore_part(
        &mut self,
        key: &StreamsKey,
        value: &[u8],
    ) -> Result<(), Box<dyn std::error::Error>> {
        match key.part {
            EPOCH => {
                let value: EpochValue = decode(value)?;
                (self.epoch, self.since) = (value.epoch, Timestamp(value.since));
                self.shutdown_requester = value.shutdown_requester;
            }
            TOPOLOGY => self.topology = Topology::new(decode(value)?).map_err(|it| it.message)?,
            TARGET => {
                let value: TargetValue = decode(value)?;
                (self.target_epoch, self.target_inputs) = (value.epoch, value.inputs);
                for target in value.members {
                    let tasks = loaded_tasks(target.tasks).into_iter();
                    let tasks = tasks.map(|(task, grant)| (task, grant.role));
                    self.targets
                        .insert(target.member.detached(), tasks.collect());
                }
            }
            MEMBER => {
                let member = Member::loaded(decode(value)?);
                self.members.insert(key.member.detached(), member);
            }
            other => return Err(format!("unknown part {other}").into()),
        }
        Ok(())
    }

    /// Rebuilds the derived state after all records have been restored. All timeouts restart.
    pub(in crate::groups) fn finish_restore(&mut self, now: Now, topics: &dyn Topics) {
        let config = topics.group_config(&self.id);
        let epochs = self.members.values().map(|member| member.epoch);
        self.epoch = epochs.fold(self.epoch.max(self.target_epoch), i32::max);
        // Only some records of the last round may have been committed.
        if self.epoch == self.target_epoch && !self.members.keys().eq(self.targets.keys()) {
            self.epoch = self.epoch.saturating_add(1);
        }
        self.rebuild_holders();

        for (id, member) in &mut self.members {
            let target = self.targets.get(id).into_iter().flatten();
            member.is_complete = member.tasks().eq(target.map(|(task, role)| (*task, *role)));
            member.session_ends = now.moment.after(config.streams.session_ms);
            member.start_revocation(now.moment);
            self.deadlines.insert((member.deadline(), id.clone()));
            self.member_bytes += size_bytes(&member.metadata);
            if let Some(instance) = &member.metadata.instance_id
                && (member.epoch != STATIC_LEAVE_EPOCH || !self.instances.contains_key(instance))
            {
                self.instances.insert(instance.clone(), id.clone());
            }
        }
        self.await_reports(now, &config.streams);
        self.refresh_layout(topics);
    }

    /// Returns the name of the group's state.
    #[must_use]
    pub fn state_name(&self) -> &'static str {
        let is_reconciled = |member: &Member| self.is_reconciled(member);
        if self.members.is_empty() {
            "Empty"
        } else if self.layout.problem.is_some() {
            "NotReady"
        } else if self.epoch > self.target_epoch {
            "Assigning"
        } else if self.members.values().all(is_reconciled) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub(super) fn is_reconciled(&self, member: &Member) -> bool {
        member.epoch == self.epoch && member.is_complete && member.revoking.is_empty()
    }

    /// Returns whether a member has another topology than the group, and therefore gets no tasks.
    pub(super) const fn is_stale(&self, member: &Member) -> bool {
        member.metadata.topology_checksum != self.topology.checksum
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

    /// Returns whether the group has members that read a topic.
    #[must_use]
    pub fn is_subscribed(&self, topic: &str) -> bool {
        !self.members.is_empty() && self.topology.reader_of(topic).is_some()
    }

    /// Returns the earliest deadline that [`Group::expire`] has to handle.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Removes the members whose session or rebalance timeout has expired by `heard_until`.
    pub fn expire(&mut self, now: Now, heard_until: Moment, out: &mut Effects) {
        let due = |(at, id): &(Moment, Text)| (*at <= heard_until).then(|| id.clone());
        let expired: Vec<Text> = self.deadlines.iter().map_while(due).collect();
        self.remove_members(now, &expired, out);
    }

    /// Removes members and starts a new epoch.
    pub(super) fn remove_members(&mut self, now: Now, ids: &[Text], out: &mut Effects) {
        if ids.is_empty() {
            return;
        }
        for id in ids {
            self.take_member(id, out);
        }
        if self.members.is_empty() {
            self.shutdown_requester = None;
        }
        self.bump_epoch(now, out);
    }

    /// Removes a member and releases its tasks.
    pub(super) fn take_member(&mut self, id: &Text, out: &mut Effects) -> Option<Member> {
        let member = self.members.remove(id)?;
        self.deadlines.remove(&(member.deadline(), id.clone()));
        self.member_bytes -= size_bytes(&member.metadata);
        member.held().for_each(|task| self.release(task, id));
        if let Some(instance) = &member.metadata.instance_id
            && self.instances.get(instance) == Some(id)
        {
            self.instances.remove(instance);
        }
        self.endpoints = None;
        out.records.push(tombstone(&self.id, MEMBER, id));
        Some(member)
    }

    /// Adds a member whose tasks are free. The caller stores it.
    pub(super) fn put_member(&mut self, id: &Text, member: Member) {
        self.deadlines.insert((member.deadline(), id.clone()));
        self.member_bytes += size_bytes(&member.metadata);
        for task in member.held() {
            self.holders.entry(task).or_default().push(id.clone());
        }
        let instance = member.metadata.instance_id.clone();
        self.instances.extend(instance.map(|it| (it, id.clone())));
        self.members.insert(id.clone(), member);
        self.endpoints = None;
    }

    /// Changes a member's timeouts, or anything else but its tasks and its metadata.
    pub(super) fn update_member(&mut self, id: &Text, change: impl FnOnce(&mut Member)) {
        let member = self.members.get_mut(id).expect("the member exists");
        self.deadlines.remove(&(member.deadline(), id.clone()));
        change(member);
        self.deadlines.insert((member.deadline(), id.clone()));
    }

    pub(super) fn bump_epoch(&mut self, now: Now, out: &mut Effects) {
        (self.epoch, self.since) = (self.epoch.saturating_add(1), now.wall);
        self.store_epoch(out);
    }

    pub(super) fn store_epoch(&self, out: &mut Effects) {
        let value = EpochValue {
            epoch: self.epoch,
            since: self.since.0,
            shutdown_requester: self.shutdown_requester.clone(),
        };
        (out.records).push(record(&self.id, EPOCH, &Text::default(), Some(&value)));
    }

    pub(super) fn store_member(&self, id: &Text, out: &mut Effects) {
        let value = self.members[id].value();
        out.records.push(record(&self.id, MEMBER, id, Some(&value)));
    }

    /// Appends tombstones for the records of a group without members.
    pub(in crate::groups) fn delete_all_records(&self, out: &mut Effects) {
        let tombstone = |part| tombstone(&self.id, part, &Text::default());
        out.records.extend([TARGET, TOPOLOGY, EPOCH].map(tombstone));
    }

    /// Checks whether a member may commit offsets for `partitions` at the epoch in its request. An
    /// older epoch is accepted if the member has been processing the tasks since then.
    pub(in crate::groups) fn check_commit<'a>(
        &self,
        of: &MemberIdentity,
        knows_member_epochs: bool,
        mut partitions: impl Iterator<Item = (&'a Text, PartitionIndex)>,
    ) -> Result<(), ErrorCode> {
        let epoch = of.generation;
        if epoch < 0 && self.members.is_empty() {
            return Ok(());
        }
        let member = self.members.get(&of.member_id);
        let member = member.ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        if !knows_member_epochs {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        let has_been_active = |(topic, PartitionIndex(partition)): (&Text, _)| {
            let task = |subtopology| Task {
                subtopology,
                partition,
            };
            let task = self
                .topology
                .reader_of(&crate::groups::scoped::local_name(topic))
                .map(task);
            let since = task.and_then(|task| member.active_since(task));
            since.is_some_and(|since| since <= epoch)
        };
        let is_older = (0..member.epoch).contains(&epoch);
        match (epoch == member.epoch && epoch >= 0) || (is_older && partitions.all(has_been_active))
        {
            true => Ok(()),
            false => Err(ErrorCode::STALE_MEMBER_EPOCH),
        }
    }

    /// Checks whether a client may fetch offsets. One that names no member always may.
    pub(in crate::groups) fn check_fetch(
        &self,
        member_id: Option<&Text>,
        epoch: i32,
    ) -> Result<(), ErrorCode> {
        if member_id.is_none() && epoch < 0 {
            return Ok(());
        }
        match member_id.and_then(|id| self.members.get(id)) {
            None => Err(ErrorCode::UNKNOWN_MEMBER_ID),
            Some(member) if member.epoch == epoch => Ok(()),
            Some(_) => Err(ErrorCode::STALE_MEMBER_EPOCH),
        }
    }
}
