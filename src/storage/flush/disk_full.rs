//! Logs when the broker starts rejecting writes because the disk is full, and when it recovers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_base::ids::PartitionId;
use ottla_base::sync::Mutex;
use tokio::time::Instant;

/// The disk counts as recovered after this long without a rejected write. One successful write is
/// not enough, because a small write may fit between two large ones that do not.
const RECOVERED_AFTER: Duration = Duration::from_secs(5);

/// Tracks whether writes are being rejected because the disk is full.
#[derive(Debug, Default)]
pub struct DiskFull {
    /// Whether `refusals` is set. Every write reads this flag without taking the lock.
    is_short: AtomicBool,
    refusals: Mutex<Option<RejectedWrites>>,
}

#[derive(Clone, Copy, Debug)]
struct RejectedWrites {
    first: Instant,
    last: Instant,
    count: u64,
    /// Whether a write has succeeded in reserving space since the last rejection.
    goes_on: bool,
}

impl DiskFull {
    /// Records that a write to a partition was rejected for lack of space.
    pub fn refused(&self, partition: PartitionId) {
        let now = Instant::now();
        let begins = {
            let mut refusals = self.refusals.lock();
            let begins = refusals.is_none();
            let known = refusals.get_or_insert(RejectedWrites {
                first: now,
                last: now,
                count: 0,
                goes_on: false,
            });
            (known.last, known.count, known.goes_on) = (now, known.count + 1, false);
            self.is_short.store(true, Ordering::Relaxed);
            begins
        };
        if begins {
            tracing::warn!(
                %partition,
                "the disk is full: writes are rejected until space is freed; reads and retention continue"
            );
        }
    }

    /// Returns whether writes have been rejected since the disk last recovered.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// Records that a write succeeded in reserving space.
    pub fn granted(&self) {
        if self.is_short.load(Ordering::Relaxed)
            && let Some(known) = self.refusals.lock().as_mut()
        {
            known.goes_on = true;
        }
    }

    /// Logs once that the disk has recovered, and returns whether this call logged it. Must be
    /// called periodically.
    pub fn check_recovered(&self) -> bool {
        if !self.is_short.load(Ordering::Relaxed) {
            return false;
        }
        let over = {
            let mut refusals = self.refusals.lock();
            let over =
                refusals.take_if(|known| known.goes_on && known.last.elapsed() >= RECOVERED_AFTER);
            self.is_short.store(refusals.is_some(), Ordering::Relaxed);
            over
        };
        let Some(RejectedWrites {
            first, last, count, ..
        }) = over
        else {
            return false;
        };
        tracing::info!(
            refused = count,
            seconds = (last - first).as_secs(),
            "disk space is available again: writes have resumed"
        );
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn recovery_requires_a_successful_write_and_a_period_without_rejections() {
        let room = DiskFull::default();
        room.granted();
        assert!(!room.check_recovered(), "no write has been rejected yet");
        room.refused(PartitionId::CONTROLLER);
        tokio::time::advance(RECOVERED_AFTER).await;
        assert!(
            !room.check_recovered(),
            "no write has succeeded since the rejection"
        );
        room.granted();
        room.refused(PartitionId::CONTROLLER);
        room.granted();
        assert!(!room.check_recovered(), "a write was just rejected");
        tokio::time::advance(RECOVERED_AFTER).await;
        assert!(room.check_recovered());
        assert!(
            !room.check_recovered(),
            "recovery should be reported only once"
        );
    }
}
