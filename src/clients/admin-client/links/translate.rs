//! Turns the topic configs of any Kafka-protocol broker into Ottla's. Links, `verify` and `migrate` share
//! this, so that they agree.

use ottla_state::topic_config::{self, Values};

/// What applications depend on. Replication, tiering and durability stay local.
pub(super) const SYNCED: [&str; 19] = [
    "cleanup.policy",
    "compression.gzip.level",
    "compression.type",
    "compression.zstd.level",
    "delete.retention.ms",
    "errors.deadletterqueue.group.enable",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "ottla.retention.queues",
    "ottla.retention.wait.for.queues",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];
/// Before Kafka 3.6, this was the only limit on timestamps.
pub const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_LIMITS: [&str; 2] = [
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
];
/// With another value than the source's, these could delete records.
const DELETING: [&str; 5] = [
    "cleanup.policy",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// The synced configs of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Translated {
    /// The values that make a topic of Ottla behave like the source's.
    pub values: Values,
    /// The configs for which there is no such value, with the source's. They cannot delete records.
    pub omitted: Values,
}

/// Translates a topic's effective configs. Fails if a value that decides about deletions has no equivalent.
pub fn translate(source: &Values) -> Result<Translated, String> {
    let mut translated = Translated::default();
    for name in SYNCED {
        let Some(value) = equivalent(name, source) else {
            continue;
        };
        let definition = topic_config::find(name).expect("synced configs are defined");
        match definition.check(&value) {
            Ok(()) => translated.values.insert(name.to_owned(), value),
            Err(why) if DELETING.contains(&name) => {
                return Err(format!("{why}: change it at the source"));
            }
            Err(_) => translated.omitted.insert(name.to_owned(), value),
        };
    }
    Ok(translated)
}

fn equivalent(name: &str, source: &Values) -> Option<String> {
    let number = |name: &str| source.get(name)?.trim().parse::<i128>().ok();
    let unlimited_if_negative = |it: i128| {
        let limit = i64::try_from(it).ok().filter(|it| *it >= 0);
        limit.unwrap_or(i64::MAX)
    };
    let translated = match name {
        // Kafka 3.6 to 3.9 apply the older config unless the newer one is set.
        _ if TIMESTAMP_LIMITS.contains(&name) => {
            let limits =
                [name, TIMESTAMP_DIFFERENCE].map(|it| number(it).map(unlimited_if_negative));
            let set = limits.into_iter().flatten().find(|it| *it != i64::MAX);
            Some(set.unwrap_or(i64::MAX))
        }
        "delete.retention.ms" | "max.compaction.lag.ms" | "segment.ms" => {
            number(name).map(unlimited_if_negative)
        }
        "retention.bytes" | "retention.ms" => {
            number(name).map(|it| i64::try_from(it).map_or(-1, |it| it.max(-1)))
        }
        "max.message.bytes" | "segment.bytes" => {
            number(name).map(|it| unlimited_if_negative(it).min(i32::MAX.into()))
        }
        "compression.type" if source.get(name)? == "none" => {
            return Some("uncompressed".to_owned());
        }
        _ => None,
    };
    (translated.map(|it| it.to_string())).or_else(|| source.get(name).cloned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: &str = "9223372036854775807";

    fn values(pairs: &[(&str, &str)]) -> Values {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        pairs.iter().map(owned).collect()
    }

    #[test]
    fn other_brokers_values_get_their_equivalents() {
        let [after, before] = TIMESTAMP_LIMITS;
        for (source, name, expected) in [
            (
                &[("delete.retention.ms", "-1")][..],
                "delete.retention.ms",
                MAX,
            ),
            (
                &[("retention.bytes", "18446744073709551615")],
                "retention.bytes",
                "-1",
            ),
            (&[("retention.ms", "-5")], "retention.ms", "-1"),
            (
                &[("segment.bytes", "4294967296")],
                "segment.bytes",
                "2147483647",
            ),
            (
                &[("compression.type", "none")],
                "compression.type",
                "uncompressed",
            ),
            (&[], after, MAX),
            (&[(TIMESTAMP_DIFFERENCE, "5")], before, "5"),
            (&[(TIMESTAMP_DIFFERENCE, "5"), (after, MAX)], after, "5"),
            (&[(TIMESTAMP_DIFFERENCE, "5"), (after, "9")], after, "9"),
        ] {
            let translated = translate(&values(source)).unwrap();
            assert_eq!(translated.values[name], expected, "{source:?}");
            assert_eq!(translate(&translated.values), Ok(translated));
        }
    }

    #[test]
    fn only_a_value_that_could_delete_records_is_an_error() {
        let harmless = values(&[
            ("min.cleanable.dirty.ratio", "-1"),
            ("segment.bytes", "100"),
        ]);
        assert_eq!(translate(&harmless).unwrap().omitted, harmless);
        for name in DELETING {
            let error = translate(&values(&[(name, "other")])).unwrap_err();
            assert!(error.contains(name), "{error}");
        }
    }
}
