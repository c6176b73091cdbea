//! The interface between a specific coordinator, such as the group coordinator, and the runtime
//! that all coordinators share.
//!
//! A *shard* is a coordinator's in-memory state for one partition. The partition's leader loads the
//! shard from the committed records ([`Loading`]) and passes requests to it ([`Shard`]). Requests
//! are handled in rounds, and each round produces records and responses ([`Effects`]). The runtime
//! commits the records and then sends the responses. If a commit fails, the shard is reloaded.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;
use ottla_base::ids::Timestamp;
use ottla_protocol::value::Text;

use crate::last_values::LastValues;

/// A coordinator's in-memory state for one partition.
pub trait Shard: Sized + Send + 'static {
    /// The type of the coordinator's responses.
    type Answer: Send + 'static;
    /// The shard's configuration and dependencies, such as limits and metadata lookups.
    type Setup: Clone + Send + Sync + 'static;
    /// The loader that reads the shard's state from the committed records.
    type Loading: Loading;

    /// Creates a shard from the loaded state. Also returns an operator-facing description of each
    /// unreadable record. Unreadable records stay in storage.
    fn new(loaded: Self::Loading, setup: Self::Setup) -> (Self, Vec<String>);

    /// Returns the earliest deadline that [`Shard::expire`] has to handle.
    fn next_deadline(&self) -> Option<Moment>;

    /// Handles all deadlines up to `heard_until`. All requests received before that time have been
    /// processed, so a client does not time out while its heartbeat is still queued.
    fn expire(&mut self, now: Now, heard_until: Moment, out: &mut Effects<Self::Answer>);

    /// Ends a round of requests by appending the records for the state that changed during the
    /// round.
    fn end_turn(&mut self, out: &mut Effects<Self::Answer>);
}

/// Loads a shard's records incrementally, since there may be millions of them. The records do not
/// change during loading.
pub trait Loading: Send + 'static {
    /// Starts loading. All timeouts restart at `now`.
    fn new(now: Now) -> Self;

    /// Loads up to `records_max` records. Returns `false` once all records are loaded.
    fn go_on(&mut self, values: &LastValues, records_max: usize) -> bool;
}

/// A point in the coordinator's monotonic time, in milliseconds since the coordinator started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub u64);

impl Moment {
    /// Returns the time `ms` milliseconds later.
    #[must_use]
    pub const fn after(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }
}

/// Identifies a request that is waiting for its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The current time on both the monotonic clock and the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// The monotonic time, used for timeouts.
    pub moment: Moment,
    /// The wall-clock time, used for retention and for timestamps shown to operators.
    pub wall: Timestamp,
}

/// A record in a coordinator partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The encoded key, including its version prefix.
    pub key: Bytes,
    /// The encoded value, including its version prefix. `None` is a tombstone.
    pub value: Option<Bytes>,
}

impl Record {
    /// Returns the combined size of the key and value, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// The output of one round of decisions: records to commit, and responses to send once those
/// records are committed.
#[derive(Debug)]
pub struct Effects<A> {
    /// The records to commit together.
    pub records: Vec<Record>,
    /// The responses, each with the ticket of its request.
    pub answers: Vec<(Ticket, A)>,
    /// Whether the records end a transaction, which allows them to use the reserved space on a full
    /// disk.
    pub may_use_reserve: bool,
    /// The IDs of the changed groups or transactions that are each stored as one large record. Each
    /// record is written once, at the end of the round ([`Shard::end_turn`]).
    changed: BTreeSet<Text>,
    /// The approximate total size of the records for `changed`.
    changed_bytes: usize,
    /// The approximate size of the largest record for `changed`.
    changed_bytes_max: usize,
}

impl<A> Default for Effects<A> {
    fn default() -> Self {
        let (records, answers) = (Vec::new(), Vec::new());
        Self {
            records,
            answers,
            may_use_reserve: false,
            changed: BTreeSet::new(),
            changed_bytes: 0,
            changed_bytes_max: 0,
        }
    }
}

impl<A> Effects<A> {
    /// Marks `name` as changed, so that its record is written at the end of the round. `bytes`
    /// estimates the size of that record.
    pub(super) fn mark_changed(&mut self, name: &Text, bytes: impl FnOnce() -> usize) {
        if !self.changed.contains(name) {
            self.changed.insert(name.clone());
            let bytes = bytes();
            self.changed_bytes += bytes;
            self.changed_bytes_max = self.changed_bytes_max.max(bytes);
        }
    }

    /// Returns the IDs that were marked as changed, and clears the set.
    pub(super) fn take_changed(&mut self) -> BTreeSet<Text> {
        (self.changed_bytes, self.changed_bytes_max) = (0, 0);
        std::mem::take(&mut self.changed)
    }

    /// Keeps only the last record for each key, and moves tombstones to the end. A group that moves
    /// to different keys during a protocol migration then stays persisted even if only some of the
    /// records are committed.
    pub(super) fn keep_last_records(&mut self) {
        let mut later = HashSet::with_capacity(self.records.len());
        self.records.reverse();
        self.records
            .retain(|record| later.insert(record.key.clone()));
        self.records.reverse();
        self.records.sort_by_key(|record| record.value.is_none());
    }

    /// Returns whether there is nothing to commit.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.records.is_empty() && self.changed.is_empty()
    }

    /// Returns the approximate size of the changed records, excluding the largest one. Further
    /// changes to that record cost nothing, because it is written only once per round.
    #[must_use]
    pub const fn changed_bytes(&self) -> usize {
        self.changed_bytes - self.changed_bytes_max
    }

    /// Queues a response to `ticket`, to be sent once all records added so far are committed.
    pub fn respond(&mut self, ticket: Ticket, answer: impl Into<A>) {
        self.answers.push((ticket, answer.into()));
    }
}
