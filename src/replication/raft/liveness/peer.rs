//! The failure detector's state for another broker.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};

use super::change_log::ChangeLog;
use super::flapping::Flapping;
use super::health::BrokerHealth;
use super::link_quality::LinkQuality;
use super::messages::{Beat, ClaimsDelta, ClaimsPosition};
use super::peer_state::{PeerState, Reachability};

/// The number of a broker's earlier boot ids that are remembered to recognize late heartbeats.
const PAST_BOOTS_MAX: usize = 8;

/// A peer's claim to lead a group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    pub(super) term: Term,
    /// Whether the claim has been compared with the local replica since either of them appeared.
    pub(super) is_checked: bool,
}

/// How a broker was last judged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Assessment {
    /// Why it is degraded, if it is.
    pub(crate) cause: Option<&'static str>,
    pub(crate) has_poor_link: bool,
    pub(super) is_healthy: bool,
}

#[derive(Debug, Default)]
pub(super) struct Peer {
    pub(super) boot: Option<u64>,
    /// The last boot id that came from the peer itself rather than from the controller leader.
    direct_boot: Option<u64>,
    past_boots: VecDeque<u64>,
    /// When this broker learned of `boot`.
    pub(super) booted: Option<Duration>,
    pub(super) has_restarted: bool,

    pub(super) reachability: Reachability,
    /// When its last heartbeat was sent, by its own clock.
    pub(super) sent: Option<Duration>,
    /// Since when it has been reachable without a restart or an interruption.
    pub(super) steady_since: Option<Duration>,
    /// The result of [`Peer::is_alive`] when it was last acted on.
    pub(super) was_alive: bool,

    /// Until when it needs this broker's heartbeats.
    pub(super) needs_us_until: Duration,
    /// Until when it is a voter of a group that this broker leads and that is in use.
    pub(super) in_use_until: Duration,

    pub(super) claims: ChangeLog<Claim>,
    /// Its groups that have lagging voters, each with the brokers of those voters.
    pub(super) behind: BTreeMap<PartitionId, Vec<BrokerId>>,
    /// The claims to compare with the local replicas before the next response.
    pub(super) unchecked: BTreeSet<PartitionId>,

    /// The brokers that it cannot reach, and when their claims were last relayed to it.
    pub(super) unheard: Vec<BrokerId>,
    pub(super) relayed: Option<Duration>,
    /// When a response last had this broker's own claims.
    pub(super) claims_returned: Option<Duration>,

    pub(super) health: BrokerHealth,
    pub(super) link: LinkQuality,
    pub(super) flapping: Flapping,
    pub(super) assessment: Assessment,
    /// Whether it sent heartbeats or responses at the last assessment.
    pub(super) is_running: bool,
    /// Whether any of its claims is refused because it is impaired.
    pub(super) has_refused_claims: bool,
}

impl Peer {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            reachability: Reachability::new(now),
            ..Self::default()
        }
    }

    /// Returns whether a heartbeat is newer than all that have arrived.
    pub(super) fn is_next(&self, beat: &Beat) -> bool {
        !self.is_past_boot(beat.boot)
            && (self.boot != Some(beat.boot) || self.sent.is_none_or(|sent| beat.sent > sent))
    }

    pub(super) fn is_past_boot(&self, boot: u64) -> bool {
        self.past_boots.contains(&boot)
    }

    /// Records a boot id that came from the peer itself. Boot ids are unordered, so only direct
    /// contact with both shows which one is older. A late first heartbeat can reverse that order,
    /// until the live process responds.
    pub(super) fn record_direct_boot(&mut self, boot: u64) {
        if let Some(past) = self.direct_boot.replace(boot).filter(|it| *it != boot) {
            self.past_boots.retain(|it| *it != boot);
            if self.past_boots.len() == PAST_BOOTS_MAX {
                self.past_boots.pop_front();
            }
            self.past_boots.push_back(past);
        }
    }

    /// Switches to a new process of the peer, and returns the groups that the old one claimed.
    pub(super) fn restart(
        &mut self,
        boot: u64,
        is_direct: bool,
        now: Duration,
    ) -> Vec<PartitionId> {
        if is_direct {
            self.record_direct_boot(boot);
        }
        self.has_restarted = self.boot.is_some();
        (self.health, self.link, self.flapping) = Default::default();
        (self.boot, self.sent) = (Some(boot), None);
        (self.booted, self.steady_since) = (Some(now), Some(now));

        self.unchecked.clear();
        self.behind.clear();
        let claims = std::mem::take(&mut self.claims);
        claims.entries().keys().copied().collect()
    }

    pub(super) fn position(&self) -> ClaimsPosition {
        ClaimsPosition {
            boot: self.boot.unwrap_or_default(),
            version: self.claims.version(),
        }
    }

    /// Applies changes to the peer's claims. Returns the groups whose claim is new or withdrawn.
    /// Changes that are already applied or that skip a version are ignored.
    pub(super) fn apply_claims(&mut self, delta: ClaimsDelta) -> Vec<PartitionId> {
        let (current, version) = (self.claims.version(), delta.version);
        if delta.since > current || version <= current {
            return Vec::new();
        }

        let mut changed = delta.withdrawn;
        if delta.since == 0 {
            let kept: BTreeSet<PartitionId> = delta.claimed.iter().map(|(id, _)| *id).collect();
            changed.extend(self.claims.entries().keys().filter(|id| !kept.contains(id)));
        }
        for group in &changed {
            self.claims.set_in(version, *group, None);
            self.behind.remove(group);
        }

        for (group, term) in delta.claimed {
            let same = self.claims.get(group).copied().filter(|it| it.term == term);
            if same.is_none() {
                changed.push(group);
            }
            let claim = same.unwrap_or(Claim {
                term,
                is_checked: false,
            });
            self.claims.set_in(version, group, Some(claim));
            self.behind.remove(&group);
        }
        self.behind.extend(delta.behind);
        self.claims.advance_to(version, delta.since == 0);
        changed
    }

    /// Returns the changes to the peer's claims since `version`, to pass them on.
    pub(super) fn claims_since(&self, version: u64) -> ClaimsDelta {
        let changes = self.claims.since(version);
        let claimed = changes.present.iter().map(|(id, claim)| (*id, claim.term));
        let behind = |(id, _): &(PartitionId, _)| Some((*id, self.behind.get(id)?.clone()));
        ClaimsDelta {
            since: changes.since,
            version: self.claims.version(),
            claimed: claimed.collect(),
            behind: changes.present.iter().filter_map(behind).collect(),
            withdrawn: changes.removed,
        }
    }

    pub(super) fn state(&self) -> PeerState {
        self.reachability.state()
    }

    pub(super) fn is_direct(&self) -> bool {
        self.state() == PeerState::Direct
    }

    pub(super) fn is_alive(&self) -> bool {
        matches!(self.state(), PeerState::Direct | PeerState::Reported)
    }

    pub(super) fn is_removed(&self) -> bool {
        self.state() == PeerState::Removed
    }

    /// See [`Reachability::is_disconnected`].
    pub(super) fn is_disconnected(&self) -> bool {
        self.reachability.is_disconnected()
    }

    /// Returns whether this broker sends it heartbeats, because either of them needs the other's.
    pub(super) fn gets_heartbeats(&self, now: Duration) -> bool {
        self.reachability.is_needed() || now < self.needs_us_until
    }

    pub(super) fn has_poor_link(&self) -> bool {
        (self.is_running && self.link.is_poor())
            || (self.is_direct() && (self.link.is_poor() || self.link.is_poor_for_peer))
    }

    pub(super) fn is_impaired(&self) -> bool {
        self.has_poor_link() || (self.is_direct() && self.health.is_disk_stalled)
    }
}
