//! Measures how long threads wait for locks. An uncontended acquisition costs nothing.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::order::NAMES;

static WAIT_NANOS: [AtomicU64; NAMES.len()] = [const { AtomicU64::new(0) }; NAMES.len()];

/// Returns the name of each rank, and how long this process's threads have waited for its locks.
pub fn wait_times() -> impl Iterator<Item = (&'static str, Duration)> {
    let times = WAIT_NANOS
        .iter()
        .map(|nanos| Duration::from_nanos(nanos.load(Relaxed)));
    NAMES.iter().copied().zip(times)
}

/// Calls `wait` and adds its duration to the rank's total.
#[cold]
pub(super) fn measure_wait<G>(rank: u8, wait: impl FnOnce() -> G) -> G {
    // The simulation has one thread, so it never reads this clock.
    let began = std::time::Instant::now();
    let guard = wait();
    let nanos = u64::try_from(began.elapsed().as_nanos()).unwrap_or(0);
    WAIT_NANOS[usize::from(rank)].fetch_add(nanos, Relaxed);
    guard
}
