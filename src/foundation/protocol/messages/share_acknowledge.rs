//! ShareAcknowledge: accepts, releases, rejects or renews acquired records (KIP-932).

use ottla_base::ids::TopicId;

pub use super::share_fetch::{AcknowledgementBatch, LeaderIdAndEpoch, NodeEndpoint};
use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to acknowledge records.
    request ShareAcknowledge ShareAcknowledgeRequest -> ShareAcknowledgeResponse {
        /// The group ID.
        group_id: Option<Text> [0..] [null 0..] [is Key],
        /// The member ID.
        member_id: Option<Text> [0..] [null 0..],
        /// The share session epoch: 0 opens a session, -1 closes it, and each other request adds
        /// one.
        share_session_epoch: i32 [0..],
        /// Whether the request renews locks (KIP-1222).
        is_renew_ack: bool [2..],
        /// The acknowledgements for each topic.
        topics: Vec<AcknowledgeTopic> [0..],
    }

    /// The acknowledgements for one topic.
    part AcknowledgeTopic {
        /// The topic ID.
        topic_id: TopicId [0..] [is Id],
        /// The acknowledgements for each partition.
        partitions: Vec<AcknowledgePartition> [0..],
    }

    /// The acknowledgements for one partition, which succeed or fail together.
    part AcknowledgePartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The acknowledgements, in offset order.
        acknowledgement_batches: Vec<AcknowledgementBatch> [0..],
    }

    /// The results of the acknowledgements.
    response ShareAcknowledge ShareAcknowledgeResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The time in milliseconds for which renewed records are locked.
        acquisition_lock_timeout_ms: i32 [2..] [ignorable],
        /// The results for each topic.
        responses: Vec<ShareAcknowledgeTopicResponse> [0..],
        /// The endpoints of the brokers referenced in `current_leader` fields.
        node_endpoints: Vec<NodeEndpoint> [0..],
    }

    /// The results for one topic.
    part ShareAcknowledgeTopicResponse {
        /// The topic ID.
        topic_id: TopicId [0..] [is Id],
        /// The results for each partition.
        partitions: Vec<PartitionData> [0..],
    }

    /// The result for one partition.
    part PartitionData {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The current leader, if the request was sent to another broker.
        current_leader: LeaderIdAndEpoch [0..],
    }
}
