//! Fetch: reads record batches, with support for fetch sessions (KIP-227), leader epochs (KIP-320)
//! and topic IDs (KIP-516).

use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::{Records, Text};
use crate::wire::message;

message! {
    /// A request to read records from partitions.
    request Fetch FetchRequest -> FetchResponse {
        /// The ID of the cluster that the request is intended for, if the sender knows it.
        cluster_id: Option<Text> [12..] [null 12..] [tag 0] [ignorable] [is Plain],
        /// The broker ID of the follower, or -1 for a consumer.
        replica_id: i32 [0..=14] [or -1],
        /// The identity of the follower, if the request comes from one.
        replica_state: ReplicaState [15..] [tag 1],
        /// The maximum time in milliseconds to wait for `min_bytes` of data.
        max_wait_ms: i32 [0..],
        /// The minimum number of bytes to accumulate before responding.
        min_bytes: i32 [0..],
        /// The maximum number of bytes to return. The first batch is returned in full even if it is
        /// larger.
        max_bytes: i32 [3..] [or i32::MAX] [ignorable],
        /// The isolation level: 0 for `read_uncommitted`, 1 for `read_committed`.
        isolation_level: i8 [4..] [ignorable],
        /// The fetch session ID, or 0 if there is no session.
        session_id: i32 [7..] [ignorable],
        /// The fetch session epoch, which orders the requests in a session. 0 creates a session and
        /// -1 closes it.
        session_epoch: i32 [7..] [or -1] [ignorable],
        /// The topics to fetch.
        topics: Vec<FetchTopic> [0..],
        /// The partitions to remove from the fetch session.
        forgotten_topics_data: Vec<ForgottenTopic> [7..],
        /// The client's rack.
        rack_id: Text [11..] [ignorable],
    }

    /// A follower's identity (KIP-903).
    part ReplicaState {
        /// The broker ID of the follower, or -1 for a consumer.
        replica_id: i32 [15..] [or -1],
        /// The broker epoch of the follower.
        replica_epoch: i64 [15..] [or -1],
    }

    /// The partitions to fetch from one topic.
    part FetchTopic {
        /// The topic name.
        topic: Text [0..=12] [ignorable] [is Topic],
        /// The topic ID.
        topic_id: TopicId [13..] [ignorable] [is Id],
        /// The partitions to fetch.
        partitions: Vec<FetchPartition> [0..],
    }

    /// The fetch position and limit for one partition.
    part FetchPartition {
        /// The partition index.
        partition: i32 [0..],
        /// The current leader epoch as known to the client, or -1 if it is unknown.
        current_leader_epoch: i32 [9..] [or -1] [ignorable],
        /// The first offset to read.
        fetch_offset: i64 [0..],
        /// The leader epoch of the last fetched record, or -1.
        last_fetched_epoch: i32 [12..] [or -1],
        /// The follower's log start offset, or -1 for a consumer.
        log_start_offset: i64 [5..] [or -1] [ignorable],
        /// The maximum number of bytes to return for this partition.
        partition_max_bytes: i32 [0..],
        /// The ID of the follower's data directory.
        replica_directory_id: [u8; 16] [17..] [tag 0] [ignorable],
        /// The high watermark known to the follower, or `i64::MAX` if it is not reported
        /// (KIP-1166).
        high_watermark: i64 [18..] [tag 1] [or i64::MAX] [ignorable],
    }

    /// The partitions of one topic to remove from the fetch session.
    part ForgottenTopic {
        /// The topic name.
        topic: Text [7..=12] [ignorable] [is Topic],
        /// The topic ID.
        topic_id: TopicId [13..] [ignorable] [is Id],
        /// The partition indexes.
        partitions: Vec<i32> [7..],
    }

    /// The fetched records.
    response Fetch FetchResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [1..] [ignorable],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [7..] [ignorable],
        /// The fetch session ID, or 0 if there is no session.
        session_id: i32 [7..],
        /// The results for each topic.
        responses: Vec<FetchableTopicResponse> [0..],
        /// The endpoints of the brokers referenced in `current_leader` fields.
        node_endpoints: Vec<NodeEndpoint> [16..] [tag 0],
    }

    /// The results for one topic.
    part FetchableTopicResponse {
        /// The topic name.
        topic: Text [0..=12] [ignorable] [is Topic],
        /// The topic ID.
        topic_id: TopicId [13..] [ignorable] [is Id],
        /// The results for each partition.
        partitions: Vec<PartitionData> [0..],
    }

    /// The records and offsets fetched from one partition.
    part PartitionData {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The high watermark, or -1 if it is unknown.
        high_watermark: i64 [0..],
        /// The last stable offset, below which all transactions are complete, or -1 if it is
        /// unknown.
        last_stable_offset: i64 [4..] [or -1] [ignorable],
        /// The log start offset, or -1 if it is unknown.
        log_start_offset: i64 [5..] [or -1] [ignorable],
        /// The point at which the fetcher's log diverges from the leader's, if it does.
        diverging_epoch: EpochEndOffset [12..] [tag 0],
        /// The current leader, set if the request was sent to a broker that is not the leader.
        current_leader: LeaderIdAndEpoch [12..] [tag 1],
        /// The snapshot to fetch instead of the log.
        snapshot_id: SnapshotId [12..] [tag 2],
        /// The aborted transactions that overlap the returned records, or null unless the fetch is
        /// `read_committed`.
        aborted_transactions: Option<Vec<AbortedTransaction>> [4..] [null 4..] [ignorable],
        /// The preferred replica for the consumer's next fetch, or -1 (KIP-392).
        preferred_read_replica: i32 [11..] [or -1],
        /// The record batches, as they are stored.
        records: Option<Records> [0..] [null 0..],
    }

    /// The last leader epoch that the fetcher and the leader have in common, and its end offset.
    part EpochEndOffset {
        /// The leader epoch, or -1.
        epoch: i32 [12..] [or -1],
        /// The end offset of the epoch, or -1.
        end_offset: i64 [12..] [or -1],
    }

    /// The current leader of a partition (KIP-951).
    part LeaderIdAndEpoch {
        /// The broker ID of the leader, or -1 if it is unknown.
        leader_id: i32 [12..] [or -1],
        /// The leader epoch, or -1 if it is unknown.
        leader_epoch: i32 [12..] [or -1],
    }

    /// The ID of a snapshot to fetch instead of the log. It is only used for the KRaft metadata
    /// log.
    part SnapshotId {
        /// The end offset of the snapshot.
        end_offset: i64 [0..] [or -1],
        /// The leader epoch of the snapshot.
        epoch: i32 [0..] [or -1],
    }

    /// An aborted transaction that overlaps the returned records (KIP-98).
    part AbortedTransaction {
        /// The producer ID.
        producer_id: i64 [4..],
        /// The offset of the transaction's first record.
        first_offset: i64 [4..],
    }

    /// The endpoint of a leader that the response refers to (KIP-951).
    part NodeEndpoint {
        /// The broker ID.
        node_id: i32 [16..],
        /// The broker's host name or IP address.
        host: Text [16..],
        /// The broker's port.
        port: i32 [16..],
        /// The broker's rack, or null if it has none.
        rack: Option<Text> [16..] [null 16..],
    }
}
