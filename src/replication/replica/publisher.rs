//! Publishes a partition's applied state to readers, housekeeping and the failure detector.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Wake;

use ottla_base::ids::{PartitionId, ReplicaId, Term};
use ottla_base::sync::Mutex;
use ottla_raft::node::CachedLease;
use ottla_raft::{AppliedState, Node, Observer};
use ottla_state::archive::RestorePhase;
use tokio::sync::Notify;

use crate::activity::Activity;
use crate::watermarks::PublishedWatermarks;

/// Publishes the applied state of a partition's Raft group.
#[derive(Debug)]
pub struct Publisher {
    pub(super) marks: PublishedWatermarks,
    pub(super) id: PartitionId,
    /// The broker's node, which determines the term in which this replica serves.
    pub(super) node: Arc<Node>,
    pub(super) lease: CachedLease,
    blank: Mutex<Option<Term>>,
    /// Set when entries are applied or the config changes. Housekeeping clears the flag and uses it
    /// to skip idle partitions.
    pub(super) touched: AtomicBool,
    /// Set when the log start offset or the local start offset advances, and cleared when the log
    /// below it is purged.
    pub(super) purgeable: AtomicBool,
    is_restoring: AtomicBool,
    pub(super) housekeeping: Arc<Notify>,
    /// Set when the replica is added to the broker's replica set.
    activity: OnceLock<Arc<Activity>>,
}

impl Publisher {
    /// Creates a publisher that notifies `housekeeping` when the log start offset advances.
    #[must_use]
    pub fn new(id: PartitionId, housekeeping: Arc<Notify>, node: Arc<Node>) -> Arc<Self> {
        // Start with both flags set, because the log start offset may have advanced just before the
        // broker last stopped.
        let (touched, purgeable) = (AtomicBool::new(true), AtomicBool::new(true));
        let (marks, blank) = (PublishedWatermarks::default(), Mutex::default());
        Arc::new(Self {
            marks,
            id,
            node,
            lease: CachedLease::new(id),
            blank,
            touched,
            purgeable,
            is_restoring: AtomicBool::new(false),
            housekeeping,
            activity: OnceLock::new(),
        })
    }

    /// Makes the replica refuse clients until it has applied the end of a restore. Must be called
    /// before the replica is opened.
    pub fn expect_restore(&self) {
        self.is_restoring.store(true, Ordering::SeqCst);
    }

    pub(super) fn is_restoring(&self) -> bool {
        self.is_restoring.load(Ordering::SeqCst)
    }

    /// Lists the partition in `activity`, now and whenever it wakes or is touched.
    pub(super) fn report_to(&self, activity: &Arc<Activity>) {
        self.activity.get_or_init(|| Arc::clone(activity));
        activity.add_awake(self.id);
        activity.touched.lock().insert(self.id);
    }

    /// Makes housekeeping visit the partition in its next round.
    pub(super) fn touch(&self) {
        if !self.touched.swap(true, Ordering::AcqRel)
            && let Some(activity) = self.activity.get()
        {
            activity.touched.lock().insert(self.id);
        }
    }

    /// Asserts that readers can see the entry at `index`. Call this before acknowledging it.
    pub(super) fn assert_published(&self, index: ottla_base::ids::RaftIndex) {
        let applied = self.marks.get().applied.map(|id| id.index);
        assert!(
            applied >= Some(index),
            "publish-before-reply: entry {index} of {} is past {applied:?}",
            self.id
        );
    }

    /// Returns the latest term whose first entry has been applied.
    pub(super) fn blank(&self) -> Option<Term> {
        *self.blank.lock()
    }
}

/// Wakes the partition's waiting fetches when a load from the object store has finished.
impl Wake for Publisher {
    fn wake(self: Arc<Self>) {
        self.marks.notify();
    }
}

impl Observer for Publisher {
    fn voters(&self, voters: &[BTreeSet<ReplicaId>]) {
        self.node.set_voters(self.id, voters);
    }

    fn woke(&self) {
        if let Some(activity) = self.activity.get() {
            activity.add_awake(self.id);
        }
    }

    fn applied(&self, state: AppliedState) {
        let log_start = state.log_start;
        let (local_start, mut moved) = (state.archive.local_start, false);
        if state.archive.restore == RestorePhase::Started {
            self.expect_restore();
        }
        self.marks.update(|marks| {
            moved = (marks.log_start, marks.local_start) != (log_start, local_start)
                && marks.applied.is_some();
            marks.local_start = local_start;
            marks.high_watermark = state.next_offset;
            marks.log_start = log_start;
            marks.transactions = state.transactions;
            marks.applied = Some(state.last);
        });
        if state.archive.restore == RestorePhase::Finished {
            self.is_restoring.store(false, Ordering::SeqCst);
        }

        let before = std::mem::replace(&mut *self.blank.lock(), state.blank_term);
        if let Some(term) = state.blank_term.filter(|_| before != state.blank_term) {
            self.node.began_term(self.id, term);
        }

        if moved {
            self.purgeable.store(true, Ordering::Relaxed);
        }
        self.touch();
        if moved {
            self.housekeeping.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::flaws::Flaws;
    use ottla_base::ids::{BrokerId, LogId, RaftIndex};
    use ottla_net::TokioNetwork;
    use ottla_raft::Peers;

    use super::*;

    #[tokio::test]
    #[should_panic(expected = "publish-before-reply: entry 1 ")]
    async fn acknowledging_an_entry_that_readers_cannot_see_is_caught() {
        let peers = Peers::new(Arc::new(TokioNetwork), "test");
        let node = Node::new(BrokerId(1), peers, 1, Flaws::NONE);
        let publisher = Publisher::new(PartitionId::CONTROLLER, Arc::default(), node);
        publisher
            .marks
            .update(|marks| marks.applied = Some(LogId::default()));
        publisher.assert_published(RaftIndex(0));
        publisher.assert_published(RaftIndex(1));
    }
}
