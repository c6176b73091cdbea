//! Tests the read budget with many groups whose follower is far behind, on a peer that is stalled
//! or unreachable.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::stream::{self, StreamExt};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::AppendEntriesRequest;
use openraft::{EntryPayload, RaftLogReader};
use ottla_base::flaws::Flaws;
use ottla_base::ids::{
    BrokerId, Incarnation, LogId, PartitionId, PartitionIndex, RaftIndex, ReplicaId, Term, TopicId,
};
use ottla_base::sync::Mutex;
use ottla_flush::flusher::{Flusher, LogFlusher};
use ottla_log::disk::Disk;
use ottla_log::disk::mem_disk::MemDisk;
use ottla_log::entry::{EntryBody, NewEntry};
use ottla_log::journal::Journal;
use ottla_log::{Log, LogConfig, PreviousShutdown};
use ottla_metrics::Metrics;
use ottla_net::{BoxFuture, Connection, Listener, Network};
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord};
use tokio::io::DuplexStream;
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, yield_now};
use tokio::time::Instant;

use super::client::{GroupNetwork, Peer};
use super::groups::{VoteKind, VotePolicy};
use super::peers::Peers;
use crate::log_store::LogStore;
use crate::types::{Command, RaftEntry, RaftLogId, RaftVote, TypeConfig, raft_log_id};

const PEER: ReplicaId = ReplicaId {
    broker: BrokerId(2),
    incarnation: Incarnation(1),
};
const BATCH_BYTES: usize = 1 << 20;
const BATCHES: u64 = 3;
/// The total number of entries: the large batches, followed by small ones. It exceeds the lag of a
/// replica that has nearly caught up.
const ENTRIES: u64 = 103;

/// A network whose peer accepts connections but never reads from them.
#[derive(Default)]
struct Deaf(Mutex<Vec<DuplexStream>>);

impl Network for Deaf {
    fn bind<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        let ((reader, theirs), (writer, ours)) = (tokio::io::duplex(1024), tokio::io::duplex(1024));
        self.0.lock().extend([theirs, ours]);
        let peer = "127.0.0.1:1".parse().unwrap();
        Box::pin(async move {
            Ok(Connection {
                reader: Box::new(reader),
                writer: Box::new(writer),
                peer,
                probe: None,
            })
        })
    }
}

/// A network that refuses all connections.
struct Away;

impl Network for Away {
    fn bind<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
    }
}

/// A policy under which either all replicas are voters or none is. It denies all votes.
#[derive(Debug)]
struct Voters(bool);

impl VotePolicy for Voters {
    fn may_stand(&self, _: PartitionId, _: Term, _: VoteKind) -> bool {
        false
    }

    fn may_vote(
        &self,
        _: PartitionId,
        _: ReplicaId,
        _: Term,
        _: VoteKind,
    ) -> Result<(), &'static str> {
        Err("no replica votes here")
    }

    fn votes(&self, _: PartitionId, _: ReplicaId) -> bool {
        self.0
    }

    fn did_not_vote(&self, _: PartitionId, _: ReplicaId, _: Term) {}
}

fn batch(bytes: usize) -> bytes::Bytes {
    let text = vec![b'x'; bytes];
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&NewRecord {
        timestamp: 1,
        key: None,
        value: Some(&text),
        headers: &[],
    });
    builder.build()
}

/// Creates the logs of `count` groups. All entries are committed, and none is still in memory.
fn stores(count: i32) -> Vec<LogStore> {
    let disk: Arc<dyn Disk> = Arc::new(MemDisk::inline());
    let journal = Journal::create(Arc::clone(&disk)).unwrap();
    let flusher = Flusher::new(
        Arc::clone(&disk),
        Arc::new(Metrics::new(&[], &[])),
        Arc::new(|fatal| panic!("{fatal:?}")),
    );
    let store = |number| {
        let id = PartitionId {
            topic: TopicId([1; 16]),
            partition: PartitionIndex(number),
        };
        let after = PreviousShutdown { clean: false };
        let (log, _) = Log::open(
            Arc::clone(&disk),
            Arc::clone(&journal),
            id,
            LogConfig::default(),
            after,
        )
        .unwrap();
        for index in 0..ENTRIES {
            let body = EntryBody::Records(batch(if index < BATCHES {
                BATCH_BYTES - 200
            } else {
                10
            }));
            log.append(&[NewEntry {
                id: entry_id(index),
                body,
            }])
            .unwrap();
        }
        log.save_committed(entry_id(ENTRIES - 1));
        let log = Arc::new(log);
        let flusher = LogFlusher::new(Arc::clone(&flusher), Arc::clone(&log), false, Flaws::NONE);
        LogStore::new(log, Arc::clone(&journal), flusher)
    };
    (0..count).map(store).collect()
}

fn entry_id(index: u64) -> LogId {
    LogId {
        term: Term(1),
        index: RaftIndex(index),
    }
}

async fn peer(group: i32, peers: &Arc<Peers>, votes: bool) -> Peer {
    let group = PartitionId {
        topic: TopicId([1; 16]),
        partition: PartitionIndex(group),
    };
    GroupNetwork::new(Arc::clone(peers), Arc::new(Voters(votes)), group)
        .new_client(PEER, &())
        .await
}

fn option() -> RPCOption {
    RPCOption::new(Duration::from_secs(1))
}

fn request(
    prev_log_id: Option<RaftLogId>,
    entries: Vec<RaftEntry>,
) -> AppendEntriesRequest<TypeConfig> {
    let vote = RaftVote::new_committed(1, ReplicaId::default());
    AppendEntriesRequest {
        vote,
        prev_log_id,
        entries,
        leader_commit: Some(raft_log_id(entry_id(ENTRIES - 1))),
    }
}

/// Replicates a group's log to the peer from index `first`, as openraft would, and counts the bytes
/// read.
fn replicate(store: LogStore, first: u64, mut peer: Peer, read: &Arc<AtomicUsize>) -> AbortHandle {
    let read = Arc::clone(read);
    tokio::spawn(async move {
        let before = first
            .checked_sub(1)
            .map(|index| raft_log_id(entry_id(index)));
        let requests = stream::unfold((store, before), move |(mut reader, last)| {
            let read = Arc::clone(&read);
            async move {
                let next = last.as_ref().map_or(0, |last: &RaftLogId| last.index() + 1);
                if next == ENTRIES {
                    return None;
                }
                let entries = reader.limited_get_log_entries(next, ENTRIES).await.unwrap();
                for entry in &entries {
                    let EntryPayload::Normal(Command::Records(batch)) = &entry.payload else {
                        panic!("a batch")
                    };
                    read.fetch_add(batch.len(), Ordering::Relaxed);
                }
                let to = entries.last().map(|entry| entry.log_id);
                Some((request(last, entries), (reader, to)))
            }
        });
        let answers = peer
            .stream_append(requests.boxed(), option())
            .await
            .expect("it begins");
        answers.for_each(|_| async {}).await;
    })
    .abort_handle()
}

/// Makes one attempt to replicate a group's log to an unreachable peer. Like openraft, it builds
/// the request and holds it for the backoff `rest` before sending it. Returns how long the read
/// took.
async fn attempt(store: &LogStore, peer: &mut Peer, rest: Duration) -> Duration {
    let (mut reader, began, (tell, took)) = (store.clone(), Instant::now(), oneshot::channel());
    let requests = stream::once(async move {
        let entries = reader.limited_get_log_entries(0, ENTRIES).await.unwrap();
        tell.send(began.elapsed()).unwrap();
        tokio::time::sleep(rest).await;
        request(None, entries)
    });
    let mut answers = peer
        .stream_append(requests.boxed(), option())
        .await
        .expect("it begins");
    while let Some(answer) = answers.next().await {
        assert!(answer.is_err(), "the peer is not there");
    }
    took.await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn what_is_read_for_a_peer_and_not_sent_is_bounded_over_all_groups() {
    const BUDGET: usize = 32 << 20;
    let peers = Peers::new(Arc::new(Deaf::default()), "test");
    peers.set_address(PEER.broker, "peer:1").unwrap();
    let read: Vec<Arc<AtomicUsize>> = (0..60).map(|_| Arc::default()).collect();
    let mut tasks = Vec::new();
    for ((store, read), group) in stores(60).into_iter().zip(&read).zip(0..) {
        tasks.push(replicate(store, 0, peer(group, &peers, true).await, read));
    }
    // The paused clock advances only when all tasks are idle.
    tokio::time::sleep(Duration::from_millis(1)).await;
    let bytes = |read: &Arc<AtomicUsize>| read.load(Ordering::Relaxed);
    let all: usize = read.iter().map(bytes).sum();
    // The connection holds at most two more requests.
    assert!(all <= BUDGET + (4 << 20), "{} MiB were read", all >> 20);
    assert!(all >= BUDGET / 2, "{} MiB were read", all >> 20);
    // Aborting a group frees budget for the next one in FIFO order, until every group has read.
    for (task, read) in tasks.iter().zip(&read) {
        assert!(
            bytes(read) > 0,
            "each has its turn when those before it are done"
        );
        task.abort();
        yield_now().await;
        tokio::time::sleep(Duration::from_micros(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn groups_that_a_peer_refuses_keep_no_other_from_reading() {
    const REST: Duration = Duration::from_secs(1);
    let peers = Peers::new(Arc::new(Away), "test");
    peers.set_address(PEER.broker, "peer:1").unwrap();
    let mut stores = stores(61);
    let new = stores.pop().unwrap();
    for (store, group) in stores.into_iter().zip(0..) {
        let mut peer = peer(group, &peers, true).await;
        tokio::spawn(async move {
            let mut rest = Duration::ZERO;
            loop {
                attempt(&store, &mut peer, rest).await;
                rest = REST;
            }
        });
    }
    tokio::time::sleep(10 * REST + REST / 2).await;
    assert_eq!(
        attempt(&new, &mut peer(60, &peers, true).await, Duration::ZERO).await,
        Duration::ZERO
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_replica_that_is_nearly_there_does_not_wait_for_those_that_are_filled() {
    let peers = Peers::new(Arc::new(Deaf::default()), "test");
    peers.set_address(PEER.broker, "peer:1").unwrap();
    let mut stores = stores(41);
    let near = stores.pop().unwrap();
    for (store, group) in stores.into_iter().zip(0..) {
        replicate(store, 0, peer(group, &peers, false).await, &Arc::default());
    }
    tokio::time::sleep(Duration::from_millis(1)).await;
    let read = Arc::default();
    replicate(near, ENTRIES - 10, peer(40, &peers, false).await, &read);
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert!(
        read.load(Ordering::Relaxed) > 0,
        "it lacks ten entries, and falls behind again while it waits"
    );
}
