//! Lists and creates a cluster's ACLs.

use ottla_client::{Client, ClientError};
use ottla_protocol::messages::create_acls::{AclCreation, AclCreationResult};
use ottla_protocol::messages::{CreateAclsRequest, DescribeAclsRequest};
use ottla_state::access::Permission;

/// The ACL filter code that matches any value.
const ANY: i8 = 1;
const ACLS_PER_REQUEST: usize = 1000;

/// Returns all ACLs, including those with codes that Ottla does not know.
pub async fn describe_acls(client: &mut Client) -> Result<Vec<AclCreation>, ClientError> {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let response = client.call_any(&request).await?;
    ClientError::check(
        "listing ACLs",
        response.error_code,
        response.error_message.as_deref(),
    )?;
    let all = response.resources.iter().flat_map(|resource| {
        resource.acls.iter().map(|acl| AclCreation {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            resource_pattern_type: resource.pattern_type,
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation,
            permission_type: acl.permission_type,
        })
    });
    Ok(all.collect())
}

/// Creates ACLs, and returns the result of each. Deny ACLs go first, so that an interruption allows
/// nothing that they deny.
pub async fn create_acls(
    client: &mut Client,
    mut acls: Vec<AclCreation>,
) -> Result<Vec<(AclCreation, AclCreationResult)>, ClientError> {
    acls.sort_by_key(|acl| acl.permission_type != Permission::Deny.code());
    let mut results = Vec::new();
    for some in acls.chunks(ACLS_PER_REQUEST) {
        let creations = some.to_vec();
        let response = client
            .call_controller(&CreateAclsRequest { creations })
            .await?;
        results.extend(some.iter().cloned().zip(response.results));
    }
    Ok(results)
}
