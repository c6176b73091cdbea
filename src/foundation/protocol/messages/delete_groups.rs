//! DeleteGroups: deletes groups that have no members.

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to delete groups.
    request DeleteGroups DeleteGroupsRequest -> DeleteGroupsResponse {
        /// The IDs of the groups to delete.
        groups_names: Vec<Text> [0..] [is Key],
    }

    /// The results of deleting the groups.
    response DeleteGroups DeleteGroupsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The results for each group.
        results: Vec<DeletableGroupResult> [0..],
    }

    /// The result for one group.
    part DeletableGroupResult {
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [3..] [null 3..] [ignorable] [is Message],
    }
}
