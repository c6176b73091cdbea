//! Decides partition reassignments that clients request (KIP-455).

use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex, ReplicaId};

use super::error::{ControllerError, ErrorKind};
use super::limits::Growth;
use super::record::Record;
use super::state::ClusterMetadata;

/// A client's request to reassign one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReassignmentRequest {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The target brokers, with the preferred leader first. `None` cancels the current
    /// reassignment.
    pub brokers: Option<Vec<BrokerId>>,
}

/// A reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OngoingReassignment {
    /// All brokers that host a replica, including those whose replica is being removed.
    pub replicas: Vec<BrokerId>,
    /// The brokers that are gaining a replica.
    pub adding: Vec<BrokerId>,
    /// The brokers whose replica is being removed.
    pub removing: Vec<BrokerId>,
}

impl ClusterMetadata {
    /// Decides each requested reassignment independently. The result is `Ok(None)` for a partition
    /// that already has the requested replicas. `may_resize` allows the replication factor to
    /// change.
    #[must_use]
    pub fn decide_reassign(
        &self,
        request: &[ReassignmentRequest],
        may_resize: bool,
    ) -> Vec<Result<Option<Record>, ControllerError>> {
        let (mut next, mut growth) = (self.next_incarnation, Growth::default());
        let decide = |reassignment: &ReassignmentRequest| {
            let partition = self.find_partition(&reassignment.topic, reassignment.partition)?;
            let brokers = match &reassignment.brokers {
                Some(brokers) => {
                    self.check_reassignment(partition, brokers, may_resize)?;
                    let present = self.group_replicas(partition);
                    let is_new = |broker: &BrokerId| present.iter().all(|it| it.broker != *broker);
                    self.reserve_replicas(brokers.iter().copied().filter(is_new), &mut growth)?;
                    brokers.clone()
                }
                None => self.brokers_before(partition)?,
            };

            let present = self.group_replicas(partition);
            let replicas = brokers.into_iter().map(|broker| {
                present
                    .iter()
                    .find(|replica| replica.broker == broker)
                    .copied()
                    .unwrap_or_else(|| {
                        let incarnation = next;
                        next = next.next();
                        ReplicaId {
                            broker,
                            incarnation,
                        }
                    })
            });
            let replicas: Vec<ReplicaId> = replicas.collect();
            let is_so = self.replicas(partition) == Some(&replicas);
            Ok((!is_so).then_some(Record::ReplicasChanged {
                partition,
                replicas,
            }))
        };
        request.iter().map(decide).collect()
    }

    /// Looks up a partition by topic name and partition index.
    ///
    /// # Errors
    /// Returns [`ErrorKind::UnknownTopic`] if the topic or the partition does not exist.
    pub fn find_partition(
        &self,
        topic: &str,
        partition: i32,
    ) -> Result<PartitionId, ControllerError> {
        let unknown = |what: String| {
            ControllerError::new(ErrorKind::UnknownTopic, format!("Unable to find {what}."))
        };
        let found = self
            .topic(topic)
            .ok_or_else(|| unknown(format!("a topic named {topic}")))?;
        let id = PartitionId {
            topic: found.id,
            partition: PartitionIndex(partition),
        };
        self.replicas(id)
            .map(|_| id)
            .ok_or_else(|| unknown(format!("partition {topic}:{partition}")))
    }

    fn check_reassignment(
        &self,
        partition: PartitionId,
        brokers: &[BrokerId],
        may_resize: bool,
    ) -> Result<(), ControllerError> {
        self.check_assignment(brokers, None)?;
        let present = self.replicas(partition).unwrap_or_default();
        if !may_resize && brokers.len() != present.len() {
            let (from, to) = (present.len(), brokers.len());
            let message = format!("The replication factor is changed from {from} to {to}");
            return Err(ControllerError::new(
                ErrorKind::InvalidReplicationFactor,
                message,
            ));
        }

        let is_new = |broker: &&BrokerId| present.iter().all(|replica| replica.broker != **broker);
        let new: Vec<BrokerId> = brokers.iter().filter(is_new).copied().collect();
        self.check_none_draining(&new)
    }

    /// Returns the brokers that hosted a partition before its current reassignment.
    fn brokers_before(&self, partition: PartitionId) -> Result<Vec<BrokerId>, ControllerError> {
        let before = self
            .pending_reassignment(partition)
            .and_then(|moving| moving.original_replicas.as_deref())
            .unwrap_or_default();
        // Skip brokers that have since been removed from the cluster. They no longer hosted a
        // replica when they were removed.
        let brokers: Vec<BrokerId> = before
            .iter()
            .map(|replica| replica.broker)
            .filter(|broker| self.brokers.contains_key(broker))
            .collect();
        if brokers.is_empty() {
            return Err(ControllerError::new(
                ErrorKind::NoReassignment,
                "No partition reassignment is in progress.",
            ));
        }
        Ok(brokers)
    }

    /// Returns a partition's ongoing reassignment, if any. Rebuilding a replica does not count as a
    /// reassignment.
    #[must_use]
    pub fn reassigning(&self, partition: PartitionId) -> Option<OngoingReassignment> {
        let moving = self.pending_reassignment(partition)?;
        let before = moving.original_replicas.as_ref()?;
        let brokers = |replicas: &mut dyn Iterator<Item = ReplicaId>| {
            replicas.map(|it| it.broker).collect::<Vec<_>>()
        };
        let had = |broker: BrokerId| before.iter().any(|replica| replica.broker == broker);
        let wanted = self.replicas(partition).unwrap_or_default();
        Some(OngoingReassignment {
            replicas: brokers(&mut self.reported_replicas(partition)),
            adding: brokers(
                &mut wanted
                    .iter()
                    .copied()
                    .filter(|replica| !had(replica.broker)),
            ),
            removing: brokers(&mut moving.removing.iter().copied()),
        })
    }
}

#[cfg(test)]
mod tests;
