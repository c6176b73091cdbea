//! The bounded queue of a partition's leader task. The task only exists while the queue has
//! requests, so an idle partition has no task and no buffer.

use std::collections::VecDeque;

use ottla_base::sync::Mutex;
use tokio::sync::Semaphore;

/// A queue that tells its producers when to start the consumer. There is at most one consumer at a
/// time, so requests are handled in order.
pub(super) struct RequestQueue<T> {
    /// `None` while there is no consumer.
    requests: Mutex<Option<VecDeque<T>>>,
    space: Semaphore,
}

impl<T> RequestQueue<T> {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            requests: Mutex::new(None),
            space: Semaphore::new(capacity),
        }
    }

    /// Adds a request, waiting in call order while the queue is full. Returns `true` if the caller
    /// must start a consumer, which calls [`RequestQueue::pop`] until that returns `None`.
    pub(super) async fn push(&self, request: T) -> bool {
        let space = match self.space.try_acquire() {
            Ok(space) => Ok(space),
            Err(_) => Box::pin(self.space.acquire()).await,
        };
        space.expect("the semaphore is never closed").forget();
        let mut requests = self.requests.lock();
        let needs_consumer = requests.is_none();
        requests
            .get_or_insert_with(|| VecDeque::with_capacity(1))
            .push_back(request);
        needs_consumer
    }

    /// Removes the oldest request. After `None`, the consumer must end.
    pub(super) fn pop(&self) -> Option<T> {
        let request = {
            let mut requests = self.requests.lock();
            let request = requests.as_mut()?.pop_front();
            if request.is_none() {
                *requests = None;
            }
            request?
        };
        self.space.add_permits(1);
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[tokio::test]
    async fn a_new_consumer_is_needed_only_after_the_last_one_found_the_queue_empty() {
        let queue = RequestQueue::new(8);
        assert_eq!((queue.push(1).await, queue.push(2).await), (true, false));
        assert_eq!((queue.pop(), queue.pop()), (Some(1), Some(2)));
        assert!(!queue.push(3).await, "the consumer is still handling 2");
        assert_eq!((queue.pop(), queue.pop()), (Some(3), None));
        assert!(queue.push(4).await);
    }

    #[tokio::test]
    async fn a_full_queue_admits_waiting_requests_in_order() {
        let (queue, mut context) = (RequestQueue::new(1), Context::from_waker(Waker::noop()));
        assert!(queue.push(1).await);
        let (mut second, mut third) = (pin!(queue.push(2)), pin!(queue.push(3)));
        assert!(second.as_mut().poll(&mut context).is_pending());
        assert!(third.as_mut().poll(&mut context).is_pending());
        assert_eq!(queue.pop(), Some(1));
        assert!(third.as_mut().poll(&mut context).is_pending());
        assert_eq!(second.poll(&mut context), Poll::Ready(false));
        assert_eq!(queue.pop(), Some(2));
    }
}
