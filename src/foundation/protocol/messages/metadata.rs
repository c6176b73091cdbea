//! Metadata: describes brokers, topics, partitions and their leaders.

use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request for cluster and topic metadata.
    request Metadata MetadataRequest -> MetadataResponse {
        /// The requested topics, or null for all topics. In version 0, an empty list means all
        /// topics.
        topics: Option<Vec<MetadataRequestTopic>> [0..] [null 1..],
        /// Whether to create missing topics, if the broker has auto-creation enabled.
        allow_auto_topic_creation: bool [4..] [or true],
        /// Whether to include the client's authorized operations on the cluster.
        include_cluster_authorized_operations: bool [8..=10],
        /// Whether to include the client's authorized operations on each topic.
        include_topic_authorized_operations: bool [8..],
    }

    /// A topic to describe, identified by name or by ID.
    part MetadataRequestTopic {
        /// The topic ID.
        topic_id: TopicId [10..] [ignorable] [is Id],
        /// The topic name, or null if the topic is requested by ID.
        name: Option<Text> [0..] [null 10..] [is Topic],
    }

    /// The broker's view of the cluster metadata.
    response Metadata MetadataResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [3..] [ignorable],
        /// The brokers in the cluster.
        brokers: Vec<MetadataResponseBroker> [0..],
        /// The cluster ID.
        cluster_id: Option<Text> [2..] [null 2..] [ignorable] [is Cluster],
        /// The ID of a broker that accepts admin requests.
        controller_id: i32 [1..] [or -1] [ignorable],
        /// The results for each topic.
        topics: Vec<MetadataResponseTopic> [0..],
        /// A bit field of the client's authorized operations on the cluster, or `i32::MIN` if it
        /// was not requested.
        cluster_authorized_operations: i32 [8..=10] [or i32::MIN],
        /// The top-level error code, or 0 if there was no error.
        error_code: ErrorCode [13..] [ignorable],
    }

    /// The metadata of one broker.
    part MetadataResponseBroker {
        /// The broker ID.
        node_id: i32 [0..],
        /// The broker's host name or IP address.
        host: Text [0..],
        /// The broker's port.
        port: i32 [0..],
        /// The broker's rack, or null if it has none.
        rack: Option<Text> [1..] [null 1..] [ignorable],
    }

    /// The metadata of one topic.
    part MetadataResponseTopic {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The topic name, or null if the topic was requested by an unknown ID.
        name: Option<Text> [0..] [null 12..] [is Topic],
        /// The topic ID.
        topic_id: TopicId [10..] [ignorable] [is Id],
        /// Whether the topic is internal.
        is_internal: bool [1..] [ignorable],
        /// The results for each partition.
        partitions: Vec<MetadataResponsePartition> [0..],
        /// A bit field of the client's authorized operations on the topic, or `i32::MIN` if it was
        /// not requested.
        topic_authorized_operations: i32 [8..] [or i32::MIN],
    }

    /// The metadata of one partition.
    part MetadataResponsePartition {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The partition index.
        partition_index: i32 [0..],
        /// The broker ID of the leader, or -1 if it is unknown.
        leader_id: i32 [0..],
        /// The leader epoch, or -1 if it is unknown.
        leader_epoch: i32 [7..] [or -1] [ignorable],
        /// The broker IDs of all replicas.
        replica_nodes: Vec<i32> [0..],
        /// The broker IDs of the in-sync replicas.
        isr_nodes: Vec<i32> [0..],
        /// The broker IDs of the offline replicas.
        offline_replicas: Vec<i32> [5..] [ignorable],
    }
}
