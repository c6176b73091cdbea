//! The set of all ACLs, indexed so that an authorization check reads only the ACLs for its
//! principal and resource.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Bound;

use super::acl::{
    Acl, AclFilter, Hosts, Operation, Pattern, PatternFilter, Permission, ResourceType, WILDCARD,
};

/// The wildcard principal, which matches every client.
const EVERY_USER: &str = "User:*";

type Rules = BTreeMap<Acl, Hosts>;
type ByName = BTreeMap<String, Rules>;
type ByKind = BTreeMap<(ResourceType, Pattern), ByName>;

/// The client being authorized.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    /// The client's principal, such as `User:ann`.
    pub principal: &'a str,
    /// The IP address that the client connects from.
    pub address: IpAddr,
}

/// A set of ACLs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acls {
    /// The ACLs, indexed by principal. Empty nested maps are always removed.
    by_principal: BTreeMap<String, ByKind>,
    count: usize,
}

impl Acls {
    /// Returns the number of ACLs.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.count
    }

    /// Adds an ACL. Returns `false` if the ACL already exists or its host is invalid.
    pub fn insert(&mut self, acl: Acl) -> bool {
        let Some(hosts) = Hosts::parse(&acl.host) else {
            return false;
        };
        let by_kind = self.by_principal.entry(acl.principal.clone()).or_default();
        let rules = by_kind
            .entry((acl.resource_type, acl.pattern))
            .or_default()
            .entry(acl.name.clone())
            .or_default();
        let is_new = rules.insert(acl, hosts).is_none();
        self.count += usize::from(is_new);
        is_new
    }

    pub(super) fn remove(&mut self, acl: &Acl) -> Option<()> {
        let kind = (acl.resource_type, acl.pattern);
        let by_kind = self.by_principal.get_mut(&acl.principal)?;
        let by_name = by_kind.get_mut(&kind)?;
        let rules = by_name.get_mut(&acl.name)?;
        rules.remove(acl)?;
        self.count -= 1;

        if rules.is_empty() {
            by_name.remove(&acl.name);
        }
        if by_name.is_empty() {
            by_kind.remove(&kind);
        }
        if by_kind.is_empty() {
            self.by_principal.remove(&acl.principal);
        }
        Some(())
    }

    /// Returns whether the set contains `acl`.
    #[must_use]
    pub fn contains(&self, acl: &Acl) -> bool {
        let by_name = self
            .by_principal
            .get(&acl.principal)
            .and_then(|it| it.get(&(acl.resource_type, acl.pattern)));
        by_name
            .and_then(|by_name| by_name.get(&acl.name))
            .is_some_and(|rules| rules.contains_key(acl))
    }

    /// Iterates over all ACLs, ordered by principal.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.by_principal
            .values()
            .flat_map(BTreeMap::values)
            .flat_map(BTreeMap::values)
            .flat_map(BTreeMap::keys)
    }

    /// Returns the ACLs that might match `filter`. The index narrows the result if the filter
    /// specifies a principal or a resource name.
    pub fn candidates<'a>(&'a self, filter: &'a AclFilter) -> impl Iterator<Item = &'a Acl> {
        let name = filter
            .name
            .as_deref()
            .filter(|_| filter.pattern != PatternFilter::Match);
        let by_kind = one_or_all(&self.by_principal, filter.principal.as_deref());
        by_kind
            .flat_map(BTreeMap::values)
            .flat_map(move |by_name| one_or_all(by_name, name))
            .flat_map(BTreeMap::keys)
    }

    /// Returns the ACL that decides an authorization check: a matching deny ACL if there is one,
    /// otherwise a matching allow ACL. `None` means that access is denied.
    #[must_use]
    pub fn deciding_acl(
        &self,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> Option<&Acl> {
        let mut allowing = None;
        for by_kind in self.rules_for_client(client) {
            let literal = by_kind.get(&(kind, Pattern::Literal));
            let literal = literal
                .into_iter()
                .flat_map(|by_name| [by_name.get(name), by_name.get(WILDCARD)])
                .flatten();
            let prefixed = by_kind
                .get(&(kind, Pattern::Prefixed))
                .into_iter()
                .flat_map(|it| prefixes_of(it, name));
            for (acl, hosts) in literal.chain(prefixed).flatten() {
                if acl.covers(operation) && hosts.contains(client.address) {
                    if acl.permission == Permission::Deny {
                        return Some(acl);
                    }
                    allowing = allowing.or(Some(acl));
                }
            }
        }
        allowing
    }

    /// Returns whether the client may perform `operation` on the named resource.
    #[must_use]
    pub fn allows(
        &self,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> bool {
        self.deciding_acl(client, operation, kind, name)
            .is_some_and(|acl| acl.permission == Permission::Allow)
    }

    /// Returns whether the client may perform `operation` on at least one resource of type `kind`,
    /// whether or not that resource exists.
    #[must_use]
    pub fn allows_some(
        &self,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceType,
    ) -> bool {
        let patterns = (kind, Pattern::Literal)..=(kind, Pattern::Prefixed);
        let by_name = self
            .rules_for_client(client)
            .flat_map(|by_kind| by_kind.range(patterns.clone()));
        by_name
            .flat_map(|(&(_, pattern), by_name)| by_name.keys().map(move |name| (pattern, name)))
            .any(|found| {
                match found {
                    // Test a longer name, because a prefix still grants access when the name equal
                    // to the prefix is denied.
                    (Pattern::Prefixed, name) => {
                        self.allows(client, operation, kind, &format!("{name}\0"))
                    }
                    (Pattern::Literal, name) => self.allows(client, operation, kind, name),
                }
            })
    }

    fn rules_for_client<'a>(
        &'a self,
        client: Client<'_>,
    ) -> impl Iterator<Item = &'a ByKind> + use<'a> {
        [
            self.by_principal.get(client.principal),
            self.by_principal.get(EVERY_USER),
        ]
        .into_iter()
        .flatten()
    }
}

fn one_or_all<'a, T>(
    map: &'a BTreeMap<String, T>,
    key: Option<&'a str>,
) -> impl Iterator<Item = &'a T> {
    let bound = key.map_or(Bound::Unbounded, Bound::Included);
    map.range::<str, _>((bound, bound)).map(|(_, value)| value)
}

/// Iterates over the rules for every prefix of `name`, longest first. Each step is a range lookup
/// that shortens the name, so unrelated keys are not scanned.
fn prefixes_of<'a>(by_name: &'a ByName, name: &str) -> impl Iterator<Item = &'a Rules> {
    let mut rest = name;
    std::iter::from_fn(move || {
        while !rest.is_empty() {
            let (key, rules) = by_name
                .range::<str, _>((Bound::Unbounded, Bound::Included(rest)))
                .next_back()?;
            let common = key
                .bytes()
                .zip(rest.bytes())
                .take_while(|(a, b)| a == b)
                .count();
            let is_prefix = common == key.len();
            rest = &rest[..rest.floor_char_boundary(common.saturating_sub(is_prefix.into()))];
            if is_prefix {
                return Some(rules);
            }
        }
        None
    })
}
