//! Plans the topics that the target lacks.

use std::collections::BTreeMap;

use ottla_client::{Client, ClientError, TOPIC_RESOURCE};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_topics::CreatableTopic;
use ottla_state::topic_config::{self, Validator, Values};

use super::results::{Kind, Outcome, Results};
use crate::migrate::compatibility::why_ignored;
use crate::migrate::inventory::{Configs, Inventory};
use crate::migrate::source::describe_configs;
use crate::plan::{Plan, Topic, create_topics};

const PROBES_PER_REQUEST: usize = 20;

pub(super) struct Options<'a> {
    /// The topics to copy, or empty for all.
    pub(super) names: &'a [String],
    pub(super) replication_factor: Option<i16>,
    pub(super) skip_config: &'a [String],
}

pub(super) async fn plan(
    target: &mut Client,
    source: &Inventory,
    options: &Options<'_>,
    results: &mut Results,
) -> Result<Plan, ClientError> {
    let mut wanted = BTreeMap::new();
    for (name, topic) in &source.topics {
        if options.names.is_empty() || options.names.contains(name) {
            wanted.extend(
                topic
                    .configs
                    .as_ref()
                    .map(|configs| (name, (topic, configs))),
            );
        }
    }
    for name in options
        .names
        .iter()
        .filter(|name| !wanted.contains_key(name))
    {
        let reason = "the source has no such topic, or this client may not read its configs";
        results
            .add(Kind::Topics, Outcome::Failed, reason)
            .insert(name.clone());
    }

    let mut existing = Vec::new();
    for topic in target.metadata(None, false).await?.topics {
        let name = topic.name.as_deref().unwrap_or_default().to_owned();
        match wanted.remove(&name) {
            Some((it, _)) if it.partitions == topic.partitions.len() => existing.push(name),
            Some(_) => {
                let reason =
                    "the target has another partition count, so keys would map to other partitions";
                results
                    .add(Kind::Topics, Outcome::Failed, reason)
                    .insert(name);
            }
            None => {}
        }
    }
    for (name, present) in describe_configs(target, TOPIC_RESOURCE, &existing).await? {
        if let Some(configs) = source.topics.get(&name).and_then(|it| it.configs.as_ref()) {
            compare(name, configs, &present?, options, results);
        }
    }

    if wanted.is_empty() {
        return Ok(Plan::default());
    }
    let defaults = defaults(target, &Vec::from_iter(wanted.keys().copied())).await?;
    let (brokers, mut plan) = (target.brokers().len(), Plan::default());
    for (name, (topic, configs)) in wanted {
        let replicas = topic.replication_factor.min(brokers);
        if options.replication_factor.is_none() && replicas < topic.replication_factor {
            let reason = format!("the replication factor is {replicas}: one for each broker");
            results
                .add(Kind::Topics, Outcome::Adjusted, reason)
                .insert(name.clone());
        }
        let replicas = replicas.try_into().unwrap_or(i16::MAX);
        let copy = Topic {
            partitions: Some(topic.partitions.try_into().unwrap_or(i32::MAX)),
            replication_factor: Some(options.replication_factor.unwrap_or(replicas)),
            configs: overrides(name, configs, &defaults, options, results),
        };
        plan.create_topic(name, &copy);
    }
    Ok(plan)
}

/// Iterates over the effective configs that the copy should have, each with whether it is an
/// override. Omits lists of broker ids, and inherited values that have no effect.
fn relevant<'a>(
    configs: &'a Configs,
    skipped: &'a [String],
) -> impl Iterator<Item = (&'a String, &'a String, bool)> {
    let overrides = configs
        .overrides
        .iter()
        .map(|(name, value)| (name, value, true));
    let inherited = configs
        .inherited
        .iter()
        .map(|(name, value)| (name, value, false));
    overrides.chain(inherited).filter(|(name, _, is_override)| {
        let is_useless = topic_config::find(name).is_some_and(|it| {
            it.valid == Validator::Throttled || (!is_override && why_ignored(it).is_some())
        });
        !is_useless && !skipped.contains(name)
    })
}

/// Returns the overrides that give a new topic the same effective configs as in the source.
fn overrides(
    topic: &str,
    configs: &Configs,
    defaults: &Values,
    options: &Options<'_>,
    results: &mut Results,
) -> Values {
    let mut overrides = Values::new();
    for (name, value, is_override) in relevant(configs, options.skip_config) {
        let (is_set, reason) = match (defaults.get(name), is_override) {
            (Some(_), true) => (true, None),
            (Some(default), false) if default != value => {
                let reason = format!(
                    "{name}={value} is an override, because the target's default is {default}"
                );
                (true, Some(reason))
            }
            (None, true) => (
                false,
                Some(format!(
                    "{name} is omitted, because the target does not have it"
                )),
            ),
            (_, false) => (false, None),
        };
        if is_set {
            overrides.insert(name.clone(), value.clone());
        }
        if let Some(reason) = reason {
            results
                .add(Kind::Topics, Outcome::Adjusted, reason)
                .insert(topic.to_owned());
        }
    }
    overrides
}

fn compare(
    topic: String,
    wanted: &Configs,
    present: &Configs,
    options: &Options<'_>,
    results: &mut Results,
) {
    let different: Vec<&str> = relevant(wanted, options.skip_config)
        .filter(|(name, value, _)| present.get(name).is_some_and(|it| it != value.as_str()))
        .map(|(name, ..)| name.as_str())
        .collect();
    if different.is_empty() {
        results
            .add(Kind::Topics, Outcome::Unchanged, "")
            .insert(topic);
    } else {
        let reason = format!("the target keeps its own {}", different.join(", "));
        results
            .add(Kind::Topics, Outcome::Different, reason)
            .insert(topic);
    }
}

/// Returns the configs that a new topic gets, by validating creations until the target allows one.
async fn defaults(target: &mut Client, names: &[&String]) -> Result<Values, ClientError> {
    let topic = |name: &&String| CreatableTopic {
        name: name.as_str().into(),
        num_partitions: 1,
        replication_factor: -1,
        ..CreatableTopic::default()
    };
    let mut refusal = Ok(());
    for some in names.chunks(PROBES_PER_REQUEST) {
        for result in create_topics(target, some.iter().map(topic).collect(), true).await? {
            let what = format!("validating topic {}", result.name);
            let checked =
                ClientError::check(&what, result.error_code, result.error_message.as_deref())
                    .and_then(|()| ClientError::check(&what, result.topic_config_error_code, None));
            let configs = result.configs.iter().flatten();
            let defaults = Values::from_iter(
                configs
                    .filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string()))),
            );
            if checked.is_ok() && !defaults.is_empty() {
                return Ok(defaults);
            }
            refusal = refusal.and(checked);
        }
    }
    refusal?;
    // Without the defaults, every config would be omitted as unknown.
    let what = "reading the default topic configs";
    ClientError::check(what, ErrorCode::UNSUPPORTED_VERSION, None).map(|()| Values::new())
}
