//! The hook for the AMQP service, which only some builds have.

use std::sync::Arc;

use ottla_protocol::messages::{OttlaAmqpRequest, OttlaAmqpResponse};
use ottla_queue::{QueueError, RecordSelector};

/// The AMQP service, which runs above the broker, also where its port is closed.
pub trait AmqpApi: Send + Sync + 'static {
    /// Parses a selector.
    ///
    /// # Errors
    /// Returns a message for the client.
    fn selector(
        &self,
        text: &str,
        excluded_origin: Option<u64>,
    ) -> Result<Arc<dyn RecordSelector>, String>;

    /// Describes the clients of the tenant with this namespace.
    fn describe(&self, namespace: &str) -> OttlaAmqpResponse;

    /// Carries out another action for a Kafka connection.
    ///
    /// # Errors
    /// Fails if the name is claimed, or the destination is gone or full.
    fn handle(
        &self,
        namespace: &str,
        connection: u64,
        request: &OttlaAmqpRequest,
    ) -> Result<(), QueueError>;

    /// Ends the claims of a Kafka connection.
    fn close_connection(&self, connection: u64);
}
