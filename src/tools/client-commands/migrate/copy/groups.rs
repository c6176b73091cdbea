//! Sets the source's group configs in the target.

use ottla_admin_client::configs::SET;
use ottla_client::{Client, ClientError};
use ottla_protocol::messages::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};

use super::results::{Kind, Outcome, Results};
use crate::migrate::inventory::Inventory;
use crate::migrate::source::{GROUP_RESOURCE, describe_configs};

const GROUPS_PER_REQUEST: usize = 200;

pub(super) async fn copy(
    target: &mut Client,
    source: &Inventory,
    skip_config: &[String],
    dry_run: bool,
    results: &mut Results,
) -> Result<(), ClientError> {
    let names: Vec<String> = source.group_configs.keys().cloned().collect();
    let mut resources = Vec::new();
    for (group, present) in describe_configs(target, GROUP_RESOURCE, &names).await? {
        let (present, mut configs) = (present?, Vec::new());
        let wanted = source.group_configs.get(&group).into_iter().flatten();
        for (name, value) in wanted.filter(|(name, _)| !skip_config.contains(name)) {
            let (outcome, reason) = match present.overrides.get(name) {
                Some(own) if own == value => (Outcome::Unchanged, String::new()),
                Some(_) => (
                    Outcome::Different,
                    format!("the target keeps its own {name}"),
                ),
                None if present.get(name).is_none() => {
                    (Outcome::Skipped, format!("the target does not have {name}"))
                }
                None => {
                    configs.push(AlterableConfig {
                        name: name.as_str().into(),
                        config_operation: SET,
                        value: Some(value.as_str().into()),
                    });
                    continue;
                }
            };
            results
                .add(Kind::GroupConfigs, outcome, reason)
                .insert(group.clone());
        }
        if !configs.is_empty() {
            resources.push(AlterConfigsResource {
                resource_type: GROUP_RESOURCE,
                resource_name: group.into(),
                configs,
            });
        }
    }

    for resources in resources.chunks(GROUPS_PER_REQUEST) {
        let request = IncrementalAlterConfigsRequest {
            resources: resources.to_vec(),
            validate_only: dry_run,
        };
        for it in target.call_controller(&request).await?.responses {
            let group = it.resource_name.to_string();
            results.add_response(
                Kind::GroupConfigs,
                group,
                it.error_code,
                it.error_message.as_deref(),
            );
        }
    }
    Ok(())
}
