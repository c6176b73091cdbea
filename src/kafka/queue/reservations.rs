//! The members that other brokers have reserved for a record's last delivery.

use std::collections::BTreeMap;

use ottla_base::ids::{BrokerId, PartitionId};
use ottla_base::sync::Mutex;
use ottla_protocol::value::Text;
use tokio::time::Instant;

use crate::sessions::ShareSession;
use crate::span::MemberId;

type Key = (MemberId, Text, BrokerId);

/// The most reservations that are kept. One stays behind if its member never fetches here again.
const RESERVATIONS_MAX: usize = 10_000;

/// A reservation and an acquisition each record themselves before they look for the other, so at
/// least one of them sees the other.
#[derive(Default)]
pub(crate) struct Reservations(Mutex<Table>);

/// Each reservation has a sequence number, so that a late response cannot remove a newer one.
#[derive(Default)]
struct Table {
    by_member: BTreeMap<Key, u64>,
    by_number: BTreeMap<u64, Key>,
    last_number: u64,
}

impl Reservations {
    /// Reserves a member, and then calls `inspect` to find out what it holds.
    pub(crate) fn add<T>(
        &self,
        group: Text,
        member: MemberId,
        by: BrokerId,
        inspect: impl FnOnce() -> T,
    ) -> T {
        let mut table = self.0.lock();
        table.last_number += 1;
        let (key, number) = ((member, group, by), table.last_number);
        if let Some(replaced) = table.by_member.insert(key.clone(), number) {
            table.by_number.remove(&replaced);
        }
        table.by_number.insert(number, key);
        if table.by_number.len() > RESERVATIONS_MAX
            && let Some((_, oldest)) = table.by_number.pop_first()
        {
            table.by_member.remove(&oldest);
        }
        drop(table);
        inspect()
    }

    /// Records that a member holds records, and then returns the lowest broker that reserves it.
    pub(crate) fn add_acquisition(
        &self,
        session: &ShareSession,
        id: PartitionId,
    ) -> Option<BrokerId> {
        session.state.lock().holding.insert(id, Instant::now());
        self.first(&session.group, session.member).map(|it| it.0)
    }

    pub(crate) fn remove(&self, number: u64) {
        let mut table = self.0.lock();
        if let Some(key) = table.by_number.remove(&number) {
            table.by_member.remove(&key);
        }
    }

    /// Returns the lowest broker that has reserved a member, and the reservation's number.
    pub(crate) fn first(&self, group: &Text, member: MemberId) -> Option<(BrokerId, u64)> {
        let table = self.0.lock();
        let (key, number) = table
            .by_member
            .range((member, Text::default(), BrokerId(i32::MIN))..)
            .take_while(|(key, _)| key.0 == member)
            .find(|(key, _)| key.1 == *group)?;
        Some((key.2, *number))
    }
}

#[cfg(test)]
mod interleavings;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_removal_keeps_the_newer_reservation() {
        let (all, group, member) = (Reservations::default(), Text::from("g"), MemberId(1));
        for broker in [3, 2, 2] {
            all.add(group.clone(), member, BrokerId(broker), || ());
        }
        all.remove(2);
        assert_eq!(all.first(&group, member), Some((BrokerId(2), 3)));
        all.remove(3);
        assert_eq!(all.first(&group, member), Some((BrokerId(3), 1)));
        assert_eq!(all.first(&"other".into(), member), None);
    }
}
