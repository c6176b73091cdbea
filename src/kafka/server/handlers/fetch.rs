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

mod messages;
mod partition;
mod read;
mod scan;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{FetchRequest, FetchResponse};
use ottla_replica::RepairWait;
use ottla_replica::watermarks::ReadyList;
use ottla_state::access::{Operation, Quota};
use tokio::sync::watch;
use tokio::time::Instant;

use self::messages::{add_results, into_results, to_session_request};
use self::partition::{
    PartitionLocation, PartitionRead, authorize_topic, failed, partition_id, resolve,
};
use super::fetch_rack::{RECHECK_INTERVAL, RackFetch, SEND_BACK_DELAY};
use super::fetch_session::{ChangeTracker, IdleConditions, PendingFetch, TopicKey};
use crate::call::Call;
use crate::memory::MemoryPermit;
use crate::reply::{ConnectionError, Reply, ReplySlot};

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
    let request = call.decode::<FetchRequest>(body)?;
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
            .read(|it| it.access_in(call.namespace()).is_enforced);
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
    let tenant = call.session.tenant().cloned();
    let sessions = tenant.as_ref().map_or(&context.sessions, |it| &it.sessions);
    let (ticket, wanted) = match sessions.start(to_session_request(&call, request), now) {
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

    let finished = sessions.finish_tracked(ticket, into_results(parts), tracker, Instant::now());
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
        .buckets(Quota::FetchedBytes)
        .map(|bucket| bucket.per_second() as usize)
        .min();
    let most = call
        .context
        .limits
        .fetch_bytes
        .min(by_quota.unwrap_or(usize::MAX));
    match call
        .session
        .is_multiplexed
        .load(std::sync::atomic::Ordering::Relaxed)
    {
        true => most.min(crate::multiplex_limits::RESPONSE_BYTES_MAX),
        false => most,
    }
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
            is_sent_back |= rack.send_back(&self.call, replica, &part.want, &mut part.data);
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
            let id = partition_id(self.call.context.controller.source_of(topic), &part.key);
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
