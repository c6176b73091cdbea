//! FindCoordinator: finds the broker that coordinates a group or a transactional ID.

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to find the coordinators of one or more keys.
    request FindCoordinator FindCoordinatorRequest -> FindCoordinatorResponse {
        /// The group ID or transactional ID.
        key: Text [0..=3] [is Key],
        /// The key type: 0 for group, 1 for transactional ID, 2 for share group partition.
        key_type: i8 [1..],
        /// The group IDs or transactional IDs.
        coordinator_keys: Vec<Text> [4..] [is Key],
    }

    /// The coordinators of the requested keys.
    response FindCoordinator FindCoordinatorResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [1..] [ignorable],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..=3],
        /// The error message, or null if there is none.
        error_message: Option<Text> [1..=3] [null 1..=3] [ignorable] [is Message],
        /// The broker ID.
        node_id: i32 [0..=3],
        /// The broker's host name or IP address.
        host: Text [0..=3],
        /// The broker's port.
        port: i32 [0..=3],
        /// The coordinator of each key.
        coordinators: Vec<Coordinator> [4..],
    }

    /// One key's coordinator.
    part Coordinator {
        /// The group ID or transactional ID.
        key: Text [4..] [is Key],
        /// The broker ID.
        node_id: i32 [4..],
        /// The broker's host name or IP address.
        host: Text [4..],
        /// The broker's port.
        port: i32 [4..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [4..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [4..] [null 4..] [ignorable] [is Message],
    }
}
