//! The definitions of all topic configs: those of Kafka 4.4 and those specific to Ottla.

use super::tiering::DEFAULT_RETENTION_MS;
use super::{ConfigType, Definition, Validator};

const fn flag(name: &'static str, doc: &'static str) -> Definition {
    Definition {
        name,
        broker_name: None,
        broker_default: false,
        kind: ConfigType::Boolean,
        default: "false",
        valid: Validator::Any,
        doc,
    }
}

const fn subject_strategy(name: &'static str, doc: &'static str) -> Definition {
    Definition {
        kind: ConfigType::String,
        default: "io.confluent.kafka.serializers.subject.TopicNameStrategy",
        valid: Validator::OneOf(&[
            "TopicNameStrategy",
            "RecordNameStrategy",
            "TopicRecordNameStrategy",
            "io.confluent.kafka.serializers.subject.TopicNameStrategy",
            "io.confluent.kafka.serializers.subject.RecordNameStrategy",
            "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
        ]),
        ..flag(name, doc)
    }
}

/// The definitions of all topic configs, sorted by name.
pub static DEFINITIONS: &[Definition] = &[
    Definition {
        name: "cleanup.policy",
        broker_name: Some("log.cleanup.policy"),
        broker_default: true,
        kind: ConfigType::List,
        default: "delete",
        valid: Validator::ListOf(&["compact", "delete"]),
        doc: "The retention policy for old segments: `delete` removes them by age and size, and \
              `compact` keeps the latest record for each key. An empty list retains all records.",
    },
    Definition {
        name: "compression.gzip.level",
        broker_name: Some("compression.gzip.level"),
        broker_default: true,
        kind: ConfigType::Int,
        default: "-1",
        valid: Validator::GzipLevel,
        doc: "The compression level for compression.type=gzip, used when the broker recompresses \
              a batch that was produced with another codec. -1 selects the codec's default level.",
    },
    Definition {
        name: "compression.lz4.level",
        broker_name: Some("compression.lz4.level"),
        broker_default: true,
        kind: ConfigType::Int,
        default: "9",
        valid: Validator::Between(1, 17),
        doc: "The compression level for compression.type=lz4. Accepted but ignored, because the \
              broker's encoder has only one level.",
    },
    Definition {
        name: "compression.type",
        broker_name: Some("compression.type"),
        broker_default: true,
        kind: ConfigType::String,
        default: "producer",
        valid: Validator::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
        doc: "The compression codec for stored batches. `producer` keeps the codec that the \
              producer used.",
    },
    Definition {
        name: "compression.zstd.level",
        broker_name: Some("compression.zstd.level"),
        broker_default: true,
        kind: ConfigType::Int,
        default: "3",
        valid: Validator::Between(-131_072, 22),
        doc: "The compression level for compression.type=zstd, used when the broker recompresses \
              a batch that was produced with another codec.",
    },
    flag(
        "confluent.key.schema.validation",
        "Whether each key must name a schema of its subject. Null keys are accepted.",
    ),
    subject_strategy(
        "confluent.key.subject.name.strategy",
        "How schema validation names the subject of a key.",
    ),
    Definition {
        name: "confluent.schema.validation.context.name",
        broker_name: None,
        broker_default: false,
        kind: ConfigType::String,
        default: "default",
        valid: Validator::Any,
        doc: "The registry context in which schema validation looks up subjects.",
    },
    flag(
        "confluent.value.schema.validation",
        "Whether each value must name a schema of its subject. Tombstones are accepted.",
    ),
    subject_strategy(
        "confluent.value.subject.name.strategy",
        "How schema validation names the subject of a value.",
    ),
    Definition {
        name: "delete.retention.ms",
        broker_name: Some("log.cleaner.delete.retention.ms"),
        broker_default: true,
        kind: ConfigType::Long,
        default: "86400000",
        valid: Validator::AtLeast(0),
        doc: "How long tombstones are retained in a compacted topic.",
    },
    Definition {
        name: "errors.deadletterqueue.group.enable",
        broker_name: None,
        broker_default: false,
        kind: ConfigType::Boolean,
        default: "false",
        valid: Validator::Any,
        doc: "Whether share groups may use this topic as their dead-letter topic.",
    },
    Definition {
        name: "file.delete.delay.ms",
        broker_name: Some("log.segment.delete.delay.ms"),
        broker_default: true,
        kind: ConfigType::Long,
        default: "60000",
        valid: Validator::AtLeast(0),
        doc: "How long to wait before deleting the file of a removed segment. Accepted but \
              ignored, because files are deleted as soon as they have no readers.",
    },
    Definition {
        name: "flush.messages",
        broker_name: Some("log.flush.interval.messages"),
        broker_default: true,
        kind: ConfigType::Long,
        default: "9223372036854775807",
        valid: Validator::AtLeast(1),
        doc: "With ottla.durability=page-cache, a write waits for an fsync once this many records \
              are unsynced. With ottla.durability=fsync, every write waits for an fsync.",
    },
    Definition {
        name: "flush.ms",
        broker_name: Some("log.flush.interval.ms"),
        broker_default: false,
        kind: ConfigType::Long,
        default: "9223372036854775807",
        valid: Validator::AtLeast(0),
        doc: "With ottla.durability=page-cache, the maximum time in milliseconds before a write \
              is synced to disk. Writes are synced within about 30 seconds in any case. With \
              ottla.durability=fsync, every write is synced.",
    },
    Definition {
        name: "follower.replication.throttled.replicas",
        broker_name: None,
        broker_default: false,
        kind: ConfigType::List,
        default: "",
        valid: Validator::Throttled,
        doc: "The replicas to throttle on the follower side, as partition:broker pairs or `*`. \
              Accepted but ignored, because replication throttles apply to all new replicas.",
    },
    Definition {
        name: "index.interval.bytes",
        broker_name: Some("log.index.interval.bytes"),
        broker_default: true,
        kind: ConfigType::Int,
        default: "4096",
        valid: Validator::AtLeast(0),
        doc: "The number of bytes between offset index entries. Accepted but ignored, because the \
              index chooses its own interval.",
    },
    Definition {
        name: "leader.replication.throttled.replicas",
        broker_name: None,
        broker_default: false,
        kind: ConfigType::List,
        default: "",
        valid: Validator::Throttled,
        doc: "The replicas to throttle on the leader side, as partition:broker pairs or `*`. \
              Accepted but ignored, because replication throttles apply to all new replicas.",
    },
    Definition {
        name: "local.retention.bytes",
        broker_name: Some("log.local.retention.bytes"),
        broker_default: true,
        kind: ConfigType::Long,
        default: "-2",
        valid: Validator::AtLeast(-2),
        doc: "The size above which a tiered partition deletes local segments that it has \
              uploaded. -2 means the same as retention.bytes.",
    },
    Definition {
        name: "local.retention.ms",
        broker_name: Some("log.local.retention.ms"),
        broker_default: true,
        kind: ConfigType::Long,
        default: "-2",
        valid: Validator::AtLeast(-2),
        doc: "How long a tiered topic keeps uploaded records on local disks. -2 means the same \
              as retention.ms.",
    },
    Definition {
        name: "max.compaction.lag.ms",
        broker_name: Some("log.cleaner.max.compaction.lag.ms"),
        broker_default: true,
        kind: ConfigType::Long,
        default: "9223372036854775807",
        valid: Validator::AtLeast(1),
        doc: "The maximum time that a record may wait for compaction.",
    },
    Definition {
        name: "max.decompressed.message.bytes",
        broker_name: Some("max.decompressed.message.bytes"),
        broker_default: true,
        kind: ConfigType::Int,
        default: "2147483639",
        valid: Validator::Between(1, super::DECOMPRESSED_BYTES_MAX),
        doc: "The maximum size of one record in a compressed batch, after decompression. With a \
              value below the default, the broker decompresses every batch.",
    },
    Definition {
        name: "max.message.bytes",
        broker_name: Some("message.max.bytes"),
        broker_default: true,
        kind: ConfigType::Int,
        default: "1048588",
        valid: Validator::AtLeast(0),
        doc: "The maximum size of a record batch as sent by the producer (after compression).",
    },
    Definition {
        name: "message.timestamp.after.max.ms",
        broker_name: Some("log.message.timestamp.after.max.ms"),
        broker_default: true,
        kind: ConfigType::Long,
        default: "3600000",
        valid: Validator::AtLeast(0),
        doc: "How far a record's timestamp may be ahead of the broker's clock. Applies only with \
              message.timestamp.type=CreateTime.",
    },
    Definition {
        name: "message.timestamp.before.max.ms",
        broker_name: Some("log.message.timestamp.before.max.ms"),
        broker_default: true,
        kind: ConfigType::Long,
        default: "9223372036854775807",
        valid: Validator::AtLeast(0),
        doc: "How far a record's timestamp may be behind the broker's clock. Applies only with \
              message.timestamp.type=CreateTime.",
    },
    Definition {
        name: "message.timestamp.type",
        broker_name: Some("log.message.timestamp.type"),
        broker_default: true,
        kind: ConfigType::String,
        default: "CreateTime",
        valid: Validator::OneOf(&["CreateTime", "LogAppendTime"]),
        doc: "Whether a record's timestamp is set by the producer (CreateTime) or by the broker \
              when the record is appended (LogAppendTime).",
    },
    Definition {
        name: "min.cleanable.dirty.ratio",
        broker_name: Some("log.cleaner.min.cleanable.ratio"),
        broker_default: true,
        kind: ConfigType::Double,
        default: "0.5",
        valid: Validator::Ratio,
        doc: "The minimum fraction of the log that must be uncompacted before compaction runs.",
    },
    Definition {
        name: "min.compaction.lag.ms",
        broker_name: Some("log.cleaner.min.compaction.lag.ms"),
        broker_default: true,
        kind: ConfigType::Long,
        default: "0",
        valid: Validator::AtLeast(0),
        doc: "The minimum time that a record remains uncompacted.",
    },
    Definition {
        name: "min.insync.replicas",
        broker_name: Some("min.insync.replicas"),
        broker_default: true,
        kind: ConfigType::Int,
        default: "1",
        valid: Validator::AtLeast(1),
        doc: "The minimum number of replicas that must have a write before an acks=all request is \
              acknowledged. If the partition has fewer replicas, all of them are required.",
    },
    Definition {
        name: "ottla.backup.enable",
        broker_name: None,
        broker_default: false,
        kind: ConfigType::Boolean,
        default: "true",
        valid: Validator::Any,
        doc: "Whether a compacted topic is backed up to the object store, if the cluster has \
              one. Other topics are backed up by remote.storage.enable.",
    },
    Definition {
        name: "ottla.durability",
        broker_name: Some("ottla.durability"),
        broker_default: true,
        kind: ConfigType::String,
        default: "fsync",
        valid: Validator::OneOf(&["fsync", "page-cache"]),
        doc: "When a write is acknowledged. With `fsync`, after it is synced to disk. With \
              `page-cache`, after it reaches the operating system's page cache, so a broker can \
              lose the write in a power failure.",
    },
    flag(
        "ottla.key.schema.payload.validation",
        "Whether each key must name a schema of its subject and decode under it.",
    ),
    Definition {
        name: "ottla.retention.queues",
        broker_name: None,
        broker_default: false,
        kind: ConfigType::String,
        default: "all",
        valid: Validator::OneOf(&["all", "declared"]),
        doc: "The share groups that ottla.retention.wait.for.queues waits for. `declared` means \
              those with share.retention.hold=true, so that a mistyped group name keeps nothing.",
    },
    Definition {
        name: "ottla.retention.wait.for.queues",
        broker_name: None,
        broker_default: false,
        kind: ConfigType::Boolean,
        default: "false",
        valid: Validator::Any,
        doc: "Whether retention.ms keeps the records that a share group has not finished. \
              retention.bytes still applies.",
    },
    Definition {
        default: "true",
        ..flag(
            "ottla.schema.logical.type.validation",
            "Whether payload validation also checks the values of Avro's logical types, such as \
             UUIDs, times of day and the precision of decimals.",
        )
    },
    Definition {
        kind: ConfigType::Long,
        default: "300000",
        valid: Validator::Between(5_000, 86_400_000),
        ..flag(
            "ottla.table.commit.ms",
            "How often new records are committed to the topic's Iceberg table.",
        )
    },
    flag(
        "ottla.table.enable",
        "Whether the topic's committed records are written to an Iceberg table. retention.ms \
         then waits for the table. Disabling it keeps the table.",
    ),
    Definition {
        default: "true",
        ..flag(
            "ottla.table.maintenance.enable",
            "Whether Ottla merges the table's small files, expires its snapshots and deletes the \
             files that no snapshot needs.",
        )
    },
    Definition {
        kind: ConfigType::Long,
        default: "86400000",
        valid: Validator::AtLeast(10_000),
        ..flag(
            "ottla.table.snapshot.retention.ms",
            "How long a snapshot of the table stays readable after the next one. It must exceed \
             the longest query. A table keeps at most 500 snapshots.",
        )
    },
    Definition {
        kind: ConfigType::String,
        default: "auto",
        valid: Validator::OneOf(&["auto", "schema", "binary"]),
        ..flag(
            "ottla.table.value.format",
            "How values become columns of the table. `schema` decodes them by whichever schema \
             they name, and `binary` keeps their bytes. `auto` decodes them if the topic has a \
             value subject or validates its values.",
        )
    },
    flag(
        "ottla.value.schema.payload.validation",
        "Whether each value must name a schema of its subject and decode under it.",
    ),
    Definition {
        name: "preallocate",
        broker_name: Some("log.preallocate"),
        broker_default: true,
        kind: ConfigType::Boolean,
        default: "false",
        valid: Validator::Any,
        doc: "Whether to preallocate the file of a new segment. Accepted but ignored, because \
              disk space is always reserved before a write.",
    },
    flag(
        "redpanda.key.schema.id.validation",
        "Another name for confluent.key.schema.validation.",
    ),
    subject_strategy(
        "redpanda.key.subject.name.strategy",
        "Another name for confluent.key.subject.name.strategy.",
    ),
    flag(
        "redpanda.value.schema.id.validation",
        "Another name for confluent.value.schema.validation.",
    ),
    subject_strategy(
        "redpanda.value.subject.name.strategy",
        "Another name for confluent.value.subject.name.strategy.",
    ),
    Definition {
        name: "remote.copy.lag.bytes",
        broker_name: Some("log.remote.copy.lag.bytes"),
        broker_default: true,
        kind: ConfigType::Long,
        default: "-1",
        valid: Validator::AtLeast(-1),
        doc: "A tiered topic uploads a segment once this many bytes follow it, even before \
              remote.copy.lag.ms has passed. -1 means the local retention size.",
    },
    Definition {
        name: "remote.copy.lag.ms",
        broker_name: Some("log.remote.copy.lag.ms"),
        broker_default: true,
        kind: ConfigType::Long,
        default: "0",
        valid: Validator::AtLeast(-1),
        doc: "How old a segment of a tiered topic must be before it is uploaded. Until then, no \
              backup has its records. -1 means the local retention time.",
    },
    Definition {
        name: "remote.log.copy.disable",
        broker_name: None,
        broker_default: false,
        kind: ConfigType::Boolean,
        default: "false",
        valid: Validator::Any,
        doc: "Whether a tiered topic stops uploading. Uploaded records stay readable. Local \
              retention must then be -2 or equal to the total retention.",
    },
    Definition {
        name: "remote.log.delete.on.disable",
        broker_name: None,
        broker_default: false,
        kind: ConfigType::Boolean,
        default: "false",
        valid: Validator::Any,
        doc: "Whether tiered storage may be disabled, which deletes the records that are only in \
              the object store.",
    },
    Definition {
        name: "remote.storage.enable",
        broker_name: None,
        broker_default: false,
        kind: ConfigType::Boolean,
        default: "false",
        valid: Validator::Any,
        doc: "Whether records are uploaded to the object store, which also backs them up. \
              Requires storage.url, and a topic that is not compacted.",
    },
    Definition {
        name: "retention.bytes",
        broker_name: Some("log.retention.bytes"),
        broker_default: true,
        kind: ConfigType::Long,
        default: "-1",
        valid: Validator::Any,
        doc: "The maximum size that a partition can reach before its oldest segments are deleted. \
              -1 means no limit.",
    },
    Definition {
        name: "retention.ms",
        broker_name: Some("log.retention.ms"),
        broker_default: false,
        kind: ConfigType::Long,
        default: DEFAULT_RETENTION_MS,
        valid: Validator::AtLeast(-1),
        doc: "How long records are retained before their segment is deleted. -1 means no limit.",
    },
    Definition {
        name: "segment.bytes",
        broker_name: Some("log.segment.bytes"),
        broker_default: true,
        kind: ConfigType::Int,
        default: "1073741824",
        valid: Validator::AtLeast(1_048_576),
        doc: "The size at which the active segment is rolled, less up to an eighth, so that \
              partitions do not roll together. Retention always deletes whole segments.",
    },
    Definition {
        name: "segment.index.bytes",
        broker_name: Some("log.index.size.max.bytes"),
        broker_default: true,
        kind: ConfigType::Int,
        default: "10485760",
        valid: Validator::AtLeast(4),
        doc: "The maximum size of a segment's index. Accepted but ignored, because the index \
              grows as needed.",
    },
    Definition {
        name: "segment.jitter.ms",
        broker_name: Some("log.roll.jitter.ms"),
        broker_default: false,
        kind: ConfigType::Long,
        default: "0",
        valid: Validator::AtLeast(0),
        doc: "The maximum jitter subtracted from segment.ms. The jitter varies by segment, so \
              that segments do not all roll at the same time.",
    },
    Definition {
        name: "segment.ms",
        broker_name: Some("log.roll.ms"),
        broker_default: false,
        kind: ConfigType::Long,
        default: "604800000",
        valid: Validator::AtLeast(1),
        doc: "The maximum time span of the records in a segment. A new segment is rolled when a \
              batch's timestamp is more than this long after the segment's first timestamp.",
    },
    Definition {
        name: "unclean.leader.election.enable",
        broker_name: Some("unclean.leader.election.enable"),
        broker_default: true,
        kind: ConfigType::Boolean,
        default: "false",
        valid: Validator::Any,
        doc: "Whether a partition continues from its longest log, or empty, when the data directories \
              with most of its replicas were replaced or reverted. Acknowledged records may then be \
              lost. Otherwise it waits for them, or for `ottla cluster accept-loss`. It never \
              applies to brokers that are only offline.",
    },
];
