//! ListOffsets: returns the earliest or latest offset of partitions, or looks up offsets by
//! timestamp.

use std::collections::HashMap;
use std::time::Duration;

use futures::StreamExt;
use ottla_base::ids::{Offset, PartitionId, PartitionIndex, Term, Timestamp, TopicId};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use ottla_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ottla_protocol::value::Text;
use ottla_replica::Replica;
use ottla_state::access::Operation;
use tokio::time::{Instant, timeout_at};

use crate::call::Call;
use crate::error;

/// The first version whose responses include leader epochs.
const EPOCH_FROM: i16 = 4;
/// The replica id that consumers send. A client with any other replica id can see offsets above the
/// high watermark.
const CONSUMER: i32 = -1;
/// The replica id of Kafka's debugging consumer. For this id, the broker reports its own replica's
/// offsets even if it is not the leader.
const THIS_REPLICA: i32 = -2;
const UNKNOWN: i64 = -1;
/// How long lookups wait for the object store at most. Clients give up after 30 seconds.
const STORE_TIMEOUT: Duration = Duration::from_secs(20);
/// The number of one request's lookups that wait for the object store at a time.
const CONCURRENT_STORE_LOOKUPS: usize = 16;

/// The offset that a request's timestamp field selects. Negative timestamps are sentinel values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OffsetQuery {
    Latest,
    Earliest,
    MaxTimestamp,
    EarliestLocal,
    /// The last offset in the object store.
    LatestTiered,
    /// The first offset that is not uploaded yet.
    EarliestPending,
    Time(Timestamp),
}

impl OffsetQuery {
    /// Decodes the timestamp field. Returns `None` for a sentinel value that this API version does
    /// not support.
    fn from_wire(timestamp: i64, version: i16) -> Option<Self> {
        let (wanted, from) = match timestamp {
            -1 => (Self::Latest, 0),
            -2 => (Self::Earliest, 0),
            -3 => (Self::MaxTimestamp, 7),
            -4 => (Self::EarliestLocal, 8),
            -5 => (Self::LatestTiered, 9),
            -6 => (Self::EarliestPending, 11),
            0.. => (Self::Time(Timestamp(timestamp)), 0),
            _ => return None,
        };
        (version >= from).then_some(wanted)
    }
}

/// The result of an offset lookup.
struct OffsetLookup {
    offset: i64,
    timestamp: i64,
    epoch: Option<Term>,
}

/// Handles one ListOffsets request.
pub async fn handle(call: &Call, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let mut counts: HashMap<(Text, i32), usize> = HashMap::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            *counts
                .entry((topic.name.clone(), partition.partition_index))
                .or_default() += 1;
        }
    }

    let mut places: HashMap<Text, usize> = HashMap::new();
    let mut topics: Vec<ListOffsetsTopicResponse> = Vec::new();
    let (replica_id, read_committed) = (request.replica_id, request.isolation_level > 0);
    let mut deferred = Vec::new();
    for topic in request.topics {
        let id = call.context.controller.source_id(&topic.name);
        let allowed = call.check_topic(Operation::Describe, &topic.name);
        let place = *places.entry(topic.name.clone()).or_insert_with(|| {
            topics.push(ListOffsetsTopicResponse {
                name: topic.name.clone(),
                ..Default::default()
            });
            topics.len() - 1
        });
        for asked in topic.partitions {
            // A partition that is listed more than once gets a single `INVALID_REQUEST` result.
            let found = match (
                counts.remove(&(topic.name.clone(), asked.partition_index)),
                allowed,
            ) {
                (None, _) => continue,
                (_, Err(code)) => Err(code),
                (Some(1), _) if may_need_store(call, id, &asked) => {
                    let partitions = &mut topics[place].partitions;
                    deferred.push((place, partitions.len(), id, asked));
                    partitions.push(ListOffsetsPartitionResponse::default());
                    continue;
                }
                (Some(1), _) => look_up_offset(call, id, &asked, replica_id, read_committed).await,
                (Some(_), _) => Err(ErrorCode::INVALID_REQUEST),
            };
            topics[place]
                .partitions
                .push(partition_response(call, asked.partition_index, found));
        }
    }

    let asked_timeout = u64::try_from(request.timeout_ms).ok().filter(|ms| *ms > 0);
    let timeout = asked_timeout.map_or(STORE_TIMEOUT, Duration::from_millis);
    let deadline = Instant::now() + timeout.min(STORE_TIMEOUT);
    let mut lookups = futures::stream::iter(deferred)
        .map(|(place, at, id, asked)| async move {
            let lookup = look_up_offset(call, id, &asked, replica_id, read_committed);
            let found = timeout_at(deadline, lookup).await;
            let found = found.unwrap_or(Err(ErrorCode::REQUEST_TIMED_OUT));
            (
                place,
                at,
                partition_response(call, asked.partition_index, found),
            )
        })
        .buffer_unordered(CONCURRENT_STORE_LOOKUPS);
    while let Some((place, at, response)) = lookups.next().await {
        topics[place].partitions[at] = response;
    }

    topics.sort_by_key(|topic| {
        topic
            .partitions
            .iter()
            .any(|it| it.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED)
    });
    ListOffsetsResponse {
        topics,
        ..Default::default()
    }
}

fn partition_response(
    call: &Call,
    partition_index: i32,
    found: Result<OffsetLookup, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    match found {
        Err(error_code) => {
            call.context
                .metrics
                .error(call.header.api.key(), error_code.0);
            ListOffsetsPartitionResponse {
                partition_index,
                error_code,
                ..Default::default()
            }
        }
        Ok(found) => ListOffsetsPartitionResponse {
            partition_index,
            error_code: ErrorCode::NONE,
            timestamp: found.timestamp,
            offset: found.offset,
            leader_epoch: match found.epoch {
                Some(epoch) if call.version() >= EPOCH_FROM => epoch.epoch(),
                _ => -1,
            },
        },
    }
}

async fn look_up_offset(
    call: &Call,
    topic: Option<TopicId>,
    asked: &ListOffsetsPartition,
    replica_id: i32,
    read_committed: bool,
) -> Result<OffsetLookup, ErrorCode> {
    let wanted = OffsetQuery::from_wire(asked.timestamp, call.version())
        .ok_or(ErrorCode::UNSUPPORTED_VERSION)?;
    let topic = topic.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let id = PartitionId {
        topic,
        partition: PartitionIndex(asked.partition_index),
    };
    let replica = call
        .context
        .replicas
        .get(id)
        .ok_or_else(|| error::missing_partition(&call.context, id))?;
    let marks = replica.watermarks();
    // Lag exporters and the console list the offsets of idle partitions, which must stay idle.
    if marks.term.is_none() && replica_id != THIS_REPLICA {
        replica.mark_in_use(Instant::now());
    }
    if replica_id != THIS_REPLICA {
        error::leader_epoch(marks.term, asked.current_leader_epoch)?;
    }

    let end = match replica_id {
        CONSUMER if read_committed => marks.last_stable(),
        CONSUMER => marks.high_watermark,
        _ => replica.log().state().log_end_offset,
    };
    let at = |offset: Offset, epoch| OffsetLookup {
        offset: offset.0,
        timestamp: UNKNOWN,
        epoch,
    };
    Ok(match wanted {
        OffsetQuery::Latest => at(end, marks.term),
        OffsetQuery::Earliest => at(marks.log_start, replica.epoch_at(marks.log_start)),
        OffsetQuery::EarliestLocal => {
            let offset = marks.log_start.max(marks.local_start);
            at(offset, replica.epoch_at(offset))
        }
        OffsetQuery::LatestTiered => match replica.tiered_end().filter(|end| end.0 > 0) {
            Some(end) => at(end.plus(-1), replica.epoch_at(end.plus(-1))),
            None => at(Offset(UNKNOWN), None),
        },
        OffsetQuery::EarliestPending if replica.config().tiering.is_enabled => {
            let offset = replica
                .tiered_end()
                .unwrap_or_default()
                .max(marks.log_start);
            at(offset, replica.epoch_at(offset))
        }
        OffsetQuery::EarliestPending => at(Offset(UNKNOWN), None),
        OffsetQuery::MaxTimestamp | OffsetQuery::Time(_) => {
            Box::pin(by_time(&replica, wanted, marks.log_start, end)).await?
        }
    })
}

async fn by_time(
    replica: &Replica,
    wanted: OffsetQuery,
    start: Offset,
    end: Offset,
) -> Result<OffsetLookup, ErrorCode> {
    let found = match wanted {
        OffsetQuery::Time(timestamp) => replica.offset_for_time(timestamp, start, end).await,
        _ => replica.max_timestamp(start, end).await,
    };
    let found = found.map_err(|failure| error::replica_read(&failure))?;
    Ok(OffsetLookup {
        offset: found.map_or(UNKNOWN, |it| it.offset.0),
        timestamp: found.map_or(UNKNOWN, |it| it.timestamp.0),
        epoch: found.and_then(|it| it.epoch),
    })
}

/// Returns whether a lookup may have to wait for the object store.
fn may_need_store(call: &Call, topic: Option<TopicId>, asked: &ListOffsetsPartition) -> bool {
    let query = OffsetQuery::from_wire(asked.timestamp, call.version());
    let partition = PartitionIndex(asked.partition_index);
    matches!(
        query,
        Some(OffsetQuery::MaxTimestamp | OffsetQuery::Time(_))
    ) && topic
        .and_then(|topic| call.context.replicas.get(PartitionId { topic, partition }))
        .is_some_and(|replica| replica.local_start() > replica.log_start())
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_timestamps_require_the_api_version_that_introduced_them() {
        assert_eq!(OffsetQuery::from_wire(-1, 1), Some(OffsetQuery::Latest));
        assert_eq!(OffsetQuery::from_wire(-2, 1), Some(OffsetQuery::Earliest));
        assert_eq!(
            (OffsetQuery::from_wire(-3, 6), OffsetQuery::from_wire(-3, 7)),
            (None, Some(OffsetQuery::MaxTimestamp))
        );
        assert_eq!(
            (OffsetQuery::from_wire(-4, 7), OffsetQuery::from_wire(-4, 8)),
            (None, Some(OffsetQuery::EarliestLocal))
        );
        assert_eq!(
            (OffsetQuery::from_wire(-5, 8), OffsetQuery::from_wire(-5, 9)),
            (None, Some(OffsetQuery::LatestTiered))
        );
        assert_eq!(
            (
                OffsetQuery::from_wire(-6, 10),
                OffsetQuery::from_wire(-6, 11)
            ),
            (None, Some(OffsetQuery::EarliestPending))
        );
        assert_eq!(OffsetQuery::from_wire(-7, 11), None);
        assert_eq!(
            OffsetQuery::from_wire(0, 1),
            Some(OffsetQuery::Time(Timestamp(0)))
        );
    }
}
