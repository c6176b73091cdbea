//! Questions to the source's leaders about the offsets and epochs of their logs.

use std::collections::BTreeMap;

use ottla_base::ids::{Offset, PartitionId};
use ottla_client::{Client, ClientError, Connection, Pipelining};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::messages::{
    ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
};
use ottla_protocol::value::Text;

use super::{PIPELINED, SourcePartition, SourceTopics, fault_of};
use crate::environment::{MirroredTopic, SOURCE_TIMEOUT};
use crate::error::Error;
use crate::tracker::{Fault, RESYNC};

pub(crate) const EARLIEST: i64 = -2;
pub(crate) const LATEST: i64 = -1;
/// The first version of OffsetForLeaderEpoch that consumers may use.
const EPOCHS_FROM: i16 = 3;

/// A leader epoch of the source, and the offset at which its records end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EpochEnd {
    pub(crate) epoch: i32,
    pub(crate) end: Offset,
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

impl From<&ListOffsetsResponse> for Responses<Offset> {
    fn from(response: &ListOffsetsResponse) -> Self {
        let mut all = BTreeMap::new();
        for topic in &response.topics {
            for it in &topic.partitions {
                let key = (topic.name.clone(), it.partition_index);
                all.insert(key, (it.error_code, Offset(it.offset)));
            }
        }
        Self(all)
    }
}

impl From<&OffsetForLeaderEpochResponse> for Responses<EpochEnd> {
    fn from(response: &OffsetForLeaderEpochResponse) -> Self {
        let mut all = BTreeMap::new();
        for topic in &response.topics {
            for it in &topic.partitions {
                let (epoch, end) = (it.leader_epoch, Offset(it.end_offset));
                let key = (topic.topic.clone(), it.partition);
                all.insert(key, (it.error_code, EpochEnd { epoch, end }));
            }
        }
        Self(all)
    }
}

fn by_topic<T>(items: impl Iterator<Item = (Text, T)>) -> impl Iterator<Item = (Text, Vec<T>)> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    items.for_each(|(topic, item)| topics.entry(topic).or_default().push(item));
    topics.into_iter()
}

fn offsets_request<'a>(
    partitions: impl Iterator<Item = &'a SourcePartition>,
    timestamp: i64,
) -> ListOffsetsRequest {
    let parts = partitions.map(|it| {
        let part = ListOffsetsPartition {
            partition_index: it.index,
            current_leader_epoch: it.epoch,
            timestamp,
        };
        (it.topic.clone(), part)
    });
    let topics = by_topic(parts).map(|(name, partitions)| ListOffsetsTopic { name, partitions });
    ListOffsetsRequest {
        replica_id: -1,
        topics: topics.collect(),
        ..Default::default()
    }
}

/// Asks for the latest epoch up to each given one, and its end offset (KIP-320).
fn epochs_request<'a>(
    asked: impl Iterator<Item = (&'a SourcePartition, i32)>,
) -> OffsetForLeaderEpochRequest {
    let parts = asked.map(|(it, leader_epoch)| {
        let part = OffsetForLeaderPartition {
            partition: it.index,
            current_leader_epoch: it.epoch,
            leader_epoch,
        };
        (it.topic.clone(), part)
    });
    let topics =
        by_topic(parts).map(|(topic, partitions)| OffsetForLeaderTopic { topic, partitions });
    OffsetForLeaderEpochRequest {
        replica_id: -1,
        topics: topics.collect(),
    }
}

fn knows_epochs(leader: &Connection) -> bool {
    (leader.version(ApiKey::OffsetForLeaderEpoch)).is_ok_and(|it| it >= EPOCHS_FROM)
}

pub(crate) async fn list_offsets(
    leader: &mut Connection,
    partitions: &[SourcePartition],
    timestamp: i64,
) -> Result<Responses<Offset>, ClientError> {
    let request = offsets_request(partitions.iter(), timestamp);
    Ok((&leader.call(&request, SOURCE_TIMEOUT).await?).into())
}

/// Returns `None` if nothing is asked, or the source is too old to answer.
pub(crate) async fn epoch_ends(
    leader: &mut Connection,
    asked: &[(SourcePartition, i32)],
) -> Result<Option<Responses<EpochEnd>>, ClientError> {
    if asked.is_empty() || !knows_epochs(leader) {
        return Ok(None);
    }
    let request = epochs_request(asked.iter().map(|(it, epoch)| (it, *epoch)));
    Ok(Some((&leader.call(&request, SOURCE_TIMEOUT).await?).into()))
}

/// Checks the source's answer about the epoch of a mirror's last batch.
pub(crate) fn check_continues(mirrored: EpochEnd, found: EpochEnd) -> Result<(), Fault> {
    let EpochEnd { epoch: last, end } = mirrored;
    if found.end.0 < 0 {
        Err(Fault::failed(format!(
            "the source does not know its leader epoch {last}; if it has lost records, {RESYNC}"
        )))
    } else if found.end < end {
        Err(truncated(found.end, end))
    } else if (0..last).contains(&found.epoch) {
        Err(Fault::diverged(format!(
            "the source has lost the records of its leader epoch {last}, which the mirror has up to offset {end}"
        )))
    } else {
        Ok(())
    }
}

pub(crate) fn truncated(end: Offset, mirrored: Offset) -> Fault {
    Fault::diverged(format!(
        "the source was truncated to offset {end}, but the mirror has its records up to offset {mirrored}"
    ))
}

/// Returns the leaders' log end offsets, if their logs continue the mirrors, whose last batches are
/// `last`. Records with `acks=1` may lie above the high watermark.
pub(crate) async fn log_ends(
    client: &mut Client,
    source: &SourceTopics,
    topics: &[MirroredTopic],
    last: &BTreeMap<PartitionId, EpochEnd>,
) -> BTreeMap<PartitionId, Result<Offset, Fault>> {
    let (mut ends, mut led) = (BTreeMap::new(), BTreeMap::<_, BTreeMap<_, _>>::new());
    for topic in topics {
        for id in topic.partition_ids() {
            match source.partition(topic, id) {
                Ok(it) => _ = led.entry(it.leader).or_default().insert(id, it),
                Err(fault) => _ = ends.insert(id, Err(fault)),
            }
        }
    }

    let how = Pipelining {
        window: 2,
        ..PIPELINED
    };
    let ask_watermarks =
        |leader, _: &Connection| vec![offsets_request(led[&leader].values(), LATEST)];
    let mut watermarks =
        (client.call_brokers(led.keys().copied().collect(), how, &ask_watermarks)).await;
    let ask_epochs = |leader, connection: &Connection| {
        let partitions: &BTreeMap<_, SourcePartition> = &led[&leader];
        let current = partitions.values().map(|it| (it, it.epoch));
        let mirrored = (partitions.iter()).filter_map(|(id, it)| Some((it, last.get(id)?.epoch)));
        match knows_epochs(connection) {
            true => vec![epochs_request(current), epochs_request(mirrored)],
            false => Vec::new(),
        }
    };
    let responsive = watermarks.iter().filter(|(_, it)| it.is_ok());
    let responsive = responsive.map(|(leader, _)| *leader).collect();
    let mut epochs = client.call_brokers(responsive, how, &ask_epochs).await;

    for (leader, partitions) in &led {
        let answers = watermarks
            .remove(leader)
            .expect("it was asked")
            .and_then(|listed| {
                let epochs = epochs.remove(leader).expect("it was asked")?;
                let epochs = Vec::from_iter(epochs.iter().map(Responses::from));
                Ok((Responses::from(&listed[0]), epochs))
            });
        let answers = answers.map_err(|it| Fault::from(Error::from(it)));
        for (id, partition) in partitions {
            let end = || {
                let (watermarks, epochs) = answers.as_ref().map_err(Fault::clone)?;
                let [current, mirrored] = &epochs[..] else {
                    return watermarks.of(partition);
                };
                if let Some(last) = last.get(id) {
                    check_continues(*last, mirrored.of(partition)?)?;
                }
                Ok(watermarks.of(partition)?.max(current.of(partition)?.end))
            };
            ends.insert(*id, end());
        }
    }
    ends
}
