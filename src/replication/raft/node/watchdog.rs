//! Stall detection between the heartbeat thread and the main runtime.

/// Detects that another thread has stalled by watching its progress counter.
#[derive(Debug, Default)]
pub(super) struct Watchdog {
    seen: u64,
    still: u32,
}

impl Watchdog {
    /// Returns the number of consecutive calls for which `count` has not changed.
    pub(super) fn stalled_checks(&mut self, count: u64) -> u32 {
        self.still = if self.seen == count {
            self.still.saturating_add(1)
        } else {
            0
        };
        self.seen = count;
        self.still
    }
}
