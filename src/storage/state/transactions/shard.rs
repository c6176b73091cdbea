//! The in-memory state of the transactional IDs in one coordinator partition, held by that
//! partition's leader. It tracks deadlines, pending markers, the requests that wait for those
//! markers, and capacity limits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{ProducerId, ProducerIdentity, Term, Timestamp};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::marker::Marker;
use ottla_protocol::value::Text;

use super::decide::RequestOutcome;
use super::record;
use super::request::{AddPartitions, Request, TxnResponse};
use super::transaction::{Partitions, State, Transaction};
use crate::last_values::LastValues;
use crate::shard::{Loading, Moment, Now, Record, Shard, Ticket};

type Effects = crate::shard::Effects<TxnResponse>;

/// How long a request waits for the previous transaction's markers to be delivered.
const WAIT_MS: u64 = 500;
/// The time that a producer gets to find the new coordinator after a failover, capped at its
/// transaction timeout. Even with repeated failovers, a transaction exceeds its timeout by at most
/// this long.
const GRACE_MS: u64 = 5_000;
/// How long an idle transactional ID is retained (Kafka's `transactional.id.expiration.ms`).
const KEPT_MS: u64 = 7 * 24 * 3_600_000;
/// The minimum idle time before a transactional ID may be evicted from a full shard. IDs that never
/// ran a transaction are evicted sooner.
const KEPT_WHEN_FULL_MS: [(Activity, i64); 2] =
    [(Activity::Never, 60_000), (Activity::Earlier, 3_600_000)];
/// The approximate size of a record, excluding its transactional ID and partitions.
const RECORD_BYTES: usize = 64;
/// The maximum number of deadlines handled in one round, since handling them blocks requests.
const DUE_AT_ONCE_MAX: usize = 1_000;

/// The capacity limits of one transaction coordinator partition.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum total size of the transactional ID records, excluding their partition lists.
    pub id_bytes: usize,
    /// The maximum total number of partitions across all incomplete transactions.
    pub partitions: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            id_bytes: 4 << 20,
            partitions: 500_000,
        }
    }
}

/// The configuration and dependencies of a transaction coordinator.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    /// The capacity limits.
    pub limits: Limits,
    /// The sequence number that this broker will assign to the next client connection.
    pub next_connection: Arc<AtomicU64>,
    /// Connections numbered below this value were open when this broker last led the partition.
    ///
    /// Only the first shard loaded in a term uses this value. A reloaded shard has lost track of
    /// the current term's connections, so it treats all existing connections as old.
    pub led_until_connection: Arc<AtomicU64>,
    /// The planted bug, if any.
    pub flaws: Flaws,
}

/// The markers that the coordinator still has to deliver for one transaction.
#[derive(Clone, Debug)]
pub struct PendingMarkers {
    /// The transactional ID.
    pub id: Text,
    /// The commit or abort marker.
    pub marker: Marker,
    /// The partitions that the marker must be written to.
    pub partitions: Partitions,
}

/// Whether a transactional ID has never had a transaction, had one earlier, or has one now.
/// Determines the eviction order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Activity {
    Never,
    Earlier,
    Now,
}

#[derive(Debug)]
struct Entry {
    transaction: Transaction,
    /// The time at which the ongoing transaction times out or, if there is none, at which the ID
    /// expires.
    deadline: Option<Moment>,
    /// The oldest connection on which a V1 EndTxn is accepted for the ongoing transaction.
    connection: u64,
}

impl Entry {
    fn eviction_key(&self, id: &Text) -> (Activity, Timestamp, Text) {
        let used = match self.transaction.state {
            State::Ongoing | State::Prepare { .. } => Activity::Now,
            State::Empty if self.transaction.number.0 == 0 => Activity::Never,
            State::Empty | State::Complete { .. } => Activity::Earlier,
        };
        (used, self.transaction.updated, id.clone())
    }
}

/// A request that is waiting for the previous transaction's markers to be delivered.
#[derive(Debug)]
struct WaitingRequest {
    request: Request,
    spare: Option<ProducerId>,
    until: Moment,
}

/// The transactional IDs of one coordinator partition.
#[derive(Debug, Default)]
pub struct TransactionShard {
    /// The state of each transactional ID. Modify it only through `remove_entry` and
    /// `insert_entry`, which keep `deadlines`, `by_use`, `id_bytes` and `partitions` consistent.
    entries: BTreeMap<Text, Box<Entry>>,
    deadlines: BTreeSet<(Moment, Text)>,
    by_use: BTreeSet<(Activity, Timestamp, Text)>,
    id_bytes: usize,
    partitions: usize,
    /// The transactional IDs whose marker delivery has not started yet.
    owed: Vec<Text>,
    waiting: BTreeMap<(Text, Ticket), WaitingRequest>,
    waiting_until: BTreeSet<(Moment, Text, Ticket)>,
    setup: Setup,
}

/// The progress of loading a coordinator's transactional IDs.
#[derive(Debug)]
pub struct TransactionLoader {
    now: Now,
    read: Vec<(Text, Transaction)>,
    unreadable: Vec<String>,
    last: Option<Vec<u8>>,
}

impl Loading for TransactionLoader {
    fn new(now: Now) -> Self {
        Self {
            now,
            read: Vec::new(),
            unreadable: Vec::new(),
            last: None,
        }
    }

    fn go_on(&mut self, values: &LastValues, records_max: usize) -> bool {
        let after = self.last.take();
        for (count, (key, value)) in (1..).zip(values.after(after.as_deref())) {
            match record::decode(key, value) {
                Ok(read) => self.read.push(read),
                Err(error) => self
                    .unreadable
                    .push(format!("the key {}: {error}", key.escape_ascii())),
            }
            if count == records_max {
                self.last = Some(key.to_vec());
                break;
            }
        }
        self.last.is_some()
    }
}

impl Shard for TransactionShard {
    type Answer = TxnResponse;
    type Setup = Setup;
    type Loading = TransactionLoader;

    fn new(loaded: TransactionLoader, setup: Setup) -> (Self, Vec<String>) {
        let led_until = setup.led_until_connection.swap(u64::MAX, Ordering::Relaxed);
        let (now, connection) = (
            loaded.now,
            setup.next_connection.load(Ordering::Relaxed).min(led_until),
        );
        let mut shard = Self {
            setup,
            ..Self::default()
        };

        for (id, mut transaction) in loaded.read {
            if shard.setup.flaws.has(Flaw::MarkersForgotten) {
                transaction.complete();
            }
            let since = transaction
                .began
                .filter(|_| transaction.state == State::Ongoing)
                .unwrap_or(transaction.updated);
            let passed = u64::try_from(now.wall.0.saturating_sub(since.0)).unwrap_or(0);
            let grace = |ms: u64| ms.min(GRACE_MS).saturating_sub(passed.saturating_sub(ms));
            let left = shard
                .enter_state(&id, &transaction)
                .map(|ms| ms.saturating_sub(passed).max(grace(ms)));
            shard.insert_entry(
                id,
                Box::new(Entry {
                    transaction,
                    deadline: left.map(|ms| now.moment.after(ms)),
                    connection,
                }),
            );
        }
        (shard, loaded.unreadable)
    }

    fn next_deadline(&self) -> Option<Moment> {
        let of_ids = self.deadlines.first().map(|(at, _)| *at);
        of_ids
            .into_iter()
            .chain(self.waiting_until.first().map(|(at, ..)| *at))
            .min()
    }

    fn expire(&mut self, now: Now, heard_until: Moment, out: &mut Effects) {
        while self
            .waiting_until
            .first()
            .is_some_and(|(at, ..)| *at <= heard_until)
            && let Some((_, id, ticket)) = self.waiting_until.pop_first()
        {
            self.waiting.remove(&(id, ticket));
            out.respond(
                ticket,
                TxnResponse::Code(ErrorCode::CONCURRENT_TRANSACTIONS),
            );
        }

        for _ in 0..DUE_AT_ONCE_MAX {
            let Some((_, id)) = self
                .deadlines
                .first()
                .filter(|(at, _)| *at <= heard_until)
                .cloned()
            else {
                break;
            };
            let (id, mut entry) = self
                .remove_entry(&id)
                .expect("every deadline belongs to an existing ID");
            if entry.transaction.state == State::Ongoing {
                entry.transaction.fence(Some(entry.transaction.producer));
                self.store(now, id, entry, State::Ongoing, out);
            } else {
                out.mark_changed(&id, || id.len());
            }
        }
    }

    /// Writes one record for each changed transactional ID, regardless of how often it changed in
    /// this round.
    fn end_turn(&mut self, out: &mut Effects) {
        // The reserved space is safe to use, because on a full disk requests that would add state
        // are rejected earlier (see `adds_state`).
        out.may_use_reserve = true;
        for id in out.take_changed() {
            out.records.push(Record {
                key: record::key(&id),
                value: self.get(&id).map(record::value),
            });
        }
    }
}

impl TransactionShard {
    /// Returns the state of a transactional ID.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&Transaction> {
        self.entries.get(id).map(|entry| &entry.transaction)
    }

    /// Counts the transactional IDs in a namespace other than the default one.
    #[must_use]
    pub fn count_in(&self, namespace: &str) -> usize {
        let from = self.entries.range(Text::from(namespace)..);
        from.take_while(|it| it.0.starts_with(namespace)).count()
    }

    /// Lets the IDs of a deleted tenant expire now. An ongoing transaction is aborted, and its ID expires as usual.
    pub fn expire_in(&mut self, namespace: &str, now: Now) {
        let from = self
            .entries
            .range(Text::from(namespace)..)
            .map(|it| it.0.clone());
        for id in Vec::from_iter(from.take_while(|it| it.starts_with(namespace))) {
            let (id, mut entry) = self.remove_entry(&id).expect("it was just listed");
            entry.deadline = entry.deadline.map(|at| at.min(now.moment));
            self.insert_entry(id, entry);
        }
    }

    /// Iterates over all transactional IDs and their states, ordered by ID.
    pub fn all(&self) -> impl ExactSizeIterator<Item = (&Text, &Transaction)> {
        self.entries
            .iter()
            .map(|(id, entry)| (id, &entry.transaction))
    }

    /// Iterates over the transactions that are ongoing or have undelivered markers.
    pub fn open(&self) -> impl Iterator<Item = &Transaction> {
        self.ids_by_activity(Activity::Now)
            .filter_map(|(_, id)| self.get(id))
    }

    /// Returns whether a request may write anything other than the end of an ongoing transaction.
    #[must_use]
    pub fn adds_state(&self, id: &str, request: &Request) -> bool {
        let ongoing = self
            .get(id)
            .filter(|transaction| transaction.state == State::Ongoing);
        match request {
            // If a transaction is ongoing, InitProducerId only aborts it.
            Request::Init { .. } => ongoing.is_none(),
            Request::Join(join) => {
                let has_all = |it: &Transaction| {
                    join.partitions
                        .iter()
                        .all(|(id, _)| it.partitions.contains(id))
                };
                join.adds && !ongoing.is_some_and(has_all)
            }
            // An abort without an ongoing transaction writes an epoch bump, and a producer can
            // repeat that indefinitely.
            Request::End {
                producer,
                commits: false,
                bumps_epoch: true,
                ..
            } => self.get(id).is_some_and(|it| {
                it.producer == *producer
                    && matches!(it.state, State::Empty | State::Complete { .. })
            }),
            Request::End { .. } => false,
        }
    }

    /// Handles a request, responding either immediately or after the pending markers are delivered.
    /// `spare` is an unused producer ID (see [`TxnResponse::NeedsProducerId`]).
    pub fn handle(
        &mut self,
        now: Now,
        id: &Text,
        mut request: Request,
        spare: Option<ProducerId>,
        ticket: Ticket,
        out: &mut Effects,
    ) {
        let Some((id, mut entry)) = self.remove_entry(id) else {
            let answer = match request {
                Request::Init { timeout_ms, .. } => self.create(now, id, timeout_ms, spare, out),
                _ => TxnResponse::Code(ErrorCode::INVALID_PRODUCER_ID_MAPPING),
            };
            return out.respond(ticket, answer);
        };

        let before = entry.transaction.state;
        self.inject_planted_bug(&entry.transaction, &mut request);
        match self.decide(now, &mut entry, &request, spare) {
            RequestOutcome::Changed(answer) => {
                self.store(now, id, entry, before, out);
                out.respond(ticket, answer);
            }
            RequestOutcome::Unchanged(answer) => {
                self.insert_entry(id, entry);
                out.respond(ticket, answer);
            }
            RequestOutcome::AfterMarkers => {
                let until = now.moment.after(WAIT_MS);
                self.waiting.insert(
                    (id.clone(), ticket),
                    WaitingRequest {
                        request,
                        spare,
                        until,
                    },
                );
                self.waiting_until.insert((until, id.clone(), ticket));
                self.insert_entry(id, entry);
            }
        }
    }

    fn decide(
        &self,
        now: Now,
        entry: &mut Entry,
        request: &Request,
        spare: Option<ProducerId>,
    ) -> RequestOutcome {
        let transaction = &mut entry.transaction;
        let was_ongoing = transaction.state == State::Ongoing;
        match *request {
            Request::Init {
                timeout_ms,
                expected,
            } => transaction.init(timeout_ms, expected, spare),
            Request::Join(ref join) => {
                let room = self
                    .setup
                    .limits
                    .partitions
                    .saturating_sub(self.partitions + transaction.partitions.count());
                if join.adds && join.producer == transaction.producer {
                    let known = if was_ongoing { entry.connection } else { 0 };
                    entry.connection = known.max(join.connection.unwrap_or(0));
                }
                transaction.join(join, room, now.wall)
            }
            Request::End {
                producer,
                commits,
                bumps_epoch: true,
                ..
            } => transaction.end_and_bump(producer, commits, spare),
            Request::End {
                producer,
                connection,
                ..
            } if was_ongoing
                && producer == transaction.producer
                && connection < entry.connection =>
            {
                RequestOutcome::Unchanged(TxnResponse::OldConnection)
            }
            Request::End {
                producer, commits, ..
            } => transaction.end(producer, commits),
        }
    }

    /// Injects the planted bug, if any, by making a stale request look current.
    fn inject_planted_bug(&self, transaction: &Transaction, request: &mut Request) {
        let has = |flaw| self.setup.flaws.has(flaw);
        let present = transaction.producer.epoch;
        match request {
            Request::Join(AddPartitions { producer, .. }) | Request::End { producer, .. }
                if has(Flaw::EpochNotFenced) =>
            {
                producer.epoch = present
            }
            Request::End {
                producer,
                bumps_epoch: true,
                ..
            } if has(Flaw::RetryEndsNext)
                && transaction.state == State::Ongoing
                && producer.epoch.0 == present.0 - 1 =>
            {
                producer.epoch = present
            }
            Request::End { connection, .. } if has(Flaw::LateEndTaken) => *connection = u64::MAX,
            _ => {}
        }
    }

    /// Returns the markers that have become pending since the last call. Call this only after all
    /// decisions are committed, because a marker must not expose an outcome that a failover could
    /// roll back.
    pub fn take_pending_markers(&mut self, term: Term) -> Vec<PendingMarkers> {
        let owed = std::mem::take(&mut self.owed);
        let pending_markers = |id: Text| {
            let transaction = self.get(&id)?;
            let State::Prepare { commits, marked } = transaction.state else {
                return None;
            };
            let marker = Marker {
                producer: marked,
                commits,
                number: Some(transaction.number),
                coordinator_epoch: term.epoch(),
            };
            Some(PendingMarkers {
                id,
                marker,
                partitions: transaction.partitions.clone(),
            })
        };
        owed.into_iter().filter_map(pending_markers).collect()
    }

    /// Completes a transaction after `marker` was written to all its partitions, and handles the
    /// requests that were waiting for that.
    pub fn delivered(&mut self, now: Now, id: &Text, marker: Marker, out: &mut Effects) {
        let prepared = State::Prepare {
            commits: marker.commits,
            marked: marker.producer,
        };
        if !self
            .get(id)
            .is_some_and(|it| it.state == prepared && Some(it.number) == marker.number)
        {
            return;
        }

        let (id, mut entry) = self.remove_entry(id).expect("looked up above");
        entry.transaction.complete();
        self.store(now, id.clone(), entry, prepared, out);

        let of_id = (id.clone(), Ticket(0))..=(id, Ticket(u64::MAX));
        let waiting: Vec<_> = self.waiting.extract_if(of_id, |_, _| true).collect();
        for (
            (id, ticket),
            WaitingRequest {
                request,
                spare,
                until,
            },
        ) in waiting
        {
            self.waiting_until.remove(&(until, id.clone(), ticket));
            self.handle(now, &id, request, spare, ticket, out);
        }
    }

    fn create(
        &mut self,
        now: Now,
        id: &Text,
        timeout_ms: i32,
        spare: Option<ProducerId>,
        out: &mut Effects,
    ) -> TxnResponse {
        while self.id_bytes + RECORD_BYTES + id.len() > self.setup.limits.id_bytes {
            let oldest = |(used, kept_ms)| {
                self.ids_by_activity(used)
                    .next()
                    .filter(|(since, _)| now.wall.0.saturating_sub(since.0) >= kept_ms)
            };
            let Some(idle) = KEPT_WHEN_FULL_MS
                .into_iter()
                .find_map(oldest)
                .map(|(_, id)| id.clone())
            else {
                return TxnResponse::Code(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
            };
            self.remove_entry(&idle);
            out.mark_changed(&idle, || idle.len());
        }

        let Some(spare) = spare else {
            return TxnResponse::NeedsProducerId;
        };
        let producer = ProducerIdentity::new(spare.0, 0);
        let transaction = Transaction {
            producer,
            timeout_ms,
            ..Transaction::default()
        };
        self.store(
            now,
            id.detached(),
            Box::new(Entry {
                transaction,
                deadline: None,
                connection: 0,
            }),
            State::Empty,
            out,
        );
        TxnResponse::Producer(producer)
    }

    /// Iterates over the transactional IDs in the category `used`, least recently updated first,
    /// each with its update time.
    fn ids_by_activity(&self, used: Activity) -> impl Iterator<Item = (Timestamp, &Text)> {
        let from = self
            .by_use
            .range((used, Timestamp(i64::MIN), Text::default())..);
        from.take_while(move |(other, ..)| *other == used)
            .map(|(_, since, id)| (*since, id))
    }

    /// Handles a transactional ID entering a new state, and queues its markers if the state
    /// requires them. Returns the state's timeout in milliseconds, if it has one.
    fn enter_state(&mut self, id: &Text, transaction: &Transaction) -> Option<u64> {
        match transaction.state {
            State::Empty | State::Complete { .. } => Some(KEPT_MS),
            State::Ongoing if self.setup.flaws.has(Flaw::NoTransactionTimeout) => None,
            State::Ongoing => Some(transaction.timeout_ms.unsigned_abs().into()),
            State::Prepare { .. } => {
                self.owed.push(id.clone());
                None
            }
        }
    }

    /// Reinserts a modified entry whose previous state was `before`, and marks it to be persisted.
    fn store(
        &mut self,
        now: Now,
        id: Text,
        mut entry: Box<Entry>,
        before: State,
        out: &mut Effects,
    ) {
        entry.transaction.updated = now.wall;
        if entry.transaction.state != before || before == State::Empty {
            entry.deadline = self
                .enter_state(&id, &entry.transaction)
                .map(|ms| now.moment.after(ms));
        }
        let topics = entry
            .transaction
            .partitions
            .topics()
            .map(|(_, name, partitions)| name.len() + 4 * partitions.len());
        out.mark_changed(&id, || RECORD_BYTES + id.len() + topics.sum::<usize>());
        self.insert_entry(id, entry);
    }

    fn remove_entry(&mut self, id: &str) -> Option<(Text, Box<Entry>)> {
        let (id, entry) = self.entries.remove_entry(id)?;
        if let Some(at) = entry.deadline {
            self.deadlines.remove(&(at, id.clone()));
        }
        self.by_use.remove(&entry.eviction_key(&id));
        self.id_bytes -= RECORD_BYTES + id.len();
        self.partitions -= entry.transaction.partitions.count();
        Some((id, entry))
    }

    fn insert_entry(&mut self, id: Text, entry: Box<Entry>) {
        self.deadlines
            .extend(entry.deadline.map(|at| (at, id.clone())));
        self.by_use.insert(entry.eviction_key(&id));
        self.id_bytes += RECORD_BYTES + id.len();
        self.partitions += entry.transaction.partitions.count();
        self.entries.insert(id, entry);
    }
}

#[cfg(test)]
mod tests;
