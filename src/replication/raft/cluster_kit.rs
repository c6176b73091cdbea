//! A harness for replication tests that runs several brokers in one process over an in-memory
//! network.

mod hello;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_base::flaws::Flaws;
use ottla_base::ids::{
    BrokerId, Incarnation, Offset, PartitionId, PartitionIndex, ReplicaId, Term, TopicId,
};
use ottla_base::sync::{Mutex, order};
use ottla_flush::flusher::Flusher;
use ottla_log::disk::Disk;
use ottla_log::disk::mem_disk::MemDisk;
use ottla_log::journal::Journal;
use ottla_log::{Log, LogConfig, PreviousShutdown};
use ottla_metrics::Metrics;
use ottla_net::{BoxFuture, Connection, Listener, Network};
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord};
use ottla_state::StateMachine;
use ottla_state::partition::PartitionState;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use crate::applier::{AppliedState, Observer, SnapshotSource};
use crate::group::{Group, GroupConfig, ProposeError, Proposed};
use crate::transport::Peers;
use crate::transport::serve::serve_connection;
use crate::transport::service::Service;
use crate::types::Command;

/// The id of the test cluster's only Raft group.
pub(super) const ID: PartitionId = PartitionId {
    topic: TopicId([8; 16]),
    partition: PartitionIndex(0),
};
const CLUSTER: &str = "kit";
const PIPE_BYTES: usize = 64 << 10;

/// The connections between all brokers.
#[derive(Default)]
struct NetworkState {
    listeners: HashMap<String, mpsc::UnboundedSender<Connection>>,
    /// The broker pairs that are partitioned from each other.
    cut: BTreeSet<(i32, i32)>,
    /// The number of refused connections for each (from, to) broker pair.
    refused: BTreeMap<(i32, i32), u32>,
    /// The tasks that forward bytes, each with its (from, to) broker pair.
    pumps: Vec<((i32, i32), AbortHandle)>,
}

/// One broker's end of the network.
#[derive(Clone)]
pub(super) struct MemNetwork {
    me: i32,
    wires: Arc<Mutex<NetworkState>>,
}

struct MemListener(tokio::sync::Mutex<mpsc::UnboundedReceiver<Connection>>);

impl Listener for MemListener {
    fn open(&self) -> io::Result<()> {
        Ok(())
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async {
            let next = self.0.lock().await.recv().await;
            next.ok_or_else(|| io::Error::from(io::ErrorKind::BrokenPipe))
        })
    }

    fn local_addr(&self) -> SocketAddr {
        "127.0.0.1:1".parse().unwrap()
    }
}

impl Network for MemNetwork {
    fn bind<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        let (tell, ear) = mpsc::unbounded_channel();
        self.wires.lock().listeners.insert(address.to_owned(), tell);
        Box::pin(async {
            Ok(Box::new(MemListener(tokio::sync::Mutex::new(ear))) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
        Box::pin(async move {
            let mut wires = self.wires.lock();
            let peer = broker_at(address);
            let listener = wires
                .listeners
                .get(address)
                .filter(|_| !wires.cut.contains(&(self.me, peer)))
                .cloned();
            let Some(listener) = listener else {
                *wires.refused.entry((self.me, peer)).or_default() += 1;
                return Err(refused());
            };
            let (here, there) = (tokio::io::duplex(PIPE_BYTES), tokio::io::duplex(PIPE_BYTES));
            let pairs = [(self.me, peer), (peer, self.me)];
            // A task forwards the bytes in each direction, so that a network partition can drop
            // them in flight.
            let ((my_out, out_pump), (my_in, in_pump)) = (here, there);
            let ((their_in, to_them), (their_out, from_them)) =
                (tokio::io::duplex(PIPE_BYTES), tokio::io::duplex(PIPE_BYTES));
            wires.pumps.push((pairs[0], pump(out_pump, to_them)));
            wires.pumps.push((pairs[1], pump(from_them, in_pump)));
            let from = "127.0.0.1:1".parse().unwrap();
            let theirs = Connection {
                reader: Box::new(their_in),
                writer: Box::new(their_out),
                peer: from,
                probe: None,
            };
            listener.send(theirs).map_err(|_| refused())?;
            Ok(Connection {
                reader: Box::new(my_in),
                writer: Box::new(my_out),
                peer: from,
                probe: None,
            })
        })
    }
}

fn pump(
    mut from: impl AsyncRead + Unpin + Send + 'static,
    mut to: impl AsyncWrite + Unpin + Send + 'static,
) -> AbortHandle {
    tokio::spawn(async move { tokio::io::copy(&mut from, &mut to).await }).abort_handle()
}

fn address(broker: i32) -> String {
    format!("broker-{broker}:9192")
}

fn broker_at(address: &str) -> i32 {
    address
        .trim_start_matches("broker-")
        .trim_end_matches(":9192")
        .parse()
        .unwrap()
}

pub(super) struct RecordingObserver {
    state: Mutex<Option<AppliedState>>,
    node: Arc<crate::node::Node>,
}

impl Observer for RecordingObserver {
    fn voters(&self, voters: &[BTreeSet<ReplicaId>]) {
        self.node.set_voters(ID, voters);
    }

    fn applied(&self, state: AppliedState) {
        let before = self.state.lock().replace(state);
        if let Some(term) = state
            .blank_term
            .filter(|term| before.and_then(|before| before.blank_term) != Some(*term))
        {
            self.node.began_term(ID, term);
        }
    }
}

/// A test broker: its disk and, while it is running, its Raft group.
pub(super) struct Node {
    pub(super) me: ReplicaId,
    pub(super) disk: MemDisk,
    pub(super) life: Option<RunningBroker>,
}

/// A running broker.
pub(super) struct RunningBroker {
    pub(super) group: Group,
    pub(super) machine: Arc<Mutex<PartitionState, order::Partition>>,
    seen: Arc<RecordingObserver>,
    journal: Arc<Journal>,
    pub(super) node: Arc<crate::node::Node>,
    tasks: [AbortHandle; 2],
}

impl Drop for RunningBroker {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

pub(super) struct Cluster {
    wires: Arc<Mutex<NetworkState>>,
    pub(super) nodes: BTreeMap<i32, Node>,
    pub(super) founders: BTreeSet<ReplicaId>,
    random: StdRng,
    flaws: Flaws,
    /// Whether brokers that boot from now on open their replica hibernating.
    pub(super) opens_hibernating: bool,
}

pub(super) fn replica(broker: i32) -> ReplicaId {
    ReplicaId {
        broker: BrokerId(broker),
        incarnation: Incarnation(u64::try_from(broker).unwrap()),
    }
}

/// A batch of one record.
pub(super) fn batch_of(text: &str) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&NewRecord {
        timestamp: 1,
        key: None,
        value: Some(text.as_bytes()),
        headers: &[],
    });
    builder.build()
}

impl Cluster {
    /// Starts brokers 1 to `brokers`. The first `founders` brokers are the group's initial voters.
    pub(super) async fn start(brokers: i32, founders: i32) -> Self {
        Self::start_with(brokers, founders, Flaws::NONE).await
    }

    /// Like [`Cluster::start`], with a bug planted in every broker.
    pub(super) async fn start_with(brokers: i32, founders: i32, flaws: Flaws) -> Self {
        let node = |broker| Node {
            me: replica(broker),
            disk: MemDisk::inline(),
            life: None,
        };
        let nodes = (1..=brokers).map(|broker| (broker, node(broker))).collect();
        let founders = (1..=founders).map(replica).collect();
        let mut cluster = Self {
            wires: Arc::default(),
            nodes,
            founders,
            random: StdRng::seed_from_u64(1),
            flaws,
            opens_hibernating: false,
        };
        for broker in 1..=brokers {
            cluster.boot(broker).await;
        }
        cluster
    }

    /// Creates a broker's links to the other brokers, using `of` as the cluster id.
    pub(super) fn peers(&self, broker: i32, of: &str) -> Arc<Peers> {
        let peers = Peers::new(
            Arc::new(MemNetwork {
                me: broker,
                wires: Arc::clone(&self.wires),
            }),
            of,
        );
        for other in self.nodes.keys().filter(|other| **other != broker) {
            peers
                .set_address(BrokerId(*other), &address(*other))
                .unwrap();
        }
        peers
    }

    /// Starts a broker on its disk.
    pub(super) async fn boot(&mut self, broker: i32) {
        let wire = MemNetwork {
            me: broker,
            wires: Arc::clone(&self.wires),
        };
        let node_seed = self.random.random();
        let among = crate::node::Node::new(
            BrokerId(broker),
            self.peers(broker, CLUSTER),
            node_seed,
            self.flaws,
        );
        for other in self.nodes.keys().filter(|other| **other != broker) {
            among.add_peer(BrokerId(*other), &address(*other)).unwrap();
        }
        let service = Service::new(CLUSTER, Arc::clone(&among));
        let listener = wire.listen(&address(broker)).await.unwrap();
        let server = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok(connection) = listener.accept().await {
                connections.spawn(serve_connection(
                    Some(service.clone()),
                    Some(hello::Hello(broker)),
                    None,
                    connection,
                ));
            }
        });
        let node = self.nodes.get_mut(&broker).unwrap();
        let disk: Arc<dyn Disk> = Arc::new(node.disk.clone());
        let journal = Journal::open(Arc::clone(&disk))
            .or_else(|_| Journal::create(Arc::clone(&disk)))
            .unwrap();
        let config = LogConfig {
            segment_bytes: 4096,
            ..LogConfig::default()
        };
        let (log, recovered) = Log::open(
            Arc::clone(&disk),
            Arc::clone(&journal),
            ID,
            config,
            PreviousShutdown { clean: false },
        )
        .unwrap();
        let machine = match &recovered.checkpoint {
            Some(checkpoint) => PartitionState::restore(&checkpoint.machine).unwrap(),
            None => PartitionState::default(),
        };
        let seen = Arc::new(RecordingObserver {
            state: Mutex::default(),
            node: Arc::clone(&among),
        });
        let machine = Arc::new(Mutex::new(machine));
        let open = match self.opens_hibernating {
            true => Group::open_hibernating,
            false => Group::start,
        };
        let group = open(GroupConfig {
            me: node.me,
            initial_voters: self.founders.clone(),
            order: Vec::new(),
            node: Arc::clone(&among),
            log: Arc::new(log),
            journal: Arc::clone(&journal),
            flusher: Flusher::new(
                disk,
                Arc::new(Metrics::new(&[], &[])),
                Arc::new(|fatal| panic!("{fatal:?}")),
            ),
            page_cache: false,
            machine: Arc::clone(&machine) as _,
            checkpoint: recovered.checkpoint,
            observer: Arc::clone(&seen) as _,
            snapshots: SnapshotSource::AtLogStart,
            seed: u64::try_from(broker).unwrap(),
        })
        .await
        .unwrap();
        group.register();
        if let Some(term) = group.term() {
            among.began_term(ID, term);
        }
        let beats = tokio::spawn(Arc::clone(&among).run());
        node.life = Some(RunningBroker {
            group,
            machine,
            seen,
            journal,
            node: among,
            tasks: [server.abort_handle(), beats.abort_handle()],
        });
    }

    pub(super) async fn kill(&mut self, broker: i32) {
        let node = self.nodes.get_mut(&broker).unwrap();
        let life = node.life.take().unwrap();
        self.drop_connections(|(from, to)| from == broker || to == broker);
        self.wires.lock().listeners.remove(&address(broker));
        life.group.stop().await;
        let node = self.nodes.get_mut(&broker).unwrap();
        node.disk = node.disk.crash_process();
    }

    pub(super) fn journal(&self, broker: i32) -> &Arc<Journal> {
        &self.nodes[&broker].life.as_ref().unwrap().journal
    }

    /// Makes a broker's committed index durable.
    pub(super) async fn sync_journal(&self, broker: i32) {
        let (done, synced) = tokio::sync::oneshot::channel();
        let journal = self.journal(broker);
        journal.sync(Box::new(move |outcome| drop(done.send(outcome))));
        synced.await.unwrap().unwrap();
    }

    fn drop_connections(&self, which: impl Fn((i32, i32)) -> bool) {
        self.wires.lock().pumps.retain(|(pair, pump)| {
            if which(*pair) {
                pump.abort();
            }
            !which(*pair)
        });
    }

    pub(super) fn cut(&self, one: i32, other: i32) {
        let pairs = [(one, other), (other, one)];
        self.wires.lock().cut.extend(pairs);
        self.drop_connections(|pair| pairs.contains(&pair));
    }

    /// Unregisters a broker's replica, so that replication sessions from other brokers are
    /// rejected.
    pub(super) fn unregister_replica(&self, broker: i32) {
        self.node(broker).close(ID);
        self.drop_connections(|(from, to)| from == broker || to == broker);
    }

    /// Registers a broker's replica again, so that other brokers can reach it.
    pub(super) fn open(&self, broker: i32) {
        let group = self.group(broker);
        self.node(broker)
            .open(ID, group.member(), group.voters(), group.order());
    }

    /// Returns the number of refused connection attempts from one broker to another.
    pub(super) fn refused(&self, from: i32, to: i32) -> u32 {
        self.wires
            .lock()
            .refused
            .get(&(from, to))
            .copied()
            .unwrap_or_default()
    }

    pub(super) fn heal(&self) {
        self.wires.lock().cut.clear();
    }

    pub(super) fn node(&self, broker: i32) -> &crate::node::Node {
        &self.nodes[&broker].life.as_ref().unwrap().node
    }

    pub(super) fn group(&self, broker: i32) -> &Group {
        &self.nodes[&broker].life.as_ref().unwrap().group
    }

    pub(super) fn log_start(&self, broker: i32) -> Offset {
        self.nodes[&broker]
            .life
            .as_ref()
            .unwrap()
            .machine
            .lock()
            .log_start()
    }

    /// Returns a broker's applied state.
    pub(super) fn applied_state(&self, broker: i32) -> Option<AppliedState> {
        *self.nodes[&broker].life.as_ref().unwrap().seen.state.lock()
    }

    pub(super) async fn until(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        for _ in 0..10_000 {
            if holds(self) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("timed out waiting until {what}");
    }

    /// Returns the leader that has applied the first entry of its term and may serve reads, if any.
    pub(super) fn leader(&self) -> Option<(i32, Term)> {
        self.serving().into_iter().max_by_key(|(_, term)| *term)
    }

    /// Returns the brokers that would serve a read.
    pub(super) fn serving(&self) -> Vec<(i32, Term)> {
        let serves = |(broker, node): (&i32, &Node)| {
            let life = node.life.as_ref().filter(|life| life.node.has_lease(ID))?;
            Some((*broker, life.group.term()?))
        };
        self.nodes.iter().filter_map(serves).collect()
    }

    pub(super) async fn elected(&self) -> (i32, Term) {
        self.until("a leader is elected", |cluster| cluster.leader().is_some())
            .await;
        self.leader().unwrap()
    }

    /// Waits until `broker` is the leader, transferring leadership to it if necessary.
    pub(super) async fn elect(&self, broker: i32) -> Term {
        for _ in 0..100 {
            let (leader, term) = self.elected().await;
            if leader == broker {
                return term;
            }
            let life = self.nodes[&leader].life.as_ref().unwrap();
            life.node.withdraw(ID);
            life.group.transfer(replica(broker)).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("broker {broker} was not elected");
    }

    pub(super) async fn propose(
        &self,
        broker: i32,
        term: Term,
        text: &str,
    ) -> Result<Proposed, ProposeError> {
        let (tell, outcome) = tokio::sync::oneshot::channel();
        let done = move |result| {
            let _ = tell.send(result);
        };
        self.group(broker)
            .propose(term, Command::Records(batch_of(text)), done)
            .await;
        outcome.await.unwrap()
    }

    /// Returns all unpurged entries of a broker's log.
    pub(super) fn entries(&self, broker: i32) -> Vec<ottla_log::entry::StoredEntry> {
        let log = self.group(broker).log();
        let state = log.state();
        let first = state.purged.map_or(0, |id| id.index.0 + 1);
        let end = state.last.map_or(0, |id| id.index.0 + 1);
        let mut entries = Vec::new();
        let mut next = first;
        while next < end {
            let range = ottla_base::ids::RaftIndex(next)..ottla_base::ids::RaftIndex(end);
            entries.extend(log.read_entries(range, 1 << 20).unwrap());
            next = entries.last().unwrap().id.index.0 + 1;
        }
        entries
    }
}
