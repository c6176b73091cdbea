//! Adds scanned records to the window, according to their committed states.

use std::ops::Range;

use ottla_base::ids::Timestamp;
use ottla_state::queues::{DeadLetterCause, Outcome, QueueState, RecordState};
use ottla_state::shard::Now;

use super::Delivery;
use crate::changes::push_range;
use crate::span::{BatchRef, Phase, Span};

/// What a scan found at a range of offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Scanned {
    pub(crate) offsets: Range<i64>,
    /// The records, or the reason why the offsets have nothing to deliver to this group.
    pub(crate) records: Result<ScannedRecords, Outcome>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ScannedRecords {
    pub(crate) batch: BatchRef,
    pub(crate) key: Option<u64>,
    pub(crate) due: Timestamp,
    pub(crate) expires: Option<Timestamp>,
    /// Set if the records cannot be delivered.
    pub(crate) defect: Option<DeadLetterCause>,
}

impl Delivery {
    /// Forgets the waiting records, so that they are classified again. The others stay.
    pub(crate) fn rescan(&mut self) {
        (self.cursor, self.rescans) = (self.start(), self.rescans + 1);
        self.keys.clear();
        self.prefetchers.restart_all();
        let window = std::mem::take(&mut self.window);
        for span in window.iter().filter(|it| !it.is_waiting()) {
            let key = span.key.filter(|_| self.rules().is_ordered);
            self.carry(Span { key, ..span });
        }
    }

    /// Makes a span available again, or leaves it to a scan if it has not been classified. The
    /// caller must then call [`Delivery::rescan_if_needed`].
    pub(super) fn put_back(&mut self, span: Span, due: Timestamp, now: Now) {
        if span.batch != BatchRef::UNKNOWN {
            return self.make_available(span, due, now);
        }
        self.forget(&span, now);
        // The scan passed it while it was locked, and found nothing to deliver there.
        self.needs_rescan |= span.first < self.cursor;
        self.cursor = self.cursor.min(span.first);
    }

    pub(super) fn rescan_if_needed(&mut self) {
        if std::mem::take(&mut self.needs_rescan) {
            self.rescan();
        }
    }

    /// Adds a span that the scan has not reached.
    pub(super) fn carry(&mut self, mut span: Span) {
        (span.batch, span.expires) = (BatchRef::UNKNOWN, None);
        self.carried_end = self.carried_end.max(span.end);
        self.keys.extend(span.key.map(|key| (key, span.first)));
        self.window.put(span);
    }

    /// Adds the results of a scan. Offsets that another scan has added are ignored.
    pub(crate) fn add_scanned(&mut self, scanned: Vec<Scanned>, stored: &QueueState, now: Now) {
        self.cursor = self.cursor.max(stored.start.0);
        for Scanned { offsets, records } in scanned {
            if offsets.start > self.cursor {
                break;
            }
            if self.cursor < self.carried_end.min(offsets.end) {
                for mut span in self.window.isolate(self.cursor..offsets.end) {
                    self.add_up_to(span.first, records, stored, now);
                    self.cursor = span.end;
                    if let Ok(found) = records {
                        (span.batch, span.key, span.expires) =
                            (found.batch, span.key.or(found.key), found.expires);
                        self.keys.extend(span.key.map(|key| (key, span.first)));
                        self.window.put(span);
                    }
                }
            }
            self.add_up_to(offsets.end, records, stored, now);
        }
        self.cursor = stored.runs.skip_finished(self.cursor);
    }

    fn add_up_to(
        &mut self,
        end: i64,
        records: Result<ScannedRecords, Outcome>,
        stored: &QueueState,
        now: Now,
    ) {
        for (offsets, state) in stored.runs.pieces(self.cursor..end) {
            match records {
                _ if state == Some(RecordState::Finished) => {}
                Ok(records) => self.add_records(offsets, records, state, now),
                Err(outcome) => push_range(&mut self.changes.finished, offsets, outcome),
            }
        }
        self.cursor = self.cursor.max(end);
    }

    fn add_records(
        &mut self,
        offsets: Range<i64>,
        records: ScannedRecords,
        state: Option<RecordState>,
        now: Now,
    ) {
        let mut span = Span {
            first: offsets.start,
            end: offsets.end,
            batch: records.batch,
            deliveries: 0,
            key: records.key,
            expires: records.expires,
            phase: Phase::Ready,
        };
        self.keys.extend(span.key.map(|key| (key, span.first)));

        let mut due = records.due;
        match state {
            Some(RecordState::Dead { deliveries, cause }) => {
                (span.deliveries, span.phase) = (deliveries, Phase::Dead(cause));
                return self.window.put(span);
            }
            Some(RecordState::Retry {
                deliveries,
                due: retry,
            }) => (span.deliveries, due) = (deliveries, due.max(retry)),
            _ => {}
        }
        match records.defect {
            Some(cause) => self.fail(span, cause),
            None if span.has_expired(now.wall) => self.fail(span, DeadLetterCause::Expired),
            None => self.make_available(span, due, now),
        }
    }
}
