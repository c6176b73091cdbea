//! The coordinators of one kind on this broker: the task of each partition that they lead, and how requests get to it.
//!
//! The task works in turns. It decides on the requests that wait, commits the records of that turn as one batch, and
//! answers when they are applied. The next requests gather meanwhile, so a turn costs one sync however many it has. If
//! the batch is not committed, all decisions of its turn are void. The shard is then read again from committed records,
//! and the clients are told to retry.

use std::collections::{BTreeMap, HashMap};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};

use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, timeout_at};

use super::request_queue::{Request, RequestQueue, RequestReceiver};
pub use super::turn::{Turn, Work};
use crate::clock::Clock;
use crate::ids::{PartitionId, Term};
use crate::log::disk::{Disk, Lane};
use crate::machine::last_values::LastValues;
use crate::machine::shard::{Effects, Loading, Moment, Now, Record, Shard, Ticket};
use crate::machine::transaction_state::Admission;
use crate::net::BoxFuture;
use crate::protocol::batch::BatchHeader;
use crate::protocol::compression::Compression;
use crate::protocol::error_code::ErrorCode;
use crate::protocol::record::{BatchBuilder, NewRecord};
use crate::raft::reserve::Purpose;
use crate::replica::{Replica, Waited};
use crate::sync::{Mutex, RwLock, end_broker_on_panic};

/// Records that are read in one step. No entry can be applied meanwhile.
const RECORDS_PER_STEP: usize = 2_000;
const REQUESTS_PER_TURN: usize = 1024;
/// The pause between a commit that failed and the next one.
const REST_AFTER_FAILURE: Duration = Duration::from_millis(200);
/// The longest pause of a coordinator that meets a bug whenever it reads its records.
const REST_MAX: Duration = Duration::from_secs(60);
/// The pause between two checks of a lease that is in doubt.
const LEASE_PAUSE: Duration = Duration::from_millis(20);
/// A turn takes no more requests when its records take so many bytes.
const TURN_BYTES_MAX: usize = 4 << 20;
/// The most bytes of a batch, unless one record alone is larger: a segment must hold it.
const BATCH_BYTES_MAX: usize = 16 << 20;

/// Why a coordinator gives no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoAnswer {
    /// This broker does not coordinate the partition.
    #[error("this broker does not coordinate that partition")]
    NotHere,
    /// The coordinator could not commit, or does not know whether it has.
    #[error("the coordinator could not commit")]
    NotCommitted,
}

impl From<NoAnswer> for ErrorCode {
    fn from(error: NoAnswer) -> Self {
        match error {
            NoAnswer::NotHere => Self::NOT_COORDINATOR,
            NoAnswer::NotCommitted => Self::COORDINATOR_NOT_AVAILABLE,
        }
    }
}

/// What a simulation puts between the coordinators and what they load and commit: failures, and bugs that its checks
/// must catch. The broker that ships has none.
pub trait Tamper<S: Shard>: Send + Sync + 'static {
    /// Returns the records from which a partition's shard is read, if not from those that are committed.
    fn loads(&self, _id: PartitionId, _committed: &LastValues) -> Option<LastValues> {
        None
    }

    /// Changes what a turn commits and answers. The returned answers are sent before anything is committed.
    fn decided(&self, _out: &mut Effects<S::Answer>) -> Vec<(Ticket, S::Answer)> {
        Vec::new()
    }

    /// Whether a turn is refused before it is proposed, as on a full disk.
    fn refuses(&self) -> bool {
        false
    }
}

/// Returns what a shard newly owes to other partitions, once all that it has decided is committed. Each future delivers
/// one debt beside the turns, and ends with the work that tells the shard. They are dropped when the shard is.
pub type Debts<S> = Box<dyn Fn(&mut S, Term) -> Vec<BoxFuture<'static, Work<S>>> + Send + Sync>;

/// The coordinators of one kind on this broker, by partition.
pub struct Coordinators<S: Shard> {
    queues: RwLock<BTreeMap<PartitionId, Arc<RequestQueue<S>>>>,
    /// Held by a partition's task. The next task reads its shard only when this one and its proposals have ended.
    turns: Mutex<HashMap<PartitionId, Arc<tokio::sync::Mutex<()>>>>,
    tamper: Option<Arc<dyn Tamper<S>>>,
}

impl<S: Shard> Coordinators<S> {
    /// Creates an empty set of coordinators. Only a simulation puts something between them and their logs.
    #[must_use]
    pub fn new(tamper: Option<Arc<dyn Tamper<S>>>) -> Self {
        Self { queues: RwLock::default(), turns: Mutex::default(), tamper }
    }

    /// Has a partition's coordinator do the work, and waits for the answer. With `alone`, all before it is committed.
    ///
    /// # Errors
    /// If there is none, or if it stops or cannot commit.
    pub async fn ask(&self, id: PartitionId, alone: bool, work: Work<S>) -> Result<S::Answer, NoAnswer> {
        let queue = self.queues.read().get(&id).cloned();
        let answer = queue.and_then(|queue| queue.ask(work, alone)).ok_or(NoAnswer::NotHere)?;
        answer.await.map_err(|_| NoAnswer::NotCommitted)
    }

    /// Has a partition's coordinator look at its shard. Returns what it saw, once that is committed.
    ///
    /// # Errors
    /// As for [`Coordinators::ask`].
    pub async fn inspect<T: Send + 'static>(
        &self,
        id: PartitionId,
        look: impl FnOnce(&mut Turn<'_, S>) -> T + Send + 'static,
    ) -> Result<T, NoAnswer>
    where
        S::Answer: From<ErrorCode>,
    {
        let (tell, seen) = oneshot::channel();
        let work: Work<S> = Box::new(move |turn, ticket| {
            // The receiver is gone if the caller is.
            let _ = tell.send(look(turn));
            turn.out.answer(ticket, ErrorCode::NONE);
        });
        self.ask(id, false, work).await?;
        seen.await.map_err(|_| NoAnswer::NotCommitted)
    }

    /// Has requests for a partition go to a new receiver from now on.
    pub(super) fn open(&self, id: PartitionId) -> RequestReceiver<S> {
        let queue = RequestQueue::new();
        let before = self.queues.write().insert(id, Arc::clone(&queue));
        before.into_iter().for_each(|before| before.close());
        RequestReceiver::new(queue)
    }

    /// Begins to coordinate a partition that this broker leads. Returns the coordinator's task.
    pub fn start(
        &self,
        replica: &Arc<Replica>,
        clock: Arc<dyn Clock>,
        disk: Arc<dyn Disk>,
        setup: S::Setup,
        debts: Option<Debts<S>>,
    ) -> impl Future<Output = ()> + use<S> {
        let receiver = self.open(replica.id());
        let task = Task {
            replica: Arc::downgrade(replica),
            clock,
            disk,
            setup,
            debts,
            tamper: self.tamper.clone(),
            began: Instant::now(),
            term: Term(0),
            next_ticket: 0,
        };
        let turn = Arc::clone(self.turns.lock().entry(replica.id()).or_default());
        async move {
            let _turn = turn.lock_owned().await;
            task.run(receiver).await;
        }
    }

    /// The partitions that are coordinated here, in order.
    #[must_use]
    pub fn ids(&self) -> Vec<PartitionId> {
        self.queues.read().keys().copied().collect()
    }

    /// Ends all coordinators. Clients that wait are told to look for another one.
    pub fn stop_all(&self) {
        let queues = std::mem::take(&mut *self.queues.write());
        queues.values().for_each(|queue| queue.close());
    }

    /// Ends a partition's coordinator.
    pub fn stop(&self, id: PartitionId) {
        let queue = self.queues.write().remove(&id);
        queue.into_iter().for_each(|queue| queue.close());
    }
}

/// Why a shard could not be read.
enum NotRead {
    /// The coordinator or the broker has stopped.
    Over,
    /// The thread that read it has panicked.
    Bug,
}

struct Task<S: Shard> {
    replica: Weak<Replica>,
    clock: Arc<dyn Clock>,
    disk: Arc<dyn Disk>,
    setup: S::Setup,
    debts: Option<Debts<S>>,
    tamper: Option<Arc<dyn Tamper<S>>>,
    began: Instant,
    /// The term in which the shard was read.
    term: Term,
    next_ticket: u64,
}

/// Clients that wait for the outcome of their requests.
type Waiting<A> = BTreeMap<Ticket, oneshot::Sender<A>>;

fn tell<A>(waiting: &mut Waiting<A>, answers: Vec<(Ticket, A)>) {
    for (ticket, answer) in answers {
        if let Some(tell) = waiting.remove(&ticket) {
            // The receiver is gone if the client's connection is.
            let _ = tell.send(answer);
        }
    }
}

impl<S: Shard> Task<S> {
    async fn run(mut self, receiver: RequestReceiver<S>) {
        let mut waiting = Waiting::new();
        loop {
            // Clients whose requests were not committed are told to retry.
            waiting.clear();
            if receiver.is_closed() {
                return;
            }
            let Some(replica) = self.replica.upgrade() else { return };
            let Some(term) = replica.term() else {
                // While the lease is in doubt, clients are told to retry. The queue gets closed if another broker
                // leads.
                drop(replica);
                receiver.send_away();
                tokio::time::sleep(LEASE_PAUSE).await;
                continue;
            };
            drop(replica);
            let Some(mut shard) = self.load(&receiver).await else { return };
            self.term = term;
            if !self.is_still_led(&receiver).await {
                continue;
            }
            let mut deliveries = JoinSet::new();
            loop {
                self.deliver(&mut shard, &receiver, &mut deliveries);
                if !self.wait(&receiver, shard.next_deadline()).await {
                    return;
                }
                // If the lease was lost, another broker may have decided something else since.
                let Some(replica) = self.replica.upgrade() else { return };
                if replica.term() != Some(term) {
                    // The lease may come back without notice. If another broker leads, the queue gets closed.
                    receiver.send_away();
                    break;
                }
                let mut out = Effects::default();
                let decide = || {
                    self.decide(&replica, &mut shard, &receiver, &mut waiting, &mut out);
                    if let Some(tamper) = &self.tamper {
                        tell(&mut waiting, tamper.decided(&mut out));
                    }
                };
                if catch_unwind(AssertUnwindSafe(decide)).is_err() {
                    // A bug that one request meets must not end one broker after the other. The turn is void: no client
                    // has heard of it.
                    tracing::error!(partition = %replica.id(), "a coordinator met a bug in a request (see the panic above): this turn is void, and it reads its records again");
                    tokio::time::sleep(REST_AFTER_FAILURE).await;
                    break;
                }
                let records = std::mem::take(&mut out.records);
                if records.is_empty() && replica.term() != Some(term) {
                    // Another broker may have committed something since the turn began. These answers would hide it.
                    break;
                }
                let purpose = if out.may_use_reserve { Purpose::Commands } else { Purpose::Records };
                if !records.is_empty() && !self.commit(&replica, records, purpose, &mut waiting, &receiver).await {
                    // What keeps it from committing, such as a full disk, does not pass at once.
                    tokio::time::sleep(REST_AFTER_FAILURE).await;
                    break;
                }
                tell(&mut waiting, out.answers);
                // Clients cannot be heard at a closed receiver, so their silence must not count.
                if receiver.is_closed() {
                    return;
                }
            }
        }
    }

    /// Begins to deliver what the shard newly owes.
    fn deliver(&self, shard: &mut S, receiver: &RequestReceiver<S>, deliveries: &mut JoinSet<()>) {
        let Some(debts) = &self.debts else { return };
        while deliveries.try_join_next().is_some() {}
        for delivery in debts(shard, self.term) {
            let queue = receiver.queue();
            deliveries
                .spawn(end_broker_on_panic("a coordinator's delivery", async move { queue.report(delivery.await) }));
        }
    }

    /// Returns whether the shard that was just read is still that of this term. Waits while the lease is in doubt: to
    /// read it again might take as long as the lease lasts.
    async fn is_still_led(&mut self, receiver: &RequestReceiver<S>) -> bool {
        while !receiver.is_closed() {
            let Some(replica) = self.replica.upgrade() else { break };
            if let Some(term) = replica.term() {
                return term == self.term;
            }
            drop(replica);
            receiver.send_away();
            tokio::time::sleep(LEASE_PAUSE).await;
            // All timeouts begin anew once clients can be heard again.
            self.began = Instant::now();
        }
        false
    }

    fn now(&self) -> Now {
        Now { moment: self.moment(Instant::now()), wall: self.clock.now() }
    }

    fn moment(&self, at: Instant) -> Moment {
        Moment(u64::try_from(at.duration_since(self.began).as_millis()).unwrap_or(u64::MAX))
    }

    /// Returns until when all requests are decided. Silence counts only up to then: a later heartbeat may still wait.
    fn heard_until(&self, receiver: &RequestReceiver<S>, now: Now) -> Moment {
        let before = |at| Moment(self.moment(at).0.saturating_sub(1));
        receiver.oldest().map_or(now.moment, |at| before(at).min(now.moment))
    }

    /// Reads the shard. A bug in that must not end one broker after the other. So it is tried again with growing
    /// pauses, and the partition has no coordinator meanwhile.
    async fn load(&mut self, receiver: &RequestReceiver<S>) -> Option<S> {
        let mut rest = REST_AFTER_FAILURE;
        loop {
            match self.read(receiver).await {
                Ok(shard) => return Some(shard),
                Err(NotRead::Over) => return None,
                Err(NotRead::Bug) => {}
            }
            let partition = self.replica.upgrade()?.id();
            tracing::error!(%partition, again_after = ?rest, "a coordinator met a bug while it read its records (see the panic above)");
            let until = Instant::now() + rest;
            while timeout_at(until, receiver.wait()).await.is_ok() {
                if receiver.is_closed() {
                    return None;
                }
                receiver.send_away();
            }
            rest = (2 * rest).min(REST_MAX);
        }
    }

    /// Reads the shard, in steps on the disk's threads. There may be millions of records, and neither the runtime nor
    /// the applier can wait for all of them. Timeouts begin when all are read.
    async fn read(&mut self, receiver: &RequestReceiver<S>) -> Result<S, NotRead> {
        let (id, instead) = {
            let replica = self.replica.upgrade().ok_or(NotRead::Over)?;
            let loads = |tamper: &Arc<dyn Tamper<S>>| {
                tamper.loads(replica.id(), replica.machine().lock().values()?).map(Arc::new)
            };
            (replica.id(), self.tamper.as_ref().and_then(loads))
        };
        let mut loading = S::Loading::new(Now { moment: Moment(0), wall: self.clock.now() });
        let mut is_done = false;
        while !is_done {
            if receiver.is_closed() {
                return Err(NotRead::Over);
            }
            let (replica, instead) = (self.replica.upgrade().ok_or(NotRead::Over)?, instead.clone());
            (loading, is_done) = self
                .on_disk(move || {
                    let machine = replica.machine().lock();
                    let values = instead.as_deref().or(machine.values()).expect("it was opened as a coordinator");
                    let goes_on = loading.go_on(values, RECORDS_PER_STEP);
                    drop(machine);
                    (loading, !goes_on)
                })
                .await?;
        }
        let setup = self.setup.clone();
        let (shard, unreadable) = self.on_disk(move || S::new(loading, setup)).await?;
        for what in unreadable {
            tracing::error!(partition = %id, what, "a coordinator cannot read something that is stored");
        }
        self.began = Instant::now();
        Ok(shard)
    }

    async fn on_disk<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, NotRead> {
        let (tell, done) = oneshot::channel();
        self.disk.offload(Lane::Read, Box::new(move || drop(tell.send(catch_unwind(AssertUnwindSafe(work))))));
        done.await.map_err(|_| NotRead::Over)?.map_err(|_| NotRead::Bug)
    }

    /// Waits for requests, or for the next deadline. Returns `false` if the coordinator was stopped.
    async fn wait(&self, receiver: &RequestReceiver<S>, deadline: Option<Moment>) -> bool {
        // Requests may never stop coming, and other tasks need their turn.
        tokio::task::coop::consume_budget().await;
        let at = deadline.map(|at| self.began + Duration::from_millis(at.0));
        let wait = async {
            match at {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = receiver.wait() => {}
            () = wait => {}
        }
        !receiver.is_closed()
    }

    /// Decides on the requests of a turn: on all, or on those before one that has to be `alone`.
    fn decide(
        &mut self,
        replica: &Replica,
        shard: &mut S,
        receiver: &RequestReceiver<S>,
        waiting: &mut Waiting<S::Answer>,
        out: &mut Effects<S::Answer>,
    ) {
        let machine = replica.machine().lock();
        let committed = machine.values().expect("a coordinator was loaded from them");
        self.take_turn(committed, shard, receiver, waiting, out);
    }

    fn take_turn(
        &mut self,
        committed: &LastValues,
        shard: &mut S,
        receiver: &RequestReceiver<S>,
        waiting: &mut Waiting<S::Answer>,
        out: &mut Effects<S::Answer>,
    ) {
        let now = self.now();
        let mut bytes = 0;
        let takes_more = |next: &Request<S>, out: &Effects<S::Answer>, bytes: usize| {
            if next.alone { out.is_read_only() } else { bytes + out.changed_bytes() < TURN_BYTES_MAX }
        };
        for _ in 0..REQUESTS_PER_TURN {
            let Some(request) = receiver.next_if(|next| takes_more(next, out, bytes)) else { break };
            let before = out.records.len();
            self.next_ticket += 1;
            let ticket = Ticket(self.next_ticket);
            waiting.insert(ticket, request.tell);
            (request.work)(&mut Turn { shard, committed, now, term: self.term, out }, ticket);
            bytes += out.records[before..].iter().map(Record::bytes).sum::<usize>();
        }
        shard.expire(now, self.heard_until(receiver, now), out);
        shard.end_turn(out);
    }

    /// Commits the records of a turn, as one batch unless they are too large. Those that delete a large group may be.
    async fn commit(
        &self,
        replica: &Arc<Replica>,
        records: Vec<Record>,
        purpose: Purpose,
        waiting: &mut Waiting<S::Answer>,
        receiver: &RequestReceiver<S>,
    ) -> bool {
        if self.tamper.as_ref().is_some_and(|tamper| tamper.refuses()) {
            return false;
        }
        let mut records = records.as_slice();
        while !records.is_empty() {
            let mut bytes = 0;
            let fitting = records.iter().take_while(|record| {
                bytes += record.bytes();
                bytes <= BATCH_BYTES_MAX
            });
            let (now, later) = records.split_at(fitting.count().max(1));
            if !self.commit_batch(replica, now, purpose, waiting, receiver).await {
                return false;
            }
            records = later;
        }
        true
    }

    async fn commit_batch(
        &self,
        replica: &Arc<Replica>,
        records: &[Record],
        purpose: Purpose,
        waiting: &mut Waiting<S::Answer>,
        receiver: &RequestReceiver<S>,
    ) -> bool {
        let timestamp = self.clock.now().0;
        let mut builder = BatchBuilder::new(Compression::None);
        for Record { key, value } in records {
            builder.push(&NewRecord { timestamp, key: Some(key), value: value.as_deref(), headers: &[] });
        }
        let batch = builder.build();
        let header = BatchHeader::parse(&batch).expect("it was just built");
        let mut appended = replica.append_for(batch, header, Admission::Unverified, purpose).await;
        let outcome = loop {
            match appended.outcome(None).await {
                Waited::Outcome(outcome) => break outcome,
                // Nothing else is decided before the outcome is known. A leader that is cut off may learn it late, so
                // its clients are told to look for another coordinator.
                Waited::CutOff | Waited::TimeUp => {
                    waiting.clear();
                    receiver.send_clients_away();
                }
            }
        };
        let committed = outcome.inspect_err(|error| {
            tracing::warn!(partition = %replica.id(), %error, "a coordinator could not commit; it reads its records again");
        });
        committed.is_ok()
    }
}

#[cfg(test)]
#[path = "runtime_tests.rs"]
mod tests;
