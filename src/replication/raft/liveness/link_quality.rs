//! Judges the link to one peer by this broker's heartbeats and probes (`replication-timing.md`).

use std::time::Duration;

use super::timing::{BEAT_EVERY, Pace, Timing};

/// A link is poor once heartbeats have failed for this much longer than they have worked.
const POOR_AFTER: Duration = Duration::from_millis(1_800);
/// After a general outage, the first links that recover must not depose the brokers behind the last.
const DOUBTFUL_FOR: Duration = Duration::from_secs(3);
const FAILED_PROBES_MAX: u8 = 2;
/// The shortest time between the starts of two probes, unless the second confirms a failure.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A probe may take this long, plus the round trips of a new connection.
const PROBE_TIMEOUT: Duration = Duration::from_millis(750);
const PROBE_ROUND_TRIPS: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct LinkQuality {
    /// When the response to the next heartbeat is overdue.
    pub(super) timely_until: Duration,
    /// When the last heartbeat with a response was sent.
    pub(super) acked_sent: Duration,
    round_trip: Duration,
    failing_for: Duration,
    has_failed: bool,
    doubtful_left: Duration,
    pub(super) wants_probe: bool,
    next_probe: Duration,
    is_probing: bool,
    confirms: bool,
    failed_probes: u8,
    /// Whether the peer's last heartbeat called the link poor.
    pub(super) is_poor_for_peer: bool,
}

impl LinkQuality {
    pub(super) fn record_response(
        &mut self,
        sent: Duration,
        now: Duration,
        pace: Pace,
        timing: Timing,
    ) {
        (self.acked_sent, self.round_trip) = (sent, now.saturating_sub(sent));
        // With longer round trips, a short lease expires before it is renewed.
        let limit = timing.lease(Pace::Fast).saturating_sub(BEAT_EVERY);
        if self.round_trip <= limit {
            self.timely_until = sent + pace.interval() + limit;
        }
    }

    /// Records whether heartbeats have failed during the last `step`, although the peer runs.
    pub(super) fn record_step(&mut self, is_failing: bool, step: Duration, timing: Timing) {
        let limit = timing.extend(POOR_AFTER);
        self.failing_for = match is_failing {
            true => limit.min(self.failing_for + step),
            false => self.failing_for.saturating_sub(step),
        };
        self.has_failed =
            self.failing_for == limit || (self.has_failed && !self.failing_for.is_zero());
        self.doubtful_left = match self.is_poor() || self.is_poor_for_peer {
            true => timing.extend(DOUBTFUL_FOR),
            false => self.doubtful_left.saturating_sub(step),
        };
    }

    /// Returns whether this broker's own heartbeats or probes fail.
    pub(super) const fn is_poor(&self) -> bool {
        self.has_failed || self.failed_probes == FAILED_PROBES_MAX
    }

    /// Returns whether the link has just been poor, or may be about to be.
    pub(super) fn is_doubtful(&self) -> bool {
        self.failing_for > POOR_AFTER / 3 || self.failed_probes > 0 || !self.doubtful_left.is_zero()
    }

    /// Returns whether probes are about to show whether the link is poor.
    pub(super) const fn is_undecided(&self) -> bool {
        !self.is_poor() && (self.wants_probe || self.is_probing || self.confirms)
    }

    /// Starts a probe if one is due, and returns its timeout.
    pub(super) fn start_probe(&mut self, now: Duration, timing: Timing) -> Option<Duration> {
        let is_due = (self.wants_probe || self.failed_probes > 0)
            && !self.is_probing
            && (now >= self.next_probe || self.confirms);
        is_due.then(|| {
            (self.wants_probe, self.is_probing, self.next_probe) =
                (false, true, now + PROBE_INTERVAL);
            timing.extend(PROBE_TIMEOUT) + self.round_trip * PROBE_ROUND_TRIPS
        })
    }

    /// Ends a probe. `has_passed` is `None` if the probe says nothing about the link.
    pub(super) fn finish_probe(&mut self, has_passed: Option<bool>) {
        let is_current = std::mem::take(&mut self.is_probing);
        self.failed_probes = match has_passed.filter(|_| is_current) {
            Some(true) => 0,
            Some(false) => FAILED_PROBES_MAX.min(self.failed_probes + 1),
            None => self.failed_probes,
        };
        self.confirms = has_passed == Some(false) && self.failed_probes == 1;
    }
}
