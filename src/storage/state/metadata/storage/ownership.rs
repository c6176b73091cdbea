//! What distinguishes this cluster from a copy of its data directories (decision 30).

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;

use crate::archive::Revision;

/// The creation time of a directory whose broker or file system has not reported one.
const UNKNOWN: u64 = 0;

/// A step of this history, which no copy can take too.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Lease {
    /// The number of leases in this generation, including this one.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// A random number.
    #[prost(fixed64, tag = "2")]
    pub value: u64,
    /// The value of the previous lease, which the broker has seen in the store.
    #[prost(fixed64, tag = "3")]
    pub previous: u64,
    /// The broker's time.
    #[prost(sint64, tag = "4")]
    pub at: i64,
}

/// A data directory, as its broker finds it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DirectoryOrigin {
    /// The directory's id, which a copy has too.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The time at which the file system created it, or 0 if that is unknown.
    #[prost(fixed64, tag = "2")]
    pub created: u64,
}

impl DirectoryOrigin {
    /// Returns the form in which a directory's id is recorded.
    #[must_use]
    pub fn id_of(id: [u8; 16]) -> String {
        format!("{:032x}", u128::from_be_bytes(id))
    }
}

/// What the first generation with leases continues.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OwnershipUpgrade {
    /// The previous generation.
    #[prost(uint32, tag = "1")]
    pub generation: u32,
    /// Its backups of the controller.
    #[prost(message, repeated, tag = "2")]
    pub backups: Vec<Revision>,
}

/// Whether a broker with a given directory may write to the prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryStatus {
    /// It may.
    Confirmed,
    /// The broker has joined since the claim, and waits for its confirmation.
    New,
    /// The directory is a copy of a confirmed one.
    Copied,
}

/// The leases and directories of the current generation.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Ownership {
    /// The last lease. Its number is 0 before the first.
    #[prost(message, required, tag = "1")]
    pub lease: Lease,
    /// The previous generation, if an upgrade and not a take-over has ended it.
    #[prost(uint32, optional, tag = "2")]
    pub upgraded_from: Option<u32>,
    #[prost(btree_map = "string, fixed64", tag = "3")]
    confirmed: BTreeMap<String, u64>,
    #[prost(btree_map = "string, fixed64", tag = "4")]
    unconfirmed: BTreeMap<String, u64>,
}

impl Ownership {
    pub(super) fn new(registered: BTreeSet<String>) -> Self {
        Self {
            confirmed: registered.into_iter().map(|id| (id, UNKNOWN)).collect(),
            ..Self::default()
        }
    }

    pub(super) fn renew(&mut self, lease: Lease) {
        if (lease.number, lease.previous) == (self.lease.number + 1, self.lease.value) {
            self.lease = lease;
        }
    }

    /// Returns whether a broker with this directory may write.
    #[must_use]
    pub fn status_of(&self, origin: &DirectoryOrigin) -> DirectoryStatus {
        match self.confirmed.get(&origin.id) {
            None => DirectoryStatus::New,
            Some(&known) if known == origin.created || known.min(origin.created) == UNKNOWN => {
                DirectoryStatus::Confirmed
            }
            Some(_) => DirectoryStatus::Copied,
        }
    }

    /// Returns whether recording that a broker runs on this directory would change anything.
    #[must_use]
    pub fn needs(
        &self,
        origin: &DirectoryOrigin,
        registered: impl FnOnce() -> BTreeSet<String>,
    ) -> bool {
        if self.unconfirmed.is_empty() && self.confirmed.get(&origin.id) == Some(&origin.created) {
            return false;
        }
        let mut next = self.clone();
        next.open(origin.clone(), &registered());
        next != *self
    }

    /// A confirmed broker that commits after another one shows that both are in one history.
    pub(super) fn open(&mut self, origin: DirectoryOrigin, registered: &BTreeSet<String>) {
        self.confirmed.retain(|id, _| registered.contains(id));
        let confirms =
            self.confirmed.is_empty() || self.status_of(&origin) == DirectoryStatus::Confirmed;
        self.unconfirmed.insert(origin.id, origin.created);
        self.unconfirmed.retain(|id, _| registered.contains(id));
        if confirms {
            self.confirmed.append(&mut self.unconfirmed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::DirectoryStatus::{Confirmed, Copied, New};
    use super::*;

    fn ids(ids: &str) -> BTreeSet<String> {
        ids.chars().map(String::from).collect()
    }

    fn origin(id: &str, created: u64) -> DirectoryOrigin {
        let id = id.to_owned();
        DirectoryOrigin { id, created }
    }

    /// Opens directories in a cluster that was claimed with `a` and `b`, both created at time 1.
    /// Returns their statuses.
    fn after<const N: usize>(registered: &str, opened: [(&str, u64); N]) -> [DirectoryStatus; N] {
        let mut ownership = Ownership::new(ids("ab"));
        ownership.open(origin("a", 1), &ids("ab"));
        ownership.open(origin("b", 1), &ids("ab"));
        for (id, created) in opened {
            ownership.open(origin(id, created), &ids(registered));
            assert!(!ownership.needs(&origin(id, created), || ids(registered)));
        }
        opened.map(|(id, created)| ownership.status_of(&origin(id, created)))
    }

    #[test]
    fn a_copy_of_all_directories_cannot_confirm_itself() {
        let statuses = after("abc", [("a", 2), ("c", 2), ("b", 2)]);
        assert_eq!(statuses, [Copied, New, Copied]);
    }

    #[test]
    fn a_moved_or_replaced_broker_is_confirmed_by_another() {
        assert_eq!(after("ab", [("a", 2), ("b", 1)]), [Confirmed; 2]);
        assert_eq!(after("bc", [("c", 2), ("b", 1)]), [Confirmed; 2]);
        assert_eq!(after("c", [("c", 2)]), [Confirmed]);
        assert_eq!(after("ab", [("a", UNKNOWN)]), [Confirmed]);
    }

    #[test]
    fn only_the_first_of_two_concurrent_leases_counts() {
        let mut ownership = Ownership::default();
        for (number, value, previous) in [(1, 7, 0), (1, 8, 0), (2, 9, 8), (3, 9, 7)] {
            ownership.renew(Lease {
                number,
                value,
                previous,
                at: 0,
            });
            assert_eq!(ownership.lease.value, 7);
        }
    }
}
