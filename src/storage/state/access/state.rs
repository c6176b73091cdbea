//! The security state, the changes that modify it, and their encoding. A snapshot is encoded as the
//! list of changes that rebuilds the state. Tags are persisted and never reused.

use std::collections::BTreeMap;
use std::fmt;

use ottla_base::ids::BrokerId;

use super::acl::{Acl, Operation, Pattern, Permission, ResourceType};
use super::acls::Acls;
use super::quotas::{Entity, EntityType, Quota, Quotas, Rate};
use super::users::{Credential, ScramHash, Users};
use crate::state_codec::{Reader, StateError, Writer};

const ENFORCED: u8 = 1;
const ACL_ADDED: u8 = 2;
const ACL_REMOVED: u8 = 3;
const CREDENTIAL: u8 = 4;
const QUOTA: u8 = 5;
const LISTENERS: u8 = 6;

/// The advertised address of one of a broker's listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdvertisedListener {
    /// The listener name, which is the same on all brokers.
    pub name: String,
    /// The advertised host.
    pub host: String,
    /// The advertised port.
    pub port: u16,
}

/// A change to the security state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessChange {
    /// ACL enforcement was enabled or disabled.
    Enforced(bool),
    /// An ACL was added.
    AclAdded(Acl),
    /// An ACL was removed.
    AclRemoved(Acl),
    /// A user's credential was set, or removed if `None`.
    Credential(String, ScramHash, Option<Credential>),
    /// A quota was set, or removed if `None`.
    Quota(Entity, Quota, Option<Rate>),
    /// A broker's listeners were replaced. An empty list means a single `PLAINTEXT` listener at the
    /// broker's registered endpoints.
    Listeners(BrokerId, Vec<AdvertisedListener>),
}

/// The cluster's security state: users, ACLs, quotas and listeners.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// Whether ACLs are enforced. If not, every client may perform every operation.
    pub is_enforced: bool,
    /// The ACLs.
    pub acls: Acls,
    /// The SCRAM users and their credentials.
    pub users: Users,
    /// The quotas.
    pub quotas: Quotas,
    /// The advertised listeners of each broker. Brokers with only a `PLAINTEXT` listener are
    /// omitted.
    pub listeners: BTreeMap<BrokerId, Vec<AdvertisedListener>>,
}

impl Access {
    /// Applies one change to the state.
    pub fn apply(&mut self, change: AccessChange) {
        match change {
            AccessChange::Enforced(is_enforced) => self.is_enforced = is_enforced,
            AccessChange::AclAdded(acl) => _ = self.acls.insert(acl),
            AccessChange::AclRemoved(acl) => _ = self.acls.remove(&acl),
            AccessChange::Credential(user, hash, credential) => {
                set(&mut self.users, user, hash, credential)
            }
            AccessChange::Quota(entity, quota, rate) => {
                set(&mut self.quotas.0, entity, quota, rate)
            }
            AccessChange::Listeners(broker, listeners) if listeners.is_empty() => {
                _ = self.listeners.remove(&broker)
            }
            AccessChange::Listeners(broker, listeners) => {
                _ = self.listeners.insert(broker, listeners)
            }
        }
    }

    pub(crate) fn write(&self, out: &mut Writer) {
        let mut changes = vec![AccessChange::Enforced(self.is_enforced)];
        changes.extend(self.acls.iter().cloned().map(AccessChange::AclAdded));
        for (user, all) in &self.users {
            changes.extend(
                all.iter().map(|(hash, it)| {
                    AccessChange::Credential(user.clone(), *hash, Some(it.clone()))
                }),
            );
        }
        for (entity, all) in &self.quotas.0 {
            changes.extend(
                all.iter()
                    .map(|(quota, rate)| AccessChange::Quota(entity.clone(), *quota, Some(*rate))),
            );
        }
        changes.extend(
            self.listeners
                .iter()
                .map(|(broker, all)| AccessChange::Listeners(*broker, all.clone())),
        );

        out.count(changes.len());
        changes.iter().for_each(|change| change.write(out));
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let mut state = Self::default();
        for _ in 0..from.count(2, "users, ACLs and quotas")? {
            state.apply(AccessChange::read(from)?);
        }
        Ok(state)
    }
}

/// Sets or removes a value in a nested map, dropping the inner map if it becomes empty.
fn set<A: Ord, B: Ord, T>(
    all: &mut BTreeMap<A, BTreeMap<B, T>>,
    outer: A,
    inner: B,
    value: Option<T>,
) {
    let mut values = all.remove(&outer).unwrap_or_default();
    match value {
        Some(value) => values.insert(inner, value),
        None => values.remove(&inner),
    };
    if !values.is_empty() {
        all.insert(outer, values);
    }
}

impl AccessChange {
    pub(crate) fn write(&self, out: &mut Writer) {
        match self {
            Self::Enforced(is_enforced) => out.raw(&[ENFORCED, u8::from(*is_enforced)]),
            Self::AclAdded(acl) => write_acl(out, ACL_ADDED, acl),
            Self::AclRemoved(acl) => write_acl(out, ACL_REMOVED, acl),
            Self::Credential(user, hash, credential) => {
                out.raw(&[
                    CREDENTIAL,
                    hash.code().cast_unsigned(),
                    u8::from(credential.is_some()),
                ]);
                out.text(user);
                if let Some(Credential {
                    salt,
                    iterations,
                    stored_key,
                    server_key,
                }) = credential
                {
                    out.i32(iterations.cast_signed());
                    for bytes in [salt, stored_key, server_key] {
                        out.count(bytes.len());
                        out.raw(bytes);
                    }
                }
            }
            Self::Quota(entity, quota, rate) => {
                out.raw(&[QUOTA, quota.code().cast_unsigned()]);
                out.u64(rate.map_or(0.0, Rate::get).to_bits());
                out.count(entity.len());
                for (kind, name) in entity {
                    out.raw(&[kind.code().cast_unsigned(), u8::from(name.is_some())]);
                    name.iter().for_each(|name| out.text(name));
                }
            }
            Self::Listeners(broker, listeners) => {
                out.u8(LISTENERS);
                out.i32(broker.0);
                out.count(listeners.len());
                for AdvertisedListener { name, host, port } in listeners {
                    out.text(name);
                    out.text(host);
                    out.i16(port.cast_signed());
                }
            }
        }
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        Ok(match from.u8("access change")? {
            ENFORCED => Self::Enforced(from.u8("ACL enforcement flag")? != 0),
            ACL_ADDED => Self::AclAdded(read_acl(from)?),
            ACL_REMOVED => Self::AclRemoved(read_acl(from)?),
            CREDENTIAL => {
                let hash = read_coded(from, "SCRAM mechanism", ScramHash::from_code)?;
                let is_set = from.u8("credential presence flag")? != 0;
                let user = from.text("user")?.to_owned();
                Self::Credential(
                    user,
                    hash,
                    is_set.then(|| read_credential(from)).transpose()?,
                )
            }
            QUOTA => {
                let quota = read_coded(from, "quota", Quota::from_code)?;
                let (rate, mut entity) = (
                    Rate::new(f64::from_bits(from.u64("quota's rate")?)),
                    Entity::new(),
                );
                for _ in 0..from.count(2, "entity components")? {
                    let kind = read_coded(from, "entity type", EntityType::from_code)?;
                    let is_named = from.u8("entity name presence flag")? != 0;
                    entity.insert(
                        kind,
                        is_named
                            .then(|| from.text("entity").map(str::to_owned))
                            .transpose()?,
                    );
                }
                Self::Quota(entity, quota, rate)
            }
            LISTENERS => {
                let (broker, mut listeners) = (BrokerId(from.i32("broker id")?), Vec::new());
                for _ in 0..from.count(10, "listeners")? {
                    let (name, host) = (
                        from.text("listener")?.to_owned(),
                        from.text("host")?.to_owned(),
                    );
                    listeners.push(AdvertisedListener {
                        name,
                        host,
                        port: from.i16("port")?.cast_unsigned(),
                    });
                }
                Self::Listeners(broker, listeners)
            }
            tag => {
                return Err(StateError::Newer {
                    what: "access change",
                    number: tag.into(),
                });
            }
        })
    }
}

/// Formats the change for the audit log.
impl fmt::Display for AccessChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Enforced(true) => f.write_str("ACLs are enforced"),
            Self::Enforced(false) => f.write_str("ACLs are not enforced"),
            Self::AclAdded(acl) => write!(f, "added: {acl}"),
            Self::AclRemoved(acl) => write!(f, "removed: {acl}"),
            Self::Credential(user, hash, Some(_)) => write!(f, "set: {hash} of {user:?}"),
            Self::Credential(user, hash, None) => write!(f, "removed: {hash} of {user:?}"),
            Self::Quota(entity, quota, rate) => {
                match rate {
                    Some(rate) => write!(f, "set: {quota}={} for", rate.get())?,
                    None => write!(f, "removed: {quota} for")?,
                }
                entity.iter().try_for_each(|(kind, name)| match name {
                    Some(name) => write!(f, " {kind} {name:?}"),
                    None => write!(f, " each {kind}"),
                })
            }
            Self::Listeners(broker, listeners) => write!(f, "broker {broker} has {listeners:?}"),
        }
    }
}

fn write_acl(out: &mut Writer, tag: u8, acl: &Acl) {
    out.u8(tag);
    let codes = [
        acl.resource_type.code(),
        acl.pattern.code(),
        acl.operation.code(),
        acl.permission.code(),
    ];
    out.raw(&codes.map(i8::cast_unsigned));
    [&acl.name, &acl.principal, &acl.host]
        .into_iter()
        .for_each(|text| out.text(text));
}

fn read_acl(from: &mut Reader<'_>) -> Result<Acl, StateError> {
    Ok(Acl {
        resource_type: read_coded(from, "resource type", ResourceType::from_code)?,
        pattern: read_coded(from, "pattern type", Pattern::from_code)?,
        operation: read_coded(from, "operation", Operation::from_code)?,
        permission: read_coded(from, "permission", Permission::from_code)?,
        name: from.text("resource name")?.to_owned(),
        principal: from.text("principal")?.to_owned(),
        host: from.text("host")?.to_owned(),
    })
}

fn read_credential(from: &mut Reader<'_>) -> Result<Credential, StateError> {
    Ok(Credential {
        iterations: from.i32("iterations")?.cast_unsigned(),
        salt: from.bytes("salt")?.to_vec(),
        stored_key: from.bytes("stored key")?.to_vec(),
        server_key: from.bytes("server key")?.to_vec(),
    })
}

fn read_coded<T>(
    from: &mut Reader<'_>,
    what: &'static str,
    of: fn(i8) -> Option<T>,
) -> Result<T, StateError> {
    let code = from.u8(what)?;
    of(code.cast_signed()).ok_or(StateError::Newer {
        what,
        number: code.into(),
    })
}
