//! The library: brokers inside a test, and the client that many tasks share.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla::testing::TestCluster;
use ottla_client::{Credentials, SharedClient};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::{FetchPartition, FetchTopic};
use ottla_protocol::messages::{CreateTopicsRequest, FetchRequest};
use tokio::task::JoinSet;

use crate::support::client::{batch, produce, topic};
use crate::support::process::Process;

const TIMEOUT: Duration = Duration::from_secs(120);

async fn connect(address: String) -> SharedClient {
    SharedClient::connect(&[address], Credentials::default(), TIMEOUT)
        .await
        .unwrap()
}

#[test]
fn an_invalid_cluster_config_is_rejected_with_the_reason() {
    assert!(
        TestCluster::start(0)
            .unwrap_err()
            .to_string()
            .contains("at least one broker")
    );
    assert!(
        TestCluster::start_with(1, "topics.partitons = 2")
            .unwrap_err()
            .to_string()
            .contains("partitons")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_polling_fetch_does_not_block_other_tasks_on_a_shared_client() {
    let cluster = TestCluster::start_with(1, "topics.retention_ms = -1").unwrap();
    let client = connect(cluster.bootstrap_servers()).await;
    let topics = vec![topic("busy", 1), topic("quiet", 1)];
    client
        .call(
            1,
            &CreateTopicsRequest {
                topics,
                timeout_ms: 60_000,
                ..Default::default()
            },
        )
        .await
        .unwrap();
    let topic_id = client.metadata(Some(&["quiet"])).await.unwrap().topics[0].topic_id;

    // This fetch returns only after the last produce below, so nothing may queue behind it.
    let partitions = vec![FetchPartition {
        partition_max_bytes: 1 << 20,
        ..Default::default()
    }];
    let topics = vec![FetchTopic {
        topic: "quiet".into(),
        topic_id,
        partitions,
    }];
    let fetch = FetchRequest {
        topics,
        min_bytes: 1,
        max_wait_ms: 100_000,
        ..Default::default()
    };
    let waiting = client.clone();
    let fetched = tokio::spawn(async move { waiting.call(1, &fetch).await });

    let mut tasks = JoinSet::new();
    for _ in 0..500 {
        let client = client.clone();
        tasks.spawn(async move {
            let response = client
                .call(1, &produce("busy", 0, -1, batch(1, 1, 10)))
                .await
                .unwrap();
            let partition = &response.responses[0].partition_responses[0];
            assert_eq!(partition.error_code, ErrorCode::NONE);
            partition.base_offset
        });
    }
    assert_eq!(
        BTreeSet::from_iter(tasks.join_all().await),
        (0..500).collect()
    );
    assert!(!fetched.is_finished());

    client
        .call(1, &produce("quiet", 0, -1, batch(1, 1, 10)))
        .await
        .unwrap();
    let response = fetched.await.unwrap().unwrap();
    assert_eq!(response.responses[0].partitions[0].high_watermark, 1);

    let unanswered = client
        .call(1, &produce("busy", 0, 0, batch(1, 1, 10)))
        .await;
    assert_eq!(
        unanswered.unwrap_err().code(),
        Some(ErrorCode::INVALID_REQUIRED_ACKS)
    );
}

#[tokio::test]
async fn a_shared_client_survives_cancelled_calls_and_a_broker_restart() {
    let mut broker = Process::start(&[]);
    broker.connect().create_topic("kept", 1);
    let client = connect(broker.address().to_string()).await;
    for _ in 0..20 {
        let cancelled = futures::FutureExt::now_or_never(client.metadata(Some(&["other"])));
        assert!(cancelled.is_none());
        let metadata = client.metadata(Some(&["kept"])).await.unwrap();
        assert_eq!(metadata.topics[0].name.as_deref(), Some("kept"));
    }

    broker.kill_and_restart();
    // A call may fail on each connection that the broker's death has closed, but on no more.
    let mut results = Vec::new();
    for _ in 0..5 {
        results.push(client.metadata(None).await.is_ok());
    }
    assert!(results[4], "{results:?}");
}
