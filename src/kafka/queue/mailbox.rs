//! Wakes one waiting fetch when a group has records, instead of all of them.
//!
//! Each partition of a session is either in the session's mailbox, to be checked by its next fetch,
//! or parked in the group's list of waiters. A wakeup moves parked sessions to their mailboxes
//! until it reaches one with a fetch in progress. That fetch then owns the wakeup: it either checks
//! the partition, which wakes the next waiter if records remain, or hands the wakeup back.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Weak};

use ottla_base::ids::PartitionId;
use ottla_base::sync::Mutex;
use tokio::sync::Notify;

/// The partitions that a session's next fetch must check.
#[derive(Debug, Default)]
pub(crate) struct Mailbox {
    state: Mutex<State>,
    notify: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// In the order in which they became ready, so that no partition starves the others.
    ready: VecDeque<PartitionId>,
    listed: BTreeSet<PartitionId>,
    /// The partitions whose wakeups a fetch in progress owns.
    wakeups: BTreeSet<PartitionId>,
    fetches: usize,
}

impl State {
    fn push(&mut self, id: PartitionId) {
        if self.listed.insert(id) {
            self.ready.push_back(id);
        }
    }
}

impl Mailbox {
    /// Makes the next fetch check a partition, without waking a fetch in progress.
    pub(crate) fn push(&self, id: PartitionId) {
        self.state.lock().push(id);
    }

    /// Makes the session check a partition. Returns whether a fetch now owns the wakeup.
    pub(crate) fn wake(&self, id: PartitionId) -> bool {
        let mut state = self.state.lock();
        state.push(id);
        let is_fetching = state.fetches > 0;
        if is_fetching {
            state.wakeups.insert(id);
            drop(state);
            self.notify.notify_one();
        }
        is_fetching
    }

    /// Adds the session to a group's waiters.
    pub(crate) fn park(self: &Arc<Self>, waiters: &mut VecDeque<Weak<Self>>) {
        // Prune before the list grows, so that its length is bounded at constant cost.
        if waiters.len() == waiters.capacity() {
            let mut seen = BTreeSet::from([Arc::as_ptr(self)]);
            waiters.retain(|it| it.strong_count() > 0 && seen.insert(it.as_ptr()));
            waiters.reserve(waiters.len());
        }
        waiters.push_back(Arc::downgrade(self));
    }

    /// Ends the wait of a fetch in progress.
    pub(crate) fn interrupt(&self) {
        self.notify.notify_one();
    }

    /// Records that a fetch is checking the partition, and will wake the next waiter if necessary.
    pub(crate) fn use_wakeup(&self, id: PartitionId) {
        self.state.lock().wakeups.remove(&id);
    }
}

/// Hands a wakeup back to its partition.
pub(crate) type HandBack = Box<dyn Fn(PartitionId) + Send + Sync>;

/// A fetch in progress. When it is dropped, it hands back the wakeups that it has not used.
pub struct PendingFetch {
    mailbox: Arc<Mailbox>,
    hand_back: HandBack,
    /// The partitions that this fetch has checked and the next one must check again.
    deferred: BTreeSet<PartitionId>,
    /// Whether the response has records.
    pub(crate) has_records: bool,
    /// Whether the member is involved in a last delivery, so that the fetch must not wait long.
    pub is_held_back: bool,
}

impl PendingFetch {
    pub(crate) fn new(mailbox: Arc<Mailbox>, hand_back: HandBack) -> Self {
        mailbox.state.lock().fetches += 1;
        Self {
            mailbox,
            hand_back,
            deferred: BTreeSet::new(),
            has_records: false,
            is_held_back: false,
        }
    }

    /// Returns the next partition that may have records. The caller must park, defer or skip it.
    #[must_use]
    pub fn next_partition(&mut self) -> Option<PartitionId> {
        loop {
            let mut state = self.mailbox.state.lock();
            let id = state.ready.pop_front()?;
            state.listed.remove(&id);
            drop(state);
            // A stale entry among a group's waiters can list a deferred partition again.
            if !self.deferred.contains(&id) {
                return Some(id);
            }
            self.defer(id);
        }
    }

    /// Leaves a partition to the session's next fetch.
    pub fn defer(&mut self, id: PartitionId) {
        self.deferred.insert(id);
        self.skip(id);
    }

    /// Defers a partition whose records must wait for a last delivery.
    pub(crate) fn hold_back(&mut self, id: PartitionId) {
        self.is_held_back = true;
        self.defer(id);
    }

    /// Hands back the wakeup of a partition that this fetch does not check.
    pub fn skip(&self, id: PartitionId) {
        let has_wakeup = self.mailbox.state.lock().wakeups.remove(&id);
        if has_wakeup {
            (self.hand_back)(id);
        }
    }

    /// Waits until a partition may have records, or the session ends.
    pub async fn wait(&self) {
        self.mailbox.notify.notified().await;
    }
}

impl Drop for PendingFetch {
    fn drop(&mut self) {
        let mut state = self.mailbox.state.lock();
        state.fetches -= 1;
        self.deferred.iter().for_each(|id| state.push(*id));
        let unused = std::mem::take(&mut state.wakeups);
        drop(state);
        unused.into_iter().for_each(&self.hand_back);
    }
}

#[cfg(test)]
mod interleavings;
