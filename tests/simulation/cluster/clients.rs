//! Simulated clients that find leaders through Metadata, retry unacknowledged batches, and check
//! for stale responses.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::metadata::{
    MetadataRequestTopic, MetadataResponse, MetadataResponsePartition,
};
use ottla_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{
    CreateTopicsRequest, InitProducerIdRequest, MetadataRequest, ProduceRequest,
};
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer as ProducerId};

use super::evidence::Evidence;
use super::sim_cluster::{SimCluster, host};
use crate::client::{Client, Lost};
use crate::draw;
use crate::history::Shared;
use crate::switch::CLIENT_HOST;
use crate::tuning::LARGE_VALUE_BYTES;

/// The topic of cluster runs.
pub const TOPIC: &str = "replicated";
/// The maximum number of in-flight batches per producer (Kafka's limit for idempotent producers).
const IN_FLIGHT: usize = 5;
/// A producer sends at least this many batches, and more until the fault schedule is over.
const BATCHES_MIN: usize = 20;
/// With `is_uneven`, all producers of a partition pause together for this many milliseconds per
/// period, so that the partition's Raft group can hibernate.
const LULL_MS: u64 = 170;
const LULL_PERIOD_MS: u64 = 430;
/// With `is_uneven`, one in this many batches is too large for the write-ahead log.
const LARGE_EVERY: usize = 29;
const VERSION_PRODUCE: i16 = 8;
const VERSION_METADATA: i16 = 8;

/// The state shared by all clients of a run.
#[derive(Clone)]
pub struct ClientContext {
    /// The records that clients have sent and read.
    pub history: Shared,
    /// The leaders, log start offsets and log end offsets that brokers have reported.
    pub evidence: Evidence,
    /// The simulated cluster.
    pub cluster: SimCluster,
    pub topic: &'static str,
    pub partitions: i32,
    /// How long a client waits for a connection or a reply.
    pub patience: Duration,
    pub configs: &'static [(&'static str, &'static str)],
    pub may_lose: bool,
}

/// A connection to a partition's leader.
pub struct LeaderConnection {
    pub client: Client,
    /// The leader epoch from the Metadata response that identified the leader.
    pub epoch: i32,
}

/// Waits before a retry.
pub fn pause() -> tokio::time::Sleep {
    tokio::time::sleep(Duration::from_millis(60))
}

impl ClientContext {
    /// Connects to the broker on `host`.
    pub async fn connect(&self, host: &str) -> Result<Client, Lost> {
        match &self.cluster.switch {
            Some(switch) => {
                let network = switch.port(CLIENT_HOST);
                Client::connect_over(&network, &self.history, host, self.patience).await
            }
            None => Client::connect_to(&self.history, host, self.patience).await,
        }
    }

    /// Connects to a random reachable broker. `turn` is the random number generator state.
    pub async fn any_broker(&self, turn: &mut u64) -> Client {
        loop {
            let members = self.cluster.members();
            let broker =
                members.start + usize::try_from(draw(turn, members.len() as u64)).expect("small");
            if let Ok(client) = self.connect(&host(broker)).await {
                return client;
            }
            pause().await;
        }
    }

    pub async fn metadata(&self, client: &mut Client) -> Result<MetadataResponse, Lost> {
        let topics = vec![MetadataRequestTopic {
            name: Some(self.topic.into()),
            ..Default::default()
        }];
        let request = MetadataRequest {
            topics: Some(topics),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let response = client.call(VERSION_METADATA, &request).await?;
        let mut seen = self.evidence.lock();
        seen.clusters
            .extend(response.cluster_id.as_ref().map(ToString::to_string));
        for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
            if is_elected(partition) {
                seen.leads(
                    partition.partition_index,
                    partition.leader_epoch,
                    partition.leader_id,
                );
            }
        }
        Ok(response)
    }

    /// Looks up a partition's leader in a random broker's metadata and connects to it.
    pub async fn leader(&self, turn: &mut u64, partition: i32) -> LeaderConnection {
        loop {
            let mut client = self.any_broker(turn).await;
            if let Ok(metadata) = self.metadata(&mut client).await
                && let Some((at, epoch)) = leader_in(&metadata, partition)
                && let Ok(client) = self.connect(&at).await
            {
                return LeaderConnection { client, epoch };
            }
            pause().await;
        }
    }

    /// Creates the topic with three replicas, unless it exists.
    pub async fn create_topic(&self, turn: &mut u64) {
        loop {
            let mut client = self.any_broker(turn).await;
            let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
                name: (*name).into(),
                value: Some((*value).into()),
            };
            let configs = [("segment.bytes", "1048576")]
                .iter()
                .chain(self.configs)
                .map(config)
                .collect();
            let topic = CreatableTopic {
                name: self.topic.into(),
                num_partitions: self.partitions,
                replication_factor: 3,
                configs,
                ..Default::default()
            };
            let request = CreateTopicsRequest {
                topics: vec![topic],
                timeout_ms: 5_000,
                ..Default::default()
            };
            if let Ok(response) = client.call(5, &request).await {
                let code = response.topics[0].error_code;
                if code == ErrorCode::NONE || code == ErrorCode::TOPIC_ALREADY_EXISTS {
                    return;
                }
            }
            pause().await;
        }
    }

    async fn producer_id(&self, turn: &mut u64) -> (i64, i16) {
        loop {
            let mut client = self.any_broker(turn).await;
            let request = InitProducerIdRequest {
                transaction_timeout_ms: 60_000,
                ..Default::default()
            };
            if let Ok(response) = client.call(1, &request).await
                && response.error_code == ErrorCode::NONE
            {
                return (response.producer_id, response.producer_epoch);
            }
            pause().await;
        }
    }
}

/// Returns whether Metadata names an elected leader. A provisional leader has leader epoch -1.
pub fn is_elected(partition: &MetadataResponsePartition) -> bool {
    partition.leader_id >= 0 && partition.leader_epoch >= 0
}

/// Returns the host and the epoch of a partition's leader, which may be provisional.
pub fn leader_in(metadata: &MetadataResponse, partition: i32) -> Option<(String, i32)> {
    let partitions = &metadata.topics.first()?.partitions;
    let found = partitions
        .iter()
        .find(|found| found.partition_index == partition)?;
    let broker = metadata
        .brokers
        .iter()
        .find(|broker| broker.node_id == found.leader_id)?;
    Some((broker.host.to_string(), found.leader_epoch))
}

struct Batch {
    values: Vec<String>,
    bytes: Bytes,
    /// The partition's known committed end offset before the batch was first sent.
    floor: i64,
}

/// An idempotent producer of one partition.
pub struct Producer {
    pub stage: ClientContext,
    /// The producer name, used as the prefix of each record value.
    pub name: String,
    pub partition: i32,
    pub value_bytes: usize,
    pub rest: Duration,
    /// Whether the producer pauses periodically and occasionally sends a large batch.
    pub is_uneven: bool,
    /// Whether the producer looks up the leader again just before it sends each batch.
    pub asks_anew: bool,
    /// The random number generator state.
    pub turn: u64,
    /// Whether a leader has lost the producer's acknowledged batches. Only set in runs that allow
    /// data loss.
    pub is_forgotten: bool,
}

/// A producer's batch count, next sequence number and unacknowledged batches.
#[derive(Default)]
struct Outbox {
    sent: usize,
    sequence: i32,
    unacked: VecDeque<Batch>,
}

/// The reason why a producer stopped using a connection.
enum Left {
    Done,
    Lost,
}

impl Producer {
    /// Runs until the fault schedule is over and every batch is acknowledged.
    pub async fn run(mut self) {
        let mut turn = self.turn;
        let mut id = self.stage.producer_id(&mut turn).await;
        let mut outbox = Outbox::default();
        loop {
            if self.asks_anew && outbox.unacked.is_empty() && self.has_more(&outbox) {
                self.wait().await;
                self.write(id, &mut outbox);
            }
            let led = self.stage.leader(&mut turn, self.partition).await;
            if let Left::Done = self.produce(led.client, id, &mut outbox).await {
                return;
            }
            if std::mem::take(&mut self.is_forgotten) {
                // Continue with a new producer id. The dropped in-flight batches may be in the log.
                id = self.stage.producer_id(&mut turn).await;
                (outbox.sequence, outbox.unacked) = (0, VecDeque::new());
            }
            pause().await;
        }
    }

    /// Waits until the next batch is due.
    async fn wait(&self) {
        tokio::time::sleep(self.rest).await;
        let now = u64::try_from(turmoil::elapsed().as_millis()).expect("a short simulation");
        let into = (now + LULL_MS * u64::from(self.partition.unsigned_abs())) % LULL_PERIOD_MS;
        if self.is_uneven && into < LULL_MS {
            tokio::time::sleep(Duration::from_millis(LULL_MS - into)).await;
        }
    }

    fn has_more(&self, outbox: &Outbox) -> bool {
        outbox.sent < BATCHES_MIN || !self.stage.cluster.is_over()
    }

    /// Returns whether there is something to send on this connection.
    fn goes_on(&self, outbox: &Outbox, under_way: usize) -> bool {
        under_way < outbox.unacked.len() || (!self.asks_anew && self.has_more(outbox))
    }

    /// Sends all unacknowledged batches in order, then new ones, until the connection or the
    /// leadership is lost.
    async fn produce(&mut self, mut client: Client, id: (i64, i16), outbox: &mut Outbox) -> Left {
        let mut on_wire: VecDeque<i32> = VecDeque::new();
        loop {
            while on_wire.len() < IN_FLIGHT && self.goes_on(outbox, on_wire.len()) {
                if on_wire.len() == outbox.unacked.len() {
                    self.wait().await;
                    self.write(id, outbox);
                } else {
                    self.stage.history.lock().resent += 1;
                }
                match client
                    .send(
                        VERSION_PRODUCE,
                        &self.request(&outbox.unacked[on_wire.len()]),
                    )
                    .await
                {
                    Ok(correlation) => on_wire.push_back(correlation),
                    Err(Lost) => break,
                }
            }
            let Some(correlation) = on_wire.pop_front() else {
                return if outbox.unacked.is_empty() && !self.has_more(outbox) {
                    Left::Done
                } else {
                    Left::Lost
                };
            };
            match self.acknowledged(&mut client, correlation).await {
                Ok(base_offset) => self.note(base_offset, outbox),
                Err(Lost) => return Left::Lost,
            }
        }
    }

    /// Builds the next batch and adds it to the outbox.
    fn write(&mut self, id: (i64, i16), outbox: &mut Outbox) {
        let number = outbox.sent;
        let mut values = Vec::new();
        let producer = ProducerId {
            id: id.0,
            epoch: id.1,
            base_sequence: outbox.sequence,
        };
        let mut builder = BatchBuilder::new(Compression::None).producer(producer);
        for record in 0..=number % 3 {
            let mut value = format!("{}-{number:05}-{record}", self.name);
            let is_large = self.is_uneven && record == 0 && number % LARGE_EVERY == LARGE_EVERY / 2;
            let bytes = if is_large {
                LARGE_VALUE_BYTES
            } else {
                self.value_bytes
            };
            value.push_str(&".".repeat(bytes.saturating_sub(value.len())));
            let timestamp = 1_700_000_000_000 + i64::try_from(number).expect("small");
            builder.push(&NewRecord {
                timestamp,
                key: None,
                value: Some(value.as_bytes()),
                headers: &[],
            });
            values.push(value);
        }
        outbox.sequence += i32::try_from(values.len()).expect("small");
        outbox.sent += 1;
        self.stage
            .history
            .lock()
            .sent
            .extend(values.iter().map(|value| (self.partition, value.clone())));
        let floor = self.stage.evidence.lock().floor(self.partition);
        outbox.unacked.push_back(Batch {
            values,
            bytes: builder.build(),
            floor,
        });
    }

    fn request(&self, batch: &Batch) -> ProduceRequest {
        let data = PartitionProduceData {
            index: self.partition,
            records: Some(batch.bytes.clone().into()),
        };
        let topic = TopicProduceData {
            name: self.stage.topic.into(),
            partition_data: vec![data],
            ..Default::default()
        };
        ProduceRequest {
            acks: -1,
            timeout_ms: 1_500,
            topic_data: vec![topic],
            ..Default::default()
        }
    }

    async fn acknowledged(&mut self, client: &mut Client, correlation: i32) -> Result<i64, Lost> {
        let response = client
            .receive::<ProduceRequest>(VERSION_PRODUCE, correlation)
            .await?;
        let partition = &response.responses[0].partition_responses[0];
        let code = partition.error_code;
        if code == ErrorCode::NONE {
            return Ok(partition.base_offset);
        }
        let mut seen = self.stage.evidence.lock();
        if code == ErrorCode::NOT_LEADER_OR_FOLLOWER {
            seen.redirected += 1;
        }
        // All earlier batches were acknowledged, so every leader must have them in its producer
        // state.
        let forgotten = [
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
            ErrorCode::UNKNOWN_PRODUCER_ID,
        ];
        if forgotten.contains(&code) {
            self.is_forgotten = self.stage.may_lose;
            seen.broke(format!(
                "producer-forgotten: {} was answered {code:?} in partition {}",
                self.name, self.partition
            ));
        }
        Err(Lost)
    }

    fn note(&self, base_offset: i64, outbox: &mut Outbox) {
        let batch = outbox.unacked.pop_front().expect("one batch a reply");
        let mut seen = self.stage.evidence.lock();
        if base_offset < batch.floor {
            let (floor, value) = (batch.floor, &batch.values[0]);
            seen.broke(format!(
                "offset-vs-realtime: {value} got {base_offset}, {floor} was known when it was sent"
            ));
        }
        self.stage.cluster.acked(self.partition);
        seen.known(
            self.partition,
            base_offset + i64::try_from(batch.values.len()).expect("small"),
        );
        drop(seen);
        let acked = (base_offset..)
            .zip(batch.values)
            .map(|(at, value)| ((self.partition, at), value));
        self.stage.history.lock().acked.extend(acked);
    }
}
