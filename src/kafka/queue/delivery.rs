//! Decides which records of a partition each member of a share group receives. Pure: the caller
//! reads the log, commits the settlements and supplies the time.
//!
//! A record whose state changes is *settling* until the change is committed. It is not delivered in
//! the meantime, and it still holds up the later records of its key.

mod acquiring;
mod classifying;
mod prefetch;
mod settling;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use acquiring::AcquiredRange;
pub(crate) use acquiring::{AcquireLimits, Acquisition, Fetcher};
pub(crate) use classifying::{Scanned, ScannedRecords};
use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::Timestamp;
use ottla_state::group_config::{GroupConfig, ReadRules};
use ottla_state::queues::{DeadLetterCause, QueueState, RecordState};
use ottla_state::shard::{Moment, Now};

use crate::changes::Changes;
use crate::span::{LockKind, MemberId, Phase, Span};
use crate::window::{Counts, Window};

/// The most spans that one scan adds.
pub(crate) const SCAN_SPANS: usize = 1_000;
/// The due time of a record that is not delayed.
pub(crate) const AT_ONCE: Timestamp = Timestamp(0);
/// The number of settling records at which a group waits for the commit. It bounds the size of a
/// command when a backlog expires.
const SETTLING_MAX: i64 = 60_000;
/// The number of pages whose timers one call handles, because it holds the partition's lock.
const TIMER_PAGES_MAX: usize = 16;

/// The delivery state of one group on one partition, for one term.
#[derive(Debug)]
pub(crate) struct Delivery {
    config: Arc<GroupConfig>,
    flaws: Flaws,
    /// The offset of the next record to scan.
    cursor: i64,
    /// How often the scan has started again, so that the results of older reads can be discarded.
    rescans: u64,
    /// Set if a record below the cursor is neither finished nor in the window.
    needs_rescan: bool,
    /// The end of the last span that was in the window before the scan found it.
    carried_end: i64,
    /// The end of the last stored record that waits for its dead letter.
    stored_dead_end: i64,
    window: Window,
    /// The key hash and offset of each unfinished record that has an ordering key.
    keys: BTreeSet<(u64, i64)>,
    /// The members that fetch the partition, each with the most records that its next acquisition
    /// may have with order by key.
    members: BTreeMap<MemberId, i64>,
    /// The members that need no share of the locks: they prefetch, or fetch for other holders.
    relays: BTreeSet<MemberId>,
    /// The members whose locks have expired since [`Delivery::take_expired_holders`].
    expired_holders: BTreeSet<MemberId>,
    prefetchers: crate::prefetchers::Prefetchers,
    last_acquisition: Moment,
    changes: Changes,
    has_acquired: bool,
}

impl Delivery {
    pub(crate) fn new(
        stored: &QueueState,
        config: Arc<GroupConfig>,
        flaws: Flaws,
        now: Now,
    ) -> Self {
        let dead = stored
            .runs
            .iter()
            .filter(|(_, it)| matches!(it, RecordState::Dead { .. }));
        let mut delivery = Self {
            config,
            flaws,
            cursor: stored.start.0,
            rescans: 0,
            needs_rescan: false,
            carried_end: 0,
            stored_dead_end: dead.last().map_or(0, |(offsets, _)| offsets.end),
            window: Window::default(),
            keys: BTreeSet::new(),
            members: BTreeMap::new(),
            relays: BTreeSet::new(),
            expired_holders: BTreeSet::new(),
            prefetchers: Default::default(),
            last_acquisition: now.moment,
            changes: Changes::default(),
            has_acquired: false,
        };
        delivery.inherit_locks(&stored.locks, now);
        delivery
    }

    pub(crate) fn set_config(&mut self, config: Arc<GroupConfig>) {
        if std::mem::replace(&mut self.config, config).rules != self.config.rules {
            self.rescan();
        }
    }

    pub(crate) fn rules(&self) -> ReadRules {
        self.config.rules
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

    pub(crate) fn take_expired_holders(&mut self) -> BTreeSet<MemberId> {
        std::mem::take(&mut self.expired_holders)
    }

    pub(crate) const fn last_acquisition(&self) -> Moment {
        self.last_acquisition
    }

    /// Returns whether nothing would be lost if the state were loaded again.
    pub(crate) fn is_settled(&self) -> bool {
        let counts = self.window.counts;
        counts.locked == 0 && counts.settling == 0 && !self.has_changes()
    }

    pub(crate) fn member_count(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    pub(crate) const fn cursor(&self) -> i64 {
        self.cursor
    }

    pub(crate) const fn rescans(&self) -> u64 {
        self.rescans
    }

    /// Returns the offset of the first unfinished record.
    fn start(&self) -> i64 {
        self.window
            .first_below(self.cursor)
            .map_or(self.cursor, |span| span.first)
    }

    pub(crate) const fn awaits_commit(&self) -> bool {
        self.window.counts.settling >= SETTLING_MAX
    }

    /// Returns whether the window has no space for the results of another scan.
    pub(crate) fn is_full(&self, look_ahead: usize) -> bool {
        self.span_count() + SCAN_SPANS > look_ahead
    }

    /// Returns whether there are unscanned records below `end`, and space for them.
    pub(crate) fn can_scan(&self, end: i64, look_ahead: usize) -> bool {
        let is_stalled = self.flaws.has(Flaw::QueueRuleChangeStalls)
            && self.rescans > 0
            && self.window.counts.locked > 0;
        self.cursor < end && !self.is_full(look_ahead) && !self.awaits_commit() && !is_stalled
    }

    /// Returns whether a member without locks might acquire a record.
    pub(crate) fn has_work(&self, end: i64, look_ahead: usize) -> bool {
        let counts = self.window.counts;
        counts.limited_locks() < self.config.record_locks
            && !self.awaits_commit()
            && (counts.ready > 0 || self.can_scan(end, look_ahead))
    }

    /// Returns whether a dead letter is pending, in the window or beyond it.
    pub(crate) fn has_dead_letters(&self) -> bool {
        self.window.counts.dead > 0 || self.cursor < self.stored_dead_end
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
        self.announce(Span { phase, ..span }, now);
    }

    fn first_of_key(&self, key: u64) -> Option<i64> {
        let first = self.keys.range((key, 0)..).next();
        first.filter(|it| it.0 == key).map(|it| it.1)
    }

    /// Lets the next record of a span's key be delivered.
    fn release_key(&mut self, span: &Span, now: Now) {
        let Some(key) = span.key else { return };
        self.keys.remove(&(key, span.first));
        if let Some(next) = self
            .first_of_key(key)
            .and_then(|first| self.window.at(first))
            && let Phase::Blocked(due) = next.phase
        {
            self.make_available(next, due, now);
        }
        self.offer_follower(span, now);
    }

    /// Removes a span from the window.
    fn forget(&mut self, span: &Span, now: Now) {
        self.window.remove(span.first);
        self.release_key(span, now);
    }

    /// Forgets the records below the log start offset.
    pub(crate) fn trim(&mut self, log_start: i64, now: Now) {
        while let Some(span) = self.window.first_below(log_start) {
            let deleted = self.window.split(span, log_start);
            self.forget(&deleted, now);
        }
        self.cursor = self.cursor.max(log_start);
    }

    /// Handles the locks that have ended, and some of the delays and expiry times.
    pub(crate) fn expire(&mut self, now: Now) {
        while let Some(&(_, first)) = self.window.locks.first().filter(|it| it.0 <= now.moment)
            && let Some(span) = self.window.at(first)
        {
            let holder = span
                .lock()
                .filter(|it| it.kind == LockKind::Local)
                .map(|it| it.holder);
            self.expired_holders.extend(holder);
            self.end_lock(span, None, now);
        }
        for _ in 0..TIMER_PAGES_MAX {
            if self.awaits_commit() {
                return;
            }
            let Some(due) = self.window.take_due(now.wall) else {
                return;
            };
            for span in due {
                match span.has_expired(now.wall) {
                    true => self.fail(span, DeadLetterCause::Expired),
                    false => {
                        self.window.put(span.with_phase(Phase::Ready));
                        self.announce(span.with_phase(Phase::Ready), now);
                    }
                }
            }
        }
    }

    /// Returns when [`Delivery::expire`] may next have something to do.
    pub(crate) fn next_deadline(&self, now: Now) -> Option<Moment> {
        let timer = self.window.next_timer().filter(|_| !self.awaits_commit());
        let timer = timer.map(|at| {
            now.moment
                .after(at.0.saturating_sub(now.wall.0).try_into().unwrap_or(0))
        });
        timer
            .into_iter()
            .chain(self.window.locks.first().map(|it| it.0))
            .min()
    }

    fn lock_deadline(&self, now: Now) -> Moment {
        now.moment.after(self.config.lock_ms.unsigned_abs().into())
    }
}

#[cfg(test)]
mod tests;
