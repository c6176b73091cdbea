//! Grants permissions to clients, and sends a request with insufficient and with sufficient
//! permissions.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_acls::AclCreation;
use ottla_protocol::messages::delete_acls::DeleteAclsFilter;
use ottla_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use ottla_protocol::wire::Request;
use ottla_security::ADMIN;
pub use ottla_state::access::Operation::{
    All, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
    IdempotentWrite, Read, Write,
};
pub use ottla_state::access::ResourceType::{Cluster, Group, Topic, TransactionalId};
use ottla_state::access::{CLUSTER_NAME, Operation, Pattern, Permission, ResourceType};

use crate::beside_kafka::run::Run;
use crate::beside_kafka::site::Site;

/// The step name for a client without permissions. The test expects this step in each case named
/// after an API.
pub const NO_RIGHTS: &str = "no rights";
/// An existing topic, group or transactional id on which clients get permissions through prefixed
/// ACLs.
pub const OURS: &str = "ours";
/// An existing resource on which clients get no permissions.
pub const THEIRS: &str = "theirs";
/// [`OURS`], [`THEIRS`], and a nonexistent counterpart of each.
pub const NAMES: [&str; 4] = [THEIRS, OURS, "ours-none", "theirs-none"];
pub const KINDS: [ResourceType; 4] = [Topic, Group, TransactionalId, Cluster];
/// In a filter, the code for any value.
pub const ANY: i8 = 1;
/// The user whose permissions change between steps.
const ANN: &str = "ann";

pub type Right = (Operation, ResourceType);

/// Returns the [`NAMES`] to use in a request that has topic ids from version `by_id`. In those
/// versions, all nonexistent topics share one id.
pub fn names(version: i16, by_id: i16) -> &'static [&'static str] {
    if version < by_id { &NAMES } else { &NAMES[..3] }
}

/// Returns the ACL that grants a permission on the cluster or on the [`OURS`] prefix.
pub fn allow((operation, kind): Right) -> AclCreation {
    let (name, pattern) = if kind == Cluster {
        (CLUSTER_NAME, Pattern::Literal)
    } else {
        (OURS, Pattern::Prefixed)
    };
    AclCreation {
        resource_type: kind.code(),
        resource_name: name.into(),
        resource_pattern_type: pattern.code(),
        principal: format!("User:{ANN}").into(),
        host: "*".into(),
        operation: operation.code(),
        permission_type: Permission::Allow.code(),
    }
}

pub fn deny(right: Right) -> AclCreation {
    AclCreation {
        permission_type: Permission::Deny.code(),
        ..allow(right)
    }
}

/// The filter for all ACLs of a principal.
pub fn of(principal: &str) -> DeleteAclsFilter {
    DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: Some(principal.into()),
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    }
}

pub fn describe(filter: DeleteAclsFilter) -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter: filter.resource_type_filter,
        resource_name_filter: filter.resource_name_filter,
        pattern_type_filter: filter.pattern_type_filter,
        principal_filter: filter.principal_filter,
        host_filter: filter.host_filter,
        operation: filter.operation,
        permission_type: filter.permission_type,
    }
}

/// Replaces all ACLs of a principal. The client must be the super user.
pub fn replace(run: &mut Run, principal: &str, acls: &[AclCreation]) {
    let await_count = |run: &mut Run, count: usize| {
        run.await_answer(&describe(of(principal)), |found| {
            found
                .resources
                .iter()
                .map(|resource| resource.acls.len())
                .sum::<usize>()
                == count
        });
    };
    run.ask(&DeleteAclsRequest {
        filters: vec![of(principal)],
    });
    await_count(run, 0);
    let creations = acls
        .iter()
        .map(|acl| AclCreation {
            principal: principal.into(),
            ..acl.clone()
        })
        .collect();
    let made = run.ask(&CreateAclsRequest { creations });
    assert!(
        made.results
            .iter()
            .all(|result| result.error_code == ErrorCode::NONE),
        "{made:?}"
    );
    await_count(run, acls.len());
}

/// Switches to a client with these ACLs.
pub fn under(run: &mut Run, site: &Site, acls: &[AclCreation]) {
    run.enter(site.user(ADMIN));
    replace(run, &format!("User:{ANN}"), acls);
    run.enter(site.user(ANN));
}

/// Switches to a client with these permissions.
pub fn with(run: &mut Run, site: &Site, rights: &[Right]) {
    under(
        run,
        site,
        &rights.iter().copied().map(allow).collect::<Vec<_>>(),
    );
}

/// Runs `steps` as clients that lack different parts of `needs`, and finally as a client with
/// exactly `needs`. `steps` receives a label for the client's permissions.
pub fn stages(run: &mut Run, site: &Site, needs: &[Right], mut steps: impl FnMut(&mut Run, &str)) {
    let is_of_cluster = needs.iter().any(|(_, kind)| *kind == Cluster);
    let fixed = [
        ("stranger", NO_RIGHTS),
        ("viewer", "Describe only"),
        ("operator", "all on the cluster"),
    ];
    for (user, rights) in &fixed[..if is_of_cluster { 2 } else { 3 }] {
        run.enter(site.user(user));
        steps(run, rights);
    }
    for (operation, kind) in needs {
        let kinds = KINDS
            .into_iter()
            .filter(|kind| is_of_cluster || *kind != Cluster);
        let acls: Vec<_> = kinds
            .map(|kind| allow((All, kind)))
            .chain([deny((*operation, *kind))])
            .collect();
        under(run, site, &acls);
        steps(run, &format!("all but {operation} {kind}"));
    }
    with(run, site, needs);
    steps(run, "just the rights");
}

/// Runs the case named after an API: one request in every version, in all [`stages`].
pub fn tried<R: Request + 'static>(
    run: &mut Run,
    site: &Site,
    needs: &[Right],
    request: impl Fn(i16) -> R,
) where
    R::Response: 'static,
{
    run.case(&R::API.to_string());
    stages(run, site, needs, |run, rights| run.step(rights, &request));
}
