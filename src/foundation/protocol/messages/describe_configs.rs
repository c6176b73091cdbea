//! DescribeConfigs: returns config values and their sources (KIP-226).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to describe the configuration of resources.
    request DescribeConfigs DescribeConfigsRequest -> DescribeConfigsResponse {
        /// The resources that the request applies to.
        resources: Vec<DescribeConfigsResource> [0..],
        /// Whether to include config synonyms.
        include_synonyms: bool [1..],
        /// Whether to include config documentation.
        include_documentation: bool [3..],
    }

    /// A resource to describe.
    part DescribeConfigsResource {
        /// The resource type: 2 for topic, 4 for broker, 8 for broker logger.
        resource_type: i8 [0..],
        /// The resource name, which is a topic name or a broker ID.
        resource_name: Text [0..] [is Resource resource_type],
        /// The config names to return, or null for all configs.
        configuration_keys: Option<Vec<Text>> [0..] [null 0..],
    }

    /// The configuration of the requested resources.
    response DescribeConfigs DescribeConfigsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The results for each resource.
        results: Vec<DescribeConfigsResult> [0..],
    }

    /// One resource's configuration.
    part DescribeConfigsResult {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The resource type: 2 for topic, 4 for broker, 8 for broker logger.
        resource_type: i8 [0..],
        /// The resource name, which is a topic name or a broker ID.
        resource_name: Text [0..] [is Resource resource_type],
        /// The configuration entries.
        configs: Vec<DescribeConfigsResourceResult> [0..],
    }

    /// The description of one config entry.
    part DescribeConfigsResourceResult {
        /// The config name.
        name: Text [0..] [is Plain],
        /// The config value, or null if it is unset or sensitive.
        value: Option<Text> [0..] [null 0..] [is Plain],
        /// Whether the config is read-only.
        read_only: bool [0..],
        /// The config source: 1 for topic, 2 and 3 for dynamic broker config, 4 for static broker
        /// config, 5 for default.
        config_source: i8 [1..] [or -1] [ignorable],
        /// Whether the config is sensitive.
        is_sensitive: bool [0..],
        /// The config's synonyms, in order of precedence.
        synonyms: Vec<DescribeConfigsSynonym> [1..] [ignorable],
        /// The data type of the config value.
        config_type: i8 [3..] [ignorable],
        /// The config documentation.
        documentation: Option<Text> [3..] [null 0..] [ignorable],
    }

    /// A config synonym: a value for the same setting from one source. Synonyms are listed in order
    /// of precedence.
    part DescribeConfigsSynonym {
        /// The synonym's config name.
        name: Text [1..] [is Plain],
        /// The config value, or null if it is unset or sensitive.
        value: Option<Text> [1..] [null 0..] [is Plain],
        /// The config source of the synonym.
        source: i8 [1..],
    }
}
