//! Runs one coordinator task for each coordinator partition that this broker leads, and routes
//! requests to these tasks.
//!
//! A task works in rounds (see [`CoordinatorRound`]). In each round it processes the pending
//! requests, commits the resulting records as one batch, and responds once they are applied. New
//! requests accumulate in the meantime, so a round costs one sync regardless of how many requests
//! it has. If the batch fails to commit, the whole round is discarded: the shard is reloaded from
//! the committed records, and the clients get a retriable error.

use std::collections::{BTreeMap, HashMap};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};

use ottla_base::clock::Clock;
use ottla_base::ids::{PartitionId, Term};
use ottla_base::sync::{Mutex, RwLock, end_broker_on_panic};
use ottla_log::disk::{Disk, Lane};
use ottla_net::BoxFuture;
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES};
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record::{BatchBuilder, NewRecord};
use ottla_raft::reserve::Purpose;
use ottla_replica::{AppendWaitResult, Replica};
use ottla_state::last_values::LastValues;
use ottla_state::shard::{Effects, Loading, Moment, Now, Record, Shard, Ticket};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, Sleep, sleep_until, timeout_at};

use crate::metadata_check::MetadataCheck;
use crate::request_queue::{Request, RequestQueue, RequestReceiver};
pub use crate::round::{CoordinatorRound, Work};

/// The number of records loaded per step. No entry can be applied while a step is running.
const RECORDS_PER_STEP: usize = 2_000;
const REQUESTS_PER_ROUND: usize = 1024;
/// The backoff after a failed commit.
const FAILURE_BACKOFF: Duration = Duration::from_millis(200);
/// The maximum backoff of a coordinator that panics every time it loads its records.
const FAILURE_BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The polling interval while waiting for an uncertain lease.
const LEASE_PAUSE: Duration = Duration::from_millis(20);
/// A round accepts no more requests once its records reach this size.
const ROUND_BYTES_MAX: usize = 4 << 20;
/// The maximum size of a batch, so that it fits in a segment. A single record may exceed this
/// limit.
const BATCH_BYTES_MAX: usize = 16 << 20;
/// An upper bound for the bytes that a record needs in a batch besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 24;

/// The reason why a coordinator did not respond to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CoordinatorError {
    /// This broker is not the coordinator for the partition.
    #[error("this broker is not the coordinator for the partition")]
    NotHere,
    /// The coordinator failed to commit, or the outcome of the commit is unknown.
    #[error("the coordinator could not commit")]
    NotCommitted,
}

impl From<CoordinatorError> for ErrorCode {
    fn from(error: CoordinatorError) -> Self {
        match error {
            CoordinatorError::NotHere => Self::NOT_COORDINATOR,
            CoordinatorError::NotCommitted => Self::COORDINATOR_NOT_AVAILABLE,
        }
    }
}

/// A hook that lets the simulation inject failures and planted bugs into a coordinator's loads and
/// commits. Not used in production.
pub trait CoordinatorFaultHook<S: Shard>: Send + Sync + 'static {
    /// Returns the records to load a partition's shard from, or `None` to use the committed
    /// records.
    fn loads(&self, _id: PartitionId, _committed: &LastValues) -> Option<LastValues> {
        None
    }

    /// Modifies a round's records and responses. The returned responses are sent before anything is
    /// committed.
    fn decided(&self, _out: &mut Effects<S::Answer>) -> Vec<(Ticket, S::Answer)> {
        Vec::new()
    }

    /// Returns whether to fail a round before it is proposed, as a full disk would.
    fn refuses(&self) -> bool {
        false
    }
}

/// Returns one future for each new delivery that a shard must make to other partitions. Called only
/// when all of the shard's changes are committed. The futures run concurrently with the
/// coordinator's rounds, and each resolves to the work that reports its completion to the shard.
/// They are dropped along with the shard.
pub type DeliverySource<S> =
    Box<dyn Fn(&mut S, Term) -> Vec<BoxFuture<'static, Work<S>>> + Send + Sync>;

/// The coordinators of one kind on this broker, by partition.
pub struct Coordinators<S: Shard> {
    queues: RwLock<BTreeMap<PartitionId, Arc<RequestQueue<S>>>>,
    /// A lock per partition, held by its coordinator task. A new task only loads the shard after
    /// the previous task and its proposals have finished.
    turns: Mutex<HashMap<PartitionId, Arc<tokio::sync::Mutex<()>>>>,
    pub(super) latest_check: Mutex<Option<Arc<MetadataCheck>>>,
    tamper: Option<Arc<dyn CoordinatorFaultHook<S>>>,
}

impl<S: Shard> Coordinators<S> {
    /// Creates an empty set of coordinators. `tamper` is only set in simulations.
    #[must_use]
    pub fn new(tamper: Option<Arc<dyn CoordinatorFaultHook<S>>>) -> Self {
        Self {
            queues: RwLock::default(),
            turns: Mutex::default(),
            latest_check: Mutex::default(),
            tamper,
        }
    }

    /// Runs `work` on a partition's coordinator and waits for the response. If `alone` is set, all
    /// earlier changes are committed before `work` runs.
    ///
    /// # Errors
    /// Fails if the coordinator is not on this broker, stops, or cannot commit.
    pub async fn call(
        &self,
        id: PartitionId,
        alone: bool,
        work: Work<S>,
    ) -> Result<S::Answer, CoordinatorError> {
        let queue = self.queues.read().get(&id).cloned();
        let answer = queue
            .and_then(|queue| queue.enqueue(work, alone))
            .ok_or(CoordinatorError::NotHere)?;
        answer.await.map_err(|_| CoordinatorError::NotCommitted)
    }

    /// Runs `look` on a partition's coordinator, and returns its result once the state that it
    /// observed is committed.
    ///
    /// # Errors
    /// Fails if the coordinator is not on this broker, stops, or cannot commit.
    pub async fn inspect<T: Send + 'static>(
        &self,
        id: PartitionId,
        look: impl FnOnce(&mut CoordinatorRound<'_, S>) -> T + Send + 'static,
    ) -> Result<T, CoordinatorError>
    where
        S::Answer: From<ErrorCode>,
    {
        let (tell, seen) = oneshot::channel();
        let work: Work<S> = Box::new(move |turn, ticket| {
            // The receiver is gone if the caller was canceled.
            let _ = tell.send(look(turn));
            turn.out.respond(ticket, ErrorCode::NONE);
        });
        self.call(id, false, work).await?;
        seen.await.map_err(|_| CoordinatorError::NotCommitted)
    }

    /// Creates a new request queue for a partition and closes the previous one.
    pub(super) fn open(&self, id: PartitionId) -> RequestReceiver<S> {
        let queue = RequestQueue::new();
        let before = self.queues.write().insert(id, Arc::clone(&queue));
        before.into_iter().for_each(|before| before.close());
        RequestReceiver::new(queue)
    }

    /// Starts a coordinator for a partition that this broker leads. Returns the coordinator's task.
    pub fn start(
        &self,
        replica: &Arc<Replica>,
        clock: Arc<dyn Clock>,
        disk: Arc<dyn Disk>,
        setup: S::Setup,
        delivery_source: Option<DeliverySource<S>>,
    ) -> BoxFuture<'static, ()> {
        let receiver = self.open(replica.id());
        let task = Task {
            replica: Arc::downgrade(replica),
            clock,
            disk,
            setup,
            delivery_source,
            tamper: self.tamper.clone(),
            began: Instant::now(),
            term: Term(0),
            next_ticket: 0,
        };
        let turn = Arc::clone(self.turns.lock().entry(replica.id()).or_default());
        Box::pin(async move {
            let _turn = turn.lock_owned().await;
            task.run(receiver).await;
        })
    }

    /// Returns the partitions that this broker coordinates, in order.
    #[must_use]
    pub fn ids(&self) -> Vec<PartitionId> {
        self.queues.read().keys().copied().collect()
    }

    /// Stops all coordinators. Pending requests fail with an error that makes clients look up the
    /// coordinator again.
    pub fn stop_all(&self) {
        let queues = std::mem::take(&mut *self.queues.write());
        queues.values().for_each(|queue| queue.close());
    }

    /// Stops a partition's coordinator.
    pub fn stop(&self, id: PartitionId) {
        let queue = self.queues.write().remove(&id);
        queue.into_iter().for_each(|queue| queue.close());
    }
}

/// An error loading a shard.
enum ShardLoadError {
    /// The coordinator or the broker has stopped.
    Over,
    /// The thread that was loading the shard panicked.
    Bug,
}

struct Task<S: Shard> {
    replica: Weak<Replica>,
    clock: Arc<dyn Clock>,
    disk: Arc<dyn Disk>,
    setup: S::Setup,
    delivery_source: Option<DeliverySource<S>>,
    tamper: Option<Arc<dyn CoordinatorFaultHook<S>>>,
    began: Instant,
    /// The term in which the shard was loaded.
    term: Term,
    next_ticket: u64,
}

/// The response channels of the requests that are in progress, by ticket.
type PendingResponses<A> = BTreeMap<Ticket, oneshot::Sender<A>>;

fn send_responses<A>(waiting: &mut PendingResponses<A>, answers: Vec<(Ticket, A)>) {
    for (ticket, answer) in answers {
        if let Some(tell) = waiting.remove(&ticket) {
            // The receiver is gone if the client has disconnected.
            let _ = tell.send(answer);
        }
    }
}

impl<S: Shard> Task<S> {
    async fn run(mut self, receiver: RequestReceiver<S>) {
        let mut waiting = PendingResponses::new();
        let mut timer = pin!(sleep_until(self.began));
        loop {
            // Dropping the senders makes clients retry the requests that were not committed.
            waiting.clear();
            if receiver.is_closed() {
                return;
            }
            let Some(replica) = self.replica.upgrade() else {
                return;
            };
            let Some(term) = replica.term() else {
                // Make clients retry while the lease is uncertain. The queue is closed if another
                // broker takes over.
                drop(replica);
                receiver.reject_all();
                tokio::time::sleep(LEASE_PAUSE).await;
                continue;
            };
            drop(replica);
            let Some(mut shard) = self.load(&receiver).await else {
                return;
            };
            self.term = term;
            if !self.is_still_leader(&receiver).await {
                continue;
            }
            let mut deliveries = JoinSet::new();
            loop {
                self.deliver(&mut shard, &receiver, &mut deliveries);
                if !self
                    .wait(&receiver, timer.as_mut(), shard.next_deadline())
                    .await
                {
                    return;
                }
                // If the lease was lost, another broker may have changed the state since.
                let Some(replica) = self.replica.upgrade() else {
                    return;
                };
                if replica.term() != Some(term) {
                    // The lease may return without a notification. The queue is closed if another
                    // broker takes over.
                    receiver.reject_all();
                    break;
                }
                let mut out = Effects::default();
                let decide = || {
                    self.decide(&replica, &mut shard, &receiver, &mut waiting, &mut out);
                    if let Some(tamper) = &self.tamper {
                        send_responses(&mut waiting, tamper.decided(&mut out));
                    }
                };
                if catch_unwind(AssertUnwindSafe(decide)).is_err() {
                    // Catch the panic so that one request cannot crash every broker in turn.
                    // Discarding the round is safe because no client has seen its results.
                    tracing::error!(partition = %replica.id(), "a coordinator panicked while handling a request (see the panic above); discarding uncommitted changes and reloading its state");
                    tokio::time::sleep(FAILURE_BACKOFF).await;
                    break;
                }
                let records = std::mem::take(&mut out.records);
                if records.is_empty() && replica.term() != Some(term) {
                    // Another broker may have committed changes since the round began, so the
                    // responses may be stale.
                    break;
                }
                if !records.is_empty() {
                    replica.mark_in_use(Instant::now());
                }
                let purpose = if out.may_use_reserve {
                    Purpose::Commands
                } else {
                    Purpose::Records
                };
                if !records.is_empty()
                    && !self
                        .commit(&replica, records, purpose, &mut waiting, &receiver)
                        .await
                {
                    // Back off, because causes such as a full disk do not clear immediately.
                    tokio::time::sleep(FAILURE_BACKOFF).await;
                    break;
                }
                send_responses(&mut waiting, out.answers);
                // A closed queue receives no heartbeats, so exit before sessions are wrongly
                // expired.
                if receiver.is_closed() {
                    return;
                }
            }
        }
    }

    /// Starts the shard's new deliveries to other partitions.
    fn deliver(&self, shard: &mut S, receiver: &RequestReceiver<S>, deliveries: &mut JoinSet<()>) {
        let Some(delivery_source) = &self.delivery_source else {
            return;
        };
        while deliveries.try_join_next().is_some() {}
        for delivery in delivery_source(shard, self.term) {
            let queue = receiver.queue();
            deliveries.spawn(end_broker_on_panic(
                "a coordinator's delivery task",
                async move { queue.report(delivery.await) },
            ));
        }
    }

    /// Returns whether this replica is still the leader in the term in which the shard was loaded.
    /// While the lease is uncertain, this waits instead of reloading, because a reload could take
    /// longer than a lease lasts.
    async fn is_still_leader(&mut self, receiver: &RequestReceiver<S>) -> bool {
        while !receiver.is_closed() {
            let Some(replica) = self.replica.upgrade() else {
                break;
            };
            if let Some(term) = replica.term() {
                return term == self.term;
            }
            drop(replica);
            receiver.reject_all();
            tokio::time::sleep(LEASE_PAUSE).await;
            // Restart all timeouts, because clients could not reach the coordinator while the lease
            // was uncertain.
            self.began = Instant::now();
        }
        false
    }

    fn now(&self) -> Now {
        Now {
            moment: self.moment(Instant::now()),
            wall: self.clock.now(),
        }
    }

    fn moment(&self, at: Instant) -> Moment {
        Moment(u64::try_from(at.duration_since(self.began).as_millis()).unwrap_or(u64::MAX))
    }

    /// Returns the time up to which all requests have been processed. Sessions are only expired up
    /// to that time, because a later heartbeat may still be in the queue.
    fn processed_until(&self, receiver: &RequestReceiver<S>, now: Now) -> Moment {
        let before = |at| Moment(self.moment(at).0.saturating_sub(1));
        receiver
            .oldest()
            .map_or(now.moment, |at| before(at).min(now.moment))
    }

    /// Loads the shard, retrying with exponential backoff after a panic so that the bug does not
    /// crash every broker in turn. The partition has no coordinator until the load succeeds.
    async fn load(&mut self, receiver: &RequestReceiver<S>) -> Option<S> {
        let mut rest = FAILURE_BACKOFF;
        loop {
            match self.read(receiver).await {
                Ok(shard) => return Some(shard),
                Err(ShardLoadError::Over) => return None,
                Err(ShardLoadError::Bug) => {}
            }

            let partition = self.replica.upgrade()?.id();
            tracing::error!(%partition, again_after = ?rest, "a coordinator panicked while loading its state (see the panic above)");
            let until = Instant::now() + rest;
            while timeout_at(until, receiver.wait()).await.is_ok() {
                if receiver.is_closed() {
                    return None;
                }
                receiver.reject_all();
            }
            rest = (2 * rest).min(FAILURE_BACKOFF_MAX);
        }
    }

    /// Makes one attempt to load the shard, in steps on the disk's thread pool. There may be
    /// millions of records, so loading them in one go would block the runtime or the applier for
    /// too long. Timeouts start once loading is complete.
    async fn read(&mut self, receiver: &RequestReceiver<S>) -> Result<S, ShardLoadError> {
        let (id, instead) = {
            let replica = self.replica.upgrade().ok_or(ShardLoadError::Over)?;
            let loads = |tamper: &Arc<dyn CoordinatorFaultHook<S>>| {
                tamper
                    .loads(replica.id(), replica.machine().lock().values()?)
                    .map(Arc::new)
            };
            (replica.id(), self.tamper.as_ref().and_then(loads))
        };

        let mut loading = S::Loading::new(Now {
            moment: Moment(0),
            wall: self.clock.now(),
        });
        let mut is_done = false;
        while !is_done {
            if receiver.is_closed() {
                return Err(ShardLoadError::Over);
            }
            let (replica, instead) = (
                self.replica.upgrade().ok_or(ShardLoadError::Over)?,
                instead.clone(),
            );
            (loading, is_done) = self
                .on_disk(move || {
                    let machine = replica.machine().lock();
                    let values = instead
                        .as_deref()
                        .or(machine.values())
                        .expect("the replica was opened as a coordinator partition");
                    let goes_on = loading.go_on(values, RECORDS_PER_STEP);
                    drop(machine);
                    (loading, !goes_on)
                })
                .await?;
        }

        let setup = self.setup.clone();
        let (shard, unreadable) = self.on_disk(move || S::new(loading, setup)).await?;
        for what in unreadable {
            tracing::error!(partition = %id, what, "a coordinator failed to decode stored state");
        }
        self.began = Instant::now();
        Ok(shard)
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ShardLoadError> {
        let (tell, done) = oneshot::channel();
        self.disk.offload(
            Lane::Read,
            Box::new(move || drop(tell.send(catch_unwind(AssertUnwindSafe(work))))),
        );
        done.await
            .map_err(|_| ShardLoadError::Over)?
            .map_err(|_| ShardLoadError::Bug)
    }

    /// Waits for requests, or for the next deadline. Returns `false` if the coordinator was
    /// stopped.
    ///
    /// All rounds share `timer`. Registering and canceling a timer takes a lock that the whole
    /// runtime shares, whereas keeping or postponing one does not.
    async fn wait(
        &self,
        receiver: &RequestReceiver<S>,
        mut timer: Pin<&mut Sleep>,
        deadline: Option<Moment>,
    ) -> bool {
        // Yield periodically, so that a constant stream of requests cannot starve other tasks.
        tokio::task::coop::consume_budget().await;
        let at = deadline.map(|at| self.began + Duration::from_millis(at.0));
        let wait = async {
            match at {
                Some(at) => {
                    if timer.deadline() != at {
                        timer.as_mut().reset(at);
                    }
                    timer.await;
                }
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

    /// Processes one round of pending requests. The round ends early at a request that must run
    /// `alone`.
    fn decide(
        &mut self,
        replica: &Replica,
        shard: &mut S,
        receiver: &RequestReceiver<S>,
        waiting: &mut PendingResponses<S::Answer>,
        out: &mut Effects<S::Answer>,
    ) {
        let machine = replica.machine().lock();
        let committed = machine
            .values()
            .expect("the shard was loaded from these values");
        self.run_round(committed, shard, receiver, waiting, out);
    }

    fn run_round(
        &mut self,
        committed: &LastValues,
        shard: &mut S,
        receiver: &RequestReceiver<S>,
        waiting: &mut PendingResponses<S::Answer>,
        out: &mut Effects<S::Answer>,
    ) {
        let now = self.now();
        let mut bytes = 0;
        let takes_more = |next: &Request<S>, out: &Effects<S::Answer>, bytes: usize| {
            if next.alone {
                out.is_read_only()
            } else {
                bytes + out.changed_bytes() < ROUND_BYTES_MAX
            }
        };
        for _ in 0..REQUESTS_PER_ROUND {
            let Some(request) = receiver.next_if(|next| takes_more(next, out, bytes)) else {
                break;
            };
            let before = out.records.len();
            self.next_ticket += 1;
            let ticket = Ticket(self.next_ticket);
            waiting.insert(ticket, request.tell);
            (request.work)(
                &mut CoordinatorRound {
                    shard,
                    committed,
                    now,
                    term: self.term,
                    out,
                },
                ticket,
            );
            bytes += out.records[before..]
                .iter()
                .map(Record::bytes)
                .sum::<usize>();
        }

        shard.expire(now, self.processed_until(receiver, now), out);
        shard.end_turn(out);
    }

    /// Commits a round's records as one batch, or as several if they are too large, which can
    /// happen when a large group is deleted.
    async fn commit(
        &self,
        replica: &Arc<Replica>,
        records: Vec<Record>,
        purpose: Purpose,
        waiting: &mut PendingResponses<S::Answer>,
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
            if !self
                .commit_batch(replica, now, purpose, waiting, receiver)
                .await
            {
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
        waiting: &mut PendingResponses<S::Answer>,
        receiver: &RequestReceiver<S>,
    ) -> bool {
        let timestamp = self.clock.now().0;
        let mut builder = BatchBuilder::new(Compression::None);
        let sizes = records.iter().map(|it| it.bytes() + RECORD_OVERHEAD_BYTES);
        builder.reserve(HEADER_BYTES + sizes.sum::<usize>());
        for Record { key, value } in records {
            builder.push(&NewRecord {
                timestamp,
                key: Some(key),
                value: value.as_deref(),
                headers: &[],
            });
        }
        let batch = builder.build();
        let header = BatchHeader::parse(&batch).expect("a newly built batch has a valid header");

        let mut appended = replica
            .append_in_term(self.term, purpose, batch, header)
            .await;
        let outcome = loop {
            match appended.outcome(None).await {
                AppendWaitResult::Outcome(outcome) => break outcome,
                // No further request is processed until the outcome is known, which can take long
                // on a partitioned leader. Fail the pending requests so that clients look up the
                // coordinator again.
                AppendWaitResult::CutOff | AppendWaitResult::TimeUp => {
                    waiting.clear();
                    receiver.reject_client_requests();
                }
            }
        };

        let committed = outcome.inspect_err(|error| {
            tracing::warn!(partition = %replica.id(), %error, "a coordinator failed to commit; reloading its state");
        });
        committed.is_ok()
    }
}

#[cfg(test)]
mod tests;
