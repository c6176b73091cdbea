//! StreamsGroupHeartbeat: lets a member join, stay in or leave a streams group, and returns its
//! tasks (KIP-1071).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A heartbeat of one stream thread. An optional field is null or -1 if it is unchanged since
    /// the last heartbeat.
    request StreamsGroupHeartbeat StreamsGroupHeartbeatRequest -> StreamsGroupHeartbeatResponse {
        /// The group ID, which is the application ID.
        group_id: Text [0..] [is Key],
        /// The member ID, which the member generates.
        member_id: Text [0..],
        /// The member epoch: 0 to join, -1 to leave, or -2 if a static member is leaving
        /// temporarily.
        member_epoch: i32 [0..],
        /// The version of the endpoints that the member knows.
        endpoint_information_epoch: i32 [0..],
        /// The group instance ID of a static member.
        instance_id: Option<Text> [0..] [null 0..],
        /// The member's rack.
        rack_id: Option<Text> [0..] [null 0..],
        /// How long the member may take to revoke tasks, in milliseconds.
        rebalance_timeout_ms: i32 [0..] [or -1],
        /// The application's topology. Sent only when joining.
        topology: Option<Topology> [0..] [null 0..],
        /// The active tasks that the member owns.
        active_tasks: Option<Vec<TaskIds>> [0..] [null 0..],
        /// The standby tasks that the member owns.
        standby_tasks: Option<Vec<TaskIds>> [0..] [null 0..],
        /// The warm-up tasks that the member owns.
        warmup_tasks: Option<Vec<TaskIds>> [0..] [null 0..],
        /// Identifies the application instance, whose members share a state directory.
        process_id: Option<Text> [0..] [null 0..],
        /// The address at which the instance serves interactive queries.
        user_endpoint: Option<Endpoint> [0..] [null 0..],
        /// The instance's tags, for the placement of standby tasks.
        client_tags: Option<Vec<KeyValue>> [0..] [null 0..],
        /// For each task with local state, the sum of the changelog offsets that it has read.
        task_offsets: Option<Vec<TaskOffset>> [0..] [null 0..],
        /// For each restoring task, the sum of its changelogs' end offsets.
        task_end_offsets: Option<Vec<TaskOffset>> [0..] [null 0..],
        /// Whether all members should shut down.
        shutdown_application: bool [0..],
    }

    /// The coordinator's response, with the member's epoch and tasks.
    response StreamsGroupHeartbeat StreamsGroupHeartbeatResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The member ID.
        member_id: Text [0..],
        /// The member epoch.
        member_epoch: i32 [0..],
        /// The heartbeat interval in milliseconds.
        heartbeat_interval_ms: i32 [0..],
        /// Unused. Version 1 replaces it with `acceptable_recovery_lag`.
        acceptable_recovery_lag_legacy: i32 [0..=0],
        /// How often the member should report its task offsets, in milliseconds.
        task_offset_interval_ms: i32 [0..],
        /// The lag up to which a warm-up task counts as caught up.
        acceptable_recovery_lag: i64 [1..] [or -1] [ignorable],
        /// The conditions that currently affect the member.
        status: Option<Vec<Status>> [0..] [null 0..] [or Some(Vec::new())],
        /// The member's active tasks, or null if its assignment is unchanged.
        active_tasks: Option<Vec<TaskIds>> [0..] [null 0..],
        /// The member's standby tasks, or null if its assignment is unchanged.
        standby_tasks: Option<Vec<TaskIds>> [0..] [null 0..],
        /// The member's warm-up tasks, or null if its assignment is unchanged.
        warmup_tasks: Option<Vec<TaskIds>> [0..] [null 0..],
        /// Whether the member should send a description of its topology (KIP-1331).
        topology_description_required: bool [1..],
        /// The version of `partitions_by_user_endpoint`.
        endpoint_information_epoch: i32 [0..],
        /// The partitions at each endpoint, or null if the member has this version.
        partitions_by_user_endpoint: Option<Vec<EndpointToPartitions>> [0..] [null 0..],
    }

    /// The topics that an application reads and writes.
    part Topology {
        /// The version of the topology.
        epoch: i32 [0..],
        /// The parts of the topology that are connected only through topics.
        subtopologies: Vec<Subtopology> [0..],
    }

    /// A part of a topology. It has one task for each partition of its source topics.
    part Subtopology {
        /// The subtopology ID.
        subtopology_id: Text [0..],
        /// The user's topics that it reads.
        source_topics: Vec<Text> [0..] [is Local],
        /// The patterns of the user's topics that it reads.
        source_topic_regex: Vec<Text> [0..] [is Local],
        /// The changelog topics of its state stores.
        state_changelog_topics: Vec<TopicInfo> [0..],
        /// The repartition topics that it writes.
        repartition_sink_topics: Vec<Text> [0..] [is Local],
        /// The repartition topics that it reads.
        repartition_source_topics: Vec<TopicInfo> [0..],
        /// The sets of its sources that must have equal partition counts.
        copartition_groups: Vec<CopartitionGroup> [0..],
    }

    /// Topics that must have equal partition counts, as indexes into the lists of a subtopology.
    part CopartitionGroup {
        /// Indexes into `source_topics`.
        source_topics: Vec<i16> [0..],
        /// Indexes into `source_topic_regex`.
        source_topic_regex: Vec<i16> [0..],
        /// Indexes into `repartition_source_topics`.
        repartition_source_topics: Vec<i16> [0..],
    }

    /// An internal topic of an application.
    part TopicInfo {
        /// The topic name.
        name: Text [0..] [is Local],
        /// The partition count, or 0 if the coordinator chooses it.
        partitions: i32 [0..],
        /// The replication factor, or 0 for the default.
        replication_factor: i16 [0..],
        /// The topic configs.
        topic_configs: Vec<KeyValue> [0..],
    }

    /// A config or a tag.
    part KeyValue {
        /// The name.
        key: Text [0..] [is Plain],
        /// The value.
        value: Text [0..] [is Plain],
    }

    /// The address at which an application instance serves interactive queries.
    part Endpoint {
        /// The host.
        host: Text [0..],
        /// The port.
        port: u16 [0..],
    }

    /// A sum of changelog offsets of one task.
    part TaskOffset {
        /// The subtopology ID.
        subtopology_id: Text [0..],
        /// The partition index.
        partition: i32 [0..],
        /// The sum of the offsets.
        offset: i64 [0..],
    }

    /// A set of tasks of one subtopology.
    part TaskIds {
        /// The subtopology ID.
        subtopology_id: Text [0..],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
    }

    /// A condition that affects a member.
    part Status {
        /// One of the constants of [`Status`].
        status_code: i8 [0..],
        /// A description for the application's log.
        status_detail: Text [0..] [is Message],
    }

    /// The source partitions of the tasks at one endpoint.
    part EndpointToPartitions {
        /// The endpoint.
        user_endpoint: Endpoint [0..],
        /// The partitions of its active tasks.
        active_partitions: Vec<TopicPartition> [0..],
        /// The partitions of its standby and warm-up tasks.
        standby_partitions: Vec<TopicPartition> [0..],
    }

    /// A set of partitions of one topic.
    part TopicPartition {
        /// The topic name.
        topic: Text [0..] [is Local],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
    }
}

impl Status {
    /// The member's topology is not the group's.
    pub const STALE_TOPOLOGY: i8 = 0;
    /// A source topic does not exist.
    pub const MISSING_SOURCE_TOPICS: i8 = 1;
    /// A topic has a partition count that the topology cannot use.
    pub const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
    /// An internal topic does not exist yet.
    pub const MISSING_INTERNAL_TOPICS: i8 = 3;
    /// A member has asked all members to shut down.
    pub const SHUTDOWN_APPLICATION: i8 = 4;
    /// The group waits for more members before it assigns tasks.
    pub const ASSIGNMENT_DELAYED: i8 = 5;
    /// The member lacks a tag that the group's configs name. Requires version 1.
    pub const MISSING_CLIENT_TAGS: i8 = 6;

    /// Creates a status.
    #[must_use]
    pub fn new(status_code: i8, detail: impl Into<Text>) -> Self {
        Self {
            status_code,
            status_detail: detail.into(),
        }
    }
}
