//! Shared code for AlterConfigs and IncrementalAlterConfigs, and the conversion of controller
//! rejections into error responses.

use std::collections::BTreeSet;

use ottla_base::ids::BrokerId;
use ottla_controller::handle::ChangeError;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::broker_config::{CONNECTIONS, DynamicConfigs};
use ottla_state::group_config;
use ottla_state::metadata::configs::DRAIN;
use ottla_state::metadata::{ClusterMetadata, ControllerError, Record, Resource};
use ottla_state::topic_config::{DURABILITY, Values};

use crate::call::Call;
use crate::error;

pub(super) const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;
pub(super) const BROKER_LOGGER: i8 = 8;
pub(super) const CLIENT_METRICS: i8 = 16;
pub(super) const GROUP: i8 = 32;
/// An admin client connects to a broker once to bootstrap, and once for its request.
const ADMIN_CONNECTIONS: usize = 2;

/// An error code and a human-readable error message.
pub(super) type ApiError = (ErrorCode, String);
/// The outcome of the changes to one resource.
pub(super) type Outcome = Result<(), ApiError>;

/// The brokers whose replicas must have applied a committed change before it is reported as
/// successful.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Confirm {
    /// As in Kafka, the commit suffices.
    Nowhere,
    /// Every replica decides for itself whether to sync, so durability needs all reachable brokers.
    Everywhere,
}

impl Confirm {
    /// Returns what a change to the configs in `names` needs.
    pub(super) fn of<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        match names.into_iter().any(|name| name == DURABILITY) {
            true => Self::Everywhere,
            false => Self::Nowhere,
        }
    }
}

/// Converts a controller rejection into an error code and message.
pub(super) fn controller_error(refusal: ControllerError) -> ApiError {
    (error::controller(refusal.kind), refusal.message)
}

/// Pairs an authorization or quota error code with its message. The messages match Kafka's, because
/// clients display them.
pub(super) fn denied(code: ErrorCode) -> ApiError {
    let why = match code {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => "Topic authorization failed.",
        ErrorCode::GROUP_AUTHORIZATION_FAILED => "Group authorization failed.",
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => "Cluster authorization failed.",
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => {
            "Transactional Id authorization failed."
        }
        other => other.meaning(),
    };
    (code, why.to_owned())
}

/// Authorizes a config operation: against the topic for a topic resource, and against the cluster
/// otherwise.
pub(super) fn check_configs(
    call: &Call,
    operation: Operation,
    resource_type: i8,
    name: &str,
) -> Outcome {
    if resource_type == TOPIC {
        call.check_topic(operation, name)
    } else if (resource_type, operation) == (BROKER, Operation::DescribeConfigs) {
        call.check_cluster(operation)
    } else {
        call.check_operator(operation)
    }
    .map_err(denied)
}

/// Converts a failed controller change into an error code and message.
pub(super) fn change_failed(failure: ChangeError<ApiError>) -> ApiError {
    match failure {
        ChangeError::Refused(refused) => refused,
        // Clients retry on `NOT_CONTROLLER`, either on this broker or on another one.
        ChangeError::Unavailable(unavailable) => {
            (ErrorCode::NOT_CONTROLLER, unavailable.to_string())
        }
    }
}

/// Alters each resource of a request in order, and rejects resources that are listed more than
/// once. Returns each resource's type and name with its error code and message.
pub(super) async fn alter_each<R, F: Future<Output = Result<Confirm, ApiError>>>(
    call: &Call,
    resources: Vec<R>,
    name: fn(&R) -> (i8, Text),
    alter: impl Fn(R) -> F,
) -> Vec<((i8, Text), (ErrorCode, Option<Text>))> {
    let named: Vec<_> = resources.iter().map(name).collect();
    let repeated = repeated(&named);
    let controller = &call.context.controller;
    let before = controller.read(ClusterMetadata::version);
    let mut altered = Vec::with_capacity(named.len());
    for (resource, name) in resources.into_iter().zip(named) {
        let outcome = match repeated.contains(&name) {
            true => Err((
                ErrorCode::INVALID_REQUEST,
                "Each resource must appear at most once.".to_owned(),
            )),
            false => alter(resource).await,
        };
        altered.push((name, outcome));
    }

    let version = controller.read(ClusterMetadata::version);
    let mut applied = Ok(());
    if altered.iter().any(|(_, it)| *it == Ok(Confirm::Everywhere)) {
        // Wait even if nothing has changed, because this may be the retry of a request that timed out.
        applied = controller.confirm_durability().await;
    }
    if applied.is_ok() && version != before {
        // The client's next request to this broker should see the new configs.
        controller.wait_reconciled(version).await;
    }

    let confirm = |needed| match needed {
        Confirm::Nowhere => Ok(()),
        Confirm::Everywhere => applied.map_err(not_applied),
    };
    altered
        .into_iter()
        .map(|(name, outcome)| (name, into_result(call, outcome.and_then(confirm))))
        .collect()
}

fn not_applied(broker: BrokerId) -> ApiError {
    (
        ErrorCode::REQUEST_TIMED_OUT,
        format!("The change is committed, but broker {broker} has not applied it yet."),
    )
}

/// Splits the items of a request into those that pass `check` and those that `check` rejects.
pub(super) fn partition_by_check<T: Clone>(
    parts: &[T],
    check: impl Fn(&T) -> Outcome,
) -> (Vec<T>, Vec<(T, ApiError)>) {
    let (mut admitted, mut refusals) = (Vec::new(), Vec::new());
    for part in parts {
        match check(part) {
            Ok(()) => admitted.push(part.clone()),
            Err(why) => refusals.push((part.clone(), why)),
        }
    }
    (admitted, refusals)
}

/// Returns the resources that are listed more than once.
fn repeated(named: &[(i8, Text)]) -> BTreeSet<(i8, Text)> {
    let mut seen = BTreeSet::new();
    named
        .iter()
        .filter(|resource| !seen.insert(*resource))
        .cloned()
        .collect()
}

/// Converts an outcome into an error code and message, and records any error in the metrics.
pub(super) fn into_result(call: &Call, outcome: Outcome) -> (ErrorCode, Option<Text>) {
    match outcome {
        Ok(()) => (ErrorCode::NONE, None),
        Err((code, mut message)) => {
            call.context.metrics.error(call.header.api.key(), code.0);
            // The message may quote names from the request, so truncate it to fit the string type
            // of the oldest API versions.
            message.truncate(message.floor_char_boundary(16 << 10));
            (code, Some(message.into()))
        }
    }
}

/// Rejects duplicate config keys, and the keys in `nulls`, which need a value but have none.
pub(super) fn check_names<'a>(names: &[&str], nulls: impl Iterator<Item = &'a str>) -> Outcome {
    let distinct: BTreeSet<_> = names.iter().collect();
    if distinct.len() < names.len() {
        return Err((
            ErrorCode::INVALID_REQUEST,
            "Error due to duplicate config keys".to_owned(),
        ));
    }
    let nulls: Vec<_> = nulls.collect();
    match nulls.is_empty() {
        true => Ok(()),
        false => Err((
            ErrorCode::INVALID_REQUEST,
            format!("Null value not supported for : {}", nulls.join(", ")),
        )),
    }
}

/// Checks that the resource type has configs and that the client is authorized to alter them.
///
/// As in Kafka, a broker resource must refer to this broker. The exception is `DRAIN`, which can be
/// set for any broker because the controller stores it. This lets an operator drain a broker that
/// is down.
pub(super) fn check_resource(
    call: &Call,
    resource_type: i8,
    name: &str,
    configs: &[&str],
) -> Outcome {
    let invalid = |message: String| Err((ErrorCode::INVALID_REQUEST, message));
    let me = call.context.broker.0;
    let checked = match (resource_type, name) {
        (TOPIC, _) | (BROKER, "") => Ok(()),
        (BROKER, name) => match name.parse::<i32>() {
            Ok(id)
                if id == me
                    || !configs.is_empty() && configs.iter().all(|config| *config == DRAIN) =>
            {
                Ok(())
            }
            Ok(_) => invalid(format!(
                "Unexpected broker id, expected {me}, but received {name}"
            )),
            Err(_) => invalid(format!("Node id must be an integer, but it is: {name}")),
        },
        (other, _) => invalid(format!("Unknown resource type {other}")),
    };
    checked.and_then(|()| check_configs(call, Operation::AlterConfigs, resource_type, name))?;

    // Draining reassigns replicas, so it needs the same permission as a reassignment.
    let drains = resource_type == BROKER && configs.contains(&DRAIN);
    if drains {
        check_configs(call, Operation::Alter, resource_type, name)
    } else {
        Ok(())
    }
}

/// Changes a resource's configs, or only validates the change if `validate_only` is set. Returns
/// the names of the configs that changed.
pub(super) async fn change(
    call: &Call,
    (resource_type, name): (i8, &str),
    validate_only: bool,
    decide: impl Fn(&ClusterMetadata, Resource) -> Result<Vec<Record>, ControllerError> + Sync,
) -> Result<Vec<String>, ApiError> {
    let changed = call.context.controller.change(|controller| {
        let resource = controller
            .find_resource(resource_type, name)
            .map_err(controller_error)?;
        let records = decide(controller, resource).map_err(controller_error)?;
        if resource == Resource::AllBrokers {
            check_group_defaults(call, controller, &records)?;
        }
        check_caller_can_return(call, controller, resource, &records)?;
        let records = if validate_only { Vec::new() } else { records };
        Ok((records.clone(), records))
    });

    let of = if resource_type == TOPIC {
        "topic"
    } else {
        "broker"
    };
    // Values are safe to write to the audit log: only known configs get this far, and none of them
    // is secret.
    let mut keys = Vec::new();
    for record in changed.await.map_err(change_failed)? {
        match record {
            Record::ConfigSet {
                name: key, value, ..
            } => {
                call.audit_change(format_args!("set: {key}={value} of {of} {name:?}"));
                keys.push(key);
            }
            Record::ConfigRemoved { name: key, .. } => {
                call.audit_change(format_args!("removed: {key} of {of} {name:?}"));
                keys.push(key);
            }
            _ => {}
        }
    }
    Ok(keys)
}

fn applied(present: &Values, records: &[Record]) -> Values {
    let mut values = present.clone();
    for record in records {
        match record {
            Record::ConfigSet { name, value, .. } => values.insert(name.clone(), value.clone()),
            Record::ConfigRemoved { name, .. } => values.remove(name),
            _ => None,
        };
    }
    values
}

/// Rejects connection limits that would keep the caller from reconnecting to undo them. A restart
/// does not clear them.
fn check_caller_can_return(
    call: &Call,
    controller: &ClusterMetadata,
    resource: Resource,
    records: &[Record],
) -> Outcome {
    let (present, address) = (
        controller.dynamic_configs(call.context.broker),
        call.peer.ip().to_canonical(),
    );
    let (own, defaults) = match resource {
        Resource::Broker(broker) if broker == call.context.broker => {
            (&applied(present.own, records), present.defaults)
        }
        Resource::AllBrokers => (present.own, &applied(present.defaults, records)),
        _ => return Ok(()),
    };
    let allowed = |it: DynamicConfigs<'_>| {
        let limits = it
            .connections_from(address)
            .into_iter()
            .chain(it.number(CONNECTIONS));
        limits.fold(ADMIN_CONNECTIONS, usize::min)
    };
    if allowed(DynamicConfigs { own, defaults }) >= allowed(present) {
        return Ok(());
    }
    let why = format!(
        "These limits would lock you out. Allow at least {ADMIN_CONNECTIONS} connections from your \
         address, {address}."
    );
    Err((ErrorCode::INVALID_REQUEST, why))
}

/// Checks the defaults for group configs against this broker's bounds, once `records` are applied.
fn check_group_defaults(call: &Call, controller: &ClusterMetadata, records: &[Record]) -> Outcome {
    let (present, queues) = (controller.default_broker_configs(), controller.queues());
    let defaults = applied(present, records);
    let groups = queues
        .configured_groups()
        .filter_map(|id| Some((id.as_str(), &queues.settings(id)?.values)));
    group_config::check_defaults(present, &defaults, groups, &call.context.group_bounds)
        .map_err(|why| (ErrorCode::INVALID_REQUEST, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duplicate_resource_is_detected() {
        let named = [
            (2, Text::from("a")),
            (4, Text::from("a")),
            (2, Text::from("a")),
        ];
        assert_eq!(repeated(&named), BTreeSet::from([(2, Text::from("a"))]));
    }

    #[test]
    fn duplicate_config_keys_and_null_values_are_rejected() {
        assert_eq!(check_names(&["a", "b"], std::iter::empty()), Ok(()));
        assert!(check_names(&["a", "a"], std::iter::empty()).is_err());
        let (_, message) = check_names(&["a", "b"], ["a", "b"].into_iter()).unwrap_err();
        assert_eq!(message, "Null value not supported for : a, b");
    }
}
