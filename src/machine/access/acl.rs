//! One ACL, and filters for ACLs, as Kafka has them.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

use super::coded::coded;

/// The only name of the resource of type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// As a literal name or a host, it stands for all.
pub(super) const WILDCARD: &str = "*";

coded! {
    /// What an ACL is about. ACLs for delegation tokens and users are only stored: no API checks them.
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
    /// How an ACL's name is meant.
    Pattern {
        Literal = 3 "Literal",
        Prefixed = 4 "Prefixed",
    }
}

coded! {
    /// What a client does with a resource.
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
    /// Whether an ACL allows or denies.
    Permission {
        Deny = 2 "Deny",
        Allow = 3 "Allow",
    }
}

/// One rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// The kind of resource.
    pub resource_type: ResourceType,
    /// The resource's name, a prefix of names, or `*`.
    pub name: String,
    /// How the name is meant.
    pub pattern: Pattern,
    /// Like `User:ann`; `User:*` is every client.
    pub principal: String,
    /// The client's address, a range like `10.0.0.0/8`, or `*`.
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// Whether it is allowed or denied.
    pub permission: Permission,
}

/// The addresses that an ACL is for.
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
            one => one.parse::<IpAddr>().ok().map(|one| Self::Range(one.to_canonical().into())),
        }
    }

    pub(super) fn contains(self, address: IpAddr) -> bool {
        match self {
            Self::All => true,
            // A listener on `[::]` sees IPv4 clients as `::ffff:a.b.c.d`.
            Self::Range(range) => range.contains(&address.to_canonical()) || range.contains(&address),
        }
    }
}

impl Acl {
    /// Checks that the ACL can ever apply.
    ///
    /// # Errors
    /// Why it cannot, in Kafka's words where Kafka has some.
    pub fn check(&self) -> Result<(), String> {
        let Self { name, principal, host, .. } = self;
        if self.resource_type == ResourceType::Cluster && name != CLUSTER_NAME {
            return Err(format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}"));
        }
        if name.is_empty() {
            return Err("Invalid empty resource name".to_owned());
        }
        if !principal.contains(':') {
            return Err(format!(
                "Could not parse principal from `{principal}` (no colon is present separating the principal type from the principal name)"
            ));
        }
        if Hosts::parse(host).is_none() {
            return Err(format!("The host {host:?} is no IP address, no range like 10.0.0.0/8, and not *"));
        }
        Ok(())
    }

    /// Whether the ACL speaks of this operation. What it allows implies others; what it denies does not.
    pub(super) fn covers(&self, wanted: Operation) -> bool {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let implies = matches!(
            (self.operation, wanted),
            (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
        );
        self.operation == All || self.operation == wanted || (implies && self.permission == Permission::Allow)
    }

    /// Whether the ACL is about a resource of this name.
    #[must_use]
    pub fn is_about(&self, name: &str) -> bool {
        match self.pattern {
            Pattern::Literal => self.name == name || self.name == WILDCARD,
            Pattern::Prefixed => name.starts_with(&self.name),
        }
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource_type, name, pattern, principal, host, operation, permission } = self;
        let (principal, prefix) =
            (principal.escape_debug(), if *pattern == Pattern::Prefixed { " prefix" } else { "" });
        write!(f, "{permission} {principal} from {host} to {operation} {resource_type}{prefix} {name:?}")
    }
}

/// Which patterns a filter finds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PatternFilter {
    /// Both kinds, with exactly the filter's name.
    #[default]
    Any,
    /// All that are about a resource of the filter's name.
    Match,
    /// This kind, with exactly the filter's name.
    Only(Pattern),
}

/// Which ACLs are wanted. `None` stands for any value; `*` stands for itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    /// The kind of resource.
    pub resource_type: Option<ResourceType>,
    /// The name.
    pub name: Option<String>,
    /// How the name is meant.
    pub pattern: PatternFilter,
    /// The principal.
    pub principal: Option<String>,
    /// The host.
    pub host: Option<String>,
    /// The operation.
    pub operation: Option<Operation>,
    /// The permission.
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// Whether an ACL is wanted.
    #[must_use]
    pub fn matches(&self, acl: &Acl) -> bool {
        fn fits<T: PartialEq>(wanted: Option<&T>, value: &T) -> bool {
            wanted.is_none_or(|wanted| wanted == value)
        }
        let has_name = match self.pattern {
            PatternFilter::Any => fits(self.name.as_ref(), &acl.name),
            PatternFilter::Match => self.name.as_ref().is_none_or(|name| acl.is_about(name)),
            PatternFilter::Only(pattern) => pattern == acl.pattern && fits(self.name.as_ref(), &acl.name),
        };
        has_name
            && fits(self.resource_type.as_ref(), &acl.resource_type)
            && fits(self.principal.as_ref(), &acl.principal)
            && fits(self.host.as_ref(), &acl.host)
            && fits(self.operation.as_ref(), &acl.operation)
            && fits(self.permission.as_ref(), &acl.permission)
    }
}
