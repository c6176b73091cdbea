//! Schedules Raft heartbeats in the controller group. Every broker acts on the last committed entry,
//! and a peer that was unreachable may not know that it is committed.

use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// Each heartbeat goes to all brokers, so they are at least this far apart for each broker.
const PAUSE_PER_PEER: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct ControllerHeartbeats {
    left: u32,
    next: Duration,
    last: Option<Duration>,
}

impl ControllerHeartbeats {
    /// Asks for at least `count` more heartbeats, the first as soon as possible.
    pub(super) fn request(&mut self, count: u32, peers: usize, now: Duration) {
        let pause = PAUSE_PER_PEER * u32::try_from(peers).unwrap_or(u32::MAX);
        self.next = self.last.map_or(now, |last| last + pause);
        self.left = self.left.max(count);
    }

    /// Returns whether a heartbeat is due, and counts it as sent.
    pub(super) fn take(&mut self, now: Duration) -> bool {
        let is_due = self.left > 0 && self.next <= now;
        if is_due {
            self.left -= 1;
            self.next = now + INTERVAL;
            self.last = Some(now);
        }
        is_due
    }
}
