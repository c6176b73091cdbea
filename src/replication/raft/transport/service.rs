//! The inter-broker gRPC service, which dispatches peers' messages to the open local replicas.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, Incarnation, Offset, PartitionId, ReplicaId, Term};
use ottla_base::sync::Mutex;
use ottla_flush::round;
use ottla_log::Checkpoint;
use ottla_protocol::batch::crc32c;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use super::groups::{ReplicaHandle, VoteKind, VotePolicy};
use super::incoming::{self, Incoming, Responder};
use super::proto::liveness_server::{Liveness, LivenessServer};
use super::proto::refusal::Reason;
use super::proto::replication_server::{Replication, ReplicationServer};
use super::proto::vote_request::Kind;
use super::proto::{self};
use super::wire::{self, Malformed};
use super::{CLUSTER, MESSAGE_BYTES_MAX, SNAPSHOT_BYTES_MAX};
use super::{cleaned, compare, elections, heartbeat_wire, lending, offsets};
use crate::node::Node;
use crate::types::{TypeConfig, encode_vote, log_id};

/// The minimum interval between log messages about calls from another cluster.
const SAY_AGAIN_AFTER: Duration = Duration::from_secs(30);

/// Exposes this broker's replicas to its peers.
#[derive(Clone, Debug)]
pub struct Service {
    cluster: String,
    node: Arc<Node>,
    /// When a call from another cluster was last logged.
    said: Arc<Mutex<Option<Instant>>>,
}

impl Service {
    /// Creates the service for peers in the cluster with this id.
    #[must_use]
    pub fn new(cluster: &str, node: Arc<Node>) -> Self {
        Self {
            cluster: cluster.to_owned(),
            node,
            said: Arc::default(),
        }
    }

    /// Returns the cluster id.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    pub(super) fn broker(&self) -> BrokerId {
        self.node.me()
    }

    /// Creates the receiving side of an append stream.
    pub(super) fn incoming(&self, respond: Responder) -> Incoming {
        Incoming::new(Arc::clone(&self.node), respond)
    }

    /// Wraps the service in tonic servers.
    pub(crate) fn servers(self) -> (ReplicationServer<Self>, LivenessServer<Self>) {
        let replication = ReplicationServer::new(self.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let liveness = LivenessServer::new(self).max_decoding_message_size(MESSAGE_BYTES_MAX);
        (replication, liveness)
    }

    fn check<T>(&self, request: &Request<T>) -> Result<(), Status> {
        self.check_id(request.metadata().get(CLUSTER).map(|id| id.as_bytes()))
    }

    /// Rejects and logs a caller with a different cluster id.
    pub(super) fn check_id(&self, theirs: Option<&[u8]>) -> Result<(), Status> {
        compare_clusters(&self.cluster, theirs).inspect_err(|status| {
            let mut said = self.said.lock();
            if said.is_none_or(|said| said.elapsed() > SAY_AGAIN_AFTER) {
                *said = Some(Instant::now());
                tracing::error!(
                    status = status.message(),
                    "a broker of another cluster connected and was rejected: one of the two \
                     brokers lost its data directory and bootstrapped a new cluster, or uses the \
                     former address of another broker"
                );
            }
        })
    }

    fn member(
        &self,
        target: Option<proto::Target>,
    ) -> Result<Arc<dyn ReplicaHandle>, (Reason, String)> {
        incoming::replica(&self.node, target).map(|(_, replica)| replica)
    }
}

/// Rejects a request from a broker in another cluster.
pub fn check_cluster<T>(mine: &str, request: &Request<T>) -> Result<(), Status> {
    compare_clusters(
        mine,
        request.metadata().get(CLUSTER).map(|id| id.as_bytes()),
    )
}

fn compare_clusters(mine: &str, theirs: Option<&[u8]>) -> Result<(), Status> {
    if theirs == Some(mine.as_bytes()) {
        return Ok(());
    }
    let theirs = String::from_utf8_lossy(theirs.unwrap_or_default()).into_owned();
    Err(Status::failed_precondition(format!(
        "this broker belongs to cluster {mine}, not {theirs:?}"
    )))
}

impl From<Malformed> for Status {
    fn from(malformed: Malformed) -> Self {
        Self::invalid_argument(malformed.to_string())
    }
}

type Replies = Pin<Box<dyn Stream<Item = Result<proto::AppendReply, Status>> + Send>>;

#[tonic::async_trait]
impl Replication for Service {
    type AppendStream = Replies;

    async fn append(
        &self,
        request: Request<Streaming<proto::AppendFrame>>,
    ) -> Result<Response<Replies>, Status> {
        self.check(&request)?;
        let (tell, mut replies) = mpsc::unbounded_channel();
        let respond = Arc::new(move |reply| tell.send(reply).is_ok());
        let (mut incoming, mut frames) = (self.incoming(respond), request.into_inner());
        tokio::spawn(async move {
            loop {
                match frames.message().await {
                    Ok(Some(frame)) => round::run(|| incoming.receive(frame)),
                    Ok(None) => return,
                    Err(status) => return tracing::debug!(%status, "a peer's append stream failed"),
                }
            }
        });
        let replies = futures::stream::poll_fn(move |context| replies.poll_recv(context)).map(Ok);
        Ok(Response::new(replies.boxed()))
    }

    async fn vote(
        &self,
        request: Request<proto::VoteRequest>,
    ) -> Result<Response<proto::VoteReply>, Status> {
        self.check(&request)?;
        let request = request.into_inner();
        let target = wire::target(request.target.clone())?;
        let member = self
            .member(request.target.clone())
            .map_err(|(_, text)| Status::not_found(text))?;
        let vote = wire::vote(&request.vote)?;
        let last = request.last.as_ref().map(wire::id);
        let asked = match request.kind() {
            Kind::Vote | Kind::PreVote if request.transfer => VoteKind::Transfer,
            Kind::Vote => VoteKind::Vote,
            Kind::PreVote => VoteKind::PreVote,
            Kind::Transfer => {
                let broker = BrokerId(request.to_broker);
                // The leader has withdrawn its claim, so the other voters hold an election instead.
                if broker == self.node.me() && self.node.health(broker).is_stopping {
                    return Err(Status::unavailable("this broker is stopping"));
                }
                let to = ReplicaId {
                    broker,
                    incarnation: Incarnation(request.to_incarnation),
                };
                let asked = member
                    .transfer(TransferLeaderRequest::new(vote, to, last))
                    .await;
                asked.map_err(Status::unavailable)?;
                return Ok(Response::new(proto::VoteReply::default()));
            }
            Kind::Unspecified => {
                return Err(Status::invalid_argument(
                    "the vote request kind is unspecified",
                ));
            }
        };
        let candidacy = VoteRequest {
            vote,
            last_log_id: last,
            leadership_transfer: request.transfer,
        };
        let is_pre = request.kind() == Kind::PreVote;
        // Vote in a separate task, because the outcome must be recorded even if the candidate
        // cancels the call.
        let voting = vote_for(
            Arc::clone(&self.node),
            member,
            target.group,
            candidacy,
            asked,
            is_pre,
        );
        let answer = tokio::spawn(voting)
            .await
            .map_err(|_| Status::aborted("this broker is stopping"))??;
        Ok(Response::new(proto::VoteReply {
            vote: encode_vote(&answer.vote),
            granted: answer.vote_granted,
            last: answer.last_log_id.as_ref().map(wire::put_id),
        }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<proto::SnapshotChunk>>,
    ) -> Result<Response<proto::SnapshotReply>, Status> {
        self.check(&request)?;
        let mut chunks = request.into_inner();
        let first = chunks.message().await?.and_then(|chunk| chunk.head);
        let head = first.ok_or_else(|| Status::invalid_argument("the snapshot has no header"))?;
        if head.size_bytes > SNAPSHOT_BYTES_MAX {
            return Err(Status::out_of_range(format!(
                "the snapshot is too large: {} bytes",
                head.size_bytes
            )));
        }
        let member = self
            .member(head.target)
            .map_err(|(_, text)| Status::not_found(text))?;
        let vote = wire::vote(&head.vote)?;
        let mut bytes = Vec::new();
        while let Some(chunk) = chunks.message().await? {
            bytes.extend_from_slice(&chunk.data);
            if bytes.len() as u64 > head.size_bytes {
                return Err(Status::out_of_range(
                    "the snapshot is longer than its declared size",
                ));
            }
        }
        if (bytes.len() as u64) < head.size_bytes {
            return Err(Status::data_loss(
                "the snapshot is shorter than its declared size",
            ));
        }
        if crc32c(&[&bytes]) != head.crc {
            return Err(Status::data_loss("the snapshot was corrupted in transit"));
        }
        let snapshot = Checkpoint::from_bytes(bytes.into())
            .ok_or_else(|| Status::invalid_argument("the snapshot cannot be decoded"))?;
        // A leader that does not know this replica's progress may send a snapshot that the replica
        // has already applied.
        let needs_cleaned = head.is_cleaned && !member.has_applied(snapshot.id.index);
        if let Some(log) = member
            .log()
            .filter(|_| needs_cleaned && !self.node.flaws().has(Flaw::SnapshotWithoutCleaned))
        {
            let copied =
                cleaned::copy_for_snapshot(&self.node, &log, vote.leader_id.voted_for, &snapshot);
            copied.await.map_err(Status::unavailable)?;
        }
        let vote = member
            .install(vote, snapshot)
            .await
            .map_err(Status::unavailable)?;
        Ok(Response::new(proto::SnapshotReply {
            vote: encode_vote(&vote),
        }))
    }

    async fn lend(
        &self,
        request: Request<proto::LendRequest>,
    ) -> Result<Response<proto::LendReply>, Status> {
        self.check(&request)?;
        lending::lend(self.node.groups(), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn reserve(
        &self,
        request: Request<proto::ReserveRequest>,
    ) -> Result<Response<proto::ReserveReply>, Status> {
        self.check(&request)?;
        let throttle = self.node.peers().receiving();
        throttle.take(request.get_ref().bytes as usize).await;
        Ok(Response::new(proto::ReserveReply {
            is_limited: throttle.is_bounded(),
        }))
    }

    async fn forward(
        &self,
        request: Request<proto::ForwardRequest>,
    ) -> Result<Response<proto::ForwardReply>, Status> {
        self.check(&request)?;
        let handler = match request.get_ref().is_for_tables {
            _ if request.get_ref().is_for_tenants => self.node.groups().forwarded_to_tenants.get(),
            true => self.node.groups().forwarded_to_tables.get(),
            false => self.node.groups().forwarded.get(),
        };
        let reply = handler.and_then(|handle| handle(request.into_inner().json));
        let json = reply
            .ok_or_else(|| Status::unavailable("it is starting or stopping"))?
            .await;
        Ok(Response::new(proto::ForwardReply { json }))
    }

    async fn lend_cleaned(
        &self,
        request: Request<proto::LendCleanedRequest>,
    ) -> Result<Response<proto::LendCleanedReply>, Status> {
        self.check(&request)?;
        let proto::LendCleanedRequest { target, first, end } = request.into_inner();
        let member = self
            .member(target)
            .map_err(|(_, text)| Status::not_found(text))?;
        let log = member
            .log()
            .ok_or_else(|| Status::not_found("the replica has no log"))?;
        cleaned::lend(&self.node, log, Offset(first)..Offset(end))
            .await
            .map(Response::new)
    }

    async fn end(
        &self,
        request: Request<proto::EndRequest>,
    ) -> Result<Response<proto::EndReply>, Status> {
        self.check(&request)?;
        let request = request.into_inner();
        if request.offsets_of.is_empty() {
            lending::tell_end(&self.node, request).map(Response::new)
        } else {
            offsets::report(self.node.groups(), request.offsets_of).map(Response::new)
        }
    }

    async fn compare(
        &self,
        request: Request<proto::CompareRequest>,
    ) -> Result<Response<proto::CompareReply>, Status> {
        self.check(&request)?;
        compare::respond(self.node.groups(), request.into_inner()).map(Response::new)
    }

    async fn request_elections(
        &self,
        request: Request<proto::Groups>,
    ) -> Result<Response<proto::RequestElectionsReply>, Status> {
        self.check(&request)?;
        for group in request.get_ref().groups.iter().take(elections::GROUPS_MAX) {
            self.node.note_group_use(wire::group(group)?);
        }
        Ok(Response::new(proto::RequestElectionsReply {}))
    }
}

/// Passes a vote request to a replica, if the failure detector allows the vote.
async fn vote_for(
    node: Arc<Node>,
    member: Arc<dyn ReplicaHandle>,
    group: PartitionId,
    candidacy: VoteRequest<TypeConfig>,
    asked: VoteKind,
    is_pre: bool,
) -> Result<VoteResponse<TypeConfig>, Status> {
    let (candidate, term) = (
        candidacy.vote.leader_id.voted_for,
        Term(candidacy.vote.leader_id.term),
    );
    if asked == VoteKind::PreVote {
        node.resync_candidate(group, candidate.broker, term);
    }
    if !node.may_elect(group, term, candidacy.last_log_id.as_ref().map(log_id)) {
        let why = "this replica was reverted, and may have acknowledged a longer log";
        return Err(Status::unavailable(why));
    }
    node.may_vote(group, candidate, term, asked)
        .map_err(Status::unavailable)?;
    let answer = member
        .vote(candidacy, is_pre, node.expired_lease_term(group, &*member))
        .await
        .map_err(Status::unavailable)?;
    // A core that has reached this term may have voted for the candidate, or may still do so.
    if asked != VoteKind::PreVote && !answer.vote_granted && answer.vote.leader_id.term < term.0 {
        node.did_not_vote(group, candidate, term);
    }
    Ok(answer)
}

#[tonic::async_trait]
impl Liveness for Service {
    async fn beat(
        &self,
        request: Request<proto::BeatRequest>,
    ) -> Result<Response<proto::BeatReply>, Status> {
        self.check(&request)?;
        let mut request = request.into_inner();
        let (lineage, sender) = (std::mem::take(&mut request.lineage), BrokerId(request.from));
        let is_peer = self.node.peers().link(sender).is_some();
        let witness = self.node.witness().filter(|_| is_peer);
        let seen = witness.and_then(|it| it.observe(sender, lineage));
        let about_machines = proto::BeatReply {
            seen_directory: seen.map(|it| it.to_bytes()).unwrap_or_default(),
            time_ms: self.node.clock().map(|it| it.own_time().0),
            receipts: (witness.map(|it| it.stamps.receipts(sender))).unwrap_or_default(),
            ..Default::default()
        };
        if (request.extension.as_ref()).is_some_and(|it| !it.padding.is_empty()) {
            return Ok(Response::new(about_machines));
        }
        let is_disk_full = request.is_disk_full;
        let (from, beat) = heartbeat_wire::heartbeat(request)?;
        let ack = self.node.respond_to_heartbeat(from, beat);
        // The heartbeats of a machine that was reverted with its memory look outdated.
        if ack.is_none() && seen.is_some() {
            return Ok(Response::new(about_machines));
        }
        let ack = ack.ok_or_else(|| {
            Status::not_found(format!(
                "broker {} does not belong to this cluster, or has already sent a newer heartbeat",
                from.0
            ))
        })?;
        self.node.full_disks.set(from, is_disk_full);
        Ok(Response::new(proto::BeatReply {
            seen_directory: about_machines.seen_directory,
            time_ms: about_machines.time_ms,
            receipts: about_machines.receipts,
            ..heartbeat_wire::put_response(ack)
        }))
    }
}
