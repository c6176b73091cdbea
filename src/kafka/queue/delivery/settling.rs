//! Ends deliveries, and applies the changes once they are committed.

use std::ops::Range;

use ottla_base::flaws::Flaw;
use ottla_base::ids::Timestamp;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_state::queues::{DeadLetterCause, Outcome, RecordState};
use ottla_state::shard::Now;

use super::{AT_ONCE, Delivery};
use crate::acknowledgement::{AckType, Acknowledgement};
use crate::changes::{Changes, push_range};
use crate::error::QueueError;
use crate::span::{Lock, LockKind, MemberId, Phase, Span};

/// Returns when a delay ends. A long one is rounded up by at most 1/64, so that records that fail
/// one after the other share a run in the replicated state.
fn due_after(delay_ms: i64, now: Timestamp) -> Timestamp {
    let step = match delay_ms {
        ..=0 => return AT_ONCE,
        1..1_000 => 1,
        _ => (delay_ms / 64).min(1_000),
    };
    Timestamp(now.0.saturating_add(delay_ms + step - 1) / step * step)
}

impl Delivery {
    /// Applies all of a member's acknowledgements, or none. `end` is the high watermark.
    pub(crate) fn acknowledge(
        &mut self,
        member: MemberId,
        acknowledgements: &[Acknowledgement],
        end: i64,
        now: Now,
    ) -> Result<(), QueueError> {
        // As in Kafka, offsets below the start offset are ignored.
        let start = self.start();
        let relevant = acknowledgements
            .iter()
            .filter(|it| it.offsets.end > start)
            .map(|it| (it.offsets.start.max(start)..it.offsets.end, it.kind));
        for (offsets, kind) in relevant.clone() {
            self.check_acknowledgement(member, offsets, kind, end)?;
        }

        for (offsets, kind) in relevant {
            self.apply(offsets, kind, now);
        }
        Ok(())
    }

    /// Returns whether a holder has a record's lock for the delivery with this count.
    pub(crate) fn holds(&self, holder: MemberId, offset: i64, deliveries: i16) -> bool {
        let span = self
            .window
            .at(offset)
            .filter(|it| it.deliveries == deliveries);
        span.and_then(|it| it.lock()).is_some_and(|it| {
            it.holder == holder || self.flaws.has(Flaw::QueueReceiptHolderIgnored)
        })
    }

    pub(crate) fn is_settling(&self, offset: i64) -> bool {
        self.window
            .at(offset)
            .is_some_and(|it| it.phase == Phase::Settling)
    }

    /// Acknowledges records whose holder the caller has checked.
    pub(crate) fn apply(&mut self, offsets: Range<i64>, kind: AckType, now: Now) {
        for span in self.window.isolate(offsets) {
            let Some(mut lock) = span.lock() else {
                continue;
            };
            match kind {
                AckType::Accept => self.finish(span, Outcome::Accepted),
                AckType::Gap => self.finish(span, Outcome::Compacted),
                AckType::Release(delay_ms) => self.retry(span, delay_ms, now),
                AckType::Reject => self.fail(span, DeadLetterCause::Rejected),
                AckType::Undo => self.undo(span),
                AckType::Renew => {
                    if lock.kind == LockKind::Inherited {
                        lock.kind = self.transferable_kind(lock.holder);
                    }
                    let until = self.lock_deadline(now);
                    self.window
                        .put(span.with_phase(Phase::Locked(Lock { until, ..lock })));
                }
            }
            if kind == AckType::Accept && self.flaws.has(Flaw::QueueKeyFreedBeforeCommit) {
                self.release_key(&span, now);
            }
        }
    }

    /// Stores the reason of a record that was just rejected, unless `most` are unproposed.
    pub(crate) fn explain(&mut self, offset: i64, reason: &Text, most: usize) {
        if self.config.dead_letter_topic.is_some() && self.changes.reasons.len() < most {
            self.changes.reasons.insert(offset, reason.clone());
        }
    }

    pub(crate) fn check_allowed(&self, kind: AckType) -> Result<(), QueueError> {
        if kind == AckType::Renew && !self.config.may_renew {
            let why = "The group's share.renew.acknowledge.enable is false.";
            return Err(QueueError::new(ErrorCode::INVALID_RECORD_STATE, why));
        }
        Ok(())
    }

    fn check_acknowledgement(
        &self,
        member: MemberId,
        offsets: Range<i64>,
        kind: AckType,
        end: i64,
    ) -> Result<(), QueueError> {
        self.check_allowed(kind)?;
        if offsets.end > end && self.has_acquired {
            let why = format!(
                "Offset {} is past the end of the partition.",
                offsets.end - 1
            );
            return Err(QueueError::new(ErrorCode::INVALID_REQUEST, why));
        }

        let mut offset = offsets.start;
        while offset < offsets.end {
            let Some(span) = self.window.at(offset).filter(|it| it.is_held_by(member)) else {
                let why = format!(
                    "The member does not hold offset {offset}: it was not acquired, is already \
                     acknowledged, its lock has expired, or the leader has changed."
                );
                return Err(QueueError::new(ErrorCode::INVALID_RECORD_STATE, why));
            };
            offset = span.end;
        }
        Ok(())
    }

    /// Releases the locks of a member whose session has ended. There is no back-off, because the
    /// records have not failed.
    pub(crate) fn release_all(&mut self, member: MemberId, now: Now) {
        self.leave(member);
        if self.held_by(member) == 0 {
            return;
        }
        let own = self.window.locked().filter(|it| it.is_held_by(member));
        for span in own.collect::<Vec<_>>() {
            self.end_lock(span, Some(0), now);
        }
    }

    /// Ends a delivery that was not acknowledged.
    pub(super) fn end_lock(&mut self, span: Span, delay_ms: Option<i64>, now: Now) {
        match span.lock().map(|it| it.kind) {
            // Its holder may have finished it, and been unable to tell this leader.
            Some(LockKind::Inherited) => self.undo(span),
            // Only the AMQP port can tell whether a last delivery has failed by itself.
            Some(LockKind::Prefetched) if span.deliveries >= self.config.delivery_limit => {
                self.undo(span)
            }
            _ => self.retry(span, delay_ms, now),
        }
    }

    fn undo(&mut self, span: Span) {
        let (deliveries, due) = (span.deliveries - 1, AT_ONCE);
        self.settle(
            Span { deliveries, ..span },
            RecordState::Retry { deliveries, due },
        );
    }

    /// Without a delay, the group's back-off applies.
    fn retry(&mut self, span: Span, delay_ms: Option<i64>, now: Now) {
        let deliveries = span.deliveries;
        if deliveries >= self.config.delivery_limit {
            return self.fail(span, DeadLetterCause::DeliveryLimit);
        }
        let delay_ms = delay_ms.unwrap_or_else(|| self.config.backoff_after(deliveries));
        let due = due_after(delay_ms, now.wall);
        self.settle(span, RecordState::Retry { deliveries, due });
    }

    pub(super) fn fail(&mut self, span: Span, cause: DeadLetterCause) {
        let deliveries = span.deliveries;
        match self.config.dead_letter_topic {
            Some(_) => self.settle(span, RecordState::Dead { deliveries, cause }),
            None if self.flaws.has(Flaw::QueueDiscardNotCounted) => {
                self.finish(span, Outcome::Accepted)
            }
            None => self.finish(span, cause.into()),
        }
    }

    fn settle(&mut self, span: Span, state: RecordState) {
        self.window.put(span.with_phase(Phase::Settling));
        push_range(&mut self.changes.unfinished, span.offsets(), state);
    }

    pub(super) fn finish(&mut self, span: Span, outcome: Outcome) {
        self.window.put(span.with_phase(Phase::Settling));
        push_range(&mut self.changes.finished, span.offsets(), outcome);
    }

    pub(crate) fn has_changes(&self) -> bool {
        self.changes.count() > 0
    }

    /// Returns the changes to commit. The caller must pass them to [`Delivery::committed`] later.
    pub(crate) fn take_changes(&mut self, now: Now) -> Changes {
        if self.changes.transfers_locks {
            self.changes.locks = self.locks_to_transfer(now);
        }
        std::mem::take(&mut self.changes)
    }

    pub(crate) fn committed(&mut self, changes: &Changes, now: Now) {
        for (offsets, _) in &changes.finished {
            for span in self.window.isolate(offsets.clone()) {
                self.forget(&span, now);
            }
        }
        for (offsets, state) in &changes.unfinished {
            for span in self.window.isolate(offsets.clone()) {
                match *state {
                    RecordState::Finished => self.forget(&span, now),
                    RecordState::Retry { due, .. } => {
                        if self.flaws.has(Flaw::QueueKeyNotHeld) {
                            self.release_key(&span, now);
                        }
                        self.put_back(span, due, now);
                    }
                    RecordState::Dead { cause, .. } => {
                        self.window.put(span.with_phase(Phase::Dead(cause)))
                    }
                }
            }
        }
        self.rescan_if_needed();
    }

    /// Iterates over the spans that wait for their dead letters, in offset order.
    pub(crate) fn dead_spans(&self) -> impl Iterator<Item = Span> {
        self.window.dead()
    }

    /// Finishes records that waited for their dead letters. Without an outcome, they are discarded
    /// for the cause of their failure.
    pub(crate) fn finish_dead(&mut self, offsets: Range<i64>, outcome: Option<Outcome>) {
        for span in self.window.isolate(offsets) {
            if let Phase::Dead(cause) = span.phase {
                self.finish(span, outcome.unwrap_or(cause.into()));
            }
        }
    }
}
