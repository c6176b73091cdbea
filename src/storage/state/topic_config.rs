//! Topic config definitions, validation and precedence.
//!
//! Names, types, defaults and limits match Kafka 4.4, so that existing tools can set every config
//! that they expect. Configs that have no effect in Ottla are accepted and documented as such.
//! Values are stored as the strings that were set.
//!
//! The order of precedence is: topic config, dynamic per-broker config, dynamic cluster-wide
//! default, the broker's config file, built-in default.

mod schema_rules;
mod table;
pub mod tiering;

use std::collections::BTreeMap;

use ottla_protocol::batch::BATCH_BYTES_MAX;
pub use schema_rules::{
    SchemaRule, SchemaRules, SubjectStrategy, is_schema_config, schema_context,
    validates_logical_types,
};
pub use table::DEFINITIONS;
pub use tiering::Tiering;

use crate::compaction::CompactionConfig;

/// Config values, keyed by config name.
pub type Values = BTreeMap<String, String>;

/// The name of the broker config for the maximum batch size.
const MESSAGE_BYTES: &str = "message.max.bytes";
/// The name of the broker config for the retention time.
const RETENTION_MS: &str = "log.retention.ms";

/// The name of the topic config that allows a topic to receive dead letters.
pub const DEAD_LETTER_ENABLE: &str = "errors.deadletterqueue.group.enable";
/// The name of the topic config that makes retention wait for share groups.
pub const WAIT_FOR_QUEUES: &str = "ottla.retention.wait.for.queues";
/// The name of the topic config that selects the share groups for which retention waits.
pub const RETENTION_QUEUES: &str = "ottla.retention.queues";

const DECOMPRESSED_BYTES: &str = "max.decompressed.message.bytes";
/// The default of `max.decompressed.message.bytes`, which means no limit.
const DECOMPRESSED_BYTES_MAX: i64 = 0x7fff_fff7;

/// The maximum length of a config value, in bytes.
pub const VALUE_BYTES_MAX: usize = 32_767;

/// The type of a config's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigType {
    /// `true` or `false`.
    Boolean,
    /// A string.
    String,
    /// A 32-bit integer.
    Int,
    /// A 64-bit integer.
    Long,
    /// A floating-point number.
    Double,
    /// A comma-separated list.
    List,
}

impl ConfigType {
    /// Returns the type's code in `DescribeConfigs` responses.
    #[must_use]
    pub const fn code(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::String => 2,
            Self::Int => 3,
            Self::Long => 5,
            Self::Double => 6,
            Self::List => 7,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Boolean => "BOOLEAN",
            Self::String => "STRING",
            Self::Int => "INT",
            Self::Long => "LONG",
            Self::Double => "DOUBLE",
            Self::List => "LIST",
        }
    }
}

/// A constraint on the values that a config accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validator {
    /// Any value of the config's type.
    Any,
    /// An integer that is at least the given minimum.
    AtLeast(i64),
    /// An integer in the given inclusive range.
    Between(i64, i64),
    /// A number between 0 and 1.
    Ratio,
    /// A gzip compression level: -1, or 1 to 9.
    GzipLevel,
    /// One of the given strings.
    OneOf(&'static [&'static str]),
    /// A list whose items are all among the given strings.
    ListOf(&'static [&'static str]),
    /// A throttled replica list: `*`, or `partition:broker` pairs.
    Throttled,
}

/// The definition of a topic config.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    /// The topic config name.
    pub name: &'static str,
    /// The name of the broker config that sets the default for this topic config, if there is one.
    pub broker_name: Option<&'static str>,
    /// Whether the broker config also has `default` as its default. If not, the broker config has
    /// no default and the topic config's default applies.
    pub broker_default: bool,
    /// The value type.
    pub kind: ConfigType,
    /// The default value, as a string.
    pub default: &'static str,
    /// The constraint on accepted values.
    pub valid: Validator,
    /// The documentation that `DescribeConfigs` returns.
    pub doc: &'static str,
}

/// A config validation error (`INVALID_CONFIG`). The messages match Kafka's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConfig {
    /// There is no such topic config.
    #[error("Unknown topic config name: {0}")]
    UnknownName(String),
    /// The value cannot be parsed as the config's numeric type.
    #[error("Invalid value {value} for configuration {name}: Not a number of type {kind}")]
    NotANumber {
        /// The config name.
        name: &'static str,
        /// The rejected value.
        value: String,
        /// The name of the expected type.
        kind: &'static str,
    },
    /// The value violates the config's constraint.
    #[error("Invalid value {value} for configuration {name}: {must}")]
    Value {
        /// The config name.
        name: &'static str,
        /// The rejected value.
        value: String,
        /// A description of the constraint.
        must: String,
    },
    /// A list contains an empty item.
    #[error("Configuration '{0}' values must not be empty.")]
    EmptyPart(&'static str),
    /// The value exceeds the maximum length.
    #[error(
        "The configuration value cannot be added because it exceeds the maximum value size of \
         {VALUE_BYTES_MAX} bytes."
    )]
    TooLong,
    /// The topic enables tiered storage, but the cluster has no object store.
    #[error(
        "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with \
         remote log storage."
    )]
    Tiered,
    /// The minimum compaction lag is greater than the maximum compaction lag.
    #[error(
        "conflict topic config setting min.compaction.lag.ms ({min}) > max.compaction.lag.ms \
         ({max})"
    )]
    CompactionLag {
        /// The value of `min.compaction.lag.ms`.
        min: i64,
        /// The value of `max.compaction.lag.ms`.
        max: i64,
    },
}

impl Definition {
    /// Validates a value against this definition, independently of other configs.
    ///
    /// # Errors
    /// Returns the reason that the value is invalid.
    pub fn check(&self, value: &str) -> Result<(), InvalidConfig> {
        if value.len() > VALUE_BYTES_MAX {
            return Err(InvalidConfig::TooLong);
        }
        let value = value.trim();
        match self.kind {
            ConfigType::Boolean
                if value.eq_ignore_ascii_case("true") || value.eq_ignore_ascii_case("false") =>
            {
                Ok(())
            }
            ConfigType::Boolean => {
                Err(self.invalid_value(value, "Expected value to be either true or false"))
            }
            ConfigType::Int => self.check_number(value, value.parse::<i32>().ok().map(i64::from)),
            ConfigType::Long => self.check_number(value, value.parse::<i64>().ok()),
            ConfigType::Double => self.check_ratio(value),
            ConfigType::String => match self.valid {
                Validator::OneOf(names) => self.check_one_of(value, names),
                _ => Ok(()),
            },
            ConfigType::List => self.check_list(value),
        }
    }

    /// Validates a value that is being set, which is stricter than validating a stored value. For
    /// example, an oversized maximum batch size is rejected here, while one that is already stored
    /// is kept and capped at the limit.
    ///
    /// # Errors
    /// Returns the reason that the value is invalid.
    pub fn check_new(&self, value: &str) -> Result<(), InvalidConfig> {
        self.check(value)?;
        let is_size = self.broker_name == Some(MESSAGE_BYTES);
        let is_larger = |size: i64| size > i64::from(BATCH_BYTES_MAX);
        if is_size && value.trim().parse().is_ok_and(is_larger) {
            let must = format!(
                "Value must be no more than {BATCH_BYTES_MAX}, as brokers cannot send each other \
                 larger batches"
            );
            return Err(self.invalid_value(value.trim(), must));
        }

        // A retention time of 0 is valid on a topic. As a broker default it would empty all topics,
        // and Kafka rejects it too.
        if self.name == RETENTION_MS && value.trim().parse::<i64>() == Ok(0) {
            return Err(
                self.invalid_value(value.trim(), "Value must be at least 1, or -1 for no limit")
            );
        }
        Ok(())
    }

    /// Returns whether the config is a list, which supports the APPEND and SUBTRACT operations.
    #[must_use]
    pub fn is_list(&self) -> bool {
        self.kind == ConfigType::List
    }

    pub(crate) fn invalid_value(&self, value: &str, must: impl Into<String>) -> InvalidConfig {
        InvalidConfig::Value {
            name: self.name,
            value: escape_invisible(value),
            must: must.into(),
        }
    }

    fn not_a_number(&self, value: &str) -> InvalidConfig {
        InvalidConfig::NotANumber {
            name: self.name,
            value: escape_invisible(value),
            kind: self.kind.name(),
        }
    }

    fn check_number(&self, value: &str, number: Option<i64>) -> Result<(), InvalidConfig> {
        let number = number.ok_or_else(|| self.not_a_number(value))?;
        match self.valid {
            Validator::AtLeast(least) | Validator::Between(least, _) if number < least => {
                Err(self.invalid_value(value, format!("Value must be at least {least}")))
            }
            Validator::Between(_, most) if number > most => {
                Err(self.invalid_value(value, format!("Value must be no more than {most}")))
            }
            Validator::GzipLevel if number != -1 && !(1..=9).contains(&number) => {
                Err(self.invalid_value(value, "Value must be between 1 and 9 or equal to -1"))
            }
            _ => Ok(()),
        }
    }

    fn check_ratio(&self, value: &str) -> Result<(), InvalidConfig> {
        let number: f64 = value.parse().map_err(|_| self.not_a_number(value))?;
        // A range check also rejects NaN, for which every comparison is false.
        if (0.0..=1.0).contains(&number) {
            return Ok(());
        }
        let must = if number > 1.0 {
            "Value must be no more than 1"
        } else {
            "Value must be at least 0"
        };
        Err(self.invalid_value(&format!("{number:?}"), must))
    }

    fn check_one_of(&self, value: &str, names: &[&str]) -> Result<(), InvalidConfig> {
        if names.contains(&value) {
            return Ok(());
        }
        Err(self.invalid_value(
            value,
            format!("String must be one of: {}", names.join(", ")),
        ))
    }

    fn check_list(&self, value: &str) -> Result<(), InvalidConfig> {
        match self.valid {
            Validator::Throttled
                if value.trim() != "*" && !parts(value).all(is_partition_and_broker) =>
            {
                let must = format!(
                    "{} must be the literal '*' or a list of replicas in the following format: \
                     [partitionId]:[brokerId],[partitionId]:[brokerId],...",
                    self.name
                );
                Err(self.invalid_value(
                    &format!("[{}]", parts(value).collect::<Vec<_>>().join(", ")),
                    must,
                ))
            }
            Validator::ListOf(names) => parts(value).try_for_each(|part| match part {
                "" => Err(InvalidConfig::EmptyPart(self.name)),
                part => self.check_one_of(part, names),
            }),
            _ => Ok(()),
        }
    }
}

/// Escapes non-printable characters so that they are visible in an error message.
fn escape_invisible(text: &str) -> String {
    let is_seen = |c: char| c == ' ' || c.is_ascii_graphic() || c.escape_debug().len() == 1;
    text.chars()
        .map(|c| {
            if is_seen(c) {
                c.to_string()
            } else {
                c.escape_debug().to_string()
            }
        })
        .collect()
}

/// Splits a comma-separated list into trimmed items. A blank string yields no items.
pub fn parts(list: &str) -> impl Iterator<Item = &str> {
    let list = list.trim();
    (!list.is_empty())
        .then(|| list.split(',').map(str::trim))
        .into_iter()
        .flatten()
}

fn is_partition_and_broker(part: &str) -> bool {
    let number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    part.split_once(':')
        .is_some_and(|(partition, broker)| number(partition) && number(broker))
}

/// Returns the definition of the topic config with the given name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Definition> {
    // The table is sorted by name, which a test checks.
    DEFINITIONS
        .binary_search_by(|definition| definition.name.cmp(name))
        .ok()
        .map(|at| &DEFINITIONS[at])
}

/// Returns the definition of the topic config whose default is set by the broker config `name`.
#[must_use]
pub fn find_by_broker_name(name: &str) -> Option<&'static Definition> {
    DEFINITIONS
        .iter()
        .find(|definition| definition.broker_name == Some(name))
}

/// Validates all configs of a topic, first individually and then for conflicts with each other.
/// The controller checks the rules of tiered storage, which depend on its state.
///
/// # Errors
/// Returns the first validation error, in config name order.
pub fn check_topic(values: &Values) -> Result<(), InvalidConfig> {
    for (name, value) in values {
        find(name)
            .ok_or_else(|| InvalidConfig::UnknownName(escape_invisible(name)))?
            .check(value)?;
    }

    let number = |name: &str| {
        let definition = find(name).expect("the config is defined");
        let value = values.get(name).map_or(definition.default, String::as_str);
        value.trim().parse::<i64>().expect("checked above")
    };
    let (min, max) = (
        number("min.compaction.lag.ms"),
        number("max.compaction.lag.ms"),
    );
    if min > max {
        return Err(InvalidConfig::CompactionLag { min, max });
    }
    Ok(())
}

/// The source of a config value, as reported by `DescribeConfigs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// Set on the topic.
    Topic,
    /// Set dynamically on the broker.
    DynamicBroker,
    /// Set dynamically as the cluster-wide default.
    DynamicDefaultBroker,
    /// Set in the broker's config file.
    StaticBroker,
    /// The built-in default.
    Default,
}

impl Source {
    /// Returns the source's code in `DescribeConfigs` responses.
    #[must_use]
    pub const fn code(self) -> i8 {
        match self {
            Self::Topic => 1,
            Self::DynamicBroker => 2,
            Self::DynamicDefaultBroker => 3,
            Self::StaticBroker => 4,
            Self::Default => 5,
        }
    }
}

/// The broker configs that supply defaults for topic configs, keyed by *broker* config name.
#[derive(Clone, Copy, Debug)]
pub struct BrokerValues<'a> {
    /// The dynamic configs of this broker.
    pub dynamic: &'a Values,
    /// The dynamic cluster-wide defaults.
    pub dynamic_default: &'a Values,
    /// The static configs from this broker's config file.
    pub from_file: &'a Values,
}

/// A config value and its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConfigValue<'a> {
    /// The config name at the source, which is either the topic config name or the broker config
    /// name.
    pub name: &'a str,
    /// The value, as a string.
    pub value: &'a str,
    /// Where the value was set.
    pub source: Source,
}

/// Returns all values of one config in order of precedence, which Kafka calls its synonyms. The
/// first value is in effect. The last is the built-in default, if the broker config has one.
#[must_use]
pub fn synonyms<'a>(
    definition: &'static Definition,
    topic: &'a Values,
    broker: BrokerValues<'a>,
) -> Vec<ConfigValue<'a>> {
    let own = (definition.name, topic.get(definition.name), Source::Topic);
    let at_broker = definition.broker_name.into_iter().flat_map(|name| {
        [
            (name, broker.dynamic.get(name), Source::DynamicBroker),
            (
                name,
                broker.dynamic_default.get(name),
                Source::DynamicDefaultBroker,
            ),
            (name, broker.from_file.get(name), Source::StaticBroker),
        ]
    });

    let mut found: Vec<_> = std::iter::once(own)
        .chain(at_broker)
        .filter_map(|(name, value, source)| {
            value.map(|value| ConfigValue {
                name,
                value,
                source,
            })
        })
        .collect();
    if let (Some(name), true) = (definition.broker_name, definition.broker_default) {
        found.push(ConfigValue {
            name,
            value: definition.default,
            source: Source::Default,
        });
    }
    found
}

/// Returns the value of a config that is in effect for a topic.
#[must_use]
pub fn effective<'a>(
    definition: &'static Definition,
    topic: &'a Values,
    broker: BrokerValues<'a>,
) -> ConfigValue<'a> {
    let default = ConfigValue {
        name: definition.name,
        value: definition.default,
        source: Source::Default,
    };
    let first = synonyms(definition, topic, broker).into_iter().next();
    first.map_or(default, |first| ConfigValue {
        name: definition.name,
        ..first
    })
}

/// The kind of timestamp that a topic's records carry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TimestampType {
    /// The timestamp that the producer set.
    #[default]
    CreateTime,
    /// The time at which the broker appended the record.
    LogAppendTime,
}

/// The name of the topic config and broker config that selects the [`Durability`].
pub const DURABILITY: &str = "ottla.durability";

/// The condition under which a write may be acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// Acknowledge a write once it is synced to disk.
    #[default]
    Fsync,
    /// Acknowledge a write once it is in the operating system's page cache.
    PageCache,
}

/// The parsed, effective values of the topic configs that the broker uses. Times are in
/// milliseconds and sizes in bytes. A limit of `None` means unlimited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicConfig {
    /// Whether `cleanup.policy` includes `delete`.
    pub delete: bool,
    /// Whether `cleanup.policy` includes `compact`. Never set for a tiered topic.
    pub compact: bool,
    /// The compaction settings.
    pub compaction: CompactionConfig,
    /// `retention.ms`.
    pub retention_ms: Option<i64>,
    /// `retention.bytes`.
    pub retention_bytes: Option<i64>,
    /// `segment.bytes`.
    pub segment_bytes: i64,
    /// `segment.ms`.
    pub segment_ms: i64,
    /// `segment.jitter.ms`.
    pub segment_jitter_ms: i64,
    /// `max.message.bytes`.
    pub max_message_bytes: i64,
    /// `max.decompressed.message.bytes`.
    pub max_decompressed_bytes: Option<usize>,
    /// `min.insync.replicas`.
    pub min_insync_replicas: i64,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// `compression.type`. `None` keeps the producer's codec.
    pub compression: Option<ottla_protocol::compression::Compression>,
    /// `compression.gzip.level` or `compression.zstd.level`, depending on the codec.
    pub compression_level: Option<i32>,
    /// `ottla.durability`.
    pub durability: Durability,
    /// `unclean.leader.election.enable`.
    pub accepts_loss: bool,
    /// `flush.messages`.
    pub flush_messages: i64,
    /// `flush.ms`.
    pub flush_ms: i64,
    /// `errors.deadletterqueue.group.enable`.
    pub accepts_dead_letters: bool,
    /// `ottla.retention.wait.for.queues`.
    pub waits_for_queues: bool,
    /// Whether `ottla.retention.queues` is `declared`.
    pub waits_only_for_declared_queues: bool,
    /// The tiered storage settings.
    pub tiering: Tiering,
    /// How long a tiered topic delays its uploads, or `None` if it does not.
    pub copy_lag: Option<tiering::CopyLag>,
    /// `ottla.backup.enable`, which matters only for a compacted topic.
    pub is_backed_up: bool,
    /// `ottla.table.enable`.
    pub has_table: bool,
    /// The schema validation, or `None` if it is off.
    pub schemas: Option<std::sync::Arc<SchemaRules>>,
}

impl TopicConfig {
    /// Resolves the effective configs of a topic. An invalid value is treated as unset, although
    /// validated configs never contain one.
    #[must_use]
    pub fn resolve(topic: &Values, broker: BrokerValues<'_>) -> Self {
        let text = |name: &str| {
            let definition = find(name).expect("the config is defined");
            let mut found = synonyms(definition, topic, broker)
                .into_iter()
                .map(|found| found.value);
            found
                .find(|value| definition.check(value).is_ok())
                .unwrap_or(definition.default)
                .trim()
        };
        let number = |name: &str| text(name).parse::<i64>().expect("checked");
        let limit = |name: &str| Some(number(name)).filter(|limit| *limit >= 0);
        let is_on = |name: &str| text(name).eq_ignore_ascii_case("true");
        let (policy, is_tiered) = (text("cleanup.policy"), is_on(tiering::REMOTE_ENABLE));

        Self {
            delete: parts(policy).any(|part| part == "delete"),
            compact: !is_tiered && parts(policy).any(|part| part == "compact"),
            compaction: CompactionConfig {
                dirty_ratio: CompactionConfig::millionths(
                    text("min.cleanable.dirty.ratio").parse().expect("checked"),
                ),
                min_lag_ms: number("min.compaction.lag.ms"),
                max_lag_ms: number("max.compaction.lag.ms"),
                delete_retention_ms: number("delete.retention.ms"),
            },
            retention_ms: limit("retention.ms"),
            retention_bytes: limit("retention.bytes"),
            segment_bytes: number("segment.bytes"),
            segment_ms: number("segment.ms"),
            segment_jitter_ms: number("segment.jitter.ms"),
            max_message_bytes: number("max.message.bytes").min(i64::from(BATCH_BYTES_MAX)),
            max_decompressed_bytes: Some(number(DECOMPRESSED_BYTES))
                .filter(|bytes| *bytes < DECOMPRESSED_BYTES_MAX)
                .and_then(|bytes| bytes.try_into().ok()),
            min_insync_replicas: number("min.insync.replicas"),
            timestamp_type: match text("message.timestamp.type") {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            timestamp_before_max_ms: number("message.timestamp.before.max.ms"),
            timestamp_after_max_ms: number("message.timestamp.after.max.ms"),
            compression: compression(text("compression.type")),
            compression_level: match text("compression.type") {
                "gzip" => text("compression.gzip.level").parse().ok(),
                "zstd" => text("compression.zstd.level").parse().ok(),
                _ => None,
            },
            durability: match text(DURABILITY) {
                "page-cache" => Durability::PageCache,
                _ => Durability::Fsync,
            },
            accepts_loss: text("unclean.leader.election.enable").eq_ignore_ascii_case("true"),
            flush_messages: number("flush.messages"),
            flush_ms: number("flush.ms"),
            accepts_dead_letters: text(DEAD_LETTER_ENABLE).eq_ignore_ascii_case("true"),
            waits_for_queues: text(WAIT_FOR_QUEUES).eq_ignore_ascii_case("true"),
            waits_only_for_declared_queues: text(RETENTION_QUEUES) == "declared",
            tiering: Tiering {
                is_enabled: is_tiered,
                is_copy_disabled: is_on(tiering::COPY_DISABLE),
                local_ms: limit("local.retention.ms"),
                local_bytes: limit("local.retention.bytes"),
            },
            copy_lag: is_tiered
                .then(|| tiering::CopyLag::resolve(number))
                .flatten(),
            is_backed_up: is_on(tiering::BACKUP_ENABLE),
            has_table: is_on("ottla.table.enable"),
            schemas: Some(topic)
                .filter(|topic| topic.keys().any(|name| is_schema_config(name)))
                .and_then(|_| SchemaRules::resolve(text))
                .map(Into::into),
        }
    }
}

fn compression(name: &str) -> Option<ottla_protocol::compression::Compression> {
    use ottla_protocol::compression::Compression;
    match name {
        "uncompressed" => Some(Compression::None),
        name => Compression::from_name(name),
    }
}

#[cfg(test)]
mod tests;
