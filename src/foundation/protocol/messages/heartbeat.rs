//! Heartbeat: keeps the session of a classic group member alive, and notifies the member of a
//! rebalance.

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A heartbeat from a member of a classic group.
    request Heartbeat HeartbeatRequest -> HeartbeatResponse {
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The generation that the member belongs to.
        generation_id: i32 [0..],
        /// The member ID.
        member_id: Text [0..],
        /// The group instance ID of a static member, or null for a dynamic member.
        group_instance_id: Option<Text> [3..] [null 3..],
    }

    /// Whether the member still belongs to the group.
    response Heartbeat HeartbeatResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [1..] [ignorable],
        /// The error code, or 0 if there was no error. `REBALANCE_IN_PROGRESS` means that the
        /// member must rejoin.
        error_code: ErrorCode [0..],
    }
}
