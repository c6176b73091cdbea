//! The unfinished records that a group has read from a partition, indexed by what they wait for.
//! Finished records take no space, so a slow record does not limit how far the others advance.

mod packing;
mod pages;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_base::ids::Timestamp;
use ottla_state::shard::Moment;
use pages::{Pages, update};

use crate::span::{LockKind, MemberId, Phase, Span};

/// The number of records in each phase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) ready: i64,
    pub(crate) delayed: i64,
    pub(crate) blocked: i64,
    pub(crate) locked: i64,
    /// Those of the locked records that are prefetched.
    pub(crate) prefetched: i64,
    pub(crate) settling: i64,
    pub(crate) dead: i64,
}

impl Counts {
    /// Returns the locks that count against `share.partition.max.record.locks`.
    pub(crate) const fn limited_locks(&self) -> i64 {
        self.locked - self.prefetched
    }
}

#[derive(Debug, Default)]
pub(crate) struct Window {
    pages: Pages,
    span_count: usize,
    pub(crate) counts: Counts,
    /// The expiry time and first offset of each locked span.
    pub(crate) locks: BTreeSet<(Moment, i64)>,
    held: BTreeMap<MemberId, i64>,
}

impl Window {
    pub(crate) const fn span_count(&self) -> usize {
        self.span_count
    }

    /// Returns the first span if it begins below `offset`.
    pub(crate) fn first_below(&self, offset: i64) -> Option<Span> {
        self.pages.lower_bound().filter(|bound| *bound < offset)?;
        self.pages.first().filter(|it| it.first < offset)
    }

    pub(crate) fn first_ready(&self) -> Option<Span> {
        self.pages.first_ready()
    }

    /// Returns the span that contains `offset`.
    pub(crate) fn at(&self, offset: i64) -> Option<Span> {
        self.pages.at_or_before(offset).filter(|it| it.end > offset)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Span> {
        self.pages.iter()
    }

    /// Iterates over the spans that end after `offset`.
    pub(crate) fn iter_from(&self, offset: i64) -> impl Iterator<Item = Span> {
        let first = self.at(offset).map_or(offset, |it| it.first);
        self.pages.iter_from(first)
    }

    /// Iterates over the spans that wait for their dead letters, in offset order.
    pub(crate) fn dead(&self) -> impl Iterator<Item = Span> {
        self.pages.dead()
    }

    /// Iterates over the locked spans, in the order in which their locks expire.
    pub(crate) fn locked(&self) -> impl DoubleEndedIterator<Item = Span> {
        self.locks.iter().filter_map(|it| self.at(it.1))
    }

    /// Returns a time before which no span becomes ready or expires.
    pub(crate) fn next_timer(&self) -> Option<Timestamp> {
        self.pages.next_timer()
    }

    /// Returns some spans whose timers have ended, which the caller must replace, or `None` once
    /// there are no more.
    pub(crate) fn take_due(&mut self, now: Timestamp) -> Option<Vec<Span>> {
        self.pages.take_due(now)
    }

    /// Returns the number of records that `member` has locked.
    pub(crate) fn held_by(&self, member: MemberId) -> i64 {
        self.held.get(&member).copied().unwrap_or(0)
    }

    /// Splits spans at the ends of `offsets`, and returns the spans in between.
    pub(crate) fn isolate(&mut self, offsets: Range<i64>) -> Vec<Span> {
        self.split_at(offsets.start);
        let mut spans = self.pages.range(offsets.clone());
        if let Some(last) = spans.last_mut().filter(|it| it.end > offsets.end) {
            *last = self.split(*last, offsets.end);
        }
        spans
    }

    fn split_at(&mut self, offset: i64) {
        if let Some(span) = self.at(offset).filter(|span| span.first < offset) {
            self.split(span, offset);
        }
    }

    /// Splits a span if it extends past `end`, and returns its first part.
    pub(crate) fn split(&mut self, span: Span, end: i64) -> Span {
        if span.end <= end {
            return span;
        }
        self.put(Span { end, ..span });
        self.put(Span { first: end, ..span });
        Span { end, ..span }
    }

    /// Inserts a span, or replaces the one with the same first offset.
    pub(crate) fn put(&mut self, span: Span) {
        match self.pages.set(span.first, Some(span)) {
            Some(replaced) => self.count(&replaced, false),
            None => self.span_count += 1,
        }
        self.count(&span, true);
    }

    pub(crate) fn remove(&mut self, first: i64) {
        if let Some(removed) = self.pages.set(first, None) {
            self.span_count -= 1;
            self.count(&removed, false);
        }
    }

    fn count(&mut self, span: &Span, is_present: bool) {
        let change = if is_present { span.len() } else { -span.len() };
        match span.phase {
            Phase::Ready => self.counts.ready += change,
            Phase::Delayed(_) => self.counts.delayed += change,
            Phase::Blocked(_) => self.counts.blocked += change,
            Phase::Locked(lock) => {
                self.counts.locked += change;
                if lock.kind == LockKind::Prefetched {
                    self.counts.prefetched += change;
                }
                update(&mut self.locks, (lock.until, span.first), is_present);
                let held = self.held.entry(lock.holder).or_default();
                *held += change;
                if *held == 0 {
                    self.held.remove(&lock.holder);
                }
            }
            Phase::Settling => self.counts.settling += change,
            Phase::Dead(_) => self.counts.dead += change,
        }
    }
}

#[cfg(test)]
mod tests;
