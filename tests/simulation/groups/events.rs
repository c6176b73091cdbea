//! The ordered observations of group clients. [`super::check`] searches them for violations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ottla_protocol::error_code::ErrorCode;

use super::group_set::GroupSet;
use super::holds::Holds;
use super::member::Identity;

/// A position in the order of all requests and replies.
pub type LogicalTime = u64;
/// Never, or not known.
pub const NEVER: LogicalTime = LogicalTime::MAX;

/// An offset commit that a client sent. Its metadata holds the commit's number, so that readers can
/// identify the commit.
#[derive(Clone, Debug)]
pub struct Commit {
    pub group: &'static str,
    pub partition: i32,
    pub offset: i64,
    /// The member that commits; empty for a client that is not a member.
    pub member: String,
    /// How many times the member had left or been removed before this commit.
    pub life: u32,
    pub generation: i32,
    pub sent: LogicalTime,
    /// When the reply came, and its code. Without a reply, the offset may be committed now or
    /// later.
    pub told: Option<(LogicalTime, ErrorCode)>,
}

/// An offset that a client read.
#[derive(Clone, Debug)]
pub struct Seen {
    pub group: &'static str,
    pub partition: i32,
    /// The offset and its metadata; `None` if nothing was committed.
    pub found: Option<(i64, String)>,
    pub sent: LogicalTime,
    pub told: LogicalTime,
}

/// A generation that a member joined.
#[derive(Clone, Debug)]
pub struct Joined {
    pub group: &'static str,
    pub generation: i32,
    /// The generation's leader. In the consumer protocol there is none, and `generation` is the
    /// member's own epoch.
    pub leader: Option<String>,
    pub member: String,
    /// How many times the member had left or been removed before this join.
    pub life: u32,
    pub sent: LogicalTime,
    pub told: LogicalTime,
}

/// An epoch that a client read, of a member or of a group.
#[derive(Clone, Debug)]
pub struct Shown {
    pub group: &'static str,
    /// `None` for the group's own epoch.
    pub member: Option<String>,
    pub epoch: i32,
    pub sent: LogicalTime,
    pub told: LogicalTime,
}

/// An assignment that a member got.
#[derive(Clone, Debug)]
pub struct Assignment {
    pub group: &'static str,
    pub generation: i32,
    pub member: String,
    pub partitions: BTreeSet<i32>,
    /// The generation for which the leader computed the assignment, if embedded in the assignment.
    pub made_for: Option<i32>,
}

/// A member that left or was removed from its group. If it rejoins, it has a different `life`.
#[derive(Clone, Debug)]
pub struct Removed {
    pub group: &'static str,
    pub member: String,
    pub life: u32,
    pub told: LogicalTime,
}

/// A generation that the coordinator reported to one of its members as ended.
#[derive(Clone, Debug)]
pub struct Over {
    pub group: &'static str,
    pub generation: i32,
    pub told: LogicalTime,
}

/// Everything that the clients of groups saw in a run.
#[derive(Default)]
pub struct Events {
    clock: LogicalTime,
    pub commits: Vec<Commit>,
    pub seen: Vec<Seen>,
    pub joined: Vec<Joined>,
    pub shares: Vec<Assignment>,
    pub removed: Vec<Removed>,
    pub over: Vec<Over>,
    pub shown: Vec<Shown>,
    pub holds: Holds,
    /// Instance ids by member id, for member ids that do not contain the instance id, such as those
    /// of classic members in a consumer group.
    pub instances: BTreeMap<String, String>,
    /// How often a member of the consumer protocol was fenced.
    pub fenced: usize,
    /// How often a member was asked to revoke partitions.
    pub revoked: usize,
    /// How often a standby task, and a warm-up task, became active on its member.
    pub promoted: usize,
    pub warmed_up: usize,
    /// Violations that were found during the run.
    pub found: Vec<String>,
    /// The number of requests without a response.
    pub lost: usize,
    /// The last known coordinator of each group, and how often one was replaced.
    pub coordinators: BTreeMap<&'static str, i32>,
    pub failovers: usize,
    /// The number of member events during churn.
    pub happened: usize,
    /// How often all groups kept their generations, when they had no reason to rebalance.
    pub kept: usize,
}

/// The events of one run, shared by its clients.
#[derive(Clone, Default)]
pub struct Log(Arc<Mutex<Events>>);

impl Log {
    pub fn lock(&self) -> MutexGuard<'_, Events> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Advances and returns the logical time.
    pub fn now(&self) -> LogicalTime {
        self.lock().now()
    }
}

impl Events {
    pub fn now(&mut self) -> LogicalTime {
        self.clock += 1;
        self.clock
    }

    /// Returns the instance id of a static member, or the member id of a dynamic one.
    pub fn whose<'a>(&'a self, member: &'a str) -> &'a str {
        self.instances
            .get(member)
            .map_or_else(|| who(member), String::as_str)
    }

    /// Records which broker coordinates a group.
    pub fn coordinates(&mut self, group: &'static str, broker: i32) {
        let before = self.coordinators.insert(group, broker);
        self.failovers += usize::from(before.is_some_and(|before| before != broker));
    }

    /// Records a violation.
    pub fn wrong(&mut self, what: String) {
        self.found.push(what);
    }

    /// Records what an error code says about a member and its generation.
    pub fn refused(&mut self, group: &'static str, of: &Identity, code: ErrorCode) {
        let told = self.now();
        match code {
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_INSTANCE_ID => {
                self.is_out(group, &of.member, of.life)
            }
            // In the consumer protocol, each member has an epoch of its own.
            ErrorCode::ILLEGAL_GENERATION if GroupSet::is_classic(group) => {
                self.over.push(Over {
                    group,
                    generation: of.generation,
                    told,
                });
            }
            _ => {}
        }
    }

    /// Records that a member left or was removed from its group.
    pub fn is_out(&mut self, group: &'static str, member: &str, life: u32) {
        if !member.is_empty() {
            let told = self.now();
            self.removed.push(Removed {
                group,
                member: member.to_owned(),
                life,
                told,
            });
        }
    }
}

/// Returns a member's stable identity: the instance id of a static member, whose member id changes
/// when it rejoins, or the member id of a dynamic member.
pub fn who(member: &str) -> &str {
    const UUID_BYTES: usize = 36;
    let is_static = member.starts_with(super::INSTANCE);
    let end = member.len().saturating_sub(UUID_BYTES + 1);
    if is_static { &member[..end] } else { member }
}
