//! Tests consumers that read from the follower in their rack (KIP-392).

use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_config::Config;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::FetchRequest;
use ottla_protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use tokio::time::{Instant, sleep};

use super::clients::{ClientContext, pause};
use super::schedule::{BROKERS, FOLLOWER_1, FOLLOWER_2, Fault, LEADER, LinkFault, Step, between};
use super::script::{play_with, until};
use super::sim_cluster::host;
use super::write_latency::try_write;
use crate::client::Client;
use crate::tuning::{drawn, tuning};

const VERSION_FETCH: i16 = 11;
/// The time in which a consumer must find a replica that serves it.
const PATIENCE: Duration = Duration::from_secs(15);
/// Far less than the delay of a commit notice to a follower without consumers.
const PROMPTLY: Duration = Duration::from_millis(500);

pub(super) fn own_rack(config: &mut Config) {
    config.broker.rack = Some(format!("rack-{}", config.broker.id.0));
}

/// A consumer that follows redirects, and otherwise stays where it is unless the leader changes.
struct Reader {
    stage: ClientContext,
    turn: u64,
    /// The broker in the consumer's rack, which is a follower at first.
    local: usize,
    epoch: i32,
    client: Client,
    /// The broker that the last redirect named.
    at: Option<usize>,
    offset: i64,
    /// The number of records that were served before any replica had committed them.
    uncommitted: i64,
}

impl Reader {
    /// Creates the topic with one record, and reads that record from a follower.
    async fn start(stage: &ClientContext, mut turn: u64) -> Self {
        stage.create_topic(&mut turn).await;
        stage.write_records(&mut turn, 1).await;
        let leader = stage.leader(&mut turn, 0).await;
        let mut reader = Self {
            stage: stage.clone(),
            turn,
            local: (stage.serving().expect("it was written to") + 1) % BROKERS,
            epoch: leader.epoch,
            client: leader.client,
            at: None,
            offset: 0,
            uncommitted: 0,
        };
        reader
            .read_until("the follower serves", Self::is_local)
            .await;
        reader
            .read_until("the record is read", |it| it.offset == 1)
            .await;
        reader
    }

    fn is_local(&self) -> bool {
        self.at == Some(self.local)
    }

    async fn fetch(&mut self) -> PartitionData {
        let request = FetchRequest {
            max_wait_ms: 20,
            min_bytes: 1,
            max_bytes: 1 << 20,
            session_epoch: -1,
            rack_id: format!("rack-{}", self.local + 1).as_str().into(),
            topics: vec![FetchTopic {
                topic: self.stage.topic.into(),
                partitions: vec![FetchPartition {
                    current_leader_epoch: self.epoch,
                    fetch_offset: self.offset,
                    partition_max_bytes: 1 << 20,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self.client.call(VERSION_FETCH, &request).await;
        response.expect("clients reach all brokers").responses[0].partitions[0].clone()
    }

    async fn poll(&mut self) {
        let data = self.fetch().await;
        assert_ne!(data.error_code, ErrorCode::OFFSET_OUT_OF_RANGE, "poll-skip");
        if let Ok(broker) = usize::try_from(data.preferred_read_replica - 1) {
            let client = self.stage.connect(&host(broker)).await;
            (self.client, self.at) = (client.expect("the broker runs"), Some(broker));
        } else if data.error_code.is_error() {
            pause().await;
            let leader = self.stage.leader(&mut self.turn, 0).await;
            if leader.epoch != self.epoch {
                (self.client, self.epoch, self.at) = (leader.client, leader.epoch, None);
            }
        } else {
            let bytes = data.records.map(|it| it.into_bytes()).unwrap_or_default();
            let next = self.stage.records(0, self.offset, bytes).next_offset;
            let ends = self
                .stage
                .of_replicas(|it| it.watermarks().high_watermark.0);
            let committed = ends.into_iter().fold(self.offset, i64::max);
            self.uncommitted += (next - committed).max(0);
            self.offset = next;
        }
    }

    async fn read_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> Duration {
        let began = Instant::now();
        while !holds(self) {
            assert!(began.elapsed() < PATIENCE, "waited in vain until {what}");
            self.poll().await;
        }
        began.elapsed()
    }

    /// Writes a record and reads it. Returns how long the read took.
    async fn write_and_read(&mut self) -> Duration {
        let end = self.offset + 1;
        self.stage.write_records(&mut self.turn, 1).await;
        self.read_until("the record is read", |it| it.offset == end)
            .await
    }
}

fn play<T: Send + 'static>(
    seed: u64,
    flaw: Option<Flaw>,
    steps: &[Step],
    script: impl AsyncFnOnce(ClientContext, u64) -> T + Send + 'static,
) -> T {
    let tuning = tuning(drawn(seed).wal_file_bytes, Duration::from_secs(2));
    play_with(seed, tuning, own_rack, flaw, steps, script)
}

async fn read_promptly_and_at_rest(stage: ClientContext, turn: u64) {
    let mut reader = Reader::start(&stage, turn).await;
    for _ in 0..5 {
        let took = reader.write_and_read().await;
        assert!(reader.is_local() && took < PROMPTLY, "{took:?}");
    }

    let is_at_rest = || stage.of_replicas(|it| it.group().is_hibernating()) == [true; BROKERS];
    until("all replicas rest", is_at_rest).await;
    reader.client = stage.leader(&mut reader.turn, 0).await.client;
    (reader.at, reader.offset) = (None, 0);
    for _ in 0..50 {
        reader.poll().await;
        assert!(is_at_rest(), "needless-wake");
    }
    assert_eq!((reader.is_local(), reader.offset), (true, 6));
}

#[test]
fn a_follower_serves_new_records_promptly_and_old_ones_without_waking() {
    own_process!(seeded);
    crate::seeds(1).for_each(|seed| play(seed, None, &[], read_promptly_and_at_rest));
}

async fn leave_and_return(stage: ClientContext, turn: u64) {
    let mut reader = Reader::start(&stage, turn).await;
    stage.cluster.begin();
    reader
        .read_until("it is sent back", |it| !it.is_local())
        .await;
    reader.write_and_read().await;
    assert!(!stage.cluster.is_over(), "availability-gap");
    reader
        .read_until("it is redirected again", Reader::is_local)
        .await;
    reader.write_and_read().await;
    assert_eq!(reader.uncommitted, 0, "read-past-hw");
}

#[test]
fn a_consumer_reads_from_the_leader_while_its_follower_is_cut_off() {
    own_process!(seeded);
    for seed in crate::seeds(1) {
        let cuts = [LEADER, FOLLOWER_2].map(|other| between(FOLLOWER_1, other, LinkFault::Lost));
        let step = Step::new(cuts.concat(), Duration::from_secs(5), Duration::ZERO);
        play(seed, None, &[step], leave_and_return);
    }
}

/// Returns how many uncommitted records are served while no acknowledgment reaches the leader.
fn uncommitted_reads(seed: u64, flaw: Option<Flaw>) -> i64 {
    let stall = |from| {
        (
            Duration::ZERO,
            Fault::Close(from, LEADER, LinkFault::Stalled),
        )
    };
    let faults = vec![stall(FOLLOWER_1), stall(FOLLOWER_2)];
    let step = Step::new(faults, Duration::from_secs(1), Duration::from_secs(1));
    play(
        seed,
        flaw,
        &[step],
        async |stage: ClientContext, mut turn: u64| {
            let mut reader = Reader::start(&stage, turn).await;
            stage.cluster.begin();
            let write = async {
                while !stage.cluster.is_over() {
                    try_write(&stage, &mut stage.leader(&mut turn, 0).await).await;
                    sleep(Duration::from_millis(10)).await;
                }
            };
            let read = reader.read_until("the faults end", |it| it.stage.cluster.is_over());
            tokio::join!(write, read);
            assert!(reader.offset > 1, "nothing was read");
            reader.uncommitted
        },
    )
}

#[test]
fn a_follower_that_serves_uncommitted_records_is_caught() {
    own_process!(seeded);
    for seed in crate::seeds(1) {
        assert_eq!(uncommitted_reads(seed, None), 0, "read-past-hw");
    }
    let flaw = Some(Flaw::FollowerServesUncommitted);
    assert!((0..8).any(|seed| uncommitted_reads(seed, flaw) > 0));
}
