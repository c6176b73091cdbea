//! ListConfigResources (KIP-1142).

use std::collections::BTreeSet;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::list_config_resources::ConfigResource;
use ottla_protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::metadata::ClusterMetadata;

use super::alter::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use crate::call::Call;

/// Handles one ListConfigResources request.
pub async fn handle(
    call: &Call,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    match list(call, request) {
        Ok(config_resources) => ListConfigResourcesResponse {
            config_resources,
            ..Default::default()
        },
        Err(error_code) => ListConfigResourcesResponse {
            error_code,
            ..Default::default()
        },
    }
}

fn list(
    call: &Call,
    request: ListConfigResourcesRequest,
) -> Result<Vec<ConfigResource>, ErrorCode> {
    call.check_cluster(Operation::DescribeConfigs)?;
    let types: BTreeSet<i8> = match call.version() {
        0 => [CLIENT_METRICS].into(),
        _ if request.resource_types.is_empty() => {
            [GROUP, CLIENT_METRICS, BROKER_LOGGER, BROKER, TOPIC].into()
        }
        _ => request.resource_types.into_iter().collect(),
    };

    let mut resources = Vec::new();
    for resource_type in types.into_iter().rev() {
        let names = call
            .context
            .controller
            .read(|it| names(call, it, resource_type));
        let names = names.ok_or(ErrorCode::UNSUPPORTED_VERSION)?.into_iter();
        resources.extend(names.map(|resource_name| ConfigResource {
            resource_name,
            resource_type,
        }));
    }
    Ok(resources)
}

fn names(call: &Call, controller: &ClusterMetadata, resource_type: i8) -> Option<Vec<Text>> {
    Some(match resource_type {
        GROUP => controller
            .queues()
            .configured_groups()
            .filter(|it| call.owns(it))
            .cloned()
            .collect(),
        BROKER_LOGGER | CLIENT_METRICS if !call.namespace().is_empty() => Vec::new(),
        BROKER | BROKER_LOGGER => controller
            .brokers()
            .map(|(id, _)| id.to_string().into())
            .collect(),
        TOPIC => controller
            .topics_in(call.namespace(), "")
            .map(|topic| topic.name.as_str().into())
            .collect(),
        CLIENT_METRICS => controller
            .clients()
            .subscriptions
            .keys()
            .map(|name| name.as_str().into())
            .collect(),
        _ => return None,
    })
}
