//! An ordered map of spans that stays small with millions of them. Only recently changed pages are
//! *open*; the others are packed. The indexes refer to pages instead of spans.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use ottla_base::ids::Timestamp;

use super::packing::{pack, unpack};
use crate::span::{Phase, Span};

const PAGE_SPANS_MAX: usize = if cfg!(test) { 4 } else { 64 };
/// Enough for the default number of locks and the results of one scan.
const OPEN_PAGES_MAX: usize = if cfg!(test) { 2 } else { 96 };

#[derive(Debug)]
enum Contents {
    Open(Vec<Span>),
    /// The bytes, and the number of spans.
    Packed(Box<[u8]>, usize),
}

/// The spans that begin at or after the page's key, and before the next page's key. Never empty.
#[derive(Debug)]
struct Page {
    contents: Contents,
    summary: Summary,
}

impl Page {
    fn spans(&self) -> Cow<'_, [Span]> {
        match &self.contents {
            Contents::Open(spans) => spans.into(),
            Contents::Packed(bytes, _) => unpack(bytes).into(),
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Summary {
    ready: u8,
    dead: u8,
    /// No span of the page has an earlier timer. Removing a span does not raise it.
    timer: Option<Timestamp>,
}

impl Summary {
    fn add(&mut self, span: &Span) {
        self.ready += u8::from(span.phase == Phase::Ready);
        self.dead += u8::from(matches!(span.phase, Phase::Dead(_)));
        self.timer = self.timer.into_iter().chain(span.timer()).min();
    }

    fn subtract(&mut self, span: &Span) {
        self.ready -= u8::from(span.phase == Phase::Ready);
        self.dead -= u8::from(matches!(span.phase, Phase::Dead(_)));
    }
}

#[derive(Debug, Default)]
struct Indexes {
    ready: BTreeSet<i64>,
    dead: BTreeSet<i64>,
    timers: BTreeSet<(Timestamp, i64)>,
}

pub(super) fn update<T: Ord>(index: &mut BTreeSet<T>, entry: T, is_present: bool) {
    if is_present {
        index.insert(entry);
    } else {
        index.remove(&entry);
    }
}

impl Indexes {
    fn update(&mut self, key: i64, old: Summary, new: Summary) {
        for (index, old, new) in [
            (&mut self.ready, old.ready, new.ready),
            (&mut self.dead, old.dead, new.dead),
        ] {
            if (old > 0) != (new > 0) {
                update(index, key, new > 0);
            }
        }
        if old.timer != new.timer {
            if let Some(at) = old.timer {
                self.timers.remove(&(at, key));
            }
            self.timers.extend(new.timer.map(|at| (at, key)));
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Pages {
    pages: BTreeMap<i64, Page>,
    indexes: Indexes,
    /// The keys of the open pages, in the order in which they were opened.
    open: VecDeque<i64>,
}

impl Pages {
    /// Returns an offset that no span is below.
    pub(super) fn lower_bound(&self) -> Option<i64> {
        self.pages.keys().next().copied()
    }

    pub(super) fn first(&self) -> Option<Span> {
        self.pages.values().next()?.spans().first().copied()
    }

    /// Returns the last span that begins at or before `offset`.
    pub(super) fn at_or_before(&self, offset: i64) -> Option<Span> {
        self.pages.range(..=offset).rev().find_map(|(_, page)| {
            let spans = page.spans();
            spans[..spans.partition_point(|it| it.first <= offset)]
                .last()
                .copied()
        })
    }

    /// Returns the spans that begin in `offsets`.
    pub(super) fn range(&self, offsets: Range<i64>) -> Vec<Span> {
        let mut found = Vec::new();
        for (key, page) in self.pages.range(..offsets.end).rev() {
            let spans = page.spans();
            let below = &spans[..spans.partition_point(|it| it.first < offsets.end)];
            found.extend(
                below
                    .iter()
                    .rev()
                    .take_while(|it| it.first >= offsets.start),
            );
            if *key <= offsets.start {
                break;
            }
        }
        found.reverse();
        found
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Span> {
        self.pages.values().flat_map(|it| it.spans().into_owned())
    }

    /// Iterates over the spans that begin at or after `first`.
    pub(super) fn iter_from(&self, first: i64) -> impl Iterator<Item = Span> {
        let key = self
            .pages
            .range(..=first)
            .next_back()
            .map_or(first, |it| *it.0);
        let spans = self
            .pages
            .range(key..)
            .flat_map(|it| it.1.spans().into_owned());
        spans.skip_while(move |it| it.first < first)
    }

    pub(super) fn first_ready(&self) -> Option<Span> {
        let spans = self.pages[self.indexes.ready.first()?].spans();
        spans.iter().find(|it| it.phase == Phase::Ready).copied()
    }

    pub(super) fn dead(&self) -> impl Iterator<Item = Span> {
        let spans = self
            .indexes
            .dead
            .iter()
            .flat_map(|key| self.pages[key].spans().into_owned());
        spans.filter(|it| matches!(it.phase, Phase::Dead(_)))
    }

    /// Returns a time before which no span's timer ends.
    pub(super) fn next_timer(&self) -> Option<Timestamp> {
        self.indexes.timers.first().map(|it| it.0)
    }

    /// Clears the timers that have ended in one page. The caller must replace the returned spans.
    pub(super) fn take_due(&mut self, now: Timestamp) -> Option<Vec<Span>> {
        let &(_, key) = self.indexes.timers.first().filter(|it| it.0 <= now)?;
        let page = self.pages.get_mut(&key)?;
        let (mut spans, old) = (page.spans().into_owned(), page.summary);
        page.summary.timer = spans
            .iter()
            .filter_map(Span::timer)
            .filter(|at| *at > now)
            .min();
        self.indexes.update(key, old, page.summary);
        spans.retain(|it| it.timer().is_some_and(|at| at <= now));
        Some(spans)
    }

    /// Inserts, replaces or removes the span that begins at `first`. Returns the previous one.
    pub(super) fn set(&mut self, first: i64, new: Option<Span>) -> Option<Span> {
        while self.open.len() > OPEN_PAGES_MAX {
            self.pack_page(self.open[0]);
        }
        // A scan changes only the last page, which needs no search.
        let found = match self.pages.last_entry().filter(|it| *it.key() <= first) {
            Some(last) => Some((*last.key(), last.into_mut())),
            None => self
                .pages
                .range_mut(..=first)
                .next_back()
                .map(|(key, page)| (*key, page)),
        };
        let Some((key, page)) = found else {
            self.insert_page(new.into_iter().collect(), true);
            return None;
        };
        if let Contents::Packed(bytes, _) = &page.contents {
            page.contents = Contents::Open(unpack(bytes));
            self.open.push_back(key);
        }
        let Contents::Open(spans) = &mut page.contents else {
            unreachable!("the page was opened above");
        };

        let old = match (spans.binary_search_by_key(&first, |it| it.first), new) {
            (Ok(at), Some(new)) => Some(std::mem::replace(&mut spans[at], new)),
            (Ok(at), None) => Some(spans.remove(at)),
            // A scan appends, and leaves full pages behind.
            (Err(PAGE_SPANS_MAX), Some(new)) => {
                let mut spans = Vec::with_capacity(PAGE_SPANS_MAX);
                spans.push(new);
                self.insert_page(spans, true);
                return None;
            }
            (Err(_), None) => return None,
            (Err(at), Some(new)) => {
                spans.insert(at, new);
                None
            }
        };
        if (1..=PAGE_SPANS_MAX).contains(&spans.len()) {
            let before = page.summary;
            old.iter().for_each(|it| page.summary.subtract(it));
            new.iter().for_each(|it| page.summary.add(it));
            self.indexes.update(key, before, page.summary);
        } else {
            let mut spans = self.remove_page(key);
            self.insert_page(spans.split_off(spans.len() / 2), true);
            self.insert_page(spans, true);
        }
        old
    }

    /// Packs an open page, together with the previous page if both fit.
    fn pack_page(&mut self, key: i64) {
        let mut spans = self.remove_page(key);
        if let Some((&previous, page)) = self.pages.range(..key).next_back()
            && let Contents::Packed(_, count) = page.contents
            && count + spans.len() <= PAGE_SPANS_MAX
        {
            spans.splice(..0, self.remove_page(previous));
        }
        self.insert_page(spans, false);
    }

    fn insert_page(&mut self, spans: Vec<Span>, is_open: bool) {
        let Some(key) = spans.first().map(|it| it.first) else {
            return;
        };
        let mut summary = Summary::default();
        spans.iter().for_each(|it| summary.add(it));
        self.indexes.update(key, Summary::default(), summary);
        self.open.extend(is_open.then_some(key));
        let contents = match is_open {
            true => Contents::Open(spans),
            false => Contents::Packed(pack(&spans), spans.len()),
        };
        self.pages.insert(key, Page { contents, summary });
    }

    fn remove_page(&mut self, key: i64) -> Vec<Span> {
        let page = self.pages.remove(&key).expect("the caller found the key");
        self.indexes.update(key, page.summary, Summary::default());
        match page.contents {
            Contents::Open(spans) => {
                self.open.retain(|it| *it != key);
                spans
            }
            Contents::Packed(bytes, _) => unpack(&bytes),
        }
    }
}
