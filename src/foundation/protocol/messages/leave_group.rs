//! LeaveGroup: removes members from a classic group, at their own request or an administrator's
//! (KIP-345).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to remove members from a group.
    request LeaveGroup LeaveGroupRequest -> LeaveGroupResponse {
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The member ID.
        member_id: Text [0..=2],
        /// The members to remove.
        members: Vec<MemberIdentity> [3..],
    }

    /// A member to remove from the group.
    part MemberIdentity {
        /// The member ID, which may be empty for a static member.
        member_id: Text [3..],
        /// The group instance ID of a static member, or null for a dynamic member.
        group_instance_id: Option<Text> [3..] [null 3..],
        /// A human-readable reason for leaving (KIP-800).
        reason: Option<Text> [5..] [null 5..] [ignorable] [is Plain],
    }

    /// The results of removing the members.
    response LeaveGroup LeaveGroupResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [1..] [ignorable],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The results for each member.
        members: Vec<MemberResponse> [3..],
    }

    /// The result for one member.
    part MemberResponse {
        /// The member ID.
        member_id: Text [3..],
        /// The group instance ID of a static member, or null for a dynamic member.
        group_instance_id: Option<Text> [3..] [null 3..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [3..],
    }
}
