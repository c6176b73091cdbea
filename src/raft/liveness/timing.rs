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

    pub(crate) const fn lease(self) -> Duration {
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
