//! TxnOffsetCommit: commits a group's offsets as part of a transaction (KIP-98, KIP-447).

use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to commit offsets that take effect only if the transaction commits.
    request TxnOffsetCommit TxnOffsetCommitRequest -> TxnOffsetCommitResponse {
        /// The transactional ID.
        transactional_id: Text [0..] [is Key],
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The producer ID.
        producer_id: i64 [0..],
        /// The producer epoch.
        producer_epoch: i16 [0..],
        /// The generation ID or member epoch of the consumer that read the records, or -1.
        generation_id_or_member_epoch: i32 [3..] [or -1],
        /// The member ID of the consumer that read the records.
        member_id: Text [3..],
        /// The group instance ID of a static member, or null for a dynamic member.
        group_instance_id: Option<Text> [3..] [null 3..],
        /// The requested topics.
        topics: Vec<TxnOffsetCommitRequestTopic> [0..],
    }

    /// A set of partitions of one topic.
    part TxnOffsetCommitRequestTopic {
        /// The topic name.
        name: Text [0..=5] [ignorable] [is Topic],
        /// The topic ID.
        topic_id: TopicId [6..] [ignorable] [is Id],
        /// The requested partitions.
        partitions: Vec<TxnOffsetCommitRequestPartition> [0..],
    }

    /// The offset to commit for one partition.
    part TxnOffsetCommitRequestPartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The offset of the next record to read.
        committed_offset: i64 [0..],
        /// The leader epoch of the last consumed record, or -1 if it is unknown.
        committed_leader_epoch: i32 [2..] [or -1] [ignorable],
        /// Arbitrary client metadata to store with the offset.
        committed_metadata: Option<Text> [0..] [null 0..],
    }

    /// The results for each requested partition.
    response TxnOffsetCommit TxnOffsetCommitResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The results for each topic.
        topics: Vec<TxnOffsetCommitResponseTopic> [0..],
    }

    /// The results for one topic.
    part TxnOffsetCommitResponseTopic {
        /// The topic name.
        name: Text [0..=5] [ignorable] [is Topic],
        /// The topic ID.
        topic_id: TopicId [6..] [ignorable] [is Id],
        /// The results for each partition.
        partitions: Vec<TxnOffsetCommitResponsePartition> [0..],
    }

    /// The result for one partition.
    part TxnOffsetCommitResponsePartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
    }
}
