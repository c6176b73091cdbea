//! Counts the exclusive acquisitions of broker-wide locks during Produce and Fetch (decision 35),
//! with three replicas, `min.insync.replicas=2`, ACLs and fetch sessions.
//!
//! All brokers run on the test's thread, so the counts include their background work.

use std::time::Duration;

use ottla_base::sync::acquisitions::exclusive;
use ottla_base::sync::order;
use ottla_broker::Tuning;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::FetchRequest;
use ottla_protocol::messages::fetch::{FetchPartition, FetchTopic};
use tokio::time::{Instant, sleep, sleep_until};

use super::clients::{ClientContext, TOPIC};
use super::racks::own_rack;
use super::schedule::BROKERS;
use super::script::{play_with, until};
use super::sim_cluster::host;
use super::write_latency::write;
use crate::client::Client;
use crate::sim_broker::BrokerAction;

const VERSION_FETCH: i16 = 11;
/// The simulated duration of each measurement.
const WINDOW: Duration = Duration::from_secs(12);
/// The number of records in the baseline, which keeps the partition in use.
const BASELINE_RECORDS: u32 = 30;
const EXTRA_RECORDS: u32 = 270;

/// A consumer with a fetch session, in the rack of its broker.
struct Consumer {
    client: Client,
    request: FetchRequest,
}

impl Consumer {
    async fn connect(context: &ClientContext, broker: usize) -> Self {
        let client = Client::connect_to(&context.history, &host(broker), context.patience).await;
        let request = FetchRequest {
            max_wait_ms: 2,
            min_bytes: 1,
            max_bytes: 1 << 20,
            session_epoch: 0,
            rack_id: format!("rack-{}", broker + 1).as_str().into(),
            topics: vec![FetchTopic {
                topic: TOPIC.into(),
                partitions: vec![FetchPartition {
                    partition_max_bytes: 1 << 20,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        Self {
            client: client.expect("the broker is running"),
            request,
        }
    }

    /// Fetches once, and returns the offset up to which the consumer has read.
    async fn fetch(&mut self) -> i64 {
        let response = self.client.call(VERSION_FETCH, &self.request).await;
        let response = response.expect("the broker responds");
        assert_eq!(response.error_code, ErrorCode::NONE);
        assert_ne!(response.session_id, 0);
        self.request.session_id = response.session_id;
        self.request.session_epoch += 1;

        let offset = &mut self.request.topics[0].partitions[0].fetch_offset;
        for data in response.responses.iter().flat_map(|it| &it.partitions) {
            assert_eq!(data.error_code, ErrorCode::NONE);
            *offset = data.high_watermark;
        }
        *offset
    }
}

async fn enforce_acls(context: &ClientContext) {
    let brokers = &context.cluster.brokers;
    brokers[0].order(BrokerAction::AllowOnly(TOPIC));
    until("all brokers enforce ACLs", || {
        let mut running = brokers.iter().filter_map(|broker| broker.running());
        running.all(|broker| broker.controller.read(|it| it.access().is_enforced))
    })
    .await;
}

fn counts() -> [u64; 3] {
    [
        exclusive::<order::Controller>(),
        exclusive::<order::Sessions>(),
        exclusive::<order::Liveness>(),
    ]
}

async fn measure(mut context: ClientContext, mut seed: u64) {
    context.configs = &[("min.insync.replicas", "2")];
    context.create_topic(&mut seed).await;
    // Wait for the new cluster's elections, leadership transfers and first housekeeping to end.
    sleep(Duration::from_secs(32)).await;
    let mut producer = context.leader(&mut seed, 0).await;
    enforce_acls(&context).await;
    let leader = context.serving().expect("the partition has a leader");
    let mut consumers = [
        Consumer::connect(&context, leader).await,
        Consumer::connect(&context, (leader + 1) % BROKERS).await,
    ];

    let mut run_window = async |records: u32| -> [u64; 3] {
        let (before, began) = (counts(), Instant::now());
        for record in 1..=records {
            write(&context, &mut producer).await;
            for consumer in &mut consumers {
                consumer.fetch().await;
            }
            sleep_until(began + WINDOW * record / records).await;
        }
        std::array::from_fn(|lock| counts()[lock] - before[lock])
    };
    let [_, opened, _] = run_window(BASELINE_RECORDS).await;
    assert_eq!(opened, 2, "opening a session locks the cache once");
    let [_, _, baseline] = run_window(BASELINE_RECORDS).await;
    let [metadata, sessions, detector] = run_window(BASELINE_RECORDS + EXTRA_RECORDS).await;

    assert_eq!((metadata, sessions), (0, 0));
    // Heartbeats lock the failure detector too, about equally often in both windows.
    assert!(
        detector < baseline + u64::from(EXTRA_RECORDS / 2),
        "{EXTRA_RECORDS} more records raised the acquisitions from {baseline} to {detector}"
    );
    for consumer in &mut consumers {
        assert!(consumer.fetch().await > i64::from(EXTRA_RECORDS));
    }
}

#[test]
fn produce_and_fetch_take_no_exclusive_lock_on_the_metadata_failure_detector_or_session_cache() {
    own_process!(seeded);
    for seed in crate::seeds(1) {
        play_with(seed, Tuning::default(), own_rack, None, &[], measure);
    }
}
