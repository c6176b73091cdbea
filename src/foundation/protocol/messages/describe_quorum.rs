//! DescribeQuorum: describes the state of the metadata quorum (KIP-595, KIP-836, KIP-853).

use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to describe the metadata quorum.
    request DescribeQuorum DescribeQuorumRequest -> DescribeQuorumResponse {
        /// The requested topics.
        topics: Vec<DescribeQuorumRequestTopic> [0..],
    }

    /// The state of the metadata quorum.
    response DescribeQuorum DescribeQuorumResponse {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [2..] [null 2..] [ignorable] [is Message],
        /// The results for each topic.
        topics: Vec<DescribeQuorumResponseTopic> [0..],
        /// The brokers that have replicas.
        nodes: Vec<DescribeQuorumNode> [2..] [ignorable],
    }

    /// A topic to describe.
    part DescribeQuorumRequestTopic {
        /// The topic name.
        topic_name: Text [0..] [is Topic],
        /// The requested partitions.
        partitions: Vec<DescribeQuorumRequestPartition> [0..],
    }

    /// A partition to describe.
    part DescribeQuorumRequestPartition {
        /// The partition index.
        partition_index: i32 [0..],
    }

    /// The results for one topic.
    part DescribeQuorumResponseTopic {
        /// The topic name.
        topic_name: Text [0..] [is Topic],
        /// The results for each partition.
        partitions: Vec<DescribeQuorumResponsePartition> [0..],
    }

    /// The quorum state of one partition.
    part DescribeQuorumResponsePartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [2..] [null 2..] [ignorable] [is Message],
        /// The broker ID of the leader, or -1 if it is unknown.
        leader_id: i32 [0..],
        /// The leader epoch.
        leader_epoch: i32 [0..],
        /// The high watermark, which is the position of the first uncommitted entry.
        high_watermark: i64 [0..],
        /// The voting replicas.
        current_voters: Vec<DescribeQuorumReplica> [0..],
        /// The non-voting replicas.
        observers: Vec<DescribeQuorumReplica> [0..],
    }

    /// The replication state of one replica.
    part DescribeQuorumReplica {
        /// The broker ID of the replica.
        replica_id: i32 [0..],
        /// The ID of the replica's data directory.
        replica_directory_id: TopicId [2..] [ignorable] [is Plain],
        /// The last known log end offset of the replica, or -1 if it is unknown.
        log_end_offset: i64 [0..],
        /// The time of the last contact with the replica, in Unix milliseconds. It is -1 for the
        /// leader or if it is unknown.
        last_fetch_timestamp: i64 [1..] [or -1] [ignorable],
        /// The time at which the replica was last caught up with the leader, in Unix milliseconds,
        /// or -1 if it is unknown.
        last_caught_up_timestamp: i64 [1..] [or -1] [ignorable],
    }

    /// A broker with a replica.
    part DescribeQuorumNode {
        /// The broker ID.
        node_id: i32 [2..],
        /// The broker's inter-broker listeners.
        listeners: Vec<DescribeQuorumListener> [2..],
    }

    /// A listener of a broker.
    part DescribeQuorumListener {
        /// The listener's name.
        name: Text [2..] [is Plain],
        /// The listener's host.
        host: Text [2..],
        /// The listener's port.
        port: u16 [2..],
    }
}
