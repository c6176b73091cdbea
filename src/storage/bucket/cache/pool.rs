//! Decides which loads start and which items are evicted. Performs no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::task::{Poll, Waker};
use std::time::Duration;

use tokio::time::Instant;

use crate::object_store::StoreError;

/// How long a loaded item is kept for the reader that asked for it.
const UNREAD_FOR: Duration = Duration::from_secs(5);
/// How long an item is kept after a read that has not finished it.
const IN_USE_FOR: Duration = Duration::from_millis(500);
/// Read-ahead only displaces an unfinished item once nobody has read it for this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);
/// How long readers get the error of a failed load before it is repeated.
const FAILED_FOR: Duration = Duration::from_secs(2);
/// The memory that any item is assumed to take besides its contents.
const OVERHEAD_BYTES: u64 = 512;
const LOADS_MAX: usize = 32;
const QUEUED_MAX: usize = 10_000;

/// What a pool can load.
pub(crate) trait Load: Clone + Ord {
    fn bytes(&self) -> u64;
}

/// The time from which an item may be evicted, or `None` once it is released, and a serial number.
type Place = (Option<Instant>, u64);

enum Contents<T> {
    /// The load is queued or running. It is read-ahead as long as no reader waits for it.
    Pending(Vec<Waker>),
    /// The outcome, and its place in the eviction order.
    Loaded(Result<T, StoreError>, Place),
}

struct Slot<T> {
    contents: Contents<T>,
    /// The reserved memory. 0 while the load is queued.
    bytes: u64,
}

/// A cache with a memory budget that covers running loads.
pub(crate) struct Pool<K, T> {
    budget: u64,
    floor: u64,
    used: u64,
    slots: BTreeMap<K, Slot<T>>,
    queue: VecDeque<(K, Instant)>,
    running: usize,
    /// The loaded items, by the time from which they may be evicted.
    evictable: BTreeMap<Place, K>,
    sequence: u64,
}

impl<K: Load, T: Clone> Pool<K, T> {
    pub(crate) fn new(budget: u64) -> Self {
        Self {
            budget,
            floor: 0,
            used: 0,
            slots: BTreeMap::new(),
            queue: VecDeque::new(),
            running: 0,
            evictable: BTreeMap::new(),
            sequence: 0,
        }
    }

    /// Lets an item that exceeds the budget be loaded beside `floor` bytes of others.
    pub(crate) fn with_floor(self, floor: u64) -> Self {
        Self { floor, ..self }
    }

    pub(crate) fn used(&self) -> u64 {
        self.used
    }

    pub(crate) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Returns an item, or queues its load. Without a waker, the load only uses spare memory.
    pub(crate) fn poll(
        &mut self,
        key: &K,
        waker: Option<&Waker>,
        now: Instant,
    ) -> Poll<Result<T, StoreError>> {
        match self.slots.get_mut(key).map(|slot| &mut slot.contents) {
            Some(Contents::Pending(wakers)) => {
                let is_new = |new: &&Waker| !wakers.iter().any(|known| known.will_wake(new));
                let new = waker.filter(is_new).cloned();
                wakers.extend(new);
                return Poll::Pending;
            }
            Some(Contents::Loaded(Ok(item), _)) => {
                let item = item.clone();
                if waker.is_some() {
                    self.keep_until(key, now + IN_USE_FOR);
                }
                return Poll::Ready(Ok(item));
            }
            Some(Contents::Loaded(Err(error), (until, _))) if Some(now) < *until => {
                return Poll::Ready(Err(error.clone()));
            }
            Some(Contents::Loaded(Err(_), _)) => self.remove(key),
            None => {}
        }
        if self.queue.len() >= QUEUED_MAX {
            let why = "too many reads are waiting for the object store".to_owned();
            return Poll::Ready(Err(StoreError::Unavailable(why)));
        }
        let contents = Contents::Pending(waker.cloned().into_iter().collect());
        self.slots.insert(key.clone(), Slot { contents, bytes: 0 });
        self.queue.push_back((key.clone(), now));
        Poll::Pending
    }

    /// Sets the time from which a loaded item may be evicted.
    fn keep_until(&mut self, key: &K, until: Instant) {
        self.set_place(key, Some(until));
    }

    /// Makes an item that its reader has finished the first to be evicted.
    pub(crate) fn release(&mut self, key: &K) {
        self.set_place(key, None);
    }

    pub(crate) fn forget_failures(&mut self) {
        let failed = self
            .slots
            .iter()
            .filter(|(_, it)| matches!(it.contents, Contents::Loaded(Err(_), _)));
        for key in Vec::from_iter(failed.map(|(key, _)| key.clone())) {
            self.remove(&key);
        }
    }

    fn set_place(&mut self, key: &K, until: Option<Instant>) {
        let contents = self.slots.get_mut(key).map(|slot| &mut slot.contents);
        if let Some(Contents::Loaded(Ok(_), place)) = contents {
            self.evictable.remove(place);
            self.sequence += 1;
            *place = (until, self.sequence);
            self.evictable.insert(*place, key.clone());
        }
    }

    fn remove(&mut self, key: &K) {
        let Some(slot) = self.slots.remove(key) else {
            return;
        };
        self.used -= slot.bytes;
        if let Contents::Loaded(_, place) = slot.contents {
            self.evictable.remove(&place);
        }
    }

    /// Evicts items until `bytes` fit. An item that exceeds the budget fits into an empty pool.
    fn make_space(&mut self, bytes: u64, idle_for: Duration, now: Instant) -> bool {
        while self.used > self.floor && self.used + bytes > self.budget {
            match self.evictable.first_key_value() {
                Some(((from, _), key)) if from.is_none_or(|it| it + idle_for <= now) => {
                    self.remove(&key.clone())
                }
                _ => return false,
            }
        }
        true
    }

    /// Reserves memory for the next load. Returns it with the time at which it was requested.
    pub(crate) fn start_next(&mut self, now: Instant) -> Option<(K, Instant)> {
        loop {
            let (key, requested) = self.queue.front()?.clone();
            let bytes = key.bytes() + OVERHEAD_BYTES;
            let contents = self.slots.get(&key).map(|slot| &slot.contents);
            let is_needed = matches!(contents, Some(Contents::Pending(it)) if !it.is_empty());
            // Read-ahead leaves space for one more load of its size.
            let (space, idle_for, loads_max) = match is_needed {
                true => (bytes, Duration::ZERO, LOADS_MAX),
                false => (2 * bytes, ABANDONED_AFTER, LOADS_MAX / 2),
            };
            if self.running < loads_max && self.make_space(space, idle_for, now) {
                self.queue.pop_front();
                self.slots.get_mut(&key)?.bytes = bytes;
                self.used += bytes;
                self.running += 1;
                return Some((key, requested));
            }
            if is_needed {
                return None;
            }
            self.queue.pop_front();
            self.remove(&key);
        }
    }

    /// Returns when a queued load may get its memory, unless it must wait for a running one.
    pub(crate) fn next_eviction(&self, now: Instant) -> Option<Instant> {
        let ((from, _), _) = self.evictable.first_key_value()?;
        from.filter(|from| !self.queue.is_empty() && *from > now)
    }

    /// Stores the outcome of a load, with the item's size. Returns the readers to wake.
    pub(crate) fn finish(
        &mut self,
        key: &K,
        outcome: Result<(T, u64), StoreError>,
        now: Instant,
    ) -> Vec<Waker> {
        self.running -= 1;
        self.sequence += 1;
        let Some(slot) = self.slots.get_mut(key) else {
            return Vec::new();
        };
        let wakers = match &mut slot.contents {
            Contents::Pending(wakers) => std::mem::take(wakers),
            Contents::Loaded(..) => Vec::new(),
        };
        let (bytes, kept_for) = match &outcome {
            Ok((_, bytes)) if wakers.is_empty() => (*bytes, IN_USE_FOR),
            Ok((_, bytes)) => (*bytes, UNREAD_FOR),
            Err(_) => (0, FAILED_FOR),
        };
        let place = (Some(now + kept_for), self.sequence);
        self.used = self.used - slot.bytes + bytes + OVERHEAD_BYTES;
        slot.bytes = bytes + OVERHEAD_BYTES;
        slot.contents = Contents::Loaded(outcome.map(|(item, _)| item), place);
        self.evictable.insert(place, key.clone());
        wakers
    }
}

#[cfg(test)]
mod tests;
