//! Identifies a head or a backup of the controller, and records which of them a log has written.

use prost::Message;

/// The name of a head or of a backup of the controller. A later one is greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Revision {
    /// The ownership generation of the cluster that wrote it.
    #[prost(uint32, tag = "1")]
    pub generation: u32,
    /// The term of the leader that wrote it.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// The archive's revision, or the version of the controller's state.
    #[prost(uint64, tag = "3")]
    pub number: u64,
}

/// The revisions that a log has recorded as its own.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Revisions {
    /// The last revision of each leader, which also stands for its earlier ones.
    #[prost(message, repeated, tag = "1")]
    latest: Vec<Revision>,
}

fn includes(latest: Revision, other: Revision) -> bool {
    (latest.generation, latest.term) == (other.generation, other.term) && other <= latest
}

impl Revisions {
    /// Returns whether `revision` is recorded.
    #[must_use]
    pub fn contains(&self, revision: Revision) -> bool {
        self.latest.iter().any(|it| includes(*it, revision))
    }

    /// Iterates over the last revision of each leader.
    pub fn latest(&self) -> impl Iterator<Item = Revision> {
        self.latest.iter().copied()
    }

    /// Records a revision.
    pub fn insert(&mut self, revision: Revision) {
        if !self.contains(revision) {
            self.latest.retain(|it| !includes(revision, *it));
            self.latest.push(revision);
        }
    }

    /// Forgets the leaders whose revisions are all below `first`.
    pub fn forget_below(&mut self, first: Revision) {
        self.latest.retain(|it| *it >= first);
    }
}
