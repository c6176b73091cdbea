//! CreateAcls: adds ACLs. Creating an ACL that already exists is not an error.

use ottla_protocol::messages::create_acls::{AclCreation, AclCreationResult};
use ottla_protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use ottla_state::access::{
    Access, AccessChange, Acl, Operation, Pattern, Permission, ResourceType,
};

use super::access::{self, check_name, invalid, too_many};
use super::alter::{self, ApiError, Outcome};
use crate::call::Call;

/// Handles one CreateAcls request.
pub async fn handle(call: &Call, request: CreateAclsRequest) -> CreateAclsResponse {
    let outcomes = create(call, &request.creations)
        .await
        .unwrap_or_else(|why| vec![Err(why); request.creations.len()]);
    let results = outcomes.into_iter().map(|outcome| {
        let (error_code, message) = alter::into_result(call, outcome);
        AclCreationResult {
            error_code,
            error_message: Some(message.unwrap_or_default()),
        }
    });
    CreateAclsResponse {
        results: results.collect(),
        ..Default::default()
    }
}

async fn create(call: &Call, creations: &[AclCreation]) -> Result<Vec<Outcome>, ApiError> {
    access::check_for_acls(call, Operation::Alter)?;
    let wanted: Vec<_> = creations
        .iter()
        .map(|wire| {
            access::check_user(call, &wire.principal)
                .and_then(|()| acl(wire))
                .map_err(invalid)
        })
        .collect();
    let decide = |access: &Access| {
        let new = wanted
            .iter()
            .flatten()
            .filter(|acl| !access.acls.contains(acl));
        let changes: Vec<_> = new.cloned().map(AccessChange::AclAdded).collect();
        if access.acls.count() + changes.len() > access::entries_max(call) {
            Err(too_many("ACLs", access::entries_max(call)))
        } else {
            Ok((changes, ()))
        }
    };
    let made = access::commit_access_changes(call, decide).await;
    Ok(wanted
        .into_iter()
        .map(|acl| acl.and(made.clone()))
        .collect())
}

/// Decodes an ACL.
///
/// # Errors
/// Returns the reason if it is invalid or unsupported.
pub fn acl(wire: &AclCreation) -> Result<Acl, String> {
    [&wire.resource_name, &wire.principal, &wire.host]
        .into_iter()
        .try_for_each(|name| check_name(name))?;
    let acl = Acl {
        resource_type: ResourceType::from_code(wire.resource_type)
            .ok_or("Invalid resourceType UNKNOWN")?,
        name: wire.resource_name.to_string(),
        pattern: Pattern::from_code(wire.resource_pattern_type)
            .ok_or("Invalid patternType UNKNOWN")?,
        principal: wire.principal.to_string(),
        host: wire.host.to_string(),
        operation: Operation::from_code(wire.operation).ok_or("Invalid operation UNKNOWN")?,
        permission: Permission::from_code(wire.permission_type)
            .ok_or("Invalid permissionType UNKNOWN")?,
    };
    acl.check().map(|()| acl)
}
