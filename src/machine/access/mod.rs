//! The controller's state of who may sign in, do what, and how much (decision 21).

mod acl;
mod acls;
mod coded;
mod quotas;
mod state;
mod users;

pub use acl::{Acl, AclFilter, CLUSTER_NAME, Operation, Pattern, PatternFilter, Permission, ResourceType};
pub use acls::{Acls, Client};
pub use quotas::{Entity, EntityType, Limit, Quota, Quotas, Rate};
pub use state::{Access, AdvertisedListener, Change};
pub use users::{Credential, ScramHash, Users};

/// The longest name of a user, a resource or a client in this state.
pub const NAME_BYTES_MAX: usize = 1024;
/// The most ACLs, and likewise users and entities with quotas.
pub const ENTRIES_MAX: usize = 200_000;

#[cfg(test)]
mod tests;

/// Whether ACLs can name a user of this name, and logs can show it.
#[must_use]
pub fn is_plain_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX && !name.contains(char::is_control)
}
