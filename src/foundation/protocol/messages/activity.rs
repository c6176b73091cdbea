//! OttlaDescribeActivity, the part of Ottla's admin API that reports sizes, rates and lag. Each
//! broker returns its own part, and the client adds up the responses.

use crate::value::Text;
use crate::wire::message;

message! {
    /// Returns the size and traffic of topics, the busiest clients and the lag of groups.
    request OttlaDescribeActivity OttlaDescribeActivityRequest -> OttlaDescribeActivityResponse {
        /// The topic names, or null for all topics.
        topics: Option<Vec<Text>> [0..] [null 0..] [is Topic],
        /// Whether to omit the topics that have no traffic on this broker.
        only_active: bool [0..],
        /// Whether to return the topic's history. Ignored unless exactly one topic is named.
        include_history: bool [0..],
        /// Whether to return the groups of the named topics, or all groups if none is named.
        include_groups: bool [0..],
        /// Whether to return the busiest clients.
        include_clients: bool [0..],
    }

    /// The response to [`OttlaDescribeActivityRequest`].
    response OttlaDescribeActivity OttlaDescribeActivityResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The broker's current time, in milliseconds since the Unix epoch.
        time_ms: i64 [0..],
        /// The topics that the caller may describe, and of which this broker has something to report.
        topics: Vec<TopicActivity> [0..],
        /// The groups that this broker coordinates and that the caller may describe.
        groups: Vec<GroupActivity> [0..],
        /// Whether the broker's lag sample covers all of its groups.
        has_all_groups: bool [0..],
        /// The busiest clients, or null if they were not requested or the caller may not describe
        /// the cluster.
        clients: Option<Vec<ClientActivity>> [0..] [null 0..],
    }

    /// Rates per second.
    part Traffic {
        /// The records received from producers.
        produced_records: f64 [0..],
        /// The bytes of record batches received from producers.
        produced_bytes: f64 [0..],
        /// The offsets covered by the batches sent to consumers.
        fetched_records: f64 [0..],
        /// The bytes of record batches sent to consumers.
        fetched_bytes: f64 [0..],
    }

    /// A broker's part of a topic.
    part TopicActivity {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The number of partitions of the topic.
        partition_count: i32 [0..],
        /// The number of partitions in `size_bytes` and `messages`: those that this broker leads,
        /// and the leaderless ones whose first live replica it hosts.
        counted_partitions: i32 [0..],
        /// The size of the partitions, including their records in the object store.
        size_bytes: i64 [0..],
        /// The number of offsets from each partition's log start offset to its high watermark.
        messages: i64 [0..],
        /// The topic's current traffic on this broker.
        traffic: Traffic [0..],
        /// The `cleanup.policy`, or null if the caller may not describe the topic's configs.
        cleanup_policy: Option<Text> [0..] [null 0..],
        /// The `retention.ms`. Set only if `cleanup_policy` is not null.
        retention_ms: i64 [0..],
        /// The traffic of the last minutes, oldest first.
        history: Vec<TrafficSample> [0..],
    }

    /// The average traffic since the previous sample. All brokers use the same times.
    part TrafficSample {
        /// The time of the sample, in milliseconds since the Unix epoch.
        time_ms: i64 [0..],
        /// The rates.
        traffic: Traffic [0..],
    }

    /// A consumer group's progress in one topic.
    part GroupActivity {
        /// The group id.
        group_id: Text [0..] [is Key],
        /// The topic name.
        topic: Text [0..] [is Topic],
        /// The number of records that the group has not consumed.
        lag: i64 [0..],
        /// The records per second by which the committed offsets advance, or -1 if unknown.
        committed_records: f64 [0..],
    }

    /// The traffic of all connections with one client id and principal.
    part ClientActivity {
        /// The client id.
        client_id: Text [0..],
        /// The principal.
        principal: Text [0..] [is Local],
        /// The number of connections that have traffic.
        connections: i32 [0..],
        /// The sum of their rates.
        traffic: Traffic [0..],
    }
}
