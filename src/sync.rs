//! Locks that threads take in one fixed [`order`].
//!
//! A thread that holds a lock may take only locks below it, so that no two threads can wait for each other's. Debug
//! builds check this, and end the process at the first lock that is taken out of order.
//!
//! A thread that panics while it changes what a lock guards may leave it half changed. The lock is then *broken*, and
//! the broker ends ([`on_broken`]). A panic of a thread that only reads breaks nothing.
//!
//! With the feature `interleave`, this crate's tests take the locks of a scheduler that explores interleavings. The
//! shipped broker never does.

#[cfg(all(test, feature = "interleave"))]
use shuttle::sync as imp;
#[cfg(not(all(test, feature = "interleave")))]
use std::sync as imp;

use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, PoisonError, TryLockError};

use order::Rank;

/// The order of the locks.
pub mod order {
    /// A place in the order.
    pub trait Rank {
        /// Its rank: threads take locks in ascending order.
        const AT: u8;
        /// Its name.
        const NAME: &'static str;
    }

    macro_rules! in_order {
        ($($(#[$doc:meta])* $name:ident,)*) => {
            enum At { $($name,)* }
            $(
                $(#[$doc])*
                #[derive(Clone, Copy, Debug)]
                pub struct $name;

                impl Rank for $name {
                    const AT: u8 = At::$name as u8;
                    const NAME: &'static str = stringify!($name);
                }
            )*
        };
    }

    // A thread takes these from the top down.
    in_order! {
        /// The groups that this broker serves (`raft/node`).
        Serving,
        /// The terms whose first entries were applied here, by group (`raft/node`).
        Began,
        /// How far followers of this broker are behind (`raft/node`).
        Lag,
        /// The failure detector's random numbers (`raft/node`).
        Draws,
        /// The topic configs that a replica applies.
        Config,
        /// Replies that wait until an entry is applied (`replica/proposals`).
        Parked,
        /// What a partition's leader has proposed (`replica/leader`).
        Leader,
        /// The state of a partition, folded from its committed entries.
        Partition,
        /// The state of the cluster, folded from its committed entries.
        Controller,
        /// The failure detector.
        Liveness,
        /// The state of a log's only writer.
        Writer,
        /// Background work on a log's files (`log/background`).
        Background,
        /// What readers and the writer of a log share.
        Log,
        /// The segments whose whole index is in memory.
        Loaded,
        /// The write-ahead log, held by the thread that recycles one of its files.
        WalRecycling,
        /// Its files, held by the thread that writes a frame.
        WalFiles,
        /// The segments that it has records of.
        WalSegments,
        /// One segment.
        Segment,
        /// The journal's file, held by the thread that commits.
        JournalFile,
        /// What the journal remembers, and what it still has to write.
        Journal,
        /// The record of the broker's life, while it is written (`broker/identity`).
        Life,
        /// A disk's files by name.
        DiskNames,
        /// Which of a disk's files are open, or mapped.
        DiskOpen,
        /// A partition's watermarks.
        Watermarks,
        /// The fetch sessions.
        Sessions,
        /// Any other lock: a thread that holds one takes no further lock.
        Leaf,
    }
}

/// Called with the name of what a panic has broken.
type OnBroken = Box<dyn Fn(&str) + Send + Sync>;

static ON_BROKEN: OnceLock<OnBroken> = OnceLock::new();

/// Sets what ends the process when a panic breaks something that the whole broker needs. Only the first call counts.
/// Without a hook, the next thread that takes the lock panics, too.
pub fn on_broken(hook: OnBroken) {
    // A second broker in one process (`ottla dev`) sets the same hook.
    let _ = ON_BROKEN.set(hook);
}

/// Calls the hook of [`on_broken`].
#[cold]
pub fn broken(what: &str) {
    if let Some(hook) = ON_BROKEN.get() {
        hook(what);
    }
}

/// Runs a task that the broker cannot do without: a panic in it ends the broker.
pub async fn end_broker_on_panic<T>(what: &'static str, task: impl Future<Output = T>) -> T {
    let ends = EndsBadly(what);
    let outcome = task.await;
    std::mem::forget(ends);
    outcome
}

/// Calls [`broken`] if a panic drops it, but not if its task is cancelled.
struct EndsBadly(&'static str);

impl Drop for EndsBadly {
    fn drop(&mut self) {
        if std::thread::panicking() {
            broken(self.0);
        }
    }
}

/// Whether this thread holds a lock at `P`. Always false in release builds.
#[must_use]
pub fn holds<P: Rank>() -> bool {
    held::holds::<P>()
}

/// A mutex that stands at `P` in the order.
pub struct Mutex<T, P = order::Leaf> {
    inner: imp::Mutex<T>,
    broken: AtomicBool,
    place: PhantomData<fn() -> P>,
}

impl<T, P: Rank> Mutex<T, P> {
    /// A mutex over `value`.
    pub fn new(value: T) -> Self {
        Self { inner: imp::Mutex::new(value), broken: AtomicBool::new(false), place: PhantomData }
    }

    /// Waits for the lock.
    ///
    /// # Panics
    /// If a thread has panicked while it changed what the lock guards.
    #[track_caller]
    pub fn lock(&self) -> MutexGuard<'_, T, P> {
        let held = held::take::<P>();
        let inner = acquire(|| self.inner.try_lock(), || self.inner.lock());
        check::<P>(&self.broken);
        MutexGuard { inner, broken: &self.broken, changed: false, _held: held }
    }

    /// Takes the lock, unless another thread has it.
    ///
    /// # Panics
    /// As [`Mutex::lock`].
    #[track_caller]
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T, P>> {
        let held = held::take::<P>();
        let inner = match self.inner.try_lock() {
            Ok(inner) => inner,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return None,
        };
        check::<P>(&self.broken);
        Some(MutexGuard { inner, broken: &self.broken, changed: false, _held: held })
    }

    /// Returns the guarded value without a lock: the caller owns the mutex.
    pub fn into_inner(self) -> T {
        self.inner.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: Default, P: Rank> Default for Mutex<T, P> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T, P> std::fmt::Debug for Mutex<T, P> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The value is left out: writing a log line must never take a lock.
        f.write_str("Mutex")
    }
}

/// A mutex that is held.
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
        // A change during a panic is complete: a second panic would abort the process.
        self.changed |= !std::thread::panicking();
        &mut self.inner
    }
}

impl<T, P: Rank> Drop for MutexGuard<'_, T, P> {
    fn drop(&mut self) {
        if self.changed && std::thread::panicking() {
            break_down::<P>(self.broken);
        }
    }
}

/// A readers-writer lock that stands at `P` in the order. A thread must not read it twice at once: a writer that waits
/// in between would block both.
pub struct RwLock<T, P = order::Leaf> {
    inner: imp::RwLock<T>,
    broken: AtomicBool,
    place: PhantomData<fn() -> P>,
}

impl<T, P: Rank> RwLock<T, P> {
    /// A lock over `value`.
    pub fn new(value: T) -> Self {
        Self { inner: imp::RwLock::new(value), broken: AtomicBool::new(false), place: PhantomData }
    }

    /// Waits until no thread writes.
    ///
    /// # Panics
    /// If a thread has panicked while it changed what the lock guards.
    #[track_caller]
    pub fn read(&self) -> ReadGuard<'_, T, P> {
        let held = held::take::<P>();
        let inner = acquire(|| self.inner.try_read(), || self.inner.read());
        check::<P>(&self.broken);
        ReadGuard { inner, _held: held }
    }

    /// Waits until no other thread reads or writes.
    ///
    /// # Panics
    /// As [`RwLock::read`].
    #[track_caller]
    pub fn write(&self) -> WriteGuard<'_, T, P> {
        let held = held::take::<P>();
        let inner = acquire(|| self.inner.try_write(), || self.inner.write());
        check::<P>(&self.broken);
        WriteGuard { inner, broken: &self.broken, changed: false, _held: held }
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

/// A lock that is held for reading.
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

/// A lock that is held for writing.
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
        // As for a mutex.
        self.changed |= !std::thread::panicking();
        &mut self.inner
    }
}

impl<T, P: Rank> Drop for WriteGuard<'_, T, P> {
    fn drop(&mut self) {
        if self.changed && std::thread::panicking() {
            break_down::<P>(self.broken);
        }
    }
}

/// Takes a lock, and notes where this thread waits if it is not free.
#[cfg(not(all(test, feature = "interleave")))]
#[track_caller]
fn acquire<G>(at_once: impl FnOnce() -> imp::TryLockResult<G>, wait: impl FnOnce() -> imp::LockResult<G>) -> G {
    match at_once() {
        Ok(guard) => guard,
        Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
        Err(TryLockError::WouldBlock) => {
            let _waits = threads::waits();
            wait().unwrap_or_else(PoisonError::into_inner)
        }
    }
}

/// A try would be one more step to explore.
#[cfg(all(test, feature = "interleave"))]
fn acquire<G>(_at_once: impl FnOnce() -> imp::TryLockResult<G>, wait: impl FnOnce() -> imp::LockResult<G>) -> G {
    wait().unwrap_or_else(PoisonError::into_inner)
}

#[track_caller]
fn check<P: Rank>(broken: &AtomicBool) {
    assert!(!broken.load(Ordering::Relaxed), "a thread panicked while it changed what the lock {} guards", P::NAME);
}

#[cold]
fn break_down<P: Rank>(broken: &AtomicBool) {
    // `check` reads this under the lock, which is still held here.
    broken.store(true, Ordering::Relaxed);
    self::broken(P::NAME);
}

/// Runs a test of threads in many interleavings: some drawn at random, others with few switches, which find faults that
/// need one at the wrong moment.
#[cfg(all(test, feature = "interleave"))]
pub(crate) fn explore(run: impl Fn() + Send + Sync + Clone + 'static) {
    const RUNS: usize = 1_000;
    shuttle::check_random(run.clone(), RUNS);
    for switches in 2..=4 {
        shuttle::check_pct(run.clone(), RUNS, switches);
    }
}

#[cfg_attr(all(test, feature = "interleave"), allow(dead_code))]
pub mod threads;

/// The locks that each thread holds, in debug builds.
#[cfg(debug_assertions)]
mod held {
    use std::cell::RefCell;
    use std::io::Write;
    use std::marker::PhantomData;
    use std::panic::Location;

    use super::order::Rank;

    #[cfg(all(test, feature = "interleave"))]
    use shuttle::thread_local;

    /// A lock that this thread holds: its place, its name, and where it was taken.
    type Taken = (u8, &'static str, &'static Location<'static>);

    thread_local! {
        static HELD: RefCell<Vec<Taken>> = const { RefCell::new(Vec::new()) };
    }

    /// The note that a lock is held, until it is dropped.
    pub(super) struct Held<P: Rank>(PhantomData<P>, #[allow(dead_code)] super::threads::Noted);

    /// Notes the lock at `P` as held before the thread waits for it, so that a wait out of order never begins.
    #[track_caller]
    pub(super) fn take<P: Rank>() -> Held<P> {
        let here = Location::caller();
        // Destructors may take locks even after the thread's own storage is gone.
        let _ = HELD.try_with(|held| {
            if let Some(fault) = fault((P::AT, P::NAME, here), &held.borrow()) {
                // A task could swallow a panic, and a test's `eprintln!` is kept back until the test ends.
                let _ = writeln!(std::io::stderr(), "{fault}");
                std::process::abort();
            }
            held.borrow_mut().push((P::AT, P::NAME, here));
        });
        Held(PhantomData, super::threads::holds())
    }

    pub(super) fn holds<P: Rank>() -> bool {
        HELD.try_with(|held| held.borrow().iter().any(|(at, ..)| *at == P::AT)).unwrap_or(false)
    }

    /// Why a thread that holds `held` may not take a lock.
    pub(super) fn fault((at, name, here): Taken, held: &[Taken]) -> Option<String> {
        let (_, above, there) = held.iter().find(|(held, ..)| *held >= at)?;
        Some(format!("lock-order: {name} is taken at {here} by a thread that has held {above} since {there}"))
    }

    impl<P: Rank> Drop for Held<P> {
        fn drop(&mut self) {
            let _ = HELD.try_with(|held| {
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

    pub(super) struct Held<P>(PhantomData<P>, #[allow(dead_code)] super::threads::Noted);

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
    fn a_lock_is_taken_under_those_above_it_and_under_no_other() {
        let (here, leaf) = (Location::caller(), <order::Leaf as Rank>::AT);
        let above = [(leaf - 1, "Above", here)];
        assert_eq!(held::fault((leaf, "Leaf", here), &above), None);
        for at in [leaf - 1, leaf - 2] {
            let fault = held::fault((at, "Other", here), &above).expect("it is out of order");
            assert!(
                fault.starts_with("lock-order: Other is taken at src/sync.rs:") && fault.contains("Above"),
                "{fault}"
            );
        }
    }

    #[test]
    fn a_panic_breaks_only_what_it_has_changed() {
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
        assert!(again.is_err(), "what is in it may be half changed");
    }

    #[test]
    fn what_is_changed_on_the_way_out_of_a_panic_is_whole() {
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
