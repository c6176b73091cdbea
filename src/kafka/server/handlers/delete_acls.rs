//! DeleteAcls: removes the ACLs that match the filters. Every filter is evaluated against the ACLs
//! as they were before the request.

use std::collections::BTreeSet;

use ottla_protocol::messages::delete_acls::{
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use ottla_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use ottla_state::access::{Access, AccessChange, Acl, AclFilter, Operation, PatternFilter};

use super::access::{self, CHANGES_MAX, invalid};
use super::alter::{self, ApiError};
use crate::call::Call;

/// The maximum number of filter-to-ACL comparisons per request. All authorization checks are
/// blocked while the filters are evaluated.
const COMPARISONS_MAX: usize = 5_000_000;

type FilterMatches = Result<Vec<Acl>, ApiError>;

/// Handles one DeleteAcls request.
pub async fn handle(call: &Call, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let found = delete(call, &request.filters)
        .await
        .unwrap_or_else(|why| vec![Err(why); request.filters.len()]);
    let results = found.into_iter().map(|found| {
        let matching_acls = found.iter().flatten().map(to_matching_acl).collect();
        let (error_code, error_message) = alter::into_result(call, found.map(drop));
        DeleteAclsFilterResult {
            error_code,
            error_message,
            matching_acls,
        }
    });
    DeleteAclsResponse {
        filter_results: results.collect(),
        ..Default::default()
    }
}

async fn delete(call: &Call, filters: &[DeleteAclsFilter]) -> Result<Vec<FilterMatches>, ApiError> {
    access::check_for_acls(call, Operation::Alter)?;
    let filters: Vec<_> = filters.iter().map(access::filter).collect();
    let is_wide = |it: &&AclFilter| {
        it.principal.is_none() || it.name.is_none() || it.pattern == PatternFilter::Match
    };
    let wide = filters.iter().flatten().filter(is_wide).count();
    let decide = |access: &Access| {
        if wide.saturating_mul(access.acls.count()) > COMPARISONS_MAX {
            return Err(invalid(
                "Too many filters lack a principal or a name: send fewer in one request.",
            ));
        }

        let (mut all, mut listed) = (Vec::new(), 0);
        for filter in &filters {
            let matching = |it: &AclFilter| {
                access
                    .acls
                    .candidates(it)
                    .filter(|acl| it.matches(acl))
                    .cloned()
                    .collect()
            };
            let found: FilterMatches = filter.as_ref().map(matching).map_err(Clone::clone);
            listed += found.as_ref().map_or(0, Vec::len);
            if listed > CHANGES_MAX {
                return Err(invalid(format!(
                    "Cannot remove more than {CHANGES_MAX} acls in a single delete operation."
                )));
            }
            all.push(found);
        }

        let gone: BTreeSet<Acl> = all.iter().flatten().flatten().cloned().collect();
        Ok((
            gone.into_iter().map(AccessChange::AclRemoved).collect(),
            all,
        ))
    };
    access::commit_access_changes(call, decide).await
}

fn to_matching_acl(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        resource_type: acl.resource_type.code(),
        resource_name: acl.name.as_str().into(),
        pattern_type: acl.pattern.code(),
        principal: acl.principal.as_str().into(),
        host: acl.host.as_str().into(),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
        ..Default::default()
    }
}
