//! The follower's side of leases: the leaders that this broker must not vote against, and until when.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId};

use crate::liveness::change_log::ChangeLog;
use crate::liveness::timing::{PROMISE, Pace, Timing};

/// The promise to one leader.
#[derive(Debug, Default)]
struct Promise {
    /// The claims that the next response renews it for.
    accepted: ChangeLog<()>,
    until: Duration,
    /// The accepted claims that a vote may have contradicted since they were checked.
    unconfirmed: BTreeSet<PartitionId>,
}

/// How long a promise applies to one claim.
#[derive(Clone, Copy, Debug)]
enum Coverage {
    /// The claim is accepted, so each renewal applies to it.
    Renewed,
    /// The claim is no longer accepted, but the leader's lease may last until this time.
    Until(Duration),
}

#[derive(Debug)]
pub(in crate::liveness) struct Promises {
    by_leader: BTreeMap<BrokerId, Promise>,
    by_group: BTreeMap<(PartitionId, BrokerId), Coverage>,
    started: Duration,
    /// The timing of the previous process's promises, and when they have all ended.
    inherited_timing: Timing,
    inherited_until: Duration,
    may_be_long: bool,
}

impl Promises {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            by_leader: BTreeMap::new(),
            by_group: BTreeMap::new(),
            started: now,
            inherited_timing: Timing::default(),
            inherited_until: now + PROMISE,
            may_be_long: false,
        }
    }

    /// Returns when the promises that the previous process may have made have ended.
    pub(in crate::liveness) const fn inherited_until(&self) -> Duration {
        self.inherited_until
    }

    /// Returns the claims of a peer that this broker accepts.
    pub(in crate::liveness) fn accepted(&self, leader: BrokerId) -> &ChangeLog<()> {
        &self.by_leader[&leader].accepted
    }

    pub(in crate::liveness) fn accepts(&self, leader: BrokerId, group: PartitionId) -> bool {
        self.accepted(leader).get(group).is_some()
    }

    /// Returns whether the last promise to a peer still holds.
    pub(in crate::liveness) fn is_bound_to(&self, leader: BrokerId, now: Duration) -> bool {
        now < self.by_leader[&leader].until
    }

    /// Returns the leaders of a group that have had a promise, each with the end of that promise.
    pub(in crate::liveness) fn for_group(
        &self,
        group: PartitionId,
    ) -> impl Iterator<Item = (BrokerId, Duration)> {
        self.by_group
            .range(leaders_of(group))
            .map(|((_, leader), coverage)| match coverage {
                Coverage::Renewed => (*leader, self.by_leader[leader].until),
                Coverage::Until(end) => (*leader, *end),
            })
    }

    /// Returns whether a vote for `candidate` would break a promise to another broker.
    pub(in crate::liveness) fn forbids(
        &self,
        group: PartitionId,
        candidate: BrokerId,
        now: Duration,
    ) -> bool {
        self.for_group(group)
            .any(|(leader, end)| leader != candidate && now < end)
    }

    /// Returns when all promises on a group end, including those of the previous process.
    pub(in crate::liveness) fn end(&self, group: PartitionId) -> Duration {
        let ends = self.for_group(group).map(|(_, end)| end);
        ends.fold(self.inherited_until, Duration::max)
    }

    pub(super) fn add_peer(&mut self, broker: BrokerId) {
        self.by_leader.entry(broker).or_default();
    }

    pub(super) fn inherit(&mut self, timing: Timing) {
        self.inherited_timing = timing;
        self.inherited_until = self.started + timing.promise(Pace::Fast);
    }

    pub(super) fn inherit_long(&mut self) {
        self.inherited_until = self.started + self.inherited_timing.promise(Pace::Slow);
    }

    pub(super) const fn allow_long(&mut self) {
        self.may_be_long = true;
    }

    fn promise_mut(&mut self, leader: BrokerId) -> &mut Promise {
        self.by_leader
            .get_mut(&leader)
            .expect("the broker is a peer")
    }

    /// Renews the promise to a leader that asks for the pace `asked`, and returns the granted pace.
    pub(super) fn renew(
        &mut self,
        leader: BrokerId,
        asked: Pace,
        timing: Timing,
        now: Duration,
    ) -> Pace {
        let granted = if self.may_be_long { asked } else { Pace::Fast };
        let promise = self.promise_mut(leader);
        assert!(
            promise.unconfirmed.is_empty(),
            "promise-after-vote: the claims of broker {leader} on {:?} were not checked again",
            promise.unconfirmed
        );
        let until = now + timing.promise(granted);
        promise.until = match asked {
            // The leader has shortened its lease before it asked for a short promise.
            Pace::Fast => until,
            Pace::Slow => until.max(promise.until),
        };
        granted
    }

    /// Sets whether a claim is accepted from now on, and returns whether that is a change. A refusal
    /// does not end the promise that was already made.
    pub(super) fn set_accepted(
        &mut self,
        leader: BrokerId,
        group: PartitionId,
        is_accepted: bool,
    ) -> bool {
        let promise = self.promise_mut(leader);
        promise.unconfirmed.remove(&group);
        if promise.accepted.get(group).is_some() == is_accepted {
            return false;
        }
        promise.accepted.set(group, is_accepted.then_some(()));
        let coverage = match is_accepted {
            true => Coverage::Renewed,
            false => Coverage::Until(promise.until),
        };
        self.by_group.insert((group, leader), coverage);
        true
    }

    /// Requires the accepted claims on a group to be checked again before their next renewal.
    pub(super) fn require_check(&mut self, group: PartitionId) {
        for ((_, leader), coverage) in self.by_group.range(leaders_of(group)) {
            if let (Coverage::Renewed, Some(promise)) = (coverage, self.by_leader.get_mut(leader)) {
                promise.unconfirmed.insert(group);
            }
        }
    }

    /// Ends the promise on one claim at once.
    pub(super) fn release(&mut self, leader: BrokerId, group: PartitionId) {
        self.set_accepted(leader, group, false);
        self.by_group.remove(&(group, leader));
    }

    /// Ends the promises on all of a leader's claims, which are on `groups`.
    pub(super) fn release_all(&mut self, leader: BrokerId, groups: &[PartitionId]) {
        let promise = self.promise_mut(leader);
        promise.accepted.clear();
        promise.unconfirmed.clear();
        for group in groups {
            self.by_group.remove(&(*group, leader));
        }
    }
}

fn leaders_of(group: PartitionId) -> RangeInclusive<(PartitionId, BrokerId)> {
    (group, BrokerId(i32::MIN))..=(group, BrokerId(i32::MAX))
}
