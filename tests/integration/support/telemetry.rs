//! Builders for client telemetry requests.

use bytes::Bytes;
use ottla_protocol::messages::{GetTelemetrySubscriptionsRequest, PushTelemetryRequest};

/// The resource type of client metrics subscriptions.
pub const CLIENT_METRICS: i8 = 16;

/// The request of the client instance with this number. Instance 0 asks for an id.
pub fn subscriptions(instance: u8) -> GetTelemetrySubscriptionsRequest {
    GetTelemetrySubscriptionsRequest {
        client_instance_id: [instance; 16],
    }
}

/// An uncompressed push of this many zeros.
pub fn push(instance: u8, subscription_id: i32, bytes: usize) -> PushTelemetryRequest {
    PushTelemetryRequest {
        client_instance_id: [instance; 16],
        subscription_id,
        metrics: Bytes::from(vec![0; bytes]),
        ..Default::default()
    }
}
