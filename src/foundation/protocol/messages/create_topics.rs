//! CreateTopics: creates topics.

use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to create topics.
    request CreateTopics CreateTopicsRequest -> CreateTopicsResponse {
        /// The topics to create.
        topics: Vec<CreatableTopic> [0..],
        /// The request timeout in milliseconds.
        timeout_ms: i32 [0..] [or 60000],
        /// Whether to validate the request without applying it.
        validate_only: bool [1..],
    }

    /// A topic to create.
    part CreatableTopic {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The number of partitions, or -1 for the default.
        num_partitions: i32 [0..],
        /// The replication factor, or -1 for the default.
        replication_factor: i16 [0..],
        /// The manual replica assignment, or empty to let the broker choose.
        assignments: Vec<CreatableReplicaAssignment> [0..],
        /// The configuration entries.
        configs: Vec<CreatableTopicConfig> [0..],
    }

    /// The replica assignment of one partition.
    part CreatableReplicaAssignment {
        /// The partition index.
        partition_index: i32 [0..],
        /// The broker IDs of the replicas, with the preferred leader first.
        broker_ids: Vec<i32> [0..],
    }

    /// A configuration entry.
    part CreatableTopicConfig {
        /// The config name.
        name: Text [0..] [is Plain],
        /// The config value, or null if it is unset or sensitive.
        value: Option<Text> [0..] [null 0..] [is Plain],
    }

    /// The results of creating the topics.
    response CreateTopics CreateTopicsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [2..] [ignorable],
        /// The results for each topic.
        topics: Vec<CreatableTopicResult> [0..],
    }

    /// The result for one topic.
    part CreatableTopicResult {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The topic ID.
        topic_id: TopicId [7..] [ignorable] [is Id],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [1..] [null 0..] [ignorable] [is Message],
        /// The error that prevented `configs` from being returned, or 0.
        topic_config_error_code: ErrorCode [5..] [tag 0] [ignorable],
        /// The number of partitions of the topic, or -1 if it is not reported.
        num_partitions: i32 [5..] [or -1] [ignorable],
        /// The replication factor of the topic, or -1 if it is not reported.
        replication_factor: i16 [5..] [or -1] [ignorable],
        /// The configuration entries.
        configs: Option<Vec<CreatableTopicConfigs>> [5..] [null 5..] [ignorable],
    }

    /// A configuration entry of the new topic.
    part CreatableTopicConfigs {
        /// The config name.
        name: Text [5..] [is Plain],
        /// The config value, or null if it is unset or sensitive.
        value: Option<Text> [5..] [null 5..] [is Plain],
        /// Whether the config is read-only.
        read_only: bool [5..],
        /// The config source: 1 for topic, 2 and 3 for dynamic broker config, 4 for static broker
        /// config, 5 for default.
        config_source: i8 [5..] [or -1] [ignorable],
        /// Whether the config is sensitive.
        is_sensitive: bool [5..],
    }
}
