//! DescribeGroups: describes classic groups and their members.

use bytes::Bytes;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to describe groups.
    request DescribeGroups DescribeGroupsRequest -> DescribeGroupsResponse {
        /// The IDs of the groups to describe.
        groups: Vec<Text> [0..] [is Key],
        /// Whether to include the client's authorized operations on each group.
        include_authorized_operations: bool [3..],
    }

    /// The descriptions of the requested groups.
    response DescribeGroups DescribeGroupsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [1..] [ignorable],
        /// The description of each group.
        groups: Vec<DescribedGroup> [0..],
    }

    /// The description of one group.
    part DescribedGroup {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [6..] [null 6..] [is Message],
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The group state: Empty, PreparingRebalance, CompletingRebalance, Stable or Dead.
        group_state: Text [0..],
        /// The group's protocol type.
        protocol_type: Text [0..],
        /// The name of the selected protocol.
        protocol_data: Text [0..],
        /// The group members.
        members: Vec<DescribedGroupMember> [0..],
        /// A bit field of the client's authorized operations on the group, or `i32::MIN` if it was
        /// not requested.
        authorized_operations: i32 [3..] [or i32::MIN],
    }

    /// The description of one group member.
    part DescribedGroupMember {
        /// The member ID.
        member_id: Text [0..],
        /// The group instance ID of a static member, or null for a dynamic member.
        group_instance_id: Option<Text> [4..] [null 4..] [ignorable],
        /// The member's client ID.
        client_id: Text [0..],
        /// The member's client host.
        client_host: Text [0..],
        /// The member's metadata for the selected protocol.
        member_metadata: Bytes [0..],
        /// The member's current assignment.
        member_assignment: Bytes [0..],
    }
}
