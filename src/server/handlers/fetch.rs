//! Fetch: returns committed batches as slices of the segment files, and waits for more when there are too few.
//!
//! Partitions are read in the order of the request or session. The first one with records gives at least one whole
//! batch; all together keep to the request's limit. A request that waits subscribes to its partitions once, and then
//! reads again only those that moved. Nothing is read past the high watermark (`read-past-hw`), and no record is looked
//! at. With read_committed, nothing is read past the last stable offset, and the client is told what was aborted.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::Instant;

use super::fetch_session::{Answer, CLOSE_EPOCH, FetchPosition, Key, SessionRequest, TopicKey};
use crate::ids::{BrokerId, Offset, PartitionId, PartitionIndex, Term, TopicId};
use crate::log::{Aborted, Fetched, pooled};
use crate::machine::access::{Operation, Quota};
use crate::machine::controller::names::NAME_BYTES_MAX;
use crate::protocol::error_code::ErrorCode;
use crate::protocol::frame::decode_request;
use crate::protocol::messages::fetch::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use crate::protocol::messages::{FetchRequest, FetchResponse};
use crate::protocol::value::Records;
use crate::replica::watermarks::{ReadyList, Watermarks};
use crate::replica::{MendPatience, ReadFailure, ReadLimit, Replica};
use crate::server::brokers::BrokerEndpoint;
use crate::server::call::Call;
use crate::server::error;
use crate::server::memory::MemoryPermit;
use crate::server::reply::{ConnectionError, Reply, Slot};

/// The first version that names topics by id (KIP-516).
const IDS_FROM: i16 = 13;
/// The first version whose errors name the leader (KIP-951).
const LEADER_FROM: i16 = 16;
/// The last version whose clients do not know KAFKA_STORAGE_ERROR.
const NO_STORAGE_ERROR_UPTO: i16 = 5;
/// Rights are checked before the wait. In a secured cluster, a fetch outlasts them by no more than this.
const GUARDED_WAIT_MS_MAX: u64 = 30_000;

/// Handles one Fetch request. Reading begins when all earlier replies of the connection are written.
///
/// # Errors
/// If the body is malformed.
pub async fn handle(
    call: &Call,
    body: Bytes,
    memory: &mut MemoryPermit,
    closed: watch::Receiver<bool>,
) -> Result<Slot, ConnectionError> {
    let request = decode_request::<FetchRequest>(body, call.version())?;
    let partitions = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    call.context.request_memory.grow_for_answers(memory, partitions).await?;
    let call = call.clone();
    Ok(Slot::later(answer(call, request, closed)))
}

async fn answer(mut call: Call, request: FetchRequest, closed: watch::Receiver<bool>) -> Reply {
    let now = Instant::now();
    let mut max_wait = u64::try_from(request.max_wait_ms).unwrap_or(0);
    if call.is_enforced || call.context.security.is_configured {
        // The request may have waited behind others.
        call.is_enforced = call.context.controller.read(|controller| controller.access().is_enforced);
        max_wait = max_wait.min(GUARDED_WAIT_MS_MAX);
    }
    let size = |bytes: i32| usize::try_from(bytes).unwrap_or(0);
    let max_bytes = size(request.max_bytes).min(bytes_max(&call));
    let is_replica = request.replica_id >= 0 || request.replica_state.replica_id >= 0;
    let as_replica = is_replica.then(|| call.check_cluster(Operation::ClusterAction));
    // A client that is over its quota gets no records, however many connections it opens.
    let is_throttled = call.charge(Quota::FetchedBytes, 0);
    let min_bytes = size(request.min_bytes).min(max_bytes);
    let read_committed = request.isolation_level > 0;
    let context = Arc::clone(&call.context);
    let (ticket, wanted) = match context.sessions.begin(ask(&call, request), now) {
        Ok(begun) => begun,
        Err(error_code) => {
            context.metrics.error(call.header.api.key(), error_code.0);
            return call.respond(FetchResponse { error_code, ..Default::default() });
        }
    };
    let (parts, bytes, patience) = (resolve(&call, wanted, as_replica), 0, MendPatience::default());
    let mut fetch = Fetch { parts, call, read_committed, is_throttled, max_bytes, min_bytes, bytes, patience };
    fetch.run(now + Duration::from_millis(max_wait), closed).await;
    context.metrics.fetched(u64::try_from(fetch.bytes).expect("a length fits"));
    let Fetch { call, parts, bytes, .. } = fetch;
    call.charge(Quota::FetchedBytes, bytes);
    let finished = context.sessions.finish(ticket, into_answers(parts), Instant::now());
    for answer in finished.answers.iter().filter(|answer| answer.data.error_code.is_error()) {
        context.metrics.error(call.header.api.key(), answer.data.error_code.0);
    }
    let mut response =
        FetchResponse { error_code: finished.error, session_id: finished.session_id, ..Default::default() };
    list(&call, finished.answers, &mut response);
    call.respond(response)
}

/// The most records in one answer, whatever the client asks for.
fn bytes_max(call: &Call) -> usize {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a rate is positive, and the cast saturates"
    )]
    let by_quota = call.bucket(Quota::FetchedBytes).map(|bucket| bucket.per_second() as usize);
    call.context.limits.fetch_bytes.min(by_quota.unwrap_or(usize::MAX))
}

fn ask(call: &Call, request: FetchRequest) -> SessionRequest {
    let uses_ids = call.version() >= IDS_FROM;
    let count = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    let mut wanted = Vec::with_capacity(count);
    for topic in request.topics {
        let key = if uses_ids { TopicKey::Id(topic.topic_id) } else { TopicKey::Name(topic.topic) };
        wanted.extend(topic.partitions.iter().map(|partition| {
            let want = FetchPosition {
                offset: partition.fetch_offset,
                max_bytes: partition.partition_max_bytes,
                current_epoch: partition.current_leader_epoch,
                last_fetched_epoch: partition.last_fetched_epoch,
            };
            (Key { topic: key.clone(), partition: partition.partition }, want)
        }));
    }
    // A session would keep such names for as long as it lasts.
    let is_long = |(key, _): &(Key, _)| matches!(&key.topic, TopicKey::Name(name) if name.len() > NAME_BYTES_MAX);
    let session_epoch = if wanted.iter().any(is_long) { CLOSE_EPOCH } else { request.session_epoch };
    let mut forgotten = Vec::new();
    for topic in request.forgotten_topics_data {
        let key = if uses_ids { TopicKey::Id(topic.topic_id) } else { TopicKey::Name(topic.topic) };
        forgotten.extend(topic.partitions.iter().map(|partition| Key { topic: key.clone(), partition: *partition }));
    }
    SessionRequest { session_id: request.session_id, session_epoch, uses_ids, wanted, forgotten }
}

/// Where a partition can be read.
enum Location {
    /// There is no such topic or partition for this client. That is no reason to answer for the others early.
    Unknown,
    /// The partition exists, but this broker cannot serve it now.
    Unserved,
    /// On this broker. With the watermarks that were seen when it was last read.
    Here(Arc<Replica>, Watermarks),
}

/// One partition of the request, with what was read of it so far.
struct PartitionRead {
    key: Key,
    want: FetchPosition,
    place: Location,
    bytes: usize,
    data: PartitionData,
}

fn empty(partition: i32, error_code: ErrorCode) -> PartitionData {
    PartitionData {
        partition_index: partition,
        error_code,
        high_watermark: -1,
        records: Some(Records::default()),
        ..Default::default()
    }
}

/// `as_replica`: whether a client that calls itself a replica may do so. As in Kafka, it then needs no other right.
fn resolve(
    call: &Call,
    wanted: Vec<(Key, FetchPosition)>,
    as_replica: Option<Result<(), ErrorCode>>,
) -> Vec<PartitionRead> {
    // Partitions of a topic mostly come together: it is checked and looked up once.
    let mut last: Option<(TopicKey, Result<TopicId, ErrorCode>)> = None;
    let mut parts = Vec::with_capacity(wanted.len());
    for (key, want) in wanted {
        let topic = match &last {
            Some((topic, id)) if *topic == key.topic => *id,
            _ => {
                let id = find(call, &key.topic, as_replica);
                last = Some((key.topic.clone(), id));
                id
            }
        };
        let (place, error_code) = locate(call, &key, topic);
        let mut data = empty(key.partition, error_code);
        match (&place, topic) {
            (Location::Unknown, _) => data.aborted_transactions = Some(Vec::new()),
            (Location::Unserved, Ok(topic)) => {
                let id = PartitionId { topic, partition: PartitionIndex(key.partition) };
                let (leader_id, leader_epoch) = call.context.leader_hint(id);
                data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
            }
            _ => {}
        }
        parts.push(PartitionRead { key, want, place, bytes: 0, data });
    }
    parts
}

fn find(call: &Call, topic: &TopicKey, as_replica: Option<Result<(), ErrorCode>>) -> Result<TopicId, ErrorCode> {
    match (as_replica, topic) {
        (Some(allowed), _) => allowed.map_err(|_| ErrorCode::TOPIC_AUTHORIZATION_FAILED)?,
        (None, TopicKey::Name(name)) => call.check_topic(Operation::Read, name)?,
        (None, TopicKey::Id(id)) => call.check_topic_id(Operation::Read, *id)?,
    }
    match topic {
        TopicKey::Name(name) => call.context.controller.topic_id(name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        TopicKey::Id(id) => Ok(*id),
    }
}

fn locate(call: &Call, key: &Key, topic: Result<TopicId, ErrorCode>) -> (Location, ErrorCode) {
    let topic = match topic {
        Ok(topic) => topic,
        Err(code) => return (Location::Unknown, code),
    };
    let id = PartitionId { topic, partition: PartitionIndex(key.partition) };
    if let Some(replica) = call.context.replicas.get(id) {
        let marks = replica.watermarks();
        return (Location::Here(replica, marks), ErrorCode::NONE);
    }
    if !call.context.controller.has_partition(id) {
        let is_unknown_id = matches!(key.topic, TopicKey::Id(_))
            && !call.context.controller.read(|controller| controller.topic_by_id(topic).is_some());
        let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        return (Location::Unknown, if is_unknown_id { ErrorCode::UNKNOWN_TOPIC_ID } else { unknown });
    }
    (Location::Unserved, error::missing_partition(&call.context, id))
}

struct Fetch {
    call: Call,
    parts: Vec<PartitionRead>,
    read_committed: bool,
    /// Whether no records are read, for the client's quota.
    is_throttled: bool,
    max_bytes: usize,
    min_bytes: usize,
    /// Bytes of records read, over all parts.
    bytes: usize,
    /// How long the request waits for damage to be mended, over all parts.
    patience: MendPatience,
}

impl Fetch {
    /// Reads all parts, then waits until there is enough, something is wrong, the peer has gone, or time is up.
    async fn run(&mut self, deadline: Instant, mut closed: watch::Receiver<bool>) {
        for index in 0..self.parts.len() {
            self.read(index).await;
        }
        if self.is_enough() || deadline <= Instant::now() {
            return;
        }
        let list = ReadyList::new();
        let mut moved = self.subscribe(&list);
        let time_is_up = tokio::time::sleep_until(deadline);
        tokio::pin!(time_is_up);
        loop {
            for index in std::mem::take(&mut moved) {
                self.read(index).await;
            }
            if self.is_enough() {
                return;
            }
            tokio::select! {
                biased;
                _ = closed.wait_for(|closed| *closed) => return,
                () = list.wait() => moved.extend(list.take()),
                () = &mut time_is_up => return,
            }
        }
    }

    /// Subscribes to every partition, and returns the parts whose watermarks have moved since they were read.
    fn subscribe(&self, list: &Arc<ReadyList>) -> Vec<usize> {
        let mut moved = Vec::new();
        for (index, part) in self.parts.iter().enumerate() {
            if let Location::Here(replica, seen) = &part.place {
                let marks = replica.subscribe(list, index);
                if (marks.high_watermark, marks.log_start, marks.term)
                    != (seen.high_watermark, seen.log_start, seen.term)
                {
                    moved.push(index);
                }
            }
        }
        moved
    }

    /// Whether the request can be answered now.
    fn is_enough(&self) -> bool {
        if self.bytes >= self.min_bytes || self.is_throttled {
            return true;
        }
        let can_wait =
            |part: &PartitionRead| part.data.error_code == ErrorCode::NONE && part.data.diverging_epoch.epoch < 0;
        let is_waiting = |part: &PartitionRead| !matches!(part.place, Location::Unknown);
        !self.parts.iter().any(is_waiting) || !self.parts.iter().filter(|part| is_waiting(part)).all(can_wait)
    }

    /// Reads a part again from its beginning.
    async fn read(&mut self, index: usize) {
        let part = &mut self.parts[index];
        let Location::Here(replica, seen) = &mut part.place else { return };
        self.bytes -= std::mem::take(&mut part.bytes);
        let is_copied = self.call.session.listener.config.protocol.has_tls();
        if is_copied {
            // Asked for each read: many fetches that have waited are woken at once.
            self.max_bytes = self.max_bytes.min(pooled::answer_bytes_max());
            self.min_bytes = self.min_bytes.min(self.max_bytes);
        }
        let left = if self.is_throttled { 0 } else { self.max_bytes.saturating_sub(self.bytes) };
        // The first batch of an answer is whole, however large: else the client could never read past it.
        let bytes = left.min(usize::try_from(part.want.max_bytes).unwrap_or(0));
        let limit = ReadLimit { bytes, whole_first: self.bytes == 0 && !self.is_throttled, is_copied };
        *seen = replica.watermarks();
        let marks = *seen;
        let (offset, mut aborted) = (Offset(part.want.offset), Vec::new());
        let read = match check(replica, marks, &part.want) {
            Ok(None) => {
                let read = if self.read_committed {
                    let read = replica.read_committed(marks, offset, limit, &mut self.patience).await;
                    read.map(|(fetched, found)| {
                        aborted = found;
                        // kafkajs relies on this order, and would deliver aborted records otherwise.
                        aborted.sort_by_key(|transaction| transaction.first);
                        fetched
                    })
                } else {
                    replica.read(marks, offset, limit, &mut self.patience).await
                };
                read.map(|fetched| (fetched, EpochEndOffset::default()))
                    .map_err(|failure| failed(&self.call, replica, &failure))
            }
            Ok(Some(diverging)) => Ok((Fetched::default(), diverging)),
            Err(code) => Err(code),
        };
        part.data = match read {
            Ok((fetched, diverging_epoch)) => {
                part.bytes = fetched.bytes;
                self.bytes += fetched.bytes;
                PartitionData {
                    partition_index: part.key.partition,
                    high_watermark: marks.high_watermark.0,
                    last_stable_offset: marks.last_stable().0,
                    log_start_offset: marks.log_start.0,
                    diverging_epoch,
                    aborted_transactions: self.read_committed.then(|| aborted.into_iter().map(told).collect()),
                    records: Some(Records::from(fetched.slices)),
                    ..Default::default()
                }
            }
            Err(code) => {
                // The topic may have been deleted while this request waited.
                let is_gone = code == ErrorCode::NOT_LEADER_OR_FOLLOWER
                    && !self.call.context.controller.has_partition(replica.id());
                let code = if is_gone { ErrorCode::UNKNOWN_TOPIC_OR_PARTITION } else { code };
                let mut data = empty(part.key.partition, code);
                let (leader_id, leader_epoch) = self.call.context.leader_hint(replica.id());
                data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
                data
            }
        };
    }
}

fn told(aborted: Aborted) -> AbortedTransaction {
    AbortedTransaction { producer_id: aborted.producer.0, first_offset: aborted.first.0 }
}

/// Checks the client's epochs and offset (KIP-320). Returns where the client's log and this one diverge, if they do.
fn check(replica: &Replica, marks: Watermarks, want: &FetchPosition) -> Result<Option<EpochEndOffset>, ErrorCode> {
    error::leader_epoch(marks.term, want.current_epoch)?;
    if want.last_fetched_epoch >= 0 {
        let epoch = u64::try_from(want.last_fetched_epoch).expect("not negative");
        let (found, end) = replica.log().end_offset_for_epoch(Term(epoch)).ok_or(ErrorCode::OFFSET_OUT_OF_RANGE)?;
        if want.offset < marks.log_start.0 {
            return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        }
        if found < Term(epoch) || end.0 < want.offset {
            return Ok(Some(EpochEndOffset { epoch: found.epoch(), end_offset: end.0 }));
        }
    }
    if want.offset < marks.log_start.0 {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    // Between the high watermark and the log end offset, an offset is valid, but there is nothing to read yet.
    if want.offset > marks.high_watermark.0 && want.offset > replica.log().state().log_end_offset.0 {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    Ok(None)
}

/// Logs why a read failed, unless the client asked for what is not there or this broker is stopping. Returns the code.
fn failed(call: &Call, replica: &Replica, failure: &ReadFailure) -> ErrorCode {
    let code = error::replica_read(failure);
    if !matches!(code, ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::NOT_LEADER_OR_FOLLOWER) {
        tracing::warn!(partition = %replica.id(), peer = %call.peer, error = %failure, "a fetch failed");
    }
    code
}

/// Returns the answers in the response's order: first the partitions that exist, then those that do not.
fn into_answers(parts: Vec<PartitionRead>) -> Vec<Answer> {
    let mut answers = Vec::with_capacity(parts.len());
    let mut nowhere = Vec::new();
    for PartitionRead { key, want, place, data, .. } in parts {
        let list = if matches!(place, Location::Unknown) { &mut nowhere } else { &mut answers };
        list.push(Answer { key, want, data });
    }
    answers.append(&mut nowhere);
    answers
}

/// Adds the answers to the response by topic, with the addresses of the leaders that they name.
fn list(call: &Call, answers: Vec<Answer>, response: &mut FetchResponse) {
    let version = call.version();
    let mut last: Option<TopicKey> = None;
    let mut leaders = BTreeSet::new();
    for Answer { key, mut data, .. } in answers {
        let moved = matches!(data.error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH);
        if version < LEADER_FROM || !moved {
            data.current_leader = LeaderIdAndEpoch::default();
        }
        leaders.insert(data.current_leader.leader_id);
        if version <= NO_STORAGE_ERROR_UPTO && data.error_code == ErrorCode::KAFKA_STORAGE_ERROR {
            data.error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER;
        }
        if last.as_ref() != Some(&key.topic) {
            let mut topic = FetchableTopicResponse::default();
            match &key.topic {
                TopicKey::Name(name) => topic.topic = name.clone(),
                TopicKey::Id(id) => topic.topic_id = *id,
            }
            response.responses.push(topic);
            last = Some(key.topic);
        }
        response.responses.last_mut().expect("pushed above").partitions.push(data);
    }
    let known = leaders.into_iter().filter_map(|leader| call.session.endpoint(&call.context, BrokerId(leader)));
    response.node_endpoints =
        known.map(|BrokerEndpoint { id, host, port, rack }| NodeEndpoint { node_id: id.0, host, port, rack }).collect();
}
