//! The metrics of the AMQP port.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

/// The metrics of the AMQP port.
#[derive(Clone, Debug, Default)]
pub struct AmqpMetrics {
    /// The open connections.
    pub connections: Gauge,
    producers: Gauge,
    consumers: Gauge,
    received: Counter,
    delivered: Counter,
    /// The messages that were rejected.
    pub rejected: Counter,
    /// The links that were refused, or closed with an error.
    pub link_errors: Counter,
    /// The memory that counts against `amqp.memory_bytes`.
    pub memory: Gauge,
}

impl AmqpMetrics {
    pub(super) fn register(root: &mut Registry) -> Self {
        let (all, registry) = (Self::default(), root.sub_registry_with_prefix("amqp"));
        for (name, help, gauge) in [
            ("connections", "Open AMQP connections", &all.connections),
            ("producers", "Links on which clients send", &all.producers),
            (
                "consumers",
                "Links on which clients receive",
                &all.consumers,
            ),
        ] {
            registry.register(name, help, gauge.clone());
        }
        for (name, help, counter) in [
            (
                "received_messages",
                "Messages that clients have sent",
                &all.received,
            ),
            (
                "delivered_messages",
                "Messages that were sent to clients",
                &all.delivered,
            ),
            (
                "rejected_messages",
                "Messages of clients that were rejected",
                &all.rejected,
            ),
            (
                "link_errors",
                "Links that were refused, or closed with an error",
                &all.link_errors,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        let help = "Memory that counts against amqp.memory_bytes";
        registry.register_with_unit("memory", help, Unit::Bytes, all.memory.clone());
        all
    }

    /// Returns the number of links of one direction.
    #[must_use]
    pub const fn links(&self, is_consumer: bool) -> &Gauge {
        if is_consumer {
            &self.consumers
        } else {
            &self.producers
        }
    }

    /// Returns the number of messages of one direction.
    #[must_use]
    pub const fn messages(&self, is_consumer: bool) -> &Counter {
        if is_consumer {
            &self.delivered
        } else {
            &self.received
        }
    }
}
