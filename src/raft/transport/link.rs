//! The link to one peer: its connections, and the stream that multiplexes the sessions of all
//! groups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::StreamExt;
use ottla_base::flaws::Flaws;
use ottla_base::ids::BrokerId;
use ottla_base::sync::{Mutex, MutexGuard};
use ottla_net::Network;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::AbortHandle;
use tonic::transport::Endpoint;

use super::channel::{Channel, Destination};
use super::disconnects::Ended;
use super::proto::liveness_client::LivenessClient;
use super::proto::membership_client::MembershipClient;
use super::proto::replication_client::ReplicationClient;
use super::proto::{AppendFrame, AppendReply};
use super::{CLUSTER, MESSAGE_BYTES_MAX, WINDOW_BYTES, beats};

/// The limit on data in flight to a peer, in KiB. One semaphore permit is one KiB.
const UNDER_WAY_KIB: u32 = 64 << 10;
/// The part of the in-flight limit that sessions may use while they are catching up.
const CATCH_UP_KIB: u32 = 16 << 10;

/// A session's responses. The channel closes when the stream breaks.
pub type Replies = mpsc::UnboundedReceiver<AppendReply>;

/// The state of one open append stream.
struct AppendStream {
    number: u64,
    frames: mpsc::UnboundedSender<Queued>,
    /// The task that drives the stream. Queued frames are dropped when it ends.
    task: AbortHandle,
    sessions: BTreeMap<u64, mpsc::UnboundedSender<AppendReply>>,
}

impl Drop for AppendStream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A queued frame and its budget. The budget is held until the frame has left the queue and is no
/// longer awaiting a response.
struct Queued {
    frame: AppendFrame,
    _budget: Option<Arc<Budget>>,
}

/// The link to one peer.
pub struct Link {
    broker: BrokerId,
    destination: Arc<Destination>,
    beats: Channel,
    control: Channel,
    data: Channel,
    coordinators: Channel,
    markers: Channel,
    lane: Mutex<Option<AppendStream>>,
    numbers: AtomicU64,
    append_messages: Arc<AtomicU64>,
    under_way: Arc<Semaphore>,
    catching_up: Arc<Semaphore>,
    reads: Reads,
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
            &Ended::default(),
            None,
            Flaws::NONE,
        )
    }

    /// Creates a link to `broker` at `address` that connects on first use. Disconnects are reported
    /// to `ended`. The heartbeat connection runs on the runtime `beats_on`, if given.
    pub(super) fn new(
        broker: Option<BrokerId>,
        address: &str,
        cluster: &str,
        network: &Arc<dyn Network>,
        ended: &Ended,
        beats_on: Option<&Handle>,
        flaws: Flaws,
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
            lane: Mutex::default(),
            numbers: AtomicU64::new(1),
            append_messages: Arc::default(),
            under_way: Arc::new(Semaphore::new(UNDER_WAY_KIB as usize)),
            catching_up: Arc::new(Semaphore::new(CATCH_UP_KIB as usize)),
            reads: Reads::default(),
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
        LivenessClient::new(self.beats.clone())
    }

    /// Drops the heartbeat connection because the wrong broker, `found`, responded on it.
    pub(crate) fn reject_heartbeat_connection(&self, found: BrokerId) {
        self.beats.reject(found);
    }

    /// Handles a rejected heartbeat by dropping the connection if it is unverified, because a wrong
    /// broker could reject heartbeats forever.
    pub(crate) fn heartbeat_refused(&self, refusal: &tonic::Status) {
        self.beats.reject_if_unverified(refusal);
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
        let mut request = tonic::Request::new(message);
        request
            .metadata_mut()
            .insert(CLUSTER, self.destination.cluster.clone());
        request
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

    pub(super) fn reads(&self) -> &Reads {
        &self.reads
    }

    fn lane(&self) -> MutexGuard<'_, Option<AppendStream>> {
        self.lane.lock()
    }

    /// Opens a session, and opens the stream first if necessary.
    pub(super) fn session(self: &Arc<Self>) -> Session {
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        let (tell, replies) = mpsc::unbounded_channel();
        let mut guard = self.lane();
        let lane = guard.get_or_insert_with(|| self.open());
        lane.sessions.insert(number, tell);
        Session {
            number,
            frames: lane.frames.clone(),
            replies,
            link: Arc::clone(self),
            lane: lane.number,
        }
    }

    fn open(self: &Arc<Self>) -> AppendStream {
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        let (frames, queue) = mpsc::unbounded_channel();
        let task = tokio::spawn(Arc::clone(self).carry(number, queue)).abort_handle();
        AppendStream {
            number,
            frames,
            task,
            sessions: BTreeMap::new(),
        }
    }

    /// Sends frames to the peer and dispatches its responses until the stream breaks.
    async fn carry(self: Arc<Self>, number: u64, mut queue: mpsc::UnboundedReceiver<Queued>) {
        let sent = Arc::clone(&self.append_messages);
        let frames =
            futures::stream::poll_fn(move |context| queue.poll_recv(context)).map(move |queued| {
                sent.fetch_add(1, Ordering::Relaxed);
                queued.frame
            });
        match self.data().append(self.request(frames)).await {
            Ok(response) => {
                let mut replies = response.into_inner();
                loop {
                    match replies.next().await {
                        Some(Ok(reply)) => self.hand_out(number, reply),
                        Some(Err(status)) => break self.say(&status),
                        None => break,
                    }
                }
            }
            Err(status) => self.say(&status),
        }
        self.drop_lane(number);
    }

    fn say(&self, status: &tonic::Status) {
        tracing::debug!(peer = self.broker.0, address = self.address(), %status, "the stream to a peer broke");
    }

    fn hand_out(&self, number: u64, reply: AppendReply) {
        self.append_messages.fetch_add(1, Ordering::Relaxed);
        if let Some(lane) = self.lane().as_ref().filter(|lane| lane.number == number)
            && let Some(session) = lane.sessions.get(&reply.session)
        {
            // If the session was dropped, it has already notified the peer.
            drop(session.send(reply));
        }
    }

    /// Drops a stream that has ended or stalled, which closes its sessions' response channels.
    fn drop_lane(&self, number: u64) {
        let mut lane = self.lane();
        if lane.as_ref().is_some_and(|lane| lane.number == number) {
            *lane = None;
        }
    }

    /// Aborts the append stream and discards its in-flight requests.
    pub fn break_off(&self) {
        *self.lane() = None;
    }
}

/// A reservation of in-flight bytes, released on drop.
#[derive(Debug)]
pub(super) struct Budget {
    _all: Option<tokio::sync::OwnedSemaphorePermit>,
    _bulk: Option<tokio::sync::OwnedSemaphorePermit>,
}

/// One group's replication session on the shared stream.
pub(super) struct Session {
    number: u64,
    frames: mpsc::UnboundedSender<Queued>,
    /// The peer's responses. The channel closes when the stream breaks.
    pub(super) replies: Replies,
    link: Arc<Link>,
    lane: u64,
}

impl Session {
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Returns whether the stream has broken or the peer has ended the session. With no request in
    /// flight, the peer sends a response only to end the session.
    pub(super) fn is_over(&self) -> bool {
        self.replies.is_closed() || !self.replies.is_empty()
    }

    pub(super) fn link(&self) -> &Link {
        &self.link
    }

    /// Queues a frame for sending. Returns `false` if the stream has closed.
    pub(super) fn send(&self, frame: AppendFrame, budget: &Arc<Budget>) -> bool {
        self.frames
            .send(Queued {
                frame,
                _budget: Some(Arc::clone(budget)),
            })
            .is_ok()
    }

    /// Aborts the stream for all sessions, because the peer has timed out on it.
    pub(super) fn give_up(&self) {
        self.link.drop_lane(self.lane);
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some(lane) = self
            .link
            .lane()
            .as_mut()
            .filter(|lane| lane.number == self.lane)
        {
            lane.sessions.remove(&self.number);
            let frame = AppendFrame {
                session: self.number,
                closes: true,
                ..AppendFrame::default()
            };
            drop(lane.frames.send(Queued {
                frame,
                _budget: None,
            }));
        }
    }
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
    /// The budget for replicas whose last request failed or was rejected.
    pub(super) tried: Arc<Semaphore>,
}

impl Default for Reads {
    fn default() -> Self {
        let all = || Arc::new(Semaphore::new(READ_KIB as usize));
        Self {
            counting: all(),
            filled: all(),
            tried: all(),
        }
    }
}

pub(super) fn kib(bytes: u64) -> u32 {
    u32::try_from(bytes.div_ceil(1024))
        .unwrap_or(u32::MAX)
        .clamp(1, READ_KIB)
}
