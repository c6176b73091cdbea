//! The link to one peer: its connections, its append streams and its memory budgets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ottla_base::flaws::Flaws;
use ottla_base::ids::{BrokerId, PartitionId};
use ottla_base::sync::{Mutex, order};
use ottla_net::{BoxFuture, Network};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::transport::Endpoint;

use super::append_stream::AppendStream;
pub use super::append_stream::Replies;
use super::channel::{Channel, Destination};
use super::directory_check;
use super::disconnects::Ended;
use super::proto::liveness_client::LivenessClient;
use super::proto::membership_client::MembershipClient;
use super::proto::replication_client::ReplicationClient;
use super::receive_limit::ReceiveLimit;
use super::{MESSAGE_BYTES_MAX, WINDOW_BYTES, beats, proto};
use crate::liveness::Timing;
use crate::node::directory_witness::DirectoryWitness;
use crate::shard::Shard;

/// The limit on data in flight to a peer, in KiB. One semaphore permit is one KiB.
const UNDER_WAY_KIB: u32 = 64 << 10;
/// The part of the in-flight limit that sessions may use while they are catching up.
const CATCH_UP_KIB: u32 = 16 << 10;
/// The failure timeout of a link to an unknown broker. Its callers have their own timeouts.
const STRANGER_TIMEOUT: Duration = Duration::from_secs(5);
/// Several packets of any network.
const PROBE_BYTES: usize = 32 << 10;

/// The link to one peer.
pub struct Link {
    broker: BrokerId,
    destination: Arc<Destination>,
    beats: Channel,
    control: Channel,
    data: Channel,
    coordinators: Channel,
    markers: Channel,
    /// The framed streams by their numbers, and the gRPC stream under `None`.
    streams: Mutex<BTreeMap<Option<usize>, Arc<AppendStream>>, order::Streams>,
    append_messages: Arc<AtomicU64>,
    under_way: Arc<Semaphore>,
    catching_up: Arc<Semaphore>,
    reads: Reads,
    receive_limit: ReceiveLimit,
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Link(broker {} at {})", self.broker.0, self.address())
    }
}

impl Link {
    /// Creates a link to whichever broker is at `address`, without verifying its identity.
    pub fn to_stranger(
        address: &str,
        cluster: &str,
        network: &Arc<dyn Network>,
    ) -> Result<Arc<Self>, tonic::transport::Error> {
        Self::new(
            None,
            address,
            cluster,
            network,
            (&Ended::default(), &Arc::default()),
            None,
            (Flaws::NONE, Timing::new(STRANGER_TIMEOUT)),
        )
    }

    /// Creates a link to `broker` at `address` that connects on first use. Disconnects are reported
    /// to `ended`. The heartbeat connection runs on the runtime `beats_on`, if given.
    pub(super) fn new(
        broker: Option<BrokerId>,
        address: &str,
        cluster: &str,
        network: &Arc<dyn Network>,
        (ended, closes_idle): (&Ended, &Arc<AtomicBool>),
        beats_on: Option<&Handle>,
        (flaws, timing): (Flaws, Timing),
    ) -> Result<Arc<Self>, tonic::transport::Error> {
        let destination = Arc::new(Destination {
            broker,
            address: address.to_owned(),
            origin: Endpoint::from_shared(format!("http://{address}"))?
                .uri()
                .clone(),
            cluster: cluster.parse().expect("a cluster id is printable ASCII"),
            network: Arc::clone(network),
            ended: ended.clone(),
            flaws,
            timing,
            closes_idle: Arc::clone(closes_idle),
            logged: Mutex::default(),
        });
        let channel = || Channel::new(&destination, WINDOW_BYTES, None);
        Ok(Arc::new(Self {
            broker: broker.unwrap_or(BrokerId(-1)),
            beats: Channel::new(&destination, beats::WINDOW_BYTES, beats_on.cloned()),
            control: channel(),
            data: channel(),
            coordinators: channel(),
            markers: channel(),
            destination,
            streams: Mutex::default(),
            append_messages: Arc::default(),
            under_way: Arc::new(Semaphore::new(UNDER_WAY_KIB as usize)),
            catching_up: Arc::new(Semaphore::new(CATCH_UP_KIB as usize)),
            reads: Reads::default(),
            receive_limit: ReceiveLimit::default(),
        }))
    }

    /// Returns the peer's address.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.destination.address
    }

    /// Returns the peer's broker id.
    #[must_use]
    pub fn broker(&self) -> BrokerId {
        self.broker
    }

    /// Returns the number of messages sent and received on this link's append streams.
    #[must_use]
    pub fn append_messages(&self) -> u64 {
        self.append_messages.load(Ordering::Relaxed)
    }

    /// Returns `false` if the peer has just said that it has no throttle for new replicas.
    pub(super) fn may_throttle(&self) -> bool {
        self.receive_limit.may_apply()
    }

    /// Returns whether the peer's throttle holds back the data of a group's new replica.
    #[must_use]
    pub fn throttles(&self, group: PartitionId) -> bool {
        self.receive_limit.delays(group)
    }

    /// Returns the wait until the peer's throttle allows `bytes`, unless it has no throttle.
    pub(super) fn reserve(
        self: &Arc<Self>,
        group: PartitionId,
        bytes: usize,
        is_voter: impl Fn() -> bool + Send + 'static,
    ) -> Option<BoxFuture<'static, ()>> {
        let link = self.may_throttle().then(|| Arc::clone(self))?;
        let request = proto::ReserveRequest {
            bytes: bytes.try_into().unwrap_or(u32::MAX),
        };
        Some(Box::pin(async move {
            let ask = || async {
                let reply = link.data().reserve(link.request(request)).await?;
                Ok(reply.get_ref().is_limited)
            };
            link.receive_limit.reserve(group, ask, is_voter).await
        }))
    }

    /// Sends a request to the peer's cluster links, and returns their response.
    pub fn forward(&self, json: bytes::Bytes) -> BoxFuture<'_, Result<bytes::Bytes, String>> {
        self.forward_to(proto::ForwardRequest {
            json,
            ..Default::default()
        })
    }

    /// Sends a request to the peer's Iceberg tables, and returns their response.
    pub fn forward_to_tables(
        &self,
        json: bytes::Bytes,
    ) -> BoxFuture<'_, Result<bytes::Bytes, String>> {
        self.forward_to(proto::ForwardRequest {
            json,
            is_for_tables: true,
            ..Default::default()
        })
    }

    /// Asks the peer for the usage of tenants.
    pub fn forward_to_tenants(
        &self,
        json: bytes::Bytes,
    ) -> BoxFuture<'_, Result<bytes::Bytes, String>> {
        self.forward_to(proto::ForwardRequest {
            json,
            is_for_tenants: true,
            ..Default::default()
        })
    }

    fn forward_to(
        &self,
        request: proto::ForwardRequest,
    ) -> BoxFuture<'_, Result<bytes::Bytes, String>> {
        Box::pin(async {
            let reply = self.data().forward(self.request(request)).await;
            reply
                .map(|it| it.into_inner().json)
                .map_err(|it| it.message().to_owned())
        })
    }

    /// Returns a client for small messages that must not queue behind data.
    pub(super) fn control(&self) -> ReplicationClient<Channel> {
        ReplicationClient::new(self.control.clone())
    }

    /// Returns a client for cluster membership and controller requests.
    pub fn membership(&self) -> MembershipClient<Channel> {
        MembershipClient::new(self.control.clone())
    }

    /// Returns a client for calls to transaction coordinators. These calls wait for commits, and a
    /// connection limits its concurrent calls, so they have their own connection to avoid blocking
    /// votes.
    pub fn coordinators(&self) -> MembershipClient<Channel> {
        MembershipClient::new(self.coordinators.clone())
    }

    /// Returns a client for transaction markers. These have their own connection because
    /// coordinator calls wait for them.
    pub fn markers(&self) -> MembershipClient<Channel> {
        MembershipClient::new(self.markers.clone())
    }

    /// Returns a client for broker heartbeats.
    pub fn liveness(&self) -> LivenessClient<Channel> {
        LivenessClient::new(self.beats.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Returns the timing of calls on this link.
    #[must_use]
    pub fn timing(&self) -> Timing {
        self.destination.timing
    }

    /// Sends a large message to the peer's heartbeat thread, and returns whether it responds
    /// within `limit`, or `None` after an error.
    pub(crate) async fn probe(&self, limit: Duration) -> Option<bool> {
        let of = &*self.destination;
        let destination = Arc::new(Destination {
            address: of.address.clone(),
            origin: of.origin.clone(),
            cluster: of.cluster.clone(),
            network: Arc::clone(&of.network),
            // The end of this connection says nothing about the peer.
            ended: Ended::default(),
            closes_idle: Arc::default(),
            logged: Mutex::default(),
            ..*of
        });
        let padded = |bytes: usize| {
            let extension = Some(proto::BeatExtension {
                padding: vec![0; bytes].into(),
                ..Default::default()
            });
            self.request(proto::BeatRequest {
                extension,
                ..Default::default()
            })
        };
        // A stuck message blocks its connection, so prefer a new one. A failure to connect proves
        // nothing, because the name server or the peer's main runtime may be slow.
        let mut client = LivenessClient::new(Channel::new(&destination, beats::WINDOW_BYTES, None));
        if !matches!(timeout(limit, client.beat(padded(1))).await, Ok(Ok(_))) {
            client = self.liveness();
        }
        let response = timeout(limit, client.beat(padded(PROBE_BYTES))).await;
        response.map_or(Some(false), |it| it.is_ok().then_some(true))
    }

    /// Drops the heartbeat connection because the wrong broker, `found`, responded on it.
    pub(crate) fn reject_heartbeat_connection(&self, found: BrokerId) {
        self.beats.reject(found);
    }

    /// Returns a client for records and snapshots.
    pub(super) fn data(&self) -> ReplicationClient<Channel> {
        let client = ReplicationClient::new(self.data.clone());
        client
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Wraps a message in a request that carries the cluster id.
    pub fn request<T>(&self, message: T) -> tonic::Request<T> {
        self.destination.request(message)
    }

    /// Waits until another `bytes` may be in flight. `catches_up` is set for a session that already
    /// has a lot of data in flight.
    pub(super) fn budget(
        &self,
        bytes: usize,
        catches_up: bool,
    ) -> impl Future<Output = Budget> + Send + use<> {
        let kib = u32::try_from(bytes.div_ceil(1024))
            .unwrap_or(u32::MAX)
            .max(1);
        let (all, bulk) = (Arc::clone(&self.under_way), Arc::clone(&self.catching_up));
        async move {
            let bulk = if catches_up {
                Some(bulk.acquire_many_owned(kib.min(CATCH_UP_KIB)).await)
            } else {
                None
            };
            let all = all.acquire_many_owned(kib.min(UNDER_WAY_KIB)).await;
            Budget {
                _bulk: bulk.and_then(Result::ok),
                _all: all.ok(),
            }
        }
    }

    /// Like [`Link::budget`] for a session that is not catching up, but does not wait.
    pub(super) fn try_budget(&self, bytes: usize) -> Option<Budget> {
        let all = Arc::clone(&self.under_way).try_acquire_many_owned(kib(bytes as u64));
        Some(Budget {
            _all: Some(all.ok()?),
            _bulk: None,
        })
    }

    pub(super) fn reads(&self) -> &Reads {
        &self.reads
    }

    /// Returns an append stream, which is opened if necessary. `framed` is the number of a framed
    /// stream and the shard that reads it, or `None` for the gRPC stream.
    pub(super) fn append_stream(
        &self,
        framed: Option<(usize, &Arc<Shard>)>,
        witness: Option<&(BrokerId, Arc<DirectoryWitness>)>,
    ) -> Arc<AppendStream> {
        let (key, mut streams) = (framed.map(|(number, _)| number), self.streams.lock());
        if let Some(stream) = streams.get(&key).filter(|stream| !stream.is_closed()) {
            return Arc::clone(stream);
        }
        let (peer, messages) = (&self.destination, &self.append_messages);
        let check = witness
            .and_then(|(me, witness)| directory_check::check(peer, self.liveness(), *me, witness));
        let number = key.map_or(0, |it| u32::try_from(it + 1).unwrap_or(u32::MAX));
        let stamper = witness.map(|(me, it)| it.stamps.stamper(*me, self.broker, number));
        let stream = match framed {
            Some((_, shard)) => AppendStream::framed(peer, shard, messages, (check, stamper)),
            None => AppendStream::grpc(peer, self.data(), messages, (check, stamper)),
        };
        streams.insert(key, Arc::clone(&stream));
        stream
    }

    /// Aborts the append streams and discards their in-flight requests.
    pub fn break_off(&self) {
        let streams = std::mem::take(&mut *self.streams.lock());
        streams.values().for_each(|stream| stream.close());
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.break_off();
    }
}

/// A reservation of in-flight bytes, released on drop.
#[derive(Debug)]
pub(super) struct Budget {
    _all: Option<tokio::sync::OwnedSemaphorePermit>,
    _bulk: Option<tokio::sync::OwnedSemaphorePermit>,
}

/// The limit of each budget for data that has been read for a peer but not yet sent, in KiB. One
/// semaphore permit is one KiB.
const READ_KIB: u32 = 32 << 10;

/// The read budgets for one peer.
#[derive(Debug)]
pub(super) struct Reads {
    pub(super) counting: Arc<Semaphore>,
    /// The budget for new replicas that are far behind. Their replication is throttled, so data
    /// read for them stays in memory while it waits.
    pub(super) filled: Arc<Semaphore>,
    /// The budget for the other new replicas, while the peer may have a throttle of its own.
    pub(super) nearly_filled: Arc<Semaphore>,
    /// The budget for replicas whose last request failed or was rejected.
    pub(super) tried: Arc<Semaphore>,
}

impl Default for Reads {
    fn default() -> Self {
        let all = || Arc::new(Semaphore::new(READ_KIB as usize));
        Self {
            counting: all(),
            filled: all(),
            nearly_filled: all(),
            tried: all(),
        }
    }
}

pub(super) fn kib(bytes: u64) -> u32 {
    u32::try_from(bytes.div_ceil(1024))
        .unwrap_or(u32::MAX)
        .clamp(1, READ_KIB)
}
