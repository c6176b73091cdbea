//! Decides which config changes can lose records.

use ottla_notation::quantity::{format_duration, format_size};
use ottla_state::group_config::{
    DEAD_LETTER_COPY, DEAD_LETTER_TOPIC, RETENTION_HOLD, SUBSCRIPTION_ID,
};
use ottla_state::tables;
use ottla_state::topic_config::tiering::{BACKUP_ENABLE, REMOTE_ENABLE};
use ottla_state::topic_config::{
    BrokerValues, RETENTION_QUEUES, TopicConfig, Values, WAIT_FOR_QUEUES,
};

const RECORD_TTL: &str = "share.record.ttl.ms";

/// The topic configs that decide which records are kept. Their broker defaults do so too.
pub(super) const TOPIC_CONFIGS: [&str; 11] = [
    "cleanup.policy",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "unclean.leader.election.enable",
    BACKUP_ENABLE,
    REMOTE_ENABLE,
    RETENTION_QUEUES,
    tables::ENABLE,
    WAIT_FOR_QUEUES,
];

/// The group configs that decide which jobs are kept.
pub(super) const GROUP_CONFIGS: [&str; 5] = [
    DEAD_LETTER_COPY,
    DEAD_LETTER_TOPIC,
    RECORD_TTL,
    RETENTION_HOLD,
    SUBSCRIPTION_ID,
];

/// A way in which a topic keeps less than before. An old limit of `None` is unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Loss {
    Time {
        old: Option<i64>,
        new: i64,
    },
    Size {
        old: Option<i64>,
        new: i64,
        is_tiered: bool,
    },
    Compaction,
    CompactionDelay {
        config: &'static str,
        old: i64,
        new: i64,
    },
    QueueHold {
        retention_ms: i64,
    },
    TableHold {
        retention_ms: i64,
    },
    Tiering,
    Backup,
    MissingReplicas,
    /// The old or the new values could not be read.
    Unknown,
}

impl Loss {
    /// Compares a topic's effective configs before and after a change.
    pub(super) fn between(old: &Values, new: &Values) -> Vec<Self> {
        let none = &Values::new();
        let broker = BrokerValues {
            dynamic: none,
            dynamic_default: none,
            from_file: none,
        };
        let [before, after] = [old, new].map(|it| TopicConfig::resolve(it, broker));
        let mut losses = Vec::new();

        let [old, retention_ms] = [&before, &after].map(|it| it.retention_ms.filter(|_| it.delete));
        losses.extend(lowered(old, retention_ms).map(|new| Self::Time { old, new }));
        let [old, new] = [&before, &after].map(|it| it.retention_bytes.filter(|_| it.delete));
        let is_tiered = after.tiering.is_enabled;
        losses.extend(lowered(old, new).map(|new| Self::Size {
            old,
            new,
            is_tiered,
        }));

        if after.compact && !before.compact {
            losses.push(Self::Compaction);
        } else if after.compact {
            let (old, new) = (&before.compaction, &after.compaction);
            for (config, old, new) in [
                ("min.compaction.lag.ms", old.min_lag_ms, new.min_lag_ms),
                (
                    "delete.retention.ms",
                    old.delete_retention_ms,
                    new.delete_retention_ms,
                ),
            ] {
                losses.extend((new < old).then_some(Self::CompactionDelay { config, old, new }));
            }
        }

        let waits_for_fewer =
            after.waits_only_for_declared_queues && !before.waits_only_for_declared_queues;
        if before.waits_for_queues && (!after.waits_for_queues || waits_for_fewer) {
            losses.extend(retention_ms.map(|retention_ms| Self::QueueHold { retention_ms }));
        }
        if before.has_table && !after.has_table {
            losses.extend(retention_ms.map(|retention_ms| Self::TableHold { retention_ms }));
        }
        if before.tiering.is_enabled && !is_tiered {
            losses.push(Self::Tiering);
        }
        if before.compact && before.is_backed_up && !after.is_backed_up {
            losses.push(Self::Backup);
        }
        if after.accepts_loss && !before.accepts_loss {
            losses.push(Self::MissingReplicas);
        }
        losses
    }

    /// Describes the change for `topics`, such as `topic orders`.
    pub(super) fn describe(self, topics: &str) -> String {
        match self {
            Self::Time { old, new } => {
                let (old, new) = (old.map_or("forever".to_owned(), time), time(new));
                format!("shorten the retention of {topics} from {old} to {new}")
            }
            Self::Size { old, new, .. } => {
                let (old, new) = (old.map_or("unlimited".to_owned(), size), size(new));
                format!("lower the size limit of {topics} from {old} to {new} per partition")
            }
            Self::Compaction => format!("keep only the latest record of each key in {topics}"),
            Self::CompactionDelay { config, old, new } => {
                let (old, new) = (time(old), time(new));
                format!("shorten {config} of {topics} from {old} to {new}")
            }
            Self::QueueHold { .. } => format!("let retention delete unfinished jobs in {topics}"),
            Self::TableHold { .. } => {
                format!("let retention delete records of {topics} that are not in a table yet")
            }
            Self::Tiering => format!("disable tiered storage for {topics}"),
            Self::Backup => format!("disable the backup of {topics}"),
            Self::MissingReplicas => {
                format!("let {topics} continue without a missing data directory")
            }
            Self::Unknown => format!(
                "change the retention of {topics}, whose configs or defaults could not be read"
            ),
        }
    }
}

/// Describes how a group config's new value can lose jobs. `old` is `None` if it is unknown.
pub(super) fn group_loss(
    group: &str,
    config: &str,
    old: Option<&str>,
    new: &str,
) -> Option<String> {
    let becomes = |value: &str| {
        new.eq_ignore_ascii_case(value) && !old.is_some_and(|it| it.eq_ignore_ascii_case(value))
    };
    let limit = |value: &str| value.parse::<i64>().ok().filter(|it| *it >= 0);
    Some(match config {
        RECORD_TTL => {
            let ttl = time(lowered(old.and_then(limit), limit(new))?);
            format!("expire the jobs of queue {group} that are older than {ttl}")
        }
        RETENTION_HOLD if becomes("false") => {
            format!("let retention delete the jobs of queue {group}")
        }
        DEAD_LETTER_TOPIC if becomes("") => format!("discard the jobs of queue {group} that fail"),
        SUBSCRIPTION_ID if !new.is_empty() && old != Some(new) => {
            format!("let its next AMQP consumer replace subscription {group}")
        }
        DEAD_LETTER_COPY if becomes("false") => {
            format!("omit keys and values from the dead letters of queue {group}")
        }
        _ => return None,
    })
}

/// Returns the new limit if it is lower than the old one. `None` is unlimited.
fn lowered(old: Option<i64>, new: Option<i64>) -> Option<i64> {
    new.filter(|new| old.is_none_or(|old| *new < old))
}

/// Spells out minutes, because `6m` is also read as six months.
fn time(ms: i64) -> String {
    match format_duration(ms) {
        Some(text) if text.ends_with('m') => format!("{} min", ms / 60_000),
        Some(text) => text,
        None => format!("{ms} ms"),
    }
}

fn size(bytes: i64) -> String {
    format_size(bytes).unwrap_or_else(|| format!("{bytes} bytes"))
}

#[cfg(test)]
mod tests {
    use ottla_state::{group_config, topic_config};

    use super::*;

    /// These configs affect only new writes, delivery, or where and how soon the retention and
    /// cleanup policy are carried out.
    const HARMLESS: &str = "
        compression.gzip.level compression.lz4.level compression.type compression.zstd.level
        errors.deadletterqueue.group.enable file.delete.delay.ms flush.messages flush.ms
        follower.replication.throttled.replicas index.interval.bytes
        leader.replication.throttled.replicas local.retention.bytes local.retention.ms
        max.compaction.lag.ms max.message.bytes message.timestamp.after.max.ms
        message.timestamp.before.max.ms message.timestamp.type min.cleanable.dirty.ratio
        min.insync.replicas ottla.durability preallocate remote.log.copy.disable
        remote.log.delete.on.disable segment.bytes segment.index.bytes segment.jitter.ms segment.ms
        max.decompressed.message.bytes remote.copy.lag.bytes
        remote.copy.lag.ms ottla.table.commit.ms ottla.table.maintenance.enable
        ottla.table.snapshot.retention.ms ottla.table.value.format

        consumer.assignment.interval.ms consumer.heartbeat.interval.ms consumer.session.timeout.ms
        share.assignment.interval.ms share.assignment.mode share.auto.offset.reset
        share.delivery.count.limit share.heartbeat.interval.ms share.isolation.level share.ordering
        share.partition.max.record.locks share.record.limit.strict share.record.lock.duration.ms
        share.renew.acknowledge.enable share.retry.backoff.max.ms share.retry.backoff.ms
        share.schedule.enable share.session.timeout.ms";

    #[test]
    fn every_config_is_classified() {
        for it in topic_config::DEFINITIONS
            .iter()
            .chain(group_config::DEFINITIONS)
        {
            let can_lose = TOPIC_CONFIGS.contains(&it.name) || GROUP_CONFIGS.contains(&it.name);
            let is_harmless = topic_config::is_schema_config(it.name)
                || it.name.starts_with("streams.")
                || it.name.ends_with(".assignor.offload.enable")
                || HARMLESS.split_whitespace().any(|name| name == it.name);
            assert_ne!(can_lose, is_harmless, "can {} lose records?", it.name);
        }
    }

    #[test]
    fn only_a_change_that_keeps_less_is_a_loss() {
        let values = |text: &str| -> Values {
            let pairs = text.split(' ').filter_map(|it| it.split_once('='));
            pairs
                .map(|(name, value)| (name.into(), value.into()))
                .collect()
        };
        let (compact, tiered) = ("cleanup.policy=compact", "remote.storage.enable=true");
        let waits = "ottla.retention.wait.for.queues=true";
        for (old, change, expected) in [
            ("", "retention.ms=30", "from 7d to 30 ms"),
            ("", "retention.ms=360000", "from 7d to 6 min"),
            ("", "retention.ms=-1", ""),
            ("", "retention.bytes=10", "from unlimited to 10 bytes"),
            ("", "delete.retention.ms=1", ""),
            ("", compact, "only the latest record"),
            (compact, "retention.ms=30", ""),
            (compact, "cleanup.policy=compact,delete", "forever to 7d"),
            (compact, "delete.retention.ms=1", "from 1d to 1 ms"),
            (compact, "ottla.backup.enable=false", "disable the backup"),
            (tiered, "local.retention.ms=1", ""),
            (tiered, "remote.storage.enable=false", "disable tiered"),
            (waits, "ottla.retention.wait.for.queues=false", "jobs"),
            (waits, "ottla.retention.queues=declared", "jobs"),
            (
                "ottla.table.enable=true",
                "ottla.table.enable=false",
                "not in a table",
            ),
        ] {
            let losses = Loss::between(&values(old), &values(&format!("{old} {change}")));
            let text: String = losses.iter().map(|it| it.describe("t")).collect();
            assert_eq!(text.is_empty(), expected.is_empty(), "{change}: {text}");
            assert!(text.contains(expected), "{change}: {text}");
        }
    }
}
