//! Counts each thread's exclusive lock acquisitions, for tests.

use std::cell::Cell;

use super::order::{NAMES, Rank};

thread_local! {
    static COUNTS: [Cell<u64>; NAMES.len()] = const { [const { Cell::new(0) }; NAMES.len()] };
}

/// Returns how often this thread has called `lock` or `write` on locks of rank `P`.
#[must_use]
pub fn exclusive<P: Rank>() -> u64 {
    COUNTS.with(|counts| counts[usize::from(P::AT)].get())
}

pub(super) fn count_exclusive(rank: u8) {
    COUNTS.with(|counts| counts[usize::from(rank)].update(|count| count + 1));
}
