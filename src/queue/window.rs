//! The unfinished records that a group has read from a partition, indexed by what they wait for.
//!
//! Records are kept as *spans*: consecutive offsets of one batch that have the same state. A record
//! with an ordering key has its own span. Finished records take no space, so a slow record does not
//! limit how far the others advance.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_base::ids::Timestamp;
use ottla_state::queues::DeadLetterCause;
use ottla_state::shard::Moment;

/// Identifies a member on this broker for as long as it has a share session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MemberId(pub(crate) u64);

/// The position and size of a batch in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchRef {
    pub(crate) first: i64,
    pub(crate) end: i64,
    pub(crate) bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Ready,
    /// Waits for a retry or for its scheduled time.
    Delayed(Timestamp),
    /// Waits for an earlier record of its key, and then for this time.
    Blocked(Timestamp),
    Locked(MemberId, Moment),
    /// Its new state is not committed yet.
    Settling,
    /// Waits for its dead letter to be written.
    Dead(DeadLetterCause),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) first: i64,
    pub(crate) end: i64,
    pub(crate) batch: BatchRef,
    pub(crate) deliveries: i16,
    /// The hash of the ordering key. A collision only orders two keys needlessly.
    pub(crate) key: Option<u64>,
    pub(crate) expires: Option<Timestamp>,
    pub(crate) phase: Phase,
}

impl Span {
    pub(crate) const fn len(&self) -> i64 {
        self.end - self.first
    }

    pub(crate) const fn offsets(&self) -> Range<i64> {
        self.first..self.end
    }
}

/// The number of records in each phase that has a limit or a metric.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) ready: i64,
    pub(crate) delayed: i64,
    pub(crate) locked: i64,
    pub(crate) settling: i64,
    pub(crate) dead: i64,
}

#[derive(Debug, Default)]
pub(crate) struct Window {
    spans: BTreeMap<i64, Span>,
    pub(crate) counts: Counts,
    // The indexes refer to spans by their first offsets.
    pub(crate) ready: BTreeSet<i64>,
    pub(crate) dead: BTreeSet<i64>,
    pub(crate) delays: BTreeSet<(Timestamp, i64)>,
    pub(crate) expiries: BTreeSet<(Timestamp, i64)>,
    pub(crate) locks: BTreeSet<(Moment, i64)>,
    held: BTreeMap<MemberId, i64>,
}

fn update<T: Ord>(index: &mut BTreeSet<T>, entry: T, is_present: bool) {
    if is_present {
        index.insert(entry);
    } else {
        index.remove(&entry);
    }
}

impl Window {
    pub(crate) fn span_count(&self) -> usize {
        self.spans.len()
    }

    pub(crate) fn first(&self) -> Option<Span> {
        self.spans.values().next().copied()
    }

    /// Returns the span that contains `offset`.
    pub(crate) fn at(&self, offset: i64) -> Option<Span> {
        let (_, span) = self.spans.range(..=offset).next_back()?;
        (span.end > offset).then_some(*span)
    }

    /// Returns the span that an index entry refers to.
    pub(crate) fn indexed(&self, first: i64) -> Span {
        self.spans[&first]
    }

    /// Returns the number of records that `member` has locked.
    pub(crate) fn held_by(&self, member: MemberId) -> i64 {
        self.held.get(&member).copied().unwrap_or(0)
    }

    /// Splits spans at the ends of `offsets`, and returns the spans in between.
    pub(crate) fn isolate(&mut self, offsets: Range<i64>) -> Vec<Span> {
        self.split_at(offsets.start);
        self.split_at(offsets.end);
        self.spans.range(offsets).map(|(_, span)| *span).collect()
    }

    pub(crate) fn split_at(&mut self, offset: i64) {
        if let Some(span) = self.at(offset).filter(|span| span.first < offset) {
            self.put(Span {
                end: offset,
                ..span
            });
            self.put(Span {
                first: offset,
                ..span
            });
        }
    }

    /// Inserts a span, or replaces the one with the same first offset.
    pub(crate) fn put(&mut self, span: Span) {
        if let Some(replaced) = self.spans.insert(span.first, span) {
            self.index(&replaced, false);
        }
        self.index(&span, true);
    }

    pub(crate) fn remove(&mut self, first: i64) {
        if let Some(removed) = self.spans.remove(&first) {
            self.index(&removed, false);
        }
    }

    fn index(&mut self, span: &Span, is_present: bool) {
        let (first, change) = (
            span.first,
            if is_present { span.len() } else { -span.len() },
        );
        match span.phase {
            Phase::Ready => {
                self.counts.ready += change;
                update(&mut self.ready, first, is_present);
            }
            Phase::Delayed(due) => {
                self.counts.delayed += change;
                update(&mut self.delays, (due, first), is_present);
            }
            Phase::Blocked(_) => {}
            Phase::Locked(member, until) => {
                self.counts.locked += change;
                update(&mut self.locks, (until, first), is_present);
                let held = self.held.entry(member).or_default();
                *held += change;
                if *held == 0 {
                    self.held.remove(&member);
                }
            }
            Phase::Settling => self.counts.settling += change,
            Phase::Dead(_) => {
                self.counts.dead += change;
                update(&mut self.dead, first, is_present);
            }
        }

        // A record that a member is working on does not expire.
        let is_waiting = matches!(
            span.phase,
            Phase::Ready | Phase::Delayed(_) | Phase::Blocked(_)
        );
        if let Some(expires) = span.expires.filter(|_| is_waiting) {
            update(&mut self.expiries, (expires, first), is_present);
        }
    }
}
