//! Decides which of openraft's heartbeats are answered locally instead of by the follower.
//!
//! openraft rejects proposals unless a majority has responded recently, and an idle group sends no
//! requests. While the broker's own lease on the group holds, a majority of brokers has already
//! confirmed the leader, so a round trip would add nothing. Because of these local
//! responses, openraft's `ReadIndex` must never be used to serve reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Counts the heartbeats of each kind that a group has asked for.
#[derive(Debug, Default)]
pub(crate) struct HeartbeatRequests {
    local: AtomicU64,
    remote: AtomicU64,
}

impl HeartbeatRequests {
    /// Lets the next heartbeat to each follower be answered locally.
    pub(crate) fn expect_local(&self) {
        self.local.fetch_add(1, Ordering::SeqCst);
    }

    /// Makes the next heartbeat to each follower go over the network. Must be called before any
    /// heartbeat that has to reach the followers, because openraft merges concurrent heartbeats.
    pub(crate) fn expect_remote(&self) {
        self.remote.fetch_add(1, Ordering::SeqCst);
    }

    fn counts(&self) -> (u64, u64) {
        (
            self.local.load(Ordering::SeqCst),
            self.remote.load(Ordering::SeqCst),
        )
    }
}

/// The requests that one follower's heartbeats have served so far.
#[derive(Clone, Debug)]
pub(super) struct HeartbeatCursor {
    requests: Arc<HeartbeatRequests>,
    served: (u64, u64),
}

impl HeartbeatCursor {
    pub(super) fn new(requests: &Arc<HeartbeatRequests>) -> Self {
        Self {
            requests: Arc::clone(requests),
            served: requests.counts(),
        }
    }

    /// Returns whether only local heartbeats were requested since the previous call.
    pub(super) fn next_is_local(&mut self) -> bool {
        let (local, remote) = std::mem::replace(&mut self.served, self.requests.counts());
        self.served.0 != local && self.served.1 == remote
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_is_local_only_if_no_remote_one_is_outstanding() {
        let requests = Arc::default();
        let mut cursor = HeartbeatCursor::new(&requests);
        assert!(!cursor.next_is_local());
        requests.expect_local();
        assert!(cursor.next_is_local());
        assert!(!cursor.next_is_local());

        requests.expect_remote();
        requests.expect_local();
        assert!(!cursor.next_is_local());
    }
}
