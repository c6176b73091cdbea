//! Planted bugs that the group checks must catch. Each breaks one coordinator rule by altering
//! requests, loaded state or committed records.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ottla_base::ids::PartitionId;
use ottla_coordinator::CoordinatorFaultHook;
use ottla_protocol::messages::{
    ConsumerGroupHeartbeatRequest, HeartbeatRequest, JoinGroupRequest, OffsetCommitRequest,
    StreamsGroupHeartbeatRequest, SyncGroupRequest,
};
use ottla_protocol::value::Text;
use ottla_state::groups::consumer::record::{CurrentValue, MemberValue, decode, record};
use ottla_state::groups::record::{GroupPart, GroupValue, Key, Phase, Record, decode_key};
use ottla_state::groups::shard::GroupShard;
use ottla_state::groups::{Effects, GroupResponse, Ticket};
use ottla_state::last_values::LastValues;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Responses are sent before their records are committed.
    AnsweredFirst,
    /// The last record of a coordinator's batch is left out.
    LastRecordLeftOut,
    /// A generation is stored only with its assignments, after its members have learned of it.
    GenerationStoredLate,
    /// A leave is not stored: the next coordinator still finds the member.
    LeaveNotStored,
    /// A generation without assignments is loaded as one that has them.
    PhaseForgotten,
    /// Static members are loaded without their instance ids.
    InstancesForgotten,
    /// All waiting members get the same assignment.
    ShareOfAnother,
    /// Groups are loaded from an old checkpoint, without the later records.
    LoadedFromOldCheckpoint,
    /// A commit is accepted in any generation.
    GenerationNotChecked,
    /// A rebalance waits only 1 ms for members to rejoin.
    RebalanceNotWaited,
    /// Session timeouts are in seconds instead of milliseconds.
    SessionInSeconds,
    /// Static members are treated as dynamic ones.
    InstanceIdIgnored,
    /// A partition or task is released as soon as its owner is asked to revoke it.
    RevocationNotAwaited,
    /// Partitions with a pending revocation are released after a restart.
    RevocationForgotten,
    /// A member's later epochs are not stored.
    EpochNotStored,
    /// A commit is accepted at any member epoch.
    EpochNotChecked,
    /// Target assignments are not stored.
    TargetNotStored,
    /// A static member that leaves temporarily is removed.
    AwayForGood,
    /// Each member of a streams group counts as a process of its own.
    ProcessIdIgnored,
    /// A warm-up task never counts as caught up.
    TaskOffsetsIgnored,
}

/// A proxy between clients, coordinators and logs that injects the planted bug, if any, and can
/// reject commits.
#[derive(Default)]
pub struct CoordinatorProxy {
    bug: Option<Bug>,
    refuses: AtomicBool,
    /// The newest generation of each group, or the newest epoch of each member.
    newest: Mutex<BTreeMap<String, i32>>,
    /// The state that each coordinator loaded last.
    checkpoints: Mutex<BTreeMap<PartitionId, LastValues>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl CoordinatorProxy {
    pub fn new(bug: Option<Bug>) -> Self {
        Self {
            bug,
            ..Self::default()
        }
    }

    /// Sets whether the coordinators' commits are rejected.
    pub fn refuse(&self, refuses: bool) {
        self.refuses.store(refuses, Ordering::Relaxed);
    }

    /// Alters a request on its way to the broker, if the planted bug requires it.
    pub fn asked(&self, request: &mut dyn Any) {
        match self.bug {
            Some(Bug::GenerationNotChecked) => self.take_for_newest(request),
            Some(Bug::SessionInSeconds) => {
                if let Some(join) = request.downcast_mut::<JoinGroupRequest>() {
                    join.session_timeout_ms *= 1000;
                }
            }
            Some(Bug::RebalanceNotWaited) => {
                if let Some(join) = request.downcast_mut::<JoinGroupRequest>() {
                    join.rebalance_timeout_ms = 1;
                }
            }
            Some(Bug::InstanceIdIgnored) => ignore_instance(request),
            Some(Bug::RevocationNotAwaited) => {
                if let Some(beat) = request
                    .downcast_mut::<ConsumerGroupHeartbeatRequest>()
                    .filter(|beat| beat.member_epoch > 0)
                {
                    beat.topic_partitions = Some(Vec::new());
                } else if let Some(beat) = request.downcast_mut::<StreamsGroupHeartbeatRequest>() {
                    beat.active_tasks = Some(Vec::new());
                    beat.standby_tasks.get_or_insert_default();
                    beat.warmup_tasks.get_or_insert_default();
                }
            }
            Some(Bug::ProcessIdIgnored) => {
                if let Some(beat) = request.downcast_mut::<StreamsGroupHeartbeatRequest>() {
                    beat.process_id = Some(beat.member_id.clone());
                }
            }
            Some(Bug::TaskOffsetsIgnored) => {
                if let Some(beat) = request.downcast_mut::<StreamsGroupHeartbeatRequest>() {
                    beat.task_offsets = None;
                }
            }
            Some(Bug::AwayForGood) => {
                if let Some(beat) = request.downcast_mut::<ConsumerGroupHeartbeatRequest>() {
                    beat.member_epoch = beat.member_epoch.max(-1);
                }
            }
            Some(Bug::EpochNotChecked) => {
                if let Some(commit) = request.downcast_mut::<OffsetCommitRequest>()
                    && let Some(epoch) = lock(&self.newest).get(&*commit.member_id)
                {
                    commit.generation_id_or_member_epoch = *epoch;
                }
            }
            _ => {}
        }
    }

    fn take_for_newest(&self, request: &mut dyn Any) {
        let mut newest = lock(&self.newest);
        if let Some(sync) = request.downcast_ref::<SyncGroupRequest>() {
            let generation = newest.entry(sync.group_id.to_string()).or_default();
            *generation = sync.generation_id.max(*generation);
        } else if let Some(commit) = request.downcast_mut::<OffsetCommitRequest>()
            && commit.generation_id_or_member_epoch >= 0
            && let Some(generation) = newest.get(&*commit.group_id)
        {
            commit.generation_id_or_member_epoch = *generation;
        }
    }
}

impl CoordinatorProxy {
    fn note_epochs(&self, answers: &[(Ticket, GroupResponse)]) {
        for (_, answer) in answers {
            if let GroupResponse::Heartbeat(told) = answer
                && let Some(member) = told.member_id.as_ref().filter(|_| told.member_epoch > 0)
            {
                lock(&self.newest).insert(member.to_string(), told.member_epoch);
            }
        }
    }
}

fn ignore_instance(request: &mut dyn Any) {
    if let Some(join) = request.downcast_mut::<JoinGroupRequest>() {
        join.group_instance_id = None;
    } else if let Some(sync) = request.downcast_mut::<SyncGroupRequest>() {
        sync.group_instance_id = None;
    } else if let Some(heartbeat) = request.downcast_mut::<HeartbeatRequest>() {
        heartbeat.group_instance_id = None;
    } else if let Some(commit) = request.downcast_mut::<OffsetCommitRequest>() {
        commit.group_instance_id = None;
    }
}

impl CoordinatorFaultHook<GroupShard> for CoordinatorProxy {
    fn loads(&self, id: PartitionId, committed: &LastValues) -> Option<LastValues> {
        match self.bug? {
            Bug::PhaseForgotten => Some(with_groups(committed, |group| group.phase = 0)),
            Bug::InstancesForgotten => Some(with_groups(&without_instances(committed), |group| {
                group
                    .members
                    .iter_mut()
                    .for_each(|member| member.group_instance_id = None);
            })),
            Bug::RevocationForgotten => Some(without_revocations(committed)),
            Bug::LoadedFromOldCheckpoint => lock(&self.checkpoints).insert(id, committed.clone()),
            _ => None,
        }
    }

    fn decided(&self, out: &mut Effects) -> Vec<(Ticket, GroupResponse)> {
        match self.bug {
            Some(Bug::AnsweredFirst) => return std::mem::take(&mut out.answers),
            Some(Bug::LastRecordLeftOut) if out.records.len() > 1 => drop(out.records.pop()),
            Some(Bug::GenerationStoredLate) => {
                out.records
                    .retain(|record| phase_of(record) != Some(Phase::Completing));
            }
            Some(Bug::ShareOfAnother) => tell_one_share(&mut out.answers),
            Some(Bug::EpochNotStored) => out.records.retain(|record| !is_later_epoch(record)),
            Some(Bug::TargetNotStored) => {
                out.records.retain(|record| {
                    record.value.is_none()
                        || !matches!(part_of(&record.key), Some((_, GroupPart::Target(_))))
                });
            }
            Some(Bug::EpochNotChecked) => self.note_epochs(&out.answers),
            Some(Bug::LeaveNotStored) => out
                .records
                .retain(|record| phase_of(record) != Some(Phase::Preparing)),
            _ => {}
        }
        Vec::new()
    }

    fn refuses(&self) -> bool {
        self.refuses.load(Ordering::Relaxed)
    }
}

fn tell_one_share(answers: &mut [(Ticket, GroupResponse)]) {
    let mut one = None;
    for (_, answer) in answers {
        if let GroupResponse::Sync(sync) = answer
            && !sync.assignment.is_empty()
        {
            sync.assignment = one.get_or_insert_with(|| sync.assignment.clone()).clone();
        }
    }
}

/// Returns a group's phase, if this is the record of a group.
fn phase_of(record: &Record) -> Option<Phase> {
    let is_group = matches!(decode_key(&record.key), Ok(Key::Group(_)));
    let value = record.value.as_ref().filter(|_| is_group)?;
    GroupValue::decode(value)
        .ok()
        .map(|group| Phase::from_number(group.phase))
}

/// Returns a copy of `values` with `change` applied to every group.
fn with_groups(values: &LastValues, change: impl Fn(&mut GroupValue)) -> LastValues {
    let mut changed = values.clone();
    for (key, value) in values.with_prefix(&[]) {
        if let (Ok(Key::Group(_)), Ok(mut group)) = (decode_key(key), GroupValue::decode(value)) {
            change(&mut group);
            let phase = Phase::from_number(group.phase);
            changed.put(key, Some(&group.encode(phase)));
        }
    }
    changed
}

/// Returns the consumer group, and its part, that a record is about.
fn part_of(key: &[u8]) -> Option<(Text, GroupPart)> {
    match decode_key(key) {
        Ok(Key::Consumer { group, part }) => Some((group, part)),
        _ => None,
    }
}

/// Returns whether this record stores a member epoch other than the member's first.
fn is_later_epoch(record: &Record) -> bool {
    let is_current = matches!(part_of(&record.key), Some((_, GroupPart::Current(_))));
    let value = record
        .value
        .as_ref()
        .filter(|_| is_current)
        .and_then(|value| decode::<CurrentValue>(value).ok());
    value.is_some_and(|value| value.previous_epoch > 0)
}

/// Returns a copy of `values` in which the records returned by `change` replace the old ones.
fn with_parts(
    values: &LastValues,
    change: impl Fn(&Text, &GroupPart, &[u8]) -> Option<Record>,
) -> LastValues {
    let mut changed = values.clone();
    for (key, value) in values.with_prefix(&[]) {
        if let Some((group, part)) = part_of(key)
            && let Some(record) = change(&group, &part, value)
        {
            changed.put(&record.key, record.value.as_deref());
        }
    }
    changed
}

fn without_instances(values: &LastValues) -> LastValues {
    with_parts(values, |group, part, value| {
        let mut says: MemberValue = decode(value)
            .ok()
            .filter(|_| matches!(part, GroupPart::Member(_)))?;
        says.instance_id = None;
        Some(record(group, part, &says))
    })
}

fn without_revocations(values: &LastValues) -> LastValues {
    with_parts(values, |group, part, value| {
        let mut current: CurrentValue = decode(value)
            .ok()
            .filter(|_| matches!(part, GroupPart::Current(_)))?;
        current.revoking.clear();
        Some(record(group, part, &current))
    })
}
