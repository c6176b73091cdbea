//! Describes and alters client metrics subscriptions (resource type CLIENT_METRICS).

use ottla_protocol::messages::describe_configs::DescribeConfigsResourceResult;
use ottla_state::access::Operation;
use ottla_state::clients::{
    ClientChange, SUBSCRIPTION_CONFIGS, SUBSCRIPTIONS_MAX, Subscription, SubscriptionConfigs,
};
use ottla_state::metadata::configs::{ConfigOp, apply_changes};
use ottla_state::metadata::{ClusterMetadata, Record};
use ottla_state::topic_config::{Definition, Values};

use super::access::{check_name, invalid, too_many};
use super::alter::{ApiError, Outcome, change_failed, controller_error, denied};
use super::config_entry::{IncludeOptions, default_synonym, entry_of, synonym};
use crate::call::Call;

/// Kafka's code for the source `DYNAMIC_CLIENT_METRICS_CONFIG`.
const SUBSCRIPTION_SOURCE: i8 = 7;

fn check(call: &Call, operation: Operation, name: &str) -> Outcome {
    call.check_operator(operation).map_err(denied)?;
    match name {
        "" => Err(invalid(
            "Client metrics subscription name must not be empty",
        )),
        name => check_name(name).map_err(invalid),
    }
}

fn values(controller: &ClusterMetadata, name: &str) -> Values {
    let subscription = controller.clients().subscriptions.get(name);
    subscription.map(|it| it.values.clone()).unwrap_or_default()
}

/// Returns all configs of a subscription, which need not exist.
pub(super) fn describe(
    call: &Call,
    name: &str,
    detail: IncludeOptions,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    check(call, Operation::DescribeConfigs, name)?;
    let values = call.context.controller.read(|it| values(it, name));
    let describe = |definition: &Definition| {
        let own = values
            .get(definition.name)
            .map(|value| synonym(definition.name, value, SUBSCRIPTION_SOURCE));
        let default = default_synonym(definition.name, definition.default);
        entry_of(definition, vec![own.unwrap_or(default)], detail)
    };
    Ok(SUBSCRIPTION_CONFIGS.iter().map(describe).collect())
}

/// Changes a subscription's configs. With `replaces`, the unlisted ones are removed. A subscription
/// exists while it has a config.
pub(super) async fn alter(
    call: &Call,
    name: &str,
    changes: &[(String, ConfigOp)],
    replaces: bool,
    validate_only: bool,
) -> Outcome {
    check(call, Operation::AlterConfigs, name)?;
    let decide = |controller: &ClusterMetadata| {
        let present = values(controller, name);
        let base = if replaces {
            Values::new()
        } else {
            present.clone()
        };
        let find = |name: &str| {
            SUBSCRIPTION_CONFIGS
                .iter()
                .find(|it| it.name == name)
                .copied()
        };
        let values = apply_changes(base, changes, find).map_err(controller_error)?;
        Subscription::check(&values)?;
        if validate_only || values == present {
            return Ok((Vec::new(), None));
        }
        if present.is_empty() && controller.clients().subscriptions.len() >= SUBSCRIPTIONS_MAX {
            return Err(too_many("client metrics subscriptions", SUBSCRIPTIONS_MAX));
        }
        let configs = SubscriptionConfigs {
            name: name.to_owned(),
            values: values.clone(),
        };
        Ok((
            vec![Record::Client(ClientChange::Subscribed(configs))],
            Some(values),
        ))
    };

    let changed = call
        .context
        .controller
        .change(decide)
        .await
        .map_err(change_failed)?;
    if let Some(values) = changed {
        call.audit_change(format_args!(
            "set: client metrics subscription {name:?} to {values:?}"
        ));
        if !values.is_empty() && call.context.security.collector.is_none() {
            tracing::warn!(
                ?name,
                "a client metrics subscription has no effect until admin.otlp is set"
            );
        }
    }
    Ok(())
}
