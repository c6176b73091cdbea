//! Quotas, and which of them applies to a client.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::coded::coded;

coded! {
    /// What a quota can be set for.
    EntityType {
        User = 1 "user",
        ClientId = 2 "client-id",
        Ip = 3 "ip",
    }
}

coded! {
    /// What a quota limits, each second and on each broker.
    Quota {
        ProducedBytes = 1 "producer_byte_rate",
        FetchedBytes = 2 "consumer_byte_rate",
        RequestTime = 3 "request_percentage",
        Mutations = 4 "controller_mutation_rate",
        Connections = 5 "connection_creation_rate",
    }
}

/// The clients that quotas are set for. `None` is the default for its type. An address stands alone.
pub type Entity = BTreeMap<EntityType, Option<String>>;

/// A finite number above 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Rate(u64);

impl Rate {
    /// Returns `None` for other numbers.
    #[must_use]
    pub fn new(value: f64) -> Option<Self> {
        (value.is_finite() && value > 0.0).then(|| Self(value.to_bits()))
    }

    /// The number.
    #[must_use]
    pub const fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

/// The quota that applies to a client, and with which clients it shares it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The quota.
    pub rate: Rate,
    /// Whether each user has it by itself.
    pub is_per_user: bool,
    /// Whether each client id has it by itself.
    pub is_per_client_id: bool,
}

/// All quotas. Each entity has one at least.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quotas(pub BTreeMap<Entity, BTreeMap<Quota, Rate>>);

impl Quotas {
    /// The most specific quota for a client, in Kafka's order: a user's own, the default for users, then client ids'.
    #[must_use]
    pub fn of_client(&self, quota: Quota, user: &str, client_id: &str) -> Option<Limit> {
        let choices = |kind, name: &str| [Some((kind, Some(name.to_owned()))), Some((kind, None)), None];
        choices(EntityType::User, user).into_iter().find_map(|user| {
            choices(EntityType::ClientId, client_id).into_iter().find_map(|client_id| {
                let (is_per_user, is_per_client_id) = (user.is_some(), client_id.is_some());
                let rate = self.get(&user.clone().into_iter().chain(client_id).collect(), quota)?;
                Some(Limit { rate, is_per_user, is_per_client_id })
            })
        })
    }

    /// How many connections an address may open each second.
    #[must_use]
    pub fn of_address(&self, address: IpAddr) -> Option<Rate> {
        let names = [Some(address.to_canonical().to_string()), None];
        names.into_iter().find_map(|name| self.get(&Entity::from([(EntityType::Ip, name)]), Quota::Connections))
    }

    /// The quota that is set for exactly this entity.
    #[must_use]
    pub fn get(&self, entity: &Entity, quota: Quota) -> Option<Rate> {
        self.0.get(entity)?.get(&quota).copied()
    }
}
