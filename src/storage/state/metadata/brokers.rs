//! Cluster-level decisions: bootstrapping the cluster, adding and removing brokers, and allocating
//! IDs.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_base::ids::{BrokerId, Incarnation, PartitionId, ProducerId, ReplicaId};

use super::configs::DRAIN;
use super::copysets::{Copysets, Fitness};
use super::error::{ControllerError, ErrorKind};
use super::names::is_internal;
use super::record::{DirectoryId, Endpoints, Record};
use super::state::{BROKERS_MAX, ClusterMetadata, PRODUCER_ID_BLOCK};

/// The outcome of a broker's request to join the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinDecision {
    /// The records to propose. Empty if the broker rejoins with nothing changed.
    pub records: Vec<Record>,
    /// Whether the broker was registered with a different data directory, which means that it has
    /// lost all its replicas.
    pub has_lost_data: bool,
}

/// The incarnation of the bootstrap broker's replica in the controller's Raft group. All later
/// incarnations are greater.
pub const BOOTSTRAP_INCARNATION: Incarnation = Incarnation(1);

impl ClusterMetadata {
    /// Returns the records that set the cluster ID and register the first broker, or `None` if the
    /// cluster is already bootstrapped.
    #[must_use]
    pub fn decide_bootstrap(
        &self,
        cluster_id: &str,
        broker: BrokerId,
        directory: DirectoryId,
    ) -> Option<Vec<Record>> {
        if self.cluster_id.is_some() {
            return None;
        }
        let founded = Record::ClusterFounded {
            cluster_id: cluster_id.to_owned(),
        };
        Some(vec![founded, Record::BrokerJoined { broker, directory }])
    }

    /// Decides which records register a joining or rejoining broker.
    ///
    /// A broker that is new or has a different data directory gets a new replica in the
    /// controller's Raft group. Each replica in its lost directory is replaced by a new, empty one.
    #[must_use]
    pub fn decide_join(
        &self,
        broker: BrokerId,
        directory: DirectoryId,
        endpoints: &Endpoints,
    ) -> JoinDecision {
        let known = self.brokers.get(&broker);
        let forgotten = known.is_some_and(|known| known.directory != directory);
        let mut records = Vec::new();

        if known.is_none() || forgotten {
            records.push(Record::BrokerJoined { broker, directory });
            let incarnation = self.next_incarnation.max(BOOTSTRAP_INCARNATION.next());
            records.push(Record::ControllerReplica {
                replica: ReplicaId {
                    broker,
                    incarnation,
                },
            });
            let lost = self.all_replicas_on(broker);
            records.extend(self.replacements(&lost, incarnation.next(), false));
        }

        if forgotten || known.and_then(|known| known.endpoints.as_ref()) != Some(endpoints) {
            records.push(Record::BrokerDescribed {
                broker,
                endpoints: endpoints.clone(),
            });
        }
        JoinDecision {
            records,
            has_lost_data: forgotten,
        }
    }

    /// Returns a broker's replicas, including those that are being removed.
    pub(super) fn all_replicas_on(&self, broker: BrokerId) -> Vec<(PartitionId, ReplicaId)> {
        let to_go = self
            .pending_reassignments()
            .flat_map(|(id, moving)| moving.removing.iter().map(move |it| (id, *it)));
        self.replicas_on(broker)
            .chain(to_go.filter(|(_, replica)| replica.broker == broker))
            .collect()
    }

    /// Returns the records that register several new brokers in one entry. Brokers that are already
    /// registered, or that exceed the limit on brokers, are skipped.
    #[must_use]
    pub fn decide_first_joins(
        &self,
        joining: &BTreeMap<BrokerId, (DirectoryId, Endpoints)>,
    ) -> Vec<Record> {
        let is_new = |broker: BrokerId| {
            !self.brokers.contains_key(&broker) && self.partitions_with(broker) == 0
        };
        let admitted = joining
            .iter()
            .filter(|(broker, _)| is_new(**broker))
            .take(BROKERS_MAX.saturating_sub(self.brokers.len()));

        let mut incarnation = self.next_incarnation.max(BOOTSTRAP_INCARNATION.next());
        let mut records = Vec::new();
        for (&broker, (directory, endpoints)) in admitted {
            let (directory, endpoints) = (*directory, endpoints.clone());
            let replica = ReplicaId {
                broker,
                incarnation,
            };
            records.extend([
                Record::BrokerJoined { broker, directory },
                Record::ControllerReplica { replica },
                Record::BrokerDescribed { broker, endpoints },
            ]);
            incarnation = incarnation.next();
        }
        records
    }

    /// Reserves the next block of producer IDs. The broker may assign these IDs once the record is
    /// applied.
    ///
    /// # Errors
    /// Returns [`ErrorKind::Exhausted`] if no producer IDs are left.
    pub fn decide_producer_ids(&self) -> Result<(Record, Range<i64>), ControllerError> {
        let first = self.next_producer_id;
        let next = first.0.checked_add(PRODUCER_ID_BLOCK).ok_or_else(|| {
            let message = "Exhausted all producerIds as the next block's end producerId has \
                           exceeded the int64 type limit";
            ControllerError::new(ErrorKind::Exhausted, message)
        })?;
        Ok((
            Record::ProducerIdsReserved {
                first,
                next: ProducerId(next),
            },
            first.0..next,
        ))
    }

    /// Returns the records that give a new incarnation to each replica that has lost acknowledged
    /// entries. A replica that was already being removed is dropped instead, unless it is the only
    /// source. One that no longer belongs to its partition is skipped.
    #[must_use]
    pub fn decide_replace_replicas(&self, forgotten: &[(PartitionId, ReplicaId)]) -> Vec<Record> {
        self.replacements(forgotten, self.next_incarnation, true)
    }

    fn replacements(
        &self,
        forgotten: &[(PartitionId, ReplicaId)],
        mut incarnation: Incarnation,
        has_files: bool,
    ) -> Vec<Record> {
        let mut records = Vec::with_capacity(forgotten.len());
        for &(partition, old) in forgotten {
            if !self.group_replicas(partition).contains(&old) {
                continue;
            }
            let new = ReplicaId { incarnation, ..old };
            let replaced = Record::ReplicaReplaced {
                partition,
                old,
                new,
            };
            let dropped = Record::ReplicaDropped {
                partition,
                replica: old,
            };
            let assign = |replicas| Record::ReplicasChanged {
                partition,
                replicas,
            };
            let targets = self.replicas(partition).unwrap_or_default();
            if !targets.contains(&old) {
                if !has_files || self.holders(partition) != [old.broker] {
                    records.push(dropped);
                    continue;
                }
                // What is left of the only source may be more than any copy has.
                let all = [targets, &[old]].concat();
                records.extend([assign(all), replaced, assign(targets.to_vec())]);
            } else if let Some(all) = self.before_reduction(partition) {
                // The replacement of a sole target replica records no lost voter, so nothing would
                // restore the quorum. Suspend the reassignment around it.
                records.extend([assign(all), replaced, assign(vec![new])]);
            } else if self.returns_to_one_replica(partition) {
                // Here only dropping it records the lost voter.
                records.extend([assign(vec![new]), dropped]);
            } else {
                records.push(replaced);
            }
            incarnation = incarnation.next();
        }
        records
    }

    /// Decides whether a broker can be removed from the cluster. A running broker must be marked as
    /// draining first, so that it receives no new replicas.
    ///
    /// # Errors
    /// Returns [`ErrorKind::UnknownBroker`] if the broker is not registered, or
    /// [`ErrorKind::Limit`] if it hosts replicas, may still receive replicas, or is the last
    /// broker.
    pub fn decide_remove_broker(
        &self,
        broker: BrokerId,
        is_alive: bool,
    ) -> Result<Record, ControllerError> {
        if !self.brokers.contains_key(&broker) {
            return Err(ControllerError::new(
                ErrorKind::UnknownBroker,
                format!("Broker ID {broker} is not currently registered"),
            ));
        }

        let refuse = |why: String| Err(ControllerError::new(ErrorKind::Limit, why));
        let held = self.partitions_with(broker);
        if held > 0 {
            return refuse(format!(
                "Broker {broker} still hosts replicas of {held} partition(s). Drain the broker \
                 before removing it."
            ));
        }
        if is_alive && !self.is_draining(broker) {
            return refuse(format!(
                "Broker {broker} is running: drain it first, so that it gets no new replicas."
            ));
        }
        if self.placeable_brokers().all(|other| other == broker) {
            return refuse(format!(
                "Broker {broker} cannot be removed because no other broker would remain."
            ));
        }
        Ok(Record::BrokerRemoved { broker })
    }

    /// Returns the number of partitions with a replica on `broker`, including replicas that are
    /// being removed.
    #[must_use]
    pub fn partitions_with(&self, broker: BrokerId) -> usize {
        let to_go = self
            .pending_reassignments()
            .filter(|(_, moving)| moving.removing.iter().any(|it| it.broker == broker));
        self.counts.held(broker) + to_go.count()
    }

    /// Returns whether `broker` is draining, meaning that its replicas are moved to other brokers
    /// and it receives no new ones.
    #[must_use]
    pub fn is_draining(&self, broker: BrokerId) -> bool {
        self.broker_configs(broker)
            .get(DRAIN)
            .is_some_and(|value| value == "true")
    }

    /// Returns the brokers that may receive new replicas, which are all brokers that are not
    /// draining.
    pub fn placeable_brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.brokers
            .keys()
            .copied()
            .filter(|broker| !self.is_draining(*broker))
    }

    /// Returns a broker's rack, if it has one.
    pub(super) fn rack(&self, broker: BrokerId) -> Option<&str> {
        let endpoints = self.broker(broker)?.endpoints.as_ref()?;
        Some(endpoints.rack.as_str()).filter(|rack| !rack.is_empty())
    }

    /// Returns the brokers that are draining.
    pub fn draining_brokers(&self) -> impl Iterator<Item = BrokerId> {
        let configured = self.broker_configs.keys().copied();
        configured.filter(|broker| self.brokers.contains_key(broker) && self.is_draining(*broker))
    }

    /// Returns the placement planner.
    pub(super) fn copysets(&self, fitness: impl Fn(BrokerId) -> Fitness) -> Copysets {
        let brokers = self.placeable_brokers().map(|id| (id, self.rack(id)));
        // New replicas would tie the broker to the directory that it only has by mistake.
        let fitness = |broker| match fitness(broker) {
            Fitness::Ready if self.missing_count(broker) > 0 => Fitness::Avoided,
            other => other,
        };
        Copysets::new(brokers, &self.counts, self.rack_index.applies(), fitness)
    }

    /// Checks that enough other brokers remain to take over the replicas of `broker`.
    pub(super) fn check_can_drain(&self, broker: BrokerId) -> Result<(), ControllerError> {
        let left = self
            .placeable_brokers()
            .filter(|other| *other != broker)
            .count();
        if left == 0 {
            return Err(ControllerError::new(
                ErrorKind::Limit,
                format!(
                    "No other broker is available to take over the replicas of broker {broker}."
                ),
            ));
        }

        // Internal topics are exempt, because they may shrink to fewer replicas.
        let topics = self
            .topics
            .values()
            .filter(|topic| !is_internal(&topic.name));
        let is_tight = |replicas: &&Vec<ReplicaId>| {
            replicas.len() > left && replicas.iter().any(|replica| replica.broker == broker)
        };
        match topics
            .filter_map(|topic| Some((topic, topic.partitions.iter().find(is_tight)?)))
            .next()
        {
            None => Ok(()),
            Some((topic, replicas)) => {
                let (name, count) = (&topic.name, replicas.len());
                let why = format!(
                    "Topic '{name}' has replication factor {count}, but only {left} broker(s) \
                     would remain without broker {broker}. Add a broker or reduce the replication \
                     factor first."
                );
                Err(ControllerError::new(ErrorKind::Limit, why))
            }
        }
    }

    pub(super) fn remove_broker(&mut self, broker: BrokerId) -> bool {
        let fits = self.brokers.len() > 1
            && self.partitions_with(broker) == 0
            && self.brokers.remove(&broker).is_some();
        if fits {
            self.broker_configs.remove(&broker);
            self.access.listeners.remove(&broker);
            self.missing.epochs.remove(&broker);
            self.tables.brokers.remove(&broker);
        }
        fits
    }
}
