//! JoinGroup: adds a member to a classic group and waits for the group's next generation.

use bytes::Bytes;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to join a group, with the protocols that the member supports.
    request JoinGroup JoinGroupRequest -> JoinGroupResponse {
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The session timeout in milliseconds. The member is removed if it sends no heartbeat for
        /// this long.
        session_timeout_ms: i32 [0..],
        /// The time in milliseconds that a rebalance waits for the member to rejoin, or -1 to use
        /// the session timeout.
        rebalance_timeout_ms: i32 [1..] [or -1] [ignorable],
        /// The member ID, which is empty on the first join.
        member_id: Text [0..],
        /// The group instance ID of a static member, or null for a dynamic member (KIP-345).
        group_instance_id: Option<Text> [5..] [null 5..],
        /// The protocol type, such as "consumer" or "connect".
        protocol_type: Text [0..],
        /// The protocols that the member supports, in order of preference.
        protocols: Vec<JoinGroupRequestProtocol> [0..],
        /// A human-readable reason for joining (KIP-800).
        reason: Option<Text> [8..] [null 8..] [ignorable] [is Plain],
    }

    /// A protocol that a member supports.
    part JoinGroupRequestProtocol {
        /// The protocol name.
        name: Text [0..] [is Plain],
        /// The protocol-specific member metadata, which is passed to the group leader.
        metadata: Bytes [0..],
    }

    /// The result of joining the group.
    response JoinGroup JoinGroupResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [2..] [ignorable],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The generation ID of the group.
        generation_id: i32 [0..] [or -1],
        /// The group's protocol type.
        protocol_type: Option<Text> [7..] [null 7..] [ignorable],
        /// The selected protocol, which all members support.
        protocol_name: Option<Text> [0..] [null 7..] [or Some(Text::default())],
        /// The member ID of the group leader, which computes the assignment.
        leader: Text [0..],
        /// Whether the leader must skip computing a new assignment (KIP-814).
        skip_assignment: bool [9..],
        /// The member ID.
        member_id: Text [0..],
        /// The group members. This list is only sent to the group leader.
        members: Vec<JoinGroupResponseMember> [0..],
    }

    /// A group member, as reported to the group leader.
    part JoinGroupResponseMember {
        /// The member ID.
        member_id: Text [0..],
        /// The group instance ID of a static member, or null for a dynamic member.
        group_instance_id: Option<Text> [5..] [null 5..] [ignorable],
        /// The member's metadata for the selected protocol.
        metadata: Bytes [0..],
    }
}
