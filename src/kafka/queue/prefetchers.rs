//! What a group remembers of the consumers that prefetch from one partition.

use std::collections::{BTreeMap, BTreeSet};

use crate::span::{MemberId, Span};

/// A selector with more ranges to revisit starts again instead.
const REVISITS_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub(crate) struct Prefetcher {
    pub(crate) offered: BTreeSet<i64>,
    /// Set if the consumer has a selector, which has seen the records below this offset.
    pub(crate) cursor: Option<i64>,
    /// The ranges below the cursor that have become available since.
    pub(crate) revisits: BTreeMap<i64, i64>,
}

impl Prefetcher {
    pub(crate) fn restart(&mut self) {
        *self = Self {
            cursor: self.cursor.map(|_| 0),
            ..Self::default()
        };
    }

    pub(crate) fn offer(&mut self, span: &Span) {
        match self.cursor {
            None => _ = self.offered.insert(span.first),
            Some(cursor) if cursor <= span.first => {}
            Some(_) if self.revisits.len() >= REVISITS_MAX => self.restart(),
            Some(_) => {
                let end = self.revisits.entry(span.first).or_default();
                *end = span.end.max(*end);
            }
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Prefetchers {
    pub(crate) all: BTreeMap<MemberId, Prefetcher>,
    pub(crate) selective: BTreeSet<MemberId>,
    /// Counts the events after which a consumer may have a new offer.
    pub(crate) news: u64,
}

impl Prefetchers {
    pub(crate) fn remove(&mut self, holder: MemberId) {
        self.all.remove(&holder);
        self.selective.remove(&holder);
    }

    pub(crate) fn restart_all(&mut self) {
        self.all.values_mut().for_each(Prefetcher::restart);
        self.news += 1;
    }
}
