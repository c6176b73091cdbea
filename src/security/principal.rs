//! The identity of a client.

/// The user name of an unauthenticated client.
pub(super) const ANONYMOUS: &str = "ANONYMOUS";

/// The identity of a client for the lifetime of its connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    name: String,
    /// Whether the principal is a super user, which bypasses all ACL checks.
    pub is_super: bool,
}

impl Principal {
    pub(super) fn new(user: &str, super_users: &[String]) -> Self {
        let name = format!("User:{user}");
        Self {
            is_super: super_users.contains(&name),
            name,
        }
    }

    /// Returns the principal name used in ACLs, such as `User:ann`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the user name used in quotas, such as `ann`.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.name["User:".len()..]
    }

    /// Returns whether the client is unauthenticated.
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.user() == ANONYMOUS
    }
}
