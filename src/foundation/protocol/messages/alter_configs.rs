//! AlterConfigs: replaces the entire configuration of resources.

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to replace the configuration of resources.
    request AlterConfigs AlterConfigsRequest -> AlterConfigsResponse {
        /// The resources that the request applies to.
        resources: Vec<AlterConfigsResource> [0..],
        /// Whether to validate the request without applying it.
        validate_only: bool [0..],
    }

    /// The config changes for one resource.
    part AlterConfigsResource {
        /// The resource type: 2 for topic, 4 for broker, 8 for broker logger.
        resource_type: i8 [0..],
        /// The resource name, which is a topic name or a broker ID.
        resource_name: Text [0..] [is Resource resource_type],
        /// The configuration entries.
        configs: Vec<AlterableConfig> [0..],
    }

    /// A config entry to set.
    part AlterableConfig {
        /// The config name.
        name: Text [0..] [is Plain],
        /// The config value, or null if it is unset or sensitive.
        value: Option<Text> [0..] [null 0..] [is Plain],
    }

    /// The results of the config changes.
    response AlterConfigs AlterConfigsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The results for each resource.
        responses: Vec<AlterConfigsResourceResponse> [0..],
    }

    /// The result for one resource.
    part AlterConfigsResourceResponse {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The resource type: 2 for topic, 4 for broker, 8 for broker logger.
        resource_type: i8 [0..],
        /// The resource name, which is a topic name or a broker ID.
        resource_name: Text [0..] [is Resource resource_type],
    }
}
