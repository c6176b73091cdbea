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
        error_message: Option<Text> [0..] [null 0..] [is Message],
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
        principal: Text [0..] [is Local],
    }
}

message! {
    /// Returns the recent lag of a group.
    request OttlaDescribeGroupLag OttlaDescribeGroupLagRequest -> OttlaDescribeGroupLagResponse {
        /// The group id.
        group_id: Text [0..] [is Key],
    }

    /// The response to [`OttlaDescribeGroupLagRequest`].
    response OttlaDescribeGroupLag OttlaDescribeGroupLagResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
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
        topic: Text [0..] [is Topic],
    }

    /// The response to [`OttlaDescribeCompactionRequest`].
    response OttlaDescribeCompaction OttlaDescribeCompactionResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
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
        waiting_for: Option<Text> [0..] [null 0..] [is Message],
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
        topic: Text [0..] [is Topic],
    }

    /// The response to [`OttlaCompactTopicRequest`].
    response OttlaCompactTopic OttlaCompactTopicResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
    }
}

message! {
    /// Lets partitions continue without the data directories that they wait for.
    request OttlaAcceptLoss OttlaAcceptLossRequest -> OttlaAcceptLossResponse {
        /// Selects the partitions that wait only for these brokers, or all if it is null.
        broker_ids: Option<Vec<i32>> [0..] [null 0..],
        /// Whether to list the partitions without changing them.
        validate_only: bool [0..],
    }

    /// The response to [`OttlaAcceptLossRequest`].
    response OttlaAcceptLoss OttlaAcceptLossResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The selected partitions.
        partitions: Vec<WaitingPartition> [0..],
    }

    /// A partition that waits for a data directory.
    part WaitingPartition {
        /// The topic name, or null if the caller may not describe the topic.
        topic: Option<Text> [0..] [null 0..] [is Topic],
        /// The partition index.
        partition_index: i32 [0..],
        /// The brokers whose replica is in another directory.
        replaced: Vec<i32> [0..],
        /// The brokers that have an older copy of their replica.
        reverted: Vec<i32> [0..],
        /// The brokers whose replica is intact.
        intact: Vec<i32> [0..],
    }
}

message! {
    /// Declares a broker permanently lost.
    request OttlaDeclareBrokerLost OttlaDeclareBrokerLostRequest -> OttlaDeclareBrokerLostResponse {
        /// The id of the lost broker.
        broker_id: i32 [0..],
        /// Whether to validate the request without applying it.
        validate_only: bool [0..],
        /// The brokers whose combined loss the response should describe.
        preview_broker_ids: Vec<i32> [1..] [ignorable],
    }

    /// The response to [`OttlaDeclareBrokerLostRequest`].
    response OttlaDeclareBrokerLost OttlaDeclareBrokerLostResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The partitions that may lose their majority, among the topics that the caller may describe.
        partitions: Option<Vec<EndangeredPartition>> [1..] [null 1..] [ignorable],
    }

    /// A partition that may lose its majority.
    part EndangeredPartition {
        /// The topic name.
        topic: Text [1..] [is Topic],
        /// The partition index.
        partition_index: i32 [1..],
        /// 0: recovered; 1: may need recovery; 2: only unfinished copies survive; 3: no replica survives.
        outcome: i8 [1..],
        /// The brokers with a surviving replica.
        survivors: Vec<i32> [1..],
    }
}

message! {
    /// Counts the partitions of the topics that the caller may describe, and lists the unhealthy ones.
    request OttlaDescribeHealth OttlaDescribeHealthRequest -> OttlaDescribeHealthResponse {
        /// Whether to return the names of all topics.
        include_topic_names: bool [0..],
        /// Whether to return only the health of brokers and links, which needs no scan.
        skip_partitions: bool [1..],
        /// Whether to probe the links first. Ignored without the right to describe the cluster.
        probe_links: bool [1..],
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
        two_replica_topics: Vec<Text> [0..] [is Topic],
        /// The topics that have a leaderless or under-replicated partition.
        unhealthy_topics: Vec<UnhealthyTopic> [0..],
        /// The names of all topics in order, if they were requested.
        topic_names: Vec<Text> [0..] [is Topic],
        /// The id of the responding broker.
        broker_id: i32 [1..] [ignorable],
        /// The brokers whose disks have stalled.
        brokers_with_stalled_disk: Vec<i32> [1..] [ignorable],
        /// The brokers that have poor links to most of their neighbors.
        brokers_with_poor_links: Vec<i32> [1..] [ignorable],
        /// The live brokers to which the responding broker's link is poor or down.
        poor_links: Vec<i32> [1..] [ignorable],
        /// The number of racks.
        rack_count: i64 [1..] [ignorable],
        /// The number of brokers without a rack.
        brokers_without_rack: i64 [1..] [ignorable],
        /// The number of partitions that the loss of one rack would take offline, or 0 if the caller
        /// may not describe all topics.
        rack_violations: i64 [1..] [ignorable],
        /// How many of those partitions were assigned manually.
        manual_rack_violations: i64 [1..] [ignorable],
        /// Whether the loss of one rack would take the controller offline.
        has_controller_rack_violation: bool [1..] [ignorable],
        /// The brokers whose replicas cannot take a write, for whatever reason, although they run.
        unwritable_brokers: Vec<i32> [2..] [ignorable],
        /// What else makes the responding broker unhealthy, with the remedy.
        problems: Vec<Text> [2..] [ignorable] [is Message],
        /// What the responding broker does differently from usual, although it is healthy.
        warnings: Vec<Text> [2..] [ignorable] [is Message],
        /// Whether the responding broker cannot check OAuth tokens yet.
        lacks_token_keys: bool [2..] [ignorable],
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
        name: Text [0..] [is Topic],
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
        group_id: Text [0..] [is Key],
    }

    /// The response to [`OttlaDescribeQueuesRequest`].
    response OttlaDescribeQueues OttlaDescribeQueuesResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The partitions of the topics that the caller may describe.
        partitions: Vec<QueuePartition> [0..],
    }

    /// A share group's delivery state on one partition.
    part QueuePartition {
        /// The topic name.
        topic: Text [0..] [is Topic],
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
        problem: Option<Text> [0..] [null 0..] [is Message],
        /// The finished records since the group's start or last reset. Empty below cluster
        /// version 13.
        outcomes: Vec<QueueOutcomeCount> [1..] [ignorable],
        /// The number of records that are known to wait for an earlier record of their key.
        blocked: i64 [1..] [ignorable],
        /// Whether the group keeps records that `retention.ms` would otherwise delete.
        holds_retention: bool [1..] [ignorable],
        /// Why an idle member would get none of the unfinished records, or null.
        wait_reason: Option<Text> [1..] [null 1..] [ignorable] [is Message],
    }

    /// The number of records that a share group has finished in one way.
    part QueueOutcomeCount {
        /// `accepted`, `dead_lettered`, `skipped`, or the cause for which they were discarded.
        outcome: Text [1..],
        /// The number of records.
        records: i64 [1..],
    }
}

message! {
    /// Carries a request of the schema registry's REST API.
    request OttlaSchemaRegistry OttlaSchemaRegistryRequest -> OttlaSchemaRegistryResponse {
        /// The HTTP method.
        method: Text [0..],
        /// The percent-encoded path and query.
        target: Text [0..] [is Local],
        /// The JSON body, or empty if there is none.
        body: Bytes [0..] [is Local],
    }

    /// The response to [`OttlaSchemaRegistryRequest`].
    response OttlaSchemaRegistry OttlaSchemaRegistryResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The HTTP status.
        status: i16 [0..],
        /// The body.
        body: Bytes [0..] [is Local],
    }
}

message! {
    /// Acknowledges records of one partition without advancing the share session that holds them.
    request OttlaAcknowledge OttlaAcknowledgeRequest -> OttlaAcknowledgeResponse {
        /// The group id.
        group_id: Text [0..] [is Key],
        /// The member id of the share session, or the lock holder that its ShareFetch named.
        member_id: Text [0..],
        /// The topic id.
        topic_id: TopicId [0..] [is Id],
        /// The partition index.
        partition_index: i32 [0..],
        /// The acknowledge type, as in ShareAcknowledge, or [`UNDO_ACKNOWLEDGE_TYPE`].
        acknowledge_type: i8 [0..],
        /// The records, in offset order. In version 0, they succeed or fail together. Without any,
        /// the request only asks whether the session holds records.
        deliveries: Vec<Delivery> [0..],
        /// The delay of released records in milliseconds, or -1 for the group's back-off.
        delay_ms: i64 [1..] [or -1],
        /// Why the records are rejected, for their dead letters. Requires cluster version 13.
        reason: Option<Text> [1..] [null 1..] [is Plain],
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
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// Whether the session holds records on this broker. Set only if the request had none.
        holds_records: bool [0..],
        /// The [`delivery_outcome`] of each delivery. If any failed, the error code is
        /// `INVALID_RECORD_STATE`. Empty if the whole request failed.
        outcomes: Vec<i8> [1..] [ignorable],
    }
}

/// The acknowledge type that returns a record that no worker has seen. Its delivery is not counted.
/// Requires version 1 of [`OttlaAcknowledgeRequest`].
pub const UNDO_ACKNOWLEDGE_TYPE: i8 = 5;
/// The maximum length of [`OttlaAcknowledgeRequest::reason`].
pub const REJECT_REASON_BYTES_MAX: usize = 1_000;

/// The values of [`OttlaAcknowledgeResponse::outcomes`].
pub mod delivery_outcome {
    /// The acknowledgement took effect.
    pub const APPLIED: i8 = 0;
    /// The delivery had already ended, and the record is never delivered again.
    pub const FINISHED: i8 = 1;
    /// The delivery had already ended, and the record may be delivered again.
    pub const NOT_HELD: i8 = 2;
}

/// The values of [`OttlaStorageRequest::action`].
pub mod storage_action {
    /// Returns the receiving broker's storage status.
    pub const DESCRIBE: i8 = 0;
    /// Returns one page of the partitions that are restored or being restored.
    pub const DESCRIBE_RESTORES: i8 = 1;
    /// Restores the cluster from its store, which it then only reads.
    pub const RESTORE: i8 = 2;
    /// Restores the cluster if necessary, and makes it the owner of its store.
    pub const TAKE_OVER: i8 = 3;
    /// Creates a topic from another topic's archive.
    pub const COPY: i8 = 4;
    /// Reads the prefix's owner. Unlike the other descriptions, this contacts the store.
    pub const DESCRIBE_OWNER: i8 = 5;
    /// Lists the topics, or one topic, and whether the backup covers their records.
    pub const DESCRIBE_TOPICS: i8 = 6;
    /// Lists the backups of the metadata, and the deleted topics that can be restored.
    pub const DESCRIBE_BACKUPS: i8 = 7;
    /// Backs up the partitions that the broker leads. The client repeats this request and the
    /// following ones, with one id, until it has a result for every partition.
    pub const BACK_UP: i8 = 8;
    /// Compares their manifests with the store, and repairs what it can.
    pub const VERIFY: i8 = 9;
    /// Deletes what `storage.keep_deleted` keeps.
    pub const ERASE_DELETED: i8 = 10;
    /// Deletes the objects that this cluster has no record of.
    pub const ERASE_UNKNOWN: i8 = 11;
}

/// The values of [`OttlaStorageRequest::scope`].
pub mod storage_scope {
    /// The partitions of the topics that are not internal.
    pub const RECORDS: i8 = 0;
    /// The partitions of `__consumer_offsets`.
    pub const OFFSETS: i8 = 1;
    /// The cluster's metadata and its deleted topics. The one result has an empty topic name.
    pub const METADATA: i8 = 2;
}

/// The values of [`PartitionRestore::state`].
pub mod restore_state {
    /// The partition is still being restored.
    pub const PENDING: i8 = 0;
    /// The partition has been restored.
    pub const RESTORED: i8 = 1;
    /// The store has no backup of the partition, so it is empty.
    pub const NO_BACKUP: i8 = 2;
    /// Compaction has removed records that a copy of the requested time would contain.
    pub const COMPACTED: i8 = 3;
    /// The store lacks part of the partition's backup.
    pub const INCOMPLETE: i8 = 4;
}

message! {
    /// Describes the object store's status, or restores the cluster or a topic from it.
    request OttlaStorage OttlaStorageRequest -> OttlaStorageResponse {
        /// One of [`storage_action`].
        action: i8 [0..],
        /// The topic to copy, or the copy to describe. Empty describes the cluster's restore.
        topic: Text [0..] [is Topic],
        /// The name of the copy.
        new_topic: Text [0..] [is Topic],
        /// A copy has the records before this time, or all records if it is -1.
        until_ms: i64 [0..] [or -1],
        /// The topic at which the page of restores starts.
        cursor_topic: Text [0..] [is Topic],
        /// The partition of that topic at which the page starts.
        cursor_partition: i32 [0..],
        /// The maximum number of partitions in the page. The broker may return fewer.
        limit: i32 [0..],
        /// The time of the backup to restore from, or -1 for the newest.
        as_of_ms: i64 [1..] [or -1],
        /// Whether the topic to copy is a deleted one.
        is_deleted: bool [1..],
        /// Whether the operator accepts the loss of what the store lacks.
        accepts_loss: bool [1..],
        /// Whether a verification checks the CRCs.
        is_deep: bool [1..],
        /// Whether an erasure only reports what it would delete, or a verification only the lost offsets.
        is_dry_run: bool [1..],
        /// A random number that identifies the work that the client polls.
        request_id: i64 [1..],
        /// One of [`storage_scope`].
        scope: i8 [1..],
        /// The number of results that the client has received from this broker.
        received: i32 [1..],
    }

    /// The response to [`OttlaStorageRequest`].
    response OttlaStorage OttlaStorageResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The URL of the store, or null if this broker has none.
        location: Option<Text> [0..] [null 0..] [is Plain],
        /// The id of the cluster that owns the store's prefix, or null if none does.
        owner: Option<Text> [0..] [null 0..] [is Plain],
        /// Whether this cluster may write to the prefix.
        is_owner: bool [0..],
        /// The background tasks that are failing, each as `task: error`.
        problems: Vec<Text> [0..] [is Message],
        /// The number of archived partitions that this broker leads, or of the partitions in the
        /// described restore.
        partitions: i64 [0..],
        /// The number of those whose upload is overdue, or whose restore is unfinished.
        unfinished_partitions: i64 [0..],
        /// The size of the tiered archives.
        tiered_bytes: i64 [0..],
        /// The size of the records that are not uploaded yet.
        pending_bytes: i64 [0..],
        /// The most overdue partitions, or those that block the described restore.
        overdue: Vec<OverdueUpload> [0..],
        /// The longest time by which an upload is overdue.
        overdue_ms: i64 [0..],
        /// The page of restores, in topic and partition order. An empty page is the last one.
        restores: Vec<PartitionRestore> [0..],
        /// What the operator should know about the restore that this request started.
        notes: Vec<Text> [0..] [is Message],
        /// The time at which the restored metadata was backed up, the broker's time in a poll, or -1.
        backup_ms: i64 [0..] [or -1],
        /// The backup has everything that this broker's partitions had at this time. -1 if no such
        /// time is known.
        restorable_ms: i64 [1..] [or -1] [ignorable],
        /// The cluster's `storage.keep_deleted`, or -1 if it has never been set.
        keep_deleted_ms: i64 [1..] [or -1] [ignorable],
        /// The number of the cluster's partitions that have a backup, or -1 if that is unknown.
        cluster_partitions: i64 [1..] [or -1] [ignorable],
        /// The number of those that this broker leads.
        published_partitions: i64 [1..] [ignorable],
        /// Whether this broker is the controller leader, so that its status covers the metadata.
        has_metadata: bool [1..] [ignorable],
        /// The number of objects that the last verifications found and the cluster has no record of.
        unknown_objects: i64 [1..] [ignorable],
        /// The next results of the polled work, or what the restores in the page lack.
        results: Vec<StorageResult> [1..] [ignorable],
        /// The described topics.
        topics: Vec<BackupTopic> [1..] [ignorable],
        /// The times of the backups of the metadata, oldest first.
        backups: Vec<i64> [1..] [ignorable],
    }

    /// The result of a backup, verification, erasure or restore of one partition.
    part StorageResult {
        /// The topic name.
        topic: Text [1..] [is Topic],
        /// The partition index.
        partition_index: i32 [1..],
        /// What has failed or is lost, or null.
        problem: Option<Text> [1..] [null 1..] [is Message],
        /// The number of objects that were erased, or would be.
        objects: i64 [1..],
        /// The names of the first of those, or the offsets whose loss was found or accepted.
        notes: Vec<Text> [1..] [is Message],
    }

    /// A topic's part in the backup.
    part BackupTopic {
        /// The topic name.
        name: Text [1..] [is Topic],
        /// The number of partitions.
        partitions: i32 [1..],
        /// Whether the topic's records are uploaded.
        is_covered: bool [1..],
        /// How long its backup outlives its deletion. -1 if it has no backup.
        keep_deleted_ms: i64 [1..] [or -1],
        /// When it was deleted, or -1.
        deleted_ms: i64 [1..] [or -1],
    }

    /// A partition whose upload is overdue.
    part OverdueUpload {
        /// The topic name.
        topic: Text [0..] [is Topic],
        /// The partition index.
        partition_index: i32 [0..],
        /// The size of the records that are not uploaded yet.
        pending_bytes: i64 [0..],
        /// The time by which the upload is overdue, or the age of a blocked restore's last attempt.
        overdue_ms: i64 [0..],
        /// What the upload is waiting for.
        reason: Text [0..] [is Message],
    }

    /// The restore of one partition.
    part PartitionRestore {
        /// The topic name.
        topic: Text [0..] [is Topic],
        /// The partition index.
        partition_index: i32 [0..],
        /// One of [`restore_state`].
        state: i8 [0..],
        /// The first restored offset.
        start_offset: i64 [0..],
        /// The offset after the last restored record.
        end_offset: i64 [0..],
        /// The newest timestamp of the restored records, or -1.
        newest_ms: i64 [0..],
    }
}
