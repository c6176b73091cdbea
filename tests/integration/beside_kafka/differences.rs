//! The intended differences between Ottla's responses and Kafka's.
//!
//! Each entry has a reason, which is a row of `docs/reference/compatibility.md`. An entry that
//! explains no difference fails the test.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::beside_kafka::recording::{Fields, Recording, Step, api_name};

/// The placeholder for a field that is missing from a response.
const ABSENT: &str = "absent";

/// An intended difference. In its patterns `*` is any text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Difference {
    /// The key of the row in `docs/reference/compatibility.md`.
    pub reason: &'static str,
    /// The location pattern, as `group/case: step | path`.
    pub place: &'static str,
    /// Kafka's value, or `absent` if the field is missing.
    pub kafka: &'static str,
    /// Ottla's value.
    pub ottla: &'static str,
}

const fn differs(
    reason: &'static str,
    place: &'static str,
    kafka: &'static str,
    ottla: &'static str,
) -> Difference {
    Difference {
        reason,
        place,
        kafka,
        ottla,
    }
}

/// All intended differences for an unsecured broker.
pub const DIFFERENCES: &[Difference] = &[
    // Groups.
    differs(
        "soon-again",
        "consumer_groups/* | heartbeat_interval_ms",
        "5000",
        "50*",
    ),
    differs("order", "consumer_groups/*.members.order", "*", "*"),
    differs("first-epoch", "quorum/*leader_epoch", "first+0", "first-1"),
    // Share groups.
    differs(
        "first-assignment",
        "share_groups/one member: joins | assignment.topic_partitions*",
        "*",
        "*",
    ),
    differs(
        "repeated-assignment",
        "share_groups/two members: * | assignment",
        "null",
        "absent",
    ),
    differs(
        "repeated-assignment",
        "share_groups/two members: * | assignment.*",
        "absent",
        "*",
    ),
    differs(
        "share-start",
        "share_groups/*: offsets before the first fetch | *",
        "-1",
        "*",
    ),
    differs(
        "share-start",
        "share_groups/start offsets: past the end | *.lag",
        "-50",
        "0",
    ),
    differs(
        "share-start",
        "share_records/*: by_duration:PT1H, * | *.error_code",
        "OFFSET_NOT_AVAILABLE",
        "absent",
    ),
    differs(
        "first-epoch",
        "share_groups/start offsets*: * | *.leader_epoch",
        "first+0",
        "first-1",
    ),
    differs("order", "share_groups/*.members.order", "*", "*"),
    differs(
        "kafka-fails",
        "share_records/*: a group that never subscribed | *.error_code",
        "UNKNOWN_SERVER_ERROR",
        "UNKNOWN_TOPIC_OR_PARTITION",
    ),
    differs(
        "empty-partitions",
        "share_records/*, without records | responses",
        "absent",
        "none",
    ),
    differs(
        "empty-partitions",
        "share_records/*, without records | responses[*",
        "*",
        "absent",
    ),
    differs(
        "unacquired-records",
        "share_records/*past the acquired records | *.error_code",
        "INVALID_REQUEST",
        "INVALID_RECORD_STATE",
    ),
    differs(
        "merged-ranges",
        "share_records/the record limit mode: * | *.acquired",
        "[1-2 delivery 1, 3-3 delivery 1]",
        "[1-3 delivery 1]",
    ),
    differs(
        "merged-ranges",
        "share_records/the record limit mode: * | *.acquired",
        "[4-5 delivery 1, 6-9 delivery 1]",
        "[4-9 delivery 1]",
    ),
    differs(
        "poison-records",
        "share_records/a delivery limit of 2: fetch 2 | *.acquired",
        "[0-3 delivery 2]",
        "[0-0 delivery 2]",
    ),
    differs(
        "record-locks",
        "share_records/100 locks: only the first * | *.acquired",
        "absent",
        "[100-149 delivery 1]",
    ),
    differs(
        "record-locks",
        "share_records/100 locks: only the first * | responses*",
        "*",
        "*",
    ),
    differs(
        "share-markers",
        "share_records/transactions: read_uncommitted | *.acquired",
        "*",
        "[0-0 delivery 1, 2-2 delivery 1, 4-4 delivery 1]",
    ),
    differs(
        "share-markers",
        "share_records/transactions: read_committed | *.acquired",
        "*",
        "[0-0 delivery 1]",
    ),
    differs(
        "share-markers",
        "share_records/transactions: * | *.batches",
        "*",
        "*",
    ),
    differs(
        "share-markers",
        "share_records/transactions: * | *.records",
        "*",
        "*",
    ),
    // Group configs.
    differs(
        "group-configs",
        "configs/DescribeConfigs, errors: the type of groups | *[streams.*",
        "*",
        "absent",
    ),
    differs(
        "group-configs",
        "configs/DescribeConfigs, errors: the type of groups | *.assignor.offload.enable]*",
        "*",
        "absent",
    ),
    differs(
        "group-configs",
        "configs/DescribeConfigs, errors: the type of groups | *[consumer.assignment.interval.ms].config_source",
        "4",
        "5",
    ),
    differs(
        "group-configs",
        "configs/DescribeConfigs, errors: the type of groups | *[consumer.assignment.interval.ms].value",
        "\"0\"",
        "\"1000\"",
    ),
    differs(
        "group-configs",
        "configs/DescribeConfigs, errors: the type of groups | *[share.*",
        "absent",
        "*",
    ),
    differs(
        "group-configs",
        "group_configs/values: streams.* | *.error_code",
        "NONE",
        "INVALID_CONFIG",
    ),
    differs(
        "group-configs",
        "group_configs/values: share.ordering * | *",
        "*",
        "*",
    ),
    differs(
        "group-configs",
        "group_configs/*[share.record.lock.duration.ms].synonyms[*",
        "*",
        "absent",
    ),
    differs(
        "group-configs",
        "group_configs/*[share.record.lock.duration.ms].synonyms[*",
        "absent",
        "source: 5, value: \"30000\"",
    ),
    differs(
        "dead-letter-configs",
        "configs/DescribeConfigs, errors: the type of groups | *[errors.deadletterqueue.copy.record.enable].value",
        "\"false\"",
        "\"true\"",
    ),
    differs(
        "dead-letter-configs",
        "group_configs/values: errors.* is \"a/b\" | *.error_code",
        "NONE",
        "INVALID_CONFIG",
    ),
    differs("order", "group_configs/*.order", "*", "*"),
    // Transactions.
    differs(
        "fenced-for-good",
        "transaction_states/*ongoing: *epoch * asks for an epoch | error_code",
        "CONCURRENT_TRANSACTIONS",
        "PRODUCER_FENCED",
    ),
    differs(
        "fenced-for-good",
        "transaction_states/* in V1: the epoch before * in V2 | error_code",
        "*",
        "PRODUCER_FENCED",
    ),
    differs(
        "fenced-for-good",
        "transaction_states/* in V1: the epoch before * in V2 | producer_*",
        "*",
        "-1",
    ),
    differs(
        "fenced-for-good",
        "transaction_states/*successor: the epoch before * | error_code",
        "*",
        "PRODUCER_FENCED",
    ),
    differs(
        "fenced-for-good",
        "transaction_states/*successor: the epoch before * | producer_*",
        "*",
        "-1",
    ),
    differs(
        "repeated-commit",
        "*/committed in V2: the epoch before commits in V1 | *",
        "PRODUCER_FENCED",
        "NONE",
    ),
    differs(
        "marker-numbers",
        "transaction_records/*.marker_sequence",
        "-1",
        "*",
    ),
    differs(
        "client-markers",
        "*/WriteTxnMarkers: an abort behind *",
        "NONE",
        "INVALID_TXN_STATE",
    ),
    differs(
        "client-markers",
        "*/WriteTxnMarkers: a commit | *",
        "NONE",
        "CLUSTER_AUTHORIZATION_FAILED",
    ),
    differs(
        "client-markers",
        "*/WriteTxnMarkers: an epoch to come | *",
        "NONE",
        "INVALID_PRODUCER_EPOCH",
    ),
    differs(
        "internal-partitions",
        "transactions/*: the coordinators' topic | *",
        "NONE",
        "TOPIC_AUTHORIZATION_FAILED",
    ),
    differs(
        "overtaken-offsets",
        "transaction_offsets/overtaken *: before the marker | *",
        "UNSTABLE_*",
        "NONE",
    ),
    differs(
        "overtaken-offsets",
        "transaction_offsets/overtaken *: before the marker | *[0].committed_*",
        "-1",
        "*",
    ),
    differs(
        "fenced-instance",
        "transaction_offsets/*consumer protocol: another member *",
        "UNKNOWN_MEMBER_ID",
        "FENCED_INSTANCE_ID",
    ),
    differs(
        "producer-times",
        "*/DescribeProducers: an idempotent producer | *.last_timestamp",
        "1001",
        "-1",
    ),
    differs(
        "stable-times",
        "transaction_records/*: the largest time, isolation 1 | *",
        "-1",
        "*",
    ),
    differs(
        "named-twice",
        "transactions/*: one twice | *",
        "*",
        "absent",
    ),
    differs(
        "named-twice",
        "transaction_records/DescribeProducers: a partition twice | *",
        "*",
        "absent",
    ),
    differs("order", "transactions/*.order", "*", "*"),
    // Features that Ottla does not support yet.
    differs(
        "apis",
        "api_versions/ApiVersions: a client* | api_keys[*",
        "*",
        "absent",
    ),
    differs(
        "apis",
        "api_versions/ApiVersions: a client* | api_keys.order",
        "*",
        "*",
    ),
    differs(
        "newer-configs",
        "*[max.decompressed.message.bytes]*",
        "*",
        "absent",
    ),
    differs("newer-configs", "*[remote.copy.lag.*", "*", "absent"),
    differs(
        "features",
        "api_versions/ApiVersions: a client* | *ed_features[*",
        "*",
        "absent",
    ),
    differs(
        "features",
        "api_versions/ApiVersions: a client* | *ed_features.order",
        "*",
        "*",
    ),
    differs(
        "features",
        "api_versions/ApiVersions: a client* | *ed_features[ottla.version]",
        "absent",
        "*",
    ),
    differs(
        "share-coordinator",
        "coordinators/FindCoordinator: of a share group | *error_code",
        "*",
        "INVALID_REQUEST",
    ),
    differs(
        "resource-types",
        "configs/DescribeConfigs, errors: the type of client metrics | *",
        "*",
        "*",
    ),
    differs("elr", "*[min.insync.replicas]*", "*", "*"),
    differs(
        "elr",
        "topics/CreateTopics, configs: * | *.configs.order",
        "*min.insync.replicas*",
        "*",
    ),
    differs(
        "elr",
        "configs/*: what all brokers share | results[].configs",
        "absent",
        "none",
    ),
    differs(
        "elr",
        "alter/AlterConfigs: of all brokers* | responses[].error_code",
        "INVALID_CONFIG",
        "NONE",
    ),
    differs(
        "elr",
        "alter/AlterConfigs: of all brokers* | responses[].error_message",
        "\"Cluster-level*",
        "null",
    ),
    // Cases in which Kafka fails.
    differs(
        "kafka-fails",
        "*error_code",
        "UNKNOWN_SERVER_ERROR",
        "INVALID_RE*",
    ),
    differs("kafka-fails", "produce/not one batch: null | *", "*", "*"),
    differs(
        "kafka-fails",
        "alter/AlterConfigs, errors: a resource twice | *",
        "*",
        "*",
    ),
    differs("kafka-fails", "metadata/by id: neither | *", "*", "*"),
    differs(
        "kafka-fails",
        "metadata/DescribeTopicPartitions: an empty name | *",
        "*",
        "*",
    ),
    differs(
        "kafka-fails",
        "fetch/reading: an isolation that there is not | *",
        "*",
        "*",
    ),
    differs(
        "kafka-fails",
        "fetch/limits of bytes: *negative | *",
        "*",
        "*",
    ),
    differs(
        "negative-epochs",
        "offsets/OffsetForLeaderEpoch: an epoch far below | *",
        "*",
        "-1",
    ),
    // Differences in wording or order.
    differs("wording", "*error_message", "\"*", "\"*"),
    differs("wording", "*error_message", "null", "\"*"),
    differs("order", "metadata/all topics: * | topics.order", "*", "*"),
    differs(
        "order",
        "bytes/text: a list of negative length | topics.order",
        "*",
        "*",
    ),
    differs("order", "metadata/DescribeLogDirs: * | *order", "*", "*"),
    differs("order", "metadata/by name: * | topics.order", "*", "*"),
    differs("order", "produce/*order", "*1*", "*1*"),
    differs(
        "order",
        "produce/by topic id: one * | responses.order",
        "*",
        "*",
    ),
    differs("order", "offsets/DeleteRecords: * | *order", "1 0", "0 1"),
    differs(
        "order",
        "group_offsets/OffsetDelete: what is left | *.partitions.order",
        "*",
        "*",
    ),
    differs(
        "order",
        "group_offsets/*: fetches all* | *.topics.order",
        "*",
        "*",
    ),
    differs(
        "order",
        "group_offsets/*: commits to one of three | *.partitions.order",
        "9 0",
        "0 9",
    ),
    differs("order", "topics/*order", "*", "*"),
    differs("order", "configs/*order", "*", "*"),
    differs("order", "alter/*.configs.order", "*", "*"),
    // Produce.
    differs(
        "repeated-topics",
        "produce/by topic id: one in two parts | *",
        "*",
        "*",
    ),
    differs(
        "trailing-bytes",
        "produce/not one batch: *behind it | *",
        "*",
        "*",
    ),
    differs(
        "claimed-append-time",
        "produce/headers that do not fit: a log append time | *",
        "*",
        "*",
    ),
    differs(
        "claimed-append-time",
        "produce/what was stored*: a log append time | *",
        "*",
        "*",
    ),
    differs(
        "log-start-on-errors",
        "*partition_responses[0].log_start_offset",
        "0",
        "-1",
    ),
    differs(
        "duplicate-append-time",
        "*partition_responses[0].log_append_time_ms",
        "*",
        "-1",
    ),
    // Fetch and offsets.
    differs("replica-ids", "fetch/as another: * | *", "*", "*"),
    differs(
        "whole-batches",
        "fetch/limits of bytes: * | *.batch 1.bytes",
        "11 of a batch",
        "absent",
    ),
    differs(
        "whole-batches",
        "fetch/limits of bytes: * | *.records",
        "90 bytes of records",
        "79 bytes of records",
    ),
    differs(
        "compressor",
        "fetch/what is stored: compressed by the broker | *.records",
        "* bytes*",
        "* bytes*",
    ),
    differs(
        "deleted-times",
        "offsets/after DeleteRecords*: the largest time | *",
        "*",
        "-1",
    ),
    // Administration.
    differs(
        "auto-create",
        "metadata/created by asking: the first answer | *",
        "*",
        "*",
    ),
    differs(
        "hasty-creation",
        "topics/CreateTopics: no time to wait | *",
        "*",
        "*",
    ),
    differs(
        "hasty-creation",
        "topics/CreateTopics: a negative time to wait | *",
        "*",
        "*",
    ),
    differs(
        "checked-topic-id",
        "topics/CreateTopics* | *.topic_id",
        "id of *",
        "none",
    ),
    differs(
        "collisions",
        "topics/*: names that collide with each other | topics[each_other]*",
        "*",
        "*",
    ),
    differs(
        "name-and-id",
        "topics/*: one by name and by id | *",
        "*",
        "*",
    ),
    differs(
        "named-twice",
        "configs/DescribeConfigs of a topic: a topic twice | *",
        "*",
        "*",
    ),
    differs(
        "durability-config",
        "*[ottla.backup.enable]*",
        "absent",
        "*",
    ),
    differs("durability-config", "*[ottla.durability]*", "absent", "*"),
    differs(
        "durability-config",
        "*[ottla.retention.*queues]*",
        "absent",
        "*",
    ),
    differs("durability-config", "*[confluent.*]*", "absent", "*"),
    differs("durability-config", "*[redpanda.*]*", "absent", "*"),
    differs("durability-config", "*[ottla.schema.*]*", "absent", "*"),
    differs(
        "durability-config",
        "*[ottla.*.schema.payload.validation]*",
        "absent",
        "*",
    ),
    differs(
        "broker-configs",
        "configs/DescribeConfigs of a broker: * | results[1].configs[*",
        "absent",
        "*",
    ),
    differs(
        "broker-configs",
        "configs/DescribeConfigs of a broker: * | results[1].configs[*",
        "*",
        "absent",
    ),
    differs(
        "broker-configs",
        "configs/DescribeConfigs of a broker: *[max.connections]*",
        "*",
        "*",
    ),
    differs(
        "broker-configs",
        "alter/configs of brokers: * | *.error_code",
        "NONE",
        "INVALID_REQUEST",
    ),
    differs(
        "log-sizes",
        "*/DescribeLogDirs: *.partition_size",
        "0",
        "some",
    ),
    // Wire format.
    differs("not-utf-8", "bytes/text: * that is not UTF-8 | *", "*", "*"),
    differs(
        "short-headers",
        "api_versions/*: a version from the future, its header cut short | *",
        "closed",
        "0*",
    ),
];

/// Every intended difference of a secured broker.
pub const WHEN_SECURED: &[Difference] = &[
    // Authentication.
    differs(
        "repeated-nonce",
        "secured_sasl/*: the nonce repeated* | *",
        "*",
        "*",
    ),
    differs(
        "sasl-leniency",
        "secured_sasl/*: a client that could bind | *",
        "*",
        "*",
    ),
    differs(
        "sasl-leniency",
        "secured_sasl/before the handshake: ApiVersions again | *",
        "closed",
        "open",
    ),
    differs(
        "sasl-leniency",
        "secured_sasl/signing in again: by another mechanism | *",
        "*",
        "*",
    ),
    differs(
        "sasl-leniency",
        "secured_sasl/signing in again: by a mechanism that is not offered | *",
        "*",
        "*",
    ),
    differs(
        "sasl-interrupted",
        "secured_sasl/behind the handshake: Metadata | *",
        "*",
        "absent",
    ),
    differs(
        "sasl-interrupted",
        "secured_sasl/behind the handshake: Metadata | (connection)",
        "absent",
        "closed",
    ),
    differs(
        "sasl-interrupted",
        "secured_sasl/*: with a request in between | *",
        "*",
        "absent",
    ),
    differs(
        "sasl-interrupted",
        "secured_sasl/*: with a request in between | (connection)",
        "absent",
        "closed",
    ),
    differs(
        "token-checks",
        "secured_tokens/*: without the time of issue | *",
        "*",
        "*",
    ),
    differs(
        "token-checks",
        "secured_tokens/*: in another's name | auth_bytes",
        "b\"\"",
        "*invalid_token*",
    ),
    differs(
        "token-checks",
        "secured_tokens/*: in another's name | error_*",
        "*",
        "*",
    ),
    // ACLs, users and quotas.
    differs(
        "acl-hosts",
        "secured_acls/*: the host \"localhost\" | *error_code",
        "NONE",
        "INVALID_REQUEST",
    ),
    differs(
        "control-characters",
        "*: a name with a control character | *error_code",
        "NONE",
        "*",
    ),
    differs(
        "control-characters",
        "*: a name with a control character | *error_message",
        "null",
        "\"*",
    ),
    differs(
        "acl-codes",
        "secured_acls/*: * 0 | (connection)",
        "closed",
        "absent",
    ),
    differs(
        "acl-codes",
        "secured_acls/*: * 0 | *error_code",
        "absent",
        "INVALID_REQUEST",
    ),
    differs(
        "acl-codes",
        "secured_acls/*: * 0 | *error_message",
        "absent",
        "\"*",
    ),
    differs(
        "acl-codes",
        "secured_acls/*: * 0 | throttle_time_ms",
        "absent",
        "0",
    ),
    differs("acl-codes", "secured_acls/*: * 0 | *", "absent", "none"),
    differs(
        "acl-codes",
        "secured_acls/ACLs that are created: * 1 | *error_code",
        "UNKNOWN_SERVER_ERROR",
        "INVALID_REQUEST",
    ),
    differs(
        "acl-codes",
        "secured_acls/ACLs that are created: * 1 | *error_message",
        "null",
        "\"*",
    ),
    differs(
        "acl-codes",
        "secured_acls/filters that cannot be: * 99 | error_code",
        "NONE",
        "INVALID_REQUEST",
    ),
    differs(
        "rights-first",
        "*: theirs, twice or invalid | topics[theirs-twice].error_code",
        "INVALID_REQUEST",
        "TOPIC_AUTH*",
    ),
    differs(
        "hidden-ids",
        "secured_share_groups/AlterShareGroupOffsets: * | *[theirs-queue].topic_id",
        "id of *",
        "none",
    ),
    // Differences shared with an unsecured broker.
    differs(
        "first-epoch",
        "secured_share_groups/DescribeShareGroupOffsets: *leader_epoch",
        "first+0",
        "first-1",
    ),
    differs(
        "first-epoch",
        "secured_cluster/DescribeQuorum: *leader_epoch",
        "first+0",
        "first-1",
    ),
    differs(
        "elr",
        "*/CreateTopics: DescribeConfigs besides | *[min.insync.replicas]",
        "*",
        "absent",
    ),
    differs("order", "*.order", "*", "*"),
    differs(
        "request-dumps",
        "*error_message",
        "\"Request (its dump)*",
        "\"Cluster authorization failed.\"",
    ),
    differs(
        "wording",
        "secured_sasl/listeners: *error_message",
        "\"*",
        "\"*",
    ),
    differs("wording", "secured_data/*error_message", "\"*", "\"*"),
    differs("wording", "secured_groups/*error_message", "\"*", "\"*"),
    differs("wording", "secured_share_groups/*error_message", "*", "\"*"),
    differs("wording", "secured_topics/*error_message", "*", "\"*"),
    differs("wording", "secured_cluster/*error_message", "*", "\"*"),
    differs("wording", "secured_acls/*error_message", "*", "\"*"),
    differs("wording", "secured_quotas/*error_message", "*", "\"*"),
];

/// The result of the comparison.
#[derive(Default)]
pub struct Findings {
    listed: &'static [Difference],
    /// Differences that no entry explains.
    unexplained: Vec<String>,
    /// The entries that matched at least one difference.
    used: BTreeSet<Difference>,
    cases: BTreeSet<String>,
    answers: usize,
    equal: usize,
    fields: usize,
    by_reason: BTreeMap<&'static str, usize>,
}

impl Findings {
    /// Begins a comparison in which these differences are intended.
    pub fn new(listed: &'static [Difference]) -> Self {
        Self {
            listed,
            ..Self::default()
        }
    }

    /// Asserts that every difference is listed and, if all cases have run, that every listed one
    /// was found.
    pub fn assert_explained(&self, has_run_all: bool) {
        println!("{self}");
        let told = self.unexplained.join("\n");
        assert!(
            self.unexplained.is_empty(),
            "{} differences without a reason:\n{told}",
            self.unexplained.len()
        );
        let unused: Vec<_> = self
            .listed
            .iter()
            .filter(|listed| has_run_all && !self.used.contains(*listed))
            .collect();
        assert!(
            unused.is_empty(),
            "listed, but there is no such difference: {unused:#?}"
        );
    }

    /// Compares the responses for one group of cases.
    pub fn compare(&mut self, group: &str, kafka: &Recording, ottla: &Recording) {
        let heads = |recording: &Recording| -> Vec<(String, i16, Vec<i16>)> {
            let head = |step: &Step| {
                (
                    step.name.clone(),
                    step.api,
                    step.answers.keys().copied().collect(),
                )
            };
            recording.steps.iter().map(head).collect()
        };
        assert_eq!(
            heads(kafka),
            heads(ottla),
            "the cases of {group} have changed: record Kafka's answers again"
        );
        for (kafka, ottla) in kafka.steps.iter().zip(&ottla.steps) {
            self.cases.insert(format!(
                "{group}/{}",
                kafka.name.split(": ").next().unwrap_or_default()
            ));
            let mut unexplained: BTreeMap<(String, String, String), Vec<i16>> = BTreeMap::new();
            for (version, answer) in &kafka.answers {
                let differences = self.answer(group, &kafka.name, answer, &ottla.answers[version]);
                for difference in differences {
                    unexplained.entry(difference).or_default().push(*version);
                }
            }
            for ((path, kafka_said, ottla_said), versions) in unexplained {
                let (name, api) = (&kafka.name, api_name(kafka.api));
                self.unexplained.push(format!(
                    "{group}/{name} | {path}\n    {api} {versions:?}\n    Kafka: \
                         {kafka_said}\n    Ottla: {ottla_said}"
                ));
            }
        }
    }

    /// Compares two responses and returns the unexplained differences.
    fn answer(
        &mut self,
        group: &str,
        step: &str,
        kafka: &Fields,
        ottla: &Fields,
    ) -> Vec<(String, String, String)> {
        let mut unexplained = Vec::new();
        let mut is_equal = true;
        let paths: BTreeSet<&String> = kafka.keys().chain(ottla.keys()).collect();
        for path in paths {
            self.fields += 1;
            let said = |fields: &Fields| {
                fields
                    .get(path)
                    .cloned()
                    .unwrap_or_else(|| ABSENT.to_owned())
            };
            let (kafka, ottla) = (said(kafka), said(ottla));
            if kafka == ottla {
                continue;
            }
            is_equal = false;
            let place = format!("{group}/{step} | {path}");
            let explains = |listed: &&Difference| {
                matches(listed.place, &place)
                    && matches(listed.kafka, &kafka)
                    && matches(listed.ottla, &ottla)
            };
            match self.listed.iter().find(explains) {
                Some(listed) => {
                    *self.by_reason.entry(listed.reason).or_default() += 1;
                    self.used.insert(*listed);
                }
                None => unexplained.push((path.clone(), kafka, ottla)),
            }
        }
        self.answers += 1;
        self.equal += usize::from(is_equal);
        unexplained
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cases, answers, equal, fields) =
            (self.cases.len(), self.answers, self.equal, self.fields);
        writeln!(
            f,
            "{cases} cases, {answers} answers, {equal} of them equal in all of {fields} fields; \
             else:"
        )?;
        self.by_reason
            .iter()
            .try_for_each(|(reason, fields)| writeln!(f, "{fields:>7} fields: {reason}"))
    }
}

/// The reasons that the document has rows for: table rows that begin with a name in backticks.
pub fn documented(text: &str) -> BTreeSet<&str> {
    let name = |line: &'_ str| -> Option<usize> { line.strip_prefix("| `")?.find("` |") };
    text.lines()
        .filter_map(|line| Some(&line[3..3 + name(line)?]))
        .collect()
}

/// Whether the pattern, in which `*` is any text, fits the whole text.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((first, mut rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let Some(mut text) = text.strip_prefix(first) else {
        return false;
    };
    while let Some((part, more)) = rest.split_once('*') {
        let Some(at) = text.find(part) else {
            return false;
        };
        (text, rest) = (&text[at + part.len()..], more);
    }
    text.len() >= rest.len() && text.ends_with(rest)
}

#[test]
fn wildcard_patterns_must_match_the_whole_text() {
    for (pattern, text) in [
        ("a", "a"),
        ("*", ""),
        ("a*", "a"),
        ("a*c", "abc"),
        ("*b*", "abc"),
        ("a*b*c", "axbbxc"),
    ] {
        assert!(matches(pattern, text), "{pattern} {text}");
    }
    for (pattern, text) in [("a", "ab"), ("a*c", "abd"), ("ab*b", "ab"), ("*x*", "abc")] {
        assert!(!matches(pattern, text), "{pattern} {text}");
    }
}

#[test]
fn documented_reasons_are_parsed_from_markdown_table_rows() {
    let text = "| reason | what |\n|---|---|\n| `a-b` | words `c` |\n- `d` | no row |";
    assert_eq!(documented(text), BTreeSet::from(["a-b"]));
}
