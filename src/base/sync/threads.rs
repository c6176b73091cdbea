//! Tracks the locks that each thread holds or is waiting for, so that they can be reported when the
//! broker hangs.
//!
//! Tracking costs two plain stores per lock acquisition. Each thread writes only its own record,
//! and other threads only read it.

use std::fmt::Write;
use std::panic::Location;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use crossbeam_utils::atomic::AtomicCell;

/// The source location at which a lock was acquired.
type CallSite = AtomicCell<Option<&'static Location<'static>>>;

/// The maximum number of held locks tracked per thread. Additional locks are not tracked.
const HELD_MAX: usize = 8;

#[derive(Default)]
struct ThreadLocks {
    name: String,
    held: [CallSite; HELD_MAX],
    waits: CallSite,
}

/// The lock records of all running threads that have acquired a lock.
static THREADS: Mutex<Vec<Weak<ThreadLocks>>> = Mutex::new(Vec::new());

thread_local! {
    static NOTES: Arc<ThreadLocks> = {
        let name = std::thread::current().name().unwrap_or("unnamed").to_owned();
        let notes = Arc::new(ThreadLocks { name, ..ThreadLocks::default() });
        let mut threads = THREADS.lock().unwrap_or_else(PoisonError::into_inner);
        threads.retain(|thread| thread.strong_count() > 0);
        threads.push(Arc::downgrade(&notes));
        notes
    };
}

/// A guard that removes a held lock from the thread's record when dropped.
pub(super) struct HeldLockGuard(Option<usize>);

/// Records that this thread holds, or is about to acquire, a lock at the caller's location.
#[track_caller]
pub(super) fn holds() -> HeldLockGuard {
    let here = Location::caller();
    // Use `try_with`, because destructors may take locks after thread-local storage is destroyed.
    let at = NOTES.try_with(|notes| {
        let free = notes.held.iter().position(|held| held.load().is_none())?;
        notes.held[free].store(Some(here));
        Some(free)
    });
    HeldLockGuard(at.ok().flatten())
}

impl Drop for HeldLockGuard {
    fn drop(&mut self) {
        if let Some(at) = self.0 {
            let _ = NOTES.try_with(|notes| notes.held[at].store(None));
        }
    }
}

/// Marks its thread as waiting for a lock until it is dropped.
pub(super) struct WaitGuard;

/// Records that this thread is waiting for a lock at the caller's location.
#[track_caller]
pub(super) fn waits() -> WaitGuard {
    let here = Location::caller();
    let _ = NOTES.try_with(|notes| notes.waits.store(Some(here)));
    WaitGuard
}

impl Drop for WaitGuard {
    fn drop(&mut self) {
        let _ = NOTES.try_with(|notes| notes.waits.store(None));
    }
}

impl ThreadLocks {
    /// Returns the source locations at which the thread acquired the locks that it holds.
    fn held(&self) -> Vec<&'static Location<'static>> {
        let waits = self.waits.load();
        self.held
            .iter()
            .filter_map(AtomicCell::load)
            .filter(|at| Some(*at) != waits)
            .collect()
    }
}

fn all() -> Vec<Arc<ThreadLocks>> {
    THREADS
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .iter()
        .filter_map(Weak::upgrade)
        .collect()
}

/// Returns the names of the threads that hold a lock.
#[must_use]
pub fn holders() -> Vec<String> {
    let holds = |notes: &Arc<ThreadLocks>| !notes.held().is_empty();
    all()
        .iter()
        .filter(|notes| holds(notes))
        .map(|notes| notes.name.clone())
        .collect()
}

/// Returns a report with one line for each thread that holds or is waiting for a lock.
#[must_use]
pub fn report() -> String {
    let mut out = String::new();
    for notes in all() {
        let (waits, held) = (notes.waits.load(), notes.held());
        if waits.is_none() && held.is_empty() {
            continue;
        }
        let _ = write!(out, "\n  thread {}", notes.name);
        if let Some(at) = waits {
            let _ = write!(out, " waits for the lock at {at}");
        }
        for at in held {
            let _ = write!(out, ", holds the lock taken at {at}");
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::sync;

    #[test]
    fn the_thread_report_shows_lock_waiters_and_lock_holders() {
        let (held, wanted) = (
            sync::Mutex::<u8>::new(0),
            sync::Mutex::<u8, sync::order::Serving>::new(0),
        );
        let (tell, told) = mpsc::channel();
        std::thread::scope(|scope| {
            let first = wanted.lock();
            let waiting = std::thread::Builder::new().name("the-second".to_owned());
            let second = || {
                tell.send(()).expect("the receiver is waiting");
                drop(wanted.lock());
            };
            waiting.spawn_scoped(scope, second).expect("a thread");
            told.recv().expect("the second thread has started");
            while !report().lines().any(|line| {
                line.contains("thread the-second waits for the lock at src/base/sync/threads.rs")
            }) {
                std::thread::yield_now();
            }
            assert!(
                report().contains("holds the lock taken at src/base/sync/threads.rs"),
                "{}",
                report()
            );
            assert!(
                !holders().contains(&"the-second".to_owned()),
                "the waiting thread holds no lock yet"
            );
            drop(first);
        });
        drop(held.lock());
    }
}
