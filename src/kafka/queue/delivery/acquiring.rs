//! Locks ready records, and shares them among the members.

use std::ops::Range;

use ottla_base::flaws::Flaw;
use ottla_state::queues::DeadLetterCause;
use ottla_state::shard::Now;

use super::Delivery;
use crate::span::{BatchRef, Lock, LockKind, MemberId, Phase, Span};

/// The size of a member's first acquisition with order by key. It doubles whenever it is reached.
const FIRST_ORDERED_RECORDS: i64 = 16;

/// Who acquires records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fetcher {
    pub(crate) member: MemberId,
    /// The holder of the locks. It differs from the member for an HTTP worker.
    pub(crate) holder: MemberId,
    pub(crate) kind: LockKind,
    /// Whether the holder may get a record's last delivery.
    pub(crate) is_isolated: bool,
}

/// A member's limits on one acquisition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AcquireLimits {
    pub(crate) records: i64,
    pub(crate) bytes: usize,
    /// Whether `records` is exact. Otherwise it is rounded up to the end of a batch.
    pub(crate) is_exact: bool,
    /// A range that has this many records ends with its batch.
    pub(crate) range_records: i64,
}

/// A range of records that a member has acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcquiredRange {
    /// The offsets.
    pub offsets: Range<i64>,
    /// The number of deliveries, including this one.
    pub deliveries: i16,
}

#[derive(Debug, Default)]
pub(crate) struct Acquisition {
    pub(crate) ranges: Vec<AcquiredRange>,
    /// The batches that contain the ranges, each with the number of its acquired records.
    pub(crate) batches: Vec<(BatchRef, i64)>,
    /// Whether this is one record's last delivery.
    pub(crate) is_last_delivery: bool,
    pub(super) records: i64,
    pub(super) bytes: usize,
}

impl Acquisition {
    fn is_in_last_batch(&self, span: &Span) -> bool {
        self.batches
            .last()
            .is_some_and(|(batch, _)| *batch == span.batch)
    }

    pub(super) fn add(&mut self, span: &Span, range_records: i64) {
        let is_same_batch = self.is_in_last_batch(span);
        self.records += span.len();
        match self.batches.last_mut() {
            Some((_, records)) if is_same_batch => *records += span.len(),
            _ => {
                self.bytes += span.batch.bytes;
                self.batches.push((span.batch, span.len()));
            }
        }
        match self.ranges.last_mut() {
            Some(AcquiredRange {
                offsets,
                deliveries,
            }) if (offsets.end, *deliveries) == (span.first, span.deliveries)
                && (is_same_batch || offsets.end - offsets.start < range_records) =>
            {
                offsets.end = span.end;
            }
            _ => self.ranges.push(AcquiredRange {
                offsets: span.offsets(),
                deliveries: span.deliveries,
            }),
        }
    }
}

impl Delivery {
    /// Registers a member as one that fetches the partition.
    pub(crate) fn join(&mut self, fetcher: Fetcher) {
        self.members
            .entry(fetcher.member)
            .or_insert(FIRST_ORDERED_RECORDS);
        if fetcher.holder != fetcher.member || fetcher.kind == LockKind::Prefetched {
            self.relays.insert(fetcher.member);
        }
    }

    /// Removes a member from those that fetch the partition. It keeps its locks.
    pub(crate) fn leave(&mut self, member: MemberId) {
        self.members.remove(&member);
        self.relays.remove(&member);
        self.prefetchers.remove(member);
    }

    /// Returns how many more of `records` a holder may lock, so that the others also get work.
    fn fair_share(&self, fetcher: Fetcher, records: i64) -> i64 {
        let holders =
            self.members.len() - self.relays.len() + usize::from(fetcher.holder != fetcher.member);
        let holders = i64::try_from(holders.max(1)).expect("the sessions are limited");
        (records + holders - 1) / holders - self.held_by(fetcher.holder)
    }

    /// Returns how many more records a holder may lock.
    pub(crate) fn lock_allowance(&self, fetcher: Fetcher) -> i64 {
        if fetcher.kind == LockKind::Prefetched {
            return self.prefetch_allowance(fetcher.holder);
        }
        let own = self.fair_share(fetcher, self.config.record_locks);
        own.min(self.config.record_locks - self.window.counts.limited_locks())
    }

    pub(super) fn has_one_delivery_left(&self, span: &Span) -> bool {
        span.deliveries >= self.config.delivery_limit - 1
    }

    /// Returns whether the next record may only go to an isolated holder.
    pub(crate) fn needs_isolation(&self) -> bool {
        self.window
            .first_ready()
            .is_some_and(|it| self.has_one_delivery_left(&it))
    }

    /// Locks available records, lowest offsets first.
    pub(crate) fn acquire(
        &mut self,
        fetcher: Fetcher,
        limits: AcquireLimits,
        now: Now,
    ) -> Acquisition {
        let (mut taken, counts) = (Acquisition::default(), self.window.counts);
        let (member, mut allowance) = (fetcher.member, self.lock_allowance(fetcher));
        if self.rules().is_ordered && fetcher.kind != LockKind::Prefetched {
            // Only one record of each key is available, so a member that took them all would leave
            // the others idle.
            allowance = allowance.min(self.fair_share(fetcher, counts.ready + counts.locked));
            // The first member of a starting group would otherwise take every key.
            allowance = allowance.min(self.members.get(&member).copied().unwrap_or(1));
        }
        if limits.is_exact || self.rules().is_ordered || self.config.has_strict_record_limit {
            allowance = allowance.min(limits.records);
        }
        let lock = Lock {
            holder: fetcher.holder,
            until: self.lock_deadline(now),
            kind: fetcher.kind,
        };
        let mut retried = None;

        while taken.records < allowance
            && !self.awaits_commit()
            && let Some(span) = self.next_for(fetcher.holder, now)
        {
            if span.has_expired(now.wall) {
                self.fail(span, DeadLetterCause::Expired);
                continue;
            }
            let (is_first, is_same_batch) = (taken.records == 0, taken.is_in_last_batch(&span));
            let is_full =
                taken.records >= limits.records || taken.bytes + span.batch.bytes > limits.bytes;
            let group_size = self.isolation_size(&span);
            if is_first && (fetcher.is_isolated || !self.has_one_delivery_left(&span)) {
                retried = group_size.map(|_| span.deliveries);
                allowance = allowance.min(group_size.unwrap_or(allowance));
                taken.is_last_delivery = self.has_one_delivery_left(&span);
            } else if retried != group_size.map(|_| span.deliveries)
                || (!is_same_batch && (is_full || retried.is_some()))
            {
                break;
            }

            let locked = Span {
                deliveries: span.deliveries.saturating_add(1),
                phase: Phase::Locked(lock),
                ..self
                    .window
                    .split(span, span.first + allowance - taken.records)
            };
            self.window.put(locked);
            self.offer_follower(&locked, now);
            taken.add(&locked, limits.range_records);
            (self.has_acquired, self.last_acquisition) = (true, now.moment);
        }

        if let Some(most) = self.members.get_mut(&member)
            && taken.records >= *most
        {
            *most *= 2;
        }
        if taken.records == 0 && self.flaws.has(Flaw::QueueLockNotExclusive) {
            self.take_over_lock(fetcher.holder, &mut taken);
        }
        taken
    }

    /// Used only by a planted bug.
    fn take_over_lock(&mut self, holder: MemberId, taken: &mut Acquisition) {
        let latest = self.window.locked().next_back();
        if let Some(span) = latest
            && let Some(lock) = span.lock().filter(|it| it.holder != holder)
        {
            self.window
                .put(span.with_phase(Phase::Locked(Lock { holder, ..lock })));
            taken.add(&span, 1);
        }
    }

    /// Returns how many records may be delivered with a span that has failed repeatedly. The number
    /// halves with each attempt, so that a poison record does not take its whole batch with it.
    fn isolation_size(&self, span: &Span) -> Option<i64> {
        let (limit, attempt) = (
            i32::from(self.config.delivery_limit),
            i32::from(span.deliveries) + 1,
        );
        let halvings = u32::try_from(attempt - (limit + 1) / 2)
            .ok()
            .filter(|it| *it > 0)?;
        let halved = (span.batch.end - span.batch.first).checked_shr(halvings);
        Some(halved.filter(|_| attempt < limit).unwrap_or(0).max(1))
    }

    /// Undoes an acquisition whose records were not sent.
    pub(crate) fn cancel(&mut self, holder: MemberId, ranges: &[AcquiredRange], now: Now) {
        for range in ranges {
            for span in self.window.isolate(range.offsets.clone()) {
                if span.is_held_by(holder) {
                    let deliveries = span.deliveries - 1;
                    self.put_back(Span { deliveries, ..span }, super::AT_ONCE, now);
                }
            }
        }
        self.rescan_if_needed();
    }
}
