//! DescribeTopicPartitions: describes topics and partitions, with pagination (KIP-966).

use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request for one page of topic descriptions.
    request DescribeTopicPartitions DescribeTopicPartitionsRequest -> DescribeTopicPartitionsResponse {
        /// The topics to describe.
        topics: Vec<TopicRequest> [0..],
        /// The maximum number of partitions to return.
        response_partition_limit: i32 [0..] [or 2000],
        /// The first topic and partition to return, or null to start from the beginning.
        cursor: Option<Cursor> [0..] [null 0..],
    }

    /// A topic to describe.
    part TopicRequest {
        /// The topic name.
        name: Text [0..] [is Topic],
    }

    /// A pagination cursor: a position in the list of topics and partitions.
    part Cursor {
        /// The topic name.
        topic_name: Text [0..] [is Topic],
        /// The partition index.
        partition_index: i32 [0..],
    }

    /// One page of topics.
    response DescribeTopicPartitions DescribeTopicPartitionsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..] [ignorable],
        /// The results for each topic.
        topics: Vec<DescribeTopicPartitionsResponseTopic> [0..],
        /// The cursor for the next page, or null if this is the last page.
        next_cursor: Option<Cursor> [0..] [null 0..],
    }

    /// The description of one topic.
    part DescribeTopicPartitionsResponseTopic {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The topic name.
        name: Option<Text> [0..] [null 0..] [is Topic],
        /// The topic ID.
        topic_id: TopicId [0..] [ignorable] [is Id],
        /// Whether the topic is internal.
        is_internal: bool [0..] [ignorable],
        /// The results for each partition.
        partitions: Vec<DescribeTopicPartitionsResponsePartition> [0..],
        /// A bit field of the client's authorized operations on the topic, or `i32::MIN` if it was
        /// not requested.
        topic_authorized_operations: i32 [0..] [or i32::MIN],
    }

    /// The description of one partition.
    part DescribeTopicPartitionsResponsePartition {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The partition index.
        partition_index: i32 [0..],
        /// The broker ID of the leader, or -1 if it is unknown.
        leader_id: i32 [0..],
        /// The leader epoch, or -1 if it is unknown.
        leader_epoch: i32 [0..] [or -1] [ignorable],
        /// The broker IDs of all replicas.
        replica_nodes: Vec<i32> [0..],
        /// The broker IDs of the in-sync replicas.
        isr_nodes: Vec<i32> [0..],
        /// The eligible leader replicas: replicas that are not in sync but may still become leader.
        eligible_leader_replicas: Option<Vec<i32>> [0..] [null 0..],
        /// The last known eligible leader replicas.
        last_known_elr: Option<Vec<i32>> [0..] [null 0..],
        /// The broker IDs of the offline replicas.
        offline_replicas: Vec<i32> [0..] [ignorable],
    }
}
