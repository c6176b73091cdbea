//! Tracks the locks that each thread holds or is waiting for, so that they can be reported when the
//! broker hangs.
//!
//! Tracking costs two plain stores per lock acquisition. Each thread writes only its own record,
//! and other threads only read it.

use std::cell::Cell;
use std::fmt::Write;
use std::panic::Location;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crossbeam_utils::atomic::AtomicCell;

/// The source location at which a lock was acquired.
type CallSite = AtomicCell<Option<&'static Location<'static>>>;

/// The maximum number of held locks tracked per thread. Additional locks are not tracked.
const HELD_MAX: usize = 8;

#[derive(Default)]
struct ThreadLocks {
    held: [CallSite; HELD_MAX],
    waits: CallSite,
}

/// Every record, with the name of its thread while that runs. Records are reused and never freed, so
/// that a lock's guard can refer to one.
static THREADS: Mutex<Vec<(&ThreadLocks, Option<String>)>> = Mutex::new(Vec::new());

fn threads() -> MutexGuard<'static, Vec<(&'static ThreadLocks, Option<String>)>> {
    THREADS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A thread's use of the record at this index of [`THREADS`].
struct Registration(usize);

impl Registration {
    fn new() -> Self {
        let name = std::thread::current()
            .name()
            .unwrap_or("unnamed")
            .to_owned();
        let mut threads = threads();
        let free = threads.iter().position(|(_, name)| name.is_none());
        let at = free.unwrap_or_else(|| {
            threads.push((Box::leak(Box::default()), None));
            threads.len() - 1
        });
        threads[at].1 = Some(name);
        NOTES.set(Some(threads[at].0));
        Self(at)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        NOTES.set(None);
        threads()[self.0].1 = None;
    }
}

thread_local! {
    static NOTES: Cell<Option<&'static ThreadLocks>> = const { Cell::new(None) };
    static REGISTRATION: Registration = Registration::new();
}

#[inline]
fn notes() -> Option<&'static ThreadLocks> {
    NOTES.get().or_else(register)
}

#[cold]
fn register() -> Option<&'static ThreadLocks> {
    // Use `try_with`, because destructors may take locks after thread-local storage is destroyed.
    REGISTRATION.try_with(|_| NOTES.get()).ok()?
}

/// A guard that clears its entry in the thread's record when dropped.
pub(super) struct HeldLockGuard(Option<&'static CallSite>);

impl HeldLockGuard {
    #[inline]
    #[track_caller]
    fn new(entry: Option<&'static CallSite>) -> Self {
        if let Some(entry) = entry {
            entry.store(Some(Location::caller()));
        }
        Self(entry)
    }
}

impl Drop for HeldLockGuard {
    #[inline]
    fn drop(&mut self) {
        if let Some(entry) = self.0 {
            entry.store(None);
        }
    }
}

/// Records that this thread holds, or is about to acquire, a lock at the caller's location.
#[inline]
#[track_caller]
pub(super) fn holds() -> HeldLockGuard {
    HeldLockGuard::new(notes().and_then(|notes| notes.held.iter().find(|it| it.load().is_none())))
}

/// Records that this thread is waiting for a lock at the caller's location.
#[track_caller]
pub(super) fn waits() -> HeldLockGuard {
    HeldLockGuard::new(notes().map(|notes| &notes.waits))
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

fn all() -> Vec<(&'static ThreadLocks, String)> {
    let threads = threads();
    let running = threads
        .iter()
        .filter_map(|(notes, name)| Some((*notes, name.clone()?)));
    running.collect()
}

/// Returns the names of the threads that hold a lock.
#[must_use]
pub fn holders() -> Vec<String> {
    let holding = all()
        .into_iter()
        .filter(|(notes, _)| !notes.held().is_empty());
    holding.map(|(_, name)| name).collect()
}

/// Returns a report with one line for each thread that holds or is waiting for a lock.
#[must_use]
pub fn report() -> String {
    let mut out = String::new();
    for (notes, name) in all() {
        let (waits, held) = (notes.waits.load(), notes.held());
        if waits.is_none() && held.is_empty() {
            continue;
        }
        let _ = write!(out, "\n  thread {name}");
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
                line.contains(
                    "thread the-second waits for the lock at src/foundation/base/sync/threads.rs",
                )
            }) {
                std::thread::yield_now();
            }
            assert!(
                report().contains("holds the lock taken at src/foundation/base/sync/threads.rs"),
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
