//! Group configs: their validation and their effective values.

mod table;

use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock};

use ottla_base::printable::shown;
pub use table::{DEFINITIONS, YEAR_MS};

use crate::metadata::names::check_name;
use crate::topic_config::{Definition, Values, parts};

/// The name of the config that selects the dead-letter topic.
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The name of the config that copies a record's contents into its dead letter.
pub const DEAD_LETTER_COPY: &str = "errors.deadletterqueue.copy.record.enable";
/// The name of the config that overrides the session timeout of consumer protocol members.
pub const CONSUMER_SESSION: &str = "consumer.session.timeout.ms";
/// The name of the config that overrides the heartbeat interval of consumer protocol members.
pub const CONSUMER_HEARTBEAT: &str = "consumer.heartbeat.interval.ms";
/// The name of the config that assigns every partition to every member of a share group.
pub const ASSIGNMENT_MODE: &str = "share.assignment.mode";
/// The name of the config that makes the record limit of every fetch exact.
pub const STRICT_RECORD_LIMIT: &str = "share.record.limit.strict";
/// The name of the config that declares a share group as one for which retention waits.
pub const RETENTION_HOLD: &str = "share.retention.hold";

/// The name of the config that identifies the topic and the selector of an AMQP subscription.
pub const SUBSCRIPTION_ID: &str = "share.subscription.id";
/// The configs with which a share group behaves as JMS applications expect.
pub const JMS_CONFIGS: [(&str, &str); 3] = [
    ("share.isolation.level", "read_committed"),
    ("share.ordering", "key"),
    ("share.schedule.enable", "true"),
];
/// The name of the only task assignor of streams groups.
pub const STICKY_ASSIGNOR: &str = "sticky";
/// The names of the broker configs that limit what groups can do.
pub(crate) const MIGRATION_POLICY: &str = "group.consumer.migration.policy";
pub(crate) const STANDBYS_MAX: &str = "group.streams.max.standby.replicas";
/// The highest [`STANDBYS_MAX`], with which a target assignment still fits into one record.
pub(crate) const STANDBYS_LIMIT: i64 = 5;

const OFFSET_RESET: &str = "share.auto.offset.reset";
const SHARE_SESSION: &str = "share.session.timeout.ms";
const SHARE_HEARTBEAT: &str = "share.heartbeat.interval.ms";
const LOCK_DURATION: &str = "share.record.lock.duration.ms";
const DELIVERY_LIMIT: &str = "share.delivery.count.limit";
const RECORD_LOCKS: &str = "share.partition.max.record.locks";
const STREAMS_SESSION: &str = "streams.session.timeout.ms";
const STREAMS_HEARTBEAT: &str = "streams.heartbeat.interval.ms";
const STANDBYS: &str = "streams.num.standby.replicas";
const WARMUPS: &str = "streams.num.warmup.replicas";
const TASK_OFFSET_INTERVAL: &str = "streams.task.offset.interval.ms";
const ACCEPTABLE_LAG: &str = "streams.acceptable.recovery.lag";
const ASSIGNOR: &str = "streams.assignor.name";
const TAGS: &str = "streams.rack.aware.assignment.tags";

/// The maximum length of a value. Every broker keeps all group configs in memory.
const VALUE_BYTES_MAX: usize = 255;

/// Where a share group starts on a topic that it has not read before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// At the high watermark.
    Latest,
    /// At the log start offset.
    Earliest,
    /// At the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

impl OffsetReset {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "latest" => Some(Self::Latest),
            "earliest" => Some(Self::Earliest),
            _ => parse_duration(text.strip_prefix("by_duration:")?).map(Self::ByDuration),
        }
    }
}

/// Parses an ISO 8601 duration of days, hours, minutes and seconds, as Java's `Duration` does.
/// Returns milliseconds.
fn parse_duration(text: &str) -> Option<i64> {
    let text = text.to_ascii_uppercase();
    let body = text.strip_prefix('P').filter(|it| !it.is_empty())?;
    let (days, time) = match body.split_once('T') {
        Some((_, "")) => return None,
        Some(parts) => parts,
        None => (body, ""),
    };
    let whole = |digits: &str| digits.parse::<i64>().ok().filter(|number| *number >= 0);

    let mut total = match days {
        "" => 0,
        days => whole(days.strip_suffix('D')?)?.checked_mul(86_400_000)?,
    };
    let mut rest = time;
    for (unit, ms) in [('H', 3_600_000), ('M', 60_000)] {
        if let Some((digits, after)) = rest.split_once(unit) {
            total = total.checked_add(whole(digits)?.checked_mul(ms)?)?;
            rest = after;
        }
    }
    if rest.is_empty() {
        return Some(total);
    }
    let seconds = rest.strip_suffix('S')?;
    let (seconds, fraction) = seconds.split_once('.').unwrap_or((seconds, ""));
    let millis = whole(format!("{fraction:0<3}").get(..3)?)?;
    total
        .checked_add(whole(seconds)?.checked_mul(1_000)?)?
        .checked_add(millis)
}

/// The settings that determine how a share group classifies a record when it first reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRules {
    /// Whether `share.isolation.level` is `read_committed`.
    pub is_read_committed: bool,
    /// Whether `share.ordering` is `key`.
    pub is_ordered: bool,
    /// `share.schedule.enable`.
    pub is_scheduled: bool,
    /// `share.record.ttl.ms`.
    pub ttl_ms: Option<i64>,
}

/// The directions in which a group with members may change its protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MigrationPolicy {
    /// Whether a classic group may become a consumer group.
    pub allows_upgrade: bool,
    /// Whether a consumer group may become a classic group.
    pub allows_downgrade: bool,
}

impl MigrationPolicy {
    const BIDIRECTIONAL: Self = Self {
        allows_upgrade: true,
        allows_downgrade: true,
    };

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (allows_upgrade, allows_downgrade) = match &*text.trim().to_ascii_lowercase() {
            "bidirectional" => (true, true),
            "upgrade" => (true, false),
            "downgrade" => (false, true),
            "disabled" => (false, false),
            _ => return None,
        };
        Some(Self {
            allows_upgrade,
            allows_downgrade,
        })
    }
}

/// The configs of a streams group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsConfig {
    /// `streams.session.timeout.ms`.
    pub session_ms: u64,
    /// `streams.heartbeat.interval.ms`.
    pub heartbeat_ms: i32,
    /// `streams.initial.rebalance.delay.ms`.
    pub initial_delay_ms: u64,
    /// `streams.num.standby.replicas`.
    pub standbys: u8,
    /// `streams.num.warmup.replicas`.
    pub warmups: u8,
    /// `streams.task.offset.interval.ms`.
    pub task_offset_interval_ms: i32,
    /// `streams.acceptable.recovery.lag`.
    pub acceptable_lag: i64,
    /// `streams.rack.aware.assignment.tags`.
    pub tags: Vec<String>,
}

/// The parsed, effective values of a group's configs. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupConfig {
    /// `consumer.session.timeout.ms`, if it is set.
    pub consumer_session_ms: Option<u64>,
    /// `consumer.heartbeat.interval.ms`, if it is set.
    pub consumer_heartbeat_ms: Option<i32>,
    /// `share.session.timeout.ms`.
    pub session_ms: u64,
    /// `share.heartbeat.interval.ms`.
    pub heartbeat_ms: i32,
    /// `share.auto.offset.reset`.
    pub offset_reset: OffsetReset,
    /// `share.record.lock.duration.ms`.
    pub lock_ms: i32,
    /// `share.delivery.count.limit`.
    pub delivery_limit: i16,
    /// `share.partition.max.record.locks`.
    pub record_locks: i64,
    /// `share.renew.acknowledge.enable`.
    pub may_renew: bool,
    /// `share.retry.backoff.ms`.
    pub backoff_ms: i64,
    /// `share.retry.backoff.max.ms`.
    pub backoff_max_ms: i64,
    /// The settings that apply when a record is first read.
    pub rules: ReadRules,
    /// `errors.deadletterqueue.topic.name`, unless it is empty.
    pub dead_letter_topic: Option<String>,
    /// `errors.deadletterqueue.copy.record.enable`.
    pub copies_records: bool,
    /// Whether `share.assignment.mode` is `all`.
    pub assigns_all_partitions: bool,
    /// `share.record.limit.strict`.
    pub has_strict_record_limit: bool,
    /// `share.retention.hold`.
    pub holds_retention: bool,
    /// The `streams.*` configs.
    pub streams: StreamsConfig,
    /// The broker config `group.consumer.migration.policy`.
    pub migration_policy: MigrationPolicy,
}

impl GroupConfig {
    /// Returns the configs of a group that sets none.
    #[must_use]
    pub fn shared_default() -> Arc<Self> {
        static DEFAULT: LazyLock<Arc<GroupConfig>> =
            LazyLock::new(|| Arc::new(GroupConfig::resolve(&Values::new())));
        Arc::clone(&DEFAULT)
    }

    /// Resolves a group's configs. An invalid value is treated as unset.
    #[must_use]
    pub fn resolve(values: &Values) -> Self {
        Self::resolve_with(values, &Values::new())
    }

    /// Like [`GroupConfig::resolve`], with the cluster-wide broker configs as defaults.
    #[must_use]
    pub fn resolve_with(values: &Values, defaults: &Values) -> Self {
        let definition = |name: &str| find(name).expect("the config is defined");
        let set = |name: &str| {
            let definition = definition(name);
            let default = definition.broker_name.and_then(|name| defaults.get(name));
            let mut all = values.get(name).into_iter().chain(default);
            all.find(|it| definition.check(it).is_ok())
                .map(|it| it.trim())
        };
        let text = |name: &str| set(name).unwrap_or(definition(name).default);
        let long = |name: &str| text(name).parse::<i64>().expect("checked");
        let int = |name: &str| text(name).parse::<i32>().expect("checked");
        let flag = |name: &str| text(name).eq_ignore_ascii_case("true");
        let if_set = |name: &str| set(name).map(|_| int(name));
        let small = |name: &str| int(name).try_into().unwrap_or(u8::MAX);
        let policy = defaults
            .get(MIGRATION_POLICY)
            .and_then(|it| MigrationPolicy::parse(it));

        Self {
            consumer_session_ms: if_set(CONSUMER_SESSION).map(|ms| ms.unsigned_abs().into()),
            consumer_heartbeat_ms: if_set(CONSUMER_HEARTBEAT),
            session_ms: long(SHARE_SESSION).unsigned_abs(),
            heartbeat_ms: int(SHARE_HEARTBEAT),
            offset_reset: OffsetReset::parse(text(OFFSET_RESET)).unwrap_or(OffsetReset::Latest),
            lock_ms: int(LOCK_DURATION),
            delivery_limit: int(DELIVERY_LIMIT).try_into().unwrap_or(i16::MAX),
            record_locks: long(RECORD_LOCKS),
            may_renew: flag("share.renew.acknowledge.enable"),
            backoff_ms: long("share.retry.backoff.ms"),
            backoff_max_ms: long("share.retry.backoff.max.ms"),
            rules: ReadRules {
                is_read_committed: text("share.isolation.level") == "read_committed",
                is_ordered: text("share.ordering") == "key",
                is_scheduled: flag("share.schedule.enable"),
                ttl_ms: Some(long("share.record.ttl.ms")).filter(|ms| *ms >= 0),
            },
            dead_letter_topic: Some(text(DEAD_LETTER_TOPIC).to_owned()).filter(|it| !it.is_empty()),
            copies_records: flag(DEAD_LETTER_COPY),
            assigns_all_partitions: text(ASSIGNMENT_MODE) == "all",
            has_strict_record_limit: flag(STRICT_RECORD_LIMIT),
            holds_retention: flag(RETENTION_HOLD),
            streams: StreamsConfig {
                session_ms: long(STREAMS_SESSION).unsigned_abs(),
                heartbeat_ms: int(STREAMS_HEARTBEAT),
                initial_delay_ms: long("streams.initial.rebalance.delay.ms").unsigned_abs(),
                standbys: small(STANDBYS),
                warmups: small(WARMUPS),
                task_offset_interval_ms: int(TASK_OFFSET_INTERVAL),
                acceptable_lag: long(ACCEPTABLE_LAG),
                tags: parts(text(TAGS)).map(str::to_owned).collect(),
            },
            migration_policy: policy.unwrap_or(MigrationPolicy::BIDIRECTIONAL),
        }
    }

    /// Returns the delay before a record that was delivered `deliveries` times is retried.
    #[must_use]
    pub fn backoff_after(&self, deliveries: i16) -> i64 {
        let doublings = u32::try_from(deliveries - 1).unwrap_or(0);
        let doubled = self
            .backoff_ms
            .saturating_mul(2_i64.saturating_pow(doublings));
        doubled.min(self.backoff_max_ms.max(self.backoff_ms))
    }
}

/// The broker's bounds on group configs, from its `[queues]` section.
#[derive(Clone, Debug)]
pub struct Bounds {
    /// The allowed lock durations.
    pub lock_ms: RangeInclusive<i64>,
    /// The highest allowed delivery count limit.
    pub deliveries_max: i64,
    /// The highest allowed number of record locks.
    pub record_locks_max: i64,
    /// The allowed session timeouts.
    pub session_ms: RangeInclusive<i64>,
    /// The allowed heartbeat intervals.
    pub heartbeat_ms: RangeInclusive<i64>,
    /// The session timeout of a consumer group that does not set one.
    pub consumer_session_ms: u64,
    /// The heartbeat interval of a consumer group that does not set one.
    pub consumer_heartbeat_ms: i32,
}

impl Bounds {
    /// Returns a config's allowed range, and the broker settings that change it.
    fn of(&self, name: &str) -> Option<(RangeInclusive<i64>, &'static str)> {
        Some(match name {
            LOCK_DURATION => (
                self.lock_ms.clone(),
                "queues.lock_duration_min_ms and queues.lock_duration_max_ms",
            ),
            DELIVERY_LIMIT => (2..=self.deliveries_max, "queues.delivery_count_max"),
            RECORD_LOCKS => (100..=self.record_locks_max, "queues.record_locks_max"),
            SHARE_SESSION | CONSUMER_SESSION | STREAMS_SESSION => (
                self.session_ms.clone(),
                "queues.session_timeout_min_ms and queues.session_timeout_max_ms",
            ),
            SHARE_HEARTBEAT | CONSUMER_HEARTBEAT | STREAMS_HEARTBEAT => (
                self.heartbeat_ms.clone(),
                "queues.heartbeat_interval_min_ms and queues.heartbeat_interval_max_ms",
            ),
            _ => return None,
        })
    }
}

/// Returns the definition of the group config with the given name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Definition> {
    DEFINITIONS.iter().find(|it| it.name == name)
}

/// Returns whether Kafka lists a config only if it is set.
#[must_use]
pub fn is_hidden_by_default(name: &str) -> bool {
    name.ends_with(".assignor.offload.enable")
        || [
            ACCEPTABLE_LAG,
            TASK_OFFSET_INTERVAL,
            WARMUPS,
            SUBSCRIPTION_ID,
        ]
        .iter()
        .any(|it| name.ends_with(it))
}

/// Validates a change of a group's configs from `present` to `values`. Unchanged values are not
/// checked, so that narrower bounds do not block other changes.
///
/// # Errors
/// Returns the message for `INVALID_CONFIG`.
pub fn check_change(present: &Values, values: &Values, bounds: &Bounds) -> Result<(), String> {
    check_change_with(present, values, &Values::new(), bounds)
}

/// Like [`check_change`], with the cluster-wide broker configs as defaults.
///
/// # Errors
/// Returns the message for `INVALID_CONFIG`.
pub fn check_change_with(
    present: &Values,
    values: &Values,
    defaults: &Values,
    bounds: &Bounds,
) -> Result<(), String> {
    let standbys_max = defaults
        .get(STANDBYS_MAX)
        .and_then(|it| it.trim().parse().ok());
    for (name, value) in values {
        if present.get(name) != Some(value) {
            check_value(name, value, bounds, standbys_max.unwrap_or(2))?;
        }
    }
    let is_set = |name: &str| values.contains_key(name);
    check_timeouts(&GroupConfig::resolve_with(values, defaults), bounds, is_set)
}

/// Validates a change of the defaults for group configs among the cluster-wide broker configs.
/// `groups` are the groups that have configs, whose timeouts must stay consistent.
///
/// # Errors
/// Returns the message for the client.
pub fn check_defaults<'a>(
    present: &Values,
    defaults: &Values,
    groups: impl Iterator<Item = (&'a str, &'a Values)>,
    bounds: &Bounds,
) -> Result<(), String> {
    let as_group_configs = |broker_configs: &Values| -> Values {
        let value = |it: &Definition| {
            Some((
                it.name.to_owned(),
                broker_configs.get(it.broker_name?)?.clone(),
            ))
        };
        DEFINITIONS.iter().filter_map(value).collect()
    };
    let (before, after) = (as_group_configs(present), as_group_configs(defaults));
    if before == after {
        return Ok(());
    }
    check_change_with(&before, &after, defaults, bounds)?;
    for (group, values) in groups {
        let has_changed = |name: &str| before.get(name) != after.get(name);
        check_timeouts(
            &GroupConfig::resolve_with(values, defaults),
            bounds,
            has_changed,
        )
        .map_err(|why| format!("For group {}, {why}", shown(group)))?;
    }
    Ok(())
}

/// Checks each pair of a session timeout and a heartbeat interval of which one `matters`.
fn check_timeouts(
    config: &GroupConfig,
    bounds: &Bounds,
    matters: impl Fn(&str) -> bool,
) -> Result<(), String> {
    let consumer_session = config
        .consumer_session_ms
        .unwrap_or(bounds.consumer_session_ms);
    let consumer_heartbeat = config
        .consumer_heartbeat_ms
        .unwrap_or(bounds.consumer_heartbeat_ms);
    let streams = &config.streams;
    let pairs = [
        (
            SHARE_SESSION,
            config.session_ms,
            SHARE_HEARTBEAT,
            config.heartbeat_ms,
        ),
        (
            CONSUMER_SESSION,
            consumer_session,
            CONSUMER_HEARTBEAT,
            consumer_heartbeat,
        ),
        (
            STREAMS_SESSION,
            streams.session_ms,
            STREAMS_HEARTBEAT,
            streams.heartbeat_ms,
        ),
    ];
    for (session, session_ms, heartbeat, heartbeat_ms) in pairs {
        if (matters(session) || matters(heartbeat))
            && session_ms <= heartbeat_ms.unsigned_abs().into()
        {
            return Err(format!("{session} must be greater than {heartbeat}"));
        }
    }
    Ok(())
}

fn check_value(name: &str, value: &str, bounds: &Bounds, standbys_max: i64) -> Result<(), String> {
    let unknown = || format!("Unknown group config name: {}", shown(name));
    let definition = find(name).ok_or_else(unknown)?;
    if value.len() > VALUE_BYTES_MAX {
        return Err(format!(
            "The value of {name} is longer than {VALUE_BYTES_MAX} bytes."
        ));
    }
    definition.check(value).map_err(|error| error.to_string())?;

    let value = value.trim();
    let invalid = |must: &str| {
        let value = shown(value);
        Err(format!(
            "Invalid value {value} for configuration {name}: {must}"
        ))
    };
    let number = value.parse::<i64>().unwrap_or_default();
    if let Some((range, settings)) = bounds.of(name)
        && !range.contains(&number)
    {
        let (least, most) = range.into_inner();
        return match name.starts_with("streams.") {
            // Kafka's wording, which its tests check.
            true => Err(format!(
                "{name} must be in the range {least} to {most} inclusive. See the broker's {settings}."
            )),
            false => invalid(&format!(
                "Value must be between {least} and {most} (see the broker's {settings})"
            )),
        };
    }
    match name {
        STANDBYS if number > standbys_max => Err(format!(
            "{name} must be less than or equal to {standbys_max}. See the broker config {STANDBYS_MAX}."
        )),
        WARMUPS if number > 20 => Err(format!("{name} must be less than or equal to 20")),
        TASK_OFFSET_INTERVAL if number < 15_000 => {
            Err(format!("{name} must be greater than or equal to 15000"))
        }
        ASSIGNOR if value != STICKY_ASSIGNOR => Err(format!(
            "{name} '{}' is not a registered task assignor. The only one is {STICKY_ASSIGNOR}.",
            shown(value)
        )),
        TAGS if parts(value).any(str::is_empty) => invalid("A tag must not be empty"),
        OFFSET_RESET if OffsetReset::parse(value).is_none() => {
            invalid("Value must be earliest, latest or by_duration:PnDTnHnMn.nS")
        }
        DEAD_LETTER_TOPIC if value.starts_with("__") => {
            invalid("The topic name must not start with __")
        }
        DEAD_LETTER_TOPIC if !value.is_empty() => {
            check_name(value).or_else(|error| invalid(&error.message))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_parse_as_in_java() {
        assert_eq!(parse_duration("PT1H"), Some(3_600_000));
        assert_eq!(parse_duration("p1dt2m3.5s"), Some(86_523_500));
        for invalid in ["", "P", "PT", "1H", "PT-1H", "PT1M1H", "P1W", "PT1.éS"] {
            assert_eq!(parse_duration(invalid), None, "{invalid}");
        }
        assert_eq!(parse_duration("P9223372036854775807D"), None);
    }

    #[test]
    fn the_backoff_doubles_up_to_its_limit() {
        let values = [("share.retry.backoff.ms".to_owned(), "100".to_owned())];
        let config = GroupConfig::resolve(&values.into());
        let delays = [1, 2, 3, 1_000].map(|deliveries| config.backoff_after(deliveries));
        assert_eq!(delays, [100, 200, 400, 300_000]);
    }
}
