//! SyncGroup: the leader of a classic group submits the assignments, and each member receives its
//! own.

use bytes::Bytes;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request for the member's assignment. The group leader's request also carries the
    /// assignments of all members.
    request SyncGroup SyncGroupRequest -> SyncGroupResponse {
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The generation that the member joined.
        generation_id: i32 [0..],
        /// The member ID.
        member_id: Text [0..],
        /// The group instance ID of a static member, or null for a dynamic member.
        group_instance_id: Option<Text> [3..] [null 3..],
        /// The group's protocol type, as known to the member.
        protocol_type: Option<Text> [5..] [null 5..] [ignorable],
        /// The selected protocol, as known to the member.
        protocol_name: Option<Text> [5..] [null 5..] [ignorable],
        /// The assignment of each member. Only the group leader sends these.
        assignments: Vec<SyncGroupRequestAssignment> [0..],
    }

    /// The assignment of one member.
    part SyncGroupRequestAssignment {
        /// The member ID.
        member_id: Text [0..],
        /// The member's assignment, in a protocol-specific encoding.
        assignment: Bytes [0..],
    }

    /// The assignment for the requesting member.
    response SyncGroup SyncGroupResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [1..] [ignorable],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The group's protocol type.
        protocol_type: Option<Text> [5..] [null 5..] [ignorable],
        /// The name of the selected protocol.
        protocol_name: Option<Text> [5..] [null 5..] [ignorable],
        /// The member's assignment, in a protocol-specific encoding.
        assignment: Bytes [0..],
    }
}
