//! ListConfigResources: lists the resources that have configs (KIP-1142).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to list resources. Version 0 lists only client metrics subscriptions.
    request ListConfigResources ListConfigResourcesRequest -> ListConfigResourcesResponse {
        /// The resource types to list, or an empty list for all types.
        resource_types: Vec<i8> [1..],
    }

    /// The resources.
    response ListConfigResources ListConfigResourcesResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The resources.
        config_resources: Vec<ConfigResource> [0..],
    }

    /// One resource.
    part ConfigResource {
        /// The resource name.
        resource_name: Text [0..] [is Resource resource_type],
        /// The resource type.
        resource_type: i8 [1..] [or 16] [ignorable],
    }
}
