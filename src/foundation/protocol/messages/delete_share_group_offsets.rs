//! DeleteShareGroupOffsets: deletes an empty share group's state for some topics (KIP-932).

use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to delete a share group's offsets.
    request DeleteShareGroupOffsets DeleteShareGroupOffsetsRequest -> DeleteShareGroupOffsetsResponse {
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The topics whose offsets are deleted.
        topics: Vec<DeleteShareGroupOffsetsRequestTopic> [0..],
    }

    /// One topic whose offsets are deleted.
    part DeleteShareGroupOffsetsRequestTopic {
        /// The topic name.
        topic_name: Text [0..] [is Topic],
    }

    /// The results of the deletion.
    response DeleteShareGroupOffsets DeleteShareGroupOffsetsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The results for each topic.
        responses: Vec<DeleteShareGroupOffsetsResponseTopic> [0..],
    }

    /// The result for one topic.
    part DeleteShareGroupOffsetsResponseTopic {
        /// The topic name.
        topic_name: Text [0..] [is Topic],
        /// The topic ID.
        topic_id: TopicId [0..] [is Id],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
    }
}
