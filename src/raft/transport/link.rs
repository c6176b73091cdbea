//! The link to one peer: its connections, and the stream that carries the sessions of all groups.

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

/// What may be sent to a peer and not be answered yet, in KiB, which the semaphores count.
const UNDER_WAY_KIB: u32 = 64 << 10;
/// The part of it for sessions that catch up.
const CATCH_UP_KIB: u32 = 16 << 10;

/// The answers of a session. They end when the stream breaks.
pub type Replies = mpsc::UnboundedReceiver<AppendReply>;

/// One stream, as long as it lasts.
struct AppendStream {
    number: u64,
    frames: mpsc::UnboundedSender<Queued>,
    /// The task that carries it. What is queued ends with the task.
    task: AbortHandle,
    sessions: BTreeMap<u64, mpsc::UnboundedSender<AppendReply>>,
}

impl Drop for AppendStream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A frame with its budget, which counts until the frame is neither queued nor unanswered.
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
    /// A link to the broker at `address`, of which nothing else is known yet.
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

    /// A link to `broker` at `address`, which connects when it is first used. `ended` is told of
    /// connections that end. The connection for beats lives on the runtime `beats_on`, if there is
    /// one.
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

    /// The peer's address.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.destination.address
    }

    /// The peer.
    #[must_use]
    pub fn broker(&self) -> BrokerId {
        self.broker
    }

    /// Returns the number of messages sent and received on this link's append streams.
    #[must_use]
    pub fn append_messages(&self) -> u64 {
        self.append_messages.load(Ordering::Relaxed)
    }

    /// For small messages that must not wait behind data.
    pub(super) fn control(&self) -> ReplicationClient<Channel> {
        ReplicationClient::new(self.control.clone())
    }

    /// For the cluster's membership, and what its controller decides.
    pub fn membership(&self) -> MembershipClient<Channel> {
        MembershipClient::new(self.control.clone())
    }

    /// For calls to transaction coordinators. A connection carries only so many calls at a time,
    /// and these wait for commits: no vote may queue behind them.
    pub fn coordinators(&self) -> MembershipClient<Channel> {
        MembershipClient::new(self.coordinators.clone())
    }

    /// For markers, which calls to coordinators wait for.
    pub fn markers(&self) -> MembershipClient<Channel> {
        MembershipClient::new(self.markers.clone())
    }

    /// For beats.
    pub fn liveness(&self) -> LivenessClient<Channel> {
        LivenessClient::new(self.beats.clone())
    }

    /// Drops the connection for heartbeats, on which the broker `found` has responded.
    pub(crate) fn reject_heartbeat_connection(&self, found: BrokerId) {
        self.beats.reject(found);
    }

    /// To be called when the peer has refused a heartbeat, which a wrong broker may do for ever.
    pub(crate) fn heartbeat_refused(&self, refusal: &tonic::Status) {
        self.beats.reject_if_unverified(refusal);
    }

    /// For records and snapshots.
    pub(super) fn data(&self) -> ReplicationClient<Channel> {
        let client = ReplicationClient::new(self.data.clone());
        client
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// A call with the cluster's id.
    pub fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        request
            .metadata_mut()
            .insert(CLUSTER, self.destination.cluster.clone());
        request
    }

    /// Waits until `bytes` more may be under way. `catches_up`: for a session that has much under
    /// way already.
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

    /// Opens a session on the stream, which is opened if there is none.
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

    /// Carries frames to the peer and replies back until the stream breaks.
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
            // A session that is gone has told the peer so.
            drop(session.send(reply));
        }
    }

    /// Drops a stream that is over or stuck, which ends its sessions' replies.
    fn drop_lane(&self, number: u64) {
        let mut lane = self.lane();
        if lane.as_ref().is_some_and(|lane| lane.number == number) {
            *lane = None;
        }
    }

    /// Gives up what is under way.
    pub fn break_off(&self) {
        *self.lane() = None;
    }
}

/// Bytes that may be under way, until this is dropped.
#[derive(Debug)]
pub(super) struct Budget {
    _all: Option<tokio::sync::OwnedSemaphorePermit>,
    _bulk: Option<tokio::sync::OwnedSemaphorePermit>,
}

/// One group's use of the stream.
pub(super) struct Session {
    number: u64,
    frames: mpsc::UnboundedSender<Queued>,
    /// What the peer answers; ends when the stream breaks.
    pub(super) replies: Replies,
    link: Arc<Link>,
    lane: u64,
}

impl Session {
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Whether the stream has broken or the peer has ended the session: unasked, it says nothing
    /// else.
    pub(super) fn is_over(&self) -> bool {
        self.replies.is_closed() || !self.replies.is_empty()
    }

    pub(super) fn link(&self) -> &Link {
        &self.link
    }

    /// Sends a frame, and returns whether that was possible.
    pub(super) fn send(&self, frame: AppendFrame, budget: &Arc<Budget>) -> bool {
        self.frames
            .send(Queued {
                frame,
                _budget: Some(Arc::clone(budget)),
            })
            .is_ok()
    }

    /// Gives up the stream, for all sessions: the peer has not answered on it for too long.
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

/// What may be read for one peer and not be sent yet, in KiB, which the semaphores count.
const READ_KIB: u32 = 32 << 10;

/// The budgets for reads for one peer.
#[derive(Debug)]
pub(super) struct Reads {
    pub(super) counting: Arc<Semaphore>,
    /// For new replicas that lack much: they are filled at a limited pace, and what is read for
    /// them waits for it.
    pub(super) filled: Arc<Semaphore>,
    /// For replicas that did not take the last request.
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
