//! IncrementalAlterConfigs: sets, deletes, appends to or subtracts from single entries of a
//! configuration (KIP-339).

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extension::ENFORCE;
use ottla_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, AlterableConfig,
};
use ottla_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::configs::{ConfigOp, parse_throttle_rate};

use super::alter::{
    self, ApiError, BROKER, BROKER_LOGGER, CLIENT_METRICS, Confirm, GROUP, Outcome, TOPIC,
};
use super::{broker_loggers, enforce, group_configs, subscription_configs};
use crate::call::Call;
use crate::throttle::rate;

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Handles one IncrementalAlterConfigs request.
pub async fn handle(
    call: &Call,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let name =
        |resource: &AlterConfigsResource| (resource.resource_type, resource.resource_name.clone());
    let alter = |resource| change(call, resource, request.validate_only);
    let altered = alter::alter_each(call, request.resources, name, alter).await;
    let response = |((resource_type, resource_name), (error_code, error_message))| {
        AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
        }
    };
    IncrementalAlterConfigsResponse {
        responses: altered.into_iter().map(response).collect(),
        ..Default::default()
    }
}

async fn change(
    call: &Call,
    resource: AlterConfigsResource,
    validate_only: bool,
) -> Result<Confirm, ApiError> {
    let names = resource.configs.iter().map(|config| &*config.name);
    let confirm = match resource.resource_type {
        TOPIC | BROKER if !validate_only => Confirm::of(names),
        _ => Confirm::Nowhere,
    };
    commit(call, resource, validate_only).await?;
    Ok(confirm)
}

async fn commit(call: &Call, resource: AlterConfigsResource, validate_only: bool) -> Outcome {
    let names: Vec<&str> = resource
        .configs
        .iter()
        .map(|config| &*config.name)
        .collect();
    let nulls = resource
        .configs
        .iter()
        .filter(|config| config.config_operation != DELETE && config.value.is_none());
    alter::check_names(&names, nulls.map(|config| &*config.name))?;
    let (resource_type, name) = (resource.resource_type, &*resource.resource_name);

    if matches!(resource_type, BROKER_LOGGER | CLIENT_METRICS | GROUP) {
        let changes = resource.configs.iter().map(operation);
        let changes = changes.collect::<Result<Vec<_>, _>>()?;
        return match resource_type {
            BROKER_LOGGER => broker_loggers::alter(call, name, &changes, validate_only),
            CLIENT_METRICS => {
                subscription_configs::alter(call, name, &changes, false, validate_only).await
            }
            _ => {
                group_configs::alter(
                    call,
                    &resource.resource_name,
                    &changes,
                    false,
                    validate_only,
                )
                .await
            }
        };
    }

    // A tenant has its own switch, but none of the other broker configs.
    if call.namespace().is_empty() || (resource_type, name, &names[..]) != (BROKER, "", &[ENFORCE])
    {
        alter::check_resource(call, resource_type, name, &names)?;
    }
    if resource_type == BROKER && names.contains(&ENFORCE) {
        return match (&resource.configs[..], name) {
            ([one], "") if one.config_operation == DELETE => {
                enforce::set(call, "false", validate_only).await
            }
            ([one], "") if one.config_operation == SET => {
                enforce::set(
                    call,
                    one.value.as_deref().unwrap_or_default(),
                    validate_only,
                )
                .await
            }
            _ => Err((
                ErrorCode::INVALID_REQUEST,
                format!("{ENFORCE} must be set cluster-wide, without any other config."),
            )),
        };
    }

    // A broker's own throttle rates are kept in its memory, not in the controller.
    let is_rate = |config: &&AlterableConfig| {
        resource_type == BROKER && !name.is_empty() && rate(&config.name).is_some()
    };
    let (rates, others): (Vec<_>, Vec<_>) = resource.configs.iter().partition(is_rate);
    let rates = rates
        .into_iter()
        .map(parse_rate_change)
        .collect::<Result<Vec<_>, _>>()?;
    let changes = others
        .into_iter()
        .map(operation)
        .collect::<Result<Vec<_>, _>>()?;
    let decide = |controller: &ClusterMetadata, resource| {
        controller.decide_alter_configs(resource, &changes)
    };
    alter::change(call, (resource_type, name), validate_only, decide).await?;
    if !rates.is_empty() && !validate_only {
        call.context.throttle.change(&rates);
    }
    Ok(())
}

/// Parses a change to a replication throttle rate. Returns the config name and the new rate, or
/// `None` as the rate to remove the throttle.
fn parse_rate_change(config: &AlterableConfig) -> Result<(&'static str, Option<u64>), ApiError> {
    let name = rate(&config.name).expect("the caller passes only throttle configs");
    match (config.config_operation, config.value.as_deref()) {
        (DELETE, _) => Ok((name, None)),
        (SET, Some(value)) => parse_throttle_rate(name, value)
            .map(|rate| (name, Some(rate)))
            .map_err(alter::controller_error),
        _ => Err((
            ErrorCode::INVALID_REQUEST,
            format!("{name} is not a list: it can only be set or deleted."),
        )),
    }
}

fn operation(config: &AlterableConfig) -> Result<(String, ConfigOp), ApiError> {
    let value = config.value.as_deref().map(str::to_owned);
    let change = match config.config_operation {
        SET => ConfigOp::Set(value),
        DELETE => ConfigOp::Delete,
        APPEND => ConfigOp::Append(value),
        SUBTRACT => ConfigOp::Subtract(value),
        other => {
            return Err((
                ErrorCode::INVALID_REQUEST,
                format!("Unknown operations type {other}"),
            ));
        }
    };
    Ok((config.name.to_string(), change))
}
