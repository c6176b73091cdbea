//! What clients are told about brokers and about the leaders of partitions.

use std::collections::BTreeSet;

use super::context::Context;
use super::session::Session;
use crate::config::{HostPort, Protocol};
use crate::ids::{BrokerId, PartitionId, Term};
use crate::protocol::value::Text;

/// A broker, as clients reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerEndpoint {
    /// Its id.
    pub id: BrokerId,
    /// Its host.
    pub host: Text,
    /// Its port.
    pub port: i32,
    /// Its rack.
    pub rack: Option<Text>,
}

impl Session {
    /// Returns how this session's client reaches a broker: at its listener of the same name, if it has one.
    #[must_use]
    pub fn endpoint(&self, context: &Context, broker: BrokerId) -> Option<BrokerEndpoint> {
        self.reach(context, context.endpoint(broker)?)
    }

    /// The same for a broker whose first listener is known.
    #[must_use]
    pub fn reach(&self, context: &Context, first: BrokerEndpoint) -> Option<BrokerEndpoint> {
        let (id, name) = (first.id, &self.listener.config.name);
        let at = |host: &str, port: u16| BrokerEndpoint { host: host.into(), port: port.into(), ..first.clone() };
        if id == context.broker {
            let HostPort { host, port } = &self.listener.advertised;
            return Some(at(host, *port));
        }
        context.controller.read(|controller| match controller.access().listeners.get(&id) {
            Some(all) => all.iter().find(|listener| listener.name == *name).map(|it| at(&it.host, it.port)),
            None => (name == Protocol::Plaintext.name()).then(|| first.clone()),
        })
    }
}

impl Context {
    fn here(&self) -> BrokerEndpoint {
        BrokerEndpoint {
            id: self.broker,
            host: self.advertised_host.as_str().into(),
            port: self.advertised_port,
            rack: self.rack.as_deref().map(Into::into),
        }
    }

    /// Returns how clients reach a broker's first listener, if that is known.
    #[must_use]
    pub fn endpoint(&self, broker: BrokerId) -> Option<BrokerEndpoint> {
        if broker == self.broker {
            return Some(self.here());
        }
        self.controller.read(|controller| {
            let endpoints = controller.broker(broker)?.endpoints.as_ref()?;
            Some(BrokerEndpoint {
                id: broker,
                host: endpoints.kafka_host.as_str().into(),
                port: endpoints.kafka_port.into(),
                rack: (!endpoints.rack.is_empty()).then(|| endpoints.rack.as_str().into()),
            })
        })
    }

    /// Returns the brokers that are alive, this one among them, by id.
    #[must_use]
    pub fn brokers(&self) -> Vec<BrokerEndpoint> {
        let mut brokers = self.all_brokers();
        brokers.retain(|broker| self.is_alive(broker.id));
        brokers
    }

    /// Returns all brokers with known addresses, alive or not, by id.
    #[must_use]
    pub fn all_brokers(&self) -> Vec<BrokerEndpoint> {
        let ids: Vec<BrokerId> = self.controller.read(|controller| controller.brokers().map(|(id, _)| id).collect());
        ids.into_iter().filter_map(|id| self.endpoint(id)).collect()
    }

    /// Whether a broker is alive: this one hears it, or another one says so.
    #[must_use]
    pub fn is_alive(&self, broker: BrokerId) -> bool {
        broker == self.broker || self.node.is_heard_of(broker)
    }

    /// Returns the ids of all brokers that are alive.
    #[must_use]
    pub fn alive(&self) -> BTreeSet<BrokerId> {
        self.node.heard_of().into_iter().chain([self.broker]).collect()
    }

    /// Returns the leader of a partition and its term, as far as this broker knows.
    #[must_use]
    pub fn leader(&self, id: PartitionId) -> Option<(BrokerId, Term)> {
        if let Some(term) = self.replicas.get(id).and_then(|replica| replica.term()) {
            return Some((self.broker, term));
        }
        // No client is sent to this broker if it was just elected, or cannot serve now.
        self.node.told_leader(id).filter(|(leader, _)| *leader != self.broker)
    }

    /// Returns the brokers of voters that lack entries which their leader had a moment ago.
    #[must_use]
    pub fn lagging_voters(&self, id: PartitionId) -> Vec<BrokerId> {
        self.node.behind(id)
    }

    /// Returns how many replicas of a partition are in sync: its voters on brokers that are alive.
    #[must_use]
    pub fn live_voters(&self, id: PartitionId) -> usize {
        let brokers = self.controller.read(|controller| controller.holders(id));
        brokers.into_iter().filter(|broker| self.is_alive(*broker)).count()
    }

    /// Returns leader and epoch for a client that asked the wrong broker (KIP-951); -1 if unknown.
    #[must_use]
    pub fn leader_hint(&self, id: PartitionId) -> (i32, i32) {
        self.leader(id).map_or((-1, -1), |(leader, term)| (leader.0, term.epoch()))
    }

    /// Returns the broker to which clients send changes for the controller. It is the leader or, without one, this
    /// broker, which waits for a leader and forwards them. As in Kafka it is never -1, or librdkafka would not ask
    /// again.
    #[must_use]
    pub fn controller_for_clients(&self) -> i32 {
        let told = self.node.told_leader(PartitionId::CONTROLLER);
        told.map_or(self.broker, |(leader, _)| leader).0
    }

    /// Returns the broker that leads the controller, or -1 if there is none now.
    #[must_use]
    pub fn controller_id(&self) -> i32 {
        self.controller.leader().map_or(-1, |leader| leader.0)
    }
}
