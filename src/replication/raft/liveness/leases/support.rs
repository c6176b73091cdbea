//! The leader's side of the heartbeats to one peer: which claims the peer supports, and until when.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_base::ids::PartitionId;

use crate::liveness::claims::Claims;
use crate::liveness::messages::{AcceptedDelta, HeartbeatResponse, Reached};
use crate::liveness::timing::{Pace, Timing};

/// A peer's support for this broker's claims, according to its last heartbeat response.
#[derive(Debug, Default)]
pub(in crate::liveness) struct Support {
    /// The boot id of the process that responded.
    pub(in crate::liveness) boot: Option<u64>,
    /// When the last acknowledged heartbeat was sent.
    acked_sent: Option<Duration>,
    /// When the lease from that heartbeat expires.
    until: Duration,
    /// The pace of that lease.
    pub(in crate::liveness) pace: Pace,
    /// The timing that the peer has granted.
    pub(in crate::liveness) timing: Timing,
    /// The pace after the last response, at which the next heartbeat was due.
    acked_pace: Pace,
    /// When the last fast heartbeat was sent. It replaces the peer's longer promises.
    fast_sent: Option<Duration>,
    /// The version of this broker's claims that the peer has.
    pub(in crate::liveness) claims_version: u64,
    /// Claims up to this version are older than the peer's first response.
    inherited_version: u64,
    pub(in crate::liveness) accepted: BTreeSet<PartitionId>,
    pub(in crate::liveness) accepted_version: u64,
}

/// The effect of a heartbeat response.
#[derive(Default)]
pub(in crate::liveness) struct SupportChange {
    pub(in crate::liveness) reached: Reached,
    /// The groups that may have gained or lost the peer's support.
    pub(in crate::liveness) groups: Vec<PartitionId>,
    pub(super) may_revoke: bool,
}

impl Support {
    /// Returns when the peer's support expires, or `None` if it has expired.
    pub(super) fn fresh_until(&self, now: Duration) -> Option<Duration> {
        (now < self.until).then_some(self.until)
    }

    /// Returns whether the peer supports the claim on `group` that was made in `version`.
    pub(super) fn gives_lease(&self, group: PartitionId, version: u64, now: Duration) -> bool {
        now < self.until && self.claims_version >= version && self.accepted.contains(&group)
    }

    pub(in crate::liveness) fn is_slow(&self) -> bool {
        self.pace == Pace::Slow
    }

    /// Forgets all responses. A fast heartbeat that is in flight may still reach the new process.
    pub(super) fn reset(&mut self, boot: u64) {
        *self = Self {
            boot: Some(boot),
            fast_sent: self.fast_sent,
            ..Self::default()
        };
    }

    /// Ends the support until the peer's next response.
    pub(super) fn expire(&mut self) {
        (self.until, self.pace, self.acked_pace) = (Duration::ZERO, Pace::Fast, Pace::Fast);
    }

    /// Shortens the lease before a fast heartbeat is sent, because the peer shortens its promise as
    /// soon as the heartbeat arrives. Returns whether the lease was longer.
    pub(super) fn shorten(&mut self, now: Duration) -> bool {
        let limit = now + self.timing.lease(Pace::Fast);
        let was_longer = self.until > limit;
        (self.until, self.pace, self.fast_sent) = (self.until.min(limit), Pace::Fast, Some(now));
        was_longer
    }

    /// Applies a response. Returns `None` if it is outdated or cannot be interpreted.
    pub(super) fn apply(
        &mut self,
        response: HeartbeatResponse,
        claims: &Claims,
    ) -> Option<SupportChange> {
        let HeartbeatResponse { base, extension } = response;
        if self.acked_sent.is_some_and(|before| before > base.sent) {
            return None;
        }
        if extension.accepted.since > self.accepted_version {
            return None;
        }
        let (granted, timing, delta) = (extension.pace, extension.timing, extension.accepted);

        if self.acked_sent.is_none() {
            self.inherited_version = claims.version();
        }
        let mut change = self.update_accepted(delta, claims);
        change.may_revoke |= base.version < self.claims_version;
        // Two missed heartbeats suggest that replication requests have failed too.
        let gap = self.acked_pace.interval() * 5 / 2;
        change.reached.is_back = self.acked_sent.is_none_or(|at| base.sent >= at + gap);

        let is_superseded = self.fast_sent.is_some_and(|fast| fast >= base.sent);
        self.pace = if is_superseded { Pace::Fast } else { granted };
        (self.acked_pace, self.timing) = (self.pace, timing);
        let until = base.sent + self.timing.lease(self.pace);
        change.may_revoke |= until < self.until;
        (self.acked_sent, self.until, self.claims_version) = (Some(base.sent), until, base.version);
        Some(change)
    }

    fn update_accepted(&mut self, delta: AcceptedDelta, claims: &Claims) -> SupportChange {
        let mut removed = delta.removed;
        if delta.since == 0 {
            let kept: BTreeSet<&PartitionId> = delta.added.iter().collect();
            removed.extend(self.accepted.iter().filter(|it| !kept.contains(it)));
        }
        removed.retain(|group| self.accepted.remove(group));

        // If the peer accepts a claim that is not new to it, it has just opened the replica.
        let known = self.claims_version.max(self.inherited_version);
        let is_old = |group| claims.get(group).is_some_and(|(_, since)| since <= known);
        let added = delta.added.iter().copied();
        let opened = added.filter(|it| self.accepted.insert(*it) && is_old(*it));
        let opened = opened.collect();

        self.accepted_version = delta.version;
        SupportChange {
            reached: Reached {
                is_back: false,
                opened,
            },
            may_revoke: removed.iter().any(|group| claims.get(*group).is_some()),
            groups: [removed, delta.added].concat(),
        }
    }
}
