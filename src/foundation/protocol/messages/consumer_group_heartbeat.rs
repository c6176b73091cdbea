//! ConsumerGroupHeartbeat: lets a member join, stay in or leave a consumer group, and returns its
//! assignment (KIP-848).

use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A heartbeat with the member's subscription and owned partitions. An optional field is null
    /// or -1 if it is unchanged since the last heartbeat.
    request ConsumerGroupHeartbeat ConsumerGroupHeartbeatRequest -> ConsumerGroupHeartbeatResponse {
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The member ID, which the member generates and keeps for its lifetime (KIP-1082). In
        /// version 0 it may be empty when joining.
        member_id: Text [0..],
        /// The member epoch: 0 to join, -1 to leave, or -2 if a static member is leaving
        /// temporarily.
        member_epoch: i32 [0..],
        /// The group instance ID of a static member, or null for a dynamic member.
        instance_id: Option<Text> [0..] [null 0..],
        /// The member's rack.
        rack_id: Option<Text> [0..] [null 0..],
        /// The time in milliseconds that the coordinator waits for the member to revoke its
        /// partitions.
        rebalance_timeout_ms: i32 [0..] [or -1],
        /// The names of the subscribed topics.
        subscribed_topic_names: Option<Vec<Text>> [0..] [null 0..] [is Local],
        /// The regular expression that the member subscribes to.
        subscribed_topic_regex: Option<Text> [1..] [null 1..] [is Local],
        /// The server-side assignor that the member requests.
        server_assignor: Option<Text> [0..] [null 0..],
        /// The partitions that the member owns.
        topic_partitions: Option<Vec<TopicPartitions>> [0..] [null 0..],
    }

    /// The coordinator's response, with the member's epoch and assignment.
    response ConsumerGroupHeartbeat ConsumerGroupHeartbeatResponse {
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
        /// The partitions that the member may consume, or null if the assignment is unchanged.
        assignment: Option<Assignment> [0..] [null 0..],
    }

    /// The partitions assigned to a member.
    part Assignment {
        /// The partitions, by topic.
        topic_partitions: Vec<TopicPartitions> [0..],
    }

    /// A set of partitions of one topic.
    part TopicPartitions {
        /// The topic ID.
        topic_id: TopicId [0..] [is Id],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
    }
}
