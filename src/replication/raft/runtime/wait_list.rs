//! The tasks that wait for a watch channel.
//!
//! A replication task polls five channels whenever it runs, and most of them have not changed. A
//! waker therefore stays registered until it is woken, even if the future that registered it is gone.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::task::Waker;

use ottla_base::sync::{Mutex, order};
use smallvec::SmallVec;

#[derive(Default)]
pub(super) struct WaitList {
    /// The wakers with their tickets, in the order of registration.
    wakers: Mutex<SmallVec<(u64, Waker), 2>, order::Wakeup>,
    /// The next ticket, and the first that has not been woken. Both change only under the lock.
    issued: AtomicU64,
    woken: AtomicU64,
}

/// One receiver's latest entry in a [`WaitList`].
#[derive(Default)]
pub(super) struct Registration(Option<(u64, Waker)>);

impl WaitList {
    /// Ensures that the next [`WaitList::wake_all`] wakes `waker`. The caller must check its
    /// condition afterward.
    #[inline]
    pub(super) fn register(&self, registration: &mut Registration, waker: &Waker) {
        match &registration.0 {
            Some((ticket, known)) if self.is_waiting(*ticket) && known.will_wake(waker) => {}
            _ => self.insert(registration, waker),
        }
    }

    fn is_waiting(&self, ticket: u64) -> bool {
        ticket >= self.woken.load(SeqCst)
    }

    fn insert(&self, registration: &mut Registration, waker: &Waker) {
        self.remove(registration);
        let ticket = {
            let mut wakers = self.wakers.lock();
            let ticket = self.issued.fetch_add(1, SeqCst);
            wakers.push((ticket, waker.clone()));
            ticket
        };
        match &mut registration.0 {
            Some((before, known)) if known.will_wake(waker) => *before = ticket,
            other => *other = Some((ticket, waker.clone())),
        }
    }

    pub(super) fn remove(&self, registration: &Registration) {
        if let Some((ticket, _)) = registration.0.as_ref().filter(|it| self.is_waiting(it.0)) {
            self.wakers.lock().retain(|it| it.0 != *ticket);
        }
    }

    #[inline]
    pub(super) fn wake_all(&self) {
        if self.issued.load(SeqCst) > self.woken.load(SeqCst) {
            self.wake_waiting();
        }
    }

    fn wake_waiting(&self) {
        let wakers = {
            let mut wakers = self.wakers.lock();
            self.woken.store(self.issued.load(SeqCst), SeqCst);
            std::mem::take(&mut *wakers)
        };
        wakers.into_iter().for_each(|(_, waker)| waker.wake());
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::Arc;
    use std::task::Poll;

    use super::*;

    #[test]
    fn no_interleaving_loses_a_wakeup() {
        ottla_base::sync::explore(|| {
            let shared = Arc::new((WaitList::default(), AtomicU64::new(0)));
            for _ in 0..3 {
                let shared = Arc::clone(&shared);
                shuttle::thread::spawn(move || {
                    let ((list, count), mut registration) = (&*shared, Registration::default());
                    count.fetch_add(1, SeqCst);
                    list.wake_all();
                    // The scheduler reports a deadlock if this never ends.
                    shuttle::future::block_on(poll_fn(|context| {
                        list.register(&mut registration, context.waker());
                        match count.load(SeqCst) {
                            3 => Poll::Ready(()),
                            _ => Poll::Pending,
                        }
                    }));
                    list.remove(&registration);
                });
            }
        });
    }

    #[test]
    fn a_receiver_has_at_most_one_entry() {
        let (list, mut registration) = (WaitList::default(), Registration::default());
        for waker in [Waker::noop(), Waker::noop(), &futures::task::noop_waker()] {
            list.register(&mut registration, waker);
            assert_eq!(list.wakers.lock().len(), 1);
        }
        list.remove(&registration);
        assert!(list.wakers.lock().is_empty());
    }
}
