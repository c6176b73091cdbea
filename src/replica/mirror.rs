//! A mirrored partition accepts only its link's writes until it is promoted (decision 43).

use std::sync::atomic::Ordering;

use ottla_base::ids::{Offset, ProducerId, Term};
use ottla_state::mirror::MirrorState;
use ottla_state::producer_state::ProducerError;
use tokio::sync::oneshot;

use crate::state::Replica;
use crate::submission::{MirrorGuard, MirrorWrite, Request, Submission, SubmitError};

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
        let is_promoted = self.promotion().is_some();
        if is_promoted {
            self.may_be_mirror.store(false, Ordering::SeqCst);
        }
        !is_promoted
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
