//! The impact of changing topic configs or their broker defaults.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::{Client, TOPIC_RESOURCE};
use ottla_notation::units::now_ms;
use ottla_protocol::messages::DescribeConfigsRequest;
use ottla_protocol::messages::describe_configs::{
    DescribeConfigsResource, DescribeConfigsResourceResult,
};
use ottla_protocol::messages::incremental_alter_configs::AlterableConfig;
use ottla_state::topic_config::{self, Definition, Source, Values, parts};

use super::count::{abbreviated, counted};
use super::inspector::{Inspector, until};
use super::retention::{Loss, TOPIC_CONFIGS};
use super::summary::Impact;
use crate::cluster_status::BROKER_RESOURCE;
use crate::configs::{APPEND, DELETE, DESCRIBE_BATCH_SIZE, SUBTRACT};
use crate::group_offsets::Partition;
use crate::leader_queries::{EARLIEST_LOCAL, LATEST};

/// The resources whose configs are changed.
#[derive(Clone, Copy, Debug)]
pub enum ConfigScope<'a> {
    /// These topics.
    Topics(&'a [&'a str]),
    /// One broker, or the cluster-wide default.
    Brokers(Option<i32>),
}

/// The part of a request that concerns retention.
struct RetentionChange<'a> {
    /// The level at which the values are set or deleted.
    source: Source,
    /// The changes by topic config name.
    configs: BTreeMap<&'static str, &'a AlterableConfig>,
    /// Whether the synonyms list every fallback. Kafka's omit `log.retention.hours`.
    has_all_synonyms: bool,
}

/// Returns the definition of a retention config, by its topic or broker name.
fn definition(name: &str) -> Option<&'static Definition> {
    let found = topic_config::find(name).or_else(|| topic_config::find_by_broker_name(name));
    found.filter(|it| TOPIC_CONFIGS.contains(&it.name))
}

impl RetentionChange<'_> {
    /// Returns the losses of a topic or broker with these configs.
    fn losses(&self, entries: Option<&Vec<DescribeConfigsResourceResult>>) -> Vec<Loss> {
        let compare = || {
            let (mut before, mut after) = (Values::new(), Values::new());
            for entry in entries? {
                if let Some(definition) = definition(&entry.name) {
                    let (old, new) = self.effective_values(definition, entry)?;
                    before.insert(definition.name.to_owned(), old);
                    after.insert(definition.name.to_owned(), new);
                }
            }
            Some(Loss::between(&before, &after))
        };
        compare().unwrap_or_else(|| vec![Loss::Unknown])
    }

    /// Returns a config's value before and after the change. A lower source code takes precedence.
    fn effective_values(
        &self,
        definition: &Definition,
        entry: &DescribeConfigsResourceResult,
    ) -> Option<(String, String)> {
        let fallback = |source: i8| {
            let synonym = entry.synonyms.iter().find(|it| it.source > source);
            let synonym = synonym.filter(|it| Some(&*it.name) == definition.broker_name);
            let is_default = self.has_all_synonyms || definition.name != "retention.ms";
            let value = synonym.and_then(|it| it.value.as_deref());
            value.or(is_default.then_some(definition.default))
        };
        let (level, mut source) = (self.source.code(), entry.config_source);
        let mut old = entry.value.as_deref().unwrap_or(definition.default);
        // The responding broker's override does not shield the other brokers from a new default.
        if self.source == Source::DynamicDefaultBroker && source == Source::DynamicBroker.code() {
            (old, source) = (fallback(source)?, level);
        }
        let is_overridden = (Source::Topic.code()..level).contains(&source);
        let Some(change) = self.configs.get(definition.name).filter(|_| !is_overridden) else {
            return Some((old.to_owned(), old.to_owned()));
        };

        let value = change.value.as_deref().unwrap_or_default();
        // Brokers edit the resource's own list, or else the built-in default.
        let list = parts(if source == level {
            old
        } else {
            definition.default
        });
        let others = list.filter(|it| !parts(value).any(|part| part == *it));
        let new = match change.config_operation {
            DELETE if source == level => fallback(level)?.to_owned(),
            DELETE => old.to_owned(),
            APPEND => Vec::from_iter(others.chain(parts(value))).join(","),
            SUBTRACT => Vec::from_iter(others).join(","),
            _ => value.to_owned(),
        };
        Some((old.to_owned(), new))
    }
}

/// Returns the impact of an IncrementalAlterConfigs request. It has effects whenever less is
/// retained than before, even if no record is old enough yet.
pub async fn of_config_change(
    client: &mut Client,
    scope: ConfigScope<'_>,
    changes: &[AlterableConfig],
) -> Impact {
    let mut inspector = Inspector::new(client).await;
    let any_broker = inspector.client.brokers().keys().next().copied();
    let (source, names, broker) = match scope {
        ConfigScope::Topics(names) => (Source::Topic, Some(names), None),
        ConfigScope::Brokers(None) => (Source::DynamicDefaultBroker, None, any_broker),
        ConfigScope::Brokers(id) => (Source::DynamicBroker, None, id),
    };
    let mut change = RetentionChange {
        source,
        configs: BTreeMap::new(),
        has_all_synonyms: inspector.has_queues,
    };
    for it in changes {
        // The broker rejects an invalid value, and a broker config's name on a topic.
        if let Some(definition) = definition(&it.name)
            && (it.name == definition.name) == names.is_some()
            && it
                .value
                .as_deref()
                .is_none_or(|it| definition.check(it).is_ok())
        {
            change.configs.insert(definition.name, it);
        }
    }
    if change.configs.is_empty() {
        return inspector.impact;
    }

    if let Some(id) = broker {
        let described = inspector
            .describe_configs(broker, BROKER_RESOURCE, &[id.to_string()])
            .await;
        for loss in change.losses(described.values().next()) {
            let effect = loss.describe("all topics without an override");
            inspector.impact.depend_on(loss);
            inspector.impact.effects.push(effect);
        }
    }
    if !inspector.select(names).await && names.is_none() {
        let effect = Loss::Unknown.describe("an unknown number of topics");
        inspector.impact.effects.push(effect);
    }
    if let Some(kind) = inspector.deselect_coordinator_topics() {
        let warning = format!("retention and compaction do not apply to {}", kind.topic());
        inspector.impact.warnings.push(warning);
    }
    let topics: Vec<String> = inspector.topics.keys().cloned().collect();
    let mut losses: BTreeMap<Loss, BTreeSet<String>> = BTreeMap::new();
    let mut add = |topic: &str, entries: Option<&Vec<_>>| {
        for loss in change.losses(entries) {
            losses.entry(loss).or_default().insert(topic.to_owned());
        }
    };
    for batch in topics.chunks(DESCRIBE_BATCH_SIZE) {
        let described = inspector
            .describe_configs(broker, TOPIC_RESOURCE, batch)
            .await;
        for topic in batch {
            add(topic, described.get(topic));
        }
    }
    // Each broker may have defaults of its own.
    let inherits =
        |it: &&AlterableConfig| it.config_operation == DELETE || it.name == "cleanup.policy";
    if names.is_some() && change.configs.values().any(inherits) {
        let brokers: Vec<i32> = inspector.client.brokers().keys().copied().collect();
        let mut is_complete = true;
        for id in brokers {
            for batch in topics.chunks(DESCRIBE_BATCH_SIZE) {
                let described = inspector.describe_configs(Some(id), TOPIC_RESOURCE, batch);
                let described = described.await;
                is_complete &= !described.is_empty();
                for (topic, entries) in described {
                    add(&topic, Some(&entries));
                }
            }
        }
        if !is_complete {
            let warning = "the defaults of some brokers could not be read, and may retain less";
            inspector.impact.warnings.push(warning.to_owned());
        }
    }
    inspector.add_losses(&losses).await;

    let mut impact = inspector.impact;
    if names.is_some() {
        impact.depend_on(&losses);
    } else if !impact.effects.is_empty() {
        let warning = "records are deleted from all affected topics, but counted only in those that you can see";
        impact.warnings.push(warning.to_owned());
    }
    impact
}

impl Inspector<'_> {
    /// Returns the retention configs of the resources that could be described. Without a `broker`,
    /// queries the controller, which has the latest changes.
    async fn describe_configs(
        &mut self,
        broker: Option<i32>,
        resource_type: i8,
        names: &[String],
    ) -> BTreeMap<String, Vec<DescribeConfigsResourceResult>> {
        let keys = (resource_type == TOPIC_RESOURCE).then(|| TOPIC_CONFIGS.map(Into::into));
        let resource = |name: &String| DescribeConfigsResource {
            resource_type,
            resource_name: name.as_str().into(),
            configuration_keys: keys.clone().map(Vec::from),
        };
        let request = DescribeConfigsRequest {
            resources: names.iter().map(resource).collect(),
            include_synonyms: true,
            include_documentation: false,
        };
        let response = match broker {
            Some(id) => until(self.deadline, self.client.call_broker(id, &request)).await,
            None => until(self.deadline, self.client.call_controller(&request)).await,
        };
        let results = response.and_then(Result::ok).unwrap_or_default().results;
        let described = results.into_iter().filter(|it| !it.error_code.is_error());
        described
            .map(|it| (it.resource_name.to_string(), it.configs))
            .collect()
    }

    /// Adds an effect for each loss, with the number of records in its topics.
    async fn add_losses(&mut self, losses: &BTreeMap<Loss, BTreeSet<String>>) {
        let affected: BTreeSet<&String> = losses.values().flatten().collect();
        self.topics.retain(|name, _| affected.contains(name));
        self.fetch_ranges().await;
        let sizes = match losses.keys().any(|it| matches!(it, Loss::Size { .. })) {
            true => self.fetch_sizes().await,
            false => BTreeMap::new(),
        };

        let now = now_ms();
        for (&loss, topics) in losses {
            let topics: &Vec<String> = &topics.iter().cloned().collect();
            let timestamp = match loss {
                Loss::Time { new: ms, .. }
                | Loss::QueueHold { retention_ms: ms }
                | Loss::TableHold { retention_ms: ms } => now.saturating_sub(ms).max(0),
                Loss::Tiering => EARLIEST_LOCAL,
                _ => LATEST,
            };
            self.fetch_offsets(timestamp).await;
            let records = self.records_before(topics, timestamp);
            let outcome = match loss {
                Loss::Time { .. } => format!("expires {} now", records.of("record")),
                Loss::Tiering => format!("deletes {}", records.of("remote record")),
                // The sizes of tiered partitions do not include their remote segments.
                Loss::Size {
                    new,
                    is_tiered: false,
                    ..
                } => {
                    let excess = self.sum(topics, |it| self.excess(it, *sizes.get(it)?, new));
                    format!("expires {} now", excess.qualified("about", "record"))
                }
                _ => format!("affects {}", records.qualified("up to", "record")),
            };
            let named = match &topics[..] {
                [only] => format!("topic {only}"),
                all => format!(
                    "{} ({})",
                    counted(all.len(), "topic"),
                    abbreviated(all.iter())
                ),
            };
            let effect = format!("{}, which {outcome}", loss.describe(&named));
            self.impact.effects.push(effect);
        }
        if losses
            .keys()
            .any(|it| !matches!(it, Loss::Backup | Loss::MissingReplicas))
        {
            self.warn_about_queues(|_| i64::MAX).await;
        }
    }

    /// Estimates the records beyond a size limit, assuming that all have the same size.
    fn excess(&self, partition: &Partition, bytes: i64, limit: i64) -> Option<i64> {
        let records = self.records_between(partition, 0, i64::MAX)?;
        let kept = i128::from(records) * i128::from(limit.min(bytes)) / i128::from(bytes.max(1));
        Some(records - i64::try_from(kept).ok()?)
    }
}
