//! Batches the system calls of a *round*: a stretch of synchronous work on one thread.
//!
//! Work that ends in a wakeup or a socket write registers that call with [`at_end`]. All records in
//! the round then share one write-ahead log frame and one write per connection, without a timer.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

thread_local! {
    /// The number of nested rounds on this thread.
    static DEPTH: Cell<usize> = const { Cell::new(0) };
    static DEFERRED: RefCell<VecDeque<Box<dyn FnOnce()>>> = const { RefCell::new(VecDeque::new()) };
}

/// Runs `work` as a round. A round inside another round ends with the outer one.
pub fn run<T>(work: impl FnOnce() -> T) -> T {
    DEPTH.set(DEPTH.get() + 1);
    let _ends = EndOfRound;
    work()
}

/// Calls `action` when this thread's round ends, or immediately if there is no round.
pub fn at_end(action: impl FnOnce() + 'static) {
    if DEPTH.get() == 0 {
        return action();
    }
    DEFERRED.with_borrow_mut(|deferred| deferred.push_back(Box::new(action)));
}

/// Identifies the calling thread's rounds.
#[must_use]
pub fn thread_key() -> usize {
    DEPTH.with(|depth| std::ptr::from_ref(depth).addr())
}

/// A guard, because other threads wait for the deferred actions even if the round panics.
struct EndOfRound;

impl Drop for EndOfRound {
    fn drop(&mut self) {
        DEPTH.set(DEPTH.get() - 1);
        if DEPTH.get() == 0 {
            while let Some(action) = DEFERRED.with_borrow_mut(VecDeque::pop_front) {
                action();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::rc::Rc;

    use super::*;

    fn record_at_end(calls: &Rc<RefCell<Vec<u8>>>, number: u8) {
        let calls = Rc::clone(calls);
        at_end(move || calls.borrow_mut().push(number));
    }

    #[test]
    fn actions_run_in_order_when_the_outermost_round_ends() {
        let calls = Rc::default();
        record_at_end(&calls, 1);
        run(|| {
            run(|| record_at_end(&calls, 2));
            record_at_end(&calls, 3);
            assert_eq!(*calls.borrow(), [1]);
        });
        assert_eq!(*calls.borrow(), [1, 2, 3]);
    }

    #[test]
    fn a_round_that_panics_still_runs_its_actions() {
        let calls = Rc::default();
        let panics = || {
            record_at_end(&calls, 1);
            panic!("a planted bug");
        };
        assert!(catch_unwind(AssertUnwindSafe(|| run::<()>(panics))).is_err());
        record_at_end(&calls, 2);
        assert_eq!(*calls.borrow(), [1, 2]);
    }
}
