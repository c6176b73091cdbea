//! A member of a consumer protocol group, and the reconciliation of its current assignment with its
//! target assignment.
//!
//! A partition moves between members in three steps (`dual-owner`): the coordinator asks the owner
//! to revoke it, the owner acknowledges the revocation, and only then is the partition assigned to
//! the new owner. Kafka tracks these steps as member states.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::TopicId;
use ottla_protocol::value::Text;

use super::super::Moment;
use super::record::{
    AssignedPartitions, CurrentValue, MemberValue, Partitions, assigned_of, assigned_value,
};

/// The member epoch of a static member that has left temporarily.
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;

/// A member's progress toward its target assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    /// The member owns the whole target assignment for its epoch.
    #[default]
    Stable,
    /// The member must revoke partitions.
    Revoking,
    /// The member is waiting for other members to revoke partitions.
    Waiting,
}

impl State {
    /// Returns the persisted code of the state. The codes stand for Kafka's STABLE,
    /// UNREVOKED_PARTITIONS and UNRELEASED_PARTITIONS.
    const fn number(self) -> i8 {
        match self {
            Self::Stable => 1,
            Self::Revoking => 2,
            Self::Waiting => 3,
        }
    }

    const fn from_number(number: i8) -> Self {
        match number {
            2 => Self::Revoking,
            3 => Self::Waiting,
            _ => Self::Stable,
        }
    }
}

/// A member's current assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CurrentAssignment {
    pub(super) epoch: i32,
    /// The previous member epoch, kept in case the member missed the response with the current one.
    pub(super) previous_epoch: i32,
    pub(super) state: State,
    /// The partitions that the member may consume.
    pub(super) assigned: AssignedPartitions,
    /// The partitions that the member must revoke.
    pub(super) revoking: AssignedPartitions,
}

impl CurrentAssignment {
    /// The assignment of a member that has just joined.
    pub(super) const NEW: Self = Self {
        epoch: 0,
        previous_epoch: -1,
        state: State::Stable,
        assigned: AssignedPartitions::new(),
        revoking: AssignedPartitions::new(),
    };

    pub(super) fn value(&self) -> CurrentValue {
        CurrentValue {
            epoch: self.epoch,
            previous_epoch: self.previous_epoch,
            state: self.state.number(),
            assigned: assigned_value(&self.assigned),
            revoking: assigned_value(&self.revoking),
        }
    }

    pub(super) fn stored(value: CurrentValue) -> Self {
        Self {
            epoch: value.epoch,
            previous_epoch: value.previous_epoch,
            state: State::from_number(value.state),
            assigned: assigned_of(value.assigned, value.epoch),
            revoking: assigned_of(value.revoking, value.epoch),
        }
    }

    /// Iterates over the member's assigned and revoking partitions, none of which may be assigned
    /// to another member.
    pub(super) fn held(&self) -> impl Iterator<Item = (TopicId, i32)> {
        let all = self.assigned.iter().chain(&self.revoking);
        all.flat_map(|(topic, partitions)| partitions.keys().map(|partition| (*topic, *partition)))
    }

    /// Returns the epoch at which a partition was assigned to the member, or `None` if the
    /// partition is neither assigned nor pending revocation.
    pub(super) fn epoch_of(&self, topic: TopicId, partition: i32) -> Option<i32> {
        let of = |given: &AssignedPartitions| given.get(&topic)?.get(&partition).copied();
        of(&self.assigned).or_else(|| of(&self.revoking))
    }

    /// Sets the assignment epoch of all the member's partitions to `epoch`.
    pub(super) fn set_assignment_epochs(&mut self, epoch: i32) {
        let all = self.assigned.values_mut().chain(self.revoking.values_mut());
        all.flat_map(BTreeMap::values_mut)
            .for_each(|since| *since = epoch);
    }

    pub(super) fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.state == State::Stable && self.epoch == epoch
    }

    /// Returns whether every partition in `owned` is assigned to the member.
    pub(super) fn has_all(&self, owned: &Partitions) -> bool {
        let has = |topic: &TopicId, partition: &i32| {
            self.assigned
                .get(topic)
                .is_some_and(|given| given.contains_key(partition))
        };
        owned
            .iter()
            .all(|(topic, partitions)| partitions.iter().all(|partition| has(topic, partition)))
    }
}

/// The inputs for one reconciliation step of a member.
pub(super) struct ReconciliationInput<'a> {
    /// The member's target assignment.
    pub(super) target: &'a Partitions,
    /// The epoch of the target assignment.
    pub(super) epoch: i32,
    /// The topics that the member subscribes to.
    pub(super) reads: &'a BTreeSet<TopicId>,
    /// Whether the member's subscription has changed.
    pub(super) subscription_changed: bool,
    /// The partitions that the member reports as owned. `None` means that it has not revoked any.
    pub(super) owned: Option<&'a Partitions>,
    /// Returns `true` if no other member owns the given partition.
    pub(super) is_free: &'a dyn Fn(TopicId, i32) -> bool,
}

impl ReconciliationInput<'_> {
    /// Returns whether the member still owns any of the partitions in `revoking`.
    fn still_owns(&self, revoking: &AssignedPartitions) -> bool {
        let Some(owned) = self.owned else { return true };
        let is_revoked = |topic: &TopicId, partition: &i32| {
            revoking
                .get(topic)
                .is_some_and(|partitions| partitions.contains_key(partition))
        };
        owned.iter().any(|(topic, partitions)| {
            partitions
                .iter()
                .any(|partition| is_revoked(topic, partition))
        })
    }
}

impl CurrentAssignment {
    /// Returns the assignment after one reconciliation step toward `goal`.
    pub(super) fn next(&self, goal: &ReconciliationInput<'_>) -> Self {
        match self.state {
            State::Stable if self.epoch != goal.epoch => self.advance(self.epoch, goal),
            State::Revoking if !goal.still_owns(&self.revoking) => {
                self.advance(self.epoch.saturating_add(1).min(goal.epoch), goal)
            }
            State::Stable | State::Revoking if goal.subscription_changed => {
                self.revoke_unsubscribed(goal)
            }
            State::Stable | State::Revoking => self.clone(),
            State::Waiting => self.advance(self.epoch, goal),
        }
    }

    /// Builds the next assignment. The current epoch becomes `previous_epoch`, so epochs older than
    /// that are no longer accepted from the member.
    const fn at(
        &self,
        epoch: i32,
        state: State,
        given: AssignedPartitions,
        revoking: AssignedPartitions,
    ) -> Self {
        Self {
            epoch,
            previous_epoch: self.epoch,
            state,
            assigned: given,
            revoking,
        }
    }

    /// Revokes the partitions that are not in the target assignment. Once nothing is left to
    /// revoke, assigns the target partitions that are free. `epoch` is the member epoch to use
    /// while the revocation is pending.
    fn advance(&self, epoch: i32, goal: &ReconciliationInput<'_>) -> Self {
        let none = BTreeSet::new();
        let (mut kept, mut revoking) = (AssignedPartitions::new(), AssignedPartitions::new());
        for (topic, given) in &self.assigned {
            let target = goal
                .target
                .get(topic)
                .filter(|_| goal.reads.contains(topic))
                .unwrap_or(&none);
            let (keep, give_up): (BTreeMap<i32, i32>, BTreeMap<i32, i32>) = given
                .iter()
                .partition(|(partition, _)| target.contains(partition));
            for (map, partitions) in [(&mut kept, keep), (&mut revoking, give_up)] {
                if !partitions.is_empty() {
                    map.insert(*topic, partitions);
                }
            }
        }
        if !revoking.is_empty() && goal.still_owns(&revoking) {
            return self.at(epoch, State::Revoking, kept, revoking);
        }

        let mut waits = false;
        for (topic, target) in goal
            .target
            .iter()
            .filter(|(topic, _)| goal.reads.contains(topic))
        {
            for partition in target {
                if kept
                    .get(topic)
                    .is_some_and(|has| has.contains_key(partition))
                {
                    continue;
                }
                if (goal.is_free)(*topic, *partition) {
                    kept.entry(*topic)
                        .or_default()
                        .insert(*partition, goal.epoch);
                } else {
                    waits = true;
                }
            }
        }
        let state = if waits { State::Waiting } else { State::Stable };
        self.at(goal.epoch, state, kept, AssignedPartitions::new())
    }

    /// Revokes the partitions of topics that the member no longer subscribes to.
    fn revoke_unsubscribed(&self, goal: &ReconciliationInput<'_>) -> Self {
        let (given, dropped): (AssignedPartitions, AssignedPartitions) = self
            .assigned
            .clone()
            .into_iter()
            .partition(|(topic, _)| goal.reads.contains(topic));
        if dropped.is_empty() {
            return self.clone();
        }

        let mut revoking = self.revoking.clone();
        for (topic, partitions) in dropped {
            revoking.entry(topic).or_default().extend(partitions);
        }
        let (epoch, previous_epoch) = (self.epoch, self.previous_epoch);
        if goal.still_owns(&revoking) {
            Self {
                epoch,
                previous_epoch,
                state: State::Revoking,
                assigned: given,
                revoking,
            }
        } else {
            Self {
                epoch,
                previous_epoch,
                state: self.state,
                assigned: given,
                revoking: self.revoking.clone(),
            }
        }
    }
}

/// A member's deadlines. The member is removed from the group if it misses any of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Timers {
    /// The deadline for the next heartbeat.
    pub(super) session: Option<Moment>,
    /// The deadline for revoking partitions.
    pub(super) revoke: Option<Moment>,
    /// The deadline for rejoining (classic protocol only).
    pub(super) rejoin: Option<Moment>,
    /// The deadline for sending SyncGroup after joining (classic protocol only).
    pub(super) sync: Option<Moment>,
}

impl Timers {
    pub(super) fn first(&self) -> Option<Moment> {
        [self.session, self.revoke, self.rejoin, self.sync]
            .into_iter()
            .flatten()
            .min()
    }
}

/// A member of a consumer protocol group.
#[derive(Clone, Debug)]
pub(super) struct Member {
    /// The member's subscription and client metadata.
    pub(super) metadata: MemberValue,
    pub(super) current: CurrentAssignment,
    pub(super) timers: Timers,
}

impl Member {
    pub(super) fn new(says: MemberValue) -> Self {
        Self {
            metadata: says,
            current: CurrentAssignment::NEW,
            timers: Timers::default(),
        }
    }

    pub(super) const fn is_classic(&self) -> bool {
        self.metadata.classic.is_some()
    }

    pub(super) fn regex(&self) -> Option<&Text> {
        self.metadata
            .regex
            .as_ref()
            .filter(|regex| !regex.is_empty())
    }

    /// Returns how long the member may take to revoke partitions.
    pub(super) fn rebalance_timeout_ms(&self) -> u64 {
        u64::try_from(self.metadata.rebalance_timeout_ms).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T: TopicId = TopicId([1; 16]);

    fn partitions(list: &[i32]) -> Partitions {
        if list.is_empty() {
            Partitions::new()
        } else {
            Partitions::from([(T, list.iter().copied().collect())])
        }
    }

    fn given(list: &[(i32, i32)]) -> AssignedPartitions {
        if list.is_empty() {
            AssignedPartitions::new()
        } else {
            AssignedPartitions::from([(T, list.iter().copied().collect())])
        }
    }

    struct Case<'a> {
        target: &'a [i32],
        epoch: i32,
        owned: Option<&'a [i32]>,
        taken: &'a [i32],
    }

    fn next(standing: &CurrentAssignment, case: &Case<'_>) -> CurrentAssignment {
        let (target, owned) = (partitions(case.target), case.owned.map(partitions));
        let goal = ReconciliationInput {
            target: &target,
            epoch: case.epoch,
            reads: &BTreeSet::from([T]),
            subscription_changed: false,
            owned: owned.as_ref(),
            is_free: &|_, partition| !case.taken.contains(&partition),
        };
        standing.next(&goal)
    }

    #[test]
    fn a_new_member_gets_unowned_partitions_and_waits_for_the_rest() {
        let case = Case {
            target: &[0, 1],
            epoch: 3,
            owned: Some(&[]),
            taken: &[1],
        };
        let waiting = next(&CurrentAssignment::NEW, &case);
        assert_eq!(
            (waiting.epoch, waiting.previous_epoch, waiting.state),
            (3, 0, State::Waiting)
        );
        assert_eq!(waiting.assigned, given(&[(0, 3)]));
        let stable = next(
            &waiting,
            &Case {
                taken: &[],
                owned: None,
                ..case
            },
        );
        assert_eq!(
            (stable.state, stable.assigned),
            (State::Stable, given(&[(0, 3), (1, 3)]))
        );
    }

    #[test]
    fn a_member_revokes_partitions_before_its_epoch_advances() {
        let stable = CurrentAssignment {
            epoch: 3,
            assigned: given(&[(0, 2), (1, 3)]),
            ..CurrentAssignment::NEW
        };
        let case = Case {
            target: &[0, 2],
            epoch: 5,
            owned: None,
            taken: &[],
        };
        let revoking = next(&stable, &case);
        assert_eq!((revoking.epoch, revoking.state), (3, State::Revoking));
        assert_eq!(
            (&revoking.assigned, &revoking.revoking),
            (&given(&[(0, 2)]), &given(&[(1, 3)]))
        );
        assert_eq!(
            next(&revoking, &case),
            revoking,
            "the member has not reported its partitions"
        );
        assert_eq!(
            next(
                &revoking,
                &Case {
                    owned: Some(&[0, 1]),
                    ..case
                }
            ),
            revoking,
            "partition 1 is still owned"
        );
        let done = next(
            &revoking,
            &Case {
                owned: Some(&[0]),
                ..case
            },
        );
        assert_eq!(
            (done.epoch, done.previous_epoch, done.state),
            (5, 3, State::Stable)
        );
        assert_eq!(
            done.assigned,
            given(&[(0, 2), (2, 5)]),
            "a retained partition keeps its assignment epoch"
        );
        assert_eq!((done.epoch_of(T, 0), done.epoch_of(T, 1)), (Some(2), None));
        assert_eq!(
            (revoking.epoch_of(T, 1), revoking.held().count()),
            (Some(3), 2)
        );
    }

    #[test]
    fn partitions_of_an_unsubscribed_topic_are_revoked_immediately() {
        let stable = CurrentAssignment {
            epoch: 3,
            assigned: given(&[(0, 3)]),
            ..CurrentAssignment::NEW
        };
        let goal = ReconciliationInput {
            target: &partitions(&[0]),
            epoch: 3,
            reads: &BTreeSet::new(),
            subscription_changed: true,
            owned: None,
            is_free: &|_, _| true,
        };
        let revoking = stable.next(&goal);
        assert_eq!(
            (revoking.state, revoking.revoking.len()),
            (State::Revoking, 1)
        );
        let none = partitions(&[]);
        let free = stable.next(&ReconciliationInput {
            owned: Some(&none),
            ..goal
        });
        assert_eq!(
            (free.state, free.assigned.len(), free.revoking.len()),
            (State::Stable, 0, 0)
        );
    }

    #[test]
    fn has_all_is_true_only_for_a_subset_of_the_assigned_partitions() {
        let standing = CurrentAssignment {
            assigned: given(&[(0, 3), (1, 3)]),
            ..CurrentAssignment::NEW
        };
        assert!(standing.has_all(&partitions(&[])) && standing.has_all(&partitions(&[1])));
        assert!(!standing.has_all(&partitions(&[1, 2])));
    }
}
