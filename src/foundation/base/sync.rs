//! Locks that must be acquired in a fixed [`order`].
//!
//! A thread that holds a lock may only acquire locks that come later in the order, which rules out
//! deadlocks between them. Debug builds check this and abort the process on the first violation.
//!
//! A thread that panics while modifying a lock's data may leave the data inconsistent. The lock is
//! then *poisoned*, and the broker exits ([`on_broken`]). A panic in a thread that only reads the
//! data does not poison the lock.
//!
//! With the `interleave` feature, which only tests enable, locks that are created inside `explore`
//! belong to a scheduler that explores thread interleavings.

#[cfg(feature = "test-kit")]
pub mod acquisitions;
pub mod contention;
#[cfg(feature = "interleave")]
mod interleave;
pub mod left_right;
pub mod order;

use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};
#[cfg(not(feature = "interleave"))]
use std::sync as imp;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, PoisonError, TryLockError};

#[cfg(feature = "interleave")]
use interleave as imp;
#[cfg(feature = "interleave")]
pub use interleave::{explore, with_scheduler};
use order::Rank;

/// A hook that is called with the name of the lock or task that failed.
type OnBroken = Box<dyn Fn(&str) + Send + Sync>;

static ON_BROKEN: OnceLock<OnBroken> = OnceLock::new();

/// Sets the hook that terminates the process when a panic poisons a lock or kills an essential
/// task. Only the first call has an effect. Without a hook, the next thread to acquire a poisoned
/// lock panics too.
pub fn on_broken(hook: OnBroken) {
    // A second broker in one process (`ottla dev`) sets the same hook.
    let _ = ON_BROKEN.set(hook);
}

/// Reports an unrecoverable failure of `what` by calling the hook set with [`on_broken`].
#[cold]
pub fn broken(what: &str) {
    if let Some(hook) = ON_BROKEN.get() {
        hook(what);
    }
}

/// Runs an essential task, and terminates the broker if the task panics.
pub async fn end_broker_on_panic<T>(what: &'static str, task: impl Future<Output = T>) -> T {
    let ends = ExitOnPanic(what);
    let outcome = task.await;
    std::mem::forget(ends);
    outcome
}

/// A guard that calls [`broken`] if it is dropped during a panic, but not if its task is canceled.
struct ExitOnPanic(&'static str);

impl Drop for ExitOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            broken(self.0);
        }
    }
}

/// Returns whether this thread holds a lock of rank `P`. Always `false` in release builds.
#[must_use]
pub fn holds<P: Rank>() -> bool {
    held::holds::<P>()
}

/// A mutex with rank `P` in the lock order.
pub struct Mutex<T, P = order::Leaf> {
    inner: imp::Mutex<T>,
    broken: AtomicBool,
    place: PhantomData<fn() -> P>,
}

impl<T, P: Rank> Mutex<T, P> {
    /// Creates a mutex that guards `value`.
    pub fn new(value: T) -> Self {
        Self {
            inner: imp::Mutex::new(value),
            broken: AtomicBool::new(false),
            place: PhantomData,
        }
    }

    /// Acquires the lock, blocking until it is available.
    ///
    /// # Panics
    /// Panics if the lock is poisoned, meaning that a thread panicked while modifying the guarded
    /// value.
    #[track_caller]
    pub fn lock(&self) -> MutexGuard<'_, T, P> {
        #[cfg(feature = "test-kit")]
        acquisitions::count_exclusive(P::AT);
        let held = held::take::<P>();
        let inner = acquire(P::AT, || self.inner.try_lock(), || self.inner.lock());
        check::<P>(&self.broken);
        MutexGuard {
            inner,
            broken: &self.broken,
            changed: false,
            _held: held,
        }
    }

    /// Acquires the lock without blocking. Returns `None` if another thread holds it.
    ///
    /// # Panics
    /// Panics if the lock is poisoned.
    #[track_caller]
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T, P>> {
        let held = held::take::<P>();
        let inner = if_acquired(self.inner.try_lock())?;
        check::<P>(&self.broken);
        Some(MutexGuard {
            inner,
            broken: &self.broken,
            changed: false,
            _held: held,
        })
    }

    /// Consumes the mutex and returns the guarded value.
    pub fn into_inner(self) -> T {
        self.inner
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: Default, P: Rank> Default for Mutex<T, P> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T, P> std::fmt::Debug for Mutex<T, P> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Omit the value, because logging must never acquire a lock.
        f.write_str("Mutex")
    }
}

/// The guard of a locked [`Mutex`].
#[must_use]
pub struct MutexGuard<'a, T, P: Rank = order::Leaf> {
    inner: imp::MutexGuard<'a, T>,
    broken: &'a AtomicBool,
    changed: bool,
    _held: held::Held<P>,
}

impl<T, P: Rank> Deref for MutexGuard<'_, T, P> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.inner
    }
}

impl<T, P: Rank> DerefMut for MutexGuard<'_, T, P> {
    fn deref_mut(&mut self) -> &mut T {
        // A change made during unwinding does not poison the lock. It always runs to completion,
        // because a second panic would abort the process.
        self.changed |= !std::thread::panicking();
        &mut self.inner
    }
}

impl<T, P: Rank> Drop for MutexGuard<'_, T, P> {
    fn drop(&mut self) {
        if self.changed && std::thread::panicking() {
            poison::<P>(self.broken);
        }
    }
}

/// A reader-writer lock with rank `P` in the lock order. A thread must not acquire the read lock
/// recursively, because a writer that arrives between the two acquisitions would cause a deadlock.
pub struct RwLock<T, P = order::Leaf> {
    inner: imp::RwLock<T>,
    broken: AtomicBool,
    place: PhantomData<fn() -> P>,
}

impl<T, P: Rank> RwLock<T, P> {
    /// Creates a lock that guards `value`.
    pub fn new(value: T) -> Self {
        Self {
            inner: imp::RwLock::new(value),
            broken: AtomicBool::new(false),
            place: PhantomData,
        }
    }

    /// Acquires the read lock, blocking while another thread holds the write lock.
    ///
    /// # Panics
    /// Panics if the lock is poisoned, meaning that a thread panicked while modifying the guarded
    /// value.
    #[track_caller]
    pub fn read(&self) -> ReadGuard<'_, T, P> {
        let held = held::take::<P>();
        let inner = acquire(P::AT, || self.inner.try_read(), || self.inner.read());
        check::<P>(&self.broken);
        ReadGuard { inner, _held: held }
    }

    /// Acquires the read lock, unless that would block.
    #[track_caller]
    fn try_read(&self) -> Option<ReadGuard<'_, T, P>> {
        let held = held::take::<P>();
        let inner = if_acquired(self.inner.try_read())?;
        check::<P>(&self.broken);
        Some(ReadGuard { inner, _held: held })
    }

    /// Acquires the write lock, blocking while another thread holds the lock.
    ///
    /// # Panics
    /// Panics if the lock is poisoned.
    #[track_caller]
    pub fn write(&self) -> WriteGuard<'_, T, P> {
        #[cfg(feature = "test-kit")]
        acquisitions::count_exclusive(P::AT);
        let held = held::take::<P>();
        let inner = acquire(P::AT, || self.inner.try_write(), || self.inner.write());
        check::<P>(&self.broken);
        WriteGuard {
            inner,
            broken: &self.broken,
            changed: false,
            _held: held,
        }
    }
}

impl<T: Default, P: Rank> Default for RwLock<T, P> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T, P> std::fmt::Debug for RwLock<T, P> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RwLock")
    }
}

/// The read guard of an [`RwLock`].
#[must_use]
pub struct ReadGuard<'a, T, P: Rank = order::Leaf> {
    inner: imp::RwLockReadGuard<'a, T>,
    _held: held::Held<P>,
}

impl<T, P: Rank> Deref for ReadGuard<'_, T, P> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.inner
    }
}

/// The write guard of an [`RwLock`].
#[must_use]
pub struct WriteGuard<'a, T, P: Rank = order::Leaf> {
    inner: imp::RwLockWriteGuard<'a, T>,
    broken: &'a AtomicBool,
    changed: bool,
    _held: held::Held<P>,
}

impl<T, P: Rank> Deref for WriteGuard<'_, T, P> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.inner
    }
}

impl<T, P: Rank> DerefMut for WriteGuard<'_, T, P> {
    fn deref_mut(&mut self) -> &mut T {
        // A change made during unwinding always runs to completion, so it does not poison the lock.
        self.changed |= !std::thread::panicking();
        &mut self.inner
    }
}

impl<T, P: Rank> Drop for WriteGuard<'_, T, P> {
    fn drop(&mut self) {
        if self.changed && std::thread::panicking() {
            poison::<P>(self.broken);
        }
    }
}

/// Acquires a lock. If the lock is contended, records where this thread waits and for how long.
#[track_caller]
fn acquire<G>(
    rank: u8,
    at_once: impl FnOnce() -> std::sync::TryLockResult<G>,
    wait: impl FnOnce() -> std::sync::LockResult<G>,
) -> G {
    // Trying first would only give the scheduler one more step to explore.
    #[cfg(feature = "interleave")]
    if interleave::is_exploring() {
        return wait().unwrap_or_else(PoisonError::into_inner);
    }
    if let Some(guard) = if_acquired(at_once()) {
        return guard;
    }
    wait_for(rank, wait)
}

#[cold]
#[inline(never)]
#[track_caller]
fn wait_for<G>(rank: u8, wait: impl FnOnce() -> std::sync::LockResult<G>) -> G {
    let _waits = threads::waits();
    contention::measure_wait(rank, wait).unwrap_or_else(PoisonError::into_inner)
}

fn if_acquired<G>(attempt: std::sync::TryLockResult<G>) -> Option<G> {
    match attempt {
        Ok(guard) => Some(guard),
        Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
        Err(TryLockError::WouldBlock) => None,
    }
}

#[track_caller]
fn check<P: Rank>(broken: &AtomicBool) {
    assert!(
        !broken.load(Ordering::Relaxed),
        "the lock {} is poisoned: a thread panicked while modifying its data",
        P::NAME
    );
}

#[cold]
fn poison<P: Rank>(broken: &AtomicBool) {
    // `check` reads this under the lock, which is still held here.
    broken.store(true, Ordering::Relaxed);
    self::broken(P::NAME);
}

pub mod threads;

/// The locks that each thread holds, in debug builds.
#[cfg(debug_assertions)]
mod held {
    use std::cell::RefCell;
    use std::io::Write;
    use std::marker::PhantomData;
    use std::panic::Location;

    use super::order::Rank;

    /// A lock held by this thread: its rank, its name, and where it was acquired.
    type HeldLock = (u8, &'static str, &'static Location<'static>);

    thread_local! {
        static HELD: RefCell<Vec<HeldLock>> = const { RefCell::new(Vec::new()) };
    }

    /// Calls `visit` with this thread's locks. Returns `None` if the thread's storage is already
    /// destroyed.
    fn with_held<T>(visit: impl FnOnce(&RefCell<Vec<HeldLock>>) -> T) -> Option<T> {
        // The scheduler runs all of its threads on one OS thread.
        #[cfg(feature = "interleave")]
        if super::interleave::is_exploring() {
            shuttle::thread_local! {
                static SCHEDULED: RefCell<Vec<HeldLock>> = const { RefCell::new(Vec::new()) };
            }
            return SCHEDULED.try_with(visit).ok();
        }
        HELD.try_with(visit).ok()
    }

    /// A guard that records a lock as held until it is dropped.
    pub(super) struct Held<P: Rank>(
        PhantomData<P>,
        #[allow(dead_code)] super::threads::HeldLockGuard,
    );

    /// Checks the lock order and records a lock of rank `P` as held. Called before blocking on the
    /// lock, so that a violation is reported before it can deadlock.
    #[track_caller]
    pub(super) fn take<P: Rank>() -> Held<P> {
        let here = Location::caller();
        // Use `try_with`, because destructors may take locks after thread-local storage is
        // destroyed.
        let _ = with_held(|held| {
            if let Some(fault) = order_violation((P::AT, P::NAME, here), &held.borrow()) {
                // Write directly to stderr and abort, because a task could swallow a panic and the
                // test harness captures `eprintln!` output.
                let _ = writeln!(std::io::stderr(), "{fault}");
                std::process::abort();
            }
            held.borrow_mut().push((P::AT, P::NAME, here));
        });
        Held(PhantomData, super::threads::holds())
    }

    pub(super) fn holds<P: Rank>() -> bool {
        with_held(|held| held.borrow().iter().any(|(at, ..)| *at == P::AT)).unwrap_or(false)
    }

    /// Returns a description of the violation if acquiring the lock while holding `held` would
    /// break the lock order.
    pub(super) fn order_violation((at, name, here): HeldLock, held: &[HeldLock]) -> Option<String> {
        let (_, above, there) = held.iter().find(|(held, ..)| *held >= at)?;
        Some(format!(
            "lock-order: {name} is taken at {here} by a thread that has held {above} since {there}"
        ))
    }

    impl<P: Rank> Drop for Held<P> {
        fn drop(&mut self) {
            let _ = with_held(|held| {
                let mut held = held.borrow_mut();
                if let Some(last) = held.iter().rposition(|(at, ..)| *at == P::AT) {
                    held.remove(last);
                }
            });
        }
    }
}

/// Release builds do not check the order.
#[cfg(not(debug_assertions))]
mod held {
    use std::marker::PhantomData;

    pub(super) struct Held<P>(
        PhantomData<P>,
        #[allow(dead_code)] super::threads::HeldLockGuard,
    );

    #[inline(always)]
    #[track_caller]
    pub(super) fn take<P>() -> Held<P> {
        Held(PhantomData, super::threads::holds())
    }

    pub(super) const fn holds<P>() -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, Location, catch_unwind};

    use super::*;

    #[test]
    fn acquiring_a_lock_out_of_rank_order_is_a_violation() {
        let (here, leaf) = (Location::caller(), <order::Leaf as Rank>::AT);
        let above = [(leaf - 1, "Above", here)];
        assert_eq!(held::order_violation((leaf, "Leaf", here), &above), None);
        for at in [leaf - 1, leaf - 2] {
            let fault = held::order_violation((at, "Other", here), &above)
                .expect("the lock is acquired out of order");
            assert!(
                fault.starts_with("lock-order: Other is taken at src/foundation/base/sync.rs:")
                    && fault.contains("Above"),
                "{fault}"
            );
        }
    }

    #[test]
    fn a_panic_poisons_a_lock_only_if_the_guard_was_used_to_mutate() {
        let lock: Mutex<Vec<u8>> = Mutex::default();
        let read = || assert!(!lock.lock().is_empty(), "nothing there");
        assert!(catch_unwind(AssertUnwindSafe(read)).is_err());
        lock.lock().push(1);
        let change = || {
            lock.lock().push(2);
            let mut held = lock.lock();
            held.push(3);
            panic!("in the middle");
        };
        assert!(catch_unwind(AssertUnwindSafe(change)).is_err());
        let again = catch_unwind(AssertUnwindSafe(|| lock.lock().len()));
        assert!(again.is_err(), "the lock should be poisoned");
    }

    #[test]
    fn a_mutation_during_unwinding_does_not_poison_the_lock() {
        struct Cleans<'a>(&'a Mutex<Vec<u8>>);
        impl Drop for Cleans<'_> {
            fn drop(&mut self) {
                self.0.lock().push(1);
            }
        }
        let lock: Mutex<Vec<u8>> = Mutex::default();
        let fails = || {
            let _cleans = Cleans(&lock);
            panic!("elsewhere");
        };
        assert!(catch_unwind(AssertUnwindSafe(fails)).is_err());
        assert_eq!(lock.lock().len(), 1);
    }
}
