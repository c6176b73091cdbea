//! Tests the limits on client telemetry, and when its APIs are advertised.

use ottla_protocol::api::ApiKey;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::PushTelemetryRequest;

use crate::apis::kit::{Client, Server, api_versions};
use crate::security::kit::until;
use crate::security::requests::{OK, set_config};
use crate::support::port::ReservedPort;
use crate::support::telemetry::{CLIENT_METRICS, push, subscriptions};

fn subscribe(client: &mut Client, name: &str, value: &str) {
    assert_eq!(set_config(client, CLIENT_METRICS, "all", name, value), OK);
}

#[test]
fn without_a_collector_the_apis_are_advertised_once_there_is_a_subscription() {
    let server = Server::start();
    let mut client = server.connect();
    let is_advertised = |client: &mut Client| {
        let apis = client.ask(&api_versions("test", "1")).api_keys;
        [ApiKey::GetTelemetrySubscriptions, ApiKey::PushTelemetry]
            .map(|api| apis.iter().any(|it| it.api_key == api.key()))
    };
    assert_eq!(is_advertised(&mut client), [false; 2]);
    subscribe(&mut client, "metrics", "*");
    assert_eq!(is_advertised(&mut client), [true; 2]);
    assert!(client.ask(&subscriptions(1)).requested_metrics.is_empty());
}

#[test]
fn a_push_is_limited_in_size_before_and_after_decompression() {
    let collector = ReservedPort::any();
    let url = format!("http://{}/v1/metrics", collector.address());
    let server = Server::start_with(|config| config.admin.otlp = Some(url));
    subscribe(&mut server.connect(), "metrics", "a.");
    let told = server.connect().ask(&subscriptions(1));
    assert_eq!(told.requested_metrics, ["a."]);
    let limit = usize::try_from(told.telemetry_max_bytes).unwrap();
    let zeros = |bytes| push(1, told.subscription_id, bytes);
    let code = |request: PushTelemetryRequest| server.connect().ask(&request).error_code;

    assert_eq!(code(zeros(limit)), ErrorCode::INVALID_RECORD, "not OTLP");
    assert_eq!(code(zeros(limit + 1)), ErrorCode::TELEMETRY_TOO_LARGE);
    let packed = PushTelemetryRequest {
        compression_type: Compression::Zstd.code().cast_signed(),
        metrics: Compression::Zstd.compress(&vec![0; 5 * limit]).into(),
        ..zeros(0)
    };
    assert_eq!(code(packed), ErrorCode::TELEMETRY_TOO_LARGE);
}

#[test]
fn a_connection_may_push_once_per_interval_and_once_more_when_it_ends() {
    let server = Server::start();
    let mut client = server.connect();
    subscribe(&mut client, "interval.ms", "3600000");
    let slow = push(1, client.ask(&subscriptions(1)).subscription_id, 0);
    assert_eq!(client.ask(&slow).error_code, OK);
    assert_eq!(
        client.ask(&slow).error_code,
        ErrorCode::THROTTLING_QUOTA_EXCEEDED
    );

    subscribe(&mut client, "interval.ms", "100");
    assert_eq!(
        client.ask(&slow).error_code,
        ErrorCode::UNKNOWN_SUBSCRIPTION_ID
    );
    let mut fast = push(1, client.ask(&subscriptions(1)).subscription_id, 0);
    until("the interval has passed", || {
        (client.ask(&fast).error_code == OK).then_some(())
    });
    fast.terminating = true;
    assert_eq!(client.ask(&fast).error_code, OK);
    assert_eq!(client.ask(&fast).error_code, ErrorCode::INVALID_REQUEST);
}
