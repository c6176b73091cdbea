//! Fetches and commits a group's offsets, and computes its lag.

use std::collections::BTreeMap;

use crate::AdminError;
use ottla_client::{Client, ClientError, OffsetSpec};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse, OffsetFetchResponse};
use serde_json::{Value, json};

use crate::group_description::{Assignment, Group, describe_group};
use crate::offset_fetch;

/// A topic name and partition index.
pub type Partition = (String, i32);

/// A group's committed offset in one partition, with the partition's log start offset and high
/// watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionProgress {
    /// The committed offset, or `None` if the partition is assigned but has no commit yet, so only
    /// the member knows its position.
    pub committed: Option<i64>,
    /// The log start offset.
    pub start: i64,
    /// The high watermark.
    pub end: i64,
}

impl PartitionProgress {
    /// Returns the number of retained offsets that the group has not consumed, or `None` without a
    /// committed offset.
    pub fn lag(self) -> Option<i64> {
        self.committed
            .map(|committed| self.end.saturating_sub(committed.max(self.start)).max(0))
    }

    /// Returns the progress in `partition` as a JSON object.
    pub fn json(self, partition: &Partition) -> Value {
        json!({"topic": partition.0, "partition": partition.1, "committed": self.committed, "log_start_offset": self.start,
               "high_watermark": self.end, "lag": self.lag()})
    }

    /// Returns the progress in `partition` as a table row with the columns [`COLUMNS`].
    pub fn row(self, partition: &Partition) -> [String; 6] {
        let numbers = [self.committed, Some(self.start), Some(self.end), self.lag()];
        let [committed, start, end, lag] = numbers
            .map(|number| number.map_or_else(|| "-".to_owned(), |number| number.to_string()));
        [
            partition.0.clone(),
            partition.1.to_string(),
            committed,
            start,
            end,
            lag,
        ]
    }
}

/// The columns of [`PartitionProgress::row`].
pub const COLUMNS: [&str; 6] = [
    "TOPIC",
    "PARTITION",
    "COMMITTED",
    "LOG-START",
    "HIGH-WATERMARK",
    "LAG",
];

/// Returns every offset that a group has committed.
pub async fn committed(
    client: &mut Client,
    group: &str,
) -> Result<BTreeMap<Partition, i64>, ClientError> {
    Ok(commits(client, group)
        .await?
        .into_iter()
        .map(|(partition, (offset, _))| (partition, offset))
        .collect())
}

/// Returns every offset that a group has committed, each with its commit metadata.
pub async fn commits(
    client: &mut Client,
    group: &str,
) -> Result<BTreeMap<Partition, (i64, String)>, ClientError> {
    let mut coordinator = client.coordinator(group).await?;
    let version = client
        .broker(coordinator)
        .await?
        .version(ApiKey::OffsetFetch)?;
    let request = offset_fetch::requests(version, &[group], client.reads_committed()).remove(0);
    let code_of = |it: &OffsetFetchResponse| {
        Some(
            it.groups
                .first()
                .map_or(it.error_code, |group| group.error_code),
        )
    };
    let response = client
        .call_coordinator(group, &mut coordinator, &request, code_of)
        .await?;

    let outcome = offset_fetch::outcomes(&[group], &[response], &|_| true).remove(0);
    outcome.map_err(|code| ClientError::Refused {
        what: format!("OffsetFetch of group {group}"),
        code,
        message: None,
    })
}

/// Returns the group's progress in each partition that has a committed offset or is assigned to a
/// member.
///
/// Deleted topics are omitted.
pub async fn fetch_progress(
    client: &mut Client,
    name: &str,
    group: &Group,
) -> Result<BTreeMap<Partition, PartitionProgress>, AdminError> {
    let mut offsets: BTreeMap<Partition, Option<i64>> = BTreeMap::new();
    for member in &group.members {
        let Assignment::Partitions(share) = &member.share else {
            continue;
        };
        let all = share
            .iter()
            .flat_map(|(topic, partitions)| partitions.iter().map(|it| (topic.clone(), *it)));
        offsets.extend(all.map(|partition| (partition, None)));
    }
    offsets.extend(
        committed(client, name)
            .await?
            .into_iter()
            .map(|(partition, offset)| (partition, Some(offset))),
    );

    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in offsets.keys() {
        topics.entry(topic).or_default().push(*partition);
    }

    let mut standings = BTreeMap::new();
    for (name, partitions) in topics {
        let topic = match client.topic(name, false).await {
            Ok(topic) => topic,
            Err(error) if error.code().is_some() => continue,
            Err(error) => return Err(error.into()),
        };
        let (start, end) = bounds(client, &topic, &partitions).await?;
        for partition in partitions {
            let (Some(start), Some(end)) = (start.get(&partition), end.get(&partition)) else {
                continue;
            };
            let key = (name.to_owned(), partition);
            let standing = PartitionProgress {
                committed: offsets[&key],
                start: *start,
                end: *end,
            };
            standings.insert(key, standing);
        }
    }
    Ok(standings)
}

async fn bounds(
    client: &mut Client,
    topic: &MetadataResponseTopic,
    partitions: &[i32],
) -> Result<(BTreeMap<i32, i64>, BTreeMap<i32, i64>), ClientError> {
    let there: Vec<i32> = topic
        .partitions
        .iter()
        .map(|partition| partition.partition_index)
        .collect();
    let wanted: Vec<i32> = partitions
        .iter()
        .copied()
        .filter(|partition| there.contains(partition))
        .collect();
    let start = client
        .list_offsets(topic, &wanted, OffsetSpec::Start)
        .await?;
    let end = client.list_offsets(topic, &wanted, OffsetSpec::End).await?;
    let offsets = |found: BTreeMap<i32, ottla_client::ListedOffset>| {
        found
            .into_iter()
            .map(|(partition, found)| (partition, found.offset))
            .collect()
    };
    Ok((offsets(start), offsets(end)))
}

/// Returns a phrase such as "its 3 members" for messages, or `None` if the group is empty. A
/// group's offsets can be set only while it is empty.
pub async fn active_members(
    client: &mut Client,
    group: &str,
) -> Result<Option<String>, AdminError> {
    match describe_group(client, group).await {
        Ok(found) => Ok(match found.members.len() {
            0 => None,
            1 => Some("its member".to_owned()),
            more => Some(format!("its {more} members")),
        }),
        Err(AdminError::NoGroup(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Commits offsets for a group that has no members.
pub async fn commit(
    client: &mut Client,
    group: &str,
    offsets: &BTreeMap<Partition, i64>,
) -> Result<(), AdminError> {
    let offsets = offsets
        .iter()
        .map(|(partition, offset)| (partition.clone(), (*offset, String::new())))
        .collect();
    commit_with_metadata(client, group, &offsets).await
}

/// Commits offsets, each with its commit metadata, for a group that has no members.
pub async fn commit_with_metadata(
    client: &mut Client,
    group: &str,
    offsets: &BTreeMap<Partition, (i64, String)>,
) -> Result<(), AdminError> {
    let mut coordinator = client.coordinator(group).await?;
    let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
    for ((topic, partition), (offset, metadata)) in offsets {
        topics
            .entry(topic)
            .or_default()
            .push(OffsetCommitRequestPartition {
                partition_index: *partition,
                committed_offset: *offset,
                committed_metadata: Some(metadata.as_str().into()),
                ..Default::default()
            });
    }
    let topic =
        |(name, partitions): (&str, Vec<OffsetCommitRequestPartition>)| OffsetCommitRequestTopic {
            name: name.into(),
            partitions,
            ..Default::default()
        };
    let request = OffsetCommitRequest {
        group_id: group.into(),
        topics: topics.into_iter().map(topic).collect(),
        retention_time_ms: -1,
        ..Default::default()
    };

    let code_of = |it: &OffsetCommitResponse| {
        it.topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|it| it.error_code)
            .find(|code| code.is_error())
    };
    let response = client
        .call_coordinator(group, &mut coordinator, &request, code_of)
        .await?;
    let answers = response
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |it| (&topic.name, it)));
    for (topic, partition) in answers {
        if partition.error_code == ErrorCode::UNKNOWN_MEMBER_ID {
            return Err(non_empty_group(group, "the members that have just joined").into());
        }
        if partition.error_code.is_error() {
            let what = format!(
                "committing for group {group}, {topic} partition {}",
                partition.partition_index
            );
            return Err(ClientError::Refused {
                what,
                code: partition.error_code,
                message: None,
            }
            .into());
        }
    }
    Ok(())
}

/// Returns the error for setting the offsets of a non-empty group. Only the members of such a group
/// can commit.
pub fn non_empty_group(group: &str, members: &str) -> ClientError {
    let what = format!("setting the offsets of group {group}");
    ClientError::Refused {
        what,
        code: ErrorCode::NON_EMPTY_GROUP,
        message: Some(format!("stop {members} first")),
    }
}
