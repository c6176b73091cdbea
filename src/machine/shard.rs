//! The seam between a kind of coordinator, such as that of consumer groups, and the runtime that all kinds share.
//!
//! A *shard* is what a coordinator has in memory for one partition. The partition's leader reads it from committed
//! records ([`Loading`]) and has it decide ([`Shard`]). The records and answers of a decision are its [`Effects`]: the
//! runtime commits the records, and sends the answers after that. If a commit fails, the shard is read again.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;

use super::last_values::LastValues;
use crate::ids::Timestamp;
use crate::protocol::value::Text;

/// What a coordinator has in memory for one partition.
pub trait Shard: Sized + Send + 'static {
    /// The answers to its clients.
    type Answer: Send + 'static;
    /// What it needs besides its records: limits, and what it may look up.
    type Setup: Clone + Send + Sync + 'static;
    /// What is read for it from committed records.
    type Loading: Loading;

    /// Makes a shard of what was read. Returns it, and what could not be read, in words for the operator: that stays
    /// stored.
    fn new(loaded: Self::Loading, setup: Self::Setup) -> (Self, Vec<String>);

    /// When [`Shard::expire`] has something to do.
    fn next_deadline(&self) -> Option<Moment>;

    /// Does what was due by `heard_until`. All requests that came until then are decided: a client whose
    /// heartbeat still waits for its turn does not expire.
    fn expire(&mut self, now: Now, heard_until: Moment, out: &mut Effects<Self::Answer>);

    /// Ends a turn: adds the records of what has changed in it.
    fn end_turn(&mut self, out: &mut Effects<Self::Answer>);
}

/// The records of a shard that are being read, in steps: there may be millions. They do not change meanwhile.
pub trait Loading: Send + 'static {
    /// Begins to read. All timeouts begin anew at `now`.
    fn new(now: Now) -> Self;

    /// Reads up to `records_max` records. Returns `false` if these were the last.
    fn go_on(&mut self, values: &LastValues, records_max: usize) -> bool;
}

/// The coordinator's monotonic time: milliseconds since it began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub u64);

impl Moment {
    /// Returns the point `ms` milliseconds later.
    #[must_use]
    pub const fn after(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }
}

/// The number of a request that waits for its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The present.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// The monotonic time, for timeouts.
    pub moment: Moment,
    /// The time of day, for retention and operators.
    pub wall: Timestamp,
}

/// A record of a coordinator's partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The key, with its version.
    pub key: Bytes,
    /// The value, with its version; `None` deletes the key.
    pub value: Option<Bytes>,
}

impl Record {
    /// The bytes of key and value.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// The effects of a turn's decisions: records to commit, and answers to send once they are committed.
#[derive(Debug)]
pub struct Effects<A> {
    /// The records to commit together.
    pub records: Vec<Record>,
    /// Which request gets which answer.
    pub answers: Vec<(Ticket, A)>,
    /// Whether the records end a transaction, and so may use the space that a full disk keeps in reserve.
    pub may_use_reserve: bool,
    /// The names of changed things that are one large record each. It is written once, at the end of the turn
    /// ([`Shard::end_turn`]).
    changed: BTreeSet<Text>,
    /// The approximate size of their records: of all, and of the largest.
    changed_bytes: usize,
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
    /// Notes that something has changed whose record is written at the end of the turn. `bytes` returns its size.
    pub(super) fn changes(&mut self, name: &Text, bytes: impl FnOnce() -> usize) {
        if !self.changed.contains(name) {
            self.changed.insert(name.clone());
            let bytes = bytes();
            self.changed_bytes += bytes;
            self.changed_bytes_max = self.changed_bytes_max.max(bytes);
        }
    }

    /// Takes the names of what has changed.
    pub(super) fn take_changed(&mut self) -> BTreeSet<Text> {
        (self.changed_bytes, self.changed_bytes_max) = (0, 0);
        std::mem::take(&mut self.changed)
    }

    /// Keeps the last record of each key. Values come before tombstones: a group that moves to other keys, because
    /// it changes its protocol, stays stored if only a part is committed.
    pub(super) fn keep_last_records(&mut self) {
        let mut later = HashSet::with_capacity(self.records.len());
        self.records.reverse();
        self.records.retain(|record| later.insert(record.key.clone()));
        self.records.reverse();
        self.records.sort_by_key(|record| record.value.is_none());
    }

    /// Whether there is nothing to commit.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.records.is_empty() && self.changed.is_empty()
    }

    /// The approximate size of the changed records without the largest, which may change further at no cost.
    #[must_use]
    pub const fn changed_bytes(&self) -> usize {
        self.changed_bytes - self.changed_bytes_max
    }

    /// Answers `ticket` once all records so far are committed.
    pub fn answer(&mut self, ticket: Ticket, answer: impl Into<A>) {
        self.answers.push((ticket, answer.into()));
    }
}
