//! The controller's security state: users, ACLs and quotas (decision 21).

mod acl;
mod acls;
pub(crate) mod coded;
mod quotas;
mod state;
mod users;

pub use acl::{
    Acl, AclFilter, CLUSTER_NAME, Operation, Pattern, PatternFilter, Permission, ResourceType,
};
pub use acls::{Acls, Client};
pub use quotas::{EffectiveQuota, Entity, EntityType, Quota, Quotas, Rate};
pub use state::{Access, AccessChange, AdvertisedListener};
pub use users::{Credential, ScramHash, Users};

/// The maximum length of a user name, resource name or client ID, in bytes.
pub const NAME_BYTES_MAX: usize = 1024;
/// The maximum number of ACLs. The same limit applies separately to users and to quota entities.
pub const ENTRIES_MAX: usize = 200_000;
/// The same limit within a tenant.
pub const TENANT_ENTRIES_MAX: usize = 10_000;

#[cfg(test)]
mod tests;

/// Returns whether `name` is safe to use as a user name in ACLs and logs: within the length limit
/// and free of control characters.
#[must_use]
pub fn is_plain_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX && !name.contains(char::is_control)
}
