use super::*;

fn values(pairs: &[(&str, &str)]) -> Values {
    pairs
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}

fn error_for(name: &str, value: &str) -> String {
    check_topic(&values(&[(name, value)]))
        .unwrap_err()
        .to_string()
}

#[test]
fn config_definitions_are_sorted_and_have_valid_defaults() {
    assert!(DEFINITIONS.is_sorted_by(|a, b| a.name < b.name));
    for definition in DEFINITIONS {
        assert_eq!(
            definition.check(definition.default),
            Ok(()),
            "{}",
            definition.name
        );
        assert!(std::ptr::eq(find(definition.name).unwrap(), definition));
    }
    assert!(find("nosuch").is_none());
}

/// The expected names and defaults are the output of Kafka 4.4.0's ConfigCommand for a new topic.
#[test]
fn config_names_and_defaults_match_kafka() {
    let kafka = "cleanup.policy=delete compression.gzip.level=-1 compression.lz4.level=9 \
         compression.type=producer compression.zstd.level=3 delete.retention.ms=86400000 \
         errors.deadletterqueue.group.enable=false \
         file.delete.delay.ms=60000 flush.messages=9223372036854775807 \
         flush.ms=9223372036854775807 follower.replication.throttled.replicas= \
         index.interval.bytes=4096 leader.replication.throttled.replicas= \
         local.retention.bytes=-2 local.retention.ms=-2 max.compaction.lag.ms=9223372036854775807 \
         max.decompressed.message.bytes=2147483639 \
         max.message.bytes=1048588 message.timestamp.after.max.ms=3600000 \
         message.timestamp.before.max.ms=9223372036854775807 message.timestamp.type=CreateTime \
         min.cleanable.dirty.ratio=0.5 min.compaction.lag.ms=0 min.insync.replicas=1 \
         preallocate=false remote.copy.lag.bytes=-1 remote.copy.lag.ms=0 \
         remote.log.copy.disable=false remote.log.delete.on.disable=false \
         remote.storage.enable=false retention.bytes=-1 retention.ms=604800000 \
         segment.bytes=1073741824 segment.index.bytes=10485760 segment.jitter.ms=0 \
         segment.ms=604800000 unclean.leader.election.enable=false";
    let ours: Vec<_> = DEFINITIONS
        .iter()
        .filter(|it| !it.name.starts_with("ottla.") && !is_schema_config(it.name))
        .map(|definition| format!("{}={}", definition.name, definition.default))
        .collect();
    assert_eq!(ours, kafka.split_whitespace().collect::<Vec<_>>());
}

/// The expected messages are those that Kafka 4.3.1 returns.
#[test]
fn validation_error_messages_match_kafka() {
    let expected = [
        (
            "retention.ms",
            "abc",
            "Invalid value abc for configuration retention.ms: Not a number of type LONG",
        ),
        (
            "retention.ms",
            "-5",
            "Invalid value -5 for configuration retention.ms: Value must be at least -1",
        ),
        (
            "cleanup.policy",
            "foo",
            "Invalid value foo for configuration cleanup.policy: String must be one of: compact, \
             delete",
        ),
        (
            "compression.gzip.level",
            "20",
            "Invalid value 20 for configuration compression.gzip.level: Value must be between 1 \
             and 9 or equal to -1",
        ),
        (
            "compression.type",
            "none",
            "Invalid value none for configuration compression.type: String must be one of: \
             uncompressed, zstd, lz4, snappy, gzip, producer",
        ),
        (
            "min.cleanable.dirty.ratio",
            "2",
            "Invalid value 2.0 for configuration min.cleanable.dirty.ratio: Value must be no more \
             than 1",
        ),
        (
            "preallocate",
            "maybe",
            "Invalid value maybe for configuration preallocate: Expected value to be either true \
             or false",
        ),
        ("nosuch", "1", "Unknown topic config name: nosuch"),
        (
            "min.insync.replicas",
            "0",
            "Invalid value 0 for configuration min.insync.replicas: Value must be at least 1",
        ),
        (
            "segment.bytes",
            "10",
            "Invalid value 10 for configuration segment.bytes: Value must be at least 1048576",
        ),
        (
            "follower.replication.throttled.replicas",
            "x",
            "Invalid value [x] for configuration follower.replication.throttled.replicas: \
             follower.replication.throttled.replicas must be the literal '*' or a list of \
             replicas in the following format: \
             [partitionId]:[brokerId],[partitionId]:[brokerId],...",
        ),
    ];
    for (name, value, message) in expected {
        assert_eq!(error_for(name, value), message);
    }
}

#[test]
fn edge_case_values_that_kafka_accepts_are_valid() {
    let accepted = [
        ("cleanup.policy", ""),
        ("cleanup.policy", "compact,delete"),
        ("retention.bytes", "-7"),
        ("retention.ms", " 5 "),
        ("preallocate", "TRUE"),
        ("min.cleanable.dirty.ratio", "1"),
        ("leader.replication.throttled.replicas", "*"),
        ("leader.replication.throttled.replicas", "0:1,12:3"),
        ("remote.storage.enable", "false"),
    ];
    for (name, value) in accepted {
        assert_eq!(
            check_topic(&values(&[(name, value)])),
            Ok(()),
            "{name}={value}"
        );
    }
}

#[test]
fn overflowing_empty_and_nan_numbers_are_rejected() {
    for (name, value) in [
        ("segment.bytes", "2147483648"),
        ("retention.ms", ""),
        ("min.cleanable.dirty.ratio", "NaN"),
    ] {
        assert!(
            check_topic(&values(&[(name, value)])).is_err(),
            "{name}={value}"
        );
    }
}

#[test]
fn min_compaction_lag_must_not_exceed_max_compaction_lag() {
    let both = values(&[
        ("min.compaction.lag.ms", "100"),
        ("max.compaction.lag.ms", "50"),
    ]);
    let message =
        "conflict topic config setting min.compaction.lag.ms (100) > max.compaction.lag.ms (50)";
    assert_eq!(check_topic(&both).unwrap_err().to_string(), message);
}

#[test]
fn a_long_value_is_refused() {
    assert_eq!(
        check_topic(&values(&[(
            "cleanup.policy",
            &"x".repeat(VALUE_BYTES_MAX + 1)
        )])),
        Err(InvalidConfig::TooLong)
    );
}

#[test]
fn the_most_specific_config_source_takes_precedence() {
    let topic = values(&[("retention.ms", "1")]);
    let dynamic = values(&[("log.retention.ms", "2"), ("log.segment.bytes", "2000000")]);
    let dynamic_default = values(&[("log.retention.ms", "3"), ("message.max.bytes", "3")]);
    let fixed = values(&[
        ("log.retention.ms", "4"),
        ("message.max.bytes", "4"),
        ("log.retention.bytes", "4"),
    ]);
    let broker = BrokerValues {
        dynamic: &dynamic,
        dynamic_default: &dynamic_default,
        from_file: &fixed,
    };
    let held = |name: &str| {
        let found = effective(find(name).unwrap(), &topic, broker);
        assert_eq!(found.name, name);
        (found.value.to_owned(), found.source)
    };
    assert_eq!(held("retention.ms"), ("1".to_owned(), Source::Topic));
    assert_eq!(
        held("segment.bytes"),
        ("2000000".to_owned(), Source::DynamicBroker)
    );
    assert_eq!(
        held("max.message.bytes"),
        ("3".to_owned(), Source::DynamicDefaultBroker)
    );
    assert_eq!(
        held("retention.bytes"),
        ("4".to_owned(), Source::StaticBroker)
    );
    assert_eq!(
        held("segment.ms"),
        ("604800000".to_owned(), Source::Default)
    );

    let names: Vec<_> = synonyms(find("max.message.bytes").unwrap(), &topic, broker);
    assert_eq!(
        names
            .iter()
            .map(|found| found.source.code())
            .collect::<Vec<_>>(),
        [3, 4, 5]
    );
    assert!(synonyms(find("segment.ms").unwrap(), &topic, broker).is_empty());

    let config = TopicConfig::resolve(&topic, broker);
    assert_eq!(
        (config.retention_ms, config.retention_bytes),
        (Some(1), Some(4))
    );
    assert_eq!(
        (config.segment_bytes, config.max_message_bytes),
        (2_000_000, 3)
    );
}

#[test]
fn a_stored_max_message_bytes_is_capped_at_the_inter_broker_limit() {
    let (topic, none) = (
        values(&[("max.message.bytes", "2000000000")]),
        Values::new(),
    );
    let broker = BrokerValues {
        dynamic: &none,
        dynamic_default: &none,
        from_file: &none,
    };
    assert_eq!(
        TopicConfig::resolve(&topic, broker).max_message_bytes,
        133_169_152
    );
}

#[test]
fn resolved_configs_use_kafka_defaults_unless_the_topic_overrides_them() {
    let none = Values::new();
    let broker = BrokerValues {
        dynamic: &none,
        dynamic_default: &none,
        from_file: &none,
    };
    let config = TopicConfig::resolve(&none, broker);
    assert!(config.delete && !config.compact);
    assert_eq!(
        (config.retention_ms, config.retention_bytes),
        (Some(604_800_000), None)
    );
    assert_eq!(
        (config.compression, config.durability),
        (None, Durability::Fsync)
    );

    let topic = values(&[
        ("cleanup.policy", "compact, delete"),
        ("compression.type", "uncompressed"),
        ("ottla.durability", "page-cache"),
    ]);
    let config = TopicConfig::resolve(&topic, broker);
    assert!(config.delete && config.compact);
    assert_eq!(
        config.compression,
        Some(ottla_protocol::compression::Compression::None)
    );
    assert_eq!(config.durability, Durability::PageCache);
}

const NOWHERE: Values = Values::new();
const NO_BROKER: BrokerValues<'static> = BrokerValues {
    dynamic: &NOWHERE,
    dynamic_default: &NOWHERE,
    from_file: &NOWHERE,
};

/// Returns every config definition together with a valid, non-default value.
fn every_config() -> impl Iterator<Item = (&'static Definition, &'static str)> {
    const SOME: [&str; 14] = [
        "3",
        "binary",
        "5",
        "2000000",
        "0.25",
        "true",
        "false",
        "compact",
        "gzip",
        "LogAppendTime",
        "page-cache",
        "declared",
        "0:1",
        "RecordNameStrategy",
    ];
    // Any text is a valid context name.
    let restricted = DEFINITIONS
        .iter()
        .filter(|it| !it.name.ends_with(".context.name"));
    restricted.map(|definition| {
        let takes =
            |value: &&&str| **value != definition.default && definition.check(value).is_ok();
        (
            definition,
            *SOME
                .iter()
                .find(takes)
                .unwrap_or_else(|| panic!("no valid test value for {}", definition.name)),
        )
    })
}

#[test]
fn config_values_are_trimmed_and_errors_show_the_invalid_value() {
    for (definition, clean) in every_config() {
        let (name, set) = (definition.name, |value: &str| {
            values(&[(definition.name, value)])
        });
        let expected = check_topic(&set(clean));
        for typed in [
            format!(" {clean}"),
            format!("{clean}\r\n"),
            format!("\u{a0}{clean}\u{a0}"),
        ] {
            assert_eq!(check_topic(&set(&typed)), expected, "{name}={typed:?}");
            let read = TopicConfig::resolve(&set(&typed), NO_BROKER);
            assert_eq!(
                read,
                TopicConfig::resolve(&set(clean), NO_BROKER),
                "{name}={typed:?}"
            );
        }
        for (typed, told) in [
            (format!("\"{clean}\""), format!("\"{clean}\"")),
            (format!("{clean}\u{200b}"), format!("{clean}\\u{{200b}}")),
            (
                format!("{clean}\u{a0}{clean}"),
                format!("{clean}\\u{{a0}}{clean}"),
            ),
        ] {
            let refused = error_for(name, &typed);
            assert!(
                refused.contains(name) && refused.contains(&told),
                "{name}={typed:?}: {refused}"
            );
        }
    }
}

/// The expected limits are those of Kafka 4.3's LogConfig, taken from its topic config
/// documentation.
#[test]
fn numeric_configs_accept_zero_and_minus_one_only_where_kafka_does() {
    let expected = [
        ("compression.gzip.level", false, true),
        ("compression.lz4.level", false, false),
        ("compression.zstd.level", true, true),
        ("delete.retention.ms", true, false),
        ("file.delete.delay.ms", true, false),
        ("flush.messages", false, false),
        ("flush.ms", true, false),
        ("index.interval.bytes", true, false),
        ("local.retention.bytes", true, true),
        ("local.retention.ms", true, true),
        ("max.compaction.lag.ms", false, false),
        ("max.decompressed.message.bytes", false, false),
        ("max.message.bytes", true, false),
        ("message.timestamp.after.max.ms", true, false),
        ("message.timestamp.before.max.ms", true, false),
        ("min.cleanable.dirty.ratio", true, false),
        ("min.compaction.lag.ms", true, false),
        ("min.insync.replicas", false, false),
        ("ottla.table.commit.ms", false, false),
        ("ottla.table.snapshot.retention.ms", false, false),
        ("remote.copy.lag.bytes", true, true),
        ("remote.copy.lag.ms", true, true),
        ("retention.bytes", true, true),
        ("retention.ms", true, true),
        ("segment.bytes", false, false),
        ("segment.index.bytes", false, false),
        ("segment.jitter.ms", true, false),
        ("segment.ms", false, false),
    ];
    let is_number = |definition: &&Definition| {
        matches!(
            definition.kind,
            ConfigType::Int | ConfigType::Long | ConfigType::Double
        )
    };
    let is_value = |definition: &Definition, value: &str| definition.check(value).is_ok();
    let found = DEFINITIONS
        .iter()
        .filter(is_number)
        .map(|it| (it.name, is_value(it, "0"), is_value(it, "-1")));
    assert_eq!(found.collect::<Vec<_>>(), expected);
    let retention = |value: &str| {
        let config = TopicConfig::resolve(
            &values(&[("retention.ms", value), ("retention.bytes", value)]),
            NO_BROKER,
        );
        (config.retention_ms, config.retention_bytes)
    };
    assert_eq!(
        (retention("0"), retention("-1")),
        ((Some(0), Some(0)), (None, None))
    );
}
