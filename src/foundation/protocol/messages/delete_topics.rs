//! DeleteTopics: deletes topics by name or by ID.

use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to delete topics.
    request DeleteTopics DeleteTopicsRequest -> DeleteTopicsResponse {
        /// The topics to delete.
        topics: Vec<DeleteTopicState> [6..],
        /// The topic names.
        topic_names: Vec<Text> [0..=5] [ignorable] [is Topic],
        /// The request timeout in milliseconds.
        timeout_ms: i32 [0..],
    }

    /// A topic to delete, identified by name or by ID.
    part DeleteTopicState {
        /// The topic name.
        name: Option<Text> [6..] [null 6..] [is Topic],
        /// The topic ID.
        topic_id: TopicId [6..] [is Id],
    }

    /// The results of deleting the topics.
    response DeleteTopics DeleteTopicsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [1..] [ignorable],
        /// The results for each topic.
        responses: Vec<DeletableTopicResult> [0..],
    }

    /// The result for one topic.
    part DeletableTopicResult {
        /// The topic name.
        name: Option<Text> [0..] [null 6..] [is Topic],
        /// The topic ID.
        topic_id: TopicId [6..] [ignorable] [is Id],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [5..] [null 5..] [ignorable] [is Message],
    }
}
