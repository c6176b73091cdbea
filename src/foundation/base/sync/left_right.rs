//! A value whose readers never wait, because the writer changes one of two copies at a time
//! (decision 35).

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use super::order::{self, Rank};
use super::{Mutex, ReadGuard, RwLock};

/// Two copies of a value. `P` must follow [`order::LeftRightWriter`] in the lock order.
pub struct LeftRight<T, P> {
    copies: [RwLock<T, P>; 2],
    /// The copy that readers use. The writer never holds its lock or waits for it.
    active: AtomicUsize,
    writer: Mutex<(), order::LeftRightWriter>,
}

impl<T: Clone, P: Rank> LeftRight<T, P> {
    /// Creates both copies from `value`.
    pub fn new(value: T) -> Self {
        Self {
            copies: [RwLock::new(value.clone()), RwLock::new(value)],
            active: AtomicUsize::new(0),
            writer: Mutex::default(),
        }
    }

    /// Returns the current value without waiting. The next update cannot return until the guard is
    /// dropped.
    #[track_caller]
    pub fn read(&self) -> ReadGuard<'_, T, P> {
        loop {
            let active = self.active.load(SeqCst);
            // Check again under the lock. An inactive copy may have a change that this thread's
            // next read would not see.
            if let Some(copy) = self.copies[active].try_read()
                && self.active.load(SeqCst) == active
            {
                return copy;
            }
        }
    }

    /// Calls `change` on each copy and returns both results. It must leave the copies equal. If the
    /// old copy still has readers, `run_blocking` is given the function that waits for them.
    pub fn update<R>(
        &self,
        mut change: impl FnMut(&mut T) -> R,
        run_blocking: impl FnOnce(&dyn Fn()),
    ) -> [R; 2] {
        let _writer = self.writer.lock();
        let active = self.active.load(SeqCst);
        let first = change(&mut self.copies[1 - active].write());
        self.active.store(1 - active, SeqCst);

        let old = &self.copies[active];
        if old.inner.try_write().is_err() {
            run_blocking(&|| drop(old.write()));
        }
        [first, change(&mut old.write())]
    }
}

#[cfg(test)]
mod interleavings;
