//! Parses the parts of ACLs, and fetches them.

use ottla_client::{Client, ClientError};
use ottla_config::lenient;
use ottla_notation::value;
use ottla_protocol::messages::create_acls::AclCreation;
use ottla_protocol::messages::delete_acls::DeleteAclsFilter;
use ottla_state::access::{Acl, Operation, Pattern, Permission, ResourceType};
use serde_json::{Value, json};

/// The wildcard that matches any resource name or host.
pub const ALL: &str = "*";

/// Returns the pattern type for a resource name. The cluster resource is always literal.
pub fn pattern(kind: ResourceType, is_prefix: bool) -> Pattern {
    if is_prefix && kind != ResourceType::Cluster {
        Pattern::Prefixed
    } else {
        Pattern::Literal
    }
}

/// Parses the name of a topic, or the wildcard.
pub fn topic(text: &str) -> Result<String, String> {
    match lenient::unquoted(text) {
        ALL => Ok(ALL.to_owned()),
        name if name.ends_with(ALL) => Err("* is only valid on its own: to match a prefix, give \
                                            the prefix and pass --prefix"
            .to_owned()),
        name => value::topic(name),
    }
}

/// Parses a user name and returns its principal, `User:<name>`.
pub fn principal(text: &str) -> Result<String, String> {
    value::user(text).map(|user| format!("User:{user}"))
}

/// Parses the name of an ACL operation.
pub fn operation(text: &str) -> Result<Operation, String> {
    value::find_word(
        Operation::ALL
            .iter()
            .map(|operation| (operation.name(), *operation)),
        text,
    )
}

/// Parses an ACL host: an IP address, a CIDR range or `*`.
pub fn host(text: &str) -> Result<String, String> {
    match lenient::unquoted(text) {
        host if host == ALL || host.parse::<ipnet::IpNet>().is_ok() || value::ip(host).is_ok() => {
            Ok(host.to_owned())
        }
        _ => Err("expected an IP address, a range like 10.0.0.0/8, or *".to_owned()),
    }
}

/// Returns all ACLs of the cluster, sorted by principal. Skips ACLs with a resource type, pattern,
/// operation or permission that this version does not know.
pub async fn fetch(client: &mut Client) -> Result<Vec<Acl>, ClientError> {
    let all = crate::acls::describe_acls(client)
        .await?
        .into_iter()
        .filter_map(|acl| {
            Some(Acl {
                resource_type: ResourceType::from_code(acl.resource_type)?,
                name: acl.resource_name.to_string(),
                pattern: Pattern::from_code(acl.resource_pattern_type)?,
                principal: acl.principal.to_string(),
                host: acl.host.to_string(),
                operation: Operation::from_code(acl.operation)?,
                permission: Permission::from_code(acl.permission_type)?,
            })
        });
    let mut all: Vec<Acl> = all.collect();
    all.sort_by(|a, b| (&a.principal, a).cmp(&(&b.principal, b)));
    Ok(all)
}

/// Returns the CreateAcls request entry for an ACL.
pub fn creation(acl: &Acl) -> AclCreation {
    AclCreation {
        resource_type: acl.resource_type.code(),
        resource_name: acl.name.as_str().into(),
        resource_pattern_type: acl.pattern.code(),
        principal: acl.principal.as_str().into(),
        host: acl.host.as_str().into(),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
    }
}

/// Returns a filter that matches exactly this ACL.
pub fn exact_filter(acl: &Acl) -> DeleteAclsFilter {
    DeleteAclsFilter {
        resource_type_filter: acl.resource_type.code(),
        resource_name_filter: Some(acl.name.as_str().into()),
        pattern_type_filter: acl.pattern.code(),
        principal_filter: Some(acl.principal.as_str().into()),
        host_filter: Some(acl.host.as_str().into()),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
    }
}

/// Returns an ACL as a JSON object.
pub fn to_json(acl: &Acl) -> Value {
    json!({"principal": acl.principal, "permission": acl.permission.name(), "operation": acl.operation.name(),
           "resource_type": acl.resource_type.name(), "name": acl.name, "pattern": acl.pattern.name(), "host": acl.host})
}
