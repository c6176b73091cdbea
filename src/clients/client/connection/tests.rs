use std::future::Future;

use ottla_protocol::frame::{decode_body, encode_response};
use ottla_protocol::header::RequestHeader;
use ottla_protocol::messages::api_versions::ApiVersion;
use ottla_protocol::messages::{MetadataRequest, MetadataResponse};
use tokio::net::{TcpListener, TcpStream};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The broker side of a test connection.
struct Broker {
    stream: TcpStream,
}

impl Broker {
    async fn request(&mut self) -> (RequestHeader, Bytes) {
        // Requests and responses use the same framing.
        let frame = read_frame(&mut self.stream, None).await.unwrap().unwrap();
        RequestHeader::decode(frame).unwrap()
    }

    async fn write(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
    }

    /// Responds to ApiVersions, advertising Metadata up to version `metadata`.
    async fn serve_api_versions(&mut self, metadata: i16) {
        let (header, body) = self.request().await;
        assert_eq!(
            (header.api, header.version),
            (ApiKey::ApiVersions, API_VERSIONS)
        );
        decode_body::<ApiVersionsRequest>(body, header.version).unwrap();
        let key = |api: ApiKey, last| ApiVersion {
            api_key: api.key(),
            min_version: 0,
            max_version: last,
        };
        let response = ApiVersionsResponse {
            api_keys: vec![key(ApiKey::Metadata, metadata)],
            ..ApiVersionsResponse::default()
        };
        let bytes = encode_response(header.version, header.correlation_id, &response)
            .unwrap()
            .concat();
        self.write(&bytes).await;
    }
}

async fn with_broker<C, B>(
    client: impl FnOnce(String) -> C,
    broker: impl FnOnce(Broker) -> B,
) -> C::Output
where
    C: Future,
    B: Future<Output = ()>,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let serve = async {
        let (stream, _) = listener.accept().await.unwrap();
        broker(Broker { stream }).await;
    };
    tokio::join!(client(address), serve).0
}

fn plain(address: String) -> Endpoint {
    Endpoint {
        address,
        ..Endpoint::default()
    }
}

fn metadata(id: i32, controller: i32) -> Vec<u8> {
    let response = MetadataResponse {
        controller_id: controller,
        ..MetadataResponse::default()
    };
    encode_response(2, id, &response).unwrap().concat()
}

#[tokio::test]
async fn pipelined_requests_get_fragmented_responses_in_order() {
    let client = |address: String| async move {
        let mut connection = Connection::open(&plain(address), TIMEOUT).await.unwrap();
        assert_eq!(connection.version(ApiKey::Metadata).unwrap(), 2);
        for _ in 0..2 {
            connection.send(&MetadataRequest::default()).await.unwrap();
        }
        let mut got = Vec::new();
        for _ in 0..2 {
            got.push(
                connection
                    .receive::<MetadataRequest>(TIMEOUT)
                    .await
                    .unwrap()
                    .controller_id,
            );
        }
        assert!(connection.is_usable());
        got
    };
    let broker = |mut broker: Broker| async move {
        broker.serve_api_versions(2).await;
        let (first, _) = broker.request().await;
        let (second, _) = broker.request().await;
        let answers = [
            metadata(first.correlation_id, 10),
            metadata(second.correlation_id, 11),
        ]
        .concat();
        for piece in answers.chunks(3) {
            broker.write(piece).await;
        }
    };
    assert_eq!(with_broker(client, broker).await, [10, 11]);
}

#[tokio::test]
async fn the_client_falls_back_to_the_api_versions_of_an_older_broker() {
    let client =
        |address: String| async move { Connection::open(&plain(address), TIMEOUT).await.unwrap() };
    let broker = |mut broker: Broker| async move {
        let (header, _) = broker.request().await;
        let key = ApiVersion {
            api_key: ApiKey::Metadata.key(),
            min_version: 0,
            max_version: 1,
        };
        let response = ApiVersionsResponse {
            error_code: ErrorCode::UNSUPPORTED_VERSION,
            api_keys: vec![key],
            ..ApiVersionsResponse::default()
        };
        let bytes = encode_response(0, header.correlation_id, &response)
            .unwrap()
            .concat();
        broker.write(&bytes).await;
    };
    let connection = with_broker(client, broker).await;
    assert_eq!(connection.version(ApiKey::Metadata).unwrap(), 1);
    let error = connection.version(ApiKey::Fetch).unwrap_err();
    assert!(
        error
            .to_string()
            .ends_with("supports no version of Fetch, this client supports 4-18"),
        "{error}"
    );
}

#[test]
fn version_negotiation_skips_produce_and_offset_versions_without_topic_names() {
    let of = |api: ApiKey, last| Versions(vec![(api.key(), 0, last)]).common(api);
    assert_eq!(
        (of(ApiKey::Produce, 13), of(ApiKey::Produce, 11)),
        (Some(12), Some(11))
    );
    assert_eq!(
        (of(ApiKey::OffsetCommit, 10), of(ApiKey::OffsetFetch, 10)),
        (Some(9), Some(9))
    );
    assert_eq!(of(ApiKey::Fetch, 99), Some(18));
}

#[tokio::test]
async fn a_correlation_id_mismatch_makes_the_connection_unusable() {
    let client = |address: String| async move {
        let mut connection = Connection::open(&plain(address), TIMEOUT).await.unwrap();
        let error = connection
            .call(&MetadataRequest::default(), TIMEOUT)
            .await
            .unwrap_err();
        assert!(!connection.is_usable());
        error
    };
    let broker = |mut broker: Broker| async move {
        broker.serve_api_versions(2).await;
        broker.request().await;
        broker.write(&metadata(77, 0)).await;
    };
    let error = with_broker(client, broker).await;
    assert!(
        matches!(
            error,
            ClientError::OutOfOrder {
                expected: 1,
                got: 77,
                ..
            }
        ),
        "{error}"
    );
}

#[tokio::test]
async fn a_closed_connection_is_a_retriable_error_that_names_the_pending_request() {
    let client = |address: String| async move {
        let mut connection = Connection::open(&plain(address), TIMEOUT).await.unwrap();
        connection
            .call(&MetadataRequest::default(), TIMEOUT)
            .await
            .unwrap_err()
    };
    let broker = |mut broker: Broker| async move {
        broker.serve_api_versions(2).await;
        broker.request().await;
    };
    let error = with_broker(client, broker).await;
    assert!(error.is_retriable() && error.is_unreachable());
    assert!(
        error
            .to_string()
            .ends_with("closed the connection before responding to Metadata"),
        "{error}"
    );
}

#[tokio::test]
async fn a_non_kafka_response_is_reported_as_the_wrong_protocol() {
    let client = |address: String| async move {
        Connection::open(&plain(address), TIMEOUT)
            .await
            .unwrap_err()
    };
    let broker = |mut broker: Broker| async move {
        broker.request().await;
        broker.write(b"HTTP/1.1 400 Bad Request\r\n").await;
    };
    let error = with_broker(client, broker).await;
    assert!(
        error
            .to_string()
            .contains("does not seem to speak the Kafka protocol"),
        "{error}"
    );
}

#[test]
fn only_complete_frames_are_read_from_the_buffer() {
    let mut buffer = BytesMut::from(&b"\0\0\0\x04abcd\0\0\0\x05"[..]);
    assert_eq!(take_frame(&mut buffer), Ok(Ok(Bytes::from_static(b"abcd"))));
    assert_eq!(take_frame(&mut buffer), Ok(Err(5)));
    assert_eq!(
        take_frame(&mut BytesMut::from(&b"\xff\xff\xff\xff"[..])),
        Err(frame::FrameError::Size(-1))
    );
}
