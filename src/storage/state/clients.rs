//! The controller's state about clients: delegation tokens and client metrics subscriptions
//! (decision 21). Requires cluster version 15.

mod subscriptions;
mod tokens;

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::{Message, Oneof};
pub use subscriptions::{
    DEFAULT_INTERVAL_MS, MATCH_KEYS, SUBSCRIPTION_CONFIGS, SUBSCRIPTIONS_MAX, Subscription,
    SubscriptionConfigs,
};
pub use tokens::{DelegationToken, TokenCredential, Tokens};

use crate::extensions::read_extensions;
use crate::state_codec::{Reader, StateError, Writer};

/// A change to the [`ClientRegistry`].
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum ClientChange {
    /// A token was created, or its expiry changed.
    #[prost(message, boxed, tag = "1")]
    TokenSet(Box<DelegationToken>),
    /// The token with this id was deleted.
    #[prost(string, tag = "2")]
    TokenRemoved(String),
    /// A subscription's configs were replaced. Without configs, it is deleted.
    #[prost(message, tag = "3")]
    Subscribed(SubscriptionConfigs),
}

#[derive(Clone, PartialEq, Eq, Message)]
struct StoredChange {
    #[prost(oneof = "ClientChange", tags = "1, 2, 3")]
    change: Option<ClientChange>,
}

impl ClientChange {
    pub(crate) fn write(&self, out: &mut Writer) {
        let change = Some(self.clone());
        let bytes = StoredChange { change }.encode_to_vec();
        out.count(bytes.len());
        out.raw(&bytes);
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let stored: StoredChange = read_extensions(Reader::new(from.bytes("client change")?))?;
        stored.change.ok_or(StateError::Invalid("client change"))
    }
}

/// The cluster's delegation tokens and client metrics subscriptions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientRegistry {
    /// The delegation tokens, including expired ones that have not been removed yet.
    pub tokens: Tokens,
    /// The subscriptions by name.
    pub subscriptions: BTreeMap<String, Arc<Subscription>>,
}

impl ClientRegistry {
    pub(crate) fn apply(&mut self, change: ClientChange) {
        match change {
            ClientChange::TokenSet(token) => self.tokens.insert(*token),
            ClientChange::TokenRemoved(id) => self.tokens.remove(&id),
            ClientChange::Subscribed(configs) if configs.values.is_empty() => {
                self.subscriptions.remove(&configs.name);
            }
            ClientChange::Subscribed(configs) => {
                let subscription = Arc::new(Subscription::stored(configs.values));
                self.subscriptions.insert(configs.name, subscription);
            }
        }
    }

    /// Returns the changes that re-create the subscriptions.
    pub(crate) fn subscription_changes(&self) -> impl Iterator<Item = ClientChange> {
        self.subscriptions.iter().map(|(name, subscription)| {
            ClientChange::Subscribed(SubscriptionConfigs {
                name: name.clone(),
                values: subscription.values.clone(),
            })
        })
    }

    /// Writes the state as the changes that re-create it.
    pub(crate) fn write(&self, out: &mut Writer) {
        out.count(self.tokens.iter().len() + self.subscriptions.len());
        let tokens = self
            .tokens
            .iter()
            .cloned()
            .map(Box::new)
            .map(ClientChange::TokenSet);
        tokens
            .chain(self.subscription_changes())
            .for_each(|change| change.write(out));
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let mut registry = Self::default();
        for _ in 0..from.count(4, "tokens and subscriptions")? {
            registry.apply(ClientChange::read(from)?);
        }
        Ok(registry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_restores_tokens_and_subscriptions_with_their_indexes() {
        let token = |id: &str, expires| DelegationToken {
            id: id.to_owned(),
            owner: "ann".to_owned(),
            digest: id.as_bytes().to_vec(),
            expires,
            ..Default::default()
        };
        let mut registry = ClientRegistry::default();
        for token in [token("a", 5), token("b", 6), token("c", 7), token("a", 9)] {
            registry.apply(ClientChange::TokenSet(Box::new(token)));
        }
        registry.apply(ClientChange::TokenRemoved("c".to_owned()));
        registry.apply(ClientChange::Subscribed(SubscriptionConfigs {
            name: "all".to_owned(),
            values: [("metrics".to_owned(), "*".to_owned())].into(),
        }));

        let mut out = Writer::default();
        registry.write(&mut out);
        let read = ClientRegistry::read(&mut Reader::new(&out.finish())).unwrap();
        assert_eq!(read, registry);
        assert_eq!(read.tokens.by_digest(b"a").unwrap().expires, 9);
        assert_eq!(read.tokens.by_digest(b"c"), None);
        let (removed, capacity) = read
            .tokens
            .check_capacity("ann", ottla_base::ids::Timestamp(6));
        assert_eq!((removed, capacity), (vec!["b".to_owned()], Ok(())));
    }
}
