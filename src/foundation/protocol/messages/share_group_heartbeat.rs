//! ShareGroupHeartbeat: lets a member join, stay in or leave a share group, and returns its
//! assignment (KIP-932).

pub use super::consumer_group_heartbeat::{Assignment, TopicPartitions};
use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A heartbeat with the member's subscription. An optional field is null if it is unchanged
    /// since the last heartbeat.
    request ShareGroupHeartbeat ShareGroupHeartbeatRequest -> ShareGroupHeartbeatResponse {
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The member ID, which the member generates and keeps for its lifetime.
        member_id: Text [0..],
        /// The member epoch: 0 to join, or -1 to leave.
        member_epoch: i32 [0..],
        /// The member's rack.
        rack_id: Option<Text> [0..] [null 0..],
        /// The names of the subscribed topics.
        subscribed_topic_names: Option<Vec<Text>> [0..] [null 0..] [is Local],
    }

    /// The coordinator's response, with the member's epoch and assignment.
    response ShareGroupHeartbeat ShareGroupHeartbeatResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The member ID.
        member_id: Option<Text> [0..] [null 0..],
        /// The member epoch.
        member_epoch: i32 [0..],
        /// The heartbeat interval in milliseconds.
        heartbeat_interval_ms: i32 [0..],
        /// The partitions that the member should fetch, or null if the assignment is unchanged.
        assignment: Option<Assignment> [0..] [null 0..],
    }
}
