//! Questions to the source about its topics and their leaders.

pub(crate) mod offsets;

use ottla_admin_client::links::MirrorState;
use ottla_admin_client::links::view::{View, Whom};
use ottla_base::flaws::Flaw;
use ottla_base::ids::{PartitionId, TopicId};
use ottla_client::{Client, Pipelining};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::value::Text;

use crate::environment::{Environment, MirroredTopic, SOURCE_TIMEOUT};
use crate::error::Result;
use crate::tracker::{Fault, RESYNC};

/// Bounds a mirror's offsets. A gap takes one filler for each 2^31 offsets, so also the fillers of a log.
pub(crate) const OFFSET_MAX: i64 = 1 << 46;
/// For requests that are small.
pub(crate) const PIPELINED: Pipelining = Pipelining {
    window: 64,
    patience: SOURCE_TIMEOUT,
};

/// A partition at the source, and its leader.
#[derive(Clone, Debug)]
pub(crate) struct SourcePartition {
    pub(crate) topic: Text,
    pub(crate) topic_id: TopicId,
    pub(crate) index: i32,
    pub(crate) leader: i32,
    pub(crate) epoch: i32,
}

/// The source's metadata of some topics.
#[derive(Default)]
pub(crate) struct SourceTopics(pub(crate) View);

impl SourceTopics {
    pub(crate) async fn all(
        environment: &Environment,
        client: &mut Client,
        whom: Whom,
    ) -> Result<Self> {
        Self::read(environment, client, None, whom).await
    }

    pub(crate) async fn of(
        environment: &Environment,
        client: &mut Client,
        topics: &[MirroredTopic],
        whom: Whom,
    ) -> Result<Self> {
        let names = Vec::from_iter(topics.iter().map(|it| it.name.as_str()));
        Self::read(environment, client, Some(&names), whom).await
    }

    pub(crate) async fn read(
        environment: &Environment,
        client: &mut Client,
        names: Option<&[&str]>,
        whom: Whom,
    ) -> Result<Self> {
        let is_credulous = environment.has_flaw(Flaw::LinkOneBrokerBelieved);
        let whom = if is_credulous { Whom::Any } else { whom };
        Ok(Self(Box::pin(View::read(client, names, whom)).await?))
    }

    /// Returns the topic of this name, unless the source reports an error for it.
    pub(crate) fn listed(&self, name: &str) -> Option<&MetadataResponseTopic> {
        (self.0.topics.get(name)).filter(|it| !it.error_code.is_error())
    }

    /// Returns the topic that a mirror was created from.
    pub(crate) fn origin_of(
        &self,
        mirror: &MirroredTopic,
    ) -> Result<&MetadataResponseTopic, Fault> {
        let topic = self
            .0
            .topics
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
