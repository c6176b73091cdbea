//! ListGroups: lists the groups that a broker coordinates.

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to list groups.
    request ListGroups ListGroupsRequest -> ListGroupsResponse {
        /// The group states to list, or empty for all states (KIP-518).
        states_filter: Vec<Text> [4..],
        /// The group types to list, or empty for all types (KIP-848).
        types_filter: Vec<Text> [5..],
    }

    /// The list of matching groups.
    response ListGroups ListGroupsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [1..] [ignorable],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The groups that match the filters.
        groups: Vec<ListedGroup> [0..],
    }

    /// The summary of one group.
    part ListedGroup {
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The group's protocol type.
        protocol_type: Text [0..],
        /// The group state.
        group_state: Text [4..] [ignorable],
        /// The group type: classic or consumer.
        group_type: Text [5..] [ignorable],
    }
}
