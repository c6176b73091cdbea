//! Who a client is.

/// The user of a client that has not said who it is.
pub(super) const ANONYMOUS: &str = "ANONYMOUS";

/// Who a client is, for as long as it is connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    name: String,
    /// Whether it may do everything, whatever the ACLs say.
    pub is_super: bool,
}

impl Principal {
    pub(super) fn new(user: &str, super_users: &[String]) -> Self {
        let name = format!("User:{user}");
        Self { is_super: super_users.contains(&name), name }
    }

    /// Its name in ACLs, like `User:ann`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its name in quotas, like `ann`.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.name["User:".len()..]
    }

    /// Whether the client has not proved who it is.
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.user() == ANONYMOUS
    }
}
