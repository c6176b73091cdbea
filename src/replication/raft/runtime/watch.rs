//! A watch channel that wakes waiting tasks in a deterministic order.
//!
//! tokio's watch channel spreads waiters randomly over eight lists. That would make simulations
//! non-reproducible, and each send would take eight locks, which is costly because a Raft core
//! sends about a dozen values per entry.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::task::Poll;

use openraft_rt::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use openraft_rt::{OptionalSend, OptionalSync};

use super::wait_list::{Registration, WaitList};

pub struct OrderedWatch;

struct Channel<T> {
    /// This uses a `std` lock, because openraft has its own lock order and a panic under this lock
    /// should stop only one group.
    value: RwLock<T>,
    /// Incremented while the write lock on `value` is held.
    version: AtomicU64,
    is_closed: AtomicBool,
    changes: WaitList,
}

impl<T> Channel<T> {
    fn read(&self) -> RwLockReadGuard<'_, T> {
        self.value.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The state shared by all senders of a channel. Dropping the last sender closes the channel.
struct Source<T>(Arc<Channel<T>>);

impl<T> Drop for Source<T> {
    fn drop(&mut self) {
        self.0.is_closed.store(true, Ordering::SeqCst);
        self.0.changes.wake_all();
    }
}

pub struct Sender<T>(Arc<Source<T>>);

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

pub struct Receiver<T> {
    channel: Arc<Channel<T>>,
    seen: u64,
    registration: Registration,
}

impl<T> Receiver<T> {
    fn new(channel: Arc<Channel<T>>, seen: u64) -> Self {
        Self {
            channel,
            seen,
            registration: Registration::default(),
        }
    }

    fn has_event(&self) -> bool {
        self.channel.version.load(Ordering::SeqCst) != self.seen
            || self.channel.is_closed.load(Ordering::SeqCst)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.channel.changes.remove(&self.registration);
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.channel), self.seen)
    }
}

impl Watch for OrderedWatch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(init: T) -> (Sender<T>, Receiver<T>) {
        let channel = Arc::new(Channel {
            value: init.into(),
            version: 0.into(),
            is_closed: false.into(),
            changes: WaitList::default(),
        });
        (
            Sender(Arc::new(Source(Arc::clone(&channel)))),
            Receiver::new(channel, 0),
        )
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<OrderedWatch, T> for Sender<T> {
    fn send(&self, mut value: T) -> Result<(), SendError<T>> {
        let has_receivers = Arc::strong_count(&self.0.0) > 1;
        if !has_receivers {
            return Err(SendError(value));
        }
        self.send_if_modified(|old| {
            std::mem::swap(old, &mut value);
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let channel = &self.0.0;
        let mut value = channel
            .value
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        if !modify(&mut value) {
            return false;
        }
        channel.version.fetch_add(1, Ordering::SeqCst);
        drop(value);
        channel.changes.wake_all();
        true
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.0.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver::new(
            Arc::clone(&self.0.0),
            self.0.0.version.load(Ordering::SeqCst),
        )
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<OrderedWatch, T> for Receiver<T> {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> + Send {
        poll_fn(|context| {
            if !self.has_event() {
                self.channel
                    .changes
                    .register(&mut self.registration, context.waker());
                if !self.has_event() {
                    return Poll::Pending;
                }
            }
            // The receiver sees the last value before it sees the channel close.
            let version = self.channel.version.load(Ordering::SeqCst);
            Poll::Ready(
                match std::mem::replace(&mut self.seen, version) == version {
                    true => Err(RecvError(())),
                    false => Ok(()),
                },
            )
        })
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.channel.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.channel.read();
        self.seen = self.channel.version.load(Ordering::SeqCst);
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A task that has exhausted its tokio cooperative budget must still see a change.
    #[tokio::test]
    async fn a_change_is_seen_after_the_task_exhausts_its_cooperative_budget() {
        let (sender, mut receiver) = OrderedWatch::channel(0);
        for value in 1..2_000 {
            sender.send(value).unwrap();
            receiver.changed().await.unwrap();
            assert_eq!(*receiver.borrow_and_update(), value);
        }
        drop(sender);
        assert!(receiver.changed().await.is_err());
    }
}
