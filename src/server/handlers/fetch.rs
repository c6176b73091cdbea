//! Fetch: returns committed batches as slices of the segment files, and waits for more data if
//! fewer than `min_bytes` are available.
//!
//! Partitions are read in the order of the request or fetch session. The first partition with
//! records returns at least one complete batch; otherwise the response stays within the request's
//! size limit. Reading a partition also subscribes to its next change, so a waiting request re-reads
//! only the partitions that changed. In a fetch session, so does the next request.
//!
//! Reads never go past the high watermark (`read-past-hw`), and records are never parsed. With
//! `read_committed`, reads stop at the last stable offset and the response lists the aborted
//! transactions. A consumer with a rack may read from a follower (`fetch_rack`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_base::ids::{BrokerId, Offset, PartitionId, PartitionIndex, Term, TopicId};
use ottla_log::{AbortedTxn, FetchedBatches, pooled};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame::decode_request;
use ottla_protocol::messages::fetch::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint,
    PartitionData,
};
use ottla_protocol::messages::{FetchRequest, FetchResponse};
use ottla_protocol::value::Records;
use ottla_replica::watermarks::{ReadyList, Watermarks};
use ottla_replica::{ReadFailure, ReadLimit, RepairWait, Replica};
use ottla_state::access::{Operation, Quota};
use ottla_state::metadata::names::NAME_BYTES_MAX;
use tokio::sync::watch;
use tokio::time::Instant;

use super::fetch_rack::{RECHECK_INTERVAL, RackFetch, SEND_BACK_DELAY};
use super::fetch_session::{
    CLOSE_EPOCH, ChangeTracker, FetchPosition, IdleConditions, PartitionFetchResult, PartitionKey,
    PendingFetch, SessionRequest, TopicKey,
};
use crate::brokers::BrokerEndpoint;
use crate::call::Call;
use crate::error;
use crate::memory::MemoryPermit;
use crate::reply::{ConnectionError, Reply, ReplySlot};

/// The first version that identifies topics by id (KIP-516).
const IDS_FROM: i16 = 13;
/// The first version whose error responses include the current leader (KIP-951).
const LEADER_FROM: i16 = 16;
/// The last version that does not support `KAFKA_STORAGE_ERROR`.
const NO_STORAGE_ERROR_UPTO: i16 = 5;
/// The maximum fetch wait in a secured cluster. Permissions are checked before the wait, so this
/// bounds how long a fetch can outlive a revoked ACL.
const SECURED_WAIT_MS_MAX: u64 = 30_000;

/// Handles one Fetch request. The read starts once all earlier replies on the connection have been
/// written.
///
/// # Errors
/// Fails if the request body is malformed.
pub async fn handle(
    call: &Call,
    body: Bytes,
    memory: &mut MemoryPermit,
    closed: watch::Receiver<bool>,
) -> Result<ReplySlot, ConnectionError> {
    let request = decode_request::<FetchRequest>(body, call.version())?;
    let partitions = request
        .topics
        .iter()
        .map(|topic| topic.partitions.len())
        .sum();
    call.context
        .request_memory
        .grow_for_responses(memory, partitions)
        .await?;
    let call = call.clone();
    Ok(ReplySlot::later(execute_fetch(call, request, closed)))
}

async fn execute_fetch(
    mut call: Call,
    request: FetchRequest,
    closed: watch::Receiver<bool>,
) -> Reply {
    let now = Instant::now();
    let mut max_wait = u64::try_from(request.max_wait_ms).unwrap_or(0);
    if call.is_enforced || call.context.security.is_configured {
        // Read the enforcement flag again, because this request may have been queued behind others.
        call.is_enforced = call
            .context
            .controller
            .read(|controller| controller.access().is_enforced);
        max_wait = max_wait.min(SECURED_WAIT_MS_MAX);
    }

    let size = |bytes: i32| usize::try_from(bytes).unwrap_or(0);
    let max_bytes = size(request.max_bytes).min(bytes_max(&call));
    let is_replica = request.replica_id >= 0 || request.replica_state.replica_id >= 0;
    let as_replica = is_replica.then(|| call.check_cluster(Operation::ClusterAction));
    // A client that is over its quota gets no records, no matter how many connections it opens.
    let is_throttled = call.charge(Quota::FetchedBytes, 0);
    let min_bytes = size(request.min_bytes).min(max_bytes);
    let read_committed = request.isolation_level > 0;

    let context = Arc::clone(&call.context);
    let rack = RackFetch::new(&context, &request, now).filter(|_| !is_replica);
    let (ticket, wanted) = match context
        .sessions
        .start(to_session_request(&call, request), now)
    {
        Ok(begun) => begun,
        Err(error_code) => {
            context.metrics.error(call.header.api.key(), error_code.0);
            return call.respond(FetchResponse {
                error_code,
                ..Default::default()
            });
        }
    };

    let mut fetch = Fetch {
        parts: resolve(&call, wanted, as_replica),
        call,
        read_committed,
        is_throttled,
        max_bytes,
        min_bytes,
        bytes: 0,
        unfilled_bytes: 0,
        patience: RepairWait::default(),
        now,
        list: None,
        session: None,
        rack,
        has_known_partition: false,
        has_failure: false,
    };
    fetch.add_changed_partitions(&ticket, as_replica);
    let deadline = now + Duration::from_millis(max_wait);
    fetch.run(&ticket, deadline, closed).await;
    if fetch.finish_rack() && fetch.bytes == 0 {
        tokio::time::sleep_until(deadline.min(Instant::now() + SEND_BACK_DELAY)).await;
    }
    context
        .metrics
        .fetched(u64::try_from(fetch.bytes).expect("a length fits in a u64"));
    for part in &fetch.parts {
        part.count_traffic(&fetch.call);
    }
    let tracker = fetch.finish_session();
    let Fetch {
        call, parts, bytes, ..
    } = fetch;
    call.charge(Quota::FetchedBytes, bytes);

    let finished =
        context
            .sessions
            .finish_tracked(ticket, into_results(parts), tracker, Instant::now());
    for answer in finished
        .answers
        .iter()
        .filter(|answer| answer.data.error_code.is_error())
    {
        context
            .metrics
            .error(call.header.api.key(), answer.data.error_code.0);
    }
    let mut response = FetchResponse {
        error_code: finished.error,
        session_id: finished.session_id,
        ..Default::default()
    };
    add_results(&call, finished.answers, &mut response);
    call.respond(response)
}

/// Returns the maximum number of record bytes in one response, regardless of the limit that the
/// client requests.
pub(super) fn bytes_max(call: &Call) -> usize {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a rate is positive, and the cast saturates"
    )]
    let by_quota = call
        .bucket(Quota::FetchedBytes)
        .map(|bucket| bucket.per_second() as usize);
    call.context
        .limits
        .fetch_bytes
        .min(by_quota.unwrap_or(usize::MAX))
}

fn to_session_request(call: &Call, request: FetchRequest) -> SessionRequest {
    let uses_ids = call.version() >= IDS_FROM;
    let count = request
        .topics
        .iter()
        .map(|topic| topic.partitions.len())
        .sum();
    let mut wanted = Vec::with_capacity(count);
    for topic in request.topics {
        let key = if uses_ids {
            TopicKey::Id(topic.topic_id)
        } else {
            TopicKey::Name(topic.topic)
        };
        wanted.extend(topic.partitions.iter().map(|partition| {
            let want = FetchPosition {
                offset: partition.fetch_offset,
                max_bytes: partition.partition_max_bytes,
                current_epoch: partition.current_leader_epoch,
                last_fetched_epoch: partition.last_fetched_epoch,
            };
            (
                PartitionKey {
                    topic: key.clone(),
                    partition: partition.partition,
                },
                want,
            )
        }));
    }

    // Do not use a session if a topic name is too long to be valid, because the session would keep
    // that name in memory.
    let is_long = |(key, _): &(PartitionKey, _)| matches!(&key.topic, TopicKey::Name(name) if name.len() > NAME_BYTES_MAX);
    let session_epoch = if wanted.iter().any(is_long) {
        CLOSE_EPOCH
    } else {
        request.session_epoch
    };
    let mut forgotten = Vec::new();
    for topic in request.forgotten_topics_data {
        let key = if uses_ids {
            TopicKey::Id(topic.topic_id)
        } else {
            TopicKey::Name(topic.topic)
        };
        forgotten.extend(topic.partitions.iter().map(|partition| PartitionKey {
            topic: key.clone(),
            partition: *partition,
        }));
    }
    SessionRequest {
        session_id: request.session_id,
        session_epoch,
        uses_ids,
        wanted,
        forgotten,
    }
}

/// Whether a requested partition can be read on this broker.
enum PartitionLocation {
    /// The topic or partition does not exist, or the client may not read it. This does not end the
    /// wait for the other partitions.
    Unknown,
    /// The partition exists, but this broker cannot serve it now.
    Unserved,
    /// The partition has a replica on this broker.
    Here(Arc<Replica>),
}

/// One partition of a fetch request, with the data read from it so far.
struct PartitionRead {
    /// Identifies the partition in notifications: its place in the session if the request is
    /// incremental, and otherwise its index in the request.
    token: usize,
    /// Whether the last read succeeded and found the client at the end of the log.
    is_idle: bool,
    /// Whether the last read was from a follower in the client's rack.
    is_followed: bool,
    key: PartitionKey,
    want: FetchPosition,
    place: PartitionLocation,
    bytes: usize,
    /// The unused part of the partition's limit, if the read stopped before the end of the log.
    unfilled_bytes: usize,
    /// The offset after the last batch that was read.
    next_offset: Offset,
    data: PartitionData,
}

impl PartitionRead {
    /// Locates a partition, given the result of authorizing and looking up its topic.
    fn new(
        call: &Call,
        token: usize,
        key: PartitionKey,
        want: FetchPosition,
        topic: Result<TopicId, ErrorCode>,
    ) -> Self {
        let (place, error_code) = locate(call, &key, topic);
        let mut data = empty(key.partition, error_code);
        match (&place, topic) {
            (PartitionLocation::Unknown, _) => data.aborted_transactions = Some(Vec::new()),
            (PartitionLocation::Unserved, Ok(topic)) => {
                data.current_leader = current_leader(call, partition_id(topic, &key));
            }
            _ => {}
        }
        Self {
            token,
            is_idle: false,
            is_followed: false,
            key,
            want,
            place,
            bytes: 0,
            unfilled_bytes: 0,
            next_offset: Offset(0),
            data,
        }
    }

    /// Adds the batches that were read to the traffic of the topic and the client. Records are
    /// counted by their offsets, because the batches are not parsed.
    fn count_traffic(&self, call: &Call) {
        if let PartitionLocation::Here(replica) = &self.place
            && self.bytes > 0
        {
            let offsets = u64::try_from(self.next_offset.0 - self.want.offset).unwrap_or(0);
            replica.traffic().fetched(self.bytes as u64, offsets);
            call.traffic().fetched(self.bytes as u64, offsets);
        }
    }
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

/// Returns the result for a partition whose replica could not be read.
fn failed(call: &Call, id: PartitionId, code: ErrorCode) -> PartitionData {
    // The topic may have been deleted while this request waited.
    let is_gone =
        code == ErrorCode::NOT_LEADER_OR_FOLLOWER && !call.context.controller.has_partition(id);
    let code = if is_gone {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    } else {
        code
    };
    PartitionData {
        current_leader: current_leader(call, id),
        ..empty(id.partition.0, code)
    }
}

fn current_leader(call: &Call, id: PartitionId) -> LeaderIdAndEpoch {
    let (leader_id, leader_epoch) = call.context.leader_hint(id);
    LeaderIdAndEpoch {
        leader_id,
        leader_epoch,
    }
}

fn partition_id(topic: TopicId, key: &PartitionKey) -> PartitionId {
    PartitionId {
        topic,
        partition: PartitionIndex(key.partition),
    }
}

/// Authorizes and locates each requested partition. If the client claims to be a replica,
/// `as_replica` is the result of its `ClusterAction` check. As in Kafka, a replica needs no other
/// permission.
fn resolve(
    call: &Call,
    wanted: Vec<(PartitionKey, FetchPosition)>,
    as_replica: Option<Result<(), ErrorCode>>,
) -> Vec<PartitionRead> {
    // The partitions of a topic are usually adjacent, so cache the last topic's authorization and
    // lookup.
    let mut last: Option<(TopicKey, Result<TopicId, ErrorCode>)> = None;
    let mut parts = Vec::with_capacity(wanted.len());
    for (index, (key, want)) in wanted.into_iter().enumerate() {
        let topic = match &last {
            Some((topic, id)) if *topic == key.topic => *id,
            _ => {
                let id = authorize_topic(call, &key.topic, as_replica);
                last = Some((key.topic.clone(), id));
                id
            }
        };
        parts.push(PartitionRead::new(call, index, key, want, topic));
    }
    parts
}

fn authorize_topic(
    call: &Call,
    topic: &TopicKey,
    as_replica: Option<Result<(), ErrorCode>>,
) -> Result<TopicId, ErrorCode> {
    match (as_replica, topic) {
        (Some(allowed), _) => allowed.map_err(|_| ErrorCode::TOPIC_AUTHORIZATION_FAILED)?,
        (None, TopicKey::Name(name)) => call.check_topic(Operation::Read, name)?,
        (None, TopicKey::Id(id)) => call.check_topic_id(Operation::Read, *id)?,
    }
    match topic {
        TopicKey::Name(name) => call
            .context
            .controller
            .topic_id(name)
            .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        TopicKey::Id(id) => Ok(*id),
    }
}

fn locate(
    call: &Call,
    key: &PartitionKey,
    topic: Result<TopicId, ErrorCode>,
) -> (PartitionLocation, ErrorCode) {
    let topic = match topic {
        Ok(topic) => topic,
        Err(code) => return (PartitionLocation::Unknown, code),
    };
    let id = partition_id(topic, key);
    if let Some(replica) = call.context.replicas.get(id) {
        return (PartitionLocation::Here(replica), ErrorCode::NONE);
    }
    if !call.context.controller.has_partition(id) {
        let is_unknown_id = matches!(key.topic, TopicKey::Id(_))
            && !call
                .context
                .controller
                .read(|controller| controller.topic_by_id(topic).is_some());
        let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        return (
            PartitionLocation::Unknown,
            if is_unknown_id {
                ErrorCode::UNKNOWN_TOPIC_ID
            } else {
                unknown
            },
        );
    }
    (
        PartitionLocation::Unserved,
        error::missing_partition(&call.context, id),
    )
}

struct Fetch {
    call: Call,
    parts: Vec<PartitionRead>,
    read_committed: bool,
    /// Whether the client is over its quota, in which case no records are read.
    is_throttled: bool,
    max_bytes: usize,
    min_bytes: usize,
    /// The number of record bytes read across all partitions.
    bytes: usize,
    /// The sum of [`PartitionRead::unfilled_bytes`]. Waiting would not fill them, so as in Kafka they
    /// count toward `min_bytes`.
    unfilled_bytes: usize,
    /// The time budget for waiting on repairs of corrupt ranges, shared by all partitions of the
    /// request.
    patience: RepairWait,
    /// The time at which leases are checked. Idle partitions share one reading of the clock.
    now: Instant,
    /// The list that each read subscribes to, or `None` if later changes are of no interest.
    list: Option<Arc<ReadyList>>,
    /// Set if the request is incremental.
    session: Option<SessionReads>,
    /// Set if the client is a consumer with a rack.
    rack: Option<Box<RackFetch>>,
    /// Whether the request or its session has a partition that is not unknown.
    has_known_partition: bool,
    /// Whether such a partition has an error, a diverging epoch or a redirect, which ends the wait.
    has_failure: bool,
}

/// The state of an incremental request, which reads only some of its session's partitions.
struct SessionReads {
    tracker: ChangeTracker,
    /// The index in [`Fetch::parts`] of each partition that has been read, by token.
    indexes: BTreeMap<usize, usize>,
}

impl Fetch {
    /// If the request is incremental, adds the partitions of its session that may have changed.
    fn add_changed_partitions(
        &mut self,
        ticket: &PendingFetch,
        as_replica: Option<Result<(), ErrorCode>>,
    ) {
        let call = &self.call;
        let authorize = |topic: TopicKey| {
            let id = authorize_topic(call, &topic, as_replica);
            (topic, id)
        };
        let capture = |topics: Vec<TopicKey>| IdleConditions {
            lease_generation: call.context.node.lease_generation(self.now),
            replicas_version: call.context.replicas.version(),
            follower_version: self
                .rack
                .as_ref()
                .and_then(|it| it.follower_version.clone()),
            read_committed: self.read_committed,
            topics: topics.into_iter().map(authorize).collect(),
        };
        let Some(changed) = ticket.changed_partitions(capture) else {
            return;
        };

        let (tracker, mut indexes) = (changed.tracker, BTreeMap::new());
        self.parts.reserve_exact(changed.partitions.len());
        for (token, key, want) in changed.partitions {
            let topic = tracker.topic(&key.topic);
            indexes.insert(token, self.parts.len());
            self.parts
                .push(PartitionRead::new(call, token, key, want, topic));
        }
        self.has_known_partition = changed.has_idle;
        if let Some(rack) = &mut self.rack {
            rack.has_followed = tracker.has_followed;
        }
        self.list = Some(Arc::clone(&tracker.list));
        self.session = Some(SessionReads { tracker, indexes });
    }

    /// Reads the partitions, then waits until there is enough data, a partition has an error, the
    /// client disconnects or the deadline passes.
    async fn run(
        &mut self,
        ticket: &PendingFetch,
        deadline: Instant,
        mut closed: watch::Receiver<bool>,
    ) {
        let is_known = |part: &PartitionRead| !matches!(part.place, PartitionLocation::Unknown);
        self.has_known_partition |= self.parts.iter().any(is_known);
        if self.list.is_none() && deadline > self.now {
            self.list = Some(ReadyList::new());
        }
        for index in 0..self.parts.len() {
            if self.session.is_none() && self.can_respond() {
                self.list = None;
            }
            self.read(index).await;
        }
        if self.can_respond() || deadline <= self.now {
            return;
        }
        let Some(list) = self.list.clone() else {
            return;
        };

        let time_is_up = tokio::time::sleep_until(self.next_check(deadline));
        let is_closed = async { drop(closed.wait_for(|closed| *closed).await) };
        tokio::pin!(time_is_up, is_closed);
        while !self.can_respond() {
            let is_due = tokio::select! {
                biased;
                () = &mut is_closed => return,
                () = list.wait() => false,
                () = &mut time_is_up => true,
            };
            if is_due && time_is_up.deadline() >= deadline {
                return;
            }
            self.now = Instant::now();
            let mut tokens = list.take();
            let is_outdated = is_due && self.add_outdated_followers(&mut tokens);
            for token in tokens {
                if let Some(index) = self.index_of(ticket, token) {
                    self.read(index).await;
                }
            }
            if is_outdated && self.session.is_some() {
                // The session's next request checks its idle partitions.
                return;
            }
            let next = self.next_check(deadline);
            if is_due || next < time_is_up.deadline() {
                time_is_up.as_mut().reset(next);
            }
        }
    }

    /// Returns when the wait ends, or is interrupted to check the followers that serve the request.
    fn next_check(&self, deadline: Instant) -> Instant {
        match &self.rack {
            Some(rack) if rack.has_followed => deadline.min(self.now + RECHECK_INTERVAL),
            _ => deadline,
        }
    }

    /// Returns whether a follower may have become unable to serve. If so, adds the partitions that
    /// were read from followers to `tokens`.
    fn add_outdated_followers(&mut self, tokens: &mut BTreeSet<usize>) -> bool {
        let rack = self.rack.as_mut();
        let is_outdated = rack.is_some_and(|it| it.refresh_versions(&self.call.context, self.now));
        if is_outdated {
            let followed = self.parts.iter().filter(|part| part.is_followed);
            tokens.extend(followed.map(|part| part.token));
        }
        is_outdated
    }

    /// Completes the results for a consumer with a rack. Returns whether any of them sends it back
    /// to a leader.
    fn finish_rack(&mut self) -> bool {
        let Some(rack) = &self.rack else {
            return false;
        };
        rack.count(&self.call.context, self.bytes);
        if let Some(session) = &mut self.session {
            session.tracker.has_followed = rack.has_followed;
        }
        let mut is_sent_back = false;
        for part in &mut self.parts {
            let replica = match &part.place {
                PartitionLocation::Here(replica) => Some(&**replica),
                PartitionLocation::Unserved => None,
                PartitionLocation::Unknown => continue,
            };
            is_sent_back |= rack.send_back(&self.call.context, replica, &part.want, &mut part.data);
        }
        is_sent_back
    }

    /// Returns the index of the partition that a notification refers to. Adds the partition to the
    /// request if it was idle in the session until now.
    fn index_of(&mut self, ticket: &PendingFetch, token: usize) -> Option<usize> {
        let Some(session) = &mut self.session else {
            return Some(token);
        };
        if let Some(index) = session.indexes.get(&token) {
            return Some(*index);
        }

        let (key, want) = ticket.partition_at(token)?;
        let topic = session.tracker.topic(&key.topic);
        let mut part = PartitionRead::new(&self.call, token, key, want, topic);
        if let Ok(topic) = topic
            && !matches!(part.place, PartitionLocation::Here(_))
        {
            // The replica was closed during the wait, so end the wait as a failed read would.
            let id = partition_id(topic, &part.key);
            part.place = PartitionLocation::Unserved;
            part.data = failed(&self.call, id, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let index = self.parts.len();
        session.indexes.insert(token, index);
        self.parts.push(part);
        Some(index)
    }

    /// If the request is incremental, restores the session's order of the partitions and returns
    /// the tracker for the next request.
    fn finish_session(&mut self) -> Option<ChangeTracker> {
        let mut tracker = self.session.take()?.tracker;
        self.parts.sort_unstable_by_key(|part| part.token);
        for part in self.parts.iter().filter(|part| !part.is_idle) {
            tracker.mark_unread(part.token);
        }
        Some(tracker)
    }

    /// Returns whether the response can be sent without waiting any longer.
    fn can_respond(&self) -> bool {
        self.bytes + self.unfilled_bytes >= self.min_bytes
            || self.is_throttled
            || self.has_failure
            || !self.has_known_partition
    }

    /// Reads the partition at `index` from its fetch offset, replacing the result of any earlier
    /// read.
    async fn read(&mut self, index: usize) {
        let part = &mut self.parts[index];
        let PartitionLocation::Here(replica) = &part.place else {
            self.has_failure |= matches!(part.place, PartitionLocation::Unserved);
            return;
        };
        replica.mark_in_use(self.now);
        self.bytes -= std::mem::take(&mut part.bytes);
        self.unfilled_bytes -= std::mem::take(&mut part.unfilled_bytes);

        let is_copied = self.call.session.listener.config.protocol.has_tls();
        if is_copied {
            // Check the copy limit on every read, because many waiting fetches can wake at the same
            // time.
            self.max_bytes = self.max_bytes.min(pooled::response_bytes_max());
            self.min_bytes = self.min_bytes.min(self.max_bytes);
        }
        let left = if self.is_throttled {
            0
        } else {
            self.max_bytes.saturating_sub(self.bytes)
        };
        // Always return the first batch in full, even if it exceeds the limit. Otherwise the client
        // could never get past that batch.
        let bytes = left.min(usize::try_from(part.want.max_bytes).unwrap_or(0));
        let limit = ReadLimit {
            bytes,
            whole_first: self.bytes == 0 && !self.is_throttled,
            is_copied,
        };

        let subscriber = self.list.as_ref().map(|list| (list, part.token));
        let mut marks = replica.watermarks_at(self.now, subscriber);
        part.is_followed = marks.term.is_none() && self.rack.as_ref().is_some_and(|it| it.is_local);
        let position = match &mut self.rack {
            Some(rack) if part.is_followed => {
                let (context, committed) = (&self.call.context, self.read_committed);
                rack.validate_at_follower(context, replica, &mut marks, &part.want, committed)
                    .map(|()| None)
            }
            _ => validate_position(replica, marks, &part.want),
        };
        let redirect = match (&self.rack, &position) {
            (Some(rack), Ok(None)) => rack.redirect(&self.call, replica, &marks, &part.want),
            _ => None,
        };
        let (offset, mut aborted) = (Offset(part.want.offset), Vec::new());
        let visible_end = if self.read_committed {
            marks.last_stable()
        } else {
            marks.high_watermark
        };
        part.is_idle = matches!(position, Ok(None)) && offset >= visible_end && redirect.is_none();
        let read = match position {
            Ok(None) if part.is_idle || redirect.is_some() => {
                Ok((FetchedBatches::default(), EpochEndOffset::default()))
            }
            Ok(None) => {
                // Box the reads so that a waiting fetch does not pay for the size of their futures.
                let patience = &mut self.patience;
                let read = if self.read_committed {
                    let read =
                        Box::pin(replica.read_committed(marks, offset, limit, patience)).await;
                    read.map(|(fetched, found)| {
                        aborted = found;
                        // kafkajs needs aborted transactions sorted by first offset, or it delivers
                        // aborted records.
                        aborted.sort_by_key(|transaction| transaction.first);
                        fetched
                    })
                } else {
                    Box::pin(replica.read(marks, offset, limit, patience)).await
                };
                // The read may have waited for the disk.
                self.now = Instant::now();
                read.map(|fetched| (fetched, EpochEndOffset::default()))
                    .map_err(|failure| {
                        let code = read_error_code(&self.call, replica, &failure);
                        // The leader may be able to read what a follower cannot.
                        match part.is_followed && !matches!(failure, ReadFailure::Store(_)) {
                            true => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                            false => code,
                        }
                    })
            }
            Ok(Some(diverging)) => Ok((FetchedBatches::default(), diverging)),
            Err(code) => Err(code),
        };

        part.data = match read {
            Ok((fetched, diverging_epoch)) => {
                part.bytes = fetched.bytes;
                part.next_offset = fetched.next_offset;
                self.bytes += fetched.bytes;
                if self.bytes > 0 && offset.max(fetched.next_offset) < visible_end {
                    part.unfilled_bytes = limit.bytes.saturating_sub(fetched.bytes);
                    self.unfilled_bytes += part.unfilled_bytes;
                }
                PartitionData {
                    partition_index: part.key.partition,
                    high_watermark: marks.high_watermark.0,
                    last_stable_offset: marks.last_stable().0,
                    log_start_offset: marks.log_start.0,
                    diverging_epoch,
                    preferred_read_replica: redirect.map_or(-1, |broker| broker.0),
                    aborted_transactions: self
                        .read_committed
                        .then(|| aborted.into_iter().map(to_aborted_transaction).collect()),
                    records: Some(Records::from(fetched.slices)),
                    ..Default::default()
                }
            }
            Err(code) => failed(&self.call, replica.id(), code),
        };
        self.has_failure |= part.data.error_code != ErrorCode::NONE
            || part.data.diverging_epoch.epoch >= 0
            || redirect.is_some();
        // A read from the object store ends with its chunk, so waiting would not add to it.
        if part.bytes > 0 && offset < marks.local_start {
            self.min_bytes = 0;
        }
    }
}

fn to_aborted_transaction(aborted: AbortedTxn) -> AbortedTransaction {
    AbortedTransaction {
        producer_id: aborted.producer.0,
        first_offset: aborted.first.0,
    }
}

/// Validates the client's epochs and fetch offset (KIP-320). Returns the diverging epoch and its
/// end offset if the client's log diverges from this one.
fn validate_position(
    replica: &Replica,
    marks: Watermarks,
    want: &FetchPosition,
) -> Result<Option<EpochEndOffset>, ErrorCode> {
    error::leader_epoch(marks.term, want.current_epoch)?;
    if want.last_fetched_epoch >= 0 {
        let epoch = u64::try_from(want.last_fetched_epoch).expect("not negative");
        let (found, end) = replica
            .end_offset_for_epoch(Term(epoch))
            .ok_or(ErrorCode::OFFSET_OUT_OF_RANGE)?;
        if want.offset < marks.log_start.0 {
            return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        }
        if found < Term(epoch) || end.0 < want.offset {
            return Ok(Some(EpochEndOffset {
                epoch: found.epoch(),
                end_offset: end.0,
            }));
        }
    }
    if want.offset < marks.log_start.0 {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    // Between the high watermark and the log end offset, an offset is valid, but there is nothing
    // to read yet.
    if want.offset > marks.high_watermark.0 && want.offset > replica.log().state().log_end_offset.0
    {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    Ok(None)
}

/// Returns the error code for a failed read. Logs the failure unless the offset was out of range or
/// the replica has stopped.
fn read_error_code(call: &Call, replica: &Replica, failure: &ReadFailure) -> ErrorCode {
    let code = error::replica_read(failure);
    if !matches!(
        code,
        ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::NOT_LEADER_OR_FOLLOWER
    ) {
        tracing::warn!(partition = %replica.id(), peer = %call.peer, error = %failure, "a fetch failed");
    }
    code
}

/// Returns the partition results in response order, with unknown partitions last.
fn into_results(parts: Vec<PartitionRead>) -> Vec<PartitionFetchResult> {
    let mut answers = Vec::with_capacity(parts.len());
    let mut nowhere = Vec::new();
    for PartitionRead {
        key,
        want,
        place,
        data,
        ..
    } in parts
    {
        let list = if matches!(place, PartitionLocation::Unknown) {
            &mut nowhere
        } else {
            &mut answers
        };
        list.push(PartitionFetchResult { key, want, data });
    }
    answers.append(&mut nowhere);
    answers
}

/// Adds the partition results to the response, grouped by topic, along with the endpoints of any
/// leaders that they refer to.
fn add_results(call: &Call, answers: Vec<PartitionFetchResult>, response: &mut FetchResponse) {
    let version = call.version();
    let mut last: Option<TopicKey> = None;
    let mut leaders = BTreeSet::new();
    for PartitionFetchResult { key, mut data, .. } in answers {
        let moved = matches!(
            data.error_code,
            ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH
        );
        if version < LEADER_FROM || !moved {
            data.current_leader = LeaderIdAndEpoch::default();
        }
        if data.current_leader.leader_id >= 0 {
            leaders.insert(data.current_leader.leader_id);
        }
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
        response
            .responses
            .last_mut()
            .expect("pushed above")
            .partitions
            .push(data);
    }

    let known = leaders
        .into_iter()
        .filter_map(|leader| call.session.endpoint(&call.context, BrokerId(leader)));
    response.node_endpoints = known
        .map(
            |BrokerEndpoint {
                 id,
                 host,
                 port,
                 rack,
             }| NodeEndpoint {
                node_id: id.0,
                host,
                port,
                rack,
            },
        )
        .collect();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiting_fetch_is_at_most_two_kibibytes() {
        fn future_bytes<A, B, C, F>(_: impl FnOnce(A, B, C) -> F) -> usize {
            size_of::<F>()
        }
        let bytes = future_bytes(execute_fetch);
        assert!(bytes <= 2 << 10, "{bytes} bytes: box the large futures");
    }
}
