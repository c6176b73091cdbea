//! Read-only broker configs that Kafka's tools look for, and whose values follow from other configs
//! or from the cluster's state.

use ottla_state::metadata::{ClusterMetadata, CoordinatorKind};
use ottla_state::topic_config::{self, ConfigType, ConfigValue, Source, Values};

use crate::configs::{
    COORDINATOR_PARTITIONS, COORDINATOR_TOPIC_CONFIGS, default_replication_factor,
};
use crate::context::Context;

const HOUR_MS: u64 = 3_600_000;
/// The Kafka authorizer whose rules Ottla follows.
pub(super) const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// A read-only config that can change while the broker runs.
pub(super) struct DerivedConfig {
    pub(super) name: &'static str,
    pub(super) value: String,
    pub(super) kind: ConfigType,
    pub(super) source: Source,
    pub(super) doc: &'static str,
}

impl DerivedConfig {
    fn number(name: &'static str, value: impl ToString, doc: &'static str) -> Self {
        Self {
            name,
            value: value.to_string(),
            kind: ConfigType::Int,
            source: Source::Default,
            doc,
        }
    }
}

/// Returns all derived configs of this broker.
pub(super) fn all(context: &Context, controller: &ClusterMetadata) -> Vec<DerivedConfig> {
    let no_overrides = Values::new();
    let in_hours = |name, topic_config, doc| {
        let found = effective(context, controller, topic_config, &no_overrides);
        DerivedConfig {
            source: found.source,
            ..DerivedConfig::number(name, hours(found.value), doc)
        }
    };
    let is_enforced = controller.access().is_enforced;
    let offsets = InternalTopic::of(context, controller, CoordinatorKind::Group);
    let transactions = InternalTopic::of(context, controller, CoordinatorKind::Transaction);
    vec![
        DerivedConfig {
            name: "authorizer.class.name",
            value: if is_enforced { AUTHORIZER } else { "" }.to_owned(),
            kind: ConfigType::String,
            source: if is_enforced {
                Source::StaticBroker
            } else {
                Source::Default
            },
            doc: "Kafka's standard authorizer if ACLs are enforced, and otherwise empty. Change \
                  it with `ottla acl enforce`.",
        },
        in_hours(
            "log.retention.hours",
            "retention.ms",
            "The default retention time, rounded up to hours. Set log.retention.ms to change it.",
        ),
        in_hours(
            "log.roll.hours",
            "segment.ms",
            "The default time span of a segment, rounded up to hours. Set log.roll.ms to change it.",
        ),
        DerivedConfig::number(
            "offsets.topic.num.partitions",
            offsets.partitions,
            "The number of partitions of __consumer_offsets, which is fixed.",
        ),
        DerivedConfig::number(
            "offsets.topic.replication.factor",
            offsets.replicas,
            "The replication factor of __consumer_offsets, which grows to 3 as brokers join.",
        ),
        DerivedConfig::number(
            "offsets.topic.segment.bytes",
            offsets.segment_bytes,
            "The topic config segment.bytes of __consumer_offsets.",
        ),
        DerivedConfig::number(
            "transaction.state.log.min.isr",
            transactions.min_isr,
            "The number of replicas that must have a write to __transaction_state, which is at \
             least a majority.",
        ),
        DerivedConfig::number(
            "transaction.state.log.num.partitions",
            transactions.partitions,
            "The number of partitions of __transaction_state, which is fixed.",
        ),
        DerivedConfig::number(
            "transaction.state.log.replication.factor",
            transactions.replicas,
            "The replication factor of __transaction_state, which grows to 3 as brokers join.",
        ),
        DerivedConfig::number(
            "transaction.state.log.segment.bytes",
            transactions.segment_bytes,
            "The topic config segment.bytes of __transaction_state.",
        ),
    ]
}

/// The settings that a coordinator's topic has, or would have if it were created now.
struct InternalTopic {
    partitions: usize,
    replicas: usize,
    min_isr: usize,
    segment_bytes: String,
}

impl InternalTopic {
    fn of(context: &Context, controller: &ClusterMetadata, kind: CoordinatorKind) -> Self {
        let (partitions, replicas, configs) = match controller.topic(kind.topic()) {
            Some(topic) => (
                topic.partitions.len(),
                topic.partitions.first().map_or(1, Vec::len),
                topic.configs.clone(),
            ),
            None => {
                let replicas = context.topics.replication_factor;
                let replicas = replicas.unwrap_or_else(|| default_replication_factor(controller));
                let configs = COORDINATOR_TOPIC_CONFIGS
                    .map(|(name, value)| (name.to_owned(), value.to_owned()));
                (
                    usize::try_from(COORDINATOR_PARTITIONS).unwrap_or(1),
                    usize::try_from(replicas).unwrap_or(1),
                    Values::from(configs),
                )
            }
        };
        let value = |name| effective(context, controller, name, &configs).value.trim();
        let min_isr: usize = value("min.insync.replicas").parse().unwrap_or(1);
        Self {
            partitions,
            replicas,
            min_isr: min_isr.min(replicas).max(replicas / 2 + 1),
            segment_bytes: value("segment.bytes").to_owned(),
        }
    }
}

fn effective<'a>(
    context: &'a Context,
    controller: &'a ClusterMetadata,
    name: &str,
    topic: &'a Values,
) -> ConfigValue<'a> {
    let definition = topic_config::find(name).expect("the config is defined");
    topic_config::effective(definition, topic, context.broker_values(controller))
}

/// Converts milliseconds to hours. Rounds up, because 0 would read as no retention at all.
fn hours(milliseconds: &str) -> i32 {
    match milliseconds.trim().parse::<u64>() {
        Ok(milliseconds) => i32::try_from(milliseconds.div_ceil(HOUR_MS)).unwrap_or(i32::MAX),
        Err(_) => -1,
    }
}
