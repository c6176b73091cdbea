//! Describes and alters the configs of a group (resource type GROUP).

use ottla_base::namespace::local;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_configs::DescribeConfigsResourceResult;
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::group_config::{
    self, Bounds, CONSUMER_HEARTBEAT, CONSUMER_SESSION, DEAD_LETTER_COPY, DEAD_LETTER_TOPIC,
    DEFINITIONS, GroupConfig,
};
use ottla_state::metadata::configs::{self, ConfigOp};
use ottla_state::metadata::queues::GROUP_ID_BYTES_MAX;
use ottla_state::metadata::{ClusterMetadata, DeadLetterOwner, GroupSettings};
use ottla_state::topic_config::{Definition, Source, Values};

use super::alter::{ApiError, Outcome, change_failed, controller_error, denied};
use super::config_entry::{IncludeOptions, default_synonym, entry_of, synonym};
use crate::call::Call;

/// Kafka's code for the source `DYNAMIC_GROUP_CONFIG`.
const GROUP_SOURCE: i8 = 8;

fn check_group(call: &Call, operation: Operation, group: &str) -> Outcome {
    call.check_group(operation, group).map_err(denied)?;
    if !(1..=GROUP_ID_BYTES_MAX).contains(&local(group).len()) {
        let why =
            format!("The name of a group resource must be 1 to {GROUP_ID_BYTES_MAX} bytes long.");
        return Err((ErrorCode::INVALID_REQUEST, why));
    }
    Ok(())
}

fn settings(controller: &ClusterMetadata, group: &Text) -> GroupSettings {
    controller
        .queues()
        .settings(group)
        .cloned()
        .unwrap_or_default()
}

/// Returns all configs of a group, which need not exist.
pub(super) fn describe(
    call: &Call,
    group: &Text,
    detail: IncludeOptions,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    check_group(call, Operation::DescribeConfigs, group)?;
    let (values, defaults) = call.context.controller.read(|it| {
        (
            settings(it, group).values,
            it.default_broker_configs().clone(),
        )
    });

    let describe = |definition: &Definition| {
        let own = values
            .get(definition.name)
            .map(|value| synonym(definition.name, value, GROUP_SOURCE));
        let name = definition.broker_name.unwrap_or(definition.name);
        let dynamic = defaults
            .get(name)
            .map(|value| synonym(name, value, Source::DynamicDefaultBroker.code()));
        let mut synonyms: Vec<_> = own.into_iter().chain(dynamic).collect();
        if synonyms.is_empty() && group_config::is_hidden_by_default(definition.name) {
            return None;
        }
        synonyms.push(default_synonym(
            name,
            &default_value(definition, &call.context.group_bounds),
        ));
        Some(entry_of(definition, synonyms, detail))
    };
    Ok(DEFINITIONS.iter().filter_map(describe).collect())
}

fn default_value(definition: &Definition, bounds: &Bounds) -> String {
    match definition.name {
        CONSUMER_SESSION => bounds.consumer_session_ms.to_string(),
        CONSUMER_HEARTBEAT => bounds.consumer_heartbeat_ms.to_string(),
        _ => definition.default.to_owned(),
    }
}

/// Changes a group's configs. With `replaces`, the unlisted ones are reset to their defaults.
pub(super) async fn alter(
    call: &Call,
    group: &Text,
    changes: &[(String, ConfigOp)],
    replaces: bool,
    validate_only: bool,
) -> Outcome {
    check_group(call, Operation::AlterConfigs, group)?;
    let controller = &call.context.controller;

    let apply = |present: &Values| {
        apply_changes(
            if replaces {
                Values::new()
            } else {
                present.clone()
            },
            changes,
        )
    };
    let dead_letter_topic = |values: &Values| GroupConfig::resolve(values).dead_letter_topic;
    let sets_dead_letters = changes
        .iter()
        .any(|(name, _)| name == DEAD_LETTER_TOPIC || name == DEAD_LETTER_COPY);

    // ACLs cannot be checked under the controller's lock, so check that the topic is still the same.
    controller.catch_up().await;
    let authorized = dead_letter_topic(&apply(&controller.read(|it| settings(it, group)).values)?);
    if let Some(topic) = authorized.as_ref().filter(|_| sets_dead_letters) {
        let why = |code| {
            (
                code,
                format!("Setting the dead-letter configs needs Write on topic {topic:?}."),
            )
        };
        call.check_topic(Operation::Write, &call.qualify(topic))
            .map_err(why)?;
    }

    let decide = |metadata: &ClusterMetadata| {
        let present = settings(metadata, group);
        let values = apply(&present.values)?;
        group_config::check_change_with(
            &present.values,
            &values,
            metadata.default_broker_configs(),
            &call.context.group_bounds,
        )
        .map_err(|why| (ErrorCode::INVALID_CONFIG, why))?;
        let owner = match dead_letter_topic(&values) {
            None => None,
            Some(_) if !sets_dead_letters => present.owner,
            topic if topic == authorized => Some(DeadLetterOwner {
                principal: call.session.principal.local_name().to_owned(),
                address: call.peer.ip(),
                is_super: call.is_super,
            }),
            Some(_) => {
                let why = "The dead-letter topic was changed concurrently. Try again.";
                return Err((ErrorCode::INVALID_REQUEST, why.to_owned()));
            }
        };
        let settings = GroupSettings {
            values: values.clone(),
            owner,
        };
        let records = metadata
            .decide_group_configs(group, settings)
            .map_err(controller_error)?;
        Ok((
            if validate_only { Vec::new() } else { records },
            (present.values, values),
        ))
    };
    let (before, after) = controller.change(decide).await.map_err(change_failed)?;

    if !validate_only {
        for name in before.keys().filter(|name| !after.contains_key(*name)) {
            call.audit_change(format_args!("removed: {name} of group {group:?}"));
        }
        for (name, value) in after
            .iter()
            .filter(|(name, value)| before.get(*name) != Some(value))
        {
            call.audit_change(format_args!("set: {name}={value} of group {group:?}"));
        }
    }
    Ok(())
}

fn apply_changes(values: Values, changes: &[(String, ConfigOp)]) -> Result<Values, ApiError> {
    let mut values =
        configs::apply_changes(values, changes, |name| group_config::find(name).copied())
            .map_err(controller_error)?;
    values
        .values_mut()
        .for_each(|value| *value = value.trim().to_owned());
    Ok(values)
}
