//! OffsetForLeaderEpoch: returns the end offset of a leader epoch (KIP-101, KIP-320).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request for the end offsets of leader epochs.
    request OffsetForLeaderEpoch OffsetForLeaderEpochRequest -> OffsetForLeaderEpochResponse {
        /// The broker ID of the follower, or -1 for a consumer.
        replica_id: i32 [3..] [or -2] [ignorable],
        /// The requested topics.
        topics: Vec<OffsetForLeaderTopic> [0..],
    }

    /// A set of partitions of one topic.
    part OffsetForLeaderTopic {
        /// The topic name.
        topic: Text [0..] [is Topic],
        /// The requested partitions.
        partitions: Vec<OffsetForLeaderPartition> [0..],
    }

    /// The leader epoch to look up in one partition.
    part OffsetForLeaderPartition {
        /// The partition index.
        partition: i32 [0..],
        /// The current leader epoch as known to the client, or -1 if it is unknown.
        current_leader_epoch: i32 [2..] [or -1] [ignorable],
        /// The leader epoch whose end offset is requested.
        leader_epoch: i32 [0..],
    }

    /// The end offsets of the requested leader epochs.
    response OffsetForLeaderEpoch OffsetForLeaderEpochResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [2..] [ignorable],
        /// The results for each topic.
        topics: Vec<OffsetForLeaderTopicResult> [0..],
    }

    /// The results for one topic.
    part OffsetForLeaderTopicResult {
        /// The topic name.
        topic: Text [0..] [is Topic],
        /// The results for each partition.
        partitions: Vec<EpochEndOffset> [0..],
    }

    /// The end offset of a leader epoch in one partition.
    part EpochEndOffset {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The partition index.
        partition: i32 [0..],
        /// The largest leader epoch that is not greater than the requested one, or -1 if there is
        /// none.
        leader_epoch: i32 [1..] [or -1] [ignorable],
        /// The end offset of the epoch, or -1.
        end_offset: i64 [0..] [or -1],
    }
}
