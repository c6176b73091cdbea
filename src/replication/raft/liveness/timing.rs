//! The timing of heartbeats, leases and promises.

use std::time::Duration;

/// The heartbeat interval in a small cluster, and for groups that are in use.
pub const BEAT_EVERY: Duration = Duration::from_millis(100);
/// A peer that sends heartbeats at that interval is suspected after this much silence.
pub const SUSPECT_AFTER: Duration = Duration::from_millis(380);
/// How long an acknowledged heartbeat lets its sender serve reads, counted from when it was sent.
pub const LEASE: Duration = Duration::from_millis(330);
/// How long a broker refuses to vote against the sender of a heartbeat, counted from its arrival.
pub const PROMISE: Duration = Duration::from_millis(380);

/// A failure timeout, from which the other timeouts between brokers follow. The
/// constants above are those of the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timing {
    pub(crate) extra_ms: u32,
}

impl Timing {
    /// Creates the timing for a failure timeout. One below the default counts as the default.
    #[must_use]
    pub fn new(failure_timeout: Duration) -> Self {
        let extra = failure_timeout.saturating_sub(SUSPECT_AFTER).as_millis();
        Self {
            extra_ms: extra.try_into().unwrap_or(u32::MAX),
        }
    }

    /// Returns by how much the failure timeout exceeds the default.
    #[must_use]
    pub fn extra(self) -> Duration {
        Duration::from_millis(self.extra_ms.into())
    }

    /// Adapts a timeout that suits the default failure timeout.
    #[must_use]
    pub fn extend(self, timeout: Duration) -> Duration {
        timeout + self.extra()
    }

    /// The margin for clock drift grows with the lease.
    pub(crate) fn lease(self, pace: Pace) -> Duration {
        pace.lease() + self.extra() * 7 / 8
    }

    pub(crate) fn extra_heartbeats(self) -> u32 {
        self.extra_ms / BEAT_EVERY.subsec_millis()
    }

    pub(crate) fn promise(self, pace: Pace) -> Duration {
        self.extend(pace.promise())
    }
}

/// The timing of the heartbeats from one broker to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Pace {
    #[default]
    Fast,
    /// For brokers of a large cluster that share no group that is in use.
    Slow,
}

impl Pace {
    pub(crate) const fn interval(self) -> Duration {
        match self {
            Self::Fast => BEAT_EVERY,
            Self::Slow => Duration::from_secs(1),
        }
    }

    const fn lease(self) -> Duration {
        match self {
            Self::Fast => LEASE,
            Self::Slow => Duration::from_millis(2_800),
        }
    }

    /// Returns the duration of a promise. A peer that is silent for this long is also suspected.
    pub(crate) const fn promise(self) -> Duration {
        match self {
            Self::Fast => PROMISE,
            Self::Slow => Duration::from_secs(3),
        }
    }
}
