use std::net::SocketAddr;
use std::time::Duration;

use ottla_protocol::frame::encode_response;
use ottla_protocol::header::RequestHeader;
use ottla_protocol::messages::api_versions::ApiVersion;
use ottla_protocol::messages::metadata::MetadataResponseBroker;
use ottla_protocol::messages::{
    ApiVersionsResponse, FindCoordinatorResponse, MetadataResponse, OffsetDeleteRequest,
    OffsetDeleteResponse,
};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::{Credentials, read_frame};

/// Serves one connection as a mock broker in a cluster of brokers 1 and 2. FindCoordinator returns
/// broker 1 the first time, and broker 2 after that.
async fn serve_mock_broker(mut stream: TcpStream, address: SocketAddr, codes: Vec<ErrorCode>) {
    let (mut codes, mut named) = (codes.into_iter(), 0);
    while let Ok(Some(frame)) = read_frame(&mut stream, None).await {
        let (header, _) = RequestHeader::decode(frame).unwrap();
        let (version, id) = (header.version, header.correlation_id);
        let answer = match header.api {
            ApiKey::ApiVersions => {
                let apis = [
                    (ApiKey::Metadata, 4),
                    (ApiKey::FindCoordinator, 2),
                    (ApiKey::OffsetDelete, 0),
                ];
                let keys = apis.map(|(api, max_version)| ApiVersion {
                    api_key: api.key(),
                    min_version: 0,
                    max_version,
                });
                encode_response(
                    version,
                    id,
                    &ApiVersionsResponse {
                        api_keys: keys.into(),
                        ..Default::default()
                    },
                )
            }
            ApiKey::Metadata => {
                let (host, port) = (address.ip().to_string(), address.port().into());
                let broker = |node_id| MetadataResponseBroker {
                    node_id,
                    host: host.as_str().into(),
                    port,
                    ..Default::default()
                };
                encode_response(
                    version,
                    id,
                    &MetadataResponse {
                        brokers: [1, 2].map(broker).into(),
                        ..Default::default()
                    },
                )
            }
            ApiKey::FindCoordinator => {
                named = 2.min(named + 1);
                encode_response(
                    version,
                    id,
                    &FindCoordinatorResponse {
                        node_id: named,
                        ..Default::default()
                    },
                )
            }
            _ => {
                let error_code = codes.next().expect("no more requests than expected");
                encode_response(
                    version,
                    id,
                    &OffsetDeleteResponse {
                        error_code,
                        ..Default::default()
                    },
                )
            }
        };
        stream.write_all(&answer.unwrap().concat()).await.unwrap();
    }
}

#[tokio::test]
async fn coordinator_errors_are_retried_and_other_errors_are_returned() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        // The connections to the bootstrap address, to broker 1 and to broker 2.
        let of_2 = vec![
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ErrorCode::NON_EMPTY_GROUP,
        ];
        for codes in [vec![], vec![ErrorCode::NOT_COORDINATOR], of_2] {
            tokio::spawn(serve_mock_broker(
                listener.accept().await.unwrap().0,
                address,
                codes,
            ));
        }
    });
    let connected = Client::connect(
        &[address.to_string()],
        Credentials::default(),
        Duration::from_secs(60),
    )
    .await;
    let mut client = connected.unwrap();
    let mut coordinator = client.coordinator("g").await.unwrap();
    assert_eq!(coordinator, 1);
    let request = OffsetDeleteRequest::default();
    let response = client
        .call_coordinator("g", &mut coordinator, &request, |it| Some(it.error_code))
        .await
        .unwrap();
    assert_eq!(
        (coordinator, response.error_code),
        (2, ErrorCode::NON_EMPTY_GROUP)
    );
}
