//! Describes and alters the log levels of this broker (KIP-412).

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_configs::DescribeConfigsResourceResult;
use ottla_state::access::Operation;
use ottla_state::metadata::configs::ConfigOp;
use ottla_state::topic_config::ConfigType;

use super::alter::{ApiError, BROKER_LOGGER, Outcome, check_configs};
use crate::call::Call;

/// The config source `DYNAMIC_BROKER_LOGGER_CONFIG`, which Kafka reports for every logger.
const LOGGER_SOURCE: i8 = 6;

/// Checks that the client is authorized and that `broker` is the id of this broker.
fn check_resource(call: &Call, operation: Operation, broker: &str) -> Outcome {
    check_configs(call, operation, BROKER_LOGGER, broker)?;
    let me = call.context.broker.0;
    if broker == me.to_string() {
        return Ok(());
    }
    Err((
        ErrorCode::INVALID_REQUEST,
        format!("Unexpected broker id, expected {me}, but received {broker:?}"),
    ))
}

/// Returns every logger with its level.
pub(super) fn describe(
    call: &Call,
    broker: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    check_resource(call, Operation::DescribeConfigs, broker)?;
    let levels = call.context.loggers.get().map(|it| it.levels());
    let entry = |(name, level): (String, String)| DescribeConfigsResourceResult {
        name: name.into(),
        value: Some(level.into()),
        read_only: false,
        config_source: LOGGER_SOURCE,
        is_sensitive: false,
        synonyms: Vec::new(),
        config_type: ConfigType::String.code(),
        documentation: None,
    };
    Ok(levels.unwrap_or_default().into_iter().map(entry).collect())
}

/// Sets or resets log levels, until the broker restarts.
pub(super) fn alter(
    call: &Call,
    broker: &str,
    changes: &[(String, ConfigOp)],
    validate_only: bool,
) -> Outcome {
    check_resource(call, Operation::AlterConfigs, broker)?;
    let invalid = |why: &str| Err((ErrorCode::INVALID_REQUEST, why.to_owned()));
    let Some(loggers) = call.context.loggers.get() else {
        return invalid("The log levels of this broker cannot be changed.");
    };
    let mut levels = Vec::with_capacity(changes.len());
    for (name, change) in changes {
        let level = match change {
            ConfigOp::Set(level) => level.as_deref(),
            ConfigOp::Delete => None,
            ConfigOp::Append(_) | ConfigOp::Subtract(_) => {
                return invalid("A log level is not a list: it can only be set or deleted.");
            }
        };
        levels.push((name.as_str(), level));
    }

    loggers
        .alter(&levels, validate_only)
        .map_err(|why| (ErrorCode::INVALID_CONFIG, why))?;
    if !validate_only {
        for (name, level) in levels {
            let level = level.unwrap_or("its configured level");
            call.audit_change(format_args!(
                "set: logger {name} to {level} on broker {broker}"
            ));
        }
    }
    Ok(())
}
