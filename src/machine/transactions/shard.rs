//! The transactional ids of one coordinator partition, as its leader has them in memory: their deadlines, the markers
//! that are owed, the requests that wait for those, and the limits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::decide::Decided;
use super::record;
use super::request::{Answer, Join, Request};
use super::transaction::{Partitions, State, Transaction};
use crate::flaws::{Flaw, Flaws};
use crate::ids::{ProducerId, ProducerIdentity, Term, Timestamp};
use crate::machine::last_values::LastValues;
use crate::machine::shard::{Loading, Moment, Now, Record, Shard, Ticket};
use crate::protocol::error_code::ErrorCode;
use crate::protocol::marker::Marker;
use crate::protocol::value::Text;

type Effects = crate::machine::shard::Effects<Answer>;

/// How long a request waits for the markers of the last transaction.
const WAIT_MS: u64 = 500;
/// After a failover, a producer has this long to find its coordinator, unless its whole timeout is shorter. However
/// many failovers follow, a transaction outlives its timeout by no more.
const GRACE_MS: u64 = 5_000;
/// How long an idle id is kept: Kafka's `transactional.id.expiration.ms`.
const KEPT_MS: u64 = 7 * 24 * 3_600_000;
/// How long an idle id is kept when new ones need its room: if it never had a transaction, and if it had.
const KEPT_WHEN_FULL_MS: [(Use, i64); 2] = [(Use::Never, 60_000), (Use::Earlier, 3_600_000)];
/// The approximate size of a record without its id and its partitions.
const RECORD_BYTES: usize = 64;
/// The most deadlines that one turn sees to: requests wait meanwhile.
const DUE_AT_ONCE_MAX: usize = 1_000;

/// How much one coordinator partition holds.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Bytes of its ids' records, without their partitions.
    pub id_bytes: usize,
    /// Partitions of all transactions that are not complete.
    pub partitions: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { id_bytes: 4 << 20, partitions: 500_000 }
    }
}

/// What a transaction coordinator needs besides its records.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    /// How much it holds.
    pub limits: Limits,
    /// The number that the next client's connection to this broker gets.
    pub next_connection: Arc<AtomicU64>,
    /// Connections with lower numbers were open while this broker last led the partition. Only the first shard of a term
    /// uses it: a shard that is loaded again has forgotten the connections of this term, so all earlier ones count.
    pub led_until_connection: Arc<AtomicU64>,
    /// The bug that is planted, if one is.
    pub flaws: Flaws,
}

/// The markers that a coordinator owes for one transaction.
#[derive(Clone, Debug)]
pub struct Debt {
    /// The transactional id.
    pub id: Text,
    /// The marker.
    pub marker: Marker,
    /// The partitions that need it.
    pub partitions: Partitions,
}

/// When an id has had a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Use {
    Never,
    Earlier,
    Now,
}

#[derive(Debug)]
struct Entry {
    transaction: Transaction,
    /// When its transaction is aborted; without one, when it is forgotten.
    deadline: Option<Moment>,
    /// The oldest connection over which a V1 EndTxn can be meant for the ongoing transaction.
    connection: u64,
}

impl Entry {
    fn place(&self, id: &Text) -> (Use, Timestamp, Text) {
        let used = match self.transaction.state {
            State::Ongoing | State::Prepare { .. } => Use::Now,
            State::Empty if self.transaction.number.0 == 0 => Use::Never,
            State::Empty | State::Complete { .. } => Use::Earlier,
        };
        (used, self.transaction.updated, id.clone())
    }
}

/// A request that waits for markers.
#[derive(Debug)]
struct Waiting {
    request: Request,
    spare: Option<ProducerId>,
    until: Moment,
}

/// The transactional ids of one coordinator partition.
#[derive(Debug, Default)]
pub struct TransactionShard {
    /// Changed only by `take` and `put`, which keep the next four in step.
    entries: BTreeMap<Text, Box<Entry>>,
    deadlines: BTreeSet<(Moment, Text)>,
    by_use: BTreeSet<(Use, Timestamp, Text)>,
    id_bytes: usize,
    partitions: usize,
    /// Ids whose markers are not being delivered yet.
    owed: Vec<Text>,
    waiting: BTreeMap<(Text, Ticket), Waiting>,
    waiting_until: BTreeSet<(Moment, Text, Ticket)>,
    setup: Setup,
}

/// Transactional ids that are being loaded.
#[derive(Debug)]
pub struct TransactionLoading {
    now: Now,
    read: Vec<(Text, Transaction)>,
    unreadable: Vec<String>,
    last: Option<Vec<u8>>,
}

impl Loading for TransactionLoading {
    fn new(now: Now) -> Self {
        Self { now, read: Vec::new(), unreadable: Vec::new(), last: None }
    }

    fn go_on(&mut self, values: &LastValues, records_max: usize) -> bool {
        let after = self.last.take();
        for (count, (key, value)) in (1..).zip(values.after(after.as_deref())) {
            match record::decode(key, value) {
                Ok(read) => self.read.push(read),
                Err(error) => self.unreadable.push(format!("the key {}: {error}", key.escape_ascii())),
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
    type Answer = Answer;
    type Setup = Setup;
    type Loading = TransactionLoading;

    fn new(loaded: TransactionLoading, setup: Setup) -> (Self, Vec<String>) {
        let led_until = setup.led_until_connection.swap(u64::MAX, Ordering::Relaxed);
        let (now, connection) = (loaded.now, setup.next_connection.load(Ordering::Relaxed).min(led_until));
        let mut shard = Self { setup, ..Self::default() };
        for (id, mut transaction) in loaded.read {
            if shard.setup.flaws.has(Flaw::MarkersForgotten) {
                transaction.complete();
            }
            let since =
                transaction.began.filter(|_| transaction.state == State::Ongoing).unwrap_or(transaction.updated);
            let passed = u64::try_from(now.wall.0.saturating_sub(since.0)).unwrap_or(0);
            let grace = |ms: u64| ms.min(GRACE_MS).saturating_sub(passed.saturating_sub(ms));
            let left = shard.enter_state(&id, &transaction).map(|ms| ms.saturating_sub(passed).max(grace(ms)));
            shard.put(id, Box::new(Entry { transaction, deadline: left.map(|ms| now.moment.after(ms)), connection }));
        }
        (shard, loaded.unreadable)
    }

    fn next_deadline(&self) -> Option<Moment> {
        let of_ids = self.deadlines.first().map(|(at, _)| *at);
        of_ids.into_iter().chain(self.waiting_until.first().map(|(at, ..)| *at)).min()
    }

    fn expire(&mut self, now: Now, heard_until: Moment, out: &mut Effects) {
        while self.waiting_until.first().is_some_and(|(at, ..)| *at <= heard_until)
            && let Some((_, id, ticket)) = self.waiting_until.pop_first()
        {
            self.waiting.remove(&(id, ticket));
            out.answer(ticket, Answer::Code(ErrorCode::CONCURRENT_TRANSACTIONS));
        }
        for _ in 0..DUE_AT_ONCE_MAX {
            let Some((_, id)) = self.deadlines.first().filter(|(at, _)| *at <= heard_until).cloned() else { break };
            let (id, mut entry) = self.take(&id).expect("an id that is forgotten takes its deadline along");
            if entry.transaction.state == State::Ongoing {
                entry.transaction.fence(Some(entry.transaction.producer));
                self.store(now, id, entry, State::Ongoing, out);
            } else {
                out.changes(&id, || id.len());
            }
        }
    }

    /// Writes each changed id once, however many requests have changed it.
    fn end_turn(&mut self, out: &mut Effects) {
        // On a full disk, requests that would add state are refused before they get here: see `adds_state`.
        out.may_use_reserve = true;
        for id in out.take_changed() {
            out.records.push(Record { key: record::key(&id), value: self.get(&id).map(record::value) });
        }
    }
}

impl TransactionShard {
    /// What is known of a transactional id.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&Transaction> {
        self.entries.get(id).map(|entry| &entry.transaction)
    }

    /// All transactional ids, in order.
    pub fn all(&self) -> impl ExactSizeIterator<Item = (&Text, &Transaction)> {
        self.entries.iter().map(|(id, entry)| (id, &entry.transaction))
    }

    /// The transactions that are ongoing, or owed markers.
    pub fn open(&self) -> impl Iterator<Item = &Transaction> {
        self.used(Use::Now).filter_map(|(_, id)| self.get(id))
    }

    /// Whether a request may store more than the end of a transaction.
    #[must_use]
    pub fn adds_state(&self, id: &str, request: &Request) -> bool {
        let ongoing = self.get(id).filter(|transaction| transaction.state == State::Ongoing);
        match request {
            // A new producer aborts the ongoing transaction first.
            Request::Init { .. } => ongoing.is_none(),
            Request::Join(join) => {
                let has_all = |it: &Transaction| join.partitions.iter().all(|(id, _)| it.partitions.contains(id));
                join.adds && !ongoing.is_some_and(has_all)
            }
            // Aborting nothing bumps the epoch, as often as a producer likes.
            Request::End { producer, commits: false, bumps_epoch: true, .. } => self.get(id).is_some_and(|it| {
                it.producer == *producer && matches!(it.state, State::Empty | State::Complete { .. })
            }),
            Request::End { .. } => false,
        }
    }

    /// Decides a request, and answers it now or when markers are delivered. `spare`: see [`Answer::NeedsProducerId`].
    pub fn handle(
        &mut self,
        now: Now,
        id: &Text,
        mut request: Request,
        spare: Option<ProducerId>,
        ticket: Ticket,
        out: &mut Effects,
    ) {
        let Some((id, mut entry)) = self.take(id) else {
            let answer = match request {
                Request::Init { timeout_ms, .. } => self.create(now, id, timeout_ms, spare, out),
                _ => Answer::Code(ErrorCode::INVALID_PRODUCER_ID_MAPPING),
            };
            return out.answer(ticket, answer);
        };
        let before = entry.transaction.state;
        self.plant(&entry.transaction, &mut request);
        match self.decide(now, &mut entry, &request, spare) {
            Decided::Changed(answer) => {
                self.store(now, id, entry, before, out);
                out.answer(ticket, answer);
            }
            Decided::Unchanged(answer) => {
                self.put(id, entry);
                out.answer(ticket, answer);
            }
            Decided::AfterMarkers => {
                let until = now.moment.after(WAIT_MS);
                self.waiting.insert((id.clone(), ticket), Waiting { request, spare, until });
                self.waiting_until.insert((until, id.clone(), ticket));
                self.put(id, entry);
            }
        }
    }

    fn decide(&self, now: Now, entry: &mut Entry, request: &Request, spare: Option<ProducerId>) -> Decided {
        let transaction = &mut entry.transaction;
        let was_ongoing = transaction.state == State::Ongoing;
        match *request {
            Request::Init { timeout_ms, expected } => transaction.init(timeout_ms, expected, spare),
            Request::Join(ref join) => {
                let room =
                    self.setup.limits.partitions.saturating_sub(self.partitions + transaction.partitions.count());
                if join.adds && join.producer == transaction.producer {
                    let known = if was_ongoing { entry.connection } else { 0 };
                    entry.connection = known.max(join.connection.unwrap_or(0));
                }
                transaction.join(join, room, now.wall)
            }
            Request::End { producer, commits, bumps_epoch: true, .. } => {
                transaction.end_and_bump(producer, commits, spare)
            }
            Request::End { producer, connection, .. }
                if was_ongoing && producer == transaction.producer && connection < entry.connection =>
            {
                Decided::Unchanged(Answer::OldConnection)
            }
            Request::End { producer, commits, .. } => transaction.end(producer, commits),
        }
    }

    /// Has a planted bug take a request for a newer one than it is.
    fn plant(&self, transaction: &Transaction, request: &mut Request) {
        let has = |flaw| self.setup.flaws.has(flaw);
        let present = transaction.producer.epoch;
        match request {
            Request::Join(Join { producer, .. }) | Request::End { producer, .. } if has(Flaw::EpochNotFenced) => {
                producer.epoch = present
            }
            Request::End { producer, bumps_epoch: true, .. }
                if has(Flaw::RetryEndsNext)
                    && transaction.state == State::Ongoing
                    && producer.epoch.0 == present.0 - 1 =>
            {
                producer.epoch = present
            }
            Request::End { connection, .. } if has(Flaw::LateEndTaken) => *connection = u64::MAX,
            _ => {}
        }
    }

    /// Takes the debts that are new. To be called when all that was decided is committed: a marker must not show an
    /// outcome that a failover could take back.
    pub fn take_debts(&mut self, term: Term) -> Vec<Debt> {
        let owed = std::mem::take(&mut self.owed);
        let debt = |id: Text| {
            let transaction = self.get(&id)?;
            let State::Prepare { commits, marked } = transaction.state else { return None };
            let marker =
                Marker { producer: marked, commits, number: Some(transaction.number), coordinator_epoch: term.epoch() };
            Some(Debt { id, marker, partitions: transaction.partitions.clone() })
        };
        owed.into_iter().filter_map(debt).collect()
    }

    /// Notes that all partitions have a marker, and decides the requests that waited for it.
    pub fn delivered(&mut self, now: Now, id: &Text, marker: Marker, out: &mut Effects) {
        let prepared = State::Prepare { commits: marker.commits, marked: marker.producer };
        if !self.get(id).is_some_and(|it| it.state == prepared && Some(it.number) == marker.number) {
            return;
        }
        let (id, mut entry) = self.take(id).expect("looked up above");
        entry.transaction.complete();
        self.store(now, id.clone(), entry, prepared, out);
        let of_id = (id.clone(), Ticket(0))..=(id, Ticket(u64::MAX));
        let waiting: Vec<_> = self.waiting.extract_if(of_id, |_, _| true).collect();
        for ((id, ticket), Waiting { request, spare, until }) in waiting {
            self.waiting_until.remove(&(until, id.clone(), ticket));
            self.handle(now, &id, request, spare, ticket, out);
        }
    }

    fn create(&mut self, now: Now, id: &Text, timeout_ms: i32, spare: Option<ProducerId>, out: &mut Effects) -> Answer {
        while self.id_bytes + RECORD_BYTES + id.len() > self.setup.limits.id_bytes {
            let oldest = |(used, kept_ms)| {
                self.used(used).next().filter(|(since, _)| now.wall.0.saturating_sub(since.0) >= kept_ms)
            };
            let Some(idle) = KEPT_WHEN_FULL_MS.into_iter().find_map(oldest).map(|(_, id)| id.clone()) else {
                return Answer::Code(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
            };
            self.take(&idle);
            out.changes(&idle, || idle.len());
        }
        let Some(spare) = spare else { return Answer::NeedsProducerId };
        let producer = ProducerIdentity::new(spare.0, 0);
        let transaction = Transaction { producer, timeout_ms, ..Transaction::default() };
        self.store(
            now,
            id.detached(),
            Box::new(Entry { transaction, deadline: None, connection: 0 }),
            State::Empty,
            out,
        );
        Answer::Producer(producer)
    }

    /// The ids of one kind, each with the time of its last change, oldest first.
    fn used(&self, used: Use) -> impl Iterator<Item = (Timestamp, &Text)> {
        let from = self.by_use.range((used, Timestamp(i64::MIN), Text::default())..);
        from.take_while(move |(other, ..)| *other == used).map(|(_, since, id)| (*since, id))
    }

    /// Notes the debt of an id that has come into its state. Returns for how many milliseconds it may stay in it.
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

    /// Puts back an id that has changed since it was in the state `before`, and has it written.
    fn store(&mut self, now: Now, id: Text, mut entry: Box<Entry>, before: State, out: &mut Effects) {
        entry.transaction.updated = now.wall;
        if entry.transaction.state != before || before == State::Empty {
            entry.deadline = self.enter_state(&id, &entry.transaction).map(|ms| now.moment.after(ms));
        }
        let topics =
            entry.transaction.partitions.topics().map(|(_, name, partitions)| name.len() + 4 * partitions.len());
        out.changes(&id, || RECORD_BYTES + id.len() + topics.sum::<usize>());
        self.put(id, entry);
    }

    fn take(&mut self, id: &str) -> Option<(Text, Box<Entry>)> {
        let (id, entry) = self.entries.remove_entry(id)?;
        if let Some(at) = entry.deadline {
            self.deadlines.remove(&(at, id.clone()));
        }
        self.by_use.remove(&entry.place(&id));
        self.id_bytes -= RECORD_BYTES + id.len();
        self.partitions -= entry.transaction.partitions.count();
        Some((id, entry))
    }

    fn put(&mut self, id: Text, entry: Box<Entry>) {
        self.deadlines.extend(entry.deadline.map(|at| (at, id.clone())));
        self.by_use.insert(entry.place(&id));
        self.id_bytes += RECORD_BYTES + id.len();
        self.partitions += entry.transaction.partitions.count();
        self.entries.insert(id, entry);
    }
}

#[cfg(test)]
#[path = "shard_tests.rs"]
mod tests;
