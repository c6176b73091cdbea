//! Derives a peer's state from its heartbeats and the controller leader's reports.
//!
//! `docs/internals/replication-timing.md` has the table of what follows from each state. No state
//! grants a lease or ends a promise.

use std::time::Duration;

use super::messages::BrokerStatus;
use super::timing::{BEAT_EVERY, Pace, Timing};

/// Whether a peer is reachable, and on what evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerState {
    /// Its own heartbeats arrive.
    Direct,
    /// The controller leader reaches it, and this broker has no evidence to the contrary.
    Reported,
    /// Neither its heartbeats nor a report show that it runs, but it is not overdue.
    Unknown,
    /// This broker needs its heartbeats, and they are overdue. That overrides any report.
    Suspected,
    /// It has left the cluster.
    Removed,
}

/// The evidence from which a peer's state follows.
#[derive(Debug, Default)]
pub(super) struct Reachability {
    is_removed: bool,
    /// Whether this broker needs its heartbeats. Never set for a removed peer.
    is_needed: bool,
    /// When its last heartbeat arrived, unless this broker has since begun to wait for a first one.
    last_heartbeat: Option<Duration>,
    /// When it was last known to be alive, or when this broker began to wait for it.
    last_sign: Duration,
    /// The pace at which it is expected to send heartbeats.
    pace: Pace,
    is_overdue: bool,
    /// When its connection closed, unless it has shown since that it is alive.
    disconnected: Option<Duration>,
    /// Its status according to the controller leader.
    reported: BrokerStatus,
}

impl Reachability {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            last_sign: now,
            ..Self::default()
        }
    }

    pub(super) fn state(&self) -> PeerState {
        if self.is_removed {
            PeerState::Removed
        } else if self.last_heartbeat.is_some() && !self.is_overdue {
            PeerState::Direct
        } else if self.is_needed && self.is_overdue {
            PeerState::Suspected
        } else if self.reported != BrokerStatus::Down {
            PeerState::Reported
        } else {
            PeerState::Unknown
        }
    }

    /// Returns whether the peer may have just died, so that clients should not be sent to it.
    pub(super) fn is_disconnected(&self) -> bool {
        if self.state() == PeerState::Direct {
            self.disconnected.is_some()
        } else {
            self.reported == BrokerStatus::Disconnected
                || (self.is_needed && self.disconnected.is_some())
        }
    }

    /// Returns what the controller leader, which needs all heartbeats, reports about the peer. That
    /// is nothing while it awaits the first one.
    pub(super) fn status(&self) -> Option<BrokerStatus> {
        match self.state() {
            PeerState::Direct if self.is_disconnected() => Some(BrokerStatus::Disconnected),
            PeerState::Direct => Some(BrokerStatus::Alive),
            PeerState::Reported | PeerState::Unknown => None,
            PeerState::Suspected | PeerState::Removed => Some(BrokerStatus::Down),
        }
    }

    pub(super) const fn is_needed(&self) -> bool {
        self.is_needed
    }

    /// Returns whether heartbeats that this broker does not need have stopped.
    pub(super) const fn is_overdue_but_unneeded(&self) -> bool {
        self.is_overdue && !self.is_needed
    }

    pub(super) const fn last_heartbeat(&self) -> Option<Duration> {
        self.last_heartbeat
    }

    pub(super) const fn last_sign(&self) -> Duration {
        self.last_sign
    }

    pub(super) const fn disconnected_at(&self) -> Option<Duration> {
        self.disconnected
    }

    /// Returns when the peer's next heartbeat is overdue.
    pub(super) fn overdue_at(&self, timing: Timing) -> Duration {
        self.last_sign + timing.promise(self.pace)
    }

    /// Records that the peer has joined the cluster. If it is rejoining, its last heartbeat may be
    /// long ago.
    pub(super) const fn join(&mut self) {
        (self.is_removed, self.last_heartbeat) = (false, None);
    }

    pub(super) const fn remove(&mut self) {
        (self.is_removed, self.is_needed) = (true, false);
    }

    /// Sets whether this broker needs the peer's heartbeats, the first of which it expects at
    /// `first_pace`. Returns whether that is a change.
    pub(super) fn set_needed(&mut self, is_needed: bool, first_pace: Pace, now: Duration) -> bool {
        let is_needed = is_needed && !self.is_removed;
        if std::mem::replace(&mut self.is_needed, is_needed) == is_needed {
            return false;
        }
        if is_needed && self.state() == PeerState::Direct {
            // It may have stopped its heartbeats because this broker did not need them.
            self.last_sign = self.last_sign.max(now);
        } else if is_needed {
            (self.last_heartbeat, self.is_overdue, self.disconnected) = (None, false, None);
            (self.last_sign, self.pace) = (now, first_pace);
        }
        true
    }

    /// Records a heartbeat. `is_new_boot` is set if it is the first from that process.
    pub(super) fn record_heartbeat(&mut self, pace: Pace, is_new_boot: bool, now: Duration) {
        (self.last_heartbeat, self.last_sign) = (Some(now), now);
        (self.pace, self.is_overdue) = (pace, false);
        // A heartbeat that was sent before the connection closed may be read only now.
        self.disconnected
            .take_if(|at| is_new_boot || now >= *at + BEAT_EVERY);
    }

    /// Records the response to a heartbeat, and returns whether the peer has reconnected. One that
    /// was `sent` before the connection closed proves nothing.
    pub(super) fn record_response(&mut self, sent: Duration) -> bool {
        self.disconnected.take_if(|at| *at <= sent).is_some()
    }

    /// Records that the peer's connection has closed, and returns whether that is a change.
    pub(super) fn record_disconnect(&mut self, now: Duration) -> bool {
        self.state() == PeerState::Direct && self.disconnected.replace(now).is_none()
    }

    /// Records the controller leader's report. It counts as a sign of life only for a peer that is
    /// not a contact.
    pub(super) fn record_report(&mut self, status: BrokerStatus, is_contact: bool, now: Duration) {
        let before = std::mem::replace(&mut self.reported, status);
        if before != BrokerStatus::Down && !is_contact {
            self.last_sign = now;
        }
    }

    pub(super) const fn forget_report(&mut self) {
        self.reported = BrokerStatus::Down;
    }

    /// Advances the time, and returns whether the peer's heartbeat has just become overdue.
    pub(super) fn expire(&mut self, timing: Timing, now: Duration) -> bool {
        let has_expired = !self.is_overdue && now >= self.overdue_at(timing);
        self.is_overdue |= has_expired;
        has_expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns every combination of the evidence that can occur.
    fn all() -> impl Iterator<Item = Reachability> {
        let reports = [
            BrokerStatus::Down,
            BrokerStatus::Disconnected,
            BrokerStatus::Alive,
        ];
        let combinations = reports.into_iter().flat_map(|reported| {
            (0..32).map(move |bits: u32| Reachability {
                is_removed: bits & 1 != 0,
                is_needed: bits & 2 != 0,
                is_overdue: bits & 4 != 0,
                last_heartbeat: (bits & 8 != 0).then_some(Duration::ZERO),
                disconnected: (bits & 16 != 0).then_some(Duration::ZERO),
                reported,
                ..Reachability::default()
            })
        });
        combinations.filter(|it| !(it.is_removed && it.is_needed))
    }

    /// The conditions are those of earlier releases, which share clusters with this one.
    #[test]
    fn the_states_agree_with_the_conditions_that_they_stand_for() {
        for it in all() {
            let is_direct = it.last_heartbeat.is_some() && !it.is_overdue && !it.is_removed;
            let is_suspected = it.is_needed && it.is_overdue;
            let is_missed = it.is_removed || is_suspected;
            let is_alive = is_direct || (it.reported != BrokerStatus::Down && !is_missed);
            let status = match (is_direct, it.disconnected) {
                (true, None) => Some(BrokerStatus::Alive),
                (true, Some(_)) => Some(BrokerStatus::Disconnected),
                (false, _) => (it.is_overdue || it.is_removed).then_some(BrokerStatus::Down),
            };

            let state = it.state();
            assert_eq!(state == PeerState::Direct, is_direct, "{it:?}");
            assert_eq!(state == PeerState::Suspected, is_suspected, "{it:?}");
            assert_eq!(state == PeerState::Removed, it.is_removed, "{it:?}");
            assert_eq!(
                state == PeerState::Reported,
                is_alive && !is_direct,
                "{it:?}"
            );
            if it.is_needed || it.is_removed {
                assert_eq!(it.status(), status, "{it:?}");
            }
        }
    }
}
