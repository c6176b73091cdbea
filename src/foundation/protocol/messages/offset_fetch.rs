//! OffsetFetch: returns the committed offsets of groups.

use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request for the committed offsets of one or more groups.
    request OffsetFetch OffsetFetchRequest -> OffsetFetchResponse {
        /// The group ID.
        group_id: Text [0..=7] [is Key],
        /// The requested topics, or null for all topics.
        topics: Option<Vec<OffsetFetchRequestTopic>> [0..=7] [null 2..=7] [or Some(Vec::new())],
        /// The groups to fetch offsets for.
        groups: Vec<OffsetFetchRequestGroup> [8..],
        /// Whether to return an error for offsets that an open transaction may still change
        /// (KIP-447).
        require_stable: bool [7..],
    }

    /// A set of partitions of one topic.
    part OffsetFetchRequestTopic {
        /// The topic name.
        name: Text [0..=7] [is Topic],
        /// The partition indexes.
        partition_indexes: Vec<i32> [0..=7],
    }

    /// The offsets to fetch for one group.
    part OffsetFetchRequestGroup {
        /// The group ID.
        group_id: Text [8..] [is Key],
        /// The ID of the requesting member, if the group uses the consumer protocol (KIP-848).
        member_id: Option<Text> [9..] [null 9..] [ignorable],
        /// The epoch of the requesting member, or -1.
        member_epoch: i32 [9..] [or -1] [ignorable],
        /// The requested topics, or null for all topics.
        topics: Option<Vec<OffsetFetchRequestTopics>> [8..] [null 8..] [or Some(Vec::new())],
    }

    /// A set of partitions of one topic.
    part OffsetFetchRequestTopics {
        /// The topic name.
        name: Text [8..=9] [ignorable] [is Topic],
        /// The topic ID.
        topic_id: TopicId [10..] [ignorable] [is Id],
        /// The partition indexes.
        partition_indexes: Vec<i32> [8..],
    }

    /// The committed offsets.
    response OffsetFetch OffsetFetchResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [3..] [ignorable],
        /// The results for each topic.
        topics: Vec<OffsetFetchResponseTopic> [0..=7],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [2..=7] [ignorable],
        /// The results for each group.
        groups: Vec<OffsetFetchResponseGroup> [8..],
    }

    /// The results for one topic.
    part OffsetFetchResponseTopic {
        /// The topic name.
        name: Text [0..=7] [is Topic],
        /// The results for each partition.
        partitions: Vec<OffsetFetchResponsePartition> [0..=7],
    }

    /// The committed offset of one partition.
    part OffsetFetchResponsePartition {
        /// The partition index.
        partition_index: i32 [0..=7],
        /// The offset of the next record to read, or -1 if none was committed.
        committed_offset: i64 [0..=7],
        /// The leader epoch of the last consumed record, or -1 if it is unknown.
        committed_leader_epoch: i32 [5..=7] [or -1] [ignorable],
        /// The client metadata stored with the offset.
        metadata: Option<Text> [0..=7] [null 0..=7],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..=7],
    }

    /// One group's offsets.
    part OffsetFetchResponseGroup {
        /// The group ID.
        group_id: Text [8..] [is Key],
        /// The results for each topic.
        topics: Vec<OffsetFetchResponseTopics> [8..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [8..],
    }

    /// The results for one topic.
    part OffsetFetchResponseTopics {
        /// The topic name.
        name: Text [8..=9] [ignorable] [is Topic],
        /// The topic ID.
        topic_id: TopicId [10..] [ignorable] [is Id],
        /// The results for each partition.
        partitions: Vec<OffsetFetchResponsePartitions> [8..],
    }

    /// The committed offset of one partition.
    part OffsetFetchResponsePartitions {
        /// The partition index.
        partition_index: i32 [8..],
        /// The offset of the next record to read, or -1 if none was committed.
        committed_offset: i64 [8..],
        /// The leader epoch of the last consumed record, or -1 if it is unknown.
        committed_leader_epoch: i32 [8..] [or -1] [ignorable],
        /// The client metadata stored with the offset.
        metadata: Option<Text> [8..] [null 8..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [8..],
    }
}
