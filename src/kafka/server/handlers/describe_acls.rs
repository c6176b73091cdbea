//! DescribeAcls: lists the ACLs that this broker currently enforces.

use ottla_protocol::messages::delete_acls::DeleteAclsFilter;
use ottla_protocol::messages::describe_acls::{AclDescription, DescribeAclsResource};
use ottla_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use ottla_state::access::{Acl, Operation};

use super::access;
use super::alter::{self, ApiError};
use crate::call::Call;

/// Handles one DescribeAcls request.
pub async fn handle(call: &Call, request: DescribeAclsRequest) -> DescribeAclsResponse {
    let found = find_matching_acls(call, request);
    let is_same = |a: &Acl, b: &Acl| {
        (a.resource_type, &a.name, a.pattern) == (b.resource_type, &b.name, b.pattern)
    };
    let resources = found
        .as_deref()
        .unwrap_or_default()
        .chunk_by(is_same)
        .map(resource)
        .collect();
    let (error_code, message) = alter::into_result(call, found.map(drop));
    DescribeAclsResponse {
        error_code,
        error_message: Some(message.unwrap_or_default()),
        resources,
        ..Default::default()
    }
}

/// Returns the ACLs that match the request's filter, sorted by resource.
fn find_matching_acls(call: &Call, request: DescribeAclsRequest) -> Result<Vec<Acl>, ApiError> {
    access::check_for_acls(call, Operation::Describe)?;
    let filter = access::filter(&DeleteAclsFilter {
        resource_type_filter: request.resource_type_filter,
        resource_name_filter: request.resource_name_filter,
        pattern_type_filter: request.pattern_type_filter,
        principal_filter: request.principal_filter,
        host_filter: request.host_filter,
        operation: request.operation,
        permission_type: request.permission_type,
    })?;
    let mut found: Vec<Acl> = call.context.controller.read(|controller| {
        controller
            .access_in(call.namespace())
            .acls
            .candidates(&filter)
            .filter(|acl| filter.matches(acl))
            .cloned()
            .collect()
    });
    found.sort_unstable();
    Ok(found)
}

fn resource(acls: &[Acl]) -> DescribeAclsResource {
    let entry = |acl: &Acl| AclDescription {
        principal: acl.principal.as_str().into(),
        host: acl.host.as_str().into(),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
    };
    DescribeAclsResource {
        resource_type: acls[0].resource_type.code(),
        resource_name: acls[0].name.as_str().into(),
        pattern_type: acls[0].pattern.code(),
        acls: acls.iter().map(entry).collect(),
    }
}
