use std::cell::Cell;

use futures::StreamExt as _;
use ottla_client::{Credentials, read_frame};
use ottla_protocol::api::ApiKey;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame::encode_response;
use ottla_protocol::header::RequestHeader;
use ottla_protocol::messages::api_versions::ApiVersion;
use ottla_protocol::messages::fetch::{FetchableTopicResponse, PartitionData};
use ottla_protocol::messages::metadata::{MetadataResponseBroker, MetadataResponsePartition};
use ottla_protocol::messages::{ApiVersionsResponse, FetchResponse, MetadataResponse};
use ottla_protocol::record::{BatchBuilder, NewRecord};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};

use super::*;

/// Plays a broker with one record, whose next fetch fails with `error`.
async fn serve(mut stream: TcpStream, error: &Cell<ErrorCode>) {
    let supported = |api: ApiKey| ApiVersion {
        api_key: api.key(),
        min_version: 0,
        max_version: 12,
    };
    let versions = ApiVersionsResponse {
        api_keys: [ApiKey::Metadata, ApiKey::Fetch].map(supported).into(),
        ..Default::default()
    };
    let metadata = MetadataResponse {
        brokers: vec![MetadataResponseBroker {
            node_id: 1,
            host: "127.0.0.1".into(),
            port: stream.local_addr().unwrap().port().into(),
            rack: None,
        }],
        topics: vec![MetadataResponseTopic {
            name: Some("t".into()),
            partitions: vec![MetadataResponsePartition {
                leader_id: 1,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let fetched = || {
        let mut batch = BatchBuilder::new(Compression::None);
        batch.push(&NewRecord::default());
        let partitions = vec![PartitionData {
            error_code: error.replace(ErrorCode::NONE),
            records: Some(batch.build().into()),
            ..Default::default()
        }];
        FetchResponse {
            responses: vec![FetchableTopicResponse {
                topic: "t".into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        }
    };

    while let Ok(Some(frame)) = read_frame(&mut stream, None).await {
        let (header, _) = RequestHeader::decode(frame).unwrap();
        let (version, id) = (header.version, header.correlation_id);
        let response = match header.api {
            ApiKey::ApiVersions => encode_response(version, id, &versions),
            ApiKey::Metadata => encode_response(version, id, &metadata),
            _ => encode_response(version, id, &fetched()),
        };
        stream.write_all(&response.unwrap().concat()).await.unwrap();
    }
}

#[tokio::test]
async fn a_leader_change_is_retried_and_a_refusal_is_not() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let bootstrap = [listener.local_addr().unwrap().to_string()];
    let error = Cell::new(ErrorCode::NONE);
    let broker = futures::stream::poll_fn(|context| listener.poll_accept(context).map(Some))
        .for_each_concurrent(None, |accepted| serve(accepted.unwrap().0, &error));
    let read = async {
        let connect = Client::connect(&bootstrap, Credentials::default(), Duration::from_secs(60));
        let mut client = connect.await.unwrap();
        let topic = client.topic("t", false).await.unwrap();
        for (code, is_read) in [
            (ErrorCode::NOT_LEADER_OR_FOLLOWER, true),
            (ErrorCode::TOPIC_AUTHORIZATION_FAILED, false),
        ] {
            error.set(code);
            let mut reader = Reader::new(&mut client, &topic, 0, 0..1);
            assert_eq!(matches!(reader.next_record().await, Ok(Some(_))), is_read);
        }
    };
    tokio::select! {
        biased;
        () = read => {}
        () = broker => unreachable!("the listener never ends"),
    }
}
