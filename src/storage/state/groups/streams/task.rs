//! Tasks, and the roles in which members hold them.

use std::collections::BTreeMap;

/// One partition of a subtopology.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Task {
    /// An index into the topology's subtopologies.
    pub(super) subtopology: u16,
    pub(super) partition: i32,
}

/// What a member does with a task. The numbers are persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// Processes the task's records.
    Active = 0,
    /// Keeps a copy of the task's state, for a failover.
    Standby = 1,
    /// Builds a copy of the task's state, in order to become active.
    Warmup = 2,
}

impl Role {
    pub(super) const ALL: [Self; 3] = [Self::Active, Self::Standby, Self::Warmup];
}

/// The role in which a member holds a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    pub(super) role: Role,
    /// The member epoch since which it has had this role.
    pub(super) since: i32,
}

/// The tasks of one member.
pub(super) type Tasks = BTreeMap<Task, Role>;
