//! Tracks the consumers that read from a follower (KIP-392).

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use ottla_base::ids::Offset;
use ottla_base::sync::Mutex;
use tokio::time::Instant;

/// A follower asks for prompt commit notices for this long after a read.
const ACTIVE_FOR: Duration = Duration::from_secs(30);
/// A follower is stalled if it has records but applies none for this long. Even without prompt
/// commit notices it applies them sooner (`replication-timing.md`).
const STALLED_AFTER: Duration = Duration::from_secs(3);

/// The recent reads from one follower.
#[derive(Debug, Default)]
pub(crate) struct Readers {
    /// Lets appends skip the lock and the clock while there are no readers. Written under the lock.
    is_active: AtomicBool,
    last: Mutex<Option<Box<LastRead>>>,
}

#[derive(Debug)]
struct LastRead {
    at: Instant,
    /// The high watermark, and when a read first found unapplied records above it.
    waiting: Option<(Offset, Instant)>,
}

impl Readers {
    /// Records a read that found the log applied up to `applied`. Returns whether the follower is
    /// stalled.
    pub(crate) fn record(&self, applied: Offset, log_end: Offset, now: Instant) -> bool {
        let mut last = self.last.lock();
        let last = last.get_or_insert_with(|| {
            let waiting = None;
            Box::new(LastRead { at: now, waiting })
        });
        self.is_active.store(true, Relaxed);
        let earlier = last.waiting.filter(|(offset, _)| *offset == applied);
        last.at = now;
        last.waiting = (applied < log_end).then(|| earlier.unwrap_or((applied, now)));
        last.waiting
            .is_some_and(|(_, since)| now.saturating_duration_since(since) >= STALLED_AFTER)
    }

    /// Returns whether there was a read recently.
    pub(crate) fn are_active(&self) -> bool {
        if !self.is_active.load(Relaxed) {
            return false;
        }
        let mut last = self.last.lock();
        last.take_if(|last| last.at.elapsed() >= ACTIVE_FOR);
        self.is_active.store(last.is_some(), Relaxed);
        last.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn readers_are_active_until_they_stop_reading() {
        let readers = Readers::default();
        assert!(!readers.are_active());
        for _ in 0..3 {
            readers.record(Offset(0), Offset(0), Instant::now());
            tokio::time::sleep(ACTIVE_FOR / 2).await;
            assert!(readers.are_active());
        }
        tokio::time::sleep(ACTIVE_FOR / 2).await;
        assert!(!readers.are_active());
    }

    #[test]
    fn only_a_follower_that_applies_none_of_its_records_is_stalled() {
        let (readers, start) = (Readers::default(), Instant::now());
        let is_stalled = |applied, end, periods: u32| {
            let now = start + STALLED_AFTER * periods;
            readers.record(Offset(applied), Offset(end), now)
        };
        assert!(!is_stalled(5, 5, 0) && !is_stalled(5, 5, 1), "idle");
        assert!(!is_stalled(5, 6, 2) && !is_stalled(6, 7, 3), "applying");
        assert!(is_stalled(6, 9, 4));
        assert!(!is_stalled(9, 9, 5));
    }
}
