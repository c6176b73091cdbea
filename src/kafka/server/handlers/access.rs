//! Shared code for the user, ACL and quota handlers: committing changes and decoding ACL filters.

use ottla_controller::handle::ChangeError;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::delete_acls::DeleteAclsFilter;
use ottla_state::access::{
    Access, AccessChange, AclFilter, NAME_BYTES_MAX, Operation, Pattern, PatternFilter, Permission,
    ResourceType,
};
use ottla_state::access::{ENTRIES_MAX, TENANT_ENTRIES_MAX};
use ottla_state::metadata::record::encode_entry;
use ottla_state::metadata::{ClusterMetadata, Record};
use ottla_state::tenants::Selection;

use super::alter::{ApiError, change_failed, denied};
use crate::call::Call;

/// The maximum number of changes per request (Kafka's limit). Their encoded size is also limited,
/// because they must fit in one RPC to the controller leader.
pub(super) const CHANGES_MAX: usize = 10_000;
const ENTRY_BYTES_MAX: usize = 3 << 20;
/// The wire codes for the ACL filter values `ANY` (any value) and `MATCH` (every pattern that
/// matches a name).
const ANY: i8 = 1;
const MATCH: i8 = 2;

pub(super) fn invalid(why: impl Into<String>) -> ApiError {
    (ErrorCode::INVALID_REQUEST, why.into())
}

pub(super) fn too_many(what: &str, limit: usize) -> ApiError {
    (
        ErrorCode::POLICY_VIOLATION,
        format!("There can be at most {limit} {what}."),
    )
}

/// Rejects a name that is too long or contains control characters, which would garble the output of
/// tools.
pub(super) fn check_name(name: &str) -> Result<(), String> {
    if name.len() > NAME_BYTES_MAX {
        return Err(format!(
            "A name may be at most {NAME_BYTES_MAX} bytes long, not {}",
            name.len()
        ));
    }
    if name.contains(char::is_control) {
        Err(format!("{name:?} has a control character"))
    } else {
        Ok(())
    }
}

/// Checks that security is enabled on this broker and that the client may perform `operation` on
/// the cluster.
pub(super) fn check_for_acls(call: &Call, operation: Operation) -> Result<(), ApiError> {
    if !call.is_enforced && !call.context.security.is_configured && call.namespace().is_empty() {
        let why = "This broker has no authorizer: every client may do everything.";
        return Err((ErrorCode::SECURITY_DISABLED, why.to_owned()));
    }
    call.check_cluster(operation).map_err(denied)
}

/// Runs `decide` on the latest controller state, commits the resulting changes and waits until
/// every reachable broker has applied them.
pub(super) async fn commit_access_changes<T: Send>(
    call: &Call,
    decide: impl Fn(&Access) -> Result<(Vec<AccessChange>, T), ApiError> + Sync,
) -> Result<T, ApiError> {
    let decide = |controller: &ClusterMetadata| {
        if !call.namespace().is_empty() && controller.tenants().get(call.namespace()).is_none() {
            return Err(invalid("The tenant has been deleted."));
        }
        let (changes, value) = decide(controller.access_in(call.namespace()))?;
        let records: Vec<Record> = changes
            .iter()
            .cloned()
            .map(|it| Record::access_in(call.namespace(), it))
            .collect();
        if records.len() > CHANGES_MAX || encode_entry(&records).len() > ENTRY_BYTES_MAX {
            let why = format!(
                "A request may make at most {CHANGES_MAX} changes, totaling at most \
                 {ENTRY_BYTES_MAX} bytes."
            );
            return Err((ErrorCode::POLICY_VIOLATION, why));
        }
        Ok((records, (changes, value)))
    };

    let made = call.context.controller.change(decide).await;
    if matches!(made, Err(ChangeError::Unavailable(_))) {
        call.audit_change("the outcome is not known: the controller has not answered");
    }
    let (changes, value) = made.map_err(change_failed)?;
    changes.iter().for_each(|change| call.audit_change(change));

    match call.context.controller.await_everywhere().await {
        Ok(()) => Ok(value),
        Err(broker) => Err((
            ErrorCode::REQUEST_TIMED_OUT,
            format!("The change is committed, but broker {broker} has not applied it yet."),
        )),
    }
}

/// Decodes the ACL filter of a DeleteAcls or DescribeAcls request.
pub(super) fn filter(wire: &DeleteAclsFilter) -> Result<AclFilter, ApiError> {
    fn any_or<T>(code: i8, of: fn(i8) -> Option<T>, unknown: &str) -> Result<Option<T>, ApiError> {
        if code == ANY {
            Ok(None)
        } else {
            of(code).map(Some).ok_or_else(|| invalid(unknown))
        }
    }
    let (pattern, entry) = ("Unknown patternFilter.", "Unknown entryFilter.");
    Ok(AclFilter {
        resource_type: any_or(wire.resource_type_filter, ResourceType::from_code, pattern)?,
        name: wire.resource_name_filter.as_deref().map(str::to_owned),
        pattern: match wire.pattern_type_filter {
            MATCH => PatternFilter::Match,
            code => any_or(code, Pattern::from_code, pattern)?
                .map_or(PatternFilter::Any, PatternFilter::Only),
        },
        principal: wire.principal_filter.as_deref().map(str::to_owned),
        host: wire.host_filter.as_deref().map(str::to_owned),
        operation: any_or(wire.operation, Operation::from_code, entry)?,
        permission: any_or(wire.permission_type, Permission::from_code, entry)?,
    })
}

/// Returns the maximum number of ACLs in the client's tenant, and also of users and of quota entities.
pub(super) fn entries_max(call: &Call) -> usize {
    if call.namespace().is_empty() {
        ENTRIES_MAX
    } else {
        TENANT_ENTRIES_MAX
    }
}

/// Refuses a user's name that would never match the user whom it seems to name.
pub(super) fn check_user(call: &Call, user: &str) -> Result<(), String> {
    let Some((short, tenant)) = user.rsplit_once('@').filter(|_| call.has_tenants) else {
        return Ok(());
    };
    match &call.tenant {
        Some(own) if own.name() == tenant => Err(format!(
            "Within tenant {tenant}, write {short:?} without @{tenant}. Only the login has that suffix."
        )),
        None if call
            .context
            .controller
            .read(|it| !matches!(it.tenants().select(user), Selection::Default)) =>
        {
            Err(format!(
                "{user:?} belongs to tenant {tenant}, whose admins manage its users, ACLs and quotas."
            ))
        }
        _ => Ok(()),
    }
}
