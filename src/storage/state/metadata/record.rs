//! The records in the controller's log entries, and their encoding. Record tags are persisted and
//! must never be reused.

use std::fmt;

use bytes::Bytes;
use ottla_base::ids::{
    BrokerId, Incarnation, PartitionId, PartitionIndex, ProducerId, RaftIndex, ReplicaId, TopicId,
};

use super::balancer_settings::BalancerChange;
use super::cluster_version::ClusterVersion;
use super::queue_registry::QueueChange;
use super::storage::StorageChange;
use crate::access;
use crate::clients::ClientChange;
use crate::links::LinkChange;
use crate::schemas::SchemaUpdate;
use crate::state_codec::{Reader, StateError, Writer};
use crate::tables::TableChange;
use crate::tenants::TenantChange;
use crate::topic_config::Values;

const CLUSTER_BOOTSTRAPPED: u8 = 1;
const BROKER_JOINED: u8 = 2;
const TOPIC_CREATED: u8 = 3;
const TOPIC_DELETED: u8 = 4;
const PARTITIONS_ADDED: u8 = 5;
const CONFIG_SET: u8 = 6;
const CONFIG_REMOVED: u8 = 7;
const PRODUCER_IDS_RESERVED: u8 = 8;
const REPLICA_REPLACED: u8 = 9;
const BROKER_DESCRIBED: u8 = 10;
const CONTROLLER_REPLICA: u8 = 11;
const REPLICAS_CHANGED: u8 = 12;
/// A legacy tag that is no longer written, because its record lacks the index of the entry that
/// requested the reassignment.
const REPLICAS_SETTLED: u8 = 13;
const BROKER_LOST: u8 = 40;
const REPLICA_REFOUNDED: u8 = 41;
const REPLICAS_SETTLED_SINCE: u8 = 14;
const REPLICA_DROPPED: u8 = 15;
const BROKER_REMOVED: u8 = 16;
/// Requires cluster version 2. Every record type added after this one also requires cluster version
/// 2 or higher.
const LEVEL_RAISED: u8 = 17;
/// Requires cluster version 4.
const ACCESS: u8 = 18;
/// Requires cluster version 7.
const QUEUE: u8 = 19;
/// Requires cluster version 8.
const SCHEMA: u8 = 20;
/// Requires cluster version 9.
const STORAGE: u8 = 21;
/// Requires cluster version 12.
const BALANCER: u8 = 22;
/// Requires cluster version 15.
const CLIENT: u8 = 23;
/// Requires cluster version 16.
const LINK: u8 = 24;
/// Requires cluster version 17.
const DIRECTORY: u8 = 25;
/// Requires cluster version 17.
const TABLE: u8 = 26;
const TENANT: u8 = 27;

// Kafka's resource type codes. `RESOURCE_ALL_BROKERS` is specific to Ottla.
const RESOURCE_TOPIC: u8 = 2;
const RESOURCE_BROKER: u8 = 4;
const RESOURCE_ALL_BROKERS: u8 = 100;

pub(super) const REPLICA_BYTES: usize = 4 + 8;
/// The minimum encoded size of a topic: its ID and three length fields.
pub(super) const TOPIC_BYTES_MIN: usize = 16 + 4 + 4 + 4;

/// The random ID assigned to a data directory when it is initialized. Used to detect whether a
/// broker still has the disk that it joined with.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DirectoryId(pub [u8; 16]);

impl fmt::Display for DirectoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        uuid::Uuid::from_bytes(self.0).fmt(f)
    }
}

impl fmt::Debug for DirectoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The addresses at which clients and other brokers reach a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoints {
    /// The inter-broker address (`host:port`). Empty in a single-broker cluster.
    pub cluster: String,
    /// The host advertised to clients.
    pub kafka_host: String,
    /// The port advertised to clients.
    pub kafka_port: u16,
    /// The broker's rack. Empty if not configured.
    pub rack: String,
}

/// A resource that configs can be set on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// A topic.
    Topic(TopicId),
    /// One broker.
    Broker(BrokerId),
    /// The cluster-wide default for all brokers.
    AllBrokers,
}

/// A single change to the cluster metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The cluster was bootstrapped.
    ClusterFounded {
        /// The cluster ID.
        cluster_id: String,
    },
    /// A broker joined, or rejoined with a different data directory.
    BrokerJoined {
        /// The broker ID.
        broker: BrokerId,
        /// The ID of the broker's data directory.
        directory: DirectoryId,
    },
    /// A broker registered its endpoints.
    BrokerDescribed {
        /// The broker ID.
        broker: BrokerId,
        /// The broker's addresses and rack.
        endpoints: Endpoints,
    },
    /// A broker was given a replica in the controller's Raft group, replacing any replica that it
    /// had before.
    ControllerReplica {
        /// The new replica.
        replica: ReplicaId,
    },
    /// A topic was created.
    TopicCreated(Topic),
    /// A topic was deleted.
    TopicDeleted {
        /// The topic ID.
        topic: TopicId,
    },
    /// Partitions were added to a topic.
    PartitionsAdded {
        /// The topic ID.
        topic: TopicId,
        /// The index of the first new partition, which equals the previous partition count.
        first: PartitionIndex,
        /// The replicas of each new partition.
        partitions: Vec<Vec<ReplicaId>>,
    },
    /// A config was set.
    ConfigSet {
        /// The resource that the config is set on.
        resource: Resource,
        /// The config name.
        name: String,
        /// The new value.
        value: String,
    },
    /// A config was reset to its default.
    ConfigRemoved {
        /// The resource that the config was set on.
        resource: Resource,
        /// The config name.
        name: String,
    },
    /// A broker reserved the producer IDs in the range `first..next`.
    ProducerIdsReserved {
        /// The first ID of the reserved block.
        first: ProducerId,
        /// The first ID of the next block.
        next: ProducerId,
    },
    /// A replica that has lost acknowledged entries was replaced by a new incarnation.
    ReplicaReplaced {
        /// The partition.
        partition: PartitionId,
        /// The replica that lost the entries.
        old: ReplicaId,
        /// The replacement replica, on the same broker.
        new: ReplicaId,
    },
    /// A partition's target replicas changed. The partition's leader adds the new replicas and
    /// removes the unlisted ones.
    ReplicasChanged {
        /// The partition.
        partition: PartitionId,
        /// The target replicas, with the preferred leader first.
        replicas: Vec<ReplicaId>,
    },
    /// A partition's Raft membership now matches its target replicas.
    ReplicasSettled {
        /// The partition.
        partition: PartitionId,
        /// The replicas that the partition's leader observed in the Raft group.
        replicas: Vec<ReplicaId>,
        /// The index of the entry that requested these replicas. 0 matches any request, because
        /// early releases did not write this field.
        since: RaftIndex,
    },
    /// A replica lost its data while it was being removed, and will never vote again.
    ReplicaDropped {
        /// The partition.
        partition: PartitionId,
        /// The dropped replica.
        replica: ReplicaId,
    },
    /// A broker without replicas was removed from the cluster.
    BrokerRemoved {
        /// The broker ID.
        broker: BrokerId,
    },
    /// An operator declared a broker permanently lost, which invalidates the data in its directory.
    BrokerLost {
        /// The broker ID.
        broker: BrokerId,
    },
    /// The cluster version was raised. Brokers may now use its features, and older releases can no
    /// longer open their data directories.
    LevelRaised {
        /// The new cluster version.
        level: ClusterVersion,
    },
    /// A partition that lost its quorum was recovered from one replica's log. That replica gets a
    /// new incarnation and is initially the only voter.
    ReplicaRefounded {
        /// The partition.
        partition: PartitionId,
        /// The replica whose log is kept.
        old: ReplicaId,
        /// The new incarnation of that replica, on the same broker.
        new: ReplicaId,
    },
    /// Users, ACLs, quotas or listeners have changed.
    Access(access::AccessChange),
    /// Group configs or share group subscriptions have changed.
    Queue(QueueChange),
    /// The schema registry has changed.
    Schema(SchemaUpdate),
    /// The ownership of the object store, a restore or a tombstone has changed.
    Storage(StorageChange),
    /// The balancer's settings have changed.
    Balancer(BalancerChange),
    /// A delegation token or a client metrics subscription has changed.
    Client(ClientChange),
    /// A cluster link or a mirror has changed.
    Link(LinkChange),
    /// A broker's data directory has changed, or was given up.
    Directory(DirectoryChange),
    /// An Iceberg table has changed.
    Table(TableChange),
    /// A tenant or a view was changed.
    Tenant(TenantChange),
}

/// Encodes records as a single log entry, so that they take effect atomically.
#[must_use]
pub fn encode_entry(records: &[Record]) -> Bytes {
    let mut out = Writer::default();
    for record in records {
        record.write(&mut out);
    }
    out.finish()
}

/// Decodes an entry that [`encode_entry`] produced.
///
/// # Errors
/// Returns an error if the entry is corrupt or contains a record from a newer release.
pub fn decode_entry(bytes: &[u8]) -> Result<Vec<Record>, StateError> {
    let mut from = Reader::new(bytes);
    let mut records = Vec::new();
    while from.end().is_err() {
        records.push(Record::read(&mut from)?);
    }
    Ok(records)
}

impl Record {
    /// Returns the partition whose replicas this record changes, if any.
    pub(super) const fn reassigned_partition(&self) -> Option<PartitionId> {
        match self {
            Self::ReplicaReplaced { partition, .. }
            | Self::ReplicasChanged { partition, .. }
            | Self::ReplicasSettled { partition, .. }
            | Self::ReplicaDropped { partition, .. }
            | Self::ReplicaRefounded { partition, .. } => Some(*partition),
            _ => None,
        }
    }

    fn write(&self, out: &mut Writer) {
        match self {
            Self::ClusterFounded { cluster_id } => {
                out.u8(CLUSTER_BOOTSTRAPPED);
                out.text(cluster_id);
            }
            Self::BrokerJoined { broker, directory } => {
                write_broker_record(out, BROKER_JOINED, *broker);
                out.raw(&directory.0);
            }
            Self::BrokerDescribed { broker, endpoints } => {
                write_broker_record(out, BROKER_DESCRIBED, *broker);
                write_endpoints(out, endpoints);
            }
            Self::ControllerReplica { replica } => {
                out.u8(CONTROLLER_REPLICA);
                write_replica(out, *replica);
            }
            Self::TopicCreated(topic) => {
                out.u8(TOPIC_CREATED);
                write_topic(out, topic);
            }
            Self::TopicDeleted { topic } => {
                out.u8(TOPIC_DELETED);
                out.raw(&topic.0);
            }
            Self::PartitionsAdded {
                topic,
                first,
                partitions,
            } => {
                out.u8(PARTITIONS_ADDED);
                out.raw(&topic.0);
                out.i32(first.0);
                write_partitions(out, partitions);
            }
            Self::ConfigSet {
                resource,
                name,
                value,
            } => {
                out.u8(CONFIG_SET);
                write_resource(out, *resource);
                out.text(name);
                out.text(value);
            }
            Self::ConfigRemoved { resource, name } => {
                out.u8(CONFIG_REMOVED);
                write_resource(out, *resource);
                out.text(name);
            }
            Self::ProducerIdsReserved { first, next } => {
                out.u8(PRODUCER_IDS_RESERVED);
                out.i64(first.0);
                out.i64(next.0);
            }
            Self::ReplicaReplaced {
                partition,
                old,
                new,
            } => write_swap(out, REPLICA_REPLACED, *partition, *old, *new),
            Self::ReplicasChanged {
                partition,
                replicas,
            } => write_about_partition(out, REPLICAS_CHANGED, *partition, replicas),
            Self::ReplicasSettled {
                partition,
                replicas,
                since,
            } => {
                write_about_partition(out, REPLICAS_SETTLED_SINCE, *partition, replicas);
                out.u64(since.0);
            }
            Self::ReplicaDropped { partition, replica } => {
                out.u8(REPLICA_DROPPED);
                write_partition(out, *partition);
                write_replica(out, *replica);
            }
            Self::BrokerRemoved { broker } => write_broker_record(out, BROKER_REMOVED, *broker),
            Self::BrokerLost { broker } => write_broker_record(out, BROKER_LOST, *broker),
            Self::LevelRaised { level } => write_level(out, *level),
            Self::Access(change) => write_access(out, change),
            Self::Queue(change) => {
                out.u8(QUEUE);
                change.write(out);
            }
            Self::Schema(update) => {
                out.u8(SCHEMA);
                update.write(out);
            }
            Self::Balancer(change) => {
                out.u8(BALANCER);
                change.write(out);
            }
            Self::Link(change) => {
                out.u8(LINK);
                change.write(out);
            }
            Self::Directory(change) => {
                out.u8(DIRECTORY);
                change.write(out);
            }
            Self::Table(change) => {
                out.u8(TABLE);
                change.write(out);
            }
            Self::Tenant(change) => {
                out.u8(TENANT);
                change.write(out);
            }
            Self::Client(change) => {
                out.u8(CLIENT);
                change.write(out);
            }
            Self::Storage(change) => {
                out.u8(STORAGE);
                change.write(out);
            }
            Self::ReplicaRefounded {
                partition,
                old,
                new,
            } => write_swap(out, REPLICA_REFOUNDED, *partition, *old, *new),
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        Ok(match from.u8("record")? {
            CLUSTER_BOOTSTRAPPED => Self::ClusterFounded {
                cluster_id: from.text("cluster id")?.to_owned(),
            },
            BROKER_JOINED => Self::BrokerJoined {
                broker: BrokerId(from.i32("broker id")?),
                directory: DirectoryId(from.array("directory id")?),
            },
            BROKER_DESCRIBED => Self::BrokerDescribed {
                broker: BrokerId(from.i32("broker id")?),
                endpoints: read_endpoints(from)?,
            },
            CONTROLLER_REPLICA => Self::ControllerReplica {
                replica: read_replica(from)?,
            },
            TOPIC_CREATED => Self::TopicCreated(read_topic(from)?),
            TOPIC_DELETED => Self::TopicDeleted {
                topic: TopicId(from.array("topic id")?),
            },
            PARTITIONS_ADDED => Self::PartitionsAdded {
                topic: TopicId(from.array("topic id")?),
                first: PartitionIndex(from.i32("first partition")?),
                partitions: read_partitions(from)?,
            },
            CONFIG_SET => Self::ConfigSet {
                resource: read_resource(from)?,
                name: from.text("config name")?.to_owned(),
                value: from.text("config value")?.to_owned(),
            },
            CONFIG_REMOVED => Self::ConfigRemoved {
                resource: read_resource(from)?,
                name: from.text("config name")?.to_owned(),
            },
            PRODUCER_IDS_RESERVED => Self::ProducerIdsReserved {
                first: ProducerId(from.i64("first producer id")?),
                next: ProducerId(from.i64("next producer id")?),
            },
            REPLICA_REPLACED => Self::ReplicaReplaced {
                partition: read_partition(from)?,
                old: read_replica(from)?,
                new: read_replica(from)?,
            },
            REPLICAS_CHANGED => Self::ReplicasChanged {
                partition: read_partition(from)?,
                replicas: read_replicas(from)?,
            },
            REPLICAS_SETTLED => Self::ReplicasSettled {
                partition: read_partition(from)?,
                replicas: read_replicas(from)?,
                since: RaftIndex(0),
            },
            REPLICAS_SETTLED_SINCE => Self::ReplicasSettled {
                partition: read_partition(from)?,
                replicas: read_replicas(from)?,
                since: RaftIndex(from.u64("entry")?),
            },
            REPLICA_DROPPED => Self::ReplicaDropped {
                partition: read_partition(from)?,
                replica: read_replica(from)?,
            },
            BROKER_REMOVED => Self::BrokerRemoved {
                broker: BrokerId(from.i32("broker id")?),
            },
            LEVEL_RAISED => Self::LevelRaised {
                level: ClusterVersion::read(from)?,
            },
            ACCESS => Self::Access(access::AccessChange::read(from)?),
            QUEUE => Self::Queue(QueueChange::read(from)?),
            SCHEMA => Self::Schema(SchemaUpdate::read(from)?),
            BALANCER => Self::Balancer(BalancerChange::read(from)?),
            LINK => Self::Link(LinkChange::read(from)?),
            DIRECTORY => Self::Directory(DirectoryChange::read(from)?),
            TABLE => Self::Table(TableChange::read(from)?),
            TENANT => Self::Tenant(TenantChange::read(from)?),
            CLIENT => Self::Client(ClientChange::read(from)?),
            STORAGE => Self::Storage(StorageChange::read(from)?),
            BROKER_LOST => Self::BrokerLost {
                broker: BrokerId(from.i32("broker id")?),
            },
            REPLICA_REFOUNDED => Self::ReplicaRefounded {
                partition: read_partition(from)?,
                old: read_replica(from)?,
                new: read_replica(from)?,
            },
            tag => {
                return Err(StateError::Newer {
                    what: "controller record",
                    number: tag.into(),
                });
            }
        })
    }
}

fn write_level(out: &mut Writer, level: ClusterVersion) {
    out.u8(LEVEL_RAISED);
    out.u64(level.0.into());
}

fn write_access(out: &mut Writer, change: &access::AccessChange) {
    out.u8(ACCESS);
    change.write(out);
}

fn write_swap(out: &mut Writer, tag: u8, partition: PartitionId, old: ReplicaId, new: ReplicaId) {
    out.u8(tag);
    write_partition(out, partition);
    write_replica(out, old);
    write_replica(out, new);
}

fn write_broker_record(out: &mut Writer, tag: u8, broker: BrokerId) {
    out.u8(tag);
    out.i32(broker.0);
}

fn write_about_partition(
    out: &mut Writer,
    tag: u8,
    partition: PartitionId,
    replicas: &[ReplicaId],
) {
    out.u8(tag);
    write_partition(out, partition);
    write_replicas(out, replicas);
}

pub(super) fn write_topic(out: &mut Writer, topic: &Topic) {
    out.raw(&topic.id.0);
    out.text(&topic.name);
    write_partitions(out, &topic.partitions);
    write_values(out, &topic.configs);
}

pub(super) fn read_topic(from: &mut Reader<'_>) -> Result<Topic, StateError> {
    Ok(Topic {
        id: TopicId(from.array("topic id")?),
        name: from.text("topic name")?.to_owned(),
        partitions: read_partitions(from)?,
        configs: read_values(from)?,
    })
}

pub(super) fn write_values(out: &mut Writer, values: &Values) {
    out.count(values.len());
    for (name, value) in values {
        out.text(name);
        out.text(value);
    }
}

pub(super) fn read_values(from: &mut Reader<'_>) -> Result<Values, StateError> {
    let mut values = Values::new();
    for _ in 0..from.count(8, "configs")? {
        let name = from.text("config name")?.to_owned();
        values.insert(name, from.text("config value")?.to_owned());
    }
    Ok(values)
}

pub(super) fn write_endpoints(out: &mut Writer, endpoints: &Endpoints) {
    out.text(&endpoints.cluster);
    out.text(&endpoints.kafka_host);
    out.i32(endpoints.kafka_port.into());
    out.text(&endpoints.rack);
}

pub(super) fn read_endpoints(from: &mut Reader<'_>) -> Result<Endpoints, StateError> {
    Ok(Endpoints {
        cluster: from.text("cluster address")?.to_owned(),
        kafka_host: from.text("host")?.to_owned(),
        kafka_port: u16::try_from(from.i32("port")?)
            .map_err(|_| StateError::Invalid("port: out of range"))?,
        rack: from.text("rack")?.to_owned(),
    })
}

const DEPARTED: u8 = 1;
const ARRIVED: u8 = 2;
const LOSS_ACCEPTED: u8 = 3;
const DECLARED_LOST: u8 = 4;

/// A directory that asks to be registered for a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Arrival {
    /// The epoch that it begins. An empty directory begins with 0.
    pub epoch: u64,
    /// Its previous epoch and its write count, unless it is known to lack writes of that epoch.
    pub holds: Option<(u64, u64)>,
}

/// A change to the data directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectoryChange {
    /// A broker no longer has its registered directory, which was last seen with this write count.
    Departed(BrokerId, u64),
    /// A broker's registered directory begins an epoch.
    Arrived(BrokerId, Arrival),
    /// A partition continues from the longest log that it has.
    LossAccepted(PartitionId),
    /// No broker may use this directory again.
    DeclaredLost(DirectoryId),
}

impl DirectoryChange {
    fn write(&self, out: &mut Writer) {
        match self {
            Self::Departed(broker, count) => {
                out.u8(DEPARTED);
                out.i32(broker.0);
                out.u64(*count);
            }
            Self::Arrived(broker, Arrival { epoch, holds }) => {
                out.u8(ARRIVED);
                out.i32(broker.0);
                out.u64(*epoch);
                out.u8(u8::from(holds.is_some()));
                if let Some((epoch, count)) = holds {
                    out.u64(*epoch);
                    out.u64(*count);
                }
            }
            Self::LossAccepted(partition) => {
                out.u8(LOSS_ACCEPTED);
                write_partition(out, *partition);
            }
            Self::DeclaredLost(directory) => {
                out.u8(DECLARED_LOST);
                out.raw(&directory.0);
            }
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        Ok(match from.u8("directory change")? {
            DEPARTED => Self::Departed(BrokerId(from.i32("broker id")?), from.u64("write count")?),
            ARRIVED => {
                let (broker, epoch) = (BrokerId(from.i32("broker id")?), from.u64("epoch")?);
                let holds = match from.u8("previous epoch presence flag")? {
                    0 => None,
                    _ => Some((from.u64("previous epoch")?, from.u64("write count")?)),
                };
                Self::Arrived(broker, Arrival { epoch, holds })
            }
            LOSS_ACCEPTED => Self::LossAccepted(read_partition(from)?),
            DECLARED_LOST => Self::DeclaredLost(DirectoryId(from.array("directory id")?)),
            tag => {
                return Err(StateError::Newer {
                    what: "directory change",
                    number: tag.into(),
                });
            }
        })
    }
}

fn write_partitions(out: &mut Writer, partitions: &[Vec<ReplicaId>]) {
    out.count(partitions.len());
    for replicas in partitions {
        write_replicas(out, replicas);
    }
}

pub(super) fn write_replicas(out: &mut Writer, replicas: &[ReplicaId]) {
    out.count(replicas.len());
    for replica in replicas {
        write_replica(out, *replica);
    }
}

pub(super) fn read_replicas(from: &mut Reader<'_>) -> Result<Vec<ReplicaId>, StateError> {
    let count = from.count(REPLICA_BYTES, "replicas")?;
    if count == 0 {
        return Err(StateError::Invalid("partition: no replicas"));
    }
    (0..count).map(|_| read_replica(from)).collect()
}

fn read_partitions(from: &mut Reader<'_>) -> Result<Vec<Vec<ReplicaId>>, StateError> {
    let count = from.count(4 + REPLICA_BYTES, "partitions")?;
    let mut partitions = Vec::with_capacity(count);
    for _ in 0..count {
        partitions.push(read_replicas(from)?);
    }
    Ok(partitions)
}

pub(super) fn write_partition(out: &mut Writer, partition: PartitionId) {
    out.raw(&partition.topic.0);
    out.i32(partition.partition.0);
}

pub(super) fn read_partition(from: &mut Reader<'_>) -> Result<PartitionId, StateError> {
    let topic = TopicId(from.array("topic id")?);
    Ok(PartitionId {
        topic,
        partition: PartitionIndex(from.i32("partition")?),
    })
}

pub(super) fn write_replica(out: &mut Writer, replica: ReplicaId) {
    out.i32(replica.broker.0);
    out.u64(replica.incarnation.0);
}

pub(super) fn read_replica(from: &mut Reader<'_>) -> Result<ReplicaId, StateError> {
    let broker = BrokerId(from.i32("replica's broker")?);
    Ok(ReplicaId {
        broker,
        incarnation: Incarnation(from.u64("replica's incarnation")?),
    })
}

fn write_resource(out: &mut Writer, resource: Resource) {
    match resource {
        Resource::Topic(topic) => {
            out.u8(RESOURCE_TOPIC);
            out.raw(&topic.0);
        }
        Resource::Broker(broker) => {
            out.u8(RESOURCE_BROKER);
            out.i32(broker.0);
        }
        Resource::AllBrokers => out.u8(RESOURCE_ALL_BROKERS),
    }
}

fn read_resource(from: &mut Reader<'_>) -> Result<Resource, StateError> {
    match from.u8("resource")? {
        RESOURCE_TOPIC => Ok(Resource::Topic(TopicId(from.array("topic id")?))),
        RESOURCE_BROKER => Ok(Resource::Broker(BrokerId(from.i32("broker id")?))),
        RESOURCE_ALL_BROKERS => Ok(Resource::AllBrokers),
        number => Err(StateError::Newer {
            what: "resource",
            number: number.into(),
        }),
    }
}

/// A topic's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The topic ID. A re-created topic gets a new ID.
    pub id: TopicId,
    /// The topic name.
    pub name: String,
    /// The replicas of each partition, with the preferred leader first.
    pub partitions: Vec<Vec<ReplicaId>>,
    /// The topic's config overrides.
    pub configs: Values,
}
