use std::sync::Arc;

use bytes::Bytes;
use ottla_base::sync::Mutex;
use ottla_protocol::compression::Compression;
use ottla_protocol::frame::{decode_body, encode_response};
use ottla_protocol::header::RequestHeader;
use ottla_protocol::messages::admin::UNDO_ACKNOWLEDGE_TYPE;
use ottla_protocol::messages::api_versions::ApiVersion;
use ottla_protocol::messages::metadata::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_protocol::messages::share_fetch::{
    AcquiredRecords, PartitionData, ShareFetchableTopicResponse,
};
use ottla_protocol::messages::share_group_heartbeat::{Assignment, TopicPartitions};
use ottla_protocol::messages::*;
use ottla_protocol::record::{BatchBuilder, NewRecord};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::*;
use crate::{Credentials, read_frame};

/// Mock brokers 0 and 1. They return one record for each fetch. When they mock Kafka, they also
/// assign partition 0.
#[derive(Default)]
struct MockCluster {
    ports: Vec<u16>,
    is_ottla: bool,
    /// The leader of each partition.
    leaders: Mutex<Vec<i32>>,
    /// While this is set, broker 1 does not respond to fetches.
    is_hung: watch::Sender<bool>,
    /// The broker, the API and the type of each acknowledgement that took effect.
    acknowledged: watch::Sender<Vec<(i32, ApiKey, i8)>>,
}

impl MockCluster {
    async fn start(leaders: &[i32], is_ottla: bool) -> (Arc<Self>, ShareConsumer) {
        let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let listeners = [bind().await, bind().await];
        let cluster = Arc::new(Self {
            ports: listeners
                .iter()
                .map(|it| it.local_addr().unwrap().port())
                .collect(),
            is_ottla,
            leaders: Mutex::new(leaders.to_vec()),
            ..Self::default()
        });
        for (id, listener) in (0..).zip(listeners) {
            let cluster = Arc::clone(&cluster);
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(Arc::clone(&cluster).serve(id, stream));
                }
            });
        }

        let bootstrap = [format!("127.0.0.1:{}", cluster.ports[0])];
        let client = Client::connect(&bootstrap, Credentials::default(), Duration::from_secs(60));
        let consumer = ShareConsumer::join(client.await.unwrap(), "g", "t", "m".to_owned());
        (cluster, consumer.await.unwrap())
    }

    async fn serve(self: Arc<Self>, id: i32, mut stream: TcpStream) {
        while let Ok(Some(frame)) = read_frame(&mut stream, None).await {
            let (header, body) = RequestHeader::decode(frame).unwrap();
            if (id, header.api) == (1, ApiKey::ShareFetch) {
                self.is_hung.subscribe().wait_for(|it| !it).await.unwrap();
            }
            drop(stream.write_all(&self.respond(id, &header, body)).await);
        }
    }

    fn respond(&self, broker: i32, header: &RequestHeader, body: Bytes) -> Vec<u8> {
        let (version, id) = (header.version, header.correlation_id);
        let apply = |kind| {
            self.acknowledged
                .send_modify(|it| it.push((broker, header.api, kind)))
        };
        let led = self.leaders.lock().iter().position(|it| *it == broker);
        let encoded = match header.api {
            ApiKey::ApiVersions => encode_response(version, id, &self.versions()),
            ApiKey::Metadata => encode_response(version, id, &self.metadata()),
            ApiKey::FindCoordinator => {
                encode_response(version, id, &FindCoordinatorResponse::default())
            }
            ApiKey::ShareFetch => encode_response(version, id, &one_record(led.unwrap())),
            ApiKey::ShareAcknowledge => {
                let request: ShareAcknowledgeRequest = decode_body(body, version).unwrap();
                apply(
                    request.topics[0].partitions[0].acknowledgement_batches[0].acknowledge_types[0],
                );
                encode_response(version, id, &ShareAcknowledgeResponse::default())
            }
            ApiKey::OttlaAcknowledge => {
                let request: OttlaAcknowledgeRequest = decode_body(body, version).unwrap();
                let mut response = OttlaAcknowledgeResponse::default();
                match led {
                    Some(_) => apply(request.acknowledge_type),
                    None => response.error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER,
                }
                encode_response(version, id, &response)
            }
            _ => encode_response(version, id, &self.heartbeat()),
        };
        encoded.unwrap().concat()
    }

    fn heartbeat(&self) -> ShareGroupHeartbeatResponse {
        let first = TopicPartitions {
            partitions: vec![0],
            ..Default::default()
        };
        ShareGroupHeartbeatResponse {
            assignment: (!self.is_ottla).then(|| Assignment {
                topic_partitions: vec![first],
            }),
            ..Default::default()
        }
    }

    fn versions(&self) -> ApiVersionsResponse {
        let apis = [
            (ApiKey::Metadata, 12),
            (ApiKey::FindCoordinator, 2),
            (ApiKey::ShareGroupHeartbeat, 1),
            (ApiKey::ShareFetch, 2),
            (ApiKey::ShareAcknowledge, 2),
        ];
        let own = self.is_ottla.then_some((ApiKey::OttlaAcknowledge, 1));
        let keys = apis
            .into_iter()
            .chain(own)
            .map(|(api, max_version)| ApiVersion {
                api_key: api.key(),
                min_version: 0,
                max_version,
            });
        ApiVersionsResponse {
            api_keys: keys.collect(),
            ..Default::default()
        }
    }

    fn metadata(&self) -> MetadataResponse {
        let brokers = (0..)
            .zip(&self.ports)
            .map(|(node_id, port)| MetadataResponseBroker {
                node_id,
                host: "127.0.0.1".into(),
                port: (*port).into(),
                ..Default::default()
            });
        let partition = |(partition_index, leader_id)| MetadataResponsePartition {
            partition_index,
            leader_id,
            ..Default::default()
        };
        let topic = MetadataResponseTopic {
            name: Some("t".into()),
            partitions: (0..)
                .zip(self.leaders.lock().clone())
                .map(partition)
                .collect(),
            ..Default::default()
        };
        MetadataResponse {
            brokers: brokers.collect(),
            topics: vec![topic],
            ..Default::default()
        }
    }
}

fn one_record(partition: usize) -> ShareFetchResponse {
    let mut batch = BatchBuilder::new(Compression::None);
    batch.push(&NewRecord {
        timestamp: 0,
        key: None,
        value: None,
        headers: &[],
    });
    let data = PartitionData {
        partition_index: partition.try_into().unwrap(),
        records: vec![batch.build()].into(),
        acquired_records: vec![AcquiredRecords::default()],
        ..Default::default()
    };
    ShareFetchResponse {
        acquisition_lock_timeout_ms: 60_000,
        responses: vec![ShareFetchableTopicResponse {
            partitions: vec![data],
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[tokio::test]
async fn an_offline_partition_is_skipped_until_it_has_a_leader() {
    let (cluster, mut consumer) = MockCluster::start(&[-1, 0], true).await;
    assert_eq!(consumer.poll(1).await.unwrap()[0].partition, 1);
    assert!(consumer.take_skipped().is_some());

    cluster.leaders.lock()[0] = 1;
    while consumer.poll(1).await.unwrap()[0].partition != 0 {}
}

#[tokio::test]
async fn a_hung_broker_is_skipped_and_its_late_records_are_undone() {
    let (cluster, mut consumer) = MockCluster::start(&[1, 0], true).await;
    cluster.is_hung.send_replace(true);
    assert_eq!(consumer.poll(1).await.unwrap()[0].partition, 1);

    cluster.is_hung.send_replace(false);
    while consumer.poll(1).await.unwrap()[0].partition != 0 {
        consumer.take_skipped();
    }
    let undone = (1, ApiKey::OttlaAcknowledge, UNDO_ACKNOWLEDGE_TYPE);
    assert!(cluster.acknowledged.borrow().contains(&undone));
}

#[tokio::test]
async fn an_acknowledgement_follows_its_lock_to_the_new_leader() {
    let (cluster, mut consumer) = MockCluster::start(&[0], true).await;
    let records = consumer.poll(1).await.unwrap();
    cluster.leaders.lock()[0] = -1;
    consumer.next_renewal = Some(Instant::now());
    consumer.renew_if_due(&records).await.unwrap();

    cluster.leaders.lock()[0] = 1;
    consumer.renew_if_due(&records).await.unwrap();
    consumer
        .acknowledge(&records, Acknowledge::Accept)
        .await
        .unwrap();
    let expected =
        [Acknowledge::Renew, Acknowledge::Accept].map(|it| (1, ApiKey::OttlaAcknowledge, it as i8));
    assert!(cluster.acknowledged.borrow().ends_with(&expected));
}

#[tokio::test]
async fn an_offline_partition_fails_only_its_own_acknowledgements() {
    let (_cluster, mut consumer) = MockCluster::start(&[-1, 0, 1], true).await;
    let request = |index| OttlaAcknowledgeRequest {
        partition_index: index % 3,
        ..Default::default()
    };
    let requests = (0..300).map(|index| ("t", request(index))).collect();
    let results = consumer
        .client()
        .acknowledge_at_leaders(&mut BTreeMap::new(), requests, Instant::now())
        .await;
    let successes: Vec<_> = results.iter().map(Result::is_ok).collect();
    assert_eq!(successes, [false, true, true].repeat(100));
}

#[tokio::test]
async fn apache_kafka_gets_a_release_in_the_session_for_an_undo() {
    let (cluster, mut consumer) = MockCluster::start(&[0], false).await;
    let records = consumer.poll(1).await.unwrap();
    assert_eq!(records[0].lock_holder(), None);
    consumer.undo(&records).await.unwrap();
    let released = (0, ApiKey::ShareAcknowledge, Acknowledge::Release as i8);
    assert_eq!(*cluster.acknowledged.borrow(), [released]);
}
