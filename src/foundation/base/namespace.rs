//! The stored form of a tenant's names, such as `@acme.5f3a9c21/orders` (decision 50).
//!
//! A *namespace* is the prefix of that form. The default tenant's namespace is empty.

use std::borrow::Cow;

/// The name under which commands refer to the default tenant.
pub const DEFAULT_TENANT: &str = "default";
/// The maximum length of a tenant's name.
pub const TENANT_BYTES_MAX: usize = 32;
/// The first byte of every namespace. No topic name contains it.
pub const MARK: u8 = b'@';

const ID_DIGITS: usize = 8;
/// The prefix of those names of the default tenant that look like stored ones.
const ESCAPE: &str = "@default.00000000/";

/// Returns whether `name` has the syntax of a tenant's name.
#[must_use]
pub fn is_tenant_name(name: &str) -> bool {
    let is_allowed = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-';
    (1..=TENANT_BYTES_MAX).contains(&name.len())
        && name.bytes().all(is_allowed)
        && !name.starts_with('-')
}

/// Returns the namespace of the tenant with this name and id. No tenant has the id 0.
#[must_use]
pub fn namespace(tenant: &str, id: u32) -> String {
    format!("@{tenant}.{id:08x}/")
}

fn prefix_of(name: &str) -> Option<&str> {
    let rest = name.strip_prefix(char::from(MARK))?;
    let dot = (rest.bytes().take(TENANT_BYTES_MAX + 1)).position(|it| it == b'.')?;
    let prefix = name.get(..dot + ID_DIGITS + 3)?;
    let id = prefix[dot + 2..].strip_suffix('/')?;
    let is_digit = |it: u8| it.is_ascii_digit() || (b'a'..=b'f').contains(&it);
    (is_tenant_name(&rest[..dot]) && id.bytes().all(is_digit)).then_some(prefix)
}

/// Splits a stored name into its namespace and the name that the tenant's clients use.
#[must_use]
#[inline]
pub fn split(name: &str) -> (&str, &str) {
    if name.as_bytes().first() != Some(&MARK) {
        return ("", name);
    }
    match prefix_of(name) {
        None => ("", name),
        Some(ESCAPE) => ("", &name[ESCAPE.len()..]),
        Some(prefix) => name.split_at(prefix.len()),
    }
}

/// Returns the namespace of a stored name.
#[must_use]
#[inline]
pub fn namespace_of(name: &str) -> &str {
    split(name).0
}

/// Returns a stored name without its namespace.
#[must_use]
#[inline]
pub fn local(name: &str) -> &str {
    split(name).1
}

/// Returns the stored form of a client's name. [`split`] reverses this for every name.
#[must_use]
pub fn qualify<'a>(namespace: &str, name: &'a str) -> Cow<'a, str> {
    match namespace {
        "" if prefix_of(name).is_none() => name.into(),
        "" => [ESCAPE, name].concat().into(),
        _ => [namespace, name].concat().into(),
    }
}

/// Returns the name of a namespace's tenant.
#[must_use]
pub fn tenant_of(namespace: &str) -> &str {
    let name = namespace.get(1..).and_then(|it| it.split_once('.'));
    name.map_or(DEFAULT_TENANT, |it| it.0)
}

/// Returns the cluster id that a tenant's clients see. It keeps the length and the alphabet.
#[must_use]
pub fn cluster_id<'a>(namespace: &str, cluster_id: &'a str) -> Cow<'a, str> {
    match namespace.split_once('.') {
        None => cluster_id.into(),
        Some((_, id)) => [&id[..ID_DIGITS], shared_part(cluster_id)].concat().into(),
    }
}

/// Returns whether two cluster ids belong to tenants of one cluster.
#[must_use]
pub fn is_same_cluster(one: &str, other: &str) -> bool {
    shared_part(one) == shared_part(other)
}

fn shared_part(cluster_id: &str) -> &str {
    let rest = cluster_id.get(ID_DIGITS..);
    rest.filter(|it| it.len() > ID_DIGITS).unwrap_or(cluster_id)
}

/// Removes a namespace from the names in a message. Paths, such as a table's location, keep it.
#[must_use]
pub fn strip_from_message<'a>(namespace: &str, message: &'a str) -> Cow<'a, str> {
    let prefix = if namespace.is_empty() {
        ESCAPE
    } else {
        namespace
    };
    if !message.contains(prefix) {
        return message.into();
    }
    let mut out = String::with_capacity(message.len());
    for (index, part) in message.split(prefix).enumerate() {
        if index > 0 && out.ends_with('/') {
            out.push_str(prefix);
        }
        out.push_str(part);
    }
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_survives_the_round_trip_in_its_own_namespace() {
        let (acme, other) = (namespace("acme", 0x5f3a_9c21), namespace("b-2", 7));
        let (nested, escaped) = (format!("{other}orders"), format!("{ESCAPE}{acme}x"));
        for name in [
            "",
            "orders",
            "@",
            "@a.b/c",
            "@é.0000000é/",
            "@a.0000000é",
            &acme,
            &nested,
            &escaped,
        ] {
            for namespace in ["", &acme, &other] {
                assert_eq!(split(&qualify(namespace, name)), (namespace, name));
            }
        }
        assert_eq!(qualify("", "orders"), "orders");
        assert_eq!([tenant_of(&acme), tenant_of("")], ["acme", "default"]);
    }

    #[test]
    fn messages_lose_the_namespace_but_paths_keep_it() {
        let acme = namespace("acme", 1);
        let message = format!("Topic '{acme}a' is at s3://lake/{acme}a");
        let stripped = format!("Topic 'a' is at s3://lake/{acme}a");
        assert_eq!(strip_from_message(&acme, &message), stripped);
    }

    #[test]
    fn each_tenant_has_its_own_cluster_id() {
        let cluster = "MkU3OEVBNTcwNTJENDM2Qk";
        let own = cluster_id(&namespace("acme", 0xab), cluster);
        assert_eq!(own, "000000abNTcwNTJENDM2Qk");
        assert!(is_same_cluster(&own, cluster) && !is_same_cluster("source-1", "source-2"));
    }
}
