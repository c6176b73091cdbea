//! A mirrored partition accepts only its link's writes until it is promoted (decision 43).

use std::sync::atomic::Ordering;

use ottla_base::ids::{Offset, ProducerId, Term, Timestamp};
use ottla_log::retention::NewLogStart;
use ottla_state::mirror::MirrorState;
use ottla_state::producer_state::ProducerError;
use tokio::sync::oneshot;

use crate::state::Replica;
use crate::submission::{MirrorGuard, MirrorWrite, Request, Submission, SubmitError};

/// The time that groups get to start after a failover. They may resume at the log start offset.
const FAILOVER_GRACE_MS: i64 = 3_600_000;

impl Replica {
    /// Makes the replica refuse clients' writes until it has applied a promotion. Must be called
    /// before clients can find the replica.
    pub fn expect_promotion(&self) {
        self.may_be_mirror.store(true, Ordering::SeqCst);
    }

    /// Returns whether this is a mirror that has not applied a promotion.
    #[must_use]
    pub fn is_mirror(&self) -> bool {
        if !self.may_be_mirror.load(Ordering::SeqCst) {
            return false;
        }
        // The flag is cleared under the lock, so that a concurrent demotion is not lost.
        let machine = self.machine.lock();
        let is_promoted = machine.mirror().is_some_and(|it| it.promotion().is_some());
        self.may_be_mirror.store(!is_promoted, Ordering::SeqCst);
        !is_promoted
    }

    /// Refuses clients' records in this term, but not markers, so that open transactions end.
    pub fn begin_demotion(&self, term: Term) {
        self.demoting_in.store(term.0, Ordering::SeqCst);
    }

    /// Takes note of a demotion that this replica has applied. Must be called when it starts to lead.
    pub fn observe_demotion(&self) {
        if self.machine.lock().is_mirror() {
            self.expect_promotion();
            self.demoting_in.store(0, Ordering::SeqCst);
        }
    }

    pub(super) fn is_demoting(&self) -> bool {
        let term = self.demoting_in.load(Ordering::SeqCst);
        term > 0 && self.term() == Some(Term(term))
    }

    /// Lowers the log start offset that retention proposes, to keep what a recent failover still
    /// needs (decision 43). Returns `None` if nothing may be deleted.
    #[must_use]
    pub fn hold_for_failover(&self, due: NewLogStart, now: Timestamp) -> Option<NewLogStart> {
        let config = self.config();
        let retention_ms = config
            .retention_ms
            .filter(|it| *it >= 0)
            .unwrap_or(i64::MAX);
        let is_urgent = config.retention_bytes == Some(0)
            || self.flusher.room.is_full()
            || self.has_full_followers();
        let recent = (!is_urgent).then(|| now.0 - retention_ms.min(FAILOVER_GRACE_MS));
        let log_start = self.mirror_state().retained_from(due.log_start, recent);
        (log_start == due.log_start || log_start > self.watermarks().log_start)
            .then_some(NewLogStart { log_start, ..due })
    }

    pub(super) fn promotion(&self) -> Option<(Term, Offset)> {
        self.machine.lock().mirror()?.promotion()
    }

    /// Returns the committed state of a mirror.
    #[must_use]
    pub fn mirror_state(&self) -> MirrorState {
        self.machine.lock().mirror().cloned().unwrap_or_default()
    }

    /// Returns the error for a write to a mirror that does not come from its link.
    pub(super) fn mirror_refusal(&self, submission: &Submission) -> SubmitError {
        // A local transaction has no records here, so it needs no marker. Only the leader knows
        // that the partition has not been promoted.
        if submission.header.is_control() && self.term().is_some() && self.is_mirror() {
            let producer = ProducerId(submission.header.producer_id);
            return SubmitError::Refused(ProducerError::TransactionEnded { producer });
        }
        self.expect_retry(&submission.header);
        SubmitError::NotLeader
    }

    /// Submits a link's write, and returns the wait for its commit. The write fails with
    /// [`SubmitError::NotLeader`] if its guard or its offset no longer holds.
    pub async fn write_mirrored(
        &self,
        guard: MirrorGuard,
        write: MirrorWrite,
    ) -> impl Future<Output = Result<(), SubmitError>> + use<> {
        let (done, outcome) = oneshot::channel();
        self.enqueue(Request::Mirrored(Box::new((guard, write)), done))
            .await;
        async { outcome.await.unwrap_or(Err(SubmitError::Unknown)) }
    }
}
