//! Broker endpoints and partition leaders, as reported to clients.

use std::collections::BTreeSet;

use ottla_base::ids::{BrokerId, PartitionId, Term};
use ottla_config::{HostPort, Protocol};
use ottla_protocol::value::Text;
use ottla_state::metadata::{Broker, ClusterMetadata};

use crate::context::Context;
use crate::session::Session;

/// The endpoint at which clients reach a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerEndpoint {
    /// The broker id.
    pub id: BrokerId,
    /// The advertised host.
    pub host: Text,
    /// The advertised port.
    pub port: i32,
    /// The broker's rack, if configured.
    pub rack: Option<Text>,
}

impl Session {
    /// Returns the endpoint of `broker` for the listener name that this session uses, or `None` if
    /// that broker has no such listener.
    #[must_use]
    pub fn endpoint(&self, context: &Context, broker: BrokerId) -> Option<BrokerEndpoint> {
        self.reach(context, context.endpoint(broker)?)
    }

    /// Maps the endpoint of a broker's first listener to that broker's endpoint for the listener
    /// name that this session uses.
    #[must_use]
    pub fn reach(&self, context: &Context, first: BrokerEndpoint) -> Option<BrokerEndpoint> {
        context
            .controller
            .read(|controller| self.reach_in(context, controller, first))
    }

    /// Returns the live brokers' endpoints for the listener name that this session uses, sorted by
    /// id, and the live brokers that have no such listener.
    #[must_use]
    pub fn live_brokers(&self, context: &Context) -> (Vec<BrokerEndpoint>, Vec<BrokerId>) {
        let alive = context.alive();
        let has_controller = context.controller.leader().is_some();
        let (mut reached, mut without_listener) = (Vec::with_capacity(alive.len()), Vec::new());
        context.controller.read(|controller| {
            // This broker may be the one that is cut off, and clients forget the brokers that it omits.
            let lists_all = !has_controller && 2 * alive.len() < controller.broker_count();
            let live = controller
                .brokers()
                .filter(|(id, _)| lists_all || alive.contains(id));
            for first in live.filter_map(|(id, broker)| context.endpoint_of(id, broker)) {
                let id = first.id;
                match self.reach_in(context, controller, first) {
                    Some(endpoint) => reached.push(endpoint),
                    None => without_listener.push(id),
                }
            }
        });
        (reached, without_listener)
    }

    fn reach_in(
        &self,
        context: &Context,
        controller: &ClusterMetadata,
        first: BrokerEndpoint,
    ) -> Option<BrokerEndpoint> {
        let name = &self.listener.config.name;
        let peer;
        let (host, port) = if name == crate::listener::TUNNEL {
            peer = HostPort::parse(&controller.broker(first.id)?.endpoints.as_ref()?.cluster)?;
            (&peer.host, peer.port)
        } else if first.id == context.broker {
            let HostPort { host, port } = &self.listener.advertised;
            (host, *port)
        } else if let Some(all) = controller.access().listeners.get(&first.id) {
            let listener = all.iter().find(|listener| listener.name == *name)?;
            (&listener.host, listener.port)
        } else {
            return (name == Protocol::Plaintext.name()).then_some(first);
        };
        Some(BrokerEndpoint {
            host: host.as_str().into(),
            port: port.into(),
            ..first
        })
    }
}

impl Context {
    fn local_endpoint(&self) -> BrokerEndpoint {
        BrokerEndpoint {
            id: self.broker,
            host: self.advertised_host.as_str().into(),
            port: self.advertised_port,
            rack: self.rack.as_deref().map(Into::into),
        }
    }

    /// Returns the advertised endpoint of a broker's first listener, if known.
    #[must_use]
    pub fn endpoint(&self, broker: BrokerId) -> Option<BrokerEndpoint> {
        if broker == self.broker {
            return Some(self.local_endpoint());
        }
        self.controller
            .read(|controller| self.endpoint_of(broker, controller.broker(broker)?))
    }

    fn endpoint_of(&self, id: BrokerId, broker: &Broker) -> Option<BrokerEndpoint> {
        if id == self.broker {
            return Some(self.local_endpoint());
        }
        let endpoints = broker.endpoints.as_ref()?;
        Some(BrokerEndpoint {
            id,
            host: endpoints.kafka_host.as_str().into(),
            port: endpoints.kafka_port.into(),
            rack: (!endpoints.rack.is_empty()).then(|| endpoints.rack.as_str().into()),
        })
    }

    /// Returns the live brokers, including this one, sorted by id.
    #[must_use]
    pub fn brokers(&self) -> Vec<BrokerEndpoint> {
        let (mut brokers, alive) = (self.all_brokers(), self.alive());
        brokers.retain(|broker| alive.contains(&broker.id));
        brokers
    }

    /// Returns all brokers with a known address, including offline ones, sorted by id.
    #[must_use]
    pub fn all_brokers(&self) -> Vec<BrokerEndpoint> {
        self.controller.read(|controller| {
            let brokers = controller.brokers();
            brokers
                .filter_map(|(id, broker)| self.endpoint_of(id, broker))
                .collect()
        })
    }

    /// Returns whether a broker is alive, meaning that it is reachable from this broker or that
    /// another broker reports it as reachable.
    #[must_use]
    pub fn is_alive(&self, broker: BrokerId) -> bool {
        broker == self.broker || self.node.is_reported_alive(broker)
    }

    /// Returns the ids of all live brokers.
    #[must_use]
    pub fn alive(&self) -> BTreeSet<BrokerId> {
        self.node
            .reported_alive()
            .into_iter()
            .chain([self.broker])
            .collect()
    }

    /// Returns the leader of a partition and its term, as far as this broker knows.
    #[must_use]
    pub fn leader(&self, id: PartitionId) -> Option<(BrokerId, Term)> {
        if let Some(term) = self.replicas.get(id).and_then(|replica| replica.term()) {
            return Some((self.broker, term));
        }
        // Do not report this broker as the leader while it cannot serve the partition, for example
        // right after its election.
        self.node
            .leader_for_clients(id)
            .filter(|(leader, _)| *leader != self.broker)
    }

    /// Returns the brokers whose voting replicas were behind the partition leader at the leader's
    /// last check.
    #[must_use]
    pub fn lagging_voters(&self, id: PartitionId) -> Vec<BrokerId> {
        self.node.behind(id)
    }

    /// Returns the leader id and epoch for a client that sent its request to the wrong broker
    /// (KIP-951). Both are -1 if unknown.
    #[must_use]
    pub fn leader_hint(&self, id: PartitionId) -> (i32, i32) {
        self.leader(id)
            .map_or((-1, -1), |(leader, term)| (leader.0, term.epoch()))
    }

    /// Returns the controller id to report in Metadata responses: the controller leader or, if
    /// there is none, this broker, which waits for a leader and forwards requests to it. As in
    /// Kafka, the id is never -1, because librdkafka would not retry.
    #[must_use]
    pub fn controller_for_clients(&self) -> i32 {
        let told = self.node.leader_for_clients(PartitionId::CONTROLLER);
        told.map_or(self.broker, |(leader, _)| leader).0
    }

    /// Returns the id of the controller leader, or -1 if there is currently none.
    #[must_use]
    pub fn controller_id(&self) -> i32 {
        self.controller.leader().map_or(-1, |leader| leader.0)
    }
}
