//! Looks up the group that a command names.

use ottla_admin_client::AdminError;
use ottla_admin_client::group_description::{Group, describe_group};
use ottla_admin_client::queues::describe_queue;
use ottla_base::printable::shown;
use ottla_cli_common::connect::Failure;
use ottla_client::Client;

/// Describes a group. The group APIs report a queue as missing, so that case gets its own error.
pub(super) async fn find_group(client: &mut Client, name: &str) -> Result<Group, Failure> {
    let described = describe_group(client, name).await;
    if matches!(described, Err(AdminError::NoGroup(_)))
        && Box::pin(describe_queue(client, name)).await.is_ok()
    {
        return Err(Failure::NotFound(format!(
            "group {} is a queue; use `ottla queue describe`",
            shown(name)
        )));
    }
    Ok(described?)
}
