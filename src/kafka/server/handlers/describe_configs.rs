//! DescribeConfigs: returns topic, broker and group configs, with their sources (KIP-226).

use std::collections::{BTreeSet, HashSet};

use ottla_base::ids::BrokerId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extension::ENFORCE;
use ottla_protocol::messages::create_topics::CreatableTopicConfigs;
use ottla_protocol::messages::describe_configs::{
    DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResult,
    DescribeConfigsSynonym,
};
use ottla_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::broker_config::{self, DynamicConfigs};
use ottla_state::metadata::configs::DRAIN;
use ottla_state::metadata::names::check_stored_name;
use ottla_state::topic_config::{
    BrokerValues, ConfigType, ConfigValue, DEFINITIONS, Definition, Source, Values,
};
use ottla_state::{group_config, topic_config};

use super::alter::{
    BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC, check_configs, controller_error,
};
use super::config_entry::{IncludeOptions, default_synonym, entry_of, synonym};
use super::derived_configs::{self, DerivedConfig};
use super::tenant_configs;
use super::{broker_loggers, group_configs, subscription_configs};
use crate::call::Call;
use crate::configs::{BrokerConfig, DEFAULT_REPLICATION, default_replication_factor};
use crate::context::Context;
use crate::throttle;

/// Handles one DescribeConfigs request.
pub async fn handle(call: &Call, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
    let detail = IncludeOptions {
        synonyms: request.include_synonyms,
        documentation: request.include_documentation,
    };
    // Describe each resource only once even if it is listed repeatedly, because a result is
    // hundreds of times larger than the resource name.
    let mut seen = HashSet::new();
    let mut resources = request.resources;
    resources
        .retain(|resource| seen.insert((resource.resource_type, resource.resource_name.clone())));

    let results = resources.into_iter().map(|resource| {
        let allowed = || {
            let checked = check_configs(
                call,
                Operation::DescribeConfigs,
                resource.resource_type,
                &resource.resource_name,
            );
            checked.map_err(|(code, message)| (code, Some(message)))
        };
        let described = match resource.resource_type {
            TOPIC => allowed().and_then(|()| topic(call, &resource.resource_name, detail)),
            BROKER => allowed()
                .and_then(|()| broker(call, &resource, detail))
                .map(|it| tenant_configs::of_broker(call, it)),
            BROKER_LOGGER => broker_loggers::describe(call, &resource.resource_name)
                .map_err(|(code, message)| (code, Some(message))),
            CLIENT_METRICS => subscription_configs::describe(call, &resource.resource_name, detail)
                .map_err(|(code, message)| (code, Some(message))),
            GROUP => group_configs::describe(call, &resource.resource_name, detail)
                .map_err(|(code, message)| (code, Some(message))),
            other => Err((
                ErrorCode::INVALID_REQUEST,
                Some(format!("Unsupported resource type: {other}")),
            )),
        };
        result(call, resource, described)
    });
    let mut results: Vec<_> = results.collect();
    results.sort_by_key(|result| is_denied(result.error_code));
    DescribeConfigsResponse {
        results,
        ..Default::default()
    }
}

fn is_denied(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
            | ErrorCode::GROUP_AUTHORIZATION_FAILED
            | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
    )
}

type DescribeOutcome = Result<Vec<DescribeConfigsResourceResult>, (ErrorCode, Option<String>)>;

fn result(
    call: &Call,
    resource: DescribeConfigsResource,
    described: DescribeOutcome,
) -> DescribeConfigsResult {
    let (error_code, error_message, mut configs) = match described {
        Ok(configs) => (ErrorCode::NONE, None, configs),
        Err((code, message)) => (code, message, Vec::new()),
    };
    call.context
        .metrics
        .error(call.header.api.key(), error_code.0);

    if let Some(keys) = resource.configuration_keys.filter(|keys| !keys.is_empty()) {
        let keys: BTreeSet<_> = keys.into_iter().collect();
        configs.retain(|config| keys.contains(&config.name));
    }

    DescribeConfigsResult {
        error_code,
        // On success, Kafka returns an empty error message rather than null.
        error_message: Some(error_message.unwrap_or_default().into()),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
        configs,
    }
}

fn topic(call: &Call, name: &str, detail: IncludeOptions) -> DescribeOutcome {
    check_stored_name(name)
        .map_err(controller_error)
        .map_err(|(code, message)| (code, Some(message)))?;
    let context = &call.context;
    let found = context.controller.read(|controller| {
        let topic = controller.readable(name)?;
        let configs = tenant_configs::of_readable(topic);
        let broker = context.broker_values(controller);
        Some(
            DEFINITIONS
                .iter()
                .map(|definition| topic_entry(definition, &configs, broker, detail))
                .collect(),
        )
    });
    found.ok_or((ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None))
}

fn topic_entry(
    definition: &'static Definition,
    topic: &Values,
    broker: BrokerValues<'_>,
    detail: IncludeOptions,
) -> DescribeConfigsResourceResult {
    let found = topic_config::effective(definition, topic, broker);
    let synonyms = topic_config::synonyms(definition, topic, broker);
    let mut entry = entry(definition.name, found, definition.kind, &synonyms, detail);
    entry.read_only = is_hidden_from_mirroring(definition);
    entry.documentation = detail.documentation.then(|| definition.doc.into());
    entry
}

/// Returns whether a writable topic config is reported as read-only, which is true for all
/// `ottla.*` configs. MirrorMaker 2 copies every writable config to its target cluster, and Kafka
/// rejects all of a topic's configs if one of them is unknown.
fn is_hidden_from_mirroring(definition: &Definition) -> bool {
    definition.name.starts_with("ottla.")
}

fn entry(
    name: &str,
    found: ConfigValue<'_>,
    kind: ConfigType,
    synonyms: &[ConfigValue<'_>],
    detail: IncludeOptions,
) -> DescribeConfigsResourceResult {
    let listed = if detail.synonyms { synonyms } else { &[] };
    let listed = listed.iter().map(|synonym| DescribeConfigsSynonym {
        name: synonym.name.into(),
        value: Some(synonym.value.into()),
        source: synonym.source.code(),
    });
    DescribeConfigsResourceResult {
        name: name.into(),
        value: Some(found.value.trim().into()),
        read_only: false,
        config_source: found.source.code(),
        is_sensitive: false,
        synonyms: listed.collect(),
        config_type: kind.code(),
        documentation: None,
    }
}

/// Returns this broker's configs, or the cluster-wide defaults if the resource name is empty.
fn broker(
    call: &Call,
    resource: &DescribeConfigsResource,
    detail: IncludeOptions,
) -> DescribeOutcome {
    let (context, name) = (&call.context, &*resource.resource_name);
    let me = context.broker.0;
    let invalid = |message: String| (ErrorCode::INVALID_REQUEST, Some(message));
    if name.is_empty() {
        return Ok(context.controller.read(|controller| {
            let values = context.broker_values(controller).dynamic_default;
            let set = values.iter().filter_map(|(name, value)| {
                let kind = match throttle::rate(name) {
                    Some(_) => ConfigType::Long,
                    None => {
                        topic_config::find_by_broker_name(name)
                            .copied()
                            .or_else(|| broker_config::find(name))?
                            .kind
                    }
                };
                let found = ConfigValue {
                    name,
                    value,
                    source: Source::DynamicDefaultBroker,
                };
                Some(entry(name, found, kind, &[found], detail))
            });
            let on = ConfigValue {
                name: ENFORCE,
                value: "true",
                source: Source::DynamicDefaultBroker,
            };
            set.chain(
                controller
                    .access_in(call.namespace())
                    .is_enforced
                    .then(|| entry(ENFORCE, on, ConfigType::Boolean, &[on], detail)),
            )
            .collect()
        }));
    }

    let id = name
        .parse::<i32>()
        .map_err(|_| invalid(format!("Broker id must be an integer, but it is: {name}")))?;
    let keys = resource.configuration_keys.as_deref().unwrap_or_default();
    if id != me && !keys.is_empty() && keys.iter().all(|key| &**key == DRAIN) {
        // The controller stores the drain config, so any broker can report it for any other broker.
        return Ok(vec![drain_entry(context, BrokerId(id), detail)]);
    }
    if id != me {
        let message =
            format!("Unexpected broker id, expected {me} or empty string, but received {name}");
        return Err(invalid(message));
    }

    let mut entries: Vec<_> = context
        .broker_configs
        .iter()
        .filter(|config| broker_config::find(config.name).is_none())
        .map(|config| fixed_entry(config, detail))
        .collect();
    let rates = context.throttle.values();
    context.controller.read(|controller| {
        if let Some(unsaid) = entries
            .iter_mut()
            .find(|entry| is_unset_replication_factor(entry))
        {
            let value: Text = default_replication_factor(controller).to_string().into();
            unsaid
                .synonyms
                .iter_mut()
                .for_each(|synonym| synonym.value = Some(value.clone()));
            unsaid.value = Some(value);
        }
        let values = context.broker_values(controller);
        for definition in DEFINITIONS {
            entries.extend(default_entry(definition, values, detail));
        }
        for name in throttle::RATES {
            entries.extend(throttle_entry(name, &rates, values.dynamic_default, detail));
        }
        let dynamic = controller.dynamic_configs(context.broker);
        entries.extend(
            broker_config::definitions()
                .filter_map(|it| dynamic_entry(context, &it, dynamic, detail)),
        );
        let derived = derived_configs::all(context, controller);
        entries.extend(derived.iter().map(|config| derived_entry(config, detail)));
    });
    entries.push(drain_entry(context, context.broker, detail));
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

fn is_unset_replication_factor(entry: &DescribeConfigsResourceResult) -> bool {
    *entry.name == *DEFAULT_REPLICATION && entry.value.as_deref() == Some("")
}

/// Returns the entry for a dynamic config, which may override a key of the configuration file.
fn dynamic_entry(
    context: &Context,
    definition: &Definition,
    configs: DynamicConfigs<'_>,
    detail: IncludeOptions,
) -> Option<DescribeConfigsResourceResult> {
    let name = definition.name;
    let sources = [
        (configs.own, Source::DynamicBroker),
        (configs.defaults, Source::DynamicDefaultBroker),
    ];
    let set = sources
        .into_iter()
        .filter_map(|(values, source)| Some(synonym(name, values.get(name)?, source.code())));
    let mut synonyms: Vec<_> = set.collect();
    if synonyms.is_empty() && group_config::is_hidden_by_default(name) {
        return None;
    }
    synonyms.push(
        match context.broker_configs.iter().find(|it| it.name == name) {
            Some(file) if file.is_set => synonym(name, &file.value, Source::StaticBroker.code()),
            Some(file) => default_synonym(name, &file.value),
            None => default_synonym(name, definition.default),
        },
    );
    Some(entry_of(definition, synonyms, detail))
}

/// Returns the entry for a throttle rate, if it is set on this broker or as a cluster-wide default.
fn throttle_entry(
    name: &str,
    own: &Values,
    defaults: &Values,
    detail: IncludeOptions,
) -> Option<DescribeConfigsResourceResult> {
    let sources = [
        (own, Source::DynamicBroker),
        (defaults, Source::DynamicDefaultBroker),
    ];
    let synonyms = sources.into_iter().filter_map(|(values, source)| {
        let value = values.get(name)?;
        Some(ConfigValue {
            name,
            value,
            source,
        })
    });
    let synonyms: Vec<_> = synonyms.collect();
    let mut entry = entry(
        name,
        *synonyms.first()?,
        ConfigType::Long,
        &synonyms,
        detail,
    );
    let doc = "The maximum rate at which a broker sends (leader) or receives (follower) the data of \
               new replicas, in bytes per second.";
    entry.documentation = detail.documentation.then(|| doc.into());
    Some(entry)
}

fn derived_entry(config: &DerivedConfig, detail: IncludeOptions) -> DescribeConfigsResourceResult {
    let found = ConfigValue {
        name: config.name,
        value: &config.value,
        source: config.source,
    };
    let mut entry = entry(config.name, found, config.kind, &[found], detail);
    entry.read_only = true;
    entry.documentation = detail.documentation.then(|| config.doc.into());
    entry
}

/// Returns the entry for the config that drains a broker's replicas.
fn drain_entry(
    context: &Context,
    broker: BrokerId,
    detail: IncludeOptions,
) -> DescribeConfigsResourceResult {
    let value = context
        .controller
        .read(|controller| controller.broker_configs(broker).get(DRAIN).cloned());
    let default = ConfigValue {
        name: DRAIN,
        value: "false",
        source: Source::Default,
    };
    let set = value.as_deref().map(|value| ConfigValue {
        name: DRAIN,
        value,
        source: Source::DynamicBroker,
    });
    let synonyms: Vec<ConfigValue<'_>> = set.into_iter().chain([default]).collect();
    let mut entry = entry(DRAIN, synonyms[0], ConfigType::Boolean, &synonyms, detail);
    let doc = "Whether this broker's replicas are reassigned to other brokers and no new replicas \
               are placed on it.";
    entry.documentation = detail.documentation.then(|| doc.into());
    entry
}

/// Returns the broker's default for a topic config, if it has one.
fn default_entry(
    definition: &'static Definition,
    broker: BrokerValues<'_>,
    detail: IncludeOptions,
) -> Option<DescribeConfigsResourceResult> {
    let name = definition.broker_name?;
    let nothing = Values::new();
    let synonyms = topic_config::synonyms(definition, &nothing, broker);
    let default = ConfigValue {
        name,
        value: definition.default,
        source: Source::Default,
    };
    let found = synonyms.first().copied().unwrap_or(default);
    let mut entry = entry(name, found, definition.kind, &synonyms, detail);
    if synonyms.is_empty() {
        // The broker config has no default of its own, so the topic config's default applies.
        entry.value = None;
    }
    entry.documentation = detail.documentation.then(|| definition.doc.into());
    Some(entry)
}

/// Returns the entry for a static broker config, whose value comes from the configuration file or
/// is hard-coded.
fn fixed_entry(config: &BrokerConfig, detail: IncludeOptions) -> DescribeConfigsResourceResult {
    let source = if config.is_set {
        Source::StaticBroker
    } else {
        Source::Default
    };
    let found = ConfigValue {
        name: config.name,
        value: &config.value,
        source,
    };
    let mut entry = entry(config.name, found, config.kind, &[found], detail);
    entry.read_only = true;
    entry.documentation = detail.documentation.then(|| config.documentation().into());
    entry
}

/// Returns the configs of a newly created topic, for the CreateTopics response.
pub(super) fn of_new_topic(context: &Context, topic: &Values) -> Vec<CreatableTopicConfigs> {
    context.controller.read(|controller| {
        let broker = context.broker_values(controller);
        let entries = DEFINITIONS.iter().map(|definition| {
            let found = topic_config::effective(definition, topic, broker);
            CreatableTopicConfigs {
                name: definition.name.into(),
                value: Some(found.value.into()),
                read_only: is_hidden_from_mirroring(definition),
                config_source: found.source.code(),
                is_sensitive: false,
            }
        });
        entries.collect()
    })
}
