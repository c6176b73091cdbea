//! Decides which records of a partition each member of a share group receives. Pure: the caller
//! reads the log, commits the settlements and supplies the time.
//!
//! A record whose state changes is *settling* until the change is committed. It is not delivered in
//! the meantime, and it still holds up the later records of its key.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::Timestamp;
use ottla_protocol::error_code::ErrorCode;
use ottla_state::group_config::{GroupConfig, ReadRules};
use ottla_state::queues::{DeadLetterCause, QueueState, RecordState, Runs, Settlement};
use ottla_state::shard::{Moment, Now};

use crate::acknowledgement::{AckType, Acknowledgement};
use crate::error::QueueError;
use crate::window::{BatchRef, Counts, MemberId, Phase, Span, Window};

/// The most spans that one scan adds.
pub(crate) const SCAN_SPANS: usize = 1_000;
/// The size of a member's first acquisition with order by key. It doubles whenever it is reached.
const FIRST_ORDERED_RECORDS: i64 = 16;
/// The due time of a record that is not delayed.
pub(crate) const AT_ONCE: Timestamp = Timestamp(0);

/// What a scan found at a range of offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Scanned {
    pub(crate) offsets: Range<i64>,
    /// `None` if the offsets have nothing to deliver to this group.
    pub(crate) records: Option<ScannedRecords>,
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
    records: i64,
    bytes: usize,
}

impl Acquisition {
    fn is_in_last_batch(&self, span: &Span) -> bool {
        self.batches
            .last()
            .is_some_and(|(batch, _)| *batch == span.batch)
    }

    fn add(&mut self, span: &Span, range_records: i64) {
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

/// The delivery state of one group on one partition, for one term.
#[derive(Debug)]
pub(crate) struct Delivery {
    config: Arc<GroupConfig>,
    /// The rules by which the window's records were classified.
    rules: ReadRules,
    flaws: Flaws,
    /// The offset of the next record to scan.
    cursor: i64,
    /// The committed states from `cursor` on. Only records below `cursor` are ever settled.
    stored: Runs,
    /// The end of the last stored record that waits for its dead letter.
    stored_dead_end: i64,
    window: Window,
    /// The key hash and offset of each unfinished record that has an ordering key.
    keys: BTreeSet<(u64, i64)>,
    /// The members that fetch the partition, each with the most records that its next acquisition
    /// may have with order by key.
    members: BTreeMap<MemberId, i64>,
    /// The changes that have not been proposed yet.
    settlements: Vec<Settlement>,
    has_acquired: bool,
}

impl Delivery {
    pub(crate) fn new(stored: &QueueState, config: Arc<GroupConfig>, flaws: Flaws) -> Self {
        let dead = stored
            .runs
            .iter()
            .filter(|(_, it)| matches!(it, RecordState::Dead { .. }));
        Self {
            rules: config.rules,
            config,
            flaws,
            cursor: stored.start.0,
            stored: stored.runs.clone(),
            stored_dead_end: dead.last().map_or(0, |(offsets, _)| offsets.end),
            window: Window::default(),
            keys: BTreeSet::new(),
            members: BTreeMap::new(),
            settlements: Vec::new(),
            has_acquired: false,
        }
    }

    /// Replaces the state with the committed one, to classify the records by new rules.
    pub(crate) fn reload(&mut self, stored: &QueueState) {
        let members = std::mem::take(&mut self.members);
        *self = Self {
            members,
            ..Self::new(stored, Arc::clone(&self.config), self.flaws)
        };
    }

    pub(crate) fn set_config(&mut self, config: Arc<GroupConfig>) {
        self.config = config;
    }

    pub(crate) const fn rules(&self) -> ReadRules {
        self.rules
    }

    /// Returns whether the rules have changed. Nothing is delivered until the state is reloaded.
    pub(crate) fn has_old_rules(&self) -> bool {
        self.rules != self.config.rules
    }

    pub(crate) const fn counts(&self) -> Counts {
        self.window.counts
    }

    pub(crate) fn span_count(&self) -> usize {
        self.window.span_count()
    }

    pub(crate) fn held_by(&self, member: MemberId) -> i64 {
        self.window.held_by(member)
    }

    /// Returns whether nothing would be lost if the state were loaded again.
    pub(crate) fn is_settled(&self) -> bool {
        let counts = self.window.counts;
        counts.locked == 0 && counts.settling == 0 && self.settlements.is_empty()
    }

    pub(crate) fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    pub(crate) const fn cursor(&self) -> i64 {
        self.cursor
    }

    /// Returns whether there are unscanned records below `end`, and space for them.
    pub(crate) fn can_scan(&self, end: i64, look_ahead: usize) -> bool {
        self.cursor < end && self.span_count() + SCAN_SPANS <= look_ahead && !self.has_old_rules()
    }

    /// Returns whether a member without locks might acquire a record.
    pub(crate) fn has_work(&self, end: i64, look_ahead: usize) -> bool {
        let counts = self.window.counts;
        counts.locked < self.config.record_locks
            && !self.has_old_rules()
            && (counts.ready > 0 || self.can_scan(end, look_ahead))
    }

    /// Returns whether a dead letter is pending, in the window or beyond it.
    pub(crate) fn has_dead_letters(&self) -> bool {
        self.window.counts.dead > 0 || self.cursor < self.stored_dead_end
    }

    /// Adds the results of a scan. Offsets that another scan has added are ignored.
    pub(crate) fn add_scanned(&mut self, scanned: Vec<Scanned>, now: Now) {
        for Scanned { offsets, records } in scanned {
            if offsets.start > self.cursor {
                break;
            }
            let pieces: Vec<_> = self.stored.pieces(self.cursor..offsets.end).collect();
            for (piece, state) in pieces {
                self.add_records(piece, records, state, now);
            }
            self.cursor = self.cursor.max(offsets.end);
        }
        self.move_cursor(self.cursor);
        self.expire(now);
    }

    fn move_cursor(&mut self, to: i64) {
        self.cursor = self.stored.skip_finished(self.cursor.max(to));
        self.stored.remove_below(self.cursor);
    }

    fn add_records(
        &mut self,
        offsets: Range<i64>,
        records: Option<ScannedRecords>,
        state: Option<RecordState>,
        now: Now,
    ) {
        if state == Some(RecordState::Finished) {
            return;
        }
        let Some(records) = records else {
            return self.push_settlement(offsets, RecordState::Finished, false);
        };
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

        match (state, records.defect) {
            (Some(RecordState::Dead { deliveries, cause }), _) => {
                (span.deliveries, span.phase) = (deliveries, Phase::Dead(cause));
                self.window.put(span);
            }
            (_, Some(cause)) => self.fail(span, cause),
            (Some(RecordState::Retry { deliveries, due }), None) => {
                self.make_available(Span { deliveries, ..span }, due.max(records.due), now);
            }
            (_, None) => self.make_available(span, records.due, now),
        }
    }

    fn make_available(&mut self, span: Span, due: Timestamp, now: Now) {
        let is_blocked = span
            .key
            .and_then(|key| self.first_of_key(key))
            .is_some_and(|first| first < span.first);
        let phase = match due > now.wall {
            _ if is_blocked => Phase::Blocked(due),
            true => Phase::Delayed(due),
            false => Phase::Ready,
        };
        self.window.put(Span { phase, ..span });
    }

    fn first_of_key(&self, key: u64) -> Option<i64> {
        let first = self.keys.range((key, 0)..=(key, i64::MAX)).next();
        first.map(|(_, offset)| *offset)
    }

    /// Lets the next record of a span's key be delivered.
    fn release_key(&mut self, span: &Span, now: Now) {
        let Some(key) = span.key else { return };
        self.keys.remove(&(key, span.first));
        if let Some(next) = self
            .first_of_key(key)
            .map(|first| self.window.indexed(first))
            && let Phase::Blocked(due) = next.phase
        {
            self.make_available(next, due, now);
        }
    }

    /// Registers a member as one that fetches the partition.
    pub(crate) fn join(&mut self, member: MemberId) {
        self.members.entry(member).or_insert(FIRST_ORDERED_RECORDS);
    }

    /// Removes a member from those that fetch the partition. It keeps its locks.
    pub(crate) fn leave(&mut self, member: MemberId) {
        self.members.remove(&member);
    }

    /// Returns how many of `records` one member may hold, so that the others also get work.
    fn fair_share(&self, records: i64) -> i64 {
        let members = i64::try_from(self.members.len().max(1)).unwrap_or(i64::MAX);
        (records + members - 1) / members
    }

    /// Returns how many more records a member may lock.
    pub(crate) fn lock_allowance(&self, member: MemberId) -> i64 {
        let own = self.fair_share(self.config.record_locks) - self.held_by(member);
        own.min(self.config.record_locks - self.window.counts.locked)
    }

    /// Returns how many records should be ready before a member acquires up to `records`.
    pub(crate) fn ready_target(&self, member: MemberId, records: i64) -> i64 {
        records.min(self.lock_allowance(member))
    }

    /// Locks available records for a member, lowest offsets first.
    pub(crate) fn acquire(
        &mut self,
        member: MemberId,
        limits: AcquireLimits,
        now: Now,
    ) -> Acquisition {
        let (mut taken, counts) = (Acquisition::default(), self.window.counts);
        let mut allowance = self.lock_allowance(member);
        if self.has_old_rules() {
            return taken;
        }
        if self.rules.is_ordered {
            // Only one record of each key is available, so a member that took them all would leave
            // the others idle.
            let share = self.fair_share(counts.ready + counts.locked);
            allowance = allowance.min(share - self.held_by(member));
            // The first member of a starting group would otherwise take every key.
            allowance = allowance.min(self.members.get(&member).copied().unwrap_or(1));
        }
        let is_exact = limits.is_exact || self.rules.is_ordered;
        let until = self.lock_deadline(now);
        let mut isolated = None;

        while let Some(span) = self
            .window
            .ready
            .first()
            .map(|first| self.window.indexed(*first))
        {
            let (is_first, is_same_batch) = (taken.records == 0, taken.is_in_last_batch(&span));
            let is_full =
                taken.records >= limits.records || taken.bytes + span.batch.bytes > limits.bytes;
            let group_size = self.isolation_size(&span);
            if is_first {
                isolated = group_size.map(|_| span.deliveries);
                allowance = allowance.min(group_size.unwrap_or(allowance));
            } else if isolated != group_size.map(|_| span.deliveries)
                || (!is_same_batch && (is_full || isolated.is_some()))
            {
                break;
            }

            let most = if is_exact {
                allowance.min(limits.records)
            } else {
                allowance
            };
            let count = span.len().min(most - taken.records);
            if count <= 0 {
                break;
            }
            self.window.split_at(span.first + count);
            let locked = Span {
                end: span.first + count,
                deliveries: span.deliveries.saturating_add(1),
                phase: Phase::Locked(member, until),
                ..span
            };
            self.window.put(locked);
            taken.add(&locked, limits.range_records);
            self.has_acquired = true;
        }

        if let Some(most) = self.members.get_mut(&member)
            && taken.records >= *most
        {
            *most *= 2;
        }
        if taken.records == 0 && self.flaws.has(Flaw::QueueLockNotExclusive) {
            self.take_over_lock(member, &mut taken);
        }
        taken
    }

    /// Used only by a planted bug.
    fn take_over_lock(&mut self, member: MemberId, taken: &mut Acquisition) {
        if let Some(span) = self.window.locks.last().map(|it| self.window.indexed(it.1))
            && let Phase::Locked(holder, until) = span.phase
            && holder != member
        {
            self.window.put(Span {
                phase: Phase::Locked(member, until),
                ..span
            });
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

    fn lock_deadline(&self, now: Now) -> Moment {
        now.moment.after(self.config.lock_ms.unsigned_abs().into())
    }

    /// Undoes an acquisition whose records could not be read.
    pub(crate) fn cancel(&mut self, member: MemberId, ranges: &[AcquiredRange]) {
        for range in ranges {
            for span in self.window.isolate(range.offsets.clone()) {
                if matches!(span.phase, Phase::Locked(holder, _) if holder == member) {
                    let (deliveries, phase) = (span.deliveries - 1, Phase::Ready);
                    self.window.put(Span {
                        deliveries,
                        phase,
                        ..span
                    });
                }
            }
        }
    }

    /// Applies all of a member's acknowledgements, or none. `end` is the high watermark.
    pub(crate) fn acknowledge(
        &mut self,
        member: MemberId,
        acknowledgements: &[Acknowledgement],
        end: i64,
        now: Now,
    ) -> Result<(), QueueError> {
        // As in Kafka, offsets below the start offset are ignored.
        let start = self.window.first().map_or(self.cursor, |span| span.first);
        let relevant = acknowledgements
            .iter()
            .filter(|it| it.offsets.end > start)
            .map(|it| (it.offsets.start.max(start)..it.offsets.end, it.kind));
        for (offsets, kind) in relevant.clone() {
            self.check_acknowledgement(member, offsets, kind, end)?;
        }

        for (offsets, kind) in relevant {
            for span in self.window.isolate(offsets) {
                match kind {
                    AckType::Accept => self.settle(span, RecordState::Finished, false),
                    AckType::Release => self.retry(span, true, now),
                    AckType::Reject => self.fail(span, DeadLetterCause::Rejected),
                    AckType::Renew => {
                        let phase = Phase::Locked(member, self.lock_deadline(now));
                        self.window.put(Span { phase, ..span });
                    }
                }
                if kind == AckType::Accept && self.flaws.has(Flaw::QueueKeyFreedBeforeCommit) {
                    self.release_key(&span, now);
                }
            }
        }
        Ok(())
    }

    /// Returns the delivery count of a record that is locked.
    pub(crate) fn delivery_count(&self, offset: i64) -> Option<i16> {
        let locked = self
            .window
            .at(offset)
            .filter(|it| matches!(it.phase, Phase::Locked(..)));
        locked.map(|it| it.deliveries)
    }

    fn check_acknowledgement(
        &self,
        member: MemberId,
        offsets: Range<i64>,
        kind: AckType,
        end: i64,
    ) -> Result<(), QueueError> {
        let invalid_state = |why| Err(QueueError::new(ErrorCode::INVALID_RECORD_STATE, why));
        if kind == AckType::Renew && !self.config.may_renew {
            return invalid_state(
                "The group's share.renew.acknowledge.enable is false.".to_owned(),
            );
        }
        if offsets.end > end && self.has_acquired {
            let why = format!(
                "Offset {} is past the end of the partition.",
                offsets.end - 1
            );
            return Err(QueueError::new(ErrorCode::INVALID_REQUEST, why));
        }

        let mut offset = offsets.start;
        while offset < offsets.end {
            match self.window.at(offset) {
                Some(Span {
                    phase: Phase::Locked(holder, _),
                    end,
                    ..
                }) if holder == member => offset = end,
                _ => {
                    return invalid_state(format!(
                        "The member does not hold offset {offset}: it was not acquired, is already \
                         acknowledged, its lock has expired, or the leader has changed."
                    ));
                }
            }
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
        let locked = self.window.locks.iter().map(|it| self.window.indexed(it.1));
        let own =
            locked.filter(|it| matches!(it.phase, Phase::Locked(holder, _) if holder == member));
        for span in own.collect::<Vec<_>>() {
            self.retry(span, false, now);
        }
    }

    fn retry(&mut self, span: Span, has_backoff: bool, now: Now) {
        let deliveries = span.deliveries;
        if deliveries >= self.config.delivery_limit {
            return self.fail(span, DeadLetterCause::DeliveryLimit);
        }
        let due = match self.config.backoff_after(deliveries) {
            backoff if backoff > 0 && has_backoff => Timestamp(now.wall.0.saturating_add(backoff)),
            _ => AT_ONCE,
        };
        self.settle(span, RecordState::Retry { deliveries, due }, false);
    }

    fn fail(&mut self, span: Span, cause: DeadLetterCause) {
        let state = match self.config.dead_letter_topic {
            Some(_) => RecordState::Dead {
                deliveries: span.deliveries,
                cause,
            },
            None => RecordState::Finished,
        };
        self.settle(span, state, false);
    }

    fn settle(&mut self, span: Span, state: RecordState, is_dead_lettered: bool) {
        self.window.put(Span {
            phase: Phase::Settling,
            ..span
        });
        self.push_settlement(span.offsets(), state, is_dead_lettered);
    }

    fn push_settlement(&mut self, offsets: Range<i64>, state: RecordState, is_dead_lettered: bool) {
        match self.settlements.last_mut() {
            Some(last)
                if (last.offsets.end, last.state, last.is_dead_lettered)
                    == (offsets.start, state, is_dead_lettered) =>
            {
                last.offsets.end = offsets.end;
            }
            _ => self.settlements.push(Settlement {
                offsets,
                state,
                is_dead_lettered,
            }),
        }
    }

    pub(crate) fn has_settlements(&self) -> bool {
        !self.settlements.is_empty()
    }

    /// Returns the changes to commit. The caller must pass them to [`Delivery::committed`] later.
    pub(crate) fn take_settlements(&mut self) -> Vec<Settlement> {
        std::mem::take(&mut self.settlements)
    }

    pub(crate) fn committed(&mut self, settlements: &[Settlement], now: Now) {
        for settlement in settlements {
            for span in self.window.isolate(settlement.offsets.clone()) {
                match settlement.state {
                    RecordState::Finished => self.finish(&span, now),
                    RecordState::Retry { due, .. } => {
                        if self.flaws.has(Flaw::QueueKeyNotHeld) {
                            self.release_key(&span, now);
                        }
                        self.make_available(span, due, now);
                    }
                    RecordState::Dead { cause, .. } => {
                        self.window.put(Span {
                            phase: Phase::Dead(cause),
                            ..span
                        });
                    }
                }
            }
        }
    }

    fn finish(&mut self, span: &Span, now: Now) {
        self.window.remove(span.first);
        self.release_key(span, now);
    }

    /// Iterates over the spans that wait for their dead letters, in offset order.
    pub(crate) fn dead_spans(&self) -> impl Iterator<Item = Span> {
        self.window
            .dead
            .iter()
            .map(|first| self.window.indexed(*first))
    }

    /// Finishes records whose dead letters are committed, or that need none.
    pub(crate) fn finish_dead(&mut self, offsets: Range<i64>, is_dead_lettered: bool) {
        for span in self.window.isolate(offsets) {
            if matches!(span.phase, Phase::Dead(_)) {
                self.settle(span, RecordState::Finished, is_dead_lettered);
            }
        }
    }

    /// Forgets the records below the log start offset.
    pub(crate) fn trim(&mut self, log_start: i64, now: Now) {
        self.window.split_at(log_start);
        while let Some(span) = self.window.first().filter(|span| span.first < log_start) {
            self.finish(&span, now);
        }
        if self.cursor < log_start {
            self.move_cursor(log_start);
        }
    }

    /// Handles the locks, delays and expiry times that have ended.
    pub(crate) fn expire(&mut self, now: Now) {
        while let Some(&(_, first)) = self.window.locks.first().filter(|it| it.0 <= now.moment) {
            self.retry(self.window.indexed(first), true, now);
        }
        // The expiry times may belong to a TTL that has just been removed.
        while !self.has_old_rules()
            && let Some(&(_, first)) = self.window.expiries.first().filter(|it| it.0 <= now.wall)
        {
            self.fail(self.window.indexed(first), DeadLetterCause::Expired);
        }
        while let Some(&(_, first)) = self.window.delays.first().filter(|it| it.0 <= now.wall) {
            self.window.put(Span {
                phase: Phase::Ready,
                ..self.window.indexed(first)
            });
        }
    }

    /// Returns when [`Delivery::expire`] next has something to do.
    pub(crate) fn next_deadline(&self, now: Now) -> Option<Moment> {
        let expiry = self
            .window
            .expiries
            .first()
            .filter(|_| !self.has_old_rules());
        let on_wall_clock = self.window.delays.first().into_iter().chain(expiry);
        let moments = on_wall_clock.map(|(at, _)| {
            now.moment
                .after(at.0.saturating_sub(now.wall.0).try_into().unwrap_or(0))
        });
        moments
            .chain(self.window.locks.first().map(|it| it.0))
            .min()
    }
}

#[cfg(test)]
mod tests;
