//! Counts the open connections from each address.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;

use ottla_base::sync::Mutex;

/// The number of open connections from each address.
#[derive(Debug, Default)]
pub struct ConnectionCounts(Mutex<HashMap<IpAddr, usize>>);

/// Counts a connection until it is dropped.
pub(super) struct CountedConnection<'a>(&'a ConnectionCounts, IpAddr);

impl ConnectionCounts {
    /// Counts a connection, unless its address has `limit` already. Connections are counted without
    /// a limit too, because one can be set at any time.
    pub(super) fn add(
        &self,
        address: IpAddr,
        limit: Option<usize>,
    ) -> Option<CountedConnection<'_>> {
        let mut counts = self.0.lock();
        if limit.is_some_and(|limit| counts.get(&address).unwrap_or(&0) >= &limit) {
            return None;
        }
        *counts.entry(address).or_default() += 1;
        Some(CountedConnection(self, address))
    }
}

impl Drop for CountedConnection<'_> {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = self.0.0.lock().entry(self.1) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_connection_makes_room_and_leaves_nothing_behind() {
        let counts = ConnectionCounts::default();
        let [one, other] = [[10, 0, 0, 1], [10, 0, 0, 2]].map(IpAddr::from);
        let first = counts.add(one, None);
        assert!(counts.add(one, Some(1)).is_none());
        assert!(counts.add(other, Some(0)).is_none());
        assert!(counts.add(other, Some(1)).is_some());
        drop(first);
        assert!(counts.add(one, Some(1)).is_some());
        assert!(counts.0.lock().is_empty());
    }
}
