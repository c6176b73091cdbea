//! The queue of reply slots between a connection's reader and its writer.
//!
//! Both run in the same task. A tokio channel would preallocate blocks of 32 slots, which is several
//! kilobytes for every idle connection.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Poll, Waker};

use ottla_base::sync::Mutex;

/// The maximum number of queued replies per connection. Further requests stay unread in the socket.
const REPLIES_WAITING_MAX: usize = 64;
/// The capacity that an empty queue keeps. Producers have up to five requests in flight by default.
const RETAINED_CAPACITY: usize = 8;

/// A bounded FIFO queue for one reader and one writer that are polled by the same task.
pub(super) struct ReplyQueue<T> {
    state: Mutex<State<T>>,
}

struct State<T> {
    replies: VecDeque<T>,
    is_closed: bool,
    /// Set while the reader waits for space.
    reader: Option<Waker>,
}

impl<T> ReplyQueue<T> {
    pub(super) fn new() -> Self {
        Self {
            state: Mutex::new(State {
                replies: VecDeque::new(),
                is_closed: false,
                reader: None,
            }),
        }
    }

    /// Appends a reply, and then waits until the queue has space for another one.
    pub(super) fn push(&self, reply: T) -> impl Future<Output = ()> {
        let is_full = {
            let mut state = self.state.lock();
            state.replies.push_back(reply);
            state.is_full()
        };
        poll_fn(move |task| {
            if !is_full {
                return Poll::Ready(());
            }
            let waker = task.waker().clone();
            let mut state = self.state.lock();
            if !state.is_full() {
                return Poll::Ready(());
            }
            state.reader = Some(waker);
            Poll::Pending
        })
    }

    /// Returns the next reply, or `None` if the queue is closed and empty.
    ///
    /// Registers no waker, because tokio wakes a second thread whenever a task wakes itself. The
    /// task must poll the writer after the reader instead.
    pub(super) fn pop(&self) -> impl Future<Output = Option<T>> {
        poll_fn(|_| {
            let mut state = self.state.lock();
            let Some(reply) = state.replies.pop_front() else {
                if state.is_closed {
                    return Poll::Ready(None);
                }
                return Poll::Pending;
            };
            if state.replies.is_empty() {
                state.replies.shrink_to(RETAINED_CAPACITY);
            }
            let reader = state.reader.take();
            drop(state);

            if let Some(reader) = reader {
                reader.wake();
            }
            Poll::Ready(Some(reply))
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().replies.is_empty()
    }

    /// Records that no more replies will be pushed.
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
    }
}

impl<T> State<T> {
    fn is_full(&self) -> bool {
        self.replies.len() >= REPLIES_WAITING_MAX
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;
    use std::sync::atomic::Ordering::Relaxed;
    use std::task::{Context, Wake};

    use futures::FutureExt;

    use super::*;

    #[derive(Default)]
    struct WakeCounter(AtomicUsize);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    #[test]
    fn a_full_queue_blocks_the_reader_until_a_reply_is_taken() {
        let queue = ReplyQueue::new();
        for reply in 1..REPLIES_WAITING_MAX {
            assert_eq!(queue.push(reply).now_or_never(), Some(()));
        }
        let wakes = Arc::<WakeCounter>::default();
        let waker = Waker::from(Arc::clone(&wakes));
        let mut task = Context::from_waker(&waker);
        let mut last = pin!(queue.push(REPLIES_WAITING_MAX));
        assert!(last.as_mut().poll(&mut task).is_pending());

        assert_eq!(queue.pop().now_or_never(), Some(Some(1)));
        assert_eq!(wakes.0.load(Relaxed), 1);
        assert!(last.poll(&mut task).is_ready());
    }

    #[test]
    fn a_closed_queue_returns_its_remaining_replies_first() {
        let queue = ReplyQueue::new();
        assert_eq!(queue.pop().now_or_never(), None);
        assert_eq!(queue.push(1).now_or_never(), Some(()));
        queue.close();
        assert_eq!(queue.pop().now_or_never(), Some(Some(1)));
        assert_eq!(queue.pop().now_or_never(), Some(None));
    }

    #[test]
    fn a_drained_queue_releases_its_memory() {
        let queue = ReplyQueue::new();
        let capacity = || queue.state.lock().replies.capacity();
        assert_eq!(capacity(), 0);
        for reply in 1..REPLIES_WAITING_MAX {
            assert_eq!(queue.push(reply).now_or_never(), Some(()));
        }
        for reply in 1..REPLIES_WAITING_MAX {
            assert_eq!(queue.pop().now_or_never(), Some(Some(reply)));
        }
        assert_eq!(capacity(), RETAINED_CAPACITY);
    }
}
