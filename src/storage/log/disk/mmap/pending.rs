//! Counts outstanding system calls, so that a stalled disk can be detected without a clock or a lock.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::disk::PendingIo;

#[derive(Debug, Default)]
pub(super) struct PendingCalls {
    transfers: Epochs,
    syncs: Epochs,
    finished_syncs: AtomicU64,
}

#[derive(Debug, Default)]
struct Epochs {
    /// Advances once all calls of the previous epoch have finished.
    current: AtomicU64,
    /// The outstanding calls of the even and the odd epoch.
    calls: [AtomicU64; 2],
}

/// Counts a call until it is dropped.
pub(super) struct PendingCall<'a>(&'a AtomicU64);

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Epochs {
    fn of(&self, epoch: u64) -> &AtomicU64 {
        &self.calls[usize::from(epoch % 2 == 1)]
    }

    fn begin(&self) -> PendingCall<'_> {
        let calls = self.of(self.current.load(Relaxed));
        calls.fetch_add(1, Relaxed);
        PendingCall(calls)
    }

    fn oldest(&self) -> Option<u64> {
        let epoch = self.current.load(Relaxed);
        match [epoch + 1, epoch].map(|it| self.of(it).load(Relaxed)) {
            [0, 0] => None,
            [0, _] => Some(self.current.fetch_add(1, Relaxed) + 1),
            _ => Some(epoch),
        }
    }
}

impl PendingCalls {
    pub(super) fn transfer(&self) -> PendingCall<'_> {
        self.transfers.begin()
    }

    /// A writeback may take as long as a sync, but its end does not show that syncs finish.
    pub(super) fn writeback(&self) -> PendingCall<'_> {
        self.syncs.begin()
    }

    pub(super) fn sync<T>(&self, sync: impl FnOnce() -> T) -> T {
        let _pending = self.syncs.begin();
        let outcome = sync();
        self.finished_syncs.fetch_add(1, Relaxed);
        outcome
    }

    pub(super) fn sample(&self) -> PendingIo {
        let (transfers, oldest_sync) = (self.transfers.oldest(), self.syncs.oldest());
        let syncs = oldest_sync.map(|_| self.finished_syncs.load(Relaxed));
        PendingIo {
            transfers,
            syncs,
            oldest_sync,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_lasts_as_long_as_the_oldest_transfer() {
        let calls = PendingCalls::default();
        let (oldest, first) = (calls.transfer(), calls.sample());
        drop(calls.transfer());
        let later = calls.transfer();
        assert!(first.transfers.is_some() && calls.sample() == first);
        drop(oldest);
        assert!(calls.sample().transfers > first.transfers);
        drop(later);
        assert_eq!(calls.sample(), PendingIo::default());
    }

    #[test]
    fn any_finished_sync_is_progress() {
        let calls = PendingCalls::default();
        calls.sync(|| {
            let first = calls.sample();
            assert!(first.syncs.is_some() && calls.sample() == first);
            calls.sync(|| ());
            assert!(calls.sample().syncs > first.syncs);
        });
        assert_eq!(calls.sample(), PendingIo::default());
    }
}
