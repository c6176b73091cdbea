//! What is known of another broker.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};

use super::messages::{Ack, Beat};
use super::timing::{LEASE, PROMISE, SUSPECT_AFTER};

/// Earlier boot ids of a broker that are remembered, to recognise late beats.
const LIVES: usize = 8;

/// A group that a broker says it leads.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    pub(super) term: Term,
    /// Whether the replica here follows the claimant, as of the last look: what acks say.
    pub(super) agrees: bool,
    /// When an ack last agreed, if acks do not agree any more: that promise still holds.
    agreed: Option<Duration>,
}

impl Claim {
    /// Sets what acks say from now on, and returns whether that is news. `answered`: when the last
    /// ack was sent.
    pub(super) fn agree(&mut self, agrees: bool, answered: Option<Duration>) -> bool {
        let agreed_before = std::mem::replace(&mut self.agrees, agrees);
        if agreed_before && !agrees {
            self.agreed = answered;
        }
        agreed_before != agrees
    }
}

/// A peer that answers again after this long has missed two beats: requests to it may wait for
/// their next attempt.
pub(super) const BACK_AFTER: Duration = Duration::from_millis(250);

/// What an ack shows to be reachable that was not before.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reached {
    /// Whether the peer had not answered for a while, or not at all since it started.
    pub is_back: bool,
    /// Groups that it refused before, and does not any more: their replica has just been opened
    /// there.
    pub opened: Vec<PartitionId>,
}

/// Another broker.
#[derive(Debug)]
pub(super) struct Peer {
    /// Since when it belongs to the cluster, as far as this broker knows.
    since: Duration,
    /// Whether it has left the cluster.
    pub(super) is_gone: bool,
    pub(super) boot: Option<u64>,
    /// When it was first heard after its last start.
    pub(super) born: Option<Duration>,
    /// Its earlier boot ids.
    past: VecDeque<u64>,
    /// When its last beat was sent, by its own clock, and when it came, by this broker's.
    pub(super) sent: Option<Duration>,
    pub(super) heard: Option<Duration>,
    /// What it claims, and up to which version.
    pub(super) claims: BTreeMap<PartitionId, Claim>,
    pub(super) version: u64,
    /// When a beat of it was last acked: a promise for each claim that was agreed to.
    pub(super) answered: Option<Duration>,
    /// When its claims were last looked at, the count of changes then, and the claims that were not
    /// agreed to.
    pub(super) looked: Option<(Duration, u64)>,
    pub(super) disagreed: Vec<PartitionId>,
    /// Of its last ack: when the beat was sent, which claims it knew, and those that it refused.
    acked_sent: Option<Duration>,
    pub(super) acked_version: u64,
    pub(super) refusals: u64,
    refused: BTreeSet<PartitionId>,
    /// Whether its last acknowledgment is included in the shared lease deadline.
    pub(super) bounds_leases: bool,
    pub(super) suspected: bool,
    /// Since when it has been heard without a restart or a break.
    pub(super) steady_since: Option<Duration>,
    /// When its connections ended, if it was not heard since.
    pub(super) doubted: Option<Duration>,
    /// Groups that it leads and in which voters are behind, each with their brokers.
    pub(super) behind: BTreeMap<PartitionId, Vec<BrokerId>>,
    /// Brokers that it does not hear, as of its last ack, and when their claims were last passed on
    /// to it.
    pub(super) unheard: Vec<BrokerId>,
    pub(super) relayed: Option<Duration>,
}

impl Peer {
    pub(super) fn new(since: Duration) -> Self {
        Self {
            since,
            is_gone: false,
            boot: None,
            born: None,
            past: VecDeque::new(),
            sent: None,
            heard: None,
            claims: BTreeMap::new(),
            version: 0,
            answered: None,
            looked: None,
            disagreed: Vec::new(),
            acked_sent: None,
            acked_version: 0,
            refusals: 0,
            refused: BTreeSet::new(),
            bounds_leases: false,
            suspected: false,
            steady_since: None,
            doubted: None,
            behind: BTreeMap::new(),
            unheard: Vec::new(),
            relayed: None,
        }
    }

    /// Whether a beat is later than all that came before.
    pub(super) fn is_next(&self, beat: &Beat) -> bool {
        !self.is_past(beat.boot)
            && (self.boot != Some(beat.boot) || self.sent.is_none_or(|sent| beat.sent > sent))
    }

    /// Whether `life` is one of its earlier boot ids.
    pub(super) fn is_past(&self, life: u64) -> bool {
        self.past.contains(&life)
    }

    /// Whether a beat is the first one since it has restarted.
    pub(super) fn begins(&self, beat: &Beat) -> bool {
        self.boot != Some(beat.boot)
    }

    /// Forgets what it said before it restarted, and returns the groups that it claimed.
    pub(super) fn forget(&mut self) -> Vec<PartitionId> {
        if let Some(past) = self.boot.take() {
            self.past.push_back(past);
            if self.past.len() > LIVES {
                self.past.pop_front();
            }
        }
        (self.sent, self.version, self.looked) = (None, 0, None);
        (self.acked_sent, self.acked_version, self.refusals) = (None, 0, 0);
        self.refused.clear();
        // A dead process serves no reads: promises to it end.
        std::mem::take(&mut self.claims).into_keys().collect()
    }

    /// Takes in a beat's claims, and returns the groups for which they have changed.
    pub(super) fn learn(&mut self, beat: Beat) -> Vec<PartitionId> {
        let mut changed = Vec::new();
        // The beat builds on a version that was never read here. It is ignored, and the next one
        // has all claims.
        if beat.since > self.version {
            self.version = 0;
            return changed;
        }
        if beat.since == 0 {
            let kept: BTreeSet<PartitionId> =
                beat.claimed.iter().map(|(group, _)| *group).collect();
            let gone: Vec<PartitionId> = self
                .claims
                .keys()
                .filter(|group| !kept.contains(group))
                .copied()
                .collect();
            gone.into_iter()
                .for_each(|group| self.drop_claim(group, &mut changed));
        }
        for (group, term) in beat.claimed {
            match self.claims.get(&group) {
                Some(before) if before.term == term => {}
                _ => {
                    self.drop_claim(group, &mut changed);
                    self.claims.insert(
                        group,
                        Claim {
                            term,
                            agrees: false,
                            agreed: None,
                        },
                    );
                    changed.push(group);
                }
            }
        }
        for group in beat.withdrawn {
            self.drop_claim(group, &mut changed);
        }
        self.version = beat.version;
        changed
    }

    fn drop_claim(&mut self, group: PartitionId, changed: &mut Vec<PartitionId>) {
        // A leader stops serving before it withdraws its claim: the promise to it ends.
        if self.claims.remove(&group).is_some() {
            changed.push(group);
        }
    }

    /// When an ack last said that it is followed in a group; none if no ack did.
    pub(super) fn promised(&self, group: PartitionId) -> Option<Duration> {
        let claim = self.claims.get(&group)?;
        if claim.agrees {
            self.answered
        } else {
            claim.agreed
        }
    }

    /// Whether a vote against it would break a promise: it is followed in a group, or an earlier
    /// promise still holds.
    pub(super) fn has_promise(&self, group: PartitionId, now: Duration) -> bool {
        let is_followed =
            self.is_heard() && self.claims.get(&group).is_some_and(|claim| claim.agrees);
        is_followed
            || self
                .promised(group)
                .is_some_and(|promised| now < promised + PROMISE)
    }

    /// Whether it lives, as far as this broker knows.
    pub(super) fn is_heard(&self) -> bool {
        self.heard.is_some() && !self.suspected && !self.is_gone
    }

    /// When it was last heard, or first known.
    pub(super) fn last_sign(&self) -> Duration {
        self.heard.unwrap_or(self.since)
    }

    /// When it is suspected if it is not heard before.
    pub(super) fn suspect_at(&self) -> Duration {
        self.last_sign() + SUSPECT_AFTER
    }

    /// Suspects it if it has been silent for too long. Returns whether that is news.
    pub(super) fn suspect(&mut self, now: Duration) -> bool {
        let is_late = now >= self.suspect_at();
        is_late && !std::mem::replace(&mut self.suspected, true)
    }

    /// Takes its answer to a beat, and returns what can be reached again.
    pub(super) fn acked(&mut self, ack: Ack) -> Reached {
        if self.acked_sent.is_some_and(|before| before > ack.sent) {
            return Reached::default();
        }
        let is_back = self
            .acked_sent
            .is_none_or(|before| ack.sent >= before + BACK_AFTER);
        let mut opened = Vec::new();
        // An ack of a beat from before its connections ended does not show that it lives.
        self.doubted = self.doubted.filter(|at| *at > ack.sent);
        self.unheard = ack.unheard;
        match ack.refused {
            Some(refused) => {
                let before = std::mem::replace(&mut self.refused, refused.into_iter().collect());
                opened.extend(before.difference(&self.refused));
            }
            // It refuses the same groups as before. If those are not known, nothing of the ack
            // counts.
            None if ack.refusals == self.refusals => {}
            None => return Reached::default(),
        }
        (self.acked_sent, self.acked_version, self.refusals) =
            (Some(ack.sent), ack.version, ack.refusals);
        Reached { is_back, opened }
    }

    /// Whether its last ack lets this broker serve a group that is claimed since `version`.
    pub(super) fn gives_lease(&self, group: PartitionId, version: u64, now: Duration) -> bool {
        self.is_fresh(now) && self.acked_version >= version && !self.refused.contains(&group)
    }

    /// Whether its last ack still counts.
    fn is_fresh(&self, now: Duration) -> bool {
        self.fresh_until(now).is_some()
    }

    /// Returns when its last acknowledgment expires, or `None` if it has already expired.
    pub(super) fn fresh_until(&self, now: Duration) -> Option<Duration> {
        let until = self.acked_sent? + LEASE;
        (now < until).then_some(until)
    }

    /// Returns whether `ack` may take back support for a claim that this peer has acknowledged.
    pub(super) fn may_revoke(&self, ack: &Ack) -> bool {
        let mut refused = ack.refused.iter().flatten();
        ack.version < self.acked_version || refused.any(|group| !self.refused.contains(group))
    }

    /// All that [`Peer::gives_lease`] depends on.
    pub(super) fn gives(&self, now: Duration) -> (bool, u64, u64) {
        (self.is_fresh(now), self.acked_version, self.refusals)
    }
}

/// A digest of a list of groups (FNV-1a): 0 for none.
pub(super) fn digest(groups: &[PartitionId]) -> u64 {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let mut digest = OFFSET;
    for group in groups {
        let bytes = group
            .topic
            .0
            .iter()
            .copied()
            .chain(group.partition.0.to_be_bytes());
        bytes.for_each(|byte| digest = (digest ^ u64::from(byte)).wrapping_mul(PRIME));
    }
    if groups.is_empty() { 0 } else { digest }
}
