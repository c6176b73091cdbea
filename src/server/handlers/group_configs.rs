//! Describes and alters the configs of a group (resource type GROUP).

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_configs::{
    DescribeConfigsResourceResult, DescribeConfigsSynonym,
};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::group_config::{
    self, Bounds, CONSUMER_HEARTBEAT, CONSUMER_SESSION, DEAD_LETTER_COPY, DEAD_LETTER_TOPIC,
    DEFINITIONS, GroupConfig,
};
use ottla_state::metadata::configs::ConfigOp;
use ottla_state::metadata::queues::GROUP_ID_BYTES_MAX;
use ottla_state::metadata::{ClusterMetadata, DeadLetterOwner, GroupSettings};
use ottla_state::topic_config::{Definition, Source, Values};

use super::alter::{ApiError, Outcome, change_failed, controller_error, denied};
use crate::call::Call;

/// Kafka's code for the source `DYNAMIC_GROUP_CONFIG`.
const GROUP_SOURCE: i8 = 8;

fn check_group(call: &Call, operation: Operation, group: &str) -> Outcome {
    call.check_group(operation, group).map_err(denied)?;
    if group.is_empty() || group.len() > GROUP_ID_BYTES_MAX {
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
    include_synonyms: bool,
    include_documentation: bool,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    check_group(call, Operation::DescribeConfigs, group)?;
    let values = call
        .context
        .controller
        .read(|it| settings(it, group))
        .values;

    let describe = |definition: &Definition| {
        let synonym = |value: &str, source| DescribeConfigsSynonym {
            name: definition.name.into(),
            value: Some(value.into()),
            source,
        };
        let own = values
            .get(definition.name)
            .map(|value| synonym(value, GROUP_SOURCE));
        let default = default_value(definition, &call.context.group_bounds);
        let synonyms: Vec<_> = own
            .into_iter()
            .chain([synonym(&default, Source::Default.code())])
            .collect();
        DescribeConfigsResourceResult {
            name: definition.name.into(),
            value: synonyms[0].value.clone(),
            config_source: synonyms[0].source,
            synonyms: if include_synonyms {
                synonyms
            } else {
                Vec::new()
            },
            config_type: definition.kind.code(),
            documentation: include_documentation.then(|| definition.doc.into()),
            ..Default::default()
        }
    };
    Ok(DEFINITIONS.iter().map(describe).collect())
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
    let enabled = controller.read(ClusterMetadata::check_queues_enabled);
    enabled.map_err(|why| (ErrorCode::UNSUPPORTED_VERSION, why))?;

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
        call.check_topic(Operation::Write, topic).map_err(why)?;
    }

    let decide = |metadata: &ClusterMetadata| {
        let present = settings(metadata, group);
        let values = apply(&present.values)?;
        group_config::check_change(&present.values, &values, &call.context.group_bounds)
            .map_err(|why| (ErrorCode::INVALID_CONFIG, why))?;
        let owner = match dead_letter_topic(&values) {
            None => None,
            Some(_) if !sets_dead_letters => present.owner,
            topic if topic == authorized => Some(DeadLetterOwner {
                principal: call.session.principal.name().to_owned(),
                address: call.peer.ip(),
                is_super: call.session.principal.is_super,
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

fn apply_changes(mut values: Values, changes: &[(String, ConfigOp)]) -> Result<Values, ApiError> {
    for (name, change) in changes {
        match change {
            ConfigOp::Set(Some(value)) => values.insert(name.clone(), value.trim().to_owned()),
            ConfigOp::Set(None) | ConfigOp::Delete => values.remove(name),
            ConfigOp::Append(_) | ConfigOp::Subtract(_) => {
                let why = format!(
                    "Can't APPEND to or SUBTRACT from key {name:?} because its type is not LIST."
                );
                return Err((ErrorCode::INVALID_CONFIG, why));
            }
        };
    }
    Ok(values)
}
