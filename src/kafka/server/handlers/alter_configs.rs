//! AlterConfigs: replaces a resource's entire configuration. Supported for old clients; newer
//! clients use IncrementalAlterConfigs.

use ottla_protocol::messages::alter_configs::{AlterConfigsResource, AlterConfigsResourceResponse};
use ottla_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};
use ottla_protocol::value::Text;
use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::configs::ConfigOp;

use super::alter::{self, ApiError, CLIENT_METRICS, Confirm, GROUP};
use super::{group_configs, subscription_configs};
use crate::call::Call;

/// Handles one AlterConfigs request.
pub async fn handle(call: &Call, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let name =
        |resource: &AlterConfigsResource| (resource.resource_type, resource.resource_name.clone());
    let alter = |resource| replace(call, resource, request.validate_only);
    let altered = alter::alter_each(call, request.resources, name, alter).await;
    let response = |((resource_type, resource_name), (error_code, error_message))| {
        AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
        }
    };
    AlterConfigsResponse {
        responses: altered.into_iter().map(response).collect(),
        ..Default::default()
    }
}

async fn replace(
    call: &Call,
    resource: AlterConfigsResource,
    validate_only: bool,
) -> Result<Confirm, ApiError> {
    let names: Vec<&str> = resource
        .configs
        .iter()
        .map(|config| &*config.name)
        .collect();
    let nulls = resource
        .configs
        .iter()
        .filter(|config| config.value.is_none())
        .map(|config| &*config.name);
    alter::check_names(&names, nulls)?;
    if matches!(resource.resource_type, CLIENT_METRICS | GROUP) {
        let configs = resource.configs.iter();
        let changes = configs.map(|it| {
            (
                it.name.to_string(),
                ConfigOp::Set(it.value.as_deref().map(str::to_owned)),
            )
        });
        let changes: Vec<_> = changes.collect();
        let name = &resource.resource_name;
        let altered = match resource.resource_type {
            GROUP => group_configs::alter(call, name, &changes, true, validate_only).await,
            _ => subscription_configs::alter(call, name, &changes, true, validate_only).await,
        };
        return altered.map(|()| Confirm::Nowhere);
    }
    let (resource_type, name) = (resource.resource_type, &*resource.resource_name);
    alter::check_resource(call, resource_type, name, &names)?;
    let value = |value: &Option<Text>| value.as_deref().map(str::to_owned);
    let configs: Vec<_> = resource
        .configs
        .iter()
        .map(|config| (config.name.to_string(), value(&config.value)))
        .collect();
    let decide = |controller: &ClusterMetadata, resource| {
        controller.decide_replace_configs(resource, &configs)
    };
    let changed = alter::change(call, (resource_type, name), validate_only, decide).await?;
    Ok(if validate_only {
        Confirm::Nowhere
    } else if !call.context.controller.is_durability_confirmed() {
        // Omitting the durability sets it too, and an earlier attempt may have committed that.
        Confirm::Everywhere
    } else {
        Confirm::of(changed.iter().map(String::as_str).chain(names))
    })
}
