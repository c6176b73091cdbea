//! Locks that belong to shuttle's scheduler if they are created inside [`explore`], and to the OS
//! otherwise.
//!
//! The choice is made at run time so that the interleaving tests need no build of their own.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::sync::{LockResult, PoisonError, TryLockError, TryLockResult};

thread_local! {
    static EXPLORING: Cell<bool> = const { Cell::new(false) };
}

pub(super) fn is_exploring() -> bool {
    EXPLORING.get()
}

/// Runs a multithreaded test in many interleavings: random ones, and ones with few context
/// switches, which find bugs that need a switch at one exact point.
pub fn explore(run: impl Fn() + Send + Sync + Clone + 'static) {
    const RUNS: usize = 1_000;
    with_scheduler(|| {
        shuttle::check_random(run.clone(), RUNS);
        for switches in 2..=4 {
            shuttle::check_pct(run.clone(), RUNS, switches);
        }
    });
}

/// Runs a closure that starts shuttle's scheduler itself. All locks it creates belong to shuttle.
pub fn with_scheduler(check: impl FnOnce()) {
    struct Reset;

    impl Drop for Reset {
        fn drop(&mut self) {
            EXPLORING.set(false);
        }
    }

    let _reset = Reset;
    EXPLORING.set(true);
    check();
}

/// A lock or a guard of either kind.
pub(super) enum Either<A, B> {
    System(A),
    Scheduled(B),
}

use std::sync as system;

use Either::{Scheduled, System};
use shuttle::sync as scheduled;

pub(super) type Mutex<T> = Either<system::Mutex<T>, Box<scheduled::Mutex<T>>>;
pub(super) type RwLock<T> = Either<system::RwLock<T>, Box<scheduled::RwLock<T>>>;
pub(super) type MutexGuard<'a, T> = Either<system::MutexGuard<'a, T>, scheduled::MutexGuard<'a, T>>;
pub(super) type RwLockReadGuard<'a, T> =
    Either<system::RwLockReadGuard<'a, T>, scheduled::RwLockReadGuard<'a, T>>;
pub(super) type RwLockWriteGuard<'a, T> =
    Either<system::RwLockWriteGuard<'a, T>, scheduled::RwLockWriteGuard<'a, T>>;

/// Defines the blocking and the non-blocking method that return a guard. The caller tracks
/// poisoning itself.
macro_rules! acquire {
    ($wait:ident, $try:ident, $guard:ident) => {
        pub(super) fn $wait(&self) -> LockResult<$guard<'_, T>> {
            Ok(match self {
                System(lock) => System(lock.$wait().unwrap_or_else(PoisonError::into_inner)),
                Scheduled(lock) => Scheduled(lock.$wait().unwrap_or_else(PoisonError::into_inner)),
            })
        }

        pub(super) fn $try(&self) -> TryLockResult<$guard<'_, T>> {
            let guard = match self {
                System(lock) => ignore_poison(lock.$try()).map(System),
                Scheduled(lock) => ignore_poison(lock.$try()).map(Scheduled),
            };
            guard.ok_or(TryLockError::WouldBlock)
        }
    };
}

fn ignore_poison<G>(result: TryLockResult<G>) -> Option<G> {
    match result {
        Ok(guard) => Some(guard),
        Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
        Err(TryLockError::WouldBlock) => None,
    }
}

impl<T> Mutex<T> {
    pub(super) fn new(value: T) -> Self {
        if is_exploring() {
            Scheduled(Box::new(scheduled::Mutex::new(value)))
        } else {
            System(system::Mutex::new(value))
        }
    }

    pub(super) fn into_inner(self) -> LockResult<T> {
        match self {
            System(lock) => lock.into_inner(),
            Scheduled(lock) => lock.into_inner(),
        }
    }

    acquire!(lock, try_lock, MutexGuard);
}

impl<T> RwLock<T> {
    pub(super) fn new(value: T) -> Self {
        if is_exploring() {
            Scheduled(Box::new(scheduled::RwLock::new(value)))
        } else {
            System(system::RwLock::new(value))
        }
    }

    acquire!(read, try_read, RwLockReadGuard);
    acquire!(write, try_write, RwLockWriteGuard);
}

impl<A: Deref, B: Deref<Target = A::Target>> Deref for Either<A, B> {
    type Target = A::Target;

    fn deref(&self) -> &A::Target {
        match self {
            System(guard) => guard,
            Scheduled(guard) => guard,
        }
    }
}

impl<A: DerefMut, B: DerefMut<Target = A::Target>> DerefMut for Either<A, B> {
    fn deref_mut(&mut self) -> &mut A::Target {
        match self {
            System(guard) => guard,
            Scheduled(guard) => guard,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crate::sync::{Mutex, explore};

    #[test]
    #[should_panic(expected = "lost update")]
    fn the_scheduler_finds_a_lost_update_by_switching_threads_at_locks() {
        explore(|| {
            let counter: Arc<Mutex<u8>> = Arc::default();
            let threads = [Arc::clone(&counter), Arc::clone(&counter)].map(|counter| {
                shuttle::thread::spawn(move || {
                    let seen = *counter.lock();
                    *counter.lock() = seen + 1;
                })
            });
            for thread in threads {
                thread.join().unwrap();
            }
            let total = *counter.lock();
            assert_eq!(total, 2, "lost update");
        });
    }
}
