//! A mirrored partition accepts only its link's writes until it is promoted (decision 43).

use std::sync::atomic::Ordering;

use ottla_base::ids::{Offset, ProducerId, Term, Timestamp};
use ottla_state::links::FailoverPlan;
use ottla_state::mirror::MirrorState;
use ottla_state::producer_state::ProducerError;
use tokio::sync::oneshot;

use crate::state::Replica;
use crate::submission::{MirrorGuard, MirrorWrite, Request, Submission, SubmitError};

/// The time that groups get to start after a failover. They may resume at the log start offset.
const FAILOVER_GRACE_MS: i64 = 3_600_000;

/// Returns the offset from which a failover holds back retention by time.
fn held_from(plan: &FailoverPlan, now: Timestamp, oldest: Option<Timestamp>) -> Option<Offset> {
    let is_recent = now.0 - plan.time_ms < FAILOVER_GRACE_MS;
    let offset = if is_recent { 0 } else { plan.mirrored_end };
    (oldest <= Some(Timestamp(plan.time_ms))).then_some(Offset(offset))
}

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

    /// Lowers `kept_from` after a failover that is not older than `oldest`. A consumer whose offset is
    /// deleted would be reset to the end, and skip the records after the gap.
    #[must_use]
    pub fn hold_for_failover(
        &self,
        kept_from: Option<Offset>,
        now: Timestamp,
        oldest: Option<Timestamp>,
    ) -> Option<Offset> {
        let machine = self.machine.lock();
        let held = machine
            .mirror()
            .and_then(|it| held_from(it.failover.as_ref()?, now, oldest));
        held.into_iter().chain(kept_from).min()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_holds_the_whole_log_at_first_and_its_gap_for_the_retention_time() {
        const DAY: i64 = 86_400_000;
        let plan = FailoverPlan {
            time_ms: DAY,
            mirrored_end: 80,
            ..Default::default()
        };
        let held = [1, FAILOVER_GRACE_MS, DAY + 1]
            .map(|age| held_from(&plan, Timestamp(DAY + age), Some(Timestamp(age))));
        assert_eq!(held, [Some(Offset(0)), Some(Offset(80)), None]);
    }
}
