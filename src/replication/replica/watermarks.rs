//! Publishes a partition's watermarks atomically, and lets fetches wait for them to change.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use ottla_base::ids::{LogId, Offset, Term};
use ottla_base::sync::{Mutex, order};
use ottla_state::transaction_state::TransactionOffsets;
use tokio::sync::Notify;

/// A consistent view of the offsets that are visible to readers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Watermarks {
    /// The high watermark. Records below it are committed and visible to readers.
    pub high_watermark: Offset,
    /// The log start offset, which is the first offset that clients can read.
    pub log_start: Offset,
    /// The local start offset. Offsets below it are read from the object store.
    pub local_start: Offset,
    /// The last applied entry.
    pub applied: Option<LogId>,
    /// The current term, if this replica is serving as leader.
    pub term: Option<Term>,
    /// Open and aborted transactions. They change only together with the high watermark.
    pub transactions: TransactionOffsets,
}

impl Watermarks {
    /// Returns the last stable offset. All transactions with records below it have completed.
    #[must_use]
    pub fn last_stable(&self) -> Offset {
        self.transactions
            .first_open
            .map_or(self.high_watermark, |first| first.max(self.log_start))
    }
}

/// The set of partitions whose watermarks have changed, so that a woken fetch only checks those
/// partitions.
#[derive(Debug, Default)]
pub struct ReadyList {
    ready: Mutex<BTreeSet<usize>>,
    notify: Notify,
}

impl ReadyList {
    /// Creates an empty list.
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    fn push(&self, token: usize) {
        self.ready.lock().insert(token);
        self.notify.notify_one();
    }

    /// Returns and clears the tokens of the partitions whose watermarks changed since the last
    /// call.
    #[must_use]
    pub fn take(&self) -> BTreeSet<usize> {
        std::mem::take(&mut *self.ready.lock())
    }

    /// Waits until the watermarks of any subscribed partition change. A change before the call also
    /// counts.
    pub async fn wait(&self) {
        self.notify.notified().await;
    }
}

/// A partition's published watermarks and their subscribers.
#[derive(Debug, Default)]
pub struct PublishedWatermarks {
    state: Mutex<State, order::Watermarks>,
}

#[derive(Debug, Default)]
struct State {
    marks: Watermarks,
    subscribers: Vec<(Weak<ReadyList>, usize)>,
    /// The subscribers that are only notified of the next change.
    one_time: Vec<(Weak<ReadyList>, usize, usize)>,
}

impl State {
    fn notify(&mut self) {
        for (list, token, _) in self.one_time.drain(..) {
            if let Some(list) = list.upgrade() {
                list.push(token);
            }
        }
        self.subscribers
            .retain(|(list, token)| list.upgrade().map(|list| list.push(*token)).is_some());
    }

    /// Removes the one-time subscriptions of dropped lists, and all but the latest one of each list and alias.
    /// Leaves at least half of the capacity free, so that the cost per subscription is constant.
    fn prune_one_time(&mut self) {
        let mut seen = BTreeSet::new();
        self.one_time.reverse();
        self.one_time.retain(|(list, _, alias)| {
            list.strong_count() > 0 && seen.insert((list.as_ptr(), *alias))
        });
        self.one_time.reverse();
        self.one_time.reserve(self.one_time.len());
    }
}

impl PublishedWatermarks {
    fn lock(&self) -> ottla_base::sync::MutexGuard<'_, State, order::Watermarks> {
        self.state.lock()
    }

    /// Returns the current watermarks.
    #[must_use]
    pub fn get(&self) -> Watermarks {
        self.lock().marks
    }

    /// Updates the watermarks, and wakes the subscribers if the high watermark, log start offset or
    /// term changed.
    ///
    /// # Panics
    /// Panics if the high watermark or the log start offset would decrease (`hw-regress`,
    /// `log-start-regress`).
    pub fn update(&self, change: impl FnOnce(&mut Watermarks)) {
        let mut state = self.lock();
        let before = state.marks;
        change(&mut state.marks);
        let after = state.marks;
        assert!(
            after.high_watermark >= before.high_watermark,
            "hw-regress: {before:?} to {after:?}"
        );
        assert!(
            after.log_start >= before.log_start,
            "log-start-regress: {before:?} to {after:?}"
        );

        let moved = after.high_watermark != before.high_watermark
            || after.log_start != before.log_start
            || after.term != before.term;
        if moved {
            state.notify();
        }
    }

    /// Wakes the subscribers although the watermarks have not changed.
    pub(super) fn notify(&self) {
        self.lock().notify();
    }

    /// Subscribes `list` under `token` until the list is dropped. Returns the watermarks as of the
    /// subscription.
    #[must_use]
    pub fn subscribe(&self, list: &Arc<ReadyList>, token: usize) -> Watermarks {
        let mut state = self.lock();
        state
            .subscribers
            .retain(|(list, _)| list.strong_count() > 0);
        state.subscribers.push((Arc::downgrade(list), token));
        state.marks
    }

    /// Like [`PublishedWatermarks::subscribe`], but only for the next change, so that an abandoned
    /// fetch session does not slow down every append. If `list` is already subscribed in this way,
    /// it may also be notified under its earlier token.
    #[must_use]
    pub fn subscribe_once(&self, list: &Arc<ReadyList>, token: usize) -> Watermarks {
        self.subscribe_once_as(0, list, token)
    }

    /// One list can follow a partition under several names, such as those of views. Each needs its own `alias`.
    pub(crate) fn subscribe_once_as(
        &self,
        alias: usize,
        list: &Arc<ReadyList>,
        token: usize,
    ) -> Watermarks {
        let mut state = self.lock();
        state.one_time.pop_if(|it| {
            it.0.strong_count() == 0 || (it.0.as_ptr(), it.2) == (Arc::as_ptr(list), alias)
        });
        if state.one_time.len() == state.one_time.capacity() {
            state.prune_one_time();
        }
        state.one_time.push((Arc::downgrade(list), token, alias));
        state.marks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscriber_is_notified_of_the_partition_whose_watermarks_changed() {
        let (one, two) = (
            PublishedWatermarks::default(),
            PublishedWatermarks::default(),
        );
        let list = ReadyList::new();
        let _ = one.subscribe(&list, 1);
        let _ = two.subscribe(&list, 2);
        two.update(|marks| marks.high_watermark = Offset(5));
        two.update(|marks| marks.applied = Some(LogId::default()));
        assert_eq!(list.take(), BTreeSet::from([2]));
        assert!(list.take().is_empty());
    }

    #[test]
    fn a_one_time_subscriber_is_notified_once_under_its_latest_token() {
        let (published, list) = (PublishedWatermarks::default(), ReadyList::new());
        let _ = published.subscribe_once(&list, 1);
        let _ = published.subscribe_once(&list, 2);
        published.update(|marks| marks.applied = Some(LogId::default()));
        assert!(list.take().is_empty());
        published.update(|marks| marks.high_watermark = Offset(5));
        assert_eq!(list.take(), BTreeSet::from([2]));
        published.update(|marks| marks.high_watermark = Offset(6));
        assert!(list.take().is_empty());
    }

    #[test]
    fn repeated_and_abandoned_one_time_subscriptions_do_not_accumulate() {
        let published = PublishedWatermarks::default();
        let lists: Vec<_> = (0..100).map(|_| ReadyList::new()).collect();
        for token in 0..50 {
            for list in &lists {
                let abandoned = ReadyList::new();
                let _ = published.subscribe_once(&abandoned, token);
                let _ = published.subscribe_once(list, token);
            }
        }
        assert!(published.lock().one_time.capacity() <= 4 * lists.len());
        published.update(|marks| marks.high_watermark = Offset(5));
        assert!(lists.iter().all(|list| list.take().contains(&49)));
    }

    #[test]
    #[should_panic(expected = "hw-regress")]
    fn lowering_the_high_watermark_panics() {
        let published = PublishedWatermarks::default();
        published.update(|marks| marks.high_watermark = Offset(5));
        published.update(|marks| marks.high_watermark = Offset(4));
    }
}

#[cfg(test)]
mod interleavings;
