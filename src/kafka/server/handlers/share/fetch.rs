//! ShareFetch: commits the request's acknowledgements, then acquires records or waits for some.
//!
//! A request checks only the partitions of its session that may have records, and responds as soon
//! as it has acquired any.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::PartitionId;
use ottla_log::pooled;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::share_fetch::{
    AcquiredRecords, PartitionData, ShareFetchableTopicResponse,
};
use ottla_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use ottla_protocol::value::Text;
use ottla_queue::{
    AcquiredBatches, BROKER_PARTITIONS_MAX, FetchLimits, PendingFetch, QueueError,
    SESSION_PARTITIONS_MAX, ShareSession,
};
use ottla_state::access::Quota;
use tokio::sync::watch;
use tokio::time::{Duration, Instant, sleep_until};

use super::session::{
    self, Acknowledgements, LeaderHints, PendingAcknowledgements, error_fields, partition_id,
};
use crate::call::Call;
use crate::handlers::fetch::bytes_max;
use crate::reply::{ConnectionError, Reply, ReplySlot};

/// The acquire mode in which `max_records` is exact (KIP-1206).
const RECORD_LIMIT_MODE: i8 = 1;
/// The maximum wait. It bounds how long a fetch can outlive a change of the ACLs' enforcement.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The wait of a fetch whose partitions fail as they did before, so that its client does not spin.
const REPEATED_ERROR_WAIT: Duration = Duration::from_millis(50);
/// The wait of a member that is kept from records because of a last delivery. It is short because
/// some clients fetch from one broker at a time.
const HELD_BACK_WAIT: Duration = Duration::from_millis(20);
/// The minimum wait of a member that holds records.
const HOLDER_WAIT_MIN: Duration = Duration::from_millis(5);

/// Handles one ShareFetch request. The session advances at once, so that pipelined requests keep
/// their order. Records are acquired once all earlier replies on the connection have been written.
///
/// # Errors
/// Fails if the request body is malformed.
pub fn handle(
    call: &Call,
    body: Bytes,
    closed: watch::Receiver<bool>,
) -> Result<ReplySlot, ConnectionError> {
    let request = call.decode::<ShareFetchRequest>(body)?;
    Ok(match ShareFetch::begin(call, request) {
        Ok((fetch, pending)) => ReplySlot::later(fetch.run(pending, closed)),
        Err(error) => {
            let (error_code, error_message) = error_fields(call, Err(error));
            ReplySlot::Ready(call.respond(ShareFetchResponse {
                error_code,
                error_message,
                ..Default::default()
            }))
        }
    })
}

struct ShareFetch {
    call: Call,
    session: Arc<ShareSession>,
    lock_holder: Text,
    max_wait: Duration,
    /// What may still be acquired.
    limits: FetchLimits,
    results: BTreeMap<PartitionId, PartitionData>,
    bytes: usize,
    /// Whether there are records, or an error that the client does not know yet.
    has_news: bool,
    has_error: bool,
}

fn check_request(request: &ShareFetchRequest) -> Result<(), QueueError> {
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let limits = [
        request.max_wait_ms,
        request.min_bytes,
        request.max_bytes,
        request.max_records,
    ];
    let why = if request.share_session_epoch == 0
        && partitions.any(|it| !it.acknowledgement_batches.is_empty())
    {
        "A request that opens a share session cannot acknowledge records."
    } else if request.is_renew_ack && limits != [0; 4] {
        "MaxWaitMs, MinBytes, MaxBytes and MaxRecords must be 0 if IsRenewAck is set."
    } else if !(0..=RECORD_LIMIT_MODE).contains(&request.share_acquire_mode) {
        "Unknown ShareAcquireMode."
    } else {
        return Ok(());
    };
    Err(QueueError::new(ErrorCode::INVALID_REQUEST, why))
}

impl ShareFetch {
    fn begin(
        call: &Call,
        mut request: ShareFetchRequest,
    ) -> Result<(Self, PendingAcknowledgements), QueueError> {
        let (group, member) = (request.group_id.take(), request.member_id.take());
        let identity = session::session_request(call, group, member, request.share_session_epoch)?;
        check_request(&request)?;
        if !request.lock_holder.is_empty() {
            session::check_member_id(&request.lock_holder)?;
        }
        let session = call.context.queues.session(&identity)?;

        let is_exact = request.share_acquire_mode == RECORD_LIMIT_MODE;
        let mut fetch = Self {
            call: call.clone(),
            session: Arc::clone(&session),
            lock_holder: request.lock_holder,
            max_wait: Duration::from_millis(request.max_wait_ms.try_into().unwrap_or(0))
                .min(WAIT_MAX),
            limits: FetchLimits {
                records: request.max_records.into(),
                bytes: usize::try_from(request.max_bytes)
                    .unwrap_or(0)
                    .min(bytes_max(call)),
                is_exact,
                range_records: if is_exact {
                    i64::MAX
                } else {
                    request.batch_size.into()
                },
                is_copied: call.session.listener.config.protocol.has_tls(),
            },
            results: BTreeMap::new(),
            bytes: 0,
            has_news: false,
            has_error: false,
        };

        let mut acknowledgements = Acknowledgements::new();
        for topic in request.topics {
            for partition in topic.partitions {
                let id = partition_id(topic.topic_id, partition.partition_index);
                // One error is enough, however many partitions do not fit.
                if !session.add(id) && !fetch.has_error {
                    let why = format!(
                        "A share session has at most {SESSION_PARTITIONS_MAX} partitions, and all \
                         sessions of a broker have at most {BROKER_PARTITIONS_MAX}."
                    );
                    fetch.fail(id, QueueError::new(ErrorCode::INVALID_REQUEST, why));
                }
                // As in Kafka, the first response of a session lists all its partitions.
                if request.share_session_epoch == 0 && fetch.has_capacity() && session.contains(id)
                {
                    fetch.result(id);
                }
                if !partition.acknowledgement_batches.is_empty() {
                    acknowledgements
                        .entry(id)
                        .or_default()
                        .extend(partition.acknowledgement_batches);
                }
            }
        }
        for topic in request.forgotten_topics_data {
            for index in topic.partitions {
                call.context
                    .queues
                    .forget(&session, partition_id(topic.topic_id, index));
            }
        }
        let pending = session::acknowledge(
            call,
            (&identity, &session),
            acknowledgements,
            request.is_renew_ack,
        );
        Ok((fetch, pending))
    }

    async fn run(
        mut self,
        pending: PendingAcknowledgements,
        closed: watch::Receiver<bool>,
    ) -> Reply {
        let deadline = Instant::now() + self.max_wait;
        for (id, outcome) in session::await_commits(pending).await {
            self.has_news |= outcome.is_err();
            let fields = error_fields(&self.call, outcome);
            let result = self.result(id);
            (
                result.acknowledge_error_code,
                result.acknowledge_error_message,
            ) = fields;
        }

        let context = Arc::clone(&self.call.context);
        // Read the enforcement flag again, because this request may have been queued behind others.
        self.call.is_enforced = context
            .controller
            .read(|it| it.access_in(self.call.namespace()).is_enforced);
        let records_max = self.limits.records;
        // A client that is over its quota gets no records, no matter how many connections it opens.
        if self.has_capacity() && !self.call.charge(Quota::FetchedBytes, 0) {
            self.acquire_or_wait(context.queues.begin_fetch(&self.session), deadline, closed)
                .await;
        }
        context.metrics.fetched(self.bytes as u64);
        if self.bytes > 0 {
            let records = records_max.abs_diff(self.limits.records);
            self.call.traffic().fetched(self.bytes as u64, records);
        }
        self.call.charge(Quota::FetchedBytes, self.bytes);
        self.respond()
    }

    fn has_capacity(&self) -> bool {
        self.limits.records > 0 && self.limits.bytes > 0
    }

    async fn acquire_or_wait(
        &mut self,
        mut fetch: PendingFetch,
        mut deadline: Instant,
        mut closed: watch::Receiver<bool>,
    ) {
        loop {
            let is_reserved = self
                .call
                .context
                .queues
                .is_reserved_elsewhere(&self.session, &mut fetch)
                .await;
            while !is_reserved
                && self.has_capacity()
                && !self.session.has_ended()
                && !*closed.borrow()
                && let Some(id) = fetch.next_partition()
            {
                if self.session.contains(id) {
                    let is_hurried = self.has_news || Instant::now() >= deadline;
                    self.acquire(&mut fetch, id, is_hurried).await;
                } else {
                    fetch.skip(id);
                }
            }
            if self.has_news || self.session.has_ended() || self.session.is_empty() {
                return;
            }

            let now = Instant::now();
            if self.has_error {
                deadline = deadline.min(now + REPEATED_ERROR_WAIT);
            }
            if fetch.is_held_back {
                // Let other members have this session's wakeups in the meantime.
                drop(fetch);
                return sleep_until(deadline.min(now + HELD_BACK_WAIT)).await;
            }
            // Clients send no acknowledgements while a fetch is pending, and with order by key the
            // fetch may be waiting for exactly those.
            if let Some(since) = self.call.context.queues.holding_since(&self.session) {
                deadline = deadline.min(now + HOLDER_WAIT_MIN.max((now - since) / 4));
            }
            if now >= deadline {
                return;
            }
            tokio::select! {
                biased;
                _ = closed.wait_for(|closed| *closed) => return,
                () = fetch.wait() => {}
                () = sleep_until(deadline) => return,
            }
        }
    }

    async fn acquire(&mut self, fetch: &mut PendingFetch, id: PartitionId, is_hurried: bool) {
        if self.limits.is_copied {
            self.limits.bytes = self.limits.bytes.min(pooled::response_bytes_max());
        }
        let acquired = match session::authorize_read(&self.call, id) {
            Ok(()) => {
                Box::pin(self.call.context.queues.acquire(
                    &self.session,
                    fetch,
                    id,
                    &self.lock_holder,
                    self.limits,
                    is_hurried,
                ))
                .await
            }
            Err(error) => Err(error),
        };
        match acquired {
            Ok(acquired) => {
                self.session.set_error(id, ErrorCode::NONE);
                acquired.into_iter().for_each(|it| self.add_records(id, it));
            }
            Err(error) => {
                fetch.defer(id);
                self.fail(id, error);
            }
        }
    }

    fn add_records(&mut self, id: PartitionId, acquired: AcquiredBatches) {
        let bytes: usize = acquired.slices.iter().map(Bytes::len).sum();
        self.limits.records -= acquired.records();
        self.limits.bytes = match acquired.is_last_delivery {
            true => 0,
            false => self.limits.bytes.saturating_sub(bytes),
        };
        self.bytes += bytes;
        self.has_news = true;

        let ranges = acquired.ranges.into_iter().map(|range| AcquiredRecords {
            first_offset: range.offsets.start,
            last_offset: range.offsets.end - 1,
            delivery_count: range.deliveries,
        });
        let result = self.result(id);
        (result.acquired_records, result.records) = (ranges.collect(), acquired.slices.into());
    }

    fn fail(&mut self, id: PartitionId, error: QueueError) {
        self.has_news |= self.session.set_error(id, error.code);
        self.has_error = true;
        let fields = error_fields(&self.call, Err(error));
        let result = self.result(id);
        (result.error_code, result.error_message) = fields;
    }

    fn result(&mut self, id: PartitionId) -> &mut PartitionData {
        let partition_index = id.partition.0;
        self.results.entry(id).or_insert_with(|| PartitionData {
            partition_index,
            ..Default::default()
        })
    }

    fn respond(self) -> Reply {
        let (call, mut hints) = (&self.call, LeaderHints::default());
        let results = self.results.into_iter().map(|(id, mut result)| {
            result.current_leader = hints.of(
                call,
                id,
                &[result.error_code, result.acknowledge_error_code],
            );
            (id, result)
        });
        let topics = session::by_topic(results).into_iter();
        call.respond(ShareFetchResponse {
            acquisition_lock_timeout_ms: session::lock_duration_ms(call, &self.session),
            responses: topics
                .map(|(topic_id, partitions)| ShareFetchableTopicResponse {
                    topic_id,
                    partitions,
                })
                .collect(),
            node_endpoints: hints.endpoints(call),
            ..Default::default()
        })
    }
}
