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
    namespace: String,
}

impl Principal {
    pub(super) fn new(user: &str, super_users: &[String]) -> Self {
        let name = format!("User:{user}");
        Self {
            is_super: super_users.contains(&name),
            name,
            token_id: None,
            namespace: String::new(),
        }
    }

    /// Returns the principal name used in ACLs, such as `User:ann`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Makes the principal a user of a tenant, whose name it must end in. Only the tenant's admins
    /// are super users there.
    #[must_use]
    pub fn in_tenant(self, namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            is_super: false,
            ..self
        }
    }

    /// Returns the namespace of the principal's tenant.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Returns the name that the tenant's ACLs use, such as `User:ann` for `ann@acme`.
    #[must_use]
    pub fn local_name(&self) -> &str {
        match self.namespace.is_empty() {
            true => &self.name,
            false => self.name.rsplit_once('@').map_or(&self.name, |it| it.0),
        }
    }

    /// Like [`Self::local_name`], without `User:`.
    #[must_use]
    pub fn local_user(&self) -> &str {
        &self.local_name()["User:".len()..]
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
            && self.namespace == other.namespace
            && self.token_id.is_some() == other.token_id.is_some()
    }

    /// Returns whether the client is unauthenticated.
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.user() == ANONYMOUS
    }
}
