//! Fetches from one source broker. Each response is committed while the next one is on its way.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join;
use ottla_admin_client::links::MirrorState;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{Offset, PartitionId, ProducerIdentity, Timestamp, TopicId};
use ottla_base::sync::Mutex;
use ottla_client::{ClientError, Connection};
use ottla_net::rate_limit::RateLimit;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::FetchResponse;
use ottla_replica::{MirrorGuard, MirrorWrite, Replica};
use ottla_server::handlers::batch_sampler::BatchSampler;
use ottla_state::mirror::MirrorCommand;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::append::{self, COMMITS_AT_ONCE};
use super::batches::Fetched;
use super::cursor::Cursor;
use super::fetch_session::FetchSession;
use super::tombstones;
use crate::environment::Environment;
use crate::runtime::LinkRuntime;
use crate::source::offsets::{
    EARLIEST, EpochEnd, LATEST, check_continues, epoch_ends, list_offsets,
};
use crate::source::{SourcePartition, fault_of};
use crate::source_records;
use crate::tracker::{Fault, Tracked};

/// The memory for one round of responses of a link's sessions, and the limits of each share.
const LINK_BYTES: usize = 32 << 20;
const RESPONSE_BYTES_MAX: usize = 8 << 20;
const RESPONSE_BYTES_MIN: usize = 64 << 10;
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a session stays without partitions. Its broker may have left the source for good. This
/// outlasts the longest backoff, so that a failing partition does not reconnect for each retry.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const TOPIC_IDS_FROM: i16 = 13;
/// The period over which the rate of a catch-up is measured.
const RATE_WINDOW_MS: i64 = 60_000;

/// What a link's sessions on this broker share.
pub(super) struct Shared {
    pub(super) environment: Arc<Environment>,
    pub(super) runtime: Arc<LinkRuntime>,
    pub(super) rate: RateLimit,
    /// The size for each source broker. A timeout lowers it, so that a slow network makes progress.
    pub(super) response_bytes: Mutex<BTreeMap<String, usize>>,
    pub(super) response_bytes_max: usize,
    pub(super) sessions: AtomicUsize,
    /// Receives the partitions that a session gives up, with their assignments' numbers.
    pub(super) faults: mpsc::UnboundedSender<(PartitionId, u64, Fault)>,
}

pub(super) struct Assignment {
    pub(super) number: u64,
    pub(super) replica: Arc<Replica>,
    pub(super) guard: MirrorGuard,
    pub(super) source: SourcePartition,
}

/// Adds a partition to a session, or removes it.
pub(super) type Order = (PartitionId, Option<Assignment>);

/// A partition's writes for one response.
struct Round {
    id: PartitionId,
    writes: Vec<MirrorWrite>,
    /// The source's high watermark, or the fault that follows the writes.
    outcome: Result<Offset, Fault>,
}

struct Session<'a> {
    shared: &'a Shared,
    partitions: BTreeMap<PartitionId, (Assignment, Cursor)>,
    fetches: FetchSession,
    /// When the last request that the source answered in full was sent.
    confirmed_at: Arc<AtomicI64>,
    /// The same for a response that had space for more records.
    drained_at: Arc<AtomicI64>,
    samples: BatchSampler,
    rounds: Vec<Round>,
}

/// Runs until the connection fails, the orders end, or the session is idle.
pub(super) async fn run(
    shared: &Shared,
    mut connection: Connection,
    mut orders: mpsc::UnboundedReceiver<Order>,
) -> Result<(), ClientError> {
    let mut session = Session {
        shared,
        partitions: BTreeMap::new(),
        fetches: FetchSession::default(),
        confirmed_at: Arc::default(),
        drained_at: Arc::default(),
        samples: BatchSampler::default(),
        rounds: Vec::new(),
    };
    loop {
        let mut received = Vec::new();
        if (session.partitions.is_empty() || !orders.is_empty())
            && timeout(IDLE_TIMEOUT, orders.recv_many(&mut received, usize::MAX))
                .await
                .unwrap_or(0)
                == 0
        {
            return Ok(());
        }
        session.reassign(&mut connection, received).await?;
        if !session.partitions.is_empty() {
            session.fetch(&mut connection).await?;
        }
    }
}

impl Session<'_> {
    fn track<T>(&self, id: PartitionId, change: impl FnOnce(&mut Tracked) -> T) -> Option<T> {
        self.shared.runtime.tracker.update(id, change)
    }

    fn remove(&mut self, id: PartitionId) -> Option<Assignment> {
        self.fetches.remove(id);
        self.track(id, |it| {
            if it
                .idle_in
                .as_ref()
                .is_some_and(|it| Arc::ptr_eq(it, &self.confirmed_at))
            {
                it.settle();
            }
        });
        self.partitions.remove(&id).map(|it| it.0)
    }

    /// Queues a partition's writes for the next commit.
    fn finish_round(&mut self, id: PartitionId, outcome: Result<Offset, Fault>) {
        let Some((_, cursor)) = self.partitions.get_mut(&id) else {
            return;
        };
        match &outcome {
            Ok(_) => self.fetches.advance(id, cursor.fetch_offset().0),
            Err(fault) => {
                self.fetches.remove(id);
                if fault.state == MirrorState::Diverged {
                    cursor.command(MirrorCommand::Diverged(fault.reason.clone()));
                }
            }
        }
        self.rounds.push(Round {
            id,
            writes: std::mem::take(&mut cursor.writes),
            outcome,
        });
    }

    /// Adds the assigned partitions, once the source has confirmed that its log continues theirs.
    async fn reassign(
        &mut self,
        connection: &mut Connection,
        orders: Vec<Order>,
    ) -> Result<(), ClientError> {
        let (orders, mut asked) = (BTreeMap::from_iter(orders), (Vec::new(), Vec::new()));
        self.rounds.retain(|it| !orders.contains_key(&it.id));
        for (id, assignment) in orders {
            self.remove(id);
            let Some(assignment) = assignment else {
                continue;
            };
            if assignment.source.topic_id == TopicId::ZERO {
                connection.limit_version(ApiKey::Fetch, TOPIC_IDS_FROM - 1);
            }
            let is_checked = !self
                .shared
                .environment
                .has_flaw(Flaw::LinkDivergenceUnchecked);
            let Some(mut cursor) = open_cursor(&assignment.replica, is_checked) else {
                _ = self.shared.faults.send((
                    id,
                    assignment.number,
                    Fault::waiting("this cluster has not committed the last batches"),
                ));
                continue;
            };
            configure(&self.shared.environment, &assignment, &mut cursor);
            cursor.store_source_epoch(assignment.source.epoch);
            if is_checked {
                asked.extend(
                    cursor
                        .last_epoch
                        .map(|epoch| (id, (assignment.source.clone(), epoch))),
                );
            }
            self.fetches
                .add(id, assignment.source.clone(), cursor.fetch_offset().0);
            self.partitions.insert(id, (assignment, cursor));
        }

        if let Some(ends) = epoch_ends(connection, &asked.1).await? {
            for (id, (source, epoch)) in asked.0.into_iter().zip(asked.1) {
                let end = self.partitions[&id].1.end;
                let last = EpochEnd { epoch, end };
                if let Err(fault) = ends.of(&source).and_then(|it| check_continues(last, it)) {
                    self.finish_round(id, Err(fault));
                }
            }
        }
        Ok(())
    }

    async fn fetch(&mut self, connection: &mut Connection) -> Result<(), ClientError> {
        let shared = self.shared;
        let share = LINK_BYTES / shared.sessions.load(Ordering::Relaxed).max(1);
        let known = shared
            .response_bytes
            .lock()
            .get(connection.broker())
            .copied();
        let bytes = known
            .unwrap_or(share)
            .min(share)
            .min(shared.response_bytes_max)
            .clamp(RESPONSE_BYTES_MIN, RESPONSE_BYTES_MAX);
        let request = self
            .fetches
            .request(bytes.try_into().expect("it is limited"));
        let asked_at = shared.environment.now();
        let (response, ()) = join(connection.call(&request, FETCH_TIMEOUT), self.commit()).await;
        let next_bytes = match &response {
            Err(ClientError::Timeout { .. }) => bytes / 8,
            _ if shared.environment.now() - asked_at < 2_000 => bytes * 2,
            _ => bytes,
        };
        shared
            .response_bytes
            .lock()
            .insert(connection.broker().to_owned(), next_bytes);

        let response = response?;
        if request.session_id != 0 && response.error_code.is_error() {
            self.fetches.responded(0);
            return Ok(());
        }
        ClientError::check("Fetch", response.error_code, None)?;
        let throttle = Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0));
        // Kafka empties a throttled response, so it does not show that the partitions are idle.
        let is_withheld = !throttle.is_zero() && response.responses.is_empty();
        self.fetches.responded(response.session_id);
        let (received, out_of_range) = self.accept(response, asked_at);
        if !is_withheld {
            self.confirmed_at.store(asked_at, Ordering::SeqCst);
        }
        if !is_withheld && received < bytes / 8 {
            self.drained_at.store(asked_at, Ordering::SeqCst);
        }
        self.reposition(connection, out_of_range).await?;

        // A source that responds at once with nothing must not make this loop spin.
        let is_spinning = self.rounds.iter().all(|it| it.writes.is_empty())
            && shared.environment.now() - asked_at < 10;
        let pause = throttle
            .min(FETCH_TIMEOUT)
            .max(Duration::from_millis(if is_spinning { 10 } else { 0 }));
        if !pause.is_zero() {
            join(self.commit(), tokio::time::sleep(pause)).await;
        }
        shared.rate.take(received).await;
        Ok(())
    }

    /// Returns the size of the records, and the partitions whose offsets are out of range.
    fn accept(&mut self, response: FetchResponse, asked_at: i64) -> (usize, Vec<PartitionId>) {
        let mut parts = BTreeMap::new();
        for mut topic in response.responses {
            for data in std::mem::take(&mut topic.partitions) {
                let Some(id) = self.fetches.resolve(&topic, data.partition_index) else {
                    continue;
                };
                let records = data.records.map(|it| it.into_bytes()).unwrap_or_default();
                if !records.is_empty() {
                    self.fetches.last_served = Some(id);
                }
                let fetched = Fetched {
                    records,
                    log_start: Offset(data.log_start_offset),
                    high_watermark: Offset(data.high_watermark),
                    asked_at: Timestamp(asked_at),
                    tombstones_ms: None,
                };
                parts.insert(id, (data.error_code, fetched));
            }
        }

        let (mut bytes, mut out_of_range) = (0, Vec::new());
        for (id, (code, mut fetched)) in parts {
            let Some((assignment, cursor)) = self.partitions.get_mut(&id) else {
                continue;
            };
            let tracked = self.shared.runtime.tracker.update(id, |it| {
                (it.settle(), it.tombstones_ms, it.lowest_tombstones_ms())
            });
            let (caught_up_at, latest, lowest) = tracked.unwrap_or_default();
            cursor.caught_up_at = cursor.caught_up_at.max(caught_up_at.map(Timestamp));
            cursor.lower_tombstones_ms(lowest);
            let local = tombstones::of_mirror(&assignment.replica.config());
            fetched.tombstones_ms = local.into_iter().chain(latest).min();
            bytes += fetched.records.len();
            match code {
                ErrorCode::NONE if cursor.is_beyond(&fetched) => out_of_range.push(id),
                ErrorCode::NONE => {
                    let outcome = cursor.accept(&fetched).map(|()| fetched.high_watermark);
                    self.finish_round(id, outcome);
                }
                ErrorCode::OFFSET_OUT_OF_RANGE => out_of_range.push(id),
                code => self.finish_round(id, Err(fault_of(code))),
            }
        }
        (bytes, out_of_range)
    }

    async fn reposition(
        &mut self,
        connection: &mut Connection,
        ids: Vec<PartitionId>,
    ) -> Result<(), ClientError> {
        if ids.is_empty() {
            return Ok(());
        }
        let sources = Vec::from_iter(ids.iter().map(|id| self.partitions[id].0.source.clone()));
        let starts = list_offsets(connection, &sources, EARLIEST).await?;
        let ends = list_offsets(connection, &sources, LATEST).await?;
        for (id, source) in ids.into_iter().zip(sources) {
            let (_, cursor) = self.partitions.get_mut(&id).expect("it was just fetched");
            match starts
                .of(&source)
                .and_then(|start| cursor.reposition(start, ends.of(&source)?))
            {
                Ok(()) => {
                    self.fetches.remove(id);
                    self.fetches.add(id, source, cursor.fetch_offset().0);
                }
                Err(fault) => self.finish_round(id, Err(fault)),
            }
        }
        Ok(())
    }

    async fn commit(&mut self) {
        let rounds = std::mem::take(&mut self.rounds);
        let commits = Vec::from_iter(rounds.into_iter().map(|it| self.commit_round(it)));
        let outcomes = futures::stream::iter(commits).buffer_unordered(COMMITS_AT_ONCE);
        for (id, outcome) in outcomes.collect::<Vec<_>>().await {
            if let Err(fault) = outcome
                && let Some(assignment) = self.remove(id)
            {
                _ = self.shared.faults.send((id, assignment.number, fault));
            }
        }
    }

    async fn commit_round(
        &self,
        Round {
            id,
            writes,
            outcome,
        }: Round,
    ) -> (PartitionId, Result<(), Fault>) {
        let (assignment, cursor) = &self.partitions[&id];
        if cursor.may_hold {
            self.shared.runtime.tracker.note_hold(id);
        }
        let committed =
            append::commit(&assignment.replica, assignment.guard, writes, &self.samples).await;
        let (bytes, source_end) = match (committed, outcome) {
            (Ok(bytes), Ok(Offset(end))) => (bytes, end),
            (Err(fault), _) | (_, Err(fault)) => return (id, Err(fault)),
        };
        self.shared
            .runtime
            .tracker
            .fetched_bytes
            .fetch_add(bytes.try_into().unwrap_or(0), Ordering::Relaxed);

        let (now, Offset(end)) = (self.shared.environment.now(), cursor.end);
        let lag = source_end - end;
        self.track(id, |it| {
            if it.source_end.replace(source_end) != Some(source_end) {
                it.changed_at = now;
            }
            (it.caught_up_at, it.fault) = (cursor.caught_up_at.map(|at| at.0), None);
            it.source_start = cursor.source_start.map(|start| start.0);
            it.idle_in = (lag == 0 && cursor.fetch_offset().0 == source_end)
                .then(|| Arc::clone(&self.confirmed_at));
            let since = it
                .behind_in
                .take()
                .filter(|it| it.0 == end)
                .map_or(now, |it| it.1);
            it.behind_in = (lag > 0).then(|| (end, since, Arc::clone(&self.drained_at)));
            it.baseline = match it.baseline {
                _ if lag <= 0 => None,
                Some((at, earlier)) if now - at > RATE_WINDOW_MS => {
                    Some((at.midpoint(now), earlier.midpoint(lag)))
                }
                known => known.or(Some((now, lag))),
            };
        });
        (id, Ok(()))
    }
}

fn configure(environment: &Environment, assignment: &Assignment, cursor: &mut Cursor) {
    let (replica, config) = (&assignment.replica, assignment.replica.config());
    cursor.is_added = source_records::is_added(environment, replica.id());
    // Kafka Streams deletes these records as soon as it has processed them.
    let mut limits = [config.retention_ms, config.retention_bytes]
        .into_iter()
        .flatten();
    cursor.is_purged = assignment.source.topic.ends_with("-repartition") && limits.all(|it| it < 0);
    cursor.omits_holds = environment.has_flaw(Flaw::LinkHoldOmitted);
}

/// Returns `None` while the log has entries that are not applied.
fn open_cursor(replica: &Replica, is_checked: bool) -> Option<Cursor> {
    let (marks, mut stored) = (replica.watermarks(), replica.mirror_state());
    stored.last_batch.take_if(|_| !is_checked);
    let open: Vec<_> = replica
        .machine()
        .lock()
        .transactions()
        .producers()
        .filter_map(|(id, it)| {
            it.open.map(|_| ProducerIdentity {
                id,
                epoch: it.epoch,
            })
        })
        .collect();
    let cursor = Cursor::new(marks.log_start..marks.high_watermark, &stored, &open);
    (replica.log().state().log_end_offset == marks.high_watermark).then_some(cursor)
}
