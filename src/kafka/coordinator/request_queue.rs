//! The queue of requests waiting for a coordinator's next round.
//!
//! Request handlers hold the [`RequestQueue`], and the coordinator's task holds the
//! [`RequestReceiver`]. No matter how or when the task ends, every accepted request either gets a
//! response or is dropped, which makes the client retry. The queue accepts no requests after the
//! task has ended.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_base::sync::Mutex;
use ottla_state::shard::Shard;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::round::Work;

/// A queued request. Dropping it returns a retriable error to the client.
pub(super) struct Request<S: Shard> {
    pub(super) work: Work<S>,
    /// Whether the request reads committed state, and therefore must not run after uncommitted
    /// changes in the same round.
    pub(super) alone: bool,
    pub(super) tell: oneshot::Sender<S::Answer>,
    came: Instant,
    /// Whether this is an internal report, which has no client to retry it.
    is_report: bool,
}

struct QueueState<S: Shard> {
    requests: VecDeque<Request<S>>,
    is_closed: bool,
}

/// The sending side of a coordinator's request queue. The queue is unbounded, because requests
/// blocked on a full queue would use just as much memory and their arrival times would be unknown
/// to the coordinator.
pub(super) struct RequestQueue<S: Shard> {
    waiting: Mutex<QueueState<S>>,
    came: Notify,
}

impl<S: Shard> RequestQueue<S> {
    pub(super) fn new() -> Arc<Self> {
        let waiting = QueueState {
            requests: VecDeque::new(),
            is_closed: false,
        };
        Arc::new(Self {
            waiting: Mutex::new(waiting),
            came: Notify::new(),
        })
    }

    /// Enqueues a request. Returns `None` if the coordinator has stopped.
    pub(super) fn enqueue(
        &self,
        work: Work<S>,
        alone: bool,
    ) -> Option<oneshot::Receiver<S::Answer>> {
        self.push(work, alone, false)
    }

    /// Enqueues an internal report. Unlike client requests, reports are kept while the lease is
    /// uncertain, because the shard may stay loaded and still needs them.
    pub(super) fn report(&self, work: Work<S>) {
        self.push(work, false, true);
    }

    fn push(
        &self,
        work: Work<S>,
        alone: bool,
        is_report: bool,
    ) -> Option<oneshot::Receiver<S::Answer>> {
        let (tell, answer) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            if waiting.is_closed {
                return None;
            }
            // Take the timestamp under the lock, so that the queue is ordered by arrival time.
            waiting.requests.push_back(Request {
                work,
                alone,
                tell,
                came: Instant::now(),
                is_report,
            });
        }
        self.came.notify_one();
        Some(answer)
    }

    /// Closes the queue and drops all pending requests.
    pub(super) fn close(&self) {
        let requests = {
            let mut waiting = self.waiting.lock();
            waiting.is_closed = true;
            std::mem::take(&mut waiting.requests)
        };
        self.came.notify_one();
        // Drop the requests outside the lock, because dropping them wakes the clients.
        drop(requests);
    }

    fn reject_client_requests(&self) {
        let mut waiting = self.waiting.lock();
        let (reports, of_clients) = waiting
            .requests
            .drain(..)
            .partition(|request| request.is_report);
        waiting.requests = reports;
        drop(waiting);
        drop(of_clients);
    }

    fn reject_all(&self) {
        let requests = std::mem::take(&mut self.waiting.lock().requests);
        drop(requests);
    }
}

/// The coordinator's end of a [`RequestQueue`].
pub(super) struct RequestReceiver<S: Shard>(Arc<RequestQueue<S>>);

impl<S: Shard> RequestReceiver<S> {
    pub(super) fn new(queue: Arc<RequestQueue<S>>) -> Self {
        Self(queue)
    }

    /// Removes and returns the oldest request if it satisfies `is_due`.
    pub(super) fn next_if(&self, is_due: impl FnOnce(&Request<S>) -> bool) -> Option<Request<S>> {
        self.0
            .waiting
            .lock()
            .requests
            .pop_front_if(|next| is_due(next))
    }

    /// Returns the arrival time of the oldest pending request, if any.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.0
            .waiting
            .lock()
            .requests
            .front()
            .map(|request| request.came)
    }

    /// Waits until a request is pending or the queue is closed.
    pub(super) async fn wait(&self) {
        while !self.is_closed() && self.oldest().is_none() {
            self.0.came.notified().await;
        }
    }

    /// Returns the sending side of the queue.
    pub(super) fn queue(&self) -> Arc<RequestQueue<S>> {
        Arc::clone(&self.0)
    }

    /// Like [`Self::reject_all`], but keeps the internal reports. Use this when the shard stays
    /// loaded.
    pub(super) fn reject_client_requests(&self) {
        self.0.reject_client_requests();
    }

    /// Drops all pending requests, so that clients retry on this or another broker. Internal
    /// reports are dropped too, because the shard is about to be reloaded.
    pub(super) fn reject_all(&self) {
        self.0.reject_all();
    }

    /// Returns whether this coordinator was stopped or replaced.
    pub(super) fn is_closed(&self) -> bool {
        self.0.waiting.lock().is_closed
    }
}

impl<S: Shard> Drop for RequestReceiver<S> {
    fn drop(&mut self) {
        self.0.close();
    }
}

#[cfg(test)]
mod interleavings;
