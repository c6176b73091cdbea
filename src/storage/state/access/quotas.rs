//! Client quotas and the precedence rules that select the quota for a client.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::coded::coded;

coded! {
    /// The type of entity that a quota can be set on.
    EntityType {
        User = 1 "user",
        ClientId = 2 "client-id",
        Ip = 3 "ip",
    }
}

coded! {
    /// The type of a quota. Each quota is a per-second rate that is enforced per broker.
    Quota {
        ProducedBytes = 1 "producer_byte_rate",
        FetchedBytes = 2 "consumer_byte_rate",
        RequestTime = 3 "request_percentage",
        Mutations = 4 "controller_mutation_rate",
        Connections = 5 "connection_creation_rate",
    }
}

/// A quota entity, which identifies the clients that a quota applies to. A `None` name means the
/// default entity of that type. An IP entity cannot be combined with other types.
pub type Entity = BTreeMap<EntityType, Option<String>>;

/// A quota value, which is always finite and positive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Rate(u64);

impl Rate {
    /// Creates a rate. Returns `None` unless `value` is finite and positive.
    #[must_use]
    pub fn new(value: f64) -> Option<Self> {
        (value.is_finite() && value > 0.0).then(|| Self(value.to_bits()))
    }

    /// Returns the rate as a floating-point number.
    #[must_use]
    pub const fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

/// The quota that applies to a client, and the scope within which clients share that quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EffectiveQuota {
    /// The permitted rate.
    pub rate: Rate,
    /// Whether usage is tracked separately for each user.
    pub is_per_user: bool,
    /// Whether usage is tracked separately for each client ID.
    pub is_per_client_id: bool,
}

/// All configured quotas, by entity. Every entity has at least one quota.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quotas(pub BTreeMap<Entity, BTreeMap<Quota, Rate>>);

impl Quotas {
    /// Returns the most specific quota for a client, using Kafka's precedence: user quotas, then
    /// default user quotas, then client ID quotas.
    #[must_use]
    pub fn of_client(&self, quota: Quota, user: &str, client_id: &str) -> Option<EffectiveQuota> {
        let choices = |kind, name: &str| {
            [
                Some((kind, Some(name.to_owned()))),
                Some((kind, None)),
                None,
            ]
        };
        choices(EntityType::User, user)
            .into_iter()
            .find_map(|user| {
                choices(EntityType::ClientId, client_id)
                    .into_iter()
                    .find_map(|client_id| {
                        let (is_per_user, is_per_client_id) = (user.is_some(), client_id.is_some());
                        let rate =
                            self.get(&user.clone().into_iter().chain(client_id).collect(), quota)?;
                        Some(EffectiveQuota {
                            rate,
                            is_per_user,
                            is_per_client_id,
                        })
                    })
            })
    }

    /// Returns the number of connections per second that `address` may open.
    #[must_use]
    pub fn of_address(&self, address: IpAddr) -> Option<Rate> {
        let names = [Some(address.to_canonical().to_string()), None];
        names
            .into_iter()
            .find_map(|name| self.get(&Entity::from([(EntityType::Ip, name)]), Quota::Connections))
    }

    /// Returns the quota that is set on exactly this entity, ignoring defaults.
    #[must_use]
    pub fn get(&self, entity: &Entity, quota: Quota) -> Option<Rate> {
        self.0.get(entity)?.get(&quota).copied()
    }
}
