//! librdkafka against brokers that run inside the test.

use std::time::Duration;

use ottla::testing::TestCluster;
use ottla_client::{Client, Credentials};
use rdkafka::config::ClientConfig;
use rdkafka::producer::{FutureProducer, FutureRecord};

const TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test]
async fn librdkafka_produces_to_an_embedded_cluster() {
    let cluster = TestCluster::start_with(3, "topics.partitions = 2").unwrap();
    let producer: FutureProducer = ClientConfig::new()
        .set("bootstrap.servers", cluster.bootstrap_servers())
        .create()
        .unwrap();
    producer
        .send(FutureRecord::to("orders").key("k").payload("v"), TIMEOUT)
        .await
        .unwrap();

    let address = cluster.addresses()[0].to_string();
    let metadata = Client::connect(&[address], Credentials::default(), TIMEOUT)
        .await
        .unwrap()
        .metadata(Some(&["orders"]), false)
        .await
        .unwrap();
    let replicas: Vec<_> = metadata.topics[0]
        .partitions
        .iter()
        .map(|it| it.replica_nodes.len())
        .collect();
    assert_eq!(replicas, [3, 3]);
}
