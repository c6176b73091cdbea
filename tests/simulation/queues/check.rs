//! Checks a share group's history. Violations carry the ids from `docs/internals/invariants.md`.

use std::collections::BTreeMap;

use ottla_protocol::record::Record;

use super::history::{AckType, Delivery, GroupHistory, Position, Schedule, WrittenRecord, header};
use super::{BACKOFF_MAX_MS, GroupSettings, Queue};

/// The hosts' clocks advance one after the other within a simulation tick.
pub const CLOCK_SKEW_MS: i64 = 2;
/// How long a broker may keep serving a fetch that its client has given up on.
const ABANDONED_FETCH_MS: i64 = 2_000;
const FINAL: &[AckType] = &[AckType::Accept, AckType::Reject];

struct Checker<'a> {
    settings: GroupSettings,
    history: &'a GroupHistory,
    deliveries: BTreeMap<Position, Vec<&'a Delivery>>,
    /// Whether all writes and dead letters are known.
    is_complete: bool,
    violations: Vec<String>,
}

/// Returns the violations in a group's history.
pub fn violations(
    queue: &Queue,
    written: &BTreeMap<Position, WrittenRecord>,
    is_complete: bool,
) -> Vec<String> {
    let history = queue.history.borrow();
    let mut checker = Checker {
        settings: queue.settings,
        history: &history,
        deliveries: BTreeMap::new(),
        is_complete,
        violations: history.violations.clone(),
    };
    for (delivery, record) in &history.deliveries {
        let position = delivery.position;
        checker
            .deliveries
            .entry(position)
            .or_default()
            .push(delivery);
        match written.get(&position) {
            Some(written) if written.record == *record => checker.check_delivery(delivery, written),
            None if !is_complete => {}
            _ => checker.report("phantom", position, format!("was delivered as {record:?}")),
        }
    }

    let mut last_of_key = BTreeMap::new();
    for (position, record) in written {
        checker.check_redeliveries(*position);
        if !checker.is_visible(record) {
            continue;
        }
        if is_complete {
            checker.check_finished(*position, record);
        }
        if let Some(key) = record.record.key.as_ref() {
            let earlier: &mut Vec<_> = last_of_key.entry((position.0, key)).or_default();
            checker.check_key_order(earlier, *position);
            earlier.push((*position, record));
        }
    }

    for (position, letters) in &history.dead_letters {
        for letter in letters {
            checker.check_dead_letter(*position, letter, written.get(position));
        }
    }
    let in_group = |violation| format!("{violation} ({})", queue.name);
    checker.violations.into_iter().map(in_group).collect()
}

impl<'a> Checker<'a> {
    fn report(&mut self, id: &str, (partition, offset): Position, what: String) {
        self.violations.push(format!(
            "{id}: offset {offset} of partition {partition} {what}"
        ));
    }

    fn deliveries_of(&self, position: Position) -> Vec<&'a Delivery> {
        self.deliveries.get(&position).cloned().unwrap_or_default()
    }

    fn is_visible(&self, record: &WrittenRecord) -> bool {
        !self.settings.reads_committed || record.committed_at.is_some()
    }

    fn schedule(&self, record: &WrittenRecord) -> Schedule {
        match self.settings.has_schedule {
            true => record.schedule,
            false => Schedule::None,
        }
    }

    /// Returns the time after which a record must not be delivered.
    fn expires_at(&self, record: &WrittenRecord) -> Option<i64> {
        let by_header = match self.schedule(record) {
            Schedule::ExpiresAt(at) => Some(at),
            Schedule::Malformed => Some(0),
            Schedule::None | Schedule::DeliverAt(_) => None,
        };
        let by_ttl = self.settings.ttl_ms.map(|it| record.record.timestamp + it);
        by_header.into_iter().chain(by_ttl).min()
    }

    /// Checks a delivery against its record's transaction, schedule and delivery limit.
    fn check_delivery(&mut self, delivery: &Delivery, record: &WrittenRecord) {
        let position = delivery.position;
        let is_committed = record
            .committed_at
            .is_some_and(|at| at <= delivery.received_at);
        if self.settings.reads_committed && !is_committed {
            let what = format!("was not committed at {delivery:?}");
            self.report("aborted-delivered", position, what);
        }
        if let Schedule::DeliverAt(due) = self.schedule(record)
            && delivery.received_at + CLOCK_SKEW_MS < due
        {
            let what = format!("was scheduled for {due}: {delivery:?}");
            self.report("early-schedule", position, what);
        }
        if let Some(expiry) = self.expires_at(record)
            && delivery.fetched_at > expiry + CLOCK_SKEW_MS
        {
            let what = format!("expired at {expiry}: {delivery:?}");
            self.report("expired-delivered", position, what);
        }
        if !(1..=self.settings.delivery_limit).contains(&delivery.count) {
            let what = format!("has a count outside the limit: {delivery:?}");
            self.report("delivery-limit", position, what);
        }
    }

    /// Checks each pair of deliveries of one record.
    fn check_redeliveries(&mut self, position: Position) {
        let deliveries = self.deliveries_of(position);
        for (index, first) in deliveries.iter().enumerate() {
            for second in &deliveries[index + 1..] {
                let pair = || format!("was delivered as {first:?}, then as {second:?}");
                if first
                    .confirmed_ack(FINAL)
                    .is_some_and(|(_, at)| was_acquired_after_ack(first, at, second))
                {
                    self.report("finished-redelivered", position, pair());
                }
                if is_same_epoch(first, second)
                    && let (Some(one), Some(other)) = (first.held_until(), second.held_until())
                    && second.received_at + CLOCK_SKEW_MS < one.min(other)
                {
                    self.report("dual-holder", position, pair());
                }
                if let Some((sent_at, at)) = first.confirmed_ack(&[AckType::Release])
                    && was_acquired_after_ack(first, at, second)
                    && second.received_at + CLOCK_SKEW_MS < sent_at + self.backoff_ms(first.count)
                {
                    self.report("early-retry", position, pair());
                }
            }
        }
    }

    fn backoff_ms(&self, count: i16) -> i64 {
        (self.settings.backoff_ms << (count - 1).clamp(0, 20)).min(BACKOFF_MAX_MS)
    }

    /// Checks that a record left the queue for a reason.
    fn check_finished(&mut self, position: Position, record: &WrittenRecord) {
        let deliveries = self.deliveries_of(position);
        let is_accepted = deliveries
            .iter()
            .any(|it| it.possible_ack(&[AckType::Accept]).is_some());
        let is_finished = match self.settings.has_dead_letters {
            true => is_accepted || self.history.dead_letters.contains_key(&position),
            false => self.may_be_finished(position, record, i64::MAX),
        };
        if !is_finished {
            let what = format!("was neither accepted nor dead-lettered: {deliveries:?}");
            self.report("record-dropped", position, what);
        }
    }

    /// Returns whether the broker may have had a reason to finish a record by `time`.
    fn may_be_finished(&self, position: Position, record: &WrittenRecord, time: i64) -> bool {
        let time = time.min(self.history.passed_at(position).unwrap_or(i64::MAX));
        let deliveries = self.deliveries_of(position);
        let is_acknowledged = deliveries
            .iter()
            .filter_map(|it| it.possible_ack(FINAL))
            .any(|ack| ack.sent_at <= time);
        if is_acknowledged {
            return true;
        }
        if self.is_complete
            && self.settings.has_dead_letters
            && !self.history.dead_letters.contains_key(&position)
        {
            return false;
        }

        let unseen = self.history.failed_fetches.iter().filter(|fetch| {
            fetch.partition == position.0
                && fetch.sent_at <= time
                && fetch.failed_at + ABANDONED_FETCH_MS >= record.record.timestamp
        });
        let seen = deliveries.iter().filter(|it| it.fetched_at <= time);
        let limit = usize::from(self.settings.delivery_limit.unsigned_abs());
        let has_expired = self
            .expires_at(record)
            .is_some_and(|at| at - CLOCK_SKEW_MS <= time);
        has_expired || seen.count() + unseen.count() >= limit
    }

    /// Checks that the `earlier` records of a key were finished for good before the one at
    /// `position` was first delivered.
    fn check_key_order(&mut self, earlier: &[(Position, &WrittenRecord)], position: Position) {
        let deliveries = self.deliveries_of(position);
        let Some(first) = deliveries.first().filter(|_| self.settings.orders_by_key) else {
            return;
        };
        for (before, record) in earlier {
            let theirs = self.deliveries_of(*before);
            let comes_again = theirs.iter().any(|it| it.fetched_at > first.received_at);
            if comes_again || !self.may_be_finished(*before, record, first.received_at) {
                let what = format!("was overtaken by {first:?}; its deliveries: {theirs:?}");
                return self.report("key-overtaken", *before, what);
            }
        }
    }

    /// Checks that a dead letter is a complete copy of a record that had failed.
    fn check_dead_letter(
        &mut self,
        position: Position,
        letter: &Record,
        source: Option<&WrittenRecord>,
    ) {
        let is_copy_of = |source: &&WrittenRecord| {
            let record = &source.record;
            (&letter.key, &letter.value, letter.timestamp)
                == (&record.key, &record.value, record.timestamp)
                && letter.headers.starts_with(&record.headers)
        };
        let Some(source) = source.filter(is_copy_of) else {
            return self.report("phantom", position, format!("was copied as {letter:?}"));
        };
        if !self.is_visible(source) {
            return self.report("aborted-delivered", position, "is a dead letter".into());
        }

        let deliveries = self.deliveries_of(position);
        let is_rejected = deliveries
            .iter()
            .any(|it| it.possible_ack(&[AckType::Reject]).is_some());
        let count: Option<i16> =
            header(letter, "__dlq.errors.delivery.count").and_then(|it| it.parse().ok());
        let is_exhausted = count >= Some(self.settings.delivery_limit);
        let has_expired = self.expires_at(source).is_some();
        if !self.settings.has_dead_letters
            || !(is_rejected || is_exhausted || has_expired)
            || !self.may_be_finished(position, source, i64::MAX)
        {
            let what = format!("is a dead letter with count {count:?}: {deliveries:?}");
            self.report("needless-dead-letter", position, what);
        }
    }
}

fn is_same_epoch(one: &Delivery, other: &Delivery) -> bool {
    one.leader_epoch.is_some() && one.leader_epoch == other.leader_epoch
}

/// Returns whether `second` was certainly acquired after the broker had processed the
/// acknowledgement of `first`, which was confirmed at `confirmed_at`.
///
/// A confirmation alone does not prove that `first` still held the lock: acknowledgements below the
/// start offset succeed too.
fn was_acquired_after_ack(first: &Delivery, confirmed_at: i64, second: &Delivery) -> bool {
    let held_the_lock = confirmed_at + CLOCK_SKEW_MS < first.locked_until;
    second.fetched_at > confirmed_at
        || (held_the_lock && is_same_epoch(first, second) && second.count > first.count)
}
