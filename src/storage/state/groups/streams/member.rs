//! One stream thread: its current assignment, its timeouts and its reported offsets.

use std::collections::BTreeMap;

use super::record::{MemberMetadata, MemberValue, loaded_tasks, stored_task};
use super::task::{Grant, Role, Task};
use crate::groups::Moment;
use crate::groups::record::encode;

/// The epoch of a static member that has left temporarily.
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;

#[derive(Clone, Debug, Default)]
pub(super) struct Member {
    pub(super) metadata: MemberMetadata,
    pub(super) epoch: i32,
    pub(super) previous_epoch: i32,
    pub(super) assigned: BTreeMap<Task, Grant>,
    /// The tasks that it was asked to give up. An active task that becomes a standby task is also
    /// in `assigned`.
    pub(super) revoking: BTreeMap<Task, Grant>,
    /// Whether `assigned` is its whole target assignment at `epoch`. Not persisted.
    pub(super) is_complete: bool,
    /// The checksum of the last topology that could not run, and that its own failed to replace.
    /// Not persisted.
    pub(super) has_challenged: Option<i32>,
    pub(super) session_ends: Moment,
    pub(super) revoke_by: Option<Moment>,
    /// The changelog offsets and end offsets that it last reported. Not persisted.
    pub(super) offsets: BTreeMap<Task, i64>,
    pub(super) end_offsets: BTreeMap<Task, i64>,
    /// For each warm-up task in its target, the time until which its first report is awaited.
    pub(super) reports_due: BTreeMap<Task, Moment>,
}

impl Member {
    pub(super) fn loaded(value: MemberValue) -> Self {
        Self {
            metadata: value.metadata,
            epoch: value.epoch,
            previous_epoch: value.previous_epoch,
            assigned: loaded_tasks(value.assigned),
            revoking: loaded_tasks(value.revoking),
            ..Self::default()
        }
    }

    pub(super) fn value(&self) -> MemberValue {
        let stored = |tasks: &BTreeMap<Task, Grant>| {
            let tasks = tasks.iter().map(|(task, grant)| stored_task(*task, *grant));
            tasks.collect()
        };
        MemberValue {
            metadata: self.metadata.clone(),
            epoch: self.epoch,
            previous_epoch: self.previous_epoch,
            assigned: stored(&self.assigned),
            revoking: stored(&self.revoking),
        }
    }

    pub(super) fn deadline(&self) -> Moment {
        self.revoke_by
            .map_or(self.session_ends, |at| at.min(self.session_ends))
    }

    pub(super) fn start_revocation(&mut self, now: Moment) {
        let timeout_ms = u64::try_from(self.metadata.rebalance_timeout_ms).unwrap_or(0);
        self.revoke_by = (!self.revoking.is_empty()).then(|| now.after(timeout_ms));
    }

    pub(super) fn tasks(&self) -> impl Iterator<Item = (Task, Role)> {
        self.assigned
            .iter()
            .map(|(task, grant)| (*task, grant.role))
    }

    /// Iterates over the tasks of which it may have a copy.
    pub(super) fn held(&self) -> impl Iterator<Item = Task> {
        let revoked = self.revoking.keys();
        let only_revoked = revoked.filter(|task| !self.assigned.contains_key(task));
        self.assigned.keys().chain(only_revoked).copied()
    }

    /// Returns the epoch since which it may have been processing a task.
    pub(super) fn active_since(&self, task: Task) -> Option<i32> {
        let grants = [&self.assigned, &self.revoking].map(|tasks| tasks.get(&task));
        let active = grants
            .into_iter()
            .flatten()
            .find(|it| it.role == Role::Active);
        active.map(|grant| grant.since)
    }

    /// Returns whether a task should move to this member without a further warm-up.
    pub(super) fn is_caught_up(&self, task: Task, acceptable_lag: i64, now: Moment) -> bool {
        // Kafka Streams sends a negative number or the maximum for an offset that it does not know.
        let known = |offsets: &BTreeMap<Task, i64>| {
            let offset = offsets.get(&task).copied();
            offset.filter(|offset| (0..i64::MAX).contains(offset))
        };
        match known(&self.end_offsets) {
            Some(end) => end - known(&self.offsets).unwrap_or(0) <= acceptable_lag,
            None => self.reports_due.get(&task).is_some_and(|due| *due <= now),
        }
    }
}

/// Returns what a member counts against the size limit of its group.
pub(super) fn size_bytes(metadata: &MemberMetadata) -> usize {
    encode(0, 0, metadata).len()
}
