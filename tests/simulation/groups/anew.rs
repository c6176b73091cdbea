//! Detects when a group that migrates between protocols restarted its epochs.
//!
//! As in Kafka, a consumer group that replaces an empty classic group restarts its epochs, because
//! no remaining member knows the classic generations. An epoch below an earlier generation is then
//! not a violation, but members from before the restart must no longer be able to commit.

use std::collections::BTreeMap;

use super::events::{Commit, Events, Joined, LogicalTime, Removed, Shown};
use super::group_set::{GroupProtocols, GroupSet};

/// An epoch restart, with the times of the request that caused it and of the response.
#[derive(Clone, Copy, Debug)]
struct Beginning {
    sent: LogicalTime,
    told: LogicalTime,
}

/// The epoch restarts of each group.
pub struct EpochRestarts(BTreeMap<&'static str, Vec<Beginning>>);

impl EpochRestarts {
    /// Finds the epoch restarts in `events`.
    pub fn of(events: &Events) -> Self {
        let mut anew: BTreeMap<&'static str, Vec<Beginning>> = BTreeMap::new();
        let mut epochs: Vec<&Joined> = events
            .joined
            .iter()
            .filter(|joined| joined.leader.is_none())
            .collect();
        epochs.retain(|joined| GroupSet::speaks(joined.group) == Some(GroupProtocols::Both));
        epochs.sort_by_key(|joined| joined.told);
        for joined in epochs {
            let known = anew.entry(joined.group).or_default();
            let after = known.last().map_or(0, |last| last.told);
            let is_higher = |led: &&Joined| {
                let is_before = after <= led.sent && led.told < joined.sent;
                led.group == joined.group
                    && led.leader.is_some()
                    && is_before
                    && led.generation > joined.generation
            };
            // Epochs also restart if all members of a consumer group's last epoch have left,
            // because the group ended up as a classic group.
            let is_out = |it: &Joined| {
                let is_it = |out: &Removed| {
                    (out.group, &*out.member, out.life) == (it.group, &*it.member, it.life)
                };
                let was_told =
                    |out: &Removed| is_it(out) && it.told <= out.told && out.told <= joined.told;
                // A crashed member gets no response, but the group's description omits it.
                let is_there = |shown: &Shown| {
                    shown.group == it.group
                        && shown.member.as_ref() == Some(&it.member)
                        && joined.told < shown.sent
                };
                events.removed.iter().any(was_told) || !events.shown.iter().any(is_there)
            };
            let has_fallen = || {
                let is_before = |it: &&Joined| {
                    it.group == joined.group && after <= it.sent && it.told < joined.sent
                };
                let before: Vec<&Joined> = events.joined.iter().filter(is_before).collect();
                let last = before.iter().map(|it| it.generation).max();
                last > Some(joined.generation)
                    && before
                        .iter()
                        .filter(|it| Some(it.generation) == last)
                        .all(|it| is_out(it))
            };
            if events.joined.iter().any(|led| is_higher(&led)) || has_fallen() {
                known.push(Beginning {
                    sent: joined.sent,
                    told: joined.told,
                });
            }
        }
        Self(anew)
    }

    fn of_group(&self, group: &str) -> &[Beginning] {
        self.0.get(group).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns how many times a group had restarted its epochs by time `at`.
    pub fn times(&self, group: &str, at: LogicalTime) -> usize {
        self.of_group(group)
            .iter()
            .filter(|beginning| beginning.told <= at)
            .count()
    }

    /// Returns whether a group restarted its epochs between `from` and `to`.
    pub fn is_between(&self, group: &str, from: LogicalTime, to: LogicalTime) -> bool {
        self.times(group, from) != self.times(group, to)
    }

    /// Returns whether a commit was sent after an epoch restart by a member that joined before it.
    pub fn is_of_before(&self, events: &Events, commit: &Commit) -> bool {
        let Some(last) = self
            .of_group(commit.group)
            .iter()
            .rev()
            .find(|last| last.told < commit.sent)
        else {
            return false;
        };
        let is_it = |joined: &&Joined| {
            let is_member = joined.group == commit.group && joined.member == commit.member;
            is_member && joined.generation == commit.generation && joined.told < commit.sent
        };
        let mut told = events
            .joined
            .iter()
            .filter(is_it)
            .map(|joined| joined.told)
            .peekable();
        told.peek().is_some() && told.all(|told| told < last.sent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_restart_is_detected_when_the_last_members_of_a_group_have_vanished() {
        own_process!();
        let joined = |member: &str, generation, sent| {
            let (member, told) = (member.to_owned(), sent + 1);
            Joined {
                group: "migrating",
                generation,
                leader: None,
                member,
                life: 0,
                sent,
                told,
            }
        };
        let mut events = Events::default();
        events.joined = vec![joined("vanished", 5, 10), joined("first", 2, 50)];
        assert_eq!(EpochRestarts::of(&events).times("migrating", 60), 1);
        let member = Some("vanished".to_owned());
        events.shown.push(Shown {
            group: "migrating",
            member,
            epoch: 5,
            sent: 55,
            told: 56,
        });
        assert_eq!(
            EpochRestarts::of(&events).times("migrating", 60),
            0,
            "the group still has that member"
        );
    }
}
