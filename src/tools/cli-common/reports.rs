//! The tables and warnings that several commands print.

use ottla_admin_client::groups::{available_groups, check_coordinators};
use ottla_admin_client::hanging::HangingTransaction;
use ottla_admin_client::rules::to_json;
use ottla_client::{Client, ClientError};
use ottla_notation::value;
use ottla_protocol::messages::list_groups::ListedGroup;
use ottla_state::access::Acl;
use serde_json::json;

use crate::arguments::Format;
use crate::failure::Failure;
use crate::notice;
use crate::output::{print_json, print_table};

/// Prints ACLs in the given format.
pub fn print_acls(acls: &[Acl], format: Format) -> Result<(), Failure> {
    if format == Format::Json {
        return print_json(&json!({ "acls": acls.iter().map(to_json).collect::<Vec<_>>() }));
    }
    let row = |acl: &Acl| {
        let Acl {
            resource_type,
            name,
            pattern,
            principal,
            host,
            operation,
            permission,
        } = acl;
        [
            principal.as_str(),
            permission.name(),
            operation.name(),
            resource_type.name(),
            name.as_str(),
            pattern.name(),
            host.as_str(),
        ]
        .map(value::shown)
    };
    let columns = [
        "PRINCIPAL",
        "PERMISSION",
        "OPERATION",
        "RESOURCE",
        "NAME",
        "PATTERN",
        "HOST",
    ];
    print_table(columns, &acls.iter().map(row).collect::<Vec<_>>())
}

/// Prints hanging transactions as a table.
pub fn print_hanging(all: &[HangingTransaction]) -> Result<(), Failure> {
    let row = |HangingTransaction {
                   start,
                   producer,
                   reason,
                   ..
               }: &HangingTransaction| {
        let (partition, offset) = (start.partition.to_string(), start.offset.to_string());
        [
            start.topic.clone(),
            partition,
            offset,
            producer.producer_id.to_string(),
            reason.clone(),
        ]
    };
    let rows: Vec<_> = all.iter().map(row).collect();
    print_table(
        [
            "TOPIC",
            "PARTITION",
            "FIRST-OFFSET",
            "PRODUCER-ID",
            "REASON",
        ],
        &rows,
    )
}

/// Returns the groups that the client may see, and warns of an offline coordinator.
pub async fn groups_with_warning(client: &mut Client) -> Result<Vec<ListedGroup>, ClientError> {
    let groups = available_groups(client).await?;
    if let Err(why) = check_coordinators(client).await {
        notice!("ottla: warning: groups may be missing from the list: {why}");
    }
    Ok(groups)
}
