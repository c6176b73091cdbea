//! The definitions of all group configs: those of Kafka 4.4 for consumer and share groups, and
//! those specific to Ottla.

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

/// The definitions of all group configs, sorted by name.
pub static DEFINITIONS: &[Definition] = &[
    define(
        "consumer.assignment.interval.ms",
        ConfigType::Int,
        "1000",
        Validator::Between(0, 15_000),
        "The minimum time between two assignments of a consumer group. Accepted but \
              ignored, because assignments are computed at once.",
    ),
    define(
        "consumer.heartbeat.interval.ms",
        ConfigType::Int,
        "5000",
        Validator::AtLeast(1),
        "The heartbeat interval of members that use the consumer protocol. The default is \
              groups.consumer_heartbeat_interval_ms.",
    ),
    define(
        "consumer.session.timeout.ms",
        ConfigType::Int,
        "45000",
        Validator::AtLeast(1),
        "The session timeout of members that use the consumer protocol. The default is \
              groups.consumer_session_timeout_ms.",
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
    define(
        "share.assignment.interval.ms",
        ConfigType::Int,
        "1000",
        Validator::Between(0, 15_000),
        "The minimum time between two assignments of a share group. Accepted but ignored, \
              because assignments are computed at once.",
    ),
    define(
        "share.assignment.mode",
        ConfigType::String,
        "balanced",
        Validator::OneOf(&["balanced", "all"]),
        "With `all`, every member is assigned every partition, so that no record waits for a \
              busy member. `balanced` divides the partitions among the members, as in Kafka.",
    ),
    define(
        "share.auto.offset.reset",
        ConfigType::String,
        "latest",
        Validator::Any,
        "Where a share group starts on a topic that it has not read before: `latest`, \
              `earliest`, or `by_duration:` and an ISO 8601 duration such as PT1H.",
    ),
    define(
        "share.delivery.count.limit",
        ConfigType::Int,
        "5",
        Validator::AtLeast(2),
        "The maximum number of times that a record is delivered.",
    ),
    define(
        "share.heartbeat.interval.ms",
        ConfigType::Int,
        "5000",
        Validator::AtLeast(1),
        "The heartbeat interval of share group members.",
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
    define(
        "share.partition.max.record.locks",
        ConfigType::Int,
        "2000",
        Validator::AtLeast(100),
        "The maximum number of records that members can hold at once on one partition.",
    ),
    define(
        "share.record.limit.strict",
        ConfigType::Boolean,
        "false",
        Validator::Any,
        "Whether a fetch never acquires more records than it asks for. Otherwise the number is \
              rounded up to the end of a batch, unless the client asks for the exact mode.",
    ),
    define(
        "share.record.lock.duration.ms",
        ConfigType::Int,
        "30000",
        Validator::AtLeast(1_000),
        "How long a member holds a record before it is delivered again.",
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
    define(
        "share.session.timeout.ms",
        ConfigType::Int,
        "45000",
        Validator::AtLeast(1),
        "The session timeout of share group members.",
    ),
];
