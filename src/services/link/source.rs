//! Questions to the source about its topics and partitions.

use std::collections::BTreeMap;

use ottla_admin_client::links::MirrorState;
use ottla_base::ids::{PartitionId, TopicId};
use ottla_client::{Client, ClientError, Connection};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::messages::{ListOffsetsRequest, OffsetForLeaderEpochRequest};
use ottla_protocol::value::Text;

use crate::environment::{MirroredTopic, SOURCE_TIMEOUT};
use crate::error::{Error, Result};
use crate::tracker::{Fault, RESYNC};

pub(crate) const EARLIEST: i64 = -2;
pub(crate) const LATEST: i64 = -1;
/// The first version of OffsetForLeaderEpoch that consumers may use.
const EPOCHS_FROM: i16 = 3;
const TOPICS_PER_REQUEST: usize = 1_000;

/// A partition at the source, and its leader.
#[derive(Clone, Debug)]
pub(crate) struct SourcePartition {
    pub(crate) topic: Text,
    pub(crate) topic_id: TopicId,
    pub(crate) index: i32,
    pub(crate) leader: i32,
    pub(crate) epoch: i32,
}

/// The source's metadata of some topics, by name.
#[derive(Default)]
pub(crate) struct SourceTopics(pub(crate) BTreeMap<String, MetadataResponseTopic>);

impl SourceTopics {
    pub(crate) async fn all(client: &mut Client) -> Result<Self> {
        let mut all = Self::default();
        all.extend(client.metadata(None, false).await?.topics);
        Ok(all)
    }

    pub(crate) async fn of(client: &mut Client, topics: &[MirroredTopic]) -> Result<Self> {
        let mut all = Self::default();
        for topics in topics.chunks(TOPICS_PER_REQUEST) {
            let names = Vec::from_iter(topics.iter().map(|it| it.name.as_str()));
            all.extend(client.metadata(Some(&names), false).await?.topics);
        }
        Ok(all)
    }

    fn extend(&mut self, topics: Vec<MetadataResponseTopic>) {
        for mut topic in topics {
            topic.partitions.sort_by_key(|it| it.partition_index);
            self.0
                .insert(topic.name.as_deref().unwrap_or_default().to_owned(), topic);
        }
    }

    /// Returns the topic that a mirror was created from.
    pub(crate) fn origin_of(
        &self,
        mirror: &MirroredTopic,
    ) -> Result<&MetadataResponseTopic, Fault> {
        let topic = self
            .0
            .get(&mirror.name)
            .ok_or_else(|| Fault::waiting("the source did not list the topic"))?;
        let (known, deleted) = (&mirror.mirror.source_topic[..], MirrorState::SourceDeleted);
        match topic.error_code {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Err(Fault::new(
                deleted,
                "the source no longer has the topic; the mirror keeps its records until you delete it",
            )),
            code if code.is_error() => Err(fault_of(code)),
            _ if known != TopicId::ZERO.0 && known != topic.topic_id.0 => Err(Fault::new(
                deleted,
                format!("the topic was re-created at the source; {RESYNC}"),
            )),
            _ => Ok(topic),
        }
    }

    pub(crate) fn partition(
        &self,
        mirror: &MirroredTopic,
        id: PartitionId,
    ) -> Result<SourcePartition, Fault> {
        let (topic, index) = (self.origin_of(mirror)?, id.partition.0);
        let found = topic
            .partitions
            .binary_search_by_key(&index, |it| it.partition_index);
        let found = found
            .ok()
            .map(|at| &topic.partitions[at])
            .filter(|it| it.leader_id >= 0);
        let found =
            found.ok_or_else(|| Fault::waiting("the partition has no leader at the source"))?;
        Ok(SourcePartition {
            topic: mirror.name.clone().into(),
            topic_id: topic.topic_id,
            index,
            leader: found.leader_id,
            epoch: found.leader_epoch,
        })
    }
}

pub(crate) fn fault_of(code: ErrorCode) -> Fault {
    match code {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
            Fault::failed("the source denies access; allow the link's user to Read the topic")
        }
        code if code.is_retriable() => Fault::waiting(format!("the source returned {code}")),
        code => Fault::failed(format!("the source returned {code}; see its log")),
    }
}

/// A result for each of the partitions in a request.
pub(crate) struct Responses<T>(BTreeMap<(Text, i32), (ErrorCode, T)>);

impl<T: Copy> Responses<T> {
    pub(crate) fn of(&self, partition: &SourcePartition) -> Result<T, Fault> {
        match self.0.get(&(partition.topic.clone(), partition.index)) {
            Some((ErrorCode::NONE, value)) => Ok(*value),
            Some((code, _)) => Err(fault_of(*code)),
            None => Err(Fault::waiting(
                "the source omitted the partition from a response",
            )),
        }
    }
}

fn by_topic<T>(items: impl Iterator<Item = (Text, T)>) -> impl Iterator<Item = (Text, Vec<T>)> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    items.for_each(|(topic, item)| topics.entry(topic).or_default().push(item));
    topics.into_iter()
}

pub(crate) async fn list_offsets(
    leader: &mut Connection,
    partitions: &[SourcePartition],
    timestamp: i64,
) -> Result<Responses<i64>, ClientError> {
    let topics = by_topic(partitions.iter().map(|it| {
        (
            it.topic.clone(),
            ListOffsetsPartition {
                partition_index: it.index,
                current_leader_epoch: it.epoch,
                timestamp,
            },
        )
    }))
    .map(|(name, partitions)| ListOffsetsTopic { name, partitions })
    .collect();
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics,
        ..Default::default()
    };
    let mut all = BTreeMap::new();
    for topic in leader.call(&request, SOURCE_TIMEOUT).await?.topics {
        all.extend(topic.partitions.iter().map(|it| {
            (
                (topic.name.clone(), it.partition_index),
                (it.error_code, it.offset),
            )
        }));
    }
    Ok(Responses(all))
}

/// Returns the latest epoch up to each given one, and its end offset (KIP-320). Returns `None` if
/// nothing is asked, or the source is too old to answer.
pub(crate) async fn epoch_ends(
    leader: &mut Connection,
    asked: &[(SourcePartition, i32)],
) -> Result<Option<Responses<(i32, i64)>>, ClientError> {
    if asked.is_empty()
        || !leader
            .version(ApiKey::OffsetForLeaderEpoch)
            .is_ok_and(|it| it >= EPOCHS_FROM)
    {
        return Ok(None);
    }
    let topics = by_topic(asked.iter().map(|(it, epoch)| {
        (
            it.topic.clone(),
            OffsetForLeaderPartition {
                partition: it.index,
                current_leader_epoch: it.epoch,
                leader_epoch: *epoch,
            },
        )
    }))
    .map(|(topic, partitions)| OffsetForLeaderTopic { topic, partitions })
    .collect();
    let request = OffsetForLeaderEpochRequest {
        replica_id: -1,
        topics,
    };
    let mut all = BTreeMap::new();
    for topic in leader.call(&request, SOURCE_TIMEOUT).await?.topics {
        all.extend(topic.partitions.iter().map(|it| {
            (
                (topic.topic.clone(), it.partition),
                (it.error_code, (it.leader_epoch, it.end_offset)),
            )
        }));
    }
    Ok(Some(Responses(all)))
}

/// Checks the source's response to OffsetForLeaderEpoch for the epoch and the end of a mirror's
/// last batch.
pub(crate) fn check_continues(
    (last, mirrored): (i32, i64),
    (epoch, end): (i32, i64),
) -> Result<(), Fault> {
    if end < 0 {
        Err(Fault::failed(format!(
            "the source does not know its leader epoch {last}; if it has lost records, {RESYNC}"
        )))
    } else if end < mirrored {
        Err(truncated(end, mirrored))
    } else if (0..last).contains(&epoch) {
        Err(Fault::diverged(format!(
            "the source has lost the records of its leader epoch {last}, which the mirror has up to offset {mirrored}"
        )))
    } else {
        Ok(())
    }
}

pub(crate) fn truncated(end: i64, mirrored: i64) -> Fault {
    Fault::diverged(format!(
        "the source was truncated to offset {end}, but the mirror has its records up to offset {mirrored}"
    ))
}

/// The source's epoch and the end offset of each mirror's last batch.
type LastBatches = BTreeMap<PartitionId, (i32, i64)>;

/// Returns the leaders' log end offsets, if their logs continue the mirrors. Records with `acks=1`
/// may lie above the high watermark.
pub(crate) async fn log_ends(
    client: &mut Client,
    source: &SourceTopics,
    topics: &[MirroredTopic],
    last: &LastBatches,
) -> BTreeMap<PartitionId, Result<i64, Fault>> {
    let (mut ends, mut leaders) = (BTreeMap::new(), BTreeMap::<_, (Vec<_>, Vec<_>)>::new());
    for topic in topics {
        for id in topic.partition_ids() {
            match source.partition(topic, id) {
                Ok(it) => leaders.entry(it.leader).or_default().extend([(id, it)]),
                Err(fault) => _ = ends.insert(id, Err(fault)),
            }
        }
    }
    for (leader, (ids, partitions)) in leaders {
        let last = Vec::from_iter(ids.iter().map(|id| last.get(id).copied()));
        let found = log_ends_at(client, leader, &partitions, &last).await;
        let found = found.unwrap_or_else(|it| vec![Err(Error::from(it).into()); ids.len()]);
        ends.extend(ids.into_iter().zip(found));
    }
    ends
}

async fn log_ends_at(
    client: &mut Client,
    leader: i32,
    partitions: &[SourcePartition],
    last: &[Option<(i32, i64)>],
) -> Result<Vec<Result<i64, Fault>>, ClientError> {
    let leader = client.broker(leader).await?;
    let mirrored = Vec::from_iter(
        partitions
            .iter()
            .zip(last)
            .filter_map(|(it, last)| Some((it.clone(), (*last)?.0))),
    );
    let mirrored = epoch_ends(leader, &mirrored).await?;
    let watermarks = list_offsets(leader, partitions, LATEST).await?;
    let current = Vec::from_iter(partitions.iter().map(|it| (it.clone(), it.epoch)));
    let current = epoch_ends(leader, &current).await?;

    let ends = partitions.iter().zip(last).map(|(it, last)| {
        if let Some((last, ends)) = last.zip(mirrored.as_ref()) {
            check_continues(last, ends.of(it)?)?;
        }
        let (_, log_end) = current.as_ref().map_or(Ok((-1, -1)), |all| all.of(it))?;
        Ok(watermarks.of(it)?.max(log_end))
    });
    Ok(ends.collect())
}
