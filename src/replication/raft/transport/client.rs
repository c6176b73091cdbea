//! Implements openraft's network interface over the links to the peers.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt};
use openraft::OptionalSend;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, PartitionId, ReplicaId, Term};
use ottla_base::sync::Mutex;
use ottla_log::{Checkpoint, Log};
use ottla_protocol::batch::crc32c;

use super::commits::CommitDelivery;
use super::groups::{VoteKind, VotePolicy};
use super::heartbeats::{HeartbeatCursor, HeartbeatRequests};
use super::link::Link;
use super::peers::Peers;
use super::proto::vote_request::Kind;
use super::route::Route;
use super::session::{self, Answer};
use super::wire::{self, Malformed, Target};
use super::{CHUNK_BYTES, probe, proto};
use crate::commit_wakeups::CommitWakeups;
use crate::types::{RaftLogId, TypeConfig, encode_vote};

type Rpc<T> = Result<T, RPCError<TypeConfig>>;

/// The delay before a failed request is retried.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The delay while the follower's broker is down. The node ends it when the broker returns.
const BROKER_DOWN_DELAY: Duration = Duration::from_secs(120);
/// The same for the controller. The node does not poll its followers for lag, so it would miss a
/// broker that returns before the leader has claimed the group.
const CONTROLLER_BROKER_DOWN_DELAY: Duration = Duration::from_secs(1);
/// The same for a snapshot, whose delay openraft cannot end early.
const SNAPSHOT_BROKER_DOWN_DELAY: Duration = Duration::from_secs(1);

/// The network interface of one Raft group.
#[derive(Clone, Debug)]
pub struct GroupNetwork {
    peers: Arc<Peers>,
    votes: Arc<dyn VotePolicy>,
    group: PartitionId,
    known: Arc<Known>,
    pub(crate) heartbeats: Arc<HeartbeatRequests>,
    commits: Arc<Mutex<BTreeMap<BrokerId, Arc<CommitDelivery>>>>,
    log: Option<Arc<Log>>,
    wakeups: Option<Arc<CommitWakeups>>,
}

/// The last log id that each follower acknowledged before the leader hibernated. An entry is
/// removed once it has been reported to the leader's new core.
type Known = Mutex<BTreeMap<ReplicaId, RaftLogId>>;

impl GroupNetwork {
    /// Creates the network interface for `group`.
    #[must_use]
    pub fn new(peers: Arc<Peers>, votes: Arc<dyn VotePolicy>, group: PartitionId) -> Self {
        Self {
            peers,
            votes,
            group,
            known: Arc::default(),
            heartbeats: Arc::default(),
            commits: Arc::default(),
            log: None,
            wakeups: None,
        }
    }

    /// Sets the log that determines whether an outgoing snapshot includes cleaned segments.
    pub(crate) fn with_log(self, log: &Arc<Log>) -> Self {
        Self {
            log: Some(Arc::clone(log)),
            ..self
        }
    }

    pub(crate) fn with_wakeups(self, wakeups: &Arc<CommitWakeups>) -> Self {
        Self {
            wakeups: Some(Arc::clone(wakeups)),
            ..self
        }
    }

    /// Makes the next probe of each of these followers complete locally, with the last log id that
    /// the follower is known to have.
    pub(crate) fn set_known(&self, held: BTreeMap<ReplicaId, RaftLogId>) {
        *self.known.lock() = held;
    }

    /// Returns the highest commit index that was put into any request.
    pub(crate) fn highest_commit_notice(&self) -> Option<u64> {
        let commits = self.commits.lock();
        commits.values().map(|it| it.highest_issued()).max()
    }

    /// Returns whether the follower on `broker` may have missed the last commit notice.
    pub(crate) fn is_commit_outstanding(&self, broker: BrokerId) -> bool {
        let commits = self.commits.lock();
        commits.get(&broker).is_some_and(|it| it.is_outstanding())
    }
}

impl RaftNetworkFactory<TypeConfig> for GroupNetwork {
    type Network = Peer;

    async fn new_client(&mut self, replica: ReplicaId, (): &()) -> Peer {
        let (peers, votes) = (Arc::clone(&self.peers), Arc::clone(&self.votes));
        Peer {
            peers,
            votes,
            target: Target {
                group: self.group,
                replica,
            },
            is_refused: Arc::default(),
            is_probed: Arc::default(),
            known: Some(Arc::clone(&self.known)),
            heartbeats: None,
            commits: Arc::clone(self.commits.lock().entry(replica.broker).or_default()),
            log: self.log.clone(),
            wakeups: self.wakeups.clone(),
            broker_down_delay: match self.group {
                PartitionId::CONTROLLER => CONTROLLER_BROKER_DOWN_DELAY,
                _ => BROKER_DOWN_DELAY,
            },
        }
    }

    async fn new_snapshot_client(&mut self, replica: ReplicaId, (): &()) -> Peer {
        Peer {
            broker_down_delay: SNAPSHOT_BROKER_DOWN_DELAY,
            ..self.new_client(replica, &()).await
        }
    }

    async fn new_heartbeat_client(&mut self, replica: ReplicaId, (): &()) -> Peer {
        Peer {
            known: None,
            heartbeats: Some(HeartbeatCursor::new(&self.heartbeats)),
            ..self.new_client(replica, &()).await
        }
    }
}

/// The client for one remote replica of a group.
#[derive(Clone, Debug)]
pub struct Peer {
    peers: Arc<Peers>,
    votes: Arc<dyn VotePolicy>,
    target: Target,
    /// Whether the last request to the replica failed or was rejected.
    is_refused: Arc<AtomicBool>,
    /// Whether the first probe is over.
    is_probed: Arc<AtomicBool>,
    /// `None` for the heartbeat client, because heartbeat responses renew the leader's lease.
    known: Option<Arc<Known>>,
    /// Set only for the client that sends heartbeats.
    heartbeats: Option<HeartbeatCursor>,
    commits: Arc<CommitDelivery>,
    log: Option<Arc<Log>>,
    wakeups: Option<Arc<CommitWakeups>>,
    broker_down_delay: Duration,
}

impl Peer {
    fn link(&self) -> Result<Arc<Link>, Unreachable<TypeConfig>> {
        let broker = self.target.replica.broker;
        if self.votes.is_down(broker) {
            return Err(Unreachable::from_string(format!("broker {broker} is down")));
        }
        self.peers.link(broker).ok_or_else(|| {
            Unreachable::from_string(format!("the address of broker {} is unknown", broker.0))
        })
    }

    fn route(&self) -> Route {
        let (peers, votes) = (Arc::clone(&self.peers), Arc::clone(&self.votes));
        Route {
            target: self.target,
            peers,
            votes,
            is_refused: Arc::clone(&self.is_refused),
            commits: Arc::clone(&self.commits),
            wakeups: self.wakeups.clone(),
        }
    }

    async fn ask(
        &self,
        mut request: proto::VoteRequest,
        option: &RPCOption,
    ) -> Rpc<proto::VoteReply> {
        let link = self.link()?;
        request.target = Some(self.target.into());
        let mut control = link.control();
        let call = control.vote(link.request(request));
        match tokio::time::timeout(option.hard_ttl(), call).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(unreachable(&link, &status).into()),
            Err(_) => Err(Unreachable::from_string(format!("{link:?} did not respond")).into()),
        }
    }

    async fn ask_vote(
        &self,
        kind: Kind,
        request: VoteRequest<TypeConfig>,
        option: &RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        let asked = match kind {
            _ if request.leadership_transfer => VoteKind::Transfer,
            Kind::PreVote => VoteKind::PreVote,
            _ => VoteKind::Vote,
        };
        if !self
            .votes
            .may_stand(self.target.group, Term(request.vote.leader_id.term), asked)
        {
            return Err(Unreachable::from_string(
                "vote request not sent: the group has a leader again",
            )
            .into());
        }
        let question = proto::VoteRequest {
            kind: kind.into(),
            vote: encode_vote(&request.vote),
            last: request.last_log_id.as_ref().map(wire::put_id),
            transfer: request.leadership_transfer,
            ..proto::VoteRequest::default()
        };
        let reply = self.ask(question, option).await;
        let is_refused = !reply.as_ref().is_ok_and(|reply| reply.granted);
        if is_refused && kind == Kind::Vote && !self.votes.is_down(self.target.replica.broker) {
            self.votes.vote_failed(self.target.group);
        }
        let reply = reply?;
        let vote = wire::vote(&reply.vote).map_err(unreadable)?;
        Ok(VoteResponse::new(
            vote,
            reply.last.as_ref().map(wire::id),
            reply.granted,
        ))
    }

    async fn send_snapshot(
        &self,
        vote: VoteOf<TypeConfig>,
        snapshot: &Checkpoint,
    ) -> Rpc<SnapshotResponse<TypeConfig>> {
        let link = self.link()?;
        let encoded = Bytes::from(snapshot.to_bytes());
        let head = proto::SnapshotHead {
            target: Some(self.target.into()),
            vote: encode_vote(&vote),
            size_bytes: u64::try_from(encoded.len()).expect("a length fits"),
            crc: crc32c(&[&encoded]),
            // Otherwise the snapshot is at or below the log start offset.
            is_cleaned: self
                .log
                .as_ref()
                .is_some_and(|log| log.cleaned().end >= snapshot.next_offset),
        };
        let first = proto::SnapshotChunk {
            head: Some(head),
            data: Bytes::new(),
        };
        let parts = (0..encoded.len()).step_by(CHUNK_BYTES).map(move |from| {
            let data = encoded.slice(from..encoded.len().min(from + CHUNK_BYTES));
            proto::SnapshotChunk { head: None, data }
        });
        let chunks = stream::iter(std::iter::once(first).chain(parts));
        let reply = link
            .data()
            .install_snapshot(link.request(chunks))
            .await
            .map_err(|status| unreachable(&link, &status))?;
        let vote = wire::vote(&reply.into_inner().vote).map_err(unreadable)?;
        Ok(SnapshotResponse::new(vote))
    }
}

fn unreachable(link: &Link, status: &tonic::Status) -> Unreachable<TypeConfig> {
    Unreachable::from_string(format!("{link:?}: {}: {}", status.code(), status.message()))
}

fn unreadable(malformed: Malformed) -> Unreachable<TypeConfig> {
    Unreachable::from_string(malformed.to_string())
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = Checkpoint;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<AppendEntriesResponse<TypeConfig>> {
        let last = rpc
            .entries
            .last()
            .map(|entry| entry.log_id)
            .or(rpc.prev_log_id);
        let link = self.link()?;
        let mut answers = session::run(self.route(), stream::iter([rpc]));
        let answer = tokio::time::timeout(option.soft_ttl(), answers.next()).await;
        match answer {
            Ok(Some(answer)) => Ok(match answer? {
                Ok(upto) if upto == last => AppendEntriesResponse::Success,
                Ok(upto) => AppendEntriesResponse::PartialSuccess(upto),
                Err(StreamAppendError::Conflict(_)) => AppendEntriesResponse::Conflict,
                Err(StreamAppendError::HigherVote(vote)) => AppendEntriesResponse::HigherVote(vote),
            }),
            Ok(None) | Err(_) => {
                Err(Unreachable::from_string(format!("{link:?} did not respond")).into())
            }
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> futures::future::BoxFuture<'s, Rpc<BoxStream<'s, Answer>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let is_flawed = self.peers.flaws().has(Flaw::HeartbeatsAnsweredLocally);
        if let Some(heartbeats) = &mut self.heartbeats
            && (heartbeats.next_is_local() || is_flawed)
        {
            // openraft does not treat a heartbeat response as replication progress.
            let responses = input.map(|request| Ok(Ok(request.prev_log_id)));
            return futures::future::ready(Ok(responses.boxed())).boxed();
        }

        if self.peers.flaws().has(Flaw::AppendsAnsweredLocally) {
            let last = |it: AppendEntriesRequest<TypeConfig>| {
                Ok(Ok(it.entries.last().map(|it| it.log_id).or(it.prev_log_id)))
            };
            return futures::future::ready(Ok(input.map(last).boxed())).boxed();
        }

        // A local response does not consume a request from `input`, so no entries are read and the
        // lease is not renewed.
        let held = (self.known.take()).and_then(|it| it.lock().remove(&self.target.replica));
        let must_probe = self.heartbeats.is_none() && !self.is_probed.load(Ordering::Relaxed);
        let answers = match (held, self.log.as_ref().filter(|_| must_probe)) {
            (Some(held), _) => {
                self.is_probed.store(true, Ordering::Relaxed);
                Box::pin(stream::iter([Ok(Ok(Some(held)))]))
            }
            (None, Some(log)) => probe::run(self.route(), Arc::clone(log), &self.is_probed, input),
            (None, None) => session::run(self.route(), input),
        };
        futures::future::ready(Ok(answers)).boxed()
    }

    fn backoff(&self) -> Option<Backoff> {
        let (votes, broker) = (Arc::clone(&self.votes), self.target.replica.broker);
        let while_down = self.broker_down_delay;
        let delay = move || {
            if votes.is_down(broker) {
                while_down
            } else {
                RETRY_DELAY
            }
        };
        Some(Backoff::new(std::iter::repeat_with(delay)))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        self.ask_vote(Kind::Vote, rpc, &option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        self.ask_vote(Kind::PreVote, rpc, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, Checkpoint>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sending = pin!(self.send_snapshot(vote, &snapshot.snapshot));
        match select(pin!(cancel), sending).await {
            Either::Left((closed, _)) => Err(StreamingError::Closed(closed)),
            Either::Right((Ok(sent), _)) => Ok(sent),
            Either::Right((Err(error), _)) => Err(StreamingError::Unreachable(
                Unreachable::from_string(error.to_string()),
            )),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<TypeConfig>> {
        let request = proto::VoteRequest {
            kind: Kind::Transfer.into(),
            vote: encode_vote(req.from_leader()),
            last: req.last_log_id().map(wire::put_id),
            to_broker: req.to_node_id().broker.0,
            to_incarnation: req.to_node_id().incarnation.0,
            ..proto::VoteRequest::default()
        };
        self.ask(request, &option).await.map(|_| Ok(()))
    }
}
