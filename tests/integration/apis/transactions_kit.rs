//! A transactional producer of either protocol, and what a read_committed consumer sees.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::time::{Duration, Instant};

use ottla_base::ids::TopicId;
use ottla_log::disk::mem_disk::MemDisk;
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::*;
use ottla_protocol::record::read_records;

use crate::apis::consumer_groups::GROUP;
use crate::apis::kit::{Client, Server};
use crate::support::coordinator::await_group;
pub use crate::support::transactional::{
    ABORT, ADD, COMMIT, Identity, Protocol, V1, V2, describe_producers,
};

/// The timeout for conditions that a test waits for.
const PATIENCE: Duration = Duration::from_secs(120);
/// The last version of Fetch with topic names.
const FETCH: i16 = 12;
/// The codes of a coordinator that is not ready yet.
const NOT_READY: [ErrorCode; 4] = [
    ErrorCode::CONCURRENT_TRANSACTIONS,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::NOT_COORDINATOR,
];

/// Polls until the expected response arrives, and returns it.
#[track_caller]
pub fn until<T: Debug>(mut ask: impl FnMut() -> T, is_wanted: impl Fn(&T) -> bool) -> T {
    let began = Instant::now();
    loop {
        let answer = ask();
        if is_wanted(&answer) {
            return answer;
        }
        assert!(began.elapsed() < PATIENCE, "it stays at {answer:?}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Retries until the coordinator is ready, as clients do. `ask` returns the error code and content
/// of a response.
#[track_caller]
fn retried<T: Debug>(ask: impl FnMut() -> (ErrorCode, T)) -> Result<T, ErrorCode> {
    let (code, content) = until(ask, |(code, _)| !NOT_READY.contains(code));
    if code.is_error() {
        Err(code)
    } else {
        Ok(content)
    }
}

/// A producer with a connection of its own. It writes to the first partitions of topics.
pub struct Producer {
    pub client: Client,
    pub identity: Identity,
    protocol: Protocol,
    sequences: BTreeMap<String, i32>,
}

impl Producer {
    pub fn start(server: &Server, name: &str, protocol: Protocol) -> Self {
        let mut producer = Self::claiming(server, Identity::new(name), protocol);
        producer.init().unwrap();
        producer
    }

    /// Starts a producer with a transaction timeout of `timeout_ms`.
    pub fn with_timeout(server: &Server, name: &str, protocol: Protocol, timeout_ms: i32) -> Self {
        let mut producer = Self::claiming(
            server,
            Identity {
                timeout_ms,
                ..Identity::new(name)
            },
            protocol,
        );
        producer.init().unwrap();
        producer
    }

    /// Creates a producer that uses `identity` without calling InitProducerId.
    pub fn claiming(server: &Server, identity: Identity, protocol: Protocol) -> Self {
        Self {
            client: server.connect(),
            identity,
            protocol,
            sequences: BTreeMap::new(),
        }
    }

    /// Reconnects to a restarted broker once the coordinator is the leader.
    pub fn reconnect(&mut self, server: &Server) {
        self.client = server.connect();
        self.state();
        // A V1 EndTxn treats a connection opened before the coordinator became leader as stale.
        self.client = server.connect();
    }

    pub fn init(&mut self) -> Result<(), ErrorCode> {
        retried(|| {
            (
                self.client
                    .ask(&self.identity.find_coordinator())
                    .coordinators[0]
                    .error_code,
                (),
            )
        })?;
        (self.identity.id, self.identity.epoch) = retried(|| {
            let told = self.client.ask(&self.identity.init());
            (told.error_code, (told.producer_id, told.producer_epoch))
        })?;
        self.sequences.clear();
        Ok(())
    }

    pub fn add(&mut self, topic: &str, partitions: &[i32]) -> Result<(), ErrorCode> {
        retried(|| {
            let told = self
                .client
                .ask_in(ADD, &self.identity.add(ADD, &[(topic, partitions)]));
            (
                told.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code,
                (),
            )
        })
    }

    /// Writes a record as the protocol demands, and returns its offset.
    pub fn send(&mut self, topic: &str, value: &str) -> Result<i64, ErrorCode> {
        if self.protocol == V1 {
            self.add(topic, &[0])?;
        }
        self.produce(topic, value)
    }

    /// Writes a record without AddPartitionsToTxn.
    pub fn produce(&mut self, topic: &str, value: &str) -> Result<i64, ErrorCode> {
        let sequence = self.sequences.entry(topic.to_owned()).or_default();
        let request = self.identity.produce(topic, *sequence, value);
        let offset = retried(|| {
            let told = self
                .client
                .ask_in(self.protocol.produce, &request)
                .responses
                .remove(0)
                .partition_responses
                .remove(0);
            (told.error_code, told.base_offset)
        })?;
        *sequence += 1;
        Ok(offset)
    }

    /// Makes the group's offset part of the transaction, as the protocol demands.
    pub fn send_offset(&mut self, topic: &str, offset: i64) -> Result<(), ErrorCode> {
        if self.protocol == V1 {
            retried(|| {
                (
                    self.client
                        .ask(&self.identity.add_offsets(GROUP))
                        .error_code,
                    (),
                )
            })?;
        }
        self.commit_offset(topic, offset)
    }

    /// Sends the group's offset without AddOffsetsToTxn.
    pub fn commit_offset(&mut self, topic: &str, offset: i64) -> Result<(), ErrorCode> {
        await_group(&mut self.client, GROUP);
        let request = self.identity.commit_offset(GROUP, topic, offset);
        retried(|| {
            (
                self.client.ask_in(self.protocol.offsets, &request).topics[0].partitions[0]
                    .error_code,
                (),
            )
        })
    }

    /// Ends the transaction without waiting for its markers.
    pub fn end(&mut self, commits: bool) -> Result<(), ErrorCode> {
        let next = retried(|| {
            let told = self
                .client
                .ask_in(self.protocol.end, &self.identity.end(commits));
            (told.error_code, (told.producer_id, told.producer_epoch))
        })?;
        if self.protocol == V2 {
            (self.identity.id, self.identity.epoch) = next;
            self.sequences.clear();
        }
        Ok(())
    }

    /// Ends the transaction, and waits until all its partitions have their markers.
    #[track_caller]
    pub fn complete(&mut self, commits: bool) {
        self.end(commits).unwrap();
        self.await_outcome(commits);
    }

    #[track_caller]
    pub fn await_outcome(&mut self, commits: bool) {
        let state = until(|| self.state(), |state| state.starts_with("Complete"));
        assert_eq!(
            state,
            if commits {
                "CompleteCommit"
            } else {
                "CompleteAbort"
            }
        );
    }

    /// Returns the state of the producer's transactional id.
    pub fn state(&mut self) -> String {
        let state = retried(|| {
            let told = self
                .client
                .ask(&self.identity.describe())
                .transaction_states
                .remove(0);
            (told.error_code, told.transaction_state.to_string())
        });
        state.unwrap()
    }
}

/// Starts a producer that has written a record in a transaction that is about to time out. Retries
/// with a longer timeout on a slow machine.
pub fn about_to_time_out(server: &Server, name: &str, protocol: Protocol, topic: &str) -> Producer {
    let attempt = |timeout_ms| {
        let mut producer = Producer::with_timeout(server, name, protocol, timeout_ms);
        producer
            .send(topic, "timed out")
            .and_then(|_| producer.send_offset(topic, 99))
            .ok()
            .map(|()| producer)
    };
    [500, 3000, 20_000]
        .into_iter()
        .find_map(attempt)
        .expect("a transaction that outlives its first requests")
}

/// A read_committed fetch of one partition.
pub fn fetch(
    client: &mut Client,
    topic: &str,
    partition: i32,
    offset: i64,
) -> fetch::PartitionData {
    let request = FetchRequest {
        isolation_level: 1,
        ..crate::apis::fetch::request(FETCH, topic, TopicId::ZERO, partition, offset)
    };
    let data = client
        .ask_in(FETCH, &request)
        .responses
        .remove(0)
        .partitions
        .remove(0);
    assert_eq!(
        data.error_code,
        ErrorCode::NONE,
        "{topic}-{partition} at {offset}"
    );
    data
}

/// The last stable offset and the high watermark of a topic's first partition.
pub fn ends(client: &mut Client, topic: &str) -> (i64, i64) {
    let mut latest = |isolation_level| {
        let topics = crate::apis::offsets::partition_at(topic, 0, -1);
        let told = client.ask(&ListOffsetsRequest {
            replica_id: -1,
            isolation_level,
            topics,
            ..Default::default()
        });
        assert_eq!(told.topics[0].partitions[0].error_code, ErrorCode::NONE);
        told.topics[0].partitions[0].offset
    };
    (latest(1), latest(0))
}

/// The values that a read_committed consumer gets from a topic's first partition.
pub fn read(client: &mut Client, topic: &str, mut offset: i64) -> Vec<String> {
    let mut values = Vec::new();
    loop {
        let data = fetch(client, topic, 0, offset);
        let (mut rest, mut aborted) = (
            data.records.unwrap().into_bytes(),
            data.aborted_transactions.unwrap_or_default(),
        );
        if rest.is_empty() {
            assert!(
                offset >= data.last_stable_offset,
                "nothing to read at {offset}"
            );
            return values;
        }
        // Like real clients, rely on each response to list all aborted transactions that its
        // records belong to.
        let mut skipped = BTreeSet::new();
        while !rest.is_empty() {
            let header = BatchHeader::parse(&rest).unwrap();
            let batch = rest.split_to(header.size_bytes());
            offset = header.next_offset();
            skipped.extend(
                aborted
                    .extract_if(.., |it| it.first_offset < offset)
                    .map(|it| it.producer_id),
            );
            if header.is_control() {
                skipped.remove(&header.producer_id);
            } else if !skipped.contains(&header.producer_id) {
                let records = read_records(&batch, 1 << 20)
                    .unwrap()
                    .map(|record| record.unwrap().value.unwrap());
                values.extend(records.map(|value| String::from_utf8_lossy(&value).into_owned()));
            }
        }
    }
}

/// The group's committed offset of a topic's first partition.
pub fn committed(client: &mut Client, topic: &str, require_stable: bool) -> Result<i64, ErrorCode> {
    let topics = Some(vec![offset_fetch::OffsetFetchRequestTopics {
        name: topic.into(),
        partition_indexes: vec![0],
        ..Default::default()
    }]);
    let groups = vec![offset_fetch::OffsetFetchRequestGroup {
        group_id: GROUP.into(),
        topics,
        ..Default::default()
    }];
    let request = OffsetFetchRequest {
        groups,
        require_stable,
        ..Default::default()
    };
    retried(|| match client.ask(&request).groups.remove(0) {
        group if group.error_code.is_error() => (group.error_code, -1),
        group => (
            group.topics[0].partitions[0].error_code,
            group.topics[0].partitions[0].committed_offset,
        ),
    })
}

/// Runs a test for each protocol, against a new broker that has the topic "t".
pub fn in_both_protocols(test: impl Fn(&Server, &mut Client, Protocol)) {
    for protocol in [V1, V2] {
        println!("{protocol:?}");
        let server = Server::start_in_memory(&MemDisk::inline());
        let mut client = server.connect();
        client.create_topic("t", 1);
        test(&server, &mut client, protocol);
    }
}
