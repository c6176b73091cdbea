//! Plans the group configs that the target lacks.

use ottla_admin_client::configs::SET;
use ottla_admin_client::group_configs::GROUP_RESOURCE;
use ottla_client::{Client, ClientError};
use ottla_protocol::messages::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_state::group_config;

use super::results::{Kind, Outcome, Results};
use crate::migrate::inventory::Inventory;
use crate::migrate::source::describe_configs;
use crate::plan::{Action, Definition, Plan, Verb};

pub(super) async fn plan(
    target: &mut Client,
    source: &Inventory,
    skip_config: &[String],
    results: &mut Results,
) -> Result<Plan, ClientError> {
    let names: Vec<String> = source.group_configs.keys().cloned().collect();
    let mut plan = Plan::default();
    for (group, present) in describe_configs(target, GROUP_RESOURCE, &names).await? {
        let (present, mut configs) = (present?, Vec::new());
        let wanted = source.group_configs.get(&group).into_iter().flatten();
        for (name, value) in wanted.filter(|(name, _)| !skip_config.contains(name)) {
            let config = AlterableConfig {
                name: name.as_str().into(),
                config_operation: SET,
                value: Some(value.as_str().into()),
            };
            let is_known =
                present.get(name).is_some() || has_hidden(target, &group, &config).await?;
            let (outcome, reason) = match present.overrides.get(name) {
                Some(own) if own == value => (Outcome::Unchanged, String::new()),
                Some(_) => (
                    Outcome::Different,
                    format!("the target keeps its own {name}"),
                ),
                None if !is_known => (Outcome::Skipped, format!("the target does not have {name}")),
                None => {
                    configs.push(config);
                    continue;
                }
            };
            results
                .add(Kind::GroupConfigs, outcome, reason)
                .insert(group.clone());
        }
        if !configs.is_empty() {
            let object = format!("group {group}");
            let configs = Definition::Configs(AlterConfigsResource {
                resource_type: GROUP_RESOURCE,
                resource_name: group.into(),
                configs,
            });
            plan.add(
                Verb::Create,
                &object,
                String::new(),
                Action::Define(configs),
            );
        }
    }
    Ok(plan)
}

/// Returns whether the target has a config that it does not list. An older target would reject all
/// of the group's configs because of an unknown one.
async fn has_hidden(
    target: &mut Client,
    group: &str,
    config: &AlterableConfig,
) -> Result<bool, ClientError> {
    if !group_config::is_hidden_by_default(&config.name) {
        return Ok(false);
    }
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: group.into(),
            configs: vec![config.clone()],
        }],
        validate_only: true,
    };
    // An invalid value has the same error code, and must be reported as a failure.
    let responses = target.call_controller(&request).await?.responses;
    Ok(!responses.iter().any(|it| {
        let message = it.error_message.as_deref().unwrap_or_default();
        message.contains("Unknown group config")
    }))
}
