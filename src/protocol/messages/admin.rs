//! Ottla's admin API: operations for which Apache Kafka has no request. Each one applies to the
//! broker that receives it.

use bytes::Bytes;
use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// Returns a broker's recent throughput and slow requests.
    request OttlaDescribeBroker OttlaDescribeBrokerRequest -> OttlaDescribeBrokerResponse {
        /// Whether to return the throughput samples and slow requests.
        include_history: bool [0..],
    }

    /// The response to [`OttlaDescribeBrokerRequest`].
    response OttlaDescribeBroker OttlaDescribeBrokerResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..],
        /// The broker's release.
        version: Text [0..],
        /// The broker's current time, in milliseconds since the Unix epoch.
        time_ms: i64 [0..],
        /// The time at which the broker started.
        started_ms: i64 [0..],
        /// The throughput samples of the last hour, oldest first.
        rates: Vec<RateSample> [0..],
        /// The latest slow requests, oldest first.
        slow_requests: Vec<SlowRequest> [0..],
    }

    /// The average throughput since the previous sample.
    part RateSample {
        /// The time of the sample, in milliseconds since the Unix epoch.
        time_ms: i64 [0..],
        /// The bytes produced per second.
        produced_bytes: f64 [0..],
        /// The bytes fetched per second.
        fetched_bytes: f64 [0..],
        /// The requests per second.
        requests: f64 [0..],
    }

    /// A request that took a long time.
    part SlowRequest {
        /// The time of the response, in milliseconds since the Unix epoch.
        time_ms: i64 [0..],
        /// The API name.
        api: Text [0..],
        /// The time that the broker took to respond.
        duration_ms: i64 [0..],
        /// The client's address.
        address: Text [0..],
        /// The client's principal.
        principal: Text [0..],
    }
}

message! {
    /// Returns the recent lag of a group.
    request OttlaDescribeGroupLag OttlaDescribeGroupLagRequest -> OttlaDescribeGroupLagResponse {
        /// The group id.
        group_id: Text [0..],
    }

    /// The response to [`OttlaDescribeGroupLagRequest`].
    response OttlaDescribeGroupLag OttlaDescribeGroupLagResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..],
        /// The samples taken while this broker coordinated the group, oldest first.
        samples: Vec<LagSample> [0..],
    }

    /// A group's total lag at one time.
    part LagSample {
        /// The time of the sample, in milliseconds since the Unix epoch.
        time_ms: i64 [0..],
        /// The number of records that the group had not consumed.
        lag: i64 [0..],
        /// The number of partitions included in the lag.
        partitions: i64 [0..],
    }
}

message! {
    /// Returns the compaction status of the partitions that a broker leads.
    request OttlaDescribeCompaction OttlaDescribeCompactionRequest -> OttlaDescribeCompactionResponse {
        /// The topic name.
        topic: Text [0..],
    }

    /// The response to [`OttlaDescribeCompactionRequest`].
    response OttlaDescribeCompaction OttlaDescribeCompactionResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..],
        /// The compacted partitions that this broker leads.
        partitions: Vec<PartitionCompaction> [0..],
    }

    /// The compaction status of one partition.
    part PartitionCompaction {
        /// The partition index.
        partition_index: i32 [0..],
        /// The size of all segments.
        size_bytes: i64 [0..],
        /// The size of the compacted segments.
        compacted_bytes: i64 [0..],
        /// The approximate size of the records that are not compacted yet.
        dirty_bytes: i64 [0..],
        /// The offset below which the log is compacted.
        compacted_end_offset: i64 [0..],
        /// The time of the last completed compaction, or -1.
        last_compaction_ms: i64 [0..],
        /// The condition that compaction is waiting for, or null.
        waiting_for: Option<Text> [0..] [null 0..],
        /// Whether that condition is a failure, such as a full disk.
        is_blocked: bool [0..],
        /// The number of compaction requests that are not completed yet.
        pending_requests: i64 [0..],
    }
}

message! {
    /// Starts compaction of the partitions that a broker leads.
    request OttlaCompactTopic OttlaCompactTopicRequest -> OttlaCompactTopicResponse {
        /// The topic name.
        topic: Text [0..],
    }

    /// The response to [`OttlaCompactTopicRequest`].
    response OttlaCompactTopic OttlaCompactTopicResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..],
    }
}

message! {
    /// Declares a broker permanently lost.
    request OttlaDeclareBrokerLost OttlaDeclareBrokerLostRequest -> OttlaDeclareBrokerLostResponse {
        /// The id of the lost broker.
        broker_id: i32 [0..],
        /// Whether to validate the request without applying it.
        validate_only: bool [0..],
    }

    /// The response to [`OttlaDeclareBrokerLostRequest`].
    response OttlaDeclareBrokerLost OttlaDeclareBrokerLostResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..],
    }
}

message! {
    /// Counts the partitions of the topics that the caller may describe, and lists the unhealthy ones.
    request OttlaDescribeHealth OttlaDescribeHealthRequest -> OttlaDescribeHealthResponse {
        /// Whether to return the names of all topics.
        include_topic_names: bool [0..],
    }

    /// The response to [`OttlaDescribeHealthRequest`].
    response OttlaDescribeHealth OttlaDescribeHealthResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The number of topics.
        topic_count: i64 [0..],
        /// The number of partitions.
        partition_count: i64 [0..],
        /// The brokers that host or lead a partition, in id order.
        brokers: Vec<BrokerLoad> [0..],
        /// The topics that have a partition with two replicas.
        two_replica_topics: Vec<Text> [0..],
        /// The topics that have a leaderless or under-replicated partition.
        unhealthy_topics: Vec<UnhealthyTopic> [0..],
        /// The names of all topics in order, if they were requested.
        topic_names: Vec<Text> [0..],
    }

    /// A broker's share of the partitions.
    part BrokerLoad {
        /// The broker id.
        broker_id: i32 [0..],
        /// The number of partitions that it leads.
        leaders: i64 [0..],
        /// The number of replicas that it hosts.
        replicas: i64 [0..],
    }

    /// A topic's unhealthy partitions.
    part UnhealthyTopic {
        /// The topic name.
        name: Text [0..],
        /// The partitions, in index order.
        partitions: Vec<UnhealthyPartition> [0..],
    }

    /// A partition without a leader, or with a replica that is offline or not in sync.
    part UnhealthyPartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The leader's broker id, or -1 if there is no leader.
        leader_id: i32 [0..],
        /// The brokers that host a replica.
        replica_nodes: Vec<i32> [0..],
        /// The brokers whose replicas are in sync.
        isr_nodes: Vec<i32> [0..],
        /// The brokers whose replicas are offline.
        offline_replicas: Vec<i32> [0..],
    }
}

message! {
    /// Returns the delivery state of a share group on all of its partitions.
    request OttlaDescribeQueues OttlaDescribeQueuesRequest -> OttlaDescribeQueuesResponse {
        /// The group id.
        group_id: Text [0..],
    }

    /// The response to [`OttlaDescribeQueuesRequest`].
    response OttlaDescribeQueues OttlaDescribeQueuesResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..],
        /// The partitions of the topics that the caller may describe.
        partitions: Vec<QueuePartition> [0..],
    }

    /// A share group's delivery state on one partition.
    part QueuePartition {
        /// The topic name.
        topic: Text [0..],
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0 if the partition's leader responded.
        error_code: ErrorCode [0..],
        /// The offset of the first unfinished record, or -1 if the group has not opened the
        /// partition.
        start_offset: i64 [0..],
        /// The high watermark.
        end_offset: i64 [0..],
        /// The number of unfinished records.
        lag: i64 [0..],
        /// The number of records that members have acquired.
        in_flight: i64 [0..],
        /// The number of records that are known to wait for a retry or for their scheduled time.
        delayed: i64 [0..],
        /// The number of records whose dead letters are not written yet.
        pending_dead_letters: i64 [0..],
        /// The total number of dead letters written.
        dead_letters: i64 [0..],
        /// The total number of records that were deleted before they were finished.
        lost: i64 [0..],
        /// The age of the first unfinished record, or -1 if there is none.
        oldest_age_ms: i64 [0..],
        /// The reason why delivery or dead letters are blocked, or null.
        problem: Option<Text> [0..] [null 0..],
    }
}

message! {
    /// Carries a request of the schema registry's REST API.
    request OttlaSchemaRegistry OttlaSchemaRegistryRequest -> OttlaSchemaRegistryResponse {
        /// The HTTP method.
        method: Text [0..],
        /// The percent-encoded path and query.
        target: Text [0..],
        /// The JSON body, or empty if there is none.
        body: Bytes [0..],
    }

    /// The response to [`OttlaSchemaRegistryRequest`].
    response OttlaSchemaRegistry OttlaSchemaRegistryResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The HTTP status.
        status: i16 [0..],
        /// The body.
        body: Bytes [0..],
    }
}

message! {
    /// Acknowledges records of one partition without advancing the share session that holds them.
    request OttlaAcknowledge OttlaAcknowledgeRequest -> OttlaAcknowledgeResponse {
        /// The group id.
        group_id: Text [0..],
        /// The member id of the share session.
        member_id: Text [0..],
        /// The topic id.
        topic_id: TopicId [0..],
        /// The partition index.
        partition_index: i32 [0..],
        /// The acknowledge type, as in ShareAcknowledge.
        acknowledge_type: i8 [0..],
        /// The records, in offset order. They succeed or fail together. Without any, the request
        /// only asks whether the session holds records.
        deliveries: Vec<Delivery> [0..],
    }

    /// One delivery of a record.
    part Delivery {
        /// The record's offset.
        offset: i64 [0..],
        /// The delivery count with which it was acquired.
        delivery_count: i16 [0..],
    }

    /// The response to [`OttlaAcknowledgeRequest`].
    response OttlaAcknowledge OttlaAcknowledgeResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..],
        /// Whether the session holds records on this broker. Set only if the request had none.
        holds_records: bool [0..],
    }
}
