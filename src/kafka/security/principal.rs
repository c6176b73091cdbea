//! The identity of a client.

/// The user name of an unauthenticated client.
pub(super) const ANONYMOUS: &str = "ANONYMOUS";

/// The identity of a client for the lifetime of its connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    name: String,
    /// Whether the principal is a super user, which bypasses all ACL checks.
    pub is_super: bool,
    pub(super) token_id: Option<String>,
}

impl Principal {
    pub(super) fn new(user: &str, super_users: &[String]) -> Self {
        let name = format!("User:{user}");
        Self {
            is_super: super_users.contains(&name),
            name,
            token_id: None,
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

    /// Returns the id of the delegation token with which the client has authenticated, if any.
    #[must_use]
    pub fn token_id(&self) -> Option<&str> {
        self.token_id.as_deref()
    }

    /// Returns whether both are the same user with the same permissions. Their tokens may differ.
    #[must_use]
    pub fn has_rights_of(&self, other: &Self) -> bool {
        self.name() == other.name()
            && self.is_super == other.is_super
            && self.token_id.is_some() == other.token_id.is_some()
    }

    /// Returns whether the client is unauthenticated.
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.user() == ANONYMOUS
    }
}
