//! A trait for wall-clock time, so that the simulation can substitute its own clock.

use crate::ids::Timestamp;

/// A source of wall-clock time, used only for timestamps. Timers use the runtime's clock instead.
pub trait Clock: Send + Sync + 'static {
    /// Returns the current time.
    fn now(&self) -> Timestamp;

    /// Returns the time by which data may be deleted for its age. It lags [`Clock::now`] while that
    /// may be wrong.
    fn expiry_time(&self) -> Timestamp {
        self.now()
    }
}

/// The operating system's clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        let since_epoch = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap_or_default();
        Timestamp(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
    }
}
