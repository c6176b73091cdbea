//! The AMQP clients of all brokers.

use std::time::Duration;

use ottla_client::{Client, ClientError};
use ottla_protocol::messages::OttlaAmqpRequest;
use ottla_protocol::messages::amqp::{AmqpLink, amqp_action};

const PATIENCE: Duration = Duration::from_secs(2);

/// The connections and links of the caller's tenant.
#[derive(Debug, Default)]
pub struct AmqpClients {
    /// The number of open connections.
    pub connections: usize,
    /// The number of links on which clients send.
    pub producers: usize,
    /// The number of links on which clients receive.
    pub consumers: usize,
    /// The busiest links of each broker with its id, most unsettled messages first.
    pub links: Vec<(i32, AmqpLink)>,
    /// The brokers that did not respond.
    pub missing_brokers: Vec<i32>,
}

/// Asks all brokers apart from the `skipped` ones.
///
/// # Errors
/// Fails if the caller may not describe the cluster.
pub async fn clients(client: &mut Client, skipped: &[i32]) -> Result<AmqpClients, ClientError> {
    let request = OttlaAmqpRequest {
        action: amqp_action::DESCRIBE,
        ..Default::default()
    };
    let asked = client.brokers().keys().filter(|it| !skipped.contains(it));
    let (requests, mut all) = (
        asked.map(|it| (*it, request.clone())).collect(),
        AmqpClients::default(),
    );
    for (broker, response) in client.call_each(requests, PATIENCE).await {
        match response {
            Ok(response) => {
                ClientError::check(
                    "describing AMQP clients",
                    response.error_code,
                    response.error_message.as_deref(),
                )?;
                let count = |it: i32| usize::try_from(it).unwrap_or(0);
                all.connections += count(response.connection_count);
                all.producers += count(response.producer_count);
                all.consumers += count(response.consumer_count);
                all.links
                    .extend(response.links.into_iter().map(|it| (broker, it)));
            }
            // Apache Kafka has no AMQP port.
            Err(ClientError::Version { .. }) => {}
            Err(_) => all.missing_brokers.push(broker),
        }
    }
    all.links
        .sort_by_key(|(_, it)| std::cmp::Reverse((it.unsettled, it.messages)));
    Ok(all)
}

/// Returns what the client does on a link.
#[must_use]
pub const fn role(link: &AmqpLink) -> &'static str {
    if link.is_consumer {
        "consumer"
    } else {
        "producer"
    }
}
