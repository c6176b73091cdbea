//! The set of groups that this broker serves as leader, and the pending notifications for the
//! serving hook.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_base::ids::{PartitionId, Term};

/// A callback invoked when the local replica of a group starts serving in a term (`Some`) or stops
/// serving (`None`).
pub type ServingHook = Box<dyn Fn(PartitionId, Option<Term>) + Send + Sync>;

#[derive(Default)]
pub(super) struct Serving {
    /// The served groups and their terms, as reported to the hook or queued for it.
    pub(super) told: BTreeMap<PartitionId, Term>,
    /// The groups that are claimed but not served, because a majority has not acknowledged the
    /// claim recently or at all.
    pub(super) pending: BTreeSet<PartitionId>,
    /// The last group of `pending` that was checked periodically.
    pub(super) last_checked: Option<PartitionId>,
    /// The pending notifications for the hook, oldest first.
    pub(super) news: VecDeque<(PartitionId, Option<Term>)>,
    /// Whether a thread is currently calling the hook. That thread also delivers the notifications
    /// that other threads queue.
    pub(super) telling: bool,
}
