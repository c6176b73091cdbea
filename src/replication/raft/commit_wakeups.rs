//! Wakes a leader's Raft core only for events that can commit an entry (`replication-timing.md`).
//!
//! The leader's own sync commits nothing until a follower has the entry, and an acknowledgment of a
//! committed entry commits nothing either. Their wakeups are [held back](TaskGroup::hold). This
//! only delays messages to the core, which is always safe in Raft.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};

use crate::ack_check::AckCheck;
use crate::shard::TaskGroup;

/// The replication progress of a group, as far as it decides which events are urgent.
#[derive(Debug)]
pub(crate) struct CommitWakeups {
    tasks: Arc<TaskGroup>,
    pub(crate) acks: AckCheck,
    committed: AtomicU64,
    /// Whether this replica is a leader that needs followers for a majority.
    needs_followers: AtomicBool,
}

/// Makes every acknowledgment urgent until it is dropped.
pub(crate) struct ProgressWatch<'a>(&'a CommitWakeups);

impl Drop for ProgressWatch<'_> {
    fn drop(&mut self) {
        self.0.tasks.watchers.fetch_sub(1, SeqCst);
    }
}

impl CommitWakeups {
    pub(crate) fn new(tasks: Arc<TaskGroup>) -> Arc<Self> {
        Arc::new(Self {
            tasks,
            acks: AckCheck::default(),
            committed: AtomicU64::new(0),
            needs_followers: AtomicBool::new(false),
        })
    }

    pub(crate) fn set_needs_followers(&self, needs_followers: bool) {
        self.needs_followers.store(needs_followers, Relaxed);
    }

    pub(crate) fn set_committed(&self, index: u64) {
        self.committed.store(index, Relaxed);
    }

    pub(crate) fn is_committed(&self, index: u64) -> bool {
        index <= self.committed.load(Relaxed)
    }

    pub(crate) fn watch_progress(&self) -> ProgressWatch<'_> {
        self.tasks.watchers.fetch_add(1, SeqCst);
        self.tasks.release();
        ProgressWatch(self)
    }

    /// Calls `notify`, which reports a completed append to the core. `proposed` is the last index
    /// if the append was synced and contains only records that this replica has proposed.
    pub(crate) fn flushed(&self, proposed: Option<u64>, notify: impl FnOnce()) {
        self.deliver(notify, || {
            let is_ahead = proposed.is_some_and(|last| self.acks.acknowledged() < last);
            is_ahead && self.needs_followers.load(Relaxed)
        });
    }

    /// Calls `notify`, which passes a follower's response to its session. `matched` is the
    /// acknowledged index. `is_awaited` is set if the session needs the response to continue.
    pub(crate) fn responded(&self, matched: Option<u64>, is_awaited: bool, notify: impl FnOnce()) {
        self.acks.record_response(matched.unwrap_or(0));
        self.deliver(notify, || {
            let is_committed = matched.is_some_and(|index| self.is_committed(index));
            is_committed && !is_awaited
        });
    }

    fn deliver(&self, notify: impl FnOnce(), can_wait: impl Fn() -> bool) {
        let can_wait = || can_wait() && self.tasks.watchers.load(SeqCst) == 0;
        if !can_wait() {
            return self.tasks.hurry(notify);
        }
        self.tasks.hold(notify);
        // Another thread may have made the event urgent before the wakeup was held.
        if !can_wait() {
            self.tasks.release();
        }
    }
}
