//! DescribeCluster: returns the cluster ID, the brokers and the controller (KIP-700, KIP-919).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to describe the cluster.
    request DescribeCluster DescribeClusterRequest -> DescribeClusterResponse {
        /// Whether to include the client's authorized operations on the cluster.
        include_cluster_authorized_operations: bool [0..],
        /// The endpoint type: 1 for brokers, 2 for controllers.
        endpoint_type: i8 [1..] [or 1],
        /// Whether to include fenced brokers (KIP-1073).
        include_fenced_brokers: bool [2..],
    }

    /// The description of the cluster.
    response DescribeCluster DescribeClusterResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The endpoint type: 1 for brokers, 2 for controllers.
        endpoint_type: i8 [1..] [or 1],
        /// The cluster ID.
        cluster_id: Text [0..] [is Cluster],
        /// The ID of a broker that accepts admin requests.
        controller_id: i32 [0..] [or -1],
        /// The brokers in the cluster.
        brokers: Vec<DescribeClusterBroker> [0..],
        /// A bit field of the client's authorized operations on the cluster, or `i32::MIN` if it
        /// was not requested.
        cluster_authorized_operations: i32 [0..] [or i32::MIN],
    }

    /// The description of a broker or controller.
    part DescribeClusterBroker {
        /// The broker ID.
        broker_id: i32 [0..],
        /// The broker's host name or IP address.
        host: Text [0..],
        /// The broker's port.
        port: i32 [0..],
        /// The broker's rack, or null if it has none.
        rack: Option<Text> [0..] [null 0..],
        /// Whether the broker is fenced, meaning that it is registered but offline.
        is_fenced: bool [2..],
    }
}
