//! Reads the brokers, replicas and reassignments of a cluster, and changes reassignments.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin_client::cluster_status::{fetch_health, of_metadata};
use ottla_admin_client::health::{Broker, Partition};
use ottla_cli_common::connect::Failure;
use ottla_cli_common::outcome::Outcome;
use ottla_client::{Client, ClientError};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::alter_partition_reassignments::{
    ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::{
    AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest,
};

use super::selection::{Selection, TopicPartition, by_topic, id_list};

/// A reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Ongoing {
    /// The old and the new replicas.
    pub(super) replicas: Vec<i32>,
    pub(super) adding: Vec<i32>,
    pub(super) removing: Vec<i32>,
}

impl Ongoing {
    /// Returns the replicas from before the reassignment. Brokers do not report their old order.
    pub(super) fn source(&self) -> Vec<i32> {
        self.replicas_except(&self.adding)
    }

    pub(super) fn target(&self) -> Vec<i32> {
        self.replicas_except(&self.removing)
    }

    fn replicas_except(&self, others: &[i32]) -> Vec<i32> {
        let replicas = self.replicas.iter().copied();
        replicas.filter(|it| !others.contains(it)).collect()
    }
}

/// The reassignments in progress.
pub(super) type Reassignments = BTreeMap<TopicPartition, Ongoing>;

/// Lists the reassignments in progress. The broker catches up with the controller first, so
/// metadata that is fetched afterward is current.
pub(super) async fn list_reassignments(client: &mut Client) -> Result<Reassignments, ClientError> {
    let request = ListPartitionReassignmentsRequest::default();
    let response = client.call_any(&request).await?;
    let message = response.error_message.as_deref();
    ClientError::check("listing reassignments", response.error_code, message)?;

    let mut all = Reassignments::new();
    for topic in response.topics {
        for it in topic.partitions {
            let ongoing = Ongoing {
                replicas: it.replicas,
                adding: it.adding_replicas,
                removing: it.removing_replicas,
            };
            all.insert(
                TopicPartition::new(&topic.name, it.partition_index),
                ongoing,
            );
        }
    }
    Ok(all)
}

/// The result of [`alter_reassignments`].
pub(super) struct Altered {
    pub(super) accepted: BTreeSet<TopicPartition>,
    pub(super) outcomes: Vec<Outcome>,
}

/// Starts a reassignment for each partition, or cancels it if the replicas are `None`.
pub(super) async fn alter_reassignments(
    client: &mut Client,
    targets: Vec<(&TopicPartition, Option<Vec<i32>>)>,
) -> Result<Altered, ClientError> {
    let partitions = targets.into_iter().map(|(partition, replicas)| {
        let target = ReassignablePartition {
            partition_index: partition.index,
            replicas,
        };
        (partition, target)
    });
    let topics = by_topic(partitions).map(|(name, partitions)| ReassignableTopic {
        name: name.into(),
        partitions,
    });
    let request = AlterPartitionReassignmentsRequest {
        topics: topics.collect(),
        ..Default::default()
    };
    let response = client.call_any(&request).await?;
    let message = response.error_message.as_deref();
    ClientError::check("changing reassignments", response.error_code, message)?;

    let (mut accepted, mut outcomes) = (BTreeSet::new(), Vec::new());
    for topic in &response.responses {
        for it in &topic.partitions {
            let partition = TopicPartition::new(&topic.name, it.partition_index);
            let message = it.error_message.as_deref();
            outcomes.push(Outcome::new(&partition.to_string(), it.error_code, message));
            if !it.error_code.is_error() {
                accepted.insert(partition);
            }
        }
    }
    Ok(Altered { accepted, outcomes })
}

/// The partitions of some topics, including leaderless ones.
pub(super) struct Partitions(BTreeMap<String, BTreeMap<i32, Partition>>);

impl Partitions {
    /// Fails if one of the topics does not exist.
    pub(super) async fn fetch(
        client: &mut Client,
        topics: impl IntoIterator<Item = &str>,
    ) -> Result<Self, Failure> {
        let names = Vec::from_iter(topics.into_iter().collect::<BTreeSet<_>>());
        let mut all = BTreeMap::new();
        for topic in client.metadata(Some(&names), false).await?.topics {
            let name = topic.name.as_deref().unwrap_or_default().to_owned();
            if topic.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                return Err(Failure::NotFound(format!("topic {name} does not exist")));
            }
            ClientError::check(&format!("topic {name}"), topic.error_code, None)?;
            all.insert(
                name,
                of_metadata(topic).map(|it| (it.partition, it)).collect(),
            );
        }
        Ok(Self(all))
    }

    pub(super) fn get(&self, partition: &TopicPartition) -> Result<&Partition, ClientError> {
        let topic = self.0.get(&partition.topic);
        let found = topic.and_then(|it| it.get(&partition.index));
        found.ok_or_else(|| ClientError::NoPartition {
            topic: partition.topic.clone(),
            partition: partition.index,
            count: topic.map_or(0, BTreeMap::len),
        })
    }

    /// Returns the selected partitions. Fails if one does not exist.
    pub(super) fn select(
        &self,
        selections: &[Selection],
    ) -> Result<BTreeSet<TopicPartition>, ClientError> {
        let mut selected = BTreeSet::new();
        for Selection { topic, partitions } in selections {
            let all = self.0.get(topic).filter(|_| partitions.is_empty());
            for index in all.into_iter().flat_map(BTreeMap::keys).chain(partitions) {
                let partition = TopicPartition::new(topic, *index);
                self.get(&partition)?;
                selected.insert(partition);
            }
        }
        Ok(selected)
    }
}

/// All brokers of a cluster, including offline ones.
pub(super) struct Brokers(pub(super) BTreeMap<i32, Broker>);

impl Brokers {
    pub(super) async fn fetch(client: &mut Client) -> Result<Self, ClientError> {
        Ok(Self(fetch_health(client).await?.brokers))
    }

    pub(super) fn get(&self, id: i32) -> Result<&Broker, Failure> {
        self.0.get(&id).ok_or_else(|| {
            let known = id_list(self.0.keys());
            Failure::NotFound(format!(
                "broker {id} does not exist: the brokers are {known}"
            ))
        })
    }

    /// Fails unless the broker can receive replicas and leaderships.
    pub(super) fn check_available(&self, id: i32) -> Result<(), Failure> {
        let broker = self.get(id)?;
        let problem = if !broker.is_up {
            "is offline: start it, or choose another broker".to_owned()
        } else if broker.is_drained {
            format!("is drained: run `ottla cluster drain {id} --undo`, or choose another broker")
        } else {
            return Ok(());
        };
        Err(Failure::Rejected(format!("broker {id} {problem}")))
    }

    /// Returns the brokers that can receive replicas.
    pub(super) fn available(&self) -> Vec<i32> {
        let available = self.0.iter().filter(|(_, it)| it.is_up && !it.is_drained);
        available.map(|(id, _)| *id).collect()
    }
}
