//! Checks that the first write after an idle period takes one inter-broker round trip and one sync,
//! in addition to the client's own round trip, like any other write.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ProduceRequest;
use ottla_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use ottla_protocol::record::{BatchBuilder, NewRecord};
use tokio::time::Instant;

use super::clients::{ClientContext, LeaderConnection, pause};
use super::evidence::Evidence;
use super::schedule::{Fault, Step};
use super::sim_cluster::SimCluster;
use crate::history::Shared;
use crate::tuning::{drawn, tuning};

const ONE_WAY: Duration = Duration::from_millis(30);
const SYNC: Duration = Duration::from_millis(20);
/// The tolerance for the simulation's 1 ms ticks. It is less than a sync or a one-way latency, so
/// that an extra sync or message is detected.
const STEPS: Duration = Duration::from_millis(14);
const RESTS_MS: [u64; 10] = [
    0, 500, 1_000, 2_000, 3_000, 5_000, 10_000, 15_000, 20_000, 40_000,
];
/// The hibernation delay. In the longer idle periods all Raft cores shut down, and waking them must
/// not cost a round trip or a disk job.
const CORES_REST_AFTER: Duration = Duration::from_secs(4);
const VERSION: i16 = 8;
/// The value of each record.
pub(super) const VALUE: &[u8] = b"first";

/// The length of each idle period in milliseconds, and the latency of the write that followed it.
type Took = Arc<Mutex<Vec<(u64, Duration)>>>;

/// Writes one record and returns the error code of the response.
pub(super) async fn try_write(stage: &ClientContext, led: &mut LeaderConnection) -> ErrorCode {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&NewRecord {
        timestamp: 1_700_000_000_000,
        key: None,
        value: Some(VALUE),
        headers: &[],
    });
    let data = PartitionProduceData {
        index: 0,
        records: Some(builder.build().into()),
    };
    let topic = TopicProduceData {
        name: stage.topic.into(),
        partition_data: vec![data],
        ..Default::default()
    };
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 5_000,
        topic_data: vec![topic],
        ..Default::default()
    };
    let response = led
        .client
        .call(VERSION, &request)
        .await
        .expect("the leader answers");
    response.responses[0].partition_responses[0].error_code
}

/// Writes one record, waits for the acknowledgement, and returns how long that took.
pub(super) async fn write(stage: &ClientContext, led: &mut LeaderConnection) -> Duration {
    let began = Instant::now();
    assert_eq!(try_write(stage, led).await, ErrorCode::NONE);
    began.elapsed()
}

async fn drive(stage: ClientContext, seed: u64, took: Took) {
    let mut turn = seed ^ 0x1d1e;
    // A broker that has just started cannot campaign. Another one would become the leader, and
    // return the leadership during the measurements.
    tokio::time::sleep(Duration::from_secs(5)).await;
    stage.create_topic(&mut turn).await;
    let mut led = stage.leader(&mut turn, 0).await;
    stage.cluster.begin();
    while stage.cluster.scenes_over() == 0 {
        pause().await;
    }
    // This write starts the first measured idle period.
    write(&stage, &mut led).await;
    // The idle periods run back to back. The seed determines which one comes first.
    let mut rests = RESTS_MS;
    rests.rotate_left(usize::try_from(crate::draw(&mut turn, RESTS_MS.len() as u64)).expect("few"));
    for rest_ms in rests {
        tokio::time::sleep(Duration::from_millis(rest_ms)).await;
        let written = write(&stage, &mut led).await;
        took.lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push((rest_ms, written));
    }
}

fn play(seed: u64) -> Vec<(u64, Duration)> {
    super::listen();
    let room = SimCluster::new(seed, |_| {}, None);
    room.tune(tuning(drawn(seed).wal_file_bytes, CORES_REST_AFTER));
    let stage = ClientContext {
        history: Shared::default(),
        evidence: Evidence::default(),
        cluster: room.clone(),
        topic: super::clients::TOPIC,
        partitions: 1,
        patience: Duration::from_secs(5),
        configs: &[],
        may_lose: false,
    };
    let sync_ms = u64::try_from(SYNC.as_millis()).expect("short");
    let slow = (0..super::BROKERS).map(|broker| (Duration::ZERO, Fault::SlowDisk(broker, sync_ms)));
    let far = (
        Duration::ZERO,
        Fault::SetLatency(u64::try_from(ONE_WAY.as_millis()).expect("short")),
    );
    let acts = slow.chain([far]).collect();
    let fault_steps = [Step::new(acts, Duration::from_secs(2), Duration::ZERO).goes_on()];
    let took = Arc::default();
    let rests = Duration::from_millis(RESTS_MS.iter().sum());
    let driven = drive(stage, seed, Arc::clone(&took));
    let (ended, struck) =
        room.simulate(seed, &fault_steps, rests + Duration::from_secs(60), driven);
    assert!(
        !ended.stuck && struck.missed.is_empty(),
        "seed {seed}: {:?}",
        struck.missed
    );
    room.activity().check_rests(seed, super::BROKERS);
    std::mem::take(&mut *took.lock().unwrap_or_else(PoisonError::into_inner))
}

#[test]
fn the_first_write_after_idling_takes_one_inter_broker_round_trip_and_one_sync() {
    own_process!(seeded);
    for seed in crate::seeds(2) {
        let took = crate::deterministic_thread::run(seed, || play(seed));
        println!("seed {seed}: {took:?}");
        assert_eq!(
            took.len(),
            RESTS_MS.len(),
            "seed {seed}: not all was written"
        );
        // In a WAL without space every frame is full, so a second disk job completes it, and a third
        // syncs the segment. The simulated disk delays all three, although only the last one syncs.
        let disk_jobs = 1 + 2 * u32::from(drawn(seed).wal_file_bytes == 0);
        for (rest_ms, took) in took {
            let expected = 2 * ONE_WAY * 2 + disk_jobs * SYNC;
            assert!(
                took <= expected + STEPS,
                "seed {seed}: {took:?} after {rest_ms} ms of rest"
            );
            assert!(
                took >= expected,
                "seed {seed}: {took:?}: the ways are not as long as they should be"
            );
        }
    }
}
