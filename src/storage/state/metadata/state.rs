//! The cluster metadata: its accessors, record application and snapshot encoding.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::{
    BrokerId, Incarnation, PartitionId, PartitionIndex, ProducerId, RaftIndex, ReplicaId, TopicId,
};
use ottla_base::scope::PartitionScope;
use ottla_base::sync::order;

use super::balancer_settings::BalancerSettings;
use super::cluster_version::ClusterVersion;
use super::missing_replicas::MissingReplicas;
use super::names::collision_key;
use super::pending_reassignment::PendingReassignment;
use super::queue_registry::{QueueChange, QueueRegistry};
use super::rack_index::RackIndex;
use super::recent_changes;
use super::record::{self, DirectoryId, Endpoints, Record, Resource, Topic};
use super::replica_counts::ReplicaCounts;
use super::storage::StorageState;
use crate::access::Access;
use crate::broker_config::DynamicConfigs;
use crate::clients::ClientRegistry;
use crate::links::LinkRegistry;
use crate::schemas::SchemaStore;
use crate::state_codec::{Reader, StateError, Writer};
use crate::tables::{self, TableRegistry};
use crate::tenants::TenantRegistry;
use crate::topic_config::Values;
use crate::{CommittedEntry, MachineError, Payload, StateMachine};

/// The snapshot format of cluster version 1.
pub(super) const SNAPSHOT_VERSION: u8 = 4;
/// The snapshot format that adds the cluster version.
pub(super) const LEVEL_SNAPSHOT_VERSION: u8 = 5;
/// The snapshot format that adds users, ACLs and quotas.
pub(super) const ACCESS_SNAPSHOT_VERSION: u8 = 6;
/// The snapshot format that adds group configs and share group subscriptions.
pub(super) const QUEUES_SNAPSHOT_VERSION: u8 = 7;
/// The snapshot format that adds the schema registry.
pub(super) const SCHEMAS_SNAPSHOT_VERSION: u8 = 8;
/// The snapshot format that adds the storage state.
pub(super) const STORAGE_SNAPSHOT_VERSION: u8 = 9;
/// The approximate encoded size of a delegation token.
const TOKEN_BYTES: usize = 320;
/// From this size on, a checkpoint is deferred until the log has grown by as much.
const LARGE_SNAPSHOT_BYTES: u64 = 256 << 10;

/// The maximum total number of partitions in a cluster.
pub const PARTITIONS_MAX: usize = 1_000_000;
/// The maximum number of replicas that requests may place on one broker. Drains may exceed it.
pub const REPLICAS_PER_BROKER_MAX: usize = 200_000;
/// The maximum number of brokers in a cluster.
pub const BROKERS_MAX: usize = 1_000;
/// The maximum number of partitions that one request may create (the same as in Kafka).
pub const PARTITIONS_PER_REQUEST_MAX: usize = 10_000;
/// The number of producer IDs that a broker reserves at a time (the same block size as in Kafka).
pub const PRODUCER_ID_BLOCK: i64 = 1000;

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The ID of the data directory that the broker joined with.
    pub directory: DirectoryId,
    /// The broker's addresses, or `None` until the broker has registered them.
    pub endpoints: Option<Endpoints>,
    /// The broker's replica in the controller's Raft group. `None` in a cluster that has only ever
    /// had one broker.
    pub controller: Option<ReplicaId>,
}

/// The controller's state machine, which holds the cluster metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterMetadata {
    pub(super) cluster_id: Option<String>,
    pub(super) brokers: BTreeMap<BrokerId, Broker>,
    pub(super) topics: BTreeMap<TopicId, Topic>,
    pub(super) names: BTreeMap<String, TopicId>,
    /// Topic IDs keyed by the topic name with `.` replaced by `_`, for detecting name collisions.
    pub(super) collision_keys: BTreeMap<String, TopicId>,
    pub(super) partitions: usize,
    pub(super) counts: ReplicaCounts,
    pub(super) rack_index: RackIndex,
    pub(super) balancer: BalancerSettings,
    pub(super) broker_configs: BTreeMap<BrokerId, Values>,
    default_broker_configs: Values,
    pub(super) next_producer_id: ProducerId,
    pub(super) next_incarnation: Incarnation,
    version: RaftIndex,
    /// The initial replicas of each partition whose replica set has changed since it was created.
    pub(super) founders: BTreeMap<PartitionId, Vec<ReplicaId>>,
    pub(super) moving: BTreeMap<PartitionId, PendingReassignment>,
    /// The data directories of brokers that were declared lost. No broker can join with one of
    /// these directories.
    pub(super) given_up: BTreeSet<DirectoryId>,
    /// The partitions that await recovery after their majority was declared lost, each with its
    /// surviving replicas.
    pub(super) without_majority: BTreeMap<PartitionId, Vec<ReplicaId>>,
    pub(super) missing: MissingReplicas,
    pub(super) level: ClusterVersion,
    pub(super) access: Access,
    pub(super) clients: ClientRegistry,
    pub(super) links: LinkRegistry,
    pub(super) tables: TableRegistry,
    pub(super) tenants: TenantRegistry,
    pub(super) queues: QueueRegistry,
    pub(super) schemas: Arc<SchemaStore>,
    pub(super) storage: StorageState,
    /// The part of a backup's schema registry that an unfinished restore has committed.
    pub(super) staged_schemas: Arc<SchemaStore>,
    pub(super) changes: recent_changes::Changes,
}

impl ClusterMetadata {
    /// Returns the cluster ID, or `None` before the cluster is bootstrapped.
    #[must_use]
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// Returns the index of the last entry that changed the state. A decision is valid only if it
    /// was made on this version.
    #[must_use]
    pub const fn version(&self) -> RaftIndex {
        self.version
    }

    /// Returns the next unallocated incarnation.
    #[must_use]
    pub const fn next_incarnation(&self) -> Incarnation {
        self.next_incarnation
    }

    /// Returns the registered broker with the given ID.
    #[must_use]
    pub fn broker(&self, broker: BrokerId) -> Option<&Broker> {
        self.brokers.get(&broker)
    }

    /// Iterates over the registered brokers, ordered by ID.
    pub fn brokers(&self) -> impl Iterator<Item = (BrokerId, &Broker)> {
        self.brokers.iter().map(|(id, broker)| (*id, broker))
    }

    /// Iterates over the inter-broker addresses of the brokers that have registered one.
    pub fn cluster_addresses(&self) -> impl Iterator<Item = (BrokerId, String)> {
        (self.brokers()).filter_map(|(id, it)| Some((id, it.endpoints.as_ref()?.cluster.clone())))
    }

    /// Returns the number of registered brokers.
    #[must_use]
    pub fn broker_count(&self) -> usize {
        self.brokers.len()
    }

    /// Returns the topic with the given name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&Topic> {
        self.names.get(name).map(|id| &self.topics[id])
    }

    /// Returns the topic with the given ID.
    #[must_use]
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Topic> {
        self.topics.get(&id)
    }

    /// Iterates over all topics, ordered by name.
    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.names.values().map(|id| &self.topics[id])
    }

    /// Iterates over the topics in name order, starting at `name`. Used to resume a paginated
    /// response.
    pub fn topics_from<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Topic> + use<'a> {
        self.names
            .range::<str, _>((std::ops::Bound::Included(name), std::ops::Bound::Unbounded))
            .map(|(_, id)| &self.topics[id])
    }

    /// Returns the number of topics.
    #[must_use]
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// Returns the total number of partitions across all topics.
    #[must_use]
    pub const fn partition_count(&self) -> usize {
        self.partitions
    }

    /// Returns the target replicas of a partition.
    #[must_use]
    pub fn replicas(&self, partition: PartitionId) -> Option<&[ReplicaId]> {
        let at = usize::try_from(partition.partition.0).ok()?;
        self.topics
            .get(&partition.topic)?
            .partitions
            .get(at)
            .map(Vec::as_slice)
    }

    /// Returns the replicas that may bootstrap a partition's Raft group, which are the replicas
    /// that the partition was created with.
    ///
    /// Any other replica with an empty disk waits to be replicated to by a leader. The exception is
    /// a partition's only replica, which bootstraps the group again because it has no peer to catch
    /// up from.
    #[must_use]
    pub fn initial_replicas(&self, partition: PartitionId) -> Option<&[ReplicaId]> {
        let present = self.replicas(partition)?;
        let first = self
            .founders
            .get(&partition)
            .filter(|_| present.len() > 1 || self.moving.contains_key(&partition));
        Some(first.map_or(present, Vec::as_slice))
    }

    /// Returns whether a partition's Raft group may have had terms before its only initial replica
    /// was created.
    #[must_use]
    pub fn may_have_restarted(&self, partition: PartitionId) -> bool {
        self.founders.contains_key(&partition)
            && self
                .initial_replicas(partition)
                .is_some_and(|it| it.len() == 1)
    }

    /// Iterates over the target replicas on `broker`. Replicas that are being removed are excluded.
    pub fn replicas_on(&self, broker: BrokerId) -> impl Iterator<Item = (PartitionId, ReplicaId)> {
        let all = self.topics.values().flat_map(move |topic| {
            (0..)
                .zip(&topic.partitions)
                .flat_map(move |(at, replicas)| {
                    let id = PartitionId {
                        topic: topic.id,
                        partition: PartitionIndex(at),
                    };
                    replicas
                        .iter()
                        .filter(move |replica| replica.broker == broker)
                        .map(move |replica| (id, *replica))
                })
        });
        // Stop after the last one, so that a broker without replicas costs no scan.
        all.take(self.counts.held(broker))
    }

    /// Returns the dynamic configs of one broker, keyed by broker config name.
    #[must_use]
    pub fn broker_configs(&self, broker: BrokerId) -> &Values {
        static NONE: Values = Values::new();
        self.broker_configs.get(&broker).unwrap_or(&NONE)
    }

    /// Returns the dynamic cluster-wide default broker configs.
    #[must_use]
    pub const fn default_broker_configs(&self) -> &Values {
        &self.default_broker_configs
    }

    /// Returns the dynamic configs that apply to a broker.
    #[must_use]
    pub fn dynamic_configs(&self, broker: BrokerId) -> DynamicConfigs<'_> {
        DynamicConfigs {
            own: self.broker_configs(broker),
            defaults: &self.default_broker_configs,
        }
    }

    /// Returns the delegation tokens and the client metrics subscriptions.
    #[must_use]
    pub const fn clients(&self) -> &ClientRegistry {
        &self.clients
    }

    /// Returns the security state: users, ACLs, quotas and listeners.
    #[must_use]
    pub const fn access(&self) -> &Access {
        &self.access
    }

    /// Applies one record of the entry at index `at`. Returns `false` if the record was skipped as
    /// invalid in the current state.
    pub(super) fn apply_record(&mut self, record: Record, at: RaftIndex) -> bool {
        let reassigned = record.reassigned_partition();
        let may_enable_table = match &record {
            Record::TopicCreated(topic) => Some((topic.id, true)),
            Record::ConfigSet {
                resource: Resource::Topic(id),
                name,
                ..
            } if name == tables::ENABLE => Some((*id, false)),
            _ => None,
        };
        let fits = self.apply_by_kind(record, at);
        if let Some((topic, is_new_topic)) = may_enable_table {
            self.add_table(topic, is_new_topic, at);
        }
        if let Some(partition) = reassigned {
            self.prune_missing(partition);
        }
        fits
    }

    fn apply_by_kind(&mut self, record: Record, at: RaftIndex) -> bool {
        match record {
            Record::ClusterFounded { cluster_id } => {
                let fits = self.cluster_id.is_none();
                self.cluster_id.get_or_insert(cluster_id);
                fits
            }
            Record::BrokerJoined { broker, directory } => {
                let before = self
                    .brokers
                    .remove(&broker)
                    .filter(|before| before.directory == directory);
                let joined = Broker {
                    directory,
                    endpoints: None,
                    controller: None,
                };
                self.brokers.insert(broker, before.unwrap_or(joined));
                true
            }
            Record::BrokerDescribed { broker, endpoints } => match self.brokers.get_mut(&broker) {
                Some(broker) => {
                    broker.endpoints = Some(endpoints);
                    true
                }
                None => false,
            },
            Record::ControllerReplica { replica } => self.set_controller_replica(replica),
            Record::TopicCreated(topic) => self.add_topic(topic),
            Record::TopicDeleted { topic } => self.remove_topic(topic, at),
            Record::PartitionsAdded {
                topic,
                first,
                partitions,
            } => {
                let is_added = self.add_partitions(topic, first, partitions);
                if is_added {
                    self.links.repeat_failover(topic);
                }
                is_added
            }
            Record::ConfigSet {
                resource,
                name,
                value,
            } => match self.values_mut(resource) {
                Some(values) => {
                    values.insert(name, value);
                    true
                }
                None => false,
            },
            Record::ConfigRemoved { resource, name } => {
                let removed = self
                    .values_mut(resource)
                    .and_then(|values| values.remove(&name))
                    .is_some();
                self.broker_configs.retain(|_, values| !values.is_empty());
                removed
            }
            Record::ProducerIdsReserved { first, next } => {
                let fits = first == self.next_producer_id && next > first;
                if fits {
                    self.next_producer_id = next;
                }
                fits
            }
            Record::ReplicaReplaced {
                partition,
                old,
                new,
            } => self.replace_replica(partition, old, new, at),
            Record::ReplicasChanged {
                partition,
                replicas,
            } => self.change_replicas(partition, replicas, at),
            Record::ReplicasSettled {
                partition,
                replicas,
                since,
            } => self.settle_replicas(
                partition,
                &replicas,
                (since != RaftIndex(0)).then_some(since),
            ),
            Record::ReplicaDropped { partition, replica } => {
                self.drop_replica(partition, replica, at)
            }
            Record::BrokerRemoved { broker } => self.remove_broker(broker),
            Record::BrokerLost { broker } => self.mark_broker_lost(broker),
            Record::LevelRaised { level } => self.raise_cluster_version(level),
            // Skip the change, because the snapshot format of a lower cluster version cannot store
            // it.
            Record::Access(_) if self.level < ClusterVersion::SECURITY => false,
            Record::Access(change) => {
                self.access.apply(change);
                true
            }
            // The snapshot format of a lower cluster version cannot store the change.
            Record::Queue(_) if self.level < ClusterVersion::QUEUES => false,
            Record::Queue(QueueChange::Subscribed(_, topic, _))
                if !self.topics.contains_key(&topic) =>
            {
                false
            }
            Record::Queue(change) => {
                self.queues.apply(change);
                true
            }
            Record::Schema(update) => {
                self.level >= ClusterVersion::SCHEMAS
                    && Arc::make_mut(&mut self.schemas).apply(update)
            }
            Record::Client(_) if self.level < ClusterVersion::CLIENT_APIS => false,
            Record::Client(change) => {
                self.clients.apply(change);
                true
            }
            Record::Link(change) => self.apply_link(change),
            Record::Tenant(change) => self.apply_tenant(change),
            Record::Table(change) => self.apply_table(&change, at),
            Record::Directory(change) => self.apply_directory(&change),
            Record::Balancer(change) => self.apply_balancer(change),
            Record::Storage(change) => self.apply_storage(change, at),
            Record::ReplicaRefounded {
                partition,
                old,
                new,
            } => self.force_recovery(partition, old, new, at),
        }
    }

    fn set_controller_replica(&mut self, replica: ReplicaId) -> bool {
        if replica.incarnation < self.next_incarnation || replica.incarnation.0 == u64::MAX {
            return false;
        }
        let Some(broker) = self.brokers.get_mut(&replica.broker) else {
            return false;
        };
        broker.controller = Some(replica);
        self.next_incarnation = replica.incarnation.next();
        true
    }

    pub(super) fn add_topic(&mut self, topic: Topic) -> bool {
        let folded = collision_key(&topic.name);
        if self.topics.contains_key(&topic.id)
            || self.names.contains_key(&topic.name)
            || self.tenants.views().get(&topic.name).is_some()
            || self.collision_keys.contains_key(&folded)
        {
            return false;
        }
        if topic.partitions.is_empty() || !self.allocate_incarnations(&topic.partitions) {
            return false;
        }

        self.partitions += topic.partitions.len();
        self.tenants
            .count_partitions(&topic.name, topic.partitions.len(), 0);
        topic.partitions.iter().for_each(|it| self.counts.add(it));
        self.names.insert(topic.name.clone(), topic.id);
        self.collision_keys.insert(folded, topic.id);
        let (id, size) = (topic.id, topic.partitions.len());
        self.topics.insert(id, topic);
        self.index_partitions(id, 0..size);
        true
    }

    fn remove_topic(&mut self, id: TopicId, at: RaftIndex) -> bool {
        let Some(topic) = self.topics.remove(&id) else {
            return false;
        };
        self.queues.remove_topic(id);
        self.links
            .remove_topic(id, ottla_base::namespace::local(&topic.name));
        self.orphan_table(id, &topic.name, &topic.configs);
        self.balancer.manual.remove(&id);
        self.index_partitions(id, 0..topic.partitions.len());
        self.remove_from_storage(&topic, at);
        let scope = PartitionScope::topic(id);
        scope.take_from(&mut self.founders);
        scope.take_from(&mut self.moving);
        scope.take_from(&mut self.without_majority);
        self.missing
            .update(|_, missing| drop(scope.take_from(missing)));
        self.partitions -= topic.partitions.len();
        self.tenants
            .count_partitions(&topic.name, 0, topic.partitions.len());
        topic
            .partitions
            .iter()
            .for_each(|it| self.counts.remove(it));
        self.names.remove(&topic.name);
        self.collision_keys.remove(&collision_key(&topic.name));
        true
    }

    fn add_partitions(
        &mut self,
        id: TopicId,
        first: PartitionIndex,
        added: Vec<Vec<ReplicaId>>,
    ) -> bool {
        let present = self.topics.get(&id).map(|topic| topic.partitions.len());
        if present.is_none()
            || usize::try_from(first.0).ok() != present
            || !self.allocate_incarnations(&added)
        {
            return false;
        }
        self.partitions += added.len();
        self.tenants
            .count_partitions(&self.topics[&id].name, added.len(), 0);
        added.iter().for_each(|it| self.counts.add(it));
        let partitions = &mut self
            .topics
            .get_mut(&id)
            .expect("looked up above")
            .partitions;
        let indexes = partitions.len()..partitions.len() + added.len();
        partitions.extend(added);
        self.index_partitions(id, indexes);
        true
    }

    fn replace_replica(
        &mut self,
        partition: PartitionId,
        old: ReplicaId,
        new: ReplicaId,
        at: RaftIndex,
    ) -> bool {
        let Some(present) = self.replicas(partition).map(<[_]>::to_vec) else {
            return false;
        };
        let Some(place) = present.iter().position(|replica| *replica == old) else {
            return false;
        };
        if new.broker != old.broker
            || new.incarnation < self.next_incarnation
            || new.incarnation.0 == u64::MAX
        {
            return false;
        }

        let mut replicas = present.clone();
        replicas[place] = new;
        let is_alone = replicas.len() == 1;
        self.founders.entry(partition).or_insert(present);
        self.set_replicas(partition, replicas);
        self.next_incarnation = new.incarnation.next();
        if is_alone {
            // There is no other replica to catch up from, so the partition restarts empty.
            self.without_majority.remove(&partition);
        } else {
            self.record_replacement(partition, old, new, at);
        }
        true
    }

    pub(super) fn set_replicas(&mut self, partition: PartitionId, replicas: Vec<ReplicaId>) {
        let at = usize::try_from(partition.partition.0).ok();
        let topic = self.topics.get_mut(&partition.topic);
        if let Some(place) = topic.and_then(|topic| topic.partitions.get_mut(at?)) {
            let before = std::mem::replace(place, replicas.clone());
            self.counts.add(&replicas);
            self.counts.remove(&before);
            self.index_partition(partition);
        }
    }

    /// Marks the incarnations of new replicas as allocated. Returns `false` and changes nothing if
    /// an incarnation was already allocated, a partition lists a broker twice, or a partition has
    /// no replicas.
    fn allocate_incarnations(&mut self, partitions: &[Vec<ReplicaId>]) -> bool {
        let mut next = self.next_incarnation;
        for replicas in partitions {
            let distinct: BTreeSet<_> = replicas.iter().map(|replica| replica.broker).collect();
            if replicas.is_empty() || distinct.len() != replicas.len() {
                return false;
            }
            for replica in replicas {
                if replica.incarnation < next || replica.incarnation.0 == u64::MAX {
                    return false;
                }
                next = replica.incarnation.next();
            }
        }
        self.next_incarnation = next;
        true
    }

    pub(super) fn values(&self, resource: Resource) -> Option<&Values> {
        match resource {
            Resource::Topic(id) => self.topics.get(&id).map(|topic| &topic.configs),
            Resource::Broker(broker) => Some(self.broker_configs(broker)),
            Resource::AllBrokers => Some(&self.default_broker_configs),
        }
    }

    pub(super) fn values_mut(&mut self, resource: Resource) -> Option<&mut Values> {
        match resource {
            Resource::Topic(id) => self.topics.get_mut(&id).map(|topic| &mut topic.configs),
            Resource::Broker(broker) => Some(self.broker_configs.entry(broker).or_default()),
            Resource::AllBrokers => Some(&mut self.default_broker_configs),
        }
    }

    pub(super) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let version = from.versions(1..=STORAGE_SNAPSHOT_VERSION)?;
        let mut state = Self::default();
        if version >= 2 {
            state.version = RaftIndex(from.u64("version")?);
        }
        if from.u8("bootstrap flag")? != 0 {
            state.cluster_id = Some(from.text("cluster id")?.to_owned());
        }

        for _ in 0..from.count(20, "brokers")? {
            let broker = BrokerId(from.i32("broker id")?);
            let directory = DirectoryId(from.array("directory id")?);
            let (mut endpoints, mut controller) = (None, None);
            if version >= 2 {
                if from.u8("endpoints presence flag")? != 0 {
                    endpoints = Some(record::read_endpoints(from)?);
                }
                if from.u8("controller replica presence flag")? != 0 {
                    controller = Some(record::read_replica(from)?);
                }
            }
            state.brokers.insert(
                broker,
                Broker {
                    directory,
                    endpoints,
                    controller,
                },
            );
        }

        state.default_broker_configs = record::read_values(from)?;
        for _ in 0..from.count(8, "brokers with configs")? {
            let broker = BrokerId(from.i32("broker id")?);
            state
                .broker_configs
                .insert(broker, record::read_values(from)?);
        }

        // Insert the topics directly. `add_topic` requires ascending incarnations and would reject
        // a topic with a replaced replica.
        for _ in 0..from.count(record::TOPIC_BYTES_MIN, "topics")? {
            let topic = record::read_topic(from)?;
            state.partitions += topic.partitions.len();
            state
                .tenants
                .count_partitions(&topic.name, topic.partitions.len(), 0);
            topic.partitions.iter().for_each(|it| state.counts.add(it));
            let folded = state
                .collision_keys
                .insert(collision_key(&topic.name), topic.id);
            let named = state.names.insert(topic.name.clone(), topic.id);
            if folded.is_some() || named.is_some() || state.topics.insert(topic.id, topic).is_some()
            {
                return Err(StateError::Invalid("topic: duplicate name or ID"));
            }
        }

        let changed = if version >= 2 {
            from.count(20, "partitions with changed replicas")?
        } else {
            0
        };
        for _ in 0..changed {
            let topic = TopicId(from.array("topic id")?);
            let partition = PartitionId {
                topic,
                partition: PartitionIndex(from.i32("partition")?),
            };
            state
                .founders
                .insert(partition, record::read_replicas(from)?);
        }
        let moving = if version >= 2 {
            from.count(28, "pending reassignments")?
        } else {
            0
        };
        for _ in 0..moving {
            let partition = record::read_partition(from)?;
            state
                .moving
                .insert(partition, PendingReassignment::read(from, version)?);
        }

        state.next_producer_id = ProducerId(from.i64("next producer id")?);
        state.next_incarnation = Incarnation(from.u64("next incarnation")?);
        state.read_additions(from, version)?;
        from.end()?;
        state.index_racks();
        state.changes = recent_changes::Changes::after(state.version);
        Ok(state)
    }

    /// Reads the trailing fields that snapshot versions 4 and later append.
    fn read_additions(&mut self, from: &mut Reader<'_>, version: u8) -> Result<(), StateError> {
        let given_up = if version >= 4 {
            from.count(16, "lost directories")?
        } else {
            0
        };
        for _ in 0..given_up {
            self.given_up
                .insert(DirectoryId(from.array("directory id")?));
        }

        let doomed = if version >= 4 {
            from.count(24, "partitions without a quorum")?
        } else {
            0
        };
        for _ in 0..doomed {
            let partition = record::read_partition(from)?;
            let left = from.count(record::REPLICA_BYTES, "surviving replicas")?;
            let left: Result<Vec<_>, _> = (0..left).map(|_| record::read_replica(from)).collect();
            self.without_majority.insert(partition, left?);
        }

        if version >= LEVEL_SNAPSHOT_VERSION {
            self.level = ClusterVersion::read(from)?;
        }
        if version >= ACCESS_SNAPSHOT_VERSION {
            self.access = Access::read(from)?;
        }
        if version >= QUEUES_SNAPSHOT_VERSION {
            self.queues = QueueRegistry::read(from)?;
        }
        if version >= SCHEMAS_SNAPSHOT_VERSION {
            self.schemas = SchemaStore::read(from)?.into();
        }
        if version >= STORAGE_SNAPSHOT_VERSION {
            self.storage = StorageState::read(from)?;
            if self.has_restore_points() {
                self.storage.read_history(from)?;
            }
            if self.has_balancer_settings() {
                self.balancer = BalancerSettings::read(from)?;
            }
            self.staged_schemas = SchemaStore::read(from)?.into();
        }
        if self.level >= ClusterVersion::CLIENT_APIS {
            self.clients = ClientRegistry::read(from)?;
        }
        if self.level >= ClusterVersion::LINKS {
            self.links = LinkRegistry::read(from)?;
        }
        if self.keeps_missing_replicas() {
            self.missing = MissingReplicas::read(from)?;
        }
        if self.level >= ClusterVersion::TABLES {
            self.tables = TableRegistry::read(from)?;
            self.tenants.read(from)?;
        }
        self.queues.set_defaults(&self.default_broker_configs);
        Ok(())
    }
}

impl StateMachine for ClusterMetadata {
    type Lock = order::Controller;

    fn apply(&mut self, entry: CommittedEntry<'_>) -> Result<(), MachineError> {
        match entry.payload {
            Payload::Blank => {}
            Payload::Records { .. } => return Err(MachineError::Records),
            Payload::Command(bytes) => {
                // Decode all records before applying any, so that a decoding error leaves the state
                // unchanged.
                for record in record::decode_entry(bytes).map_err(MachineError::Command)? {
                    self.track_change(&record, entry.id.index);
                    let needs_backup = record
                        .history_change()
                        .is_none_or(|it| !it.is_bookkeeping());
                    self.apply_record(record, entry.id.index);
                    if needs_backup && self.has_restore_points() {
                        self.storage.history.changed = entry.id.index.0;
                    }
                }
                self.queues.set_defaults(&self.default_broker_configs);
                if self.changes.brokers_changed == entry.id.index {
                    self.index_racks();
                }
                self.version = entry.id.index;
            }
        }
        Ok(())
    }

    fn snapshot_size_hint(&self) -> u64 {
        let bytes = self.topics.len() * record::TOPIC_BYTES_MIN
            + self.partitions * size_of::<u32>()
            + self.counts.total() * record::REPLICA_BYTES
            + self.queues.snapshot_bytes()
            + self.clients.tokens.iter().len() * TOKEN_BYTES
            + self.storage.snapshot_bytes()
            + self.tenants.snapshot_bytes()
            + self.staged_schemas.size_bytes()
            + self.schemas.size_bytes();
        let bytes = u64::try_from(bytes).expect("a size fits");
        if bytes < LARGE_SNAPSHOT_BYTES {
            0
        } else {
            bytes
        }
    }

    fn snapshot(&self) -> Bytes {
        self.begin_snapshot()()
    }

    fn begin_snapshot(&self) -> Box<dyn FnOnce() -> Bytes> {
        let version = match self.level {
            level if level >= ClusterVersion::STORAGE => STORAGE_SNAPSHOT_VERSION,
            level if level >= ClusterVersion::SCHEMAS => SCHEMAS_SNAPSHOT_VERSION,
            level if level >= ClusterVersion::QUEUES => QUEUES_SNAPSHOT_VERSION,
            level if level >= ClusterVersion::SECURITY => ACCESS_SNAPSHOT_VERSION,
            level if level > ClusterVersion::FIRST => LEVEL_SNAPSHOT_VERSION,
            _ => SNAPSHOT_VERSION,
        };
        let mut out = Writer::tagged(version);
        out.u64(self.version.0);
        out.u8(u8::from(self.cluster_id.is_some()));
        if let Some(id) = &self.cluster_id {
            out.text(id);
        }

        out.count(self.brokers.len());
        for (id, broker) in &self.brokers {
            out.i32(id.0);
            out.raw(&broker.directory.0);
            out.u8(u8::from(broker.endpoints.is_some()));
            if let Some(endpoints) = &broker.endpoints {
                record::write_endpoints(&mut out, endpoints);
            }
            out.u8(u8::from(broker.controller.is_some()));
            if let Some(replica) = broker.controller {
                record::write_replica(&mut out, replica);
            }
        }

        record::write_values(&mut out, &self.default_broker_configs);
        out.count(self.broker_configs.len());
        for (broker, values) in &self.broker_configs {
            out.i32(broker.0);
            record::write_values(&mut out, values);
        }
        out.count(self.topics.len());
        for topic in self.topics.values() {
            record::write_topic(&mut out, topic);
        }

        out.count(self.founders.len());
        for (partition, replicas) in &self.founders {
            out.raw(&partition.topic.0);
            out.i32(partition.partition.0);
            record::write_replicas(&mut out, replicas);
        }
        out.count(self.moving.len());
        for (partition, moving) in &self.moving {
            record::write_partition(&mut out, *partition);
            moving.write(&mut out);
        }
        out.i64(self.next_producer_id.0);
        out.u64(self.next_incarnation.0);

        out.count(self.given_up.len());
        for directory in &self.given_up {
            out.raw(&directory.0);
        }
        out.count(self.without_majority.len());
        for (partition, left) in &self.without_majority {
            record::write_partition(&mut out, *partition);
            record::write_replicas(&mut out, left);
        }
        if version >= LEVEL_SNAPSHOT_VERSION {
            out.u64(self.level.0.into());
        }
        if version >= ACCESS_SNAPSHOT_VERSION {
            self.access.write(&mut out);
        }
        if version >= QUEUES_SNAPSHOT_VERSION {
            self.queues.write(&mut out);
        }
        let schemas = Arc::clone(&self.schemas);
        let (mut storage, staged) = (Writer::default(), Arc::clone(&self.staged_schemas));
        self.storage.write(&mut storage);
        if self.has_restore_points() {
            self.storage.write_history(&mut storage);
        }
        if self.has_balancer_settings() {
            self.balancer.write(&mut storage);
        }
        let mut tail = Writer::default();
        if self.level >= ClusterVersion::CLIENT_APIS {
            self.clients.write(&mut tail);
        }
        if self.level >= ClusterVersion::LINKS {
            self.links.write(&mut tail);
        }
        if self.keeps_missing_replicas() {
            self.missing.write(&mut tail);
        }
        let tenants = self.tenants.begin_write();
        if tenants.is_some() || self.tables != TableRegistry::default() {
            self.tables.write(&mut tail);
        }
        Box::new(move || {
            if version >= SCHEMAS_SNAPSHOT_VERSION {
                schemas.write(&mut out);
            }
            if version >= STORAGE_SNAPSHOT_VERSION {
                out.raw(&storage.finish());
                staged.write(&mut out);
            }
            out.raw(&tail.finish());
            if let Some(write) = tenants {
                write(&mut out);
            }
            out.finish()
        })
    }

    fn restore(snapshot: &[u8]) -> Result<Self, MachineError> {
        Self::read(&mut Reader::new(snapshot)).map_err(MachineError::Snapshot)
    }
}

#[cfg(test)]
mod tests;
