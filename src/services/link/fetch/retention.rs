//! The configs by which a source deletes records.

use std::collections::BTreeMap;

use ottla_admin_client::links::topics::synced_configs;
use ottla_client::{Client, ClientError};
use ottla_state::topic_config::{TopicConfig, Values};

/// Each limit is `None` if the topic has none, or its `cleanup.policy` does not apply it.
#[derive(Clone, Copy, Default)]
pub(super) struct Retention {
    pub(super) ms: Option<i64>,
    pub(super) bytes: Option<i64>,
    /// `delete.retention.ms`.
    pub(super) tombstones_ms: Option<i64>,
}

impl Retention {
    /// Reads the source's configs, and omits the topics for which it returns an error.
    pub(super) async fn read(
        client: &mut Client,
        topics: &[&str],
    ) -> Result<BTreeMap<String, Self>, ClientError> {
        let all = synced_configs(client, topics).await?.into_iter();
        let known = all.filter_map(|(name, configs)| Some((name, Self::parse(&configs.ok()?))));
        Ok(known.collect())
    }

    fn parse(configs: &Values) -> Self {
        let limit = |policy: &str, name: &str| {
            let value: i64 = configs.get(name)?.parse().ok()?;
            (value >= 0 && configs["cleanup.policy"].contains(policy)).then_some(value)
        };
        Self {
            ms: limit("delete", "retention.ms"),
            bytes: limit("delete", "retention.bytes"),
            tombstones_ms: limit("compact", "delete.retention.ms"),
        }
    }

    /// Returns the lower limits, because the source may have applied an `earlier` one since.
    pub(super) fn or_lower(self, earlier: Self) -> Self {
        let lower = |one: Option<i64>, other| one.into_iter().chain(other).min();
        Self {
            ms: lower(self.ms, earlier.ms),
            bytes: lower(self.bytes, earlier.bytes),
            ..self
        }
    }

    /// Returns a mirror's own configs, which may be outdated.
    pub(super) fn of_mirror(config: &TopicConfig) -> Self {
        Self {
            ms: config.retention_ms.filter(|_| config.delete),
            bytes: config.retention_bytes.filter(|_| config.delete),
            tombstones_ms: config
                .compact
                .then_some(config.compaction.delete_retention_ms),
        }
    }
}
