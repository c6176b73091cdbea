//! Signals broker shutdown to all connections.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

/// A shutdown signal. Unlike a watch channel, it wakes tasks in FIFO order, which keeps the
/// simulation deterministic.
#[derive(Debug, Default)]
pub struct ShutdownSignal {
    begun: AtomicBool,
    told: Notify,
}

impl ShutdownSignal {
    /// Sets the flag and wakes all waiting tasks.
    pub fn begin(&self) {
        self.begun.store(true, Ordering::SeqCst);
        self.told.notify_waiters();
    }

    /// Returns whether shutdown has begun.
    pub fn has_begun(&self) -> bool {
        self.begun.load(Ordering::SeqCst)
    }

    /// Waits until shutdown begins.
    pub async fn wait(&self) {
        let mut told = pin!(self.told.notified());
        // Register for the notification before checking the flag, so that a concurrent shutdown is
        // not missed.
        told.as_mut().enable();
        if !self.has_begun() {
            told.await;
        }
    }
}
