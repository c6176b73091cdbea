//! Records the producers' requests and responses, and checks the readers' results against them.

use std::collections::{BTreeMap, BTreeSet};

/// A record value: the transaction number and the record's index in that transaction. Transactions
/// are numbered across the run, and each commits its number as the group's offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Value {
    pub transaction: usize,
    pub nth: usize,
}

/// The log entry at an offset, as a `read_committed` consumer interprets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    Record {
        producer: i64,
        value: Value,
        is_visible: bool,
    },
    Marker {
        producer: i64,
    },
}

/// The outcome of a transaction, as far as its producer knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum End {
    /// The producer has not requested a commit or an abort.
    #[default]
    Open,
    /// The producer requested an abort, or its only commit request was rejected.
    Aborted,
    /// The producer requested a commit after its successor had obtained an epoch.
    Fenced,
    /// The producer requested a commit, and the outcome is unknown.
    Maybe,
    Committed,
}

#[derive(Default)]
pub struct Transaction {
    /// A description of the producer, for violation reports.
    pub owner: String,
    /// The partition of each record, and its offset if it was acknowledged.
    pub records: Vec<(i32, Option<i64>)>,
    /// The partition for which the transaction sent a group offset. Each transactional id uses a
    /// different partition.
    pub consumed: Option<i32>,
    pub end: End,
    /// Whether a reader has seen one of the transaction's records, or its group offset.
    pub is_seen: bool,
}

/// Counts of the situations that a run exercised.
#[derive(Clone, Copy, Debug, Default)]
pub struct Coverage {
    pub committed: usize,
    /// Requests for a commit that were sent more than once.
    pub retried: usize,
    /// Requests for a commit from producers that had a successor.
    pub zombies: usize,
    /// Delayed requests on abandoned connections that received a response.
    pub late: usize,
    /// Offsets that were withheld from a reader, because a transaction was open.
    pub unstable: usize,
}

#[derive(Default)]
pub struct History {
    pub transactions: Vec<Transaction>,
    /// How many producers of each transactional id have been given an epoch.
    pub instances: BTreeMap<String, usize>,
    /// Transactional ids with an InitProducerId that got no reply. It may still fence a later
    /// producer.
    pub unanswered_inits: BTreeSet<String>,
    /// The entry first read at each partition and offset.
    entries: BTreeMap<(i32, i64), Entry>,
    /// The highest group offset returned to a reader, by partition.
    offsets: BTreeMap<i32, Option<usize>>,
    pub coverage: Coverage,
    pub violations: Vec<String>,
    /// Why a client last had to wait, for the report of a run that does not end.
    pub waits_for: String,
}

impl History {
    /// Records a violation that concerns one transaction.
    pub fn violated(&mut self, id: &str, number: usize, what: &str) {
        let (now, transaction) = (
            turmoil::sim_elapsed().unwrap_or_default(),
            self.transactions.get(number),
        );
        let known =
            transaction.map(|it| format!("; of {}, {:?}, sent {:?}", it.owner, it.end, it.records));
        self.violations.push(format!(
            "{id}: transaction {number}, at {now:?}: {what}{}",
            known.unwrap_or_default()
        ));
    }

    /// Returns how many transactions with an acknowledged record in this partition were aborted.
    pub fn aborts(&self, partition: i32) -> usize {
        let wrote = |it: &&Transaction| {
            it.records
                .iter()
                .any(|(to, offset)| *to == partition && offset.is_some())
        };
        self.transactions
            .iter()
            .filter(|it| it.end == End::Aborted)
            .filter(wrote)
            .count()
    }

    /// Checks an entry that a reader has just fetched.
    pub fn polled(&mut self, partition: i32, offset: i64, entry: Entry) {
        let place = format!("offset {offset} of partition {partition}");
        if let Entry::Record {
            value, is_visible, ..
        } = entry
        {
            let sent = self.transactions.get_mut(value.transaction);
            let Some(sent) = sent.filter(|it| {
                it.records
                    .get(value.nth)
                    .is_some_and(|(to, _)| *to == partition)
            }) else {
                return self.violated("phantom", value.transaction, &place);
            };
            sent.is_seen |= is_visible;
            let id = match sent.end {
                End::Open => Some("precommitted-read"),
                End::Aborted => Some("aborted-read"),
                End::Fenced => Some("zombie-producer-not-fenced"),
                End::Maybe | End::Committed => None,
            };
            if let Some(id) = id.filter(|_| is_visible) {
                self.violated(id, value.transaction, &format!("{place} is visible"));
            }
        }
        let first = *self.entries.entry((partition, offset)).or_insert(entry);
        if first != entry {
            self.violations.push(format!(
                "successor-disagreement: {place} was {first:?}, and is {entry:?}"
            ));
        }
    }

    /// Returns the lowest group offset that is valid in the response to a request sent now.
    pub fn offset_floor(&self, partition: i32, require_stable: bool) -> Option<usize> {
        if !require_stable {
            return self.offsets.get(&partition).copied().flatten();
        }
        self.transactions.iter().rposition(|it| {
            it.consumed == Some(partition) && (it.is_seen || it.end == End::Committed)
        })
    }

    /// Checks a fetched group offset. `floor` is the lowest valid offset when the request was sent.
    pub fn fetched_offset(
        &mut self,
        partition: i32,
        require_stable: bool,
        floor: Option<usize>,
        offset: Option<usize>,
    ) {
        if let Some(known) = floor.filter(|_| offset < floor) {
            let id = if require_stable {
                "tx-offset-atomicity"
            } else {
                "group-offset-regress"
            };
            self.violated(
                id,
                known,
                &format!("it is committed, and the group's offset is {offset:?}"),
            );
        }
        let highest = self.offsets.entry(partition).or_default();
        *highest = offset.max(*highest);
        let Some(number) = offset else { return };
        match self
            .transactions
            .get_mut(number)
            .filter(|it| it.consumed == Some(partition))
        {
            Some(it) if matches!(it.end, End::Maybe | End::Committed) => it.is_seen = true,
            _ => self.violated(
                "tx-offset-atomicity",
                number,
                "its offset counts without a commit",
            ),
        }
    }

    /// Checks the whole logs, by partition and offset, when no transaction is open any more.
    pub fn check_logs(&mut self, logs: &BTreeMap<(i32, i64), Entry>) {
        let mut found: BTreeMap<Value, (i64, bool)> = BTreeMap::new();
        for ((_, offset), entry) in logs {
            if let Entry::Record {
                value, is_visible, ..
            } = *entry
                && let Some((first, _)) = found.insert(value, (*offset, is_visible))
            {
                self.violated(
                    "duplicate",
                    value.transaction,
                    &format!("a record is at {first} and at {offset}"),
                );
            }
        }
        for number in 0..self.transactions.len() {
            let it = &self.transactions[number];
            let stored: Vec<_> = (0..it.records.len())
                .map(|nth| {
                    found.get(&Value {
                        transaction: number,
                        nth,
                    })
                })
                .collect();
            let visible = stored
                .iter()
                .flatten()
                .filter(|(_, is_visible)| *is_visible)
                .count();
            let mut offsets = it
                .records
                .iter()
                .zip(&stored)
                .map(|((_, acked), stored)| (*acked, stored.map(|at| at.0)));
            let id = match visible {
                _ if offsets.any(|(acked, stored)| acked.is_some() && acked != stored) => {
                    "lost-write"
                }
                _ if visible == stored.len() => continue,
                1.. => "torn-txn",
                0 if it.end == End::Committed => "lost-txn",
                0 if it.is_seen => "tx-offset-atomicity",
                0 => continue,
            };
            self.violated(
                id,
                number,
                &format!("{visible} of its records are visible: {stored:?}"),
            );
        }
        self.check_markers(logs);
    }

    /// Checks that a producer's markers appear between its transactions and nowhere else.
    fn check_markers(&mut self, logs: &BTreeMap<(i32, i64), Entry>) {
        let (mut open, mut ended) = (BTreeMap::new(), BTreeSet::new());
        for (&(partition, offset), entry) in logs {
            match *entry {
                Entry::Marker { producer } => ended.extend(
                    open.remove(&(partition, producer))
                        .map(|it| (partition, it)),
                ),
                Entry::Record {
                    producer,
                    value: Value { transaction, .. },
                    ..
                } => {
                    let place = match open.insert((partition, producer), transaction) {
                        Some(other) if other != transaction => {
                            format!("within transaction {other}")
                        }
                        _ if ended.contains(&(partition, transaction)) => {
                            "behind its marker".to_owned()
                        }
                        _ => continue,
                    };
                    let what = format!("offset {offset} of partition {partition} is {place}");
                    self.violated("cross-txn-contamination", transaction, &what);
                }
            }
        }
    }
}
