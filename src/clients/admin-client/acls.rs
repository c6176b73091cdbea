//! Lists a cluster's ACLs.

use ottla_client::{Client, ClientError};
use ottla_protocol::messages::DescribeAclsRequest;
use ottla_protocol::messages::create_acls::AclCreation;

/// The ACL filter code that matches any value.
const ANY: i8 = 1;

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
