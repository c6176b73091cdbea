//! The table of supported Kafka APIs: the versions that the broker advertises and accepts, and the
//! request size limits.
//!
//! The minimum and maximum versions match Kafka 4.4, because clients infer the broker version from
//! the maximum API versions. All other properties of a version (header format, flexible encoding)
//! are derived from this table.

use std::fmt;
use std::ops::RangeInclusive;

/// The maximum request size for APIs whose requests have only a few fields.
pub const SMALL_REQUEST_MAX_BYTES: usize = 1 << 20;
/// The maximum request size for APIs whose requests list topics, partitions or configs.
pub const LIST_REQUEST_MAX_BYTES: usize = 8 << 20;
/// The maximum request size for APIs that carry records. This is Kafka's default for
/// `socket.request.max.bytes`.
pub const RECORDS_REQUEST_MAX_BYTES: usize = 100 << 20;

/// The supported versions and limits of one API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Api {
    /// The API's name in Kafka.
    pub name: &'static str,
    /// The versions that the codec supports and the broker accepts.
    pub versions: RangeInclusive<i16>,
    /// The versions listed in the ApiVersions response, or `None` if the API is not advertised.
    pub advertised: Option<RangeInclusive<i16>>,
    /// The first flexible version (KIP-482). Flexible versions use request header v2 and response
    /// header v1.
    pub flexible_from: i16,
    /// The maximum size of a request frame, in bytes.
    pub request_max_bytes: usize,
}

macro_rules! apis {
    ($($(#[$meta:meta])* $name:ident = $key:literal: $first:literal ..= $last:literal,
        advertised $advertised:expr, flexible $flexible:literal, max $max:ident;)*) => {
        /// A Kafka API, identified by its key on the wire.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        pub enum ApiKey {
            $($(#[$meta])* $name = $key,)*
        }

        impl ApiKey {
            /// All supported APIs, in ascending key order.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Returns the API with the given key, or `None` if it is not supported.
            #[must_use]
            pub const fn from_key(key: i16) -> Option<Self> {
                match key {
                    $($key => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// Returns the API key used on the wire.
            #[must_use]
            pub const fn key(self) -> i16 {
                match self {
                    $(Self::$name => $key,)*
                }
            }

            /// Returns the supported versions and limits of this API.
            #[must_use]
            pub const fn spec(self) -> &'static Api {
                match self {
                    $(Self::$name => const {
                        &Api {
                            name: stringify!($name),
                            versions: $first..=$last,
                            advertised: $advertised,
                            flexible_from: $flexible,
                            request_max_bytes: $max,
                        }
                    },)*
                }
            }
        }
    };
}

apis! {
    /// Appends record batches. Versions 0 to 2 are rejected but still advertised, because old
    /// librdkafka versions otherwise disable compression (KAFKA-18659).
    Produce = 0: 3..=13, advertised Some(0..=13), flexible 9, max RECORDS_REQUEST_MAX_BYTES;
    /// Reads record batches, with support for fetch sessions (KIP-227).
    Fetch = 1: 4..=18, advertised Some(4..=18), flexible 12, max LIST_REQUEST_MAX_BYTES;
    /// Looks up offsets by timestamp, or the start and end offsets of partitions.
    ListOffsets = 2: 1..=11, advertised Some(1..=11), flexible 6, max LIST_REQUEST_MAX_BYTES;
    /// Describes brokers, topics, and the leaders of partitions.
    Metadata = 3: 0..=13, advertised Some(0..=13), flexible 9, max LIST_REQUEST_MAX_BYTES;
    /// Commits a group's offsets.
    OffsetCommit = 8: 2..=10, advertised Some(2..=10), flexible 8, max LIST_REQUEST_MAX_BYTES;
    /// Returns the committed offsets of groups.
    OffsetFetch = 9: 1..=10, advertised Some(1..=10), flexible 6, max LIST_REQUEST_MAX_BYTES;
    /// Finds the broker that coordinates a group or a transactional id.
    FindCoordinator = 10: 0..=6, advertised Some(0..=6), flexible 3, max SMALL_REQUEST_MAX_BYTES;
    /// Adds a member to a classic group.
    JoinGroup = 11: 0..=9, advertised Some(0..=9), flexible 6, max LIST_REQUEST_MAX_BYTES;
    /// Keeps the session of a classic group member alive.
    Heartbeat = 12: 0..=4, advertised Some(0..=4), flexible 4, max SMALL_REQUEST_MAX_BYTES;
    /// Removes members from a classic group.
    LeaveGroup = 13: 0..=5, advertised Some(0..=5), flexible 4, max LIST_REQUEST_MAX_BYTES;
    /// Distributes assignments to the members of a classic group.
    SyncGroup = 14: 0..=5, advertised Some(0..=5), flexible 4, max LIST_REQUEST_MAX_BYTES;
    /// Describes classic groups and their members.
    DescribeGroups = 15: 0..=6, advertised Some(0..=6), flexible 5, max LIST_REQUEST_MAX_BYTES;
    /// Lists the groups that a broker coordinates.
    ListGroups = 16: 0..=5, advertised Some(0..=5), flexible 3, max SMALL_REQUEST_MAX_BYTES;
    /// Starts SASL authentication by selecting a mechanism.
    SaslHandshake = 17: 0..=1, advertised Some(0..=1), flexible 32767, max SMALL_REQUEST_MAX_BYTES;
    /// Lists the broker's APIs. The response always uses header v0, so that any client can parse
    /// it.
    ApiVersions = 18: 0..=5, advertised Some(0..=5), flexible 3, max SMALL_REQUEST_MAX_BYTES;
    /// Creates topics.
    CreateTopics = 19: 2..=7, advertised Some(2..=7), flexible 5, max LIST_REQUEST_MAX_BYTES;
    /// Deletes topics.
    DeleteTopics = 20: 1..=6, advertised Some(1..=6), flexible 4, max LIST_REQUEST_MAX_BYTES;
    /// Advances the log start offset of partitions.
    DeleteRecords = 21: 0..=2, advertised Some(0..=2), flexible 2, max LIST_REQUEST_MAX_BYTES;
    /// Assigns a producer ID and epoch (KIP-98).
    InitProducerId = 22: 0..=5, advertised Some(0..=5), flexible 2, max SMALL_REQUEST_MAX_BYTES;
    /// Returns the end offset of a leader epoch (KIP-101, KIP-320).
    OffsetForLeaderEpoch = 23: 2..=4, advertised Some(2..=4), flexible 4, max LIST_REQUEST_MAX_BYTES;
    /// Adds partitions to a transaction (KIP-98).
    AddPartitionsToTxn = 24: 0..=5, advertised Some(0..=5), flexible 3, max LIST_REQUEST_MAX_BYTES;
    /// Adds a group's offsets to a transaction.
    AddOffsetsToTxn = 25: 0..=4, advertised Some(0..=4), flexible 3, max SMALL_REQUEST_MAX_BYTES;
    /// Commits or aborts a transaction.
    EndTxn = 26: 0..=5, advertised Some(0..=5), flexible 3, max SMALL_REQUEST_MAX_BYTES;
    /// Aborts a hanging transaction. Coordinators do not use this API, and send their markers over
    /// the inter-broker port instead.
    WriteTxnMarkers = 27: 1..=2, advertised Some(1..=2), flexible 1, max SMALL_REQUEST_MAX_BYTES;
    /// Commits a group's offsets as part of a transaction.
    TxnOffsetCommit = 28: 0..=6, advertised Some(0..=6), flexible 3, max LIST_REQUEST_MAX_BYTES;
    /// Lists ACLs.
    DescribeAcls = 29: 1..=3, advertised Some(1..=3), flexible 2, max SMALL_REQUEST_MAX_BYTES;
    /// Adds ACLs.
    CreateAcls = 30: 1..=3, advertised Some(1..=3), flexible 2, max LIST_REQUEST_MAX_BYTES;
    /// Deletes ACLs.
    DeleteAcls = 31: 1..=3, advertised Some(1..=3), flexible 2, max LIST_REQUEST_MAX_BYTES;
    /// Reads configurations.
    DescribeConfigs = 32: 1..=4, advertised Some(1..=4), flexible 4, max LIST_REQUEST_MAX_BYTES;
    /// Replaces the entire configuration of resources.
    AlterConfigs = 33: 0..=2, advertised Some(0..=2), flexible 2, max LIST_REQUEST_MAX_BYTES;
    /// Moves replicas between data directories.
    AlterReplicaLogDirs = 34: 1..=2, advertised Some(1..=2), flexible 2, max LIST_REQUEST_MAX_BYTES;
    /// Describes the data directories and the replicas in them.
    DescribeLogDirs = 35: 1..=5, advertised Some(1..=5), flexible 2, max LIST_REQUEST_MAX_BYTES;
    /// Authenticates a client (KIP-152).
    SaslAuthenticate = 36: 0..=2, advertised Some(0..=2), flexible 2, max SMALL_REQUEST_MAX_BYTES;
    /// Adds partitions to topics.
    CreatePartitions = 37: 0..=3, advertised Some(0..=3), flexible 2, max LIST_REQUEST_MAX_BYTES;
    /// Creates a delegation token (KIP-48).
    CreateDelegationToken = 38: 1..=3, advertised Some(1..=3), flexible 2, max SMALL_REQUEST_MAX_BYTES;
    /// Extends the life of a delegation token.
    RenewDelegationToken = 39: 1..=2, advertised Some(1..=2), flexible 2, max SMALL_REQUEST_MAX_BYTES;
    /// Ends the life of a delegation token.
    ExpireDelegationToken = 40: 1..=2, advertised Some(1..=2), flexible 2, max SMALL_REQUEST_MAX_BYTES;
    /// Lists delegation tokens.
    DescribeDelegationToken = 41: 1..=3, advertised Some(1..=3), flexible 2, max SMALL_REQUEST_MAX_BYTES;
    /// Deletes empty groups.
    DeleteGroups = 42: 0..=3, advertised Some(0..=3), flexible 2, max LIST_REQUEST_MAX_BYTES;
    /// Triggers preferred leader election (KIP-460).
    ElectLeaders = 43: 0..=2, advertised Some(0..=2), flexible 2, max LIST_REQUEST_MAX_BYTES;
    /// Changes individual configuration entries (KIP-339).
    IncrementalAlterConfigs = 44: 0..=1, advertised Some(0..=1), flexible 1, max LIST_REQUEST_MAX_BYTES;
    /// Reassigns partition replicas to other brokers (KIP-455).
    AlterPartitionReassignments = 45: 0..=1, advertised Some(0..=1), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Lists the partition reassignments in progress (KIP-455).
    ListPartitionReassignments = 46: 0..=0, advertised Some(0..=0), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Deletes a group's committed offsets for topics that it is not subscribed to (KIP-496).
    OffsetDelete = 47: 0..=0, advertised Some(0..=0), flexible 32767, max LIST_REQUEST_MAX_BYTES;
    /// Lists quotas (KIP-546).
    DescribeClientQuotas = 48: 0..=1, advertised Some(0..=1), flexible 1, max SMALL_REQUEST_MAX_BYTES;
    /// Sets and removes quotas (KIP-546).
    AlterClientQuotas = 49: 0..=1, advertised Some(0..=1), flexible 1, max SMALL_REQUEST_MAX_BYTES;
    /// Lists users' SCRAM credentials (KIP-554).
    DescribeUserScramCredentials = 50: 0..=0, advertised Some(0..=0), flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Sets and removes users' SCRAM credentials (KIP-554).
    AlterUserScramCredentials = 51: 0..=0, advertised Some(0..=0), flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Describes the metadata quorum (KIP-595).
    DescribeQuorum = 55: 0..=2, advertised Some(0..=2), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Changes cluster-wide feature levels (KIP-584).
    UpdateFeatures = 57: 0..=2, advertised Some(0..=2), flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Returns the cluster ID, the brokers and the controller (KIP-700).
    DescribeCluster = 60: 0..=2, advertised Some(0..=2), flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Describes the active producers of partitions (KIP-664).
    DescribeProducers = 61: 0..=0, advertised Some(0..=0), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Removes a broker from the cluster (KIP-500).
    UnregisterBroker = 64: 0..=0, advertised Some(0..=0), flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Describes the state of transactional IDs (KIP-664).
    DescribeTransactions = 65: 0..=0, advertised Some(0..=0), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Lists the transactional IDs that a broker coordinates (KIP-664).
    ListTransactions = 66: 0..=2, advertised Some(0..=2), flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Keeps the session of a consumer group member alive and returns its assignment (KIP-848).
    ConsumerGroupHeartbeat = 68: 0..=1, advertised Some(0..=1), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Describes consumer groups and their members (KIP-848).
    ConsumerGroupDescribe = 69: 0..=1, advertised Some(0..=1), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Returns the metrics that a client should push (KIP-714).
    GetTelemetrySubscriptions = 71: 0..=0, advertised Some(0..=0), flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Carries a client's metrics.
    PushTelemetry = 72: 0..=0, advertised Some(0..=0), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Lists the resources that have configs (KIP-1142).
    ListConfigResources = 74: 0..=1, advertised Some(0..=1), flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Describes topics and partitions, with pagination (KIP-966).
    DescribeTopicPartitions = 75: 0..=0, advertised Some(0..=0), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Keeps the session of a share group member alive and returns its assignment (KIP-932).
    ShareGroupHeartbeat = 76: 1..=1, advertised Some(1..=1), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Describes share groups and their members.
    ShareGroupDescribe = 77: 1..=1, advertised Some(1..=1), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Acquires records for a share group member.
    ShareFetch = 78: 1..=2, advertised Some(1..=2), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Acknowledges acquired records.
    ShareAcknowledge = 79: 1..=2, advertised Some(1..=2), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Keeps the session of a streams group member alive and returns its tasks (KIP-1071).
    StreamsGroupHeartbeat = 88: 0..=1, advertised Some(0..=1), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Describes streams groups and their members.
    StreamsGroupDescribe = 89: 0..=1, advertised Some(0..=1), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Returns the start offsets and the lag of share groups.
    DescribeShareGroupOffsets = 90: 0..=1, advertised Some(0..=1), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Resets the start offsets of an empty share group.
    AlterShareGroupOffsets = 91: 0..=0, advertised Some(0..=0), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Deletes an empty share group's state for some topics.
    DeleteShareGroupOffsets = 92: 0..=0, advertised Some(0..=0), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Carries the processors of a streams group's topology (KIP-1331).
    StreamsGroupTopologyDescriptionUpdate = 93: 0..=0, advertised Some(0..=0), flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Returns a broker's recent throughput and slow requests.
    OttlaDescribeBroker = 20000: 0..=0, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Returns the recent lag of a group.
    OttlaDescribeGroupLag = 20001: 0..=0, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Returns the compaction status of the partitions that a broker leads.
    OttlaDescribeCompaction = 20002: 0..=0, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Starts compaction of the partitions that a broker leads.
    OttlaCompactTopic = 20003: 0..=0, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Declares a broker permanently lost.
    OttlaDeclareBrokerLost = 20004: 0..=1, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Counts the cluster's partitions and lists the unhealthy ones.
    OttlaDescribeHealth = 20005: 0..=2, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Returns the delivery state of a share group.
    OttlaDescribeQueues = 20006: 0..=1, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Carries a request of the schema registry's REST API.
    OttlaSchemaRegistry = 20007: 0..=0, advertised None, flexible 0, max LIST_REQUEST_MAX_BYTES;
    /// Acknowledges records that a share session on another connection holds.
    OttlaAcknowledge = 20008: 0..=1, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Describes the object store's status, or restores the cluster or a topic from it.
    OttlaStorage = 20009: 0..=1, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Returns the size and traffic of topics, the busiest clients and the lag of groups.
    OttlaDescribeActivity = 20010: 0..=0, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Explains the balancer's next moves, and changes its settings.
    OttlaBalance = 20011: 0..=0, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Describes and changes cluster links.
    OttlaLink = 20012: 0..=0, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Lets partitions continue without the data directories that they wait for.
    OttlaAcceptLoss = 20013: 0..=0, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Describes and changes Iceberg tables.
    OttlaTable = 20014: 0..=0, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Describes and changes tenants.
    OttlaTenant = 20015: 0..=0, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Describes and changes views.
    OttlaView = 20016: 0..=0, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Makes a connection respond in any order, and cancels its waiting requests.
    OttlaMultiplex = 20017: 0..=0, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Acquires or browses a share group's records for a consumer that prefetches.
    OttlaReceive = 20018: 0..=0, advertised None, flexible 0, max SMALL_REQUEST_MAX_BYTES;
    /// Describes a broker's AMQP clients, and serves the AMQP ports of the other brokers.
    OttlaAmqp = 20019: 0..=0, advertised None, flexible 0, max LIST_REQUEST_MAX_BYTES;
}

/// The first key of Ottla's admin API, far above Kafka's keys and those of other vendors.
const FIRST_EXTENSION_KEY: i16 = 20_000;

impl ApiKey {
    /// Returns whether this API is part of Ottla's admin API, which Apache Kafka does not have.
    #[must_use]
    pub const fn is_extension(self) -> bool {
        self.key() >= FIRST_EXTENSION_KEY
    }

    /// Returns whether the API produces or fetches records, and so counts toward a quota on bytes.
    #[must_use]
    pub const fn carries_records(self) -> bool {
        matches!(
            self,
            Self::Produce | Self::Fetch | Self::ShareFetch | Self::OttlaReceive
        )
    }

    /// Returns whether the broker accepts `version` of this API.
    #[must_use]
    pub fn accepts(self, version: i16) -> bool {
        self.spec().versions.contains(&version)
    }

    /// Returns whether `version` is a flexible version.
    #[must_use]
    pub const fn is_flexible(self, version: i16) -> bool {
        version >= self.spec().flexible_from
    }

    /// Returns whether responses of `version` use the flexible header. All flexible versions do,
    /// except those of ApiVersions.
    #[must_use]
    pub const fn has_flexible_response_header(self, version: i16) -> bool {
        self.is_flexible(version) && !matches!(self, Self::ApiVersions)
    }

    /// Returns the advertised APIs and their advertised versions, in ascending key order.
    pub fn advertised() -> impl Iterator<Item = (Self, &'static RangeInclusive<i16>)> {
        Self::ALL
            .iter()
            .filter_map(|api| Some((*api, api.spec().advertised.as_ref()?)))
    }
}

impl fmt::Display for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.spec().name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_api_table_is_sorted_by_key_and_has_consistent_version_ranges() {
        assert!(
            ApiKey::ALL
                .windows(2)
                .all(|two| two[0].key() < two[1].key())
        );
        for api in ApiKey::ALL {
            let spec = api.spec();
            assert_eq!(ApiKey::from_key(api.key()), Some(*api));
            assert!(spec.versions.start() <= spec.versions.end());
            assert!(
                spec.advertised
                    .as_ref()
                    .is_none_or(|range| range.end() == spec.versions.end())
            );
        }
        assert_eq!(ApiKey::from_key(4), None);
    }

    #[test]
    fn only_produce_advertises_versions_that_it_refuses() {
        let wider: Vec<_> = ApiKey::advertised()
            .filter(|(api, range)| !api.accepts(*range.start()))
            .map(|(api, _)| api)
            .collect();
        assert_eq!(wider, [ApiKey::Produce]);
        assert!(!ApiKey::Produce.accepts(2));
        assert!(ApiKey::Produce.accepts(3));
    }

    #[test]
    fn the_api_versions_response_header_is_not_flexible_even_in_a_flexible_version() {
        assert!(ApiKey::ApiVersions.is_flexible(3));
        assert!(!ApiKey::ApiVersions.has_flexible_response_header(3));
        assert!(ApiKey::Fetch.has_flexible_response_header(12));
    }
}
