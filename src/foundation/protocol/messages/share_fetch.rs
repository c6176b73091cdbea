//! ShareFetch: acquires records for a share group member, and can also acknowledge records
//! (KIP-932).

use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::{Records, Text};
use crate::wire::message;

message! {
    /// A request to acknowledge and acquire records.
    request ShareFetch ShareFetchRequest -> ShareFetchResponse {
        /// The group ID.
        group_id: Option<Text> [0..] [null 0..] [is Key],
        /// The member ID.
        member_id: Option<Text> [0..] [null 0..],
        /// The share session epoch: 0 opens a session, -1 closes it, and each other request adds
        /// one.
        share_session_epoch: i32 [0..],
        /// The maximum time in milliseconds to wait for records.
        max_wait_ms: i32 [0..],
        /// The minimum number of bytes to accumulate before responding.
        min_bytes: i32 [0..],
        /// The maximum number of bytes to return. The first batch is returned even if it is larger.
        max_bytes: i32 [0..] [or i32::MAX],
        /// The maximum number of records to acquire.
        max_records: i32 [1..],
        /// The preferred number of records in each acquired range.
        batch_size: i32 [1..],
        /// 0 rounds `max_records` up to the end of a batch, and 1 makes it exact (KIP-1206).
        share_acquire_mode: i8 [2..] [ignorable],
        /// Whether the request renews locks (KIP-1222).
        is_renew_ack: bool [2..],
        /// The partitions to add to the session, and their acknowledgements.
        topics: Vec<FetchTopic> [0..],
        /// The partitions to remove from the session.
        forgotten_topics_data: Vec<ForgottenTopic> [0..],
        /// Specific to Ottla: who holds the locks of this fetch. The holder works on one response
        /// at a time, and acknowledges at the current leader. Unless it is the member itself, its
        /// locks outlast the session. Brokers that support OttlaAcknowledge v1 honor this field.
        lock_holder: Text [2..] [tag 10000] [ignorable],
    }

    /// The partitions to fetch from one topic.
    part FetchTopic {
        /// The topic ID.
        topic_id: TopicId [0..] [is Id],
        /// The partitions.
        partitions: Vec<FetchPartition> [0..],
    }

    /// One partition to fetch.
    part FetchPartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The acknowledgements, in offset order.
        acknowledgement_batches: Vec<AcknowledgementBatch> [0..],
    }

    /// The acknowledgement of a range of offsets.
    part AcknowledgementBatch {
        /// The first offset of the range.
        first_offset: i64 [0..],
        /// The last offset of the range, inclusive.
        last_offset: i64 [0..],
        /// One type for the whole range, or one for each offset: 0 gap, 1 accept, 2 release, 3
        /// reject, 4 renew.
        acknowledge_types: Vec<i8> [0..],
    }

    /// The partitions of one topic to remove from the session.
    part ForgottenTopic {
        /// The topic ID.
        topic_id: TopicId [0..] [is Id],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
    }

    /// The acquired records and the results of the acknowledgements.
    response ShareFetch ShareFetchResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The time in milliseconds for which the acquired records are locked.
        acquisition_lock_timeout_ms: i32 [1..],
        /// The results for each topic.
        responses: Vec<ShareFetchableTopicResponse> [0..],
        /// The endpoints of the brokers referenced in `current_leader` fields.
        node_endpoints: Vec<NodeEndpoint> [0..],
    }

    /// The results for one topic.
    part ShareFetchableTopicResponse {
        /// The topic ID.
        topic_id: TopicId [0..] [is Id],
        /// The results for each partition.
        partitions: Vec<PartitionData> [0..],
    }

    /// The results for one partition.
    part PartitionData {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The error code of the acknowledgements, or 0 if there was no error.
        acknowledge_error_code: ErrorCode [0..],
        /// The error message of the acknowledgements, or null if there is none.
        acknowledge_error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The current leader, if the request was sent to another broker.
        current_leader: LeaderIdAndEpoch [0..],
        /// The batches that contain the acquired records. They may also contain other records.
        records: Records [0..],
        /// The acquired ranges, in offset order.
        acquired_records: Vec<AcquiredRecords> [0..],
    }

    /// The current leader of a partition.
    part LeaderIdAndEpoch {
        /// The broker ID of the leader, or -1 if it is unknown.
        leader_id: i32 [0..],
        /// The leader epoch, or -1 if it is unknown.
        leader_epoch: i32 [0..],
    }

    /// A range of acquired offsets.
    part AcquiredRecords {
        /// The first offset of the range.
        first_offset: i64 [0..],
        /// The last offset of the range, inclusive.
        last_offset: i64 [0..],
        /// The number of times that the records have been delivered, including this time.
        delivery_count: i16 [0..],
    }

    /// The endpoint of a leader that the response refers to.
    part NodeEndpoint {
        /// The broker ID.
        node_id: i32 [0..],
        /// The broker's host name or IP address.
        host: Text [0..],
        /// The broker's port.
        port: i32 [0..],
        /// The broker's rack, or null if it has none.
        rack: Option<Text> [0..] [null 0..],
    }
}
