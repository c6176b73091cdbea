//! Finds the records for consumers that prefetch (decision 51).
//!
//! A record is *offered* to one consumer if its selector matches it, or if it follows a record of
//! the same key that the consumer holds. An offer is checked again when it is taken.

use crate::prefetchers::Prefetchers;
use std::ops::Range;

use ottla_state::queues::Outcome;
use ottla_state::shard::Now;

use super::{Acquisition, Delivery, Fetcher};
use crate::span::{Lock, LockKind, MemberId, Phase, Span};

/// The most prefetched records of one group on one partition.
const PREFETCHED_MAX: i64 = 100_000;
/// A consumer may hold this fraction of the free locks.
const PREFETCH_SHARE: i64 = 8;
/// The most spans that one round of selecting or browsing visits.
const ROUND_SPANS: usize = 1_000;
/// The size of the batches after which such a round ends.
const ROUND_BYTES: usize = 256 << 10;

impl Delivery {
    /// Registers a consumer that prefetches.
    pub(crate) fn join_prefetcher(&mut self, fetcher: Fetcher, is_selective: bool, now: Now) {
        let holder = fetcher.holder;
        if self.prefetchers.all.contains_key(&holder) {
            return;
        }
        self.join(fetcher);
        let prefetcher = self.prefetchers.all.entry(holder).or_default();
        prefetcher.cursor = is_selective.then_some(0);
        self.prefetchers
            .selective
            .extend(is_selective.then_some(holder));
        if self.held_by(holder) == 0 {
            return;
        }
        // Its locks come from an earlier leader or connection.
        let own: Vec<_> = self
            .window
            .locked()
            .filter(|it| it.is_held_by(holder))
            .collect();
        for span in own {
            if let Some(lock) = span.lock().filter(|it| it.kind == LockKind::Transferable) {
                let kind = LockKind::Prefetched;
                self.window
                    .put(span.with_phase(Phase::Locked(Lock { kind, ..lock })));
            }
            self.offer_follower(&span, now);
        }
    }

    pub(super) fn transferable_kind(&self, holder: MemberId) -> LockKind {
        match self.prefetchers.all.contains_key(&holder) {
            true => LockKind::Prefetched,
            false => LockKind::Transferable,
        }
    }

    pub(super) fn prefetch_allowance(&self, holder: MemberId) -> i64 {
        let held = self.held_by(holder);
        let free = PREFETCHED_MAX - self.window.counts.prefetched + held;
        (free + PREFETCH_SHARE - 1) / PREFETCH_SHARE - held
    }

    pub(crate) const fn news(&self) -> u64 {
        self.prefetchers.news
    }

    /// Returns whether a record may yet be offered to a consumer for its key.
    pub(crate) fn may_follow(&self, holder: MemberId) -> bool {
        !self.keys.is_empty() && self.held_by(holder) > 0
    }

    /// Offers a span that has begun to wait to the consumers that would otherwise miss it.
    pub(super) fn announce(&mut self, span: Span, now: Now) {
        let key_holder = self.key_holder(&span, now);
        let Prefetchers {
            all,
            selective,
            news,
        } = &mut self.prefetchers;
        let selective = selective.iter().filter(|_| span.phase == Phase::Ready);
        for holder in selective.chain(&key_holder) {
            all.entry(*holder).and_modify(|it| it.offer(&span));
            *news += 1;
        }
    }

    /// Offers the next record of a span's key to the consumer that holds the key.
    pub(super) fn offer_follower(&mut self, span: &Span, now: Now) {
        let Some(key) = span.key.filter(|_| !self.prefetchers.all.is_empty()) else {
            return;
        };
        let next = self.keys.range((key, span.end)..=(key, i64::MAX)).next();
        if let Some(next) = next.and_then(|it| self.window.at(it.1))
            && matches!(next.phase, Phase::Blocked(_))
        {
            self.announce(next, now);
        }
    }

    /// Returns the prefetching consumer that may get a span before the earlier records of its key
    /// are finished, because it holds them.
    fn key_holder(&self, span: &Span, now: Now) -> Option<MemberId> {
        let is_due = matches!(span.phase, Phase::Blocked(due) if due <= now.wall);
        let key = span
            .key
            .filter(|_| is_due && !self.prefetchers.all.is_empty())?;
        let mut earlier = self.keys.range((key, 0)..(key, span.first));
        let previous = self.window.at(earlier.next_back()?.1)?;
        let holder = previous.lock()?.holder;
        let first = earlier.next().and_then(|it| self.window.at(it.1));
        let is_unbroken =
            first.is_none_or(|it| it.is_held_by(holder) || it.phase == Phase::Settling);
        let has_last_delivery =
            previous.deliveries >= self.config.delivery_limit || self.has_one_delivery_left(span);
        (is_unbroken && !has_last_delivery && self.prefetchers.all.contains_key(&holder))
            .then_some(holder)
    }

    fn is_available_to(&self, span: &Span, holder: MemberId, now: Now) -> bool {
        span.phase == Phase::Ready || self.key_holder(span, now) == Some(holder)
    }

    /// Returns the next span that a holder may lock.
    pub(crate) fn next_for(&mut self, holder: MemberId, now: Now) -> Option<Span> {
        let Some(prefetcher) = self.prefetchers.all.get(&holder) else {
            return self.window.first_ready();
        };
        let ready = prefetcher
            .cursor
            .map_or_else(|| self.window.first_ready(), |_| None);
        loop {
            let prefetcher = &self.prefetchers.all[&holder];
            // A record that has yet to be revisited may come first.
            let end = prefetcher
                .revisits
                .keys()
                .next()
                .copied()
                .or(ready.map(|it| it.first));
            let Some(&offset) = prefetcher.offered.range(..end.unwrap_or(i64::MAX)).next() else {
                return ready;
            };
            if self
                .window
                .at(offset)
                .is_some_and(|it| self.is_available_to(&it, holder, now))
            {
                return self.window.isolate(offset..offset + 1).pop();
            }
            self.prefetchers
                .all
                .entry(holder)
                .and_modify(|it| _ = it.offered.remove(&offset));
        }
    }

    /// Returns whether the next record of a prefetching consumer has one delivery left.
    pub(crate) fn needs_isolation_for(&mut self, holder: MemberId, now: Now) -> bool {
        self.next_for(holder, now)
            .is_some_and(|it| self.has_one_delivery_left(&it))
    }

    /// Returns whether a consumer's selector has yet to see records that have been scanned.
    pub(crate) fn has_unselected(&self, holder: MemberId) -> bool {
        self.prefetchers.all.get(&holder).is_some_and(|it| {
            !it.revisits.is_empty()
                || it
                    .cursor
                    .is_some_and(|at| self.window.iter_from(at).next().is_some())
        })
    }

    /// Returns the number of records that are offered to a consumer. Some may be gone.
    pub(crate) fn offer_count(&self, holder: MemberId) -> i64 {
        let count = self
            .prefetchers
            .all
            .get(&holder)
            .map_or(0, |it| it.offered.len());
        count.try_into().unwrap_or(i64::MAX)
    }

    /// Returns the next ranges for a consumer's selector. The caller must pass the results to
    /// [`Delivery::add_selected`]. A subscription also needs the records that are not available.
    pub(crate) fn take_unselected(
        &mut self,
        holder: MemberId,
        wanted: i64,
        is_subscription: bool,
        now: Now,
    ) -> Vec<Range<i64>> {
        let (mut round, has_enough) = (Acquisition::default(), self.offer_count(holder) >= wanted);
        let Some(prefetcher) = self.prefetchers.all.get_mut(&holder) else {
            return Vec::new();
        };
        let revisits = std::iter::from_fn(|| prefetcher.revisits.pop_first());
        let revisits: Vec<_> = revisits.take(ROUND_SPANS / 10).collect();
        let mut cursor = prefetcher.cursor.unwrap_or(i64::MAX);
        for (first, end) in revisits {
            let spans = self.window.iter_from(first).take_while(|it| it.first < end);
            for span in spans.filter(|it| self.is_available_to(it, holder, now)) {
                round.add(&span, 0);
            }
        }
        for span in self
            .window
            .iter_from(cursor)
            .take(if has_enough { 0 } else { ROUND_SPANS })
        {
            if round.bytes >= ROUND_BYTES {
                break;
            }
            if (is_subscription && span.is_waiting()) || self.is_available_to(&span, holder, now) {
                round.add(&span, 0);
            }
            cursor = span.end;
        }
        self.prefetchers
            .all
            .entry(holder)
            .and_modify(|it| it.cursor = it.cursor.map(|_| cursor));
        round.ranges.into_iter().map(|it| it.offsets).collect()
    }

    /// Offers the records that match. `None` makes the selector start again.
    pub(crate) fn add_selected(&mut self, holder: MemberId, matches: Option<Vec<i64>>) {
        self.prefetchers
            .all
            .entry(holder)
            .and_modify(|it| match matches {
                Some(matches) => it.offered.extend(matches),
                None => it.restart(),
            });
    }

    /// Finishes waiting records that a subscription's selector does not match.
    pub(crate) fn skip(&mut self, offsets: Range<i64>) {
        for span in self.window.isolate(offsets) {
            if span.is_waiting() {
                self.finish(span, Outcome::Skipped);
            }
        }
    }

    /// Returns records that wait for a consumer, and the offset from which to continue.
    pub(crate) fn browse(&self, from: i64, records: i64, now: Now) -> (Acquisition, i64) {
        let (mut found, mut next) = (Acquisition::default(), from);
        for (visited, span) in self.window.iter_from(from).enumerate() {
            if span.first >= self.cursor {
                break;
            }
            if visited == ROUND_SPANS || found.bytes >= ROUND_BYTES || found.records >= records {
                return (found, next);
            }
            let first = span.first.max(from);
            next = span.end.min(first.saturating_add(records - found.records));
            let is_due = matches!(span.phase, Phase::Blocked(due) if due <= now.wall);
            if (span.phase == Phase::Ready || is_due) && !span.has_expired(now.wall) {
                let deliveries = span.deliveries.saturating_add(1);
                found.add(
                    &Span {
                        first,
                        end: next,
                        deliveries,
                        ..span
                    },
                    i64::MAX,
                );
            }
            if next < span.end {
                return (found, next);
            }
        }
        (found, next.max(self.cursor))
    }
}
