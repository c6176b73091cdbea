//! Requests that must go to partition leaders. Each leader gets one request, and the responses are
//! merged.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use ottla_net::BoxFuture;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::{FetchPartition, FetchTopic};
use ottla_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::messages::{FetchRequest, ListOffsetsRequest};
use tokio::time::{Instant, sleep};

use crate::cluster::Client;
use crate::error::ClientError;

/// Long enough for a leadership transfer, and short enough for a console page.
const LEADER_CHANGE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(100);

fn is_leader_change(error: &ClientError) -> bool {
    matches!(error, ClientError::NoLeader { .. })
        || error.code() == Some(ErrorCode::NOT_LEADER_OR_FOLLOWER)
}

/// The position to look up with ListOffsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Start,
    /// The offset after the last committed record.
    End,
    /// The first record at or after a timestamp, in milliseconds since the epoch.
    Time(i64),
}

/// The ListOffsets result for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedOffset {
    /// The offset, or -1 if no record is at or after the requested timestamp.
    pub offset: i64,
    /// The record's timestamp, or -1.
    pub timestamp: i64,
}

impl Client {
    /// Fails with a retriable error unless the latest Metadata response lists a partition's leader.
    /// `topic` may be older than that response, or name broker -1.
    pub(crate) fn check_leader(
        &self,
        topic: &MetadataResponseTopic,
        partition: i32,
        leader: i32,
    ) -> Result<(), ClientError> {
        if self.brokers().contains_key(&leader) {
            return Ok(());
        }
        Err(ClientError::NoLeader {
            topic: topic.name.as_deref().unwrap_or_default().to_owned(),
            partition,
        })
    }

    /// Looks up an offset in each of the given partitions of a topic. Follows leaders that have
    /// changed since `topic` was read.
    ///
    /// # Errors
    /// Fails if a partition has no leader, or if a leader does not respond or returns an error.
    pub async fn list_offsets(
        &mut self,
        topic: &MetadataResponseTopic,
        partitions: &[i32],
        what: OffsetSpec,
    ) -> Result<BTreeMap<i32, ListedOffset>, ClientError> {
        let deadline = Instant::now() + self.timeout().min(LEADER_CHANGE_TIMEOUT);
        let mut topic = Cow::Borrowed(topic);
        loop {
            match self.list_offsets_once(&topic, partitions, what).await {
                Err(error) if is_leader_change(&error) && Instant::now() < deadline => {}
                outcome => return outcome,
            }
            sleep(RETRY_DELAY).await;
            let name = topic.name.clone().unwrap_or_default();
            if let Ok(newer) = self.try_topic(&name, false, Some(partitions)).await {
                topic = Cow::Owned(newer);
            }
        }
    }

    async fn list_offsets_once(
        &mut self,
        topic: &MetadataResponseTopic,
        partitions: &[i32],
        what: OffsetSpec,
    ) -> Result<BTreeMap<i32, ListedOffset>, ClientError> {
        let mut found = BTreeMap::new();
        for (leader, partitions) in group_by_leader(topic, partitions)? {
            self.check_leader(topic, partitions[0], leader)?;
            self.list_offsets_of(leader, topic, &partitions, what, &mut found)
                .await?;
        }
        Ok(found)
    }

    fn list_offsets_of<'a>(
        &'a mut self,
        leader: i32,
        topic: &'a MetadataResponseTopic,
        partitions: &'a [i32],
        what: OffsetSpec,
        found: &'a mut BTreeMap<i32, ListedOffset>,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let name = topic.name.clone().unwrap_or_default();
            let timestamp = match what {
                OffsetSpec::Start => -2,
                OffsetSpec::End => -1,
                OffsetSpec::Time(timestamp) => timestamp,
            };
            let query = |partition: &i32| ListOffsetsPartition {
                partition_index: *partition,
                current_leader_epoch: -1,
                timestamp,
            };
            let request = ListOffsetsRequest {
                replica_id: -1,
                isolation_level: self.reads_committed().into(),
                topics: vec![ListOffsetsTopic {
                    name: name.clone(),
                    partitions: partitions.iter().map(query).collect(),
                }],
                ..ListOffsetsRequest::default()
            };

            let timeout = self.timeout();
            let connection = self.broker(leader).await?;
            let response = connection.call(&request, timeout).await?;
            for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
                let index = partition.partition_index;
                if partition.error_code.is_error() {
                    let what = format!("ListOffsets of partition {index} of topic {name}");
                    return Err(connection.refused(&what, partition.error_code, None));
                }
                found.insert(
                    index,
                    ListedOffset {
                        offset: partition.offset,
                        timestamp: partition.timestamp,
                    },
                );
            }

            match partitions.iter().find(|index| !found.contains_key(index)) {
                None => Ok(()),
                Some(index) => Err(ClientError::Missing {
                    broker: connection.broker().to_owned(),
                    api: ottla_protocol::api::ApiKey::ListOffsets,
                    what: format!("partition {index} of topic {name}"),
                }),
            }
        })
    }
}

/// Builds a Fetch request for the given partitions and offsets of a topic. The request does not
/// wait for data, and uses `read_uncommitted`.
pub fn fetch_request(
    topic: &MetadataResponseTopic,
    offsets: impl Iterator<Item = (i32, i64)>,
    max_bytes: i32,
    partition_max_bytes: i32,
) -> FetchRequest {
    let partition = |(partition, fetch_offset)| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes,
        ..FetchPartition::default()
    };
    let (name, partitions) = (
        topic.name.clone().unwrap_or_default(),
        offsets.map(partition).collect(),
    );
    let topics = vec![FetchTopic {
        topic: name,
        topic_id: topic.topic_id,
        partitions,
    }];
    FetchRequest {
        max_bytes,
        topics,
        ..FetchRequest::default()
    }
}

/// Groups the given partitions of a topic by leader. A leader can be -1 or offline, so a caller must
/// check that [`Client::brokers`] has it.
///
/// # Errors
/// Fails if one of the partitions does not exist.
pub fn group_by_leader(
    topic: &MetadataResponseTopic,
    partitions: &[i32],
) -> Result<BTreeMap<i32, Vec<i32>>, ClientError> {
    let mut leaders: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    let known = topic.partitions.iter();
    let leader_of: BTreeMap<_, _> = known.map(|it| (it.partition_index, it.leader_id)).collect();
    for &partition in partitions {
        let leader = leader_of
            .get(&partition)
            .ok_or_else(|| ClientError::NoPartition {
                topic: topic.name.as_deref().unwrap_or_default().to_owned(),
                partition,
                count: topic.partitions.len(),
            })?;
        leaders.entry(*leader).or_default().push(partition);
    }
    Ok(leaders)
}
