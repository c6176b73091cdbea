//! One tenant: its admins, its limits and its own copy of the security state and the registry.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_base::namespace::tenant_of;
use prost::Message;

use crate::access::Access;
use crate::access::coded::coded;
use crate::schemas::SchemaStore;

coded! {
    /// A resource that the operator can limit. Rates and connections are per broker.
    Limit {
        Storage = 1 "storage",
        Partitions = 2 "partitions",
        Groups = 3 "groups",
        TransactionalIds = 4 "transactional-ids",
        Schemas = 5 "schemas",
        Connections = 6 "connections",
        ProduceRate = 7 "produce-rate",
        FetchRate = 8 "fetch-rate",
        RequestPercentage = 9 "request-percentage",
    }
}

impl Limit {
    /// Returns the limit of a new tenant. Resources of which the cluster has a fixed amount have one.
    #[must_use]
    pub const fn initial(self) -> Option<u64> {
        match self {
            Self::Partitions | Self::Groups | Self::Schemas | Self::Connections => Some(1_000),
            Self::TransactionalIds => Some(10_000),
            Self::Storage | Self::ProduceRate | Self::FetchRate | Self::RequestPercentage => None,
        }
    }

    /// Returns whether the limit throttles clients instead of refusing them.
    #[must_use]
    pub const fn is_rate(self) -> bool {
        matches!(
            self,
            Self::ProduceRate | Self::FetchRate | Self::RequestPercentage
        )
    }

    const fn unit(self) -> &'static str {
        match self {
            Self::Storage => "stored bytes",
            Self::TransactionalIds => "transactional ids",
            Self::Schemas => "schema versions",
            Self::Connections => "connections to each broker",
            other => other.name(),
        }
    }
}

/// What the operator has decided about a tenant.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TenantSettings {
    /// The prefix of its stored names.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The names of its super users, sorted.
    #[prost(string, repeated, tag = "2")]
    pub admins: Vec<String>,
    /// Its limits, by the code of the [`Limit`].
    #[prost(btree_map = "int32, uint64", tag = "3")]
    pub limits: BTreeMap<i32, u64>,
    /// No producer of the tenant was given a lower id.
    #[prost(int64, tag = "4")]
    pub first_producer_id: i64,
}

impl TenantSettings {
    /// Returns the tenant's name.
    #[must_use]
    pub fn name(&self) -> &str {
        tenant_of(&self.namespace)
    }

    /// Returns a limit, or `None` if the resource has none.
    #[must_use]
    pub fn limit(&self, limit: Limit) -> Option<u64> {
        self.limits.get(&limit.code().into()).copied()
    }

    /// Sets or removes a limit.
    pub fn set_limit(&mut self, limit: Limit, value: Option<u64>) {
        match value {
            Some(value) => self.limits.insert(limit.code().into(), value),
            None => self.limits.remove(&limit.code().into()),
        };
    }

    /// Returns whether the user, named without the tenant, is an admin.
    #[must_use]
    pub fn is_admin(&self, user: &str) -> bool {
        self.admins
            .binary_search_by(|it| it.as_str().cmp(user))
            .is_ok()
    }

    /// Checks that the tenant may have `total` of a resource.
    ///
    /// # Errors
    /// Returns a message that names the limit.
    pub fn check(&self, limit: Limit, total: u64) -> Result<(), String> {
        match self.limit(limit) {
            Some(most) if total > most => {
                Err(self.refusal(limit, &format!("{most} {}", limit.unit())))
            }
            _ => Ok(()),
        }
    }

    /// Returns the message for a request that would exceed `amount`, which follows from `limit`.
    #[must_use]
    pub fn refusal(&self, limit: Limit, amount: &str) -> String {
        let name = self.name();
        format!(
            "Tenant {name} is limited to {amount}. Free some, or ask the operator to run `ottla tenant alter {name} --{limit}`."
        )
    }
}

/// A tenant other than the default one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tenant {
    /// Its name, admins and limits.
    pub settings: Arc<TenantSettings>,
    /// Its users, ACLs and quotas, with the names that its clients use.
    pub access: Access,
    /// Its schema registry.
    pub schemas: Arc<SchemaStore>,
}
