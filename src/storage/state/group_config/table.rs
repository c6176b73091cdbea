//! The definitions of all group configs: those of Kafka 4.4 for consumer, share and streams
//! groups, and those specific to Ottla.

use crate::topic_config::{ConfigType, Definition, Validator};

/// The longest delay of a record, in milliseconds.
pub const YEAR_MS: i64 = 366 * 24 * 3_600_000;

const fn define(
    name: &'static str,
    kind: ConfigType,
    default: &'static str,
    valid: Validator,
    doc: &'static str,
) -> Definition {
    Definition {
        name,
        broker_name: None,
        broker_default: false,
        kind,
        default,
        valid,
        doc,
    }
}

/// Names the broker config that sets a group config's default.
const fn with_default(broker_name: &'static str, definition: Definition) -> Definition {
    Definition {
        broker_name: Some(broker_name),
        broker_default: true,
        ..definition
    }
}

/// The definitions of all group configs, sorted by name.
pub static DEFINITIONS: &[Definition] = &[
    with_default(
        "group.consumer.assignment.interval.ms",
        define(
            "consumer.assignment.interval.ms",
            ConfigType::Int,
            "1000",
            Validator::Between(0, 15_000),
            "The minimum time between two assignments of a consumer group. Accepted but \
              ignored, because assignments are computed at once.",
        ),
    ),
    with_default(
        "group.consumer.assignor.offload.enable",
        define(
            "consumer.assignor.offload.enable",
            ConfigType::Boolean,
            "true",
            Validator::Any,
            "Accepted but ignored, because the coordinator computes assignments itself.",
        ),
    ),
    with_default(
        "group.consumer.heartbeat.interval.ms",
        define(
            "consumer.heartbeat.interval.ms",
            ConfigType::Int,
            "5000",
            Validator::AtLeast(1),
            "The heartbeat interval of members that use the consumer protocol. The default is \
              groups.consumer_heartbeat_interval_ms.",
        ),
    ),
    with_default(
        "group.consumer.session.timeout.ms",
        define(
            "consumer.session.timeout.ms",
            ConfigType::Int,
            "45000",
            Validator::AtLeast(1),
            "The session timeout of members that use the consumer protocol. The default is \
              groups.consumer_session_timeout_ms.",
        ),
    ),
    define(
        "errors.deadletterqueue.copy.record.enable",
        ConfigType::Boolean,
        "true",
        Validator::Any,
        "Whether a dead letter contains the record's key, value and headers.",
    ),
    define(
        "errors.deadletterqueue.topic.name",
        ConfigType::String,
        "",
        Validator::Any,
        "The topic that receives the records that a share group rejects, fails to process \
              or lets expire. If empty, such records are discarded.",
    ),
    with_default(
        "group.share.assignment.interval.ms",
        define(
            "share.assignment.interval.ms",
            ConfigType::Int,
            "1000",
            Validator::Between(0, 15_000),
            "The minimum time between two assignments of a share group. Accepted but ignored, \
              because assignments are computed at once.",
        ),
    ),
    define(
        "share.assignment.mode",
        ConfigType::String,
        "balanced",
        Validator::OneOf(&["balanced", "all"]),
        "With `all`, every member is assigned every partition, so that no record waits for a \
              busy member. `balanced` divides the partitions among the members, as in Kafka.",
    ),
    with_default(
        "group.share.assignor.offload.enable",
        define(
            "share.assignor.offload.enable",
            ConfigType::Boolean,
            "true",
            Validator::Any,
            "Accepted but ignored, because the coordinator computes assignments itself.",
        ),
    ),
    define(
        "share.auto.offset.reset",
        ConfigType::String,
        "latest",
        Validator::Any,
        "Where a share group starts on a topic that it has not read before: `latest`, \
              `earliest`, or `by_duration:` and an ISO 8601 duration such as PT1H.",
    ),
    with_default(
        "group.share.delivery.count.limit",
        define(
            "share.delivery.count.limit",
            ConfigType::Int,
            "5",
            Validator::AtLeast(2),
            "The maximum number of times that a record is delivered.",
        ),
    ),
    with_default(
        "group.share.heartbeat.interval.ms",
        define(
            "share.heartbeat.interval.ms",
            ConfigType::Int,
            "5000",
            Validator::AtLeast(1),
            "The heartbeat interval of share group members.",
        ),
    ),
    define(
        "share.isolation.level",
        ConfigType::String,
        "read_uncommitted",
        Validator::OneOf(&["read_committed", "read_uncommitted"]),
        "With `read_committed`, records of open and aborted transactions are not delivered.",
    ),
    define(
        "share.ordering",
        ConfigType::String,
        "none",
        Validator::OneOf(&["none", "key"]),
        "With `key`, the records of each key are delivered one at a time, in offset order. \
              Records without a key are not ordered.",
    ),
    with_default(
        "group.share.partition.max.record.locks",
        define(
            "share.partition.max.record.locks",
            ConfigType::Int,
            "2000",
            Validator::AtLeast(100),
            "The maximum number of records that members can hold at once on one partition.",
        ),
    ),
    define(
        "share.record.limit.strict",
        ConfigType::Boolean,
        "false",
        Validator::Any,
        "Whether a fetch never acquires more records than it asks for. Otherwise the number is \
              rounded up to the end of a batch, unless the client asks for the exact mode.",
    ),
    with_default(
        "group.share.record.lock.duration.ms",
        define(
            "share.record.lock.duration.ms",
            ConfigType::Int,
            "30000",
            Validator::AtLeast(1_000),
            "How long a member holds a record before it is delivered again.",
        ),
    ),
    define(
        "share.record.ttl.ms",
        ConfigType::Long,
        "-1",
        Validator::AtLeast(-1),
        "How long after its timestamp a record expires. -1 means never.",
    ),
    define(
        "share.renew.acknowledge.enable",
        ConfigType::Boolean,
        "true",
        Validator::Any,
        "Whether members may renew their locks.",
    ),
    define(
        "share.retention.hold",
        ConfigType::Boolean,
        "false",
        Validator::Any,
        "Whether retention waits for this group on topics with ottla.retention.queues=declared.",
    ),
    define(
        "share.retry.backoff.max.ms",
        ConfigType::Long,
        "300000",
        Validator::Between(0, YEAR_MS),
        "The limit up to which the delay before a retry doubles.",
    ),
    define(
        "share.retry.backoff.ms",
        ConfigType::Long,
        "0",
        Validator::Between(0, YEAR_MS),
        "The delay before the first retry of a record that was released or whose lock \
              expired. It doubles with each delivery.",
    ),
    define(
        "share.schedule.enable",
        ConfigType::Boolean,
        "false",
        Validator::Any,
        "Whether the record headers ottla-deliver-at and ottla-expires-at take effect.",
    ),
    with_default(
        "group.share.session.timeout.ms",
        define(
            "share.session.timeout.ms",
            ConfigType::Int,
            "45000",
            Validator::AtLeast(1),
            "The session timeout of share group members.",
        ),
    ),
    define(
        "share.subscription.id",
        ConfigType::String,
        "",
        Validator::Any,
        "Identifies the topic and the selector of an AMQP subscription. The AMQP port sets it.",
    ),
    with_default(
        "group.streams.acceptable.recovery.lag",
        define(
            "streams.acceptable.recovery.lag",
            ConfigType::Long,
            "10000",
            Validator::AtLeast(0),
            "The changelog lag, in records, up to which a warm-up task counts as caught up.",
        ),
    ),
    with_default(
        "group.streams.assignment.interval.ms",
        define(
            "streams.assignment.interval.ms",
            ConfigType::Int,
            "1000",
            Validator::Between(0, 15_000),
            "The minimum time between two assignments of a streams group. Accepted but ignored, \
              because assignments are computed at once.",
        ),
    ),
    with_default(
        "group.streams.assignors",
        define(
            "streams.assignor.name",
            ConfigType::String,
            "sticky",
            Validator::Any,
            "The task assignor. Only `sticky` exists.",
        ),
    ),
    with_default(
        "group.streams.assignor.offload.enable",
        define(
            "streams.assignor.offload.enable",
            ConfigType::Boolean,
            "true",
            Validator::Any,
            "Accepted but ignored, because the coordinator computes assignments itself.",
        ),
    ),
    with_default(
        "group.streams.heartbeat.interval.ms",
        define(
            "streams.heartbeat.interval.ms",
            ConfigType::Int,
            "5000",
            Validator::AtLeast(1),
            "The heartbeat interval of streams group members.",
        ),
    ),
    with_default(
        "group.streams.initial.rebalance.delay.ms",
        define(
            "streams.initial.rebalance.delay.ms",
            ConfigType::Int,
            "3000",
            Validator::AtLeast(0),
            "How long an empty streams group waits for more members before it assigns tasks.",
        ),
    ),
    with_default(
        "group.streams.num.standby.replicas",
        define(
            "streams.num.standby.replicas",
            ConfigType::Int,
            "0",
            Validator::AtLeast(0),
            "The number of standby tasks for each stateful task.",
        ),
    ),
    with_default(
        "group.streams.num.warmup.replicas",
        define(
            "streams.num.warmup.replicas",
            ConfigType::Int,
            "2",
            Validator::AtLeast(0),
            "The maximum number of warm-up tasks in the group. With 0, tasks move without their state.",
        ),
    ),
    with_default(
        "group.streams.rack.aware.assignment.tags",
        define(
            "streams.rack.aware.assignment.tags",
            ConfigType::List,
            "",
            Validator::Any,
            "The client tags, such as `zone`, in which the copies of a task should differ.",
        ),
    ),
    with_default(
        "group.streams.session.timeout.ms",
        define(
            "streams.session.timeout.ms",
            ConfigType::Int,
            "45000",
            Validator::AtLeast(1),
            "The session timeout of streams group members.",
        ),
    ),
    with_default(
        "group.streams.task.offset.interval.ms",
        define(
            "streams.task.offset.interval.ms",
            ConfigType::Int,
            "60000",
            Validator::AtLeast(1),
            "How often members report the changelog offsets of their tasks.",
        ),
    ),
];
