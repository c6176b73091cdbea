//! The members that other brokers have reserved for a record's last delivery, or should not.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_base::ids::BrokerId;
use ottla_protocol::value::Text;
use ottla_state::shard::Moment;

use crate::span::MemberId;

type Key = (MemberId, Text, BrokerId);

/// The most reservations that are kept. One stays behind if its member never fetches here again.
const RESERVATIONS_MAX: usize = 10_000;
/// How much later than this broker another one may notice a member's crash, in milliseconds.
const CRASH_NOTICE_MS: u64 = 2_000;

/// Each reservation has a sequence number, so that a late response cannot remove a newer one.
#[derive(Default)]
pub(crate) struct Reservations {
    by_member: BTreeMap<Key, u64>,
    by_number: BTreeMap<u64, Key>,
    last_number: u64,
    /// The members whose sessions have just ended while they held records, and until when.
    crashed: BTreeSet<MemberId>,
    crash_expiries: VecDeque<(Moment, MemberId)>,
}

impl Reservations {
    pub(crate) fn add(&mut self, group: Text, member: MemberId, by: BrokerId) {
        self.last_number += 1;
        let key = (member, group, by);
        if let Some(replaced) = self.by_member.insert(key.clone(), self.last_number) {
            self.by_number.remove(&replaced);
        }
        self.by_number.insert(self.last_number, key);
        if self.by_number.len() > RESERVATIONS_MAX
            && let Some((_, oldest)) = self.by_number.pop_first()
        {
            self.by_member.remove(&oldest);
        }
    }

    pub(crate) fn remove(&mut self, number: u64) {
        if let Some(key) = self.by_number.remove(&number) {
            self.by_member.remove(&key);
        }
    }

    pub(crate) fn add_crash(&mut self, member: MemberId, now: Moment) {
        if !self.has_crashed(member, now) {
            self.crashed.insert(member);
            self.crash_expiries
                .push_back((now.after(CRASH_NOTICE_MS), member));
        }
    }

    /// Returns whether a member has just crashed. Its fetch at another broker may still be waiting.
    pub(crate) fn has_crashed(&mut self, member: MemberId, now: Moment) -> bool {
        while let Some(&(_, expired)) = self.crash_expiries.front().filter(|it| it.0 <= now) {
            self.crash_expiries.pop_front();
            self.crashed.remove(&expired);
        }
        self.crashed.contains(&member)
    }

    /// Returns the lowest broker that has reserved a member, and the reservation's number.
    pub(crate) fn first(&self, group: &Text, member: MemberId) -> Option<(BrokerId, u64)> {
        let from = self
            .by_member
            .range((member, Text::default(), BrokerId(i32::MIN))..);
        let (key, number) = from
            .take_while(|(key, _)| key.0 == member)
            .find(|(key, _)| key.1 == *group)?;
        Some((key.2, *number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_removal_keeps_the_newer_reservation() {
        let (mut all, group, member) = (Reservations::default(), Text::from("g"), MemberId(1));
        for broker in [3, 2, 2] {
            all.add(group.clone(), member, BrokerId(broker));
        }
        all.remove(2);
        assert_eq!(all.first(&group, member), Some((BrokerId(2), 3)));
        all.remove(3);
        assert_eq!(all.first(&group, member), Some((BrokerId(3), 1)));
        assert_eq!(all.first(&"other".into(), member), None);
    }
}
