//! What a broker reports about itself, and how it judges its disk (`replication-timing.md`).

use std::time::Duration;

use ottla_log::disk::PendingIo;

use super::timing::Timing;

/// A disk is stalled once its I/O has been blocked for this long, and slow after half of it.
const STALLED_AFTER: Duration = Duration::from_millis(2_500);
/// How long each state outlasts the last slow I/O. If all disks stall, none must look normal while
/// another one still counts as stalled.
const STALLED_FOR: Duration = Duration::from_secs(2);
const SLOW_FOR: Duration = Duration::from_secs(5);

/// What a broker reports about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerHealth {
    /// Whether it is shutting down.
    pub is_stopping: bool,
    /// Whether its disk has recently been too slow to take over from a stalled one.
    pub is_disk_slow: bool,
    /// Whether its disk has stalled.
    pub is_disk_stalled: bool,
    /// Whether its links to most of its peers are poor.
    pub has_poor_links: bool,
    /// Whether its disk is full.
    pub is_disk_full: bool,
    /// How much of its disk is in use.
    pub disk_used_percent: u8,
}

impl BrokerHealth {
    /// Returns whether the broker runs, but its replicas do not work.
    #[must_use]
    pub const fn is_degraded(self) -> bool {
        self.cause().is_some()
    }

    /// Returns whether the broker's replicas can store and acknowledge a write, if it is reachable.
    #[must_use]
    pub const fn can_write(self) -> bool {
        !self.is_degraded() && !self.is_disk_full
    }

    /// Returns why the broker is degraded, if it is.
    #[must_use]
    pub const fn cause(self) -> Option<&'static str> {
        if self.is_disk_stalled {
            Some("its disk has stalled")
        } else if self.has_poor_links {
            Some("its links to most other brokers are slow, one-way or drop large packets")
        } else {
            None
        }
    }
}

/// Measures for how long the local disk's I/O has been blocked.
#[derive(Debug, Default)]
pub(super) struct DiskMonitor {
    /// The last token of each kind of I/O, and for how long it has been seen.
    blocked: [(Option<u64>, Duration); 3],
    slow_left: Duration,
    stalled_left: Duration,
}

impl DiskMonitor {
    /// Records a sample that was taken `step` after the previous one.
    pub(super) fn record(&mut self, io: PendingIo, step: Duration, timing: Timing) {
        for (blocked, token) in
            self.blocked
                .iter_mut()
                .zip([io.transfers, io.syncs, io.oldest_sync])
        {
            let is_same = token.is_some() && token == blocked.0;
            *blocked = (
                token,
                if is_same {
                    blocked.1 + step
                } else {
                    Duration::ZERO
                },
            );
        }
        self.slow_left = self.slow_left.saturating_sub(step);
        self.stalled_left = self.stalled_left.saturating_sub(step);
        let limit = timing.extend(STALLED_AFTER);
        if self.delay().max(self.blocked[2].1) >= limit / 2 {
            self.slow_left = timing.extend(SLOW_FOR);
            if self.is_stalled() || self.delay() >= limit {
                self.stalled_left = timing.extend(STALLED_FOR);
            }
        }
    }

    pub(super) fn delay(&self) -> Duration {
        self.blocked[0].1.max(self.blocked[1].1)
    }

    /// Returns for how long a read or a write has been blocked. Unlike a sync, it may block requests.
    pub(super) const fn transfer_delay(&self) -> Duration {
        self.blocked[0].1
    }

    pub(super) const fn is_slow(&self) -> bool {
        !self.slow_left.is_zero()
    }

    pub(super) const fn is_stalled(&self) -> bool {
        !self.stalled_left.is_zero()
    }
}
