//! GetTelemetrySubscriptions and PushTelemetry (KIP-714).
//!
//! A client's subscription is derived from the controller state for each request, so a client can
//! move between brokers, and no broker keeps a table of clients.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use ottla_base::ids::TopicId;
use ottla_metrics::otlp::relabel;
use ottla_protocol::batch::crc32c;
use ottla_protocol::compression::{Compression, CompressionError, decoder_bytes};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, PushTelemetryRequest,
    PushTelemetryResponse,
};
use ottla_protocol::value::Text;
use ottla_state::clients::{DEFAULT_INTERVAL_MS, MATCH_KEYS};
use tokio::time::Instant;

use super::group;
use crate::call::Call;
use crate::context::Context;

/// The limits of one push: as it is sent, decompressed, and labeled.
const PUSH_BYTES_MAX: usize = 1 << 20;
const UNPACKED_BYTES_MAX: usize = 4 << 20;
const LABELED_BYTES_MAX: usize = 8 << 20;
const LABELED_FACTOR_MAX: usize = 16;
const DECODER_BYTES_MAX: usize = 16 << 20;
/// The rate at which a broker processes the pushes of all clients, counted after labeling.
const BYTES_PER_SECOND: f64 = (16 << 20) as f64;
/// The accepted codecs, best first.
const CODECS: [Compression; 4] = [
    Compression::Zstd,
    Compression::Lz4,
    Compression::Gzip,
    Compression::Snappy,
];

/// Returns whether ApiVersions lists these APIs. Every client that sees them polls once in five
/// minutes, so Kafka also leaves them out unless the metrics have a use.
pub(super) fn is_advertised(context: &Context) -> bool {
    context.security.collector.is_some()
        || context
            .controller
            .read(|it| !it.clients().subscriptions.is_empty())
}

/// The union of the subscriptions that match a client.
struct ClientSubscription {
    /// The client's values for the [`MATCH_KEYS`].
    client: [String; 6],
    metrics: BTreeSet<Text>,
    interval_ms: i32,
    id: i32,
}

impl ClientSubscription {
    fn of(call: &Call, instance: [u8; 16]) -> Self {
        let [name, version] = call.session.telemetry.lock().software.clone();
        let client = [
            TopicId(instance).to_string(),
            group::truncate_name(call.header.client_id.as_deref().unwrap_or_default()).to_owned(),
            name.to_string(),
            version.to_string(),
            call.peer.ip().to_canonical().to_string(),
            call.peer.port().to_string(),
        ];
        let (mut metrics, mut interval_ms) = (BTreeSet::new(), None::<i32>);
        let controller = &call.context.controller;
        let all: Vec<_> =
            controller.read(|it| it.clients().subscriptions.values().cloned().collect());
        for subscription in all.iter().filter(|it| it.matches(&client)) {
            metrics.extend(subscription.metrics().map(Text::from));
            interval_ms = interval_ms
                .into_iter()
                .chain([subscription.interval_ms()])
                .min();
        }
        if call.context.security.collector.is_none() {
            metrics.clear();
        } else if metrics.contains(&Text::from_static("*")) {
            metrics = [Text::from_static("*")].into();
        }

        let interval_ms = interval_ms.unwrap_or(DEFAULT_INTERVAL_MS);
        let summary = format!("{interval_ms} {metrics:?}");
        let id = crc32c(&[&instance, summary.as_bytes()]).cast_signed();
        Self {
            client,
            metrics,
            interval_ms,
            id,
        }
    }
}

/// Handles one GetTelemetrySubscriptions request.
pub async fn subscriptions(
    call: &Call,
    request: GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    let client_instance_id = match request.client_instance_id {
        id if id == [0; 16] => group::new_uuid(call).into_bytes(),
        id => id,
    };
    let subscription = ClientSubscription::of(call, client_instance_id);
    GetTelemetrySubscriptionsResponse {
        client_instance_id,
        subscription_id: subscription.id,
        accepted_compression_types: CODECS.map(|it| it.code().cast_signed()).into(),
        push_interval_ms: subscription.interval_ms,
        telemetry_max_bytes: i32::try_from(PUSH_BYTES_MAX).expect("1 MiB"),
        // With cumulative values, the next push makes up for one that is lost.
        delta_temporality: false,
        requested_metrics: subscription.metrics.into_iter().collect(),
        ..Default::default()
    }
}

/// Handles one PushTelemetry request.
pub async fn push(call: &Call, request: PushTelemetryRequest) -> PushTelemetryResponse {
    let error_code = accept(call, request).await.err().unwrap_or(ErrorCode::NONE);
    call.context
        .metrics
        .error(call.header.api.key(), error_code.0);
    PushTelemetryResponse {
        error_code,
        ..Default::default()
    }
}

async fn accept(call: &Call, request: PushTelemetryRequest) -> Result<(), ErrorCode> {
    if request.client_instance_id == [0; 16] {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let subscription = ClientSubscription::of(call, request.client_instance_id);
    if request.subscription_id != subscription.id {
        return Err(ErrorCode::UNKNOWN_SUBSCRIPTION_ID);
    }
    let codec = Compression::from_code(request.compression_type.cast_unsigned());
    let codec = codec.ok_or(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE)?;
    if request.metrics.len() > PUSH_BYTES_MAX {
        return Err(ErrorCode::TELEMETRY_TOO_LARGE);
    }
    check_interval(call, &subscription, request.terminating)?;
    if request.metrics.is_empty() || subscription.metrics.is_empty() {
        return Ok(());
    }

    let (context, quotas) = (&call.context, &call.context.security.quotas);
    let bucket = quotas.of("telemetry", BYTES_PER_SECOND, Duration::from_secs(1));
    let slot = context.telemetry.unpacking.acquire().await;
    if !quotas.debt(bucket, Instant::now()).is_zero() {
        return Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    }
    let labels = labels(call, subscription.client);
    let labeled =
        tokio::task::spawn_blocking(move || unpack_and_label(codec, &request.metrics, &labels))
            .await;
    let labeled = labeled.unwrap_or(Err((ErrorCode::UNKNOWN_SERVER_ERROR, 0)));
    let work = labeled
        .as_ref()
        .map_or_else(|(_, work)| *work, |(_, work)| *work);
    quotas.take(bucket, work as f64, Instant::now());
    drop(slot);

    let (labeled, _) = labeled.map_err(|(code, _)| code)?;
    context
        .telemetry
        .offer(labeled)
        .ok_or(ErrorCode::THROTTLING_QUOTA_EXCEEDED)
}

/// Allows one push per half interval, which leaves room for jitter, and one more at termination.
fn check_interval(
    call: &Call,
    subscription: &ClientSubscription,
    is_last: bool,
) -> Result<(), ErrorCode> {
    let (mut state, now) = (call.session.telemetry.lock(), Instant::now());
    if state.has_terminated {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let gap = Duration::from_millis(subscription.interval_ms.unsigned_abs().into()) / 2;
    if !is_last && state.last_push.is_some_and(|at| now < at + gap) {
        return Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    }
    (state.last_push, state.has_terminated) = (Some(now), is_last);
    Ok(())
}

/// The labels of KIP-714, and those by which a backend identifies the source of a series.
fn labels(call: &Call, client: [String; 6]) -> Vec<(&'static str, String)> {
    let own = [
        ("principal", call.session.principal.name().to_owned()),
        ("broker_id", call.context.broker.to_string()),
        // A later revision of the KIP has this name for it.
        ("node_id", call.context.broker.to_string()),
        ("ottla.cluster.id", call.context.cluster_id.clone()),
        ("service.name", "kafka-client".to_owned()),
        ("service.instance.id", client[0].clone()),
    ];
    MATCH_KEYS.into_iter().zip(client).chain(own).collect()
}

/// Returns the export request or an error, each with the number of bytes that were processed.
fn unpack_and_label(
    codec: Compression,
    packed: &Bytes,
    labels: &[(&str, String)],
) -> Result<(Bytes, usize), (ErrorCode, usize)> {
    if decoder_bytes(codec, packed) > DECODER_BYTES_MAX {
        return Err((ErrorCode::TELEMETRY_TOO_LARGE, 0));
    }
    let metrics = codec
        .decompress(packed, UNPACKED_BYTES_MAX)
        .map_err(|error| match error {
            CompressionError::TooLarge { .. } => {
                (ErrorCode::TELEMETRY_TOO_LARGE, UNPACKED_BYTES_MAX)
            }
            _ => (ErrorCode::INVALID_RECORD, packed.len()),
        })?;
    let labels: Vec<_> = labels
        .iter()
        .map(|(key, value)| (*key, value.as_str()))
        .collect();
    // Java clients send a resource of about 150 bytes for each metric.
    let bytes_max = LABELED_BYTES_MAX.min((64 << 10) + LABELED_FACTOR_MAX * metrics.len());
    match relabel(&metrics, &labels, bytes_max) {
        Ok(request) => {
            let work = request.len().max(metrics.len());
            Ok((request.into(), work))
        }
        Err(why) => {
            tracing::debug!(why, "refused a client's metrics");
            Err((ErrorCode::INVALID_RECORD, bytes_max))
        }
    }
}
