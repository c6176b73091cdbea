//! Publishes what a partition's group has applied: to readers, to housekeeping and to the failure detector.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

use super::watermarks::Published;
use crate::ids::{PartitionId, ReplicaId, Term};
use crate::raft::{AppliedState, Node, Observer};
use crate::sync::Mutex;

/// Publishes what the group applied.
#[derive(Debug)]
pub struct Publisher {
    pub(super) marks: Published,
    pub(super) id: PartitionId,
    /// Says in which term this replica serves.
    pub(super) node: Arc<Node>,
    blank: Mutex<Option<Term>>,
    /// Set by every application and by new configs, taken by housekeeping, which leaves idle partitions alone.
    pub(super) touched: AtomicBool,
    /// Set when log start has moved, taken when what lies below it is purged.
    pub(super) purgeable: AtomicBool,
    pub(super) housekeeping: Arc<Notify>,
}

impl Publisher {
    /// Creates a publisher that notifies `housekeeping` when log start has moved.
    #[must_use]
    pub fn new(id: PartitionId, housekeeping: Arc<Notify>, node: Arc<Node>) -> Arc<Self> {
        // Log start may have moved just before the last run ended.
        let (touched, purgeable) = (AtomicBool::new(true), AtomicBool::new(true));
        let (marks, blank) = (Published::default(), Mutex::default());
        Arc::new(Self { marks, id, node, blank, touched, purgeable, housekeeping })
    }

    /// Returns the term whose first entry was applied last.
    pub(super) fn blank(&self) -> Option<Term> {
        *self.blank.lock()
    }
}

impl Observer for Publisher {
    fn voters(&self, voters: &[BTreeSet<ReplicaId>]) {
        self.node.set_voters(self.id, voters);
    }

    fn applied(&self, state: AppliedState) {
        let log_start = state.log_start;
        let mut moved = false;
        self.marks.update(|marks| {
            moved = marks.log_start != log_start && marks.applied.is_some();
            marks.high_watermark = state.next_offset;
            marks.log_start = log_start;
            marks.transactions = state.transactions;
            marks.applied = Some(state.last);
        });
        let before = std::mem::replace(&mut *self.blank.lock(), state.blank_term);
        if let Some(term) = state.blank_term.filter(|_| before != state.blank_term) {
            self.node.began_term(self.id, term);
        }
        self.touched.store(true, Ordering::Relaxed);
        if moved {
            self.purgeable.store(true, Ordering::Relaxed);
            self.housekeeping.notify_one();
        }
    }
}
