//! GetTelemetrySubscriptions and PushTelemetry, with which clients send their metrics (KIP-714).

use bytes::Bytes;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A client's request for the metrics that it should push.
    request GetTelemetrySubscriptions GetTelemetrySubscriptionsRequest
        -> GetTelemetrySubscriptionsResponse {
        /// The client instance ID, or zero to have one assigned.
        client_instance_id: [u8; 16] [0..],
    }

    /// The union of the subscriptions that match the client.
    response GetTelemetrySubscriptions GetTelemetrySubscriptionsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The client instance ID.
        client_instance_id: [u8; 16] [0..],
        /// Identifies the requested metrics and the interval.
        subscription_id: i32 [0..],
        /// The codecs that the broker accepts, the preferred one first.
        accepted_compression_types: Vec<i8> [0..],
        /// The interval between pushes in milliseconds.
        push_interval_ms: i32 [0..],
        /// The maximum size of a push in bytes.
        telemetry_max_bytes: i32 [0..],
        /// Whether counters should be sent as differences since the last push.
        delta_temporality: bool [0..],
        /// The prefixes of the requested metric names. `*` means all metrics.
        requested_metrics: Vec<Text> [0..],
    }

    /// A client's metrics.
    request PushTelemetry PushTelemetryRequest -> PushTelemetryResponse {
        /// The client instance ID.
        client_instance_id: [u8; 16] [0..],
        /// The subscription ID that the client received.
        subscription_id: i32 [0..],
        /// Whether the client is shutting down.
        terminating: bool [0..],
        /// The codec of `metrics`.
        compression_type: i8 [0..],
        /// An OTLP `MetricsData` message.
        metrics: Bytes [0..],
    }

    /// The outcome of a push.
    response PushTelemetry PushTelemetryResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
    }
}
