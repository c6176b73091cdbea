//! Client metrics subscriptions (KIP-714), which select the clients that push metrics.

use std::collections::BTreeMap;

use ottla_base::printable::shown;
use ottla_protocol::error_code::ErrorCode;
use prost::Message;
use regex::Regex;

use crate::groups::consumer::compile;
use crate::topic_config::{ConfigType, Definition, Validator, Values, parts};

/// The maximum number of subscriptions. Every client is matched against each of them.
pub const SUBSCRIPTIONS_MAX: usize = 100;
/// The push interval of a subscription that sets none, and how often other clients ask again.
pub const DEFAULT_INTERVAL_MS: i32 = 300_000;
/// The properties of a client that a subscription can match.
pub const MATCH_KEYS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

const VALUE_BYTES_MAX: usize = 8 << 10;
const INTERVAL: &str = "interval.ms";
const MATCH: &str = "match";
const METRICS: &str = "metrics";

const fn list(name: &'static str, doc: &'static str) -> Definition {
    Definition {
        name,
        broker_name: None,
        broker_default: false,
        kind: ConfigType::List,
        default: "",
        valid: Validator::Any,
        doc,
    }
}

/// The configs of a subscription.
pub static SUBSCRIPTION_CONFIGS: &[Definition] = &[
    Definition {
        kind: ConfigType::Int,
        default: "300000",
        valid: Validator::Between(100, 3_600_000),
        ..list(INTERVAL, "The interval between a client's pushes.")
    },
    list(
        MATCH,
        "The clients that push, as KEY=REGEX items that must all match. Empty means all.",
    ),
    list(
        METRICS,
        "The prefixes of the names of the requested metrics, or * for all.",
    ),
];

/// The stored form of a subscription.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SubscriptionConfigs {
    /// The subscription's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The configs that are set.
    #[prost(btree_map = "string, string", tag = "2")]
    pub values: BTreeMap<String, String>,
}

/// A subscription with its patterns compiled.
#[derive(Clone, Debug)]
pub struct Subscription {
    /// The configs that are set.
    pub values: Values,
    /// The pattern for each of the [`MATCH_KEYS`], or `None` if the stored ones are invalid.
    patterns: Option<[Option<Regex>; 6]>,
}

impl PartialEq for Subscription {
    fn eq(&self, other: &Self) -> bool {
        self.values == other.values
    }
}

impl Eq for Subscription {}

impl Subscription {
    pub(super) fn stored(values: Values) -> Self {
        let patterns = compile_patterns(&values).ok();
        Self { values, patterns }
    }

    /// Validates the configs of a subscription.
    ///
    /// # Errors
    /// Returns Kafka's error code for the first problem, and a message.
    pub fn check(values: &Values) -> Result<(), (ErrorCode, String)> {
        for (name, value) in values {
            let Some(definition) = SUBSCRIPTION_CONFIGS.iter().find(|it| it.name == name) else {
                let why = format!(
                    "Unknown client metrics configuration: {}. Use {METRICS}, {INTERVAL} or {MATCH}.",
                    shown(name)
                );
                return Err((ErrorCode::INVALID_REQUEST, why));
            };
            if value.len() > VALUE_BYTES_MAX {
                let why = format!("The value of {name} is longer than {VALUE_BYTES_MAX} bytes.");
                return Err((ErrorCode::INVALID_CONFIG, why));
            }
            let code = match value.trim().parse::<i32>() {
                Ok(_) => ErrorCode::INVALID_REQUEST,
                Err(_) => ErrorCode::INVALID_CONFIG,
            };
            definition
                .check(value)
                .map_err(|error| (code, error.to_string()))?;
        }
        let patterns = compile_patterns(values);
        patterns
            .map(drop)
            .map_err(|why| (ErrorCode::INVALID_CONFIG, why))
    }

    /// Returns whether a client with these values for the [`MATCH_KEYS`] is subscribed.
    #[must_use]
    pub fn matches(&self, client: &[String; 6]) -> bool {
        self.patterns.as_ref().is_some_and(|patterns| {
            let mut pairs = patterns.iter().zip(client);
            pairs.all(|(pattern, value)| pattern.as_ref().is_none_or(|it| it.is_match(value)))
        })
    }

    /// Iterates over the prefixes of the requested metrics.
    pub fn metrics(&self) -> impl Iterator<Item = &str> {
        let metrics = self.values.get(METRICS).into_iter();
        metrics
            .flat_map(|list| parts(list))
            .filter(|it| !it.is_empty())
    }

    /// Returns the interval between pushes.
    #[must_use]
    pub fn interval_ms(&self) -> i32 {
        let interval = self
            .values
            .get(INTERVAL)
            .and_then(|it| it.trim().parse().ok());
        interval.unwrap_or(DEFAULT_INTERVAL_MS)
    }
}

fn compile_patterns(values: &Values) -> Result<[Option<Regex>; 6], String> {
    let mut patterns: [Option<Regex>; 6] = Default::default();
    for item in parts(values.get(MATCH).map_or("", String::as_str)) {
        let illegal =
            |why: &str| format!("Illegal client matching pattern: {}. {why}", shown(item));
        let (key, pattern) = item.split_once('=').unwrap_or_default();
        let slot = MATCH_KEYS.iter().position(|it| *it == key.trim());
        let Some(slot) = slot.filter(|slot| patterns[*slot].is_none()) else {
            let keys = MATCH_KEYS.join(", ");
            return Err(illegal(&format!(
                "Use KEY=REGEX, with each of these keys at most once: {keys}."
            )));
        };
        let pattern = compile(pattern.trim());
        patterns[slot] =
            Some(pattern.map_err(|_| illegal("The regular expression is invalid or too large."))?);
    }
    Ok(patterns)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(name: &str, value: &str) -> Values {
        [(name.to_owned(), value.to_owned())].into()
    }

    #[test]
    fn every_pattern_must_match_a_whole_value() {
        let subscription =
            Subscription::stored(values(MATCH, "client_id=pay-.*, client_source_port=9"));
        let matches = |id: &str, port: &str| {
            subscription.matches(&["", id, "", "", "", port].map(str::to_owned))
        };
        assert!(matches("pay-1", "9"));
        assert!(!matches("repay-1", "9") && !matches("pay-1", "99"));
    }

    #[test]
    fn invalid_configs_are_rejected() {
        for (name, value) in [
            ("metric", "*"),
            (INTERVAL, "99"),
            (INTERVAL, "1s"),
            (MATCH, "client_id"),
            (MATCH, "host=a"),
            (MATCH, "client_id=("),
            (MATCH, "client_id=a,client_id=b"),
        ] {
            assert!(
                Subscription::check(&values(name, value)).is_err(),
                "{name}={value}"
            );
        }
    }
}
