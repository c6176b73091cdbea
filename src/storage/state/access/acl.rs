//! ACL bindings and ACL filters, modeled on Kafka's.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

use super::coded::coded;

/// The only valid name for a [`ResourceType::Cluster`] resource.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// The wildcard, which matches everything when used as a literal resource name or as a host.
pub(super) const WILDCARD: &str = "*";

coded! {
    /// The type of resource that an ACL applies to. ACLs for delegation tokens and users are
    /// stored, but no API checks them.
    ResourceType {
        Topic = 2 "Topic",
        Group = 3 "Group",
        Cluster = 4 "Cluster",
        TransactionalId = 5 "TransactionalId",
        DelegationToken = 6 "DelegationToken",
        User = 7 "User",
    }
}

coded! {
    /// The pattern type, which determines how an ACL's resource name is matched.
    Pattern {
        Literal = 3 "Literal",
        Prefixed = 4 "Prefixed",
    }
}

coded! {
    /// An operation that a client performs on a resource.
    Operation {
        All = 2 "All",
        Read = 3 "Read",
        Write = 4 "Write",
        Create = 5 "Create",
        Delete = 6 "Delete",
        Alter = 7 "Alter",
        Describe = 8 "Describe",
        ClusterAction = 9 "ClusterAction",
        DescribeConfigs = 10 "DescribeConfigs",
        AlterConfigs = 11 "AlterConfigs",
        IdempotentWrite = 12 "IdempotentWrite",
        CreateTokens = 13 "CreateTokens",
        DescribeTokens = 14 "DescribeTokens",
        TwoPhaseCommit = 15 "TwoPhaseCommit",
    }
}

coded! {
    /// Whether an ACL allows or denies the operation.
    Permission {
        Deny = 2 "Deny",
        Allow = 3 "Allow",
    }
}

/// An ACL binding, which allows or denies a principal an operation on the matching resources.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// The resource type.
    pub resource_type: ResourceType,
    /// The resource name, a name prefix, or `*`.
    pub name: String,
    /// Whether `name` is matched literally or as a prefix.
    pub pattern: Pattern,
    /// The principal, such as `User:ann`. `User:*` matches every client.
    pub principal: String,
    /// The client's IP address, a CIDR range such as `10.0.0.0/8`, or `*`.
    pub host: String,
    /// The operation that is allowed or denied.
    pub operation: Operation,
    /// Whether the operation is allowed or denied.
    pub permission: Permission,
}

/// The client addresses that an ACL applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hosts {
    All,
    Range(IpNet),
}

impl Hosts {
    pub(super) fn parse(host: &str) -> Option<Self> {
        match host {
            WILDCARD => Some(Self::All),
            range if range.contains('/') => range.parse().ok().map(Self::Range),
            one => one
                .parse::<IpAddr>()
                .ok()
                .map(|one| Self::Range(one.to_canonical().into())),
        }
    }

    pub(super) fn contains(self, address: IpAddr) -> bool {
        match self {
            Self::All => true,
            // A listener on `[::]` sees IPv4 clients as `::ffff:a.b.c.d`.
            Self::Range(range) => {
                range.contains(&address.to_canonical()) || range.contains(&address)
            }
        }
    }
}

impl Acl {
    /// Validates the ACL, rejecting one that could never match a request.
    ///
    /// # Errors
    /// Returns the reason that the ACL is invalid, using Kafka's message where one exists.
    pub fn check(&self) -> Result<(), String> {
        let Self {
            name,
            principal,
            host,
            ..
        } = self;
        if self.resource_type == ResourceType::Cluster && name != CLUSTER_NAME {
            return Err(format!(
                "The only valid name for the CLUSTER resource is {CLUSTER_NAME}"
            ));
        }
        if name.is_empty() {
            return Err("Invalid empty resource name".to_owned());
        }
        if !principal.contains(':') {
            return Err(format!(
                "Could not parse principal from `{principal}` (no colon is present separating the \
                 principal type from the principal name)"
            ));
        }
        if Hosts::parse(host).is_none() {
            return Err(format!(
                "Invalid host {host:?}: expected an IP address, a CIDR range such as 10.0.0.0/8, \
                 or *"
            ));
        }
        Ok(())
    }

    /// Returns whether the ACL covers the `wanted` operation. An allow ACL also covers implied
    /// operations (`Read` implies `Describe`, for example), but a deny ACL does not.
    pub(super) fn covers(&self, wanted: Operation) -> bool {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let implies = matches!(
            (self.operation, wanted),
            (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
        );
        self.operation == All
            || self.operation == wanted
            || (implies && self.permission == Permission::Allow)
    }

    /// Returns whether the ACL's resource pattern matches the resource name `name`.
    #[must_use]
    pub fn matches_resource(&self, name: &str) -> bool {
        match self.pattern {
            Pattern::Literal => self.name == name || self.name == WILDCARD,
            Pattern::Prefixed => name.starts_with(&self.name),
        }
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            resource_type,
            name,
            pattern,
            principal,
            host,
            operation,
            permission,
        } = self;
        let (principal, prefix) = (
            principal.escape_debug(),
            if *pattern == Pattern::Prefixed {
                " prefix"
            } else {
                ""
            },
        );
        write!(
            f,
            "{permission} {principal} from {host} to {operation} {resource_type}{prefix} {name:?}"
        )
    }
}

/// Selects the resource patterns that an ACL filter matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PatternFilter {
    /// Matches literal and prefixed patterns whose name equals the filter's name.
    #[default]
    Any,
    /// Matches every pattern that applies to a resource with the filter's name, including wildcards
    /// and prefixes.
    Match,
    /// Matches patterns of the given type whose name equals the filter's name.
    Only(Pattern),
}

/// A filter that selects ACLs. A `None` field matches any value, while `*` matches only a literal
/// `*`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    /// The resource type to match.
    pub resource_type: Option<ResourceType>,
    /// The resource name to match.
    pub name: Option<String>,
    /// The pattern types to match.
    pub pattern: PatternFilter,
    /// The principal to match.
    pub principal: Option<String>,
    /// The host to match.
    pub host: Option<String>,
    /// The operation to match.
    pub operation: Option<Operation>,
    /// The permission type to match.
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// Returns whether `acl` matches this filter.
    #[must_use]
    pub fn matches(&self, acl: &Acl) -> bool {
        fn field_matches<T: PartialEq>(wanted: Option<&T>, value: &T) -> bool {
            wanted.is_none_or(|wanted| wanted == value)
        }

        let has_name = match self.pattern {
            PatternFilter::Any => field_matches(self.name.as_ref(), &acl.name),
            PatternFilter::Match => self
                .name
                .as_ref()
                .is_none_or(|name| acl.matches_resource(name)),
            PatternFilter::Only(pattern) => {
                pattern == acl.pattern && field_matches(self.name.as_ref(), &acl.name)
            }
        };
        has_name
            && field_matches(self.resource_type.as_ref(), &acl.resource_type)
            && field_matches(self.principal.as_ref(), &acl.principal)
            && field_matches(self.host.as_ref(), &acl.host)
            && field_matches(self.operation.as_ref(), &acl.operation)
            && field_matches(self.permission.as_ref(), &acl.permission)
    }
}
