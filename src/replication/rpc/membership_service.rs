//! The Membership gRPC service, which decodes requests from other brokers and passes them to the
//! [`MembershipHandler`].

use std::sync::Arc;

use ottla_base::ids::{BrokerId, RaftIndex};
use ottla_protocol::batch::crc32c;
use ottla_raft::transport::proto::membership_server::Membership;
use ottla_raft::transport::proto::{
    barrier_reply, change_reply, elect_reply, join_reply, quorum_reply,
};
use ottla_raft::transport::service::check_cluster;
use ottla_raft::transport::{proto, wire};
use ottla_state::metadata::{ClusterVersion, DirectoryId, Endpoints};
use tonic::{Request, Response, Status};

use crate::directory_report::{DirectoryReport, Returning};
use crate::messages::{
    ChangeOutcome, ElectionOutcome, HelloResponse, Introduction, JoinOutcome, MembershipHandler,
    PROTOCOL, Quorum, QuorumMember,
};
use crate::queue_calls::{QueueHandler, serve_append, serve_run};
use crate::transaction_calls::{TransactionHandler, serve_holds, serve_join, serve_write_markers};

/// The maximum number of seeds that a peer may send.
const SEEDS_MAX: usize = 1_000;
/// The maximum length of a string field that a peer may send.
const TEXT_BYTES_MAX: usize = 1_024;

/// Dispatches requests to the handler. Every request except Hello must carry the cluster id in
/// `cluster`, which is `None` until this broker has joined a cluster.
#[derive(Clone)]
pub(super) struct MembershipService {
    pub(super) cluster: Option<String>,
    pub(super) handler: Arc<dyn MembershipHandler>,
    /// Where the connection comes from.
    pub(super) caller: std::net::IpAddr,
}

impl MembershipService {
    fn transactions<T>(&self, request: &Request<T>) -> Result<Arc<dyn TransactionHandler>, Status> {
        self.check(request)?;
        self.handler
            .transactions()
            .ok_or_else(|| Status::unavailable("this broker is starting"))
    }

    fn queues<T>(&self, request: &Request<T>) -> Result<Arc<dyn QueueHandler>, Status> {
        self.check(request)?;
        self.handler
            .queues()
            .ok_or_else(|| Status::unavailable("this broker is starting"))
    }

    fn check<T>(&self, request: &Request<T>) -> Result<(), Status> {
        match &self.cluster {
            Some(cluster) => check_cluster(cluster, request),
            None => Err(Status::unavailable(
                "this broker has not joined a cluster yet",
            )),
        }
    }
}

pub(super) fn put_introduction(from: &Introduction) -> proto::Introduction {
    proto::Introduction {
        protocol: PROTOCOL,
        broker: from.broker.0,
        directory: from.directory.0.to_vec().into(),
        cluster_id: from.cluster_id.clone().unwrap_or_default(),
        cluster_name: from.cluster_name.clone(),
        address: from.address.clone(),
        seeds: from.seeds.clone(),
        newest_level: from.newest.0,
        oldest_level: from.oldest.0,
    }
}

/// Decodes and validates a broker's [`Introduction`]. The error describes the invalid field.
pub(super) fn introduction(wire: Option<proto::Introduction>) -> Result<Introduction, String> {
    let wire = wire.ok_or("the message does not identify the broker")?;
    if wire.protocol != PROTOCOL {
        return Err(format!(
            "broker {} uses inter-broker protocol version {}, but this broker uses {PROTOCOL}: \
             upgrade the older broker",
            wire.broker, wire.protocol
        ));
    }

    let texts = wire
        .seeds
        .iter()
        .chain([&wire.cluster_id, &wire.cluster_name, &wire.address]);
    if wire.seeds.len() > SEEDS_MAX || texts.into_iter().any(|text| text.len() > TEXT_BYTES_MAX) {
        return Err(
            "the broker's identity has too many seeds or a field that is too long".to_owned(),
        );
    }
    let directory = <[u8; 16]>::try_from(&*wire.directory)
        .map_err(|_| "the directory id must be 16 bytes long")?;
    if wire.broker < 0 {
        return Err(format!("invalid broker id {}", wire.broker));
    }

    Ok(Introduction {
        broker: BrokerId(wire.broker),
        directory: DirectoryId(directory),
        cluster_id: (!wire.cluster_id.is_empty()).then_some(wire.cluster_id),
        cluster_name: wire.cluster_name,
        address: wire.address,
        seeds: wire.seeds,
        // The first release does not send its highest supported cluster version.
        newest: ClusterVersion(wire.newest_level).max(ClusterVersion::FIRST),
        oldest: ClusterVersion(wire.oldest_level).max(ClusterVersion::FIRST),
    })
}

fn put_peers(peers: Vec<crate::Peer>) -> Vec<proto::Peer> {
    peers
        .into_iter()
        .map(|(broker, address)| proto::Peer {
            broker: broker.0,
            address,
        })
        .collect()
}

#[tonic::async_trait]
impl Membership for MembershipService {
    async fn hello(
        &self,
        request: Request<proto::HelloRequest>,
    ) -> Result<Response<proto::HelloReply>, Status> {
        let request = request.into_inner();
        let from = introduction(request.me).map_err(Status::invalid_argument)?;
        self.handler.record_caller(&from.address, self.caller);
        let (hello, report) = match request.report.and_then(DirectoryReport::from_wire) {
            Some(report) => self.handler.compare_directories(from, report),
            None => (self.handler.hello(from), None),
        };
        let HelloResponse {
            me,
            peers,
            superseded,
            removed,
        } = hello;
        let me = Some(put_introduction(&me));
        Ok(Response::new(proto::HelloReply {
            me,
            peers: put_peers(peers),
            superseded,
            removed,
            report: report.as_ref().map(DirectoryReport::to_wire),
        }))
    }

    async fn join(
        &self,
        request: Request<proto::JoinRequest>,
    ) -> Result<Response<proto::JoinReply>, Status> {
        self.check(&request)?;
        let request = request.into_inner();
        let from = introduction(request.me).map_err(Status::invalid_argument)?;
        let kafka_port = u16::try_from(request.kafka_port)
            .map_err(|_| Status::invalid_argument("the Kafka port is out of range"))?;
        if request.kafka_host.len().max(request.rack.len()) > TEXT_BYTES_MAX {
            return Err(Status::invalid_argument(
                "the Kafka host or rack is too long",
            ));
        }

        let endpoints = Endpoints {
            cluster: from.address.clone(),
            kafka_host: request.kafka_host,
            kafka_port,
            rack: request.rack,
        };
        let joining = match request.returning.map(Returning::from_wire) {
            Some(returning) => self.handler.rejoin(from, endpoints, returning),
            None => self.handler.join(from, endpoints),
        };
        let outcome = match joining.await {
            JoinOutcome::In {
                cluster_id,
                controller,
                peers,
                level,
            } => join_reply::Outcome::Joined(proto::Joined {
                cluster_id,
                controller_incarnation: controller.0,
                peers: put_peers(peers),
                level: level.0,
            }),
            JoinOutcome::Refused(why) => join_reply::Outcome::Refused(why),
            JoinOutcome::Unavailable(why) => join_reply::Outcome::Unavailable(why),
        };
        Ok(Response::new(proto::JoinReply {
            outcome: Some(outcome),
        }))
    }

    async fn change(
        &self,
        request: Request<proto::ChangeRequest>,
    ) -> Result<Response<proto::ChangeReply>, Status> {
        self.check(&request)?;
        let request = request.into_inner();
        if crc32c(&[&request.entry]) != request.crc {
            return Err(Status::data_loss(
                "the metadata change was corrupted in transit",
            ));
        }
        let outcome = match self
            .handler
            .change(RaftIndex(request.version), request.entry)
            .await
        {
            ChangeOutcome::Applied(index) => change_reply::Outcome::Applied(index.0),
            ChangeOutcome::Conflict(version) => change_reply::Outcome::Conflict(version.0),
            ChangeOutcome::NotLeader => change_reply::Outcome::NotLeader(true),
            ChangeOutcome::Unknown => change_reply::Outcome::Unknown(true),
            ChangeOutcome::Full => change_reply::Outcome::Full(true),
        };
        Ok(Response::new(proto::ChangeReply {
            outcome: Some(outcome),
        }))
    }

    async fn barrier(
        &self,
        request: Request<proto::BarrierRequest>,
    ) -> Result<Response<proto::BarrierReply>, Status> {
        self.check(&request)?;
        let outcome = match self.handler.barrier().await {
            Some(index) => barrier_reply::Outcome::Applied(index.0),
            None => barrier_reply::Outcome::NotLeader(true),
        };
        Ok(Response::new(proto::BarrierReply {
            outcome: Some(outcome),
        }))
    }

    async fn make_ready(
        &self,
        request: Request<proto::MakeReadyRequest>,
    ) -> Result<Response<proto::MakeReadyReply>, Status> {
        // A broker that waits for a migration serves no cluster yet. The directory id identifies it.
        if self.cluster.is_some() {
            self.check(&request)?;
        }
        let request = request.into_inner();
        let directory = <[u8; 16]>::try_from(&*request.directory)
            .map_err(|_| Status::invalid_argument("the directory id must be 16 bytes long"))?;
        let refused = self
            .handler
            .make_ready(DirectoryId(directory), ClusterVersion(request.level))
            .await
            .err();
        Ok(Response::new(proto::MakeReadyReply { refused }))
    }

    async fn elect(
        &self,
        request: Request<proto::ElectRequest>,
    ) -> Result<Response<proto::ElectReply>, Status> {
        self.check(&request)?;
        let partitions = request
            .into_inner()
            .groups
            .iter()
            .map(wire::group)
            .collect::<Result<Vec<_>, _>>()?;
        let told = |elected: ElectionOutcome| match elected {
            ElectionOutcome::Done => elect_reply::Outcome::Done,
            ElectionOutcome::NotNeeded => elect_reply::Outcome::NotNeeded,
            ElectionOutcome::Unavailable => elect_reply::Outcome::Unavailable,
            ElectionOutcome::NotLeader => elect_reply::Outcome::NotLeader,
        };
        let outcomes = self
            .handler
            .elect(partitions)
            .await
            .into_iter()
            .map(|elected| told(elected).into())
            .collect();
        Ok(Response::new(proto::ElectReply { outcomes }))
    }

    async fn join_transaction(
        &self,
        request: Request<proto::JoinTransactionRequest>,
    ) -> Result<Response<proto::JoinTransactionReply>, Status> {
        serve_join(&*self.transactions(&request)?, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn write_markers(
        &self,
        request: Request<proto::WriteMarkersRequest>,
    ) -> Result<Response<proto::WriteMarkersReply>, Status> {
        serve_write_markers(&*self.transactions(&request)?, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn holds_transaction(
        &self,
        request: Request<proto::HoldsTransactionRequest>,
    ) -> Result<Response<proto::HoldsTransactionReply>, Status> {
        serve_holds(&*self.transactions(&request)?, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn await_applied(
        &self,
        request: Request<proto::AwaitAppliedRequest>,
    ) -> Result<Response<proto::AwaitAppliedReply>, Status> {
        self.check(&request)?;
        let is_applied = self
            .handler
            .await_applied(RaftIndex(request.into_inner().index))
            .await;
        Ok(Response::new(proto::AwaitAppliedReply { is_applied }))
    }

    async fn append_audit(
        &self,
        request: Request<proto::AppendAuditRequest>,
    ) -> Result<Response<proto::AppendAuditReply>, Status> {
        self.check(&request)?;
        let proto::AppendAuditRequest { partition, batch } = request.into_inner();
        let is_committed = self
            .handler
            .append_audit(wire::group(&partition.unwrap_or_default())?, batch)
            .await;
        Ok(Response::new(proto::AppendAuditReply { is_committed }))
    }

    async fn queue(
        &self,
        request: Request<proto::QueueRequest>,
    ) -> Result<Response<proto::QueueReply>, Status> {
        serve_run(&*self.queues(&request)?, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn append_dead_letters(
        &self,
        request: Request<proto::AppendDeadLettersRequest>,
    ) -> Result<Response<proto::AppendDeadLettersReply>, Status> {
        serve_append(&*self.queues(&request)?, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn quorum(
        &self,
        request: Request<proto::QuorumRequest>,
    ) -> Result<Response<proto::QuorumReply>, Status> {
        self.check(&request)?;
        let request = request.into_inner();
        if request.wants_disk {
            let report = self.handler.disk_report(request.wants_replicas).await;
            let disk = report.map(|report| proto::DiskReport {
                total_bytes: report.total_bytes,
                used_bytes: report.used_bytes,
                replicas: report
                    .largest
                    .iter()
                    .map(|it| wire::put_group(it.0))
                    .collect(),
                replica_bytes: report.largest.iter().map(|it| it.1).collect(),
            });
            return Ok(Response::new(proto::QuorumReply {
                disk,
                outcome: None,
            }));
        }
        let outcome = match self.handler.quorum() {
            Some(quorum) => quorum_reply::Outcome::Quorum(put_quorum(quorum)),
            None => quorum_reply::Outcome::NotLeader(true),
        };
        Ok(Response::new(proto::QuorumReply {
            outcome: Some(outcome),
            disk: None,
        }))
    }
}

fn put_quorum(quorum: Quorum) -> proto::Quorum {
    let member = |member: QuorumMember| proto::QuorumMember {
        broker: member.broker.0,
        votes: member.votes,
        end: member.end.map(|end| end.0),
        silent_ms: member
            .silence
            .and_then(|silence| u64::try_from(silence.as_millis()).ok()),
    };
    proto::Quorum {
        term: quorum.term.0,
        high_watermark: quorum.high_watermark.0,
        members: quorum.members.into_iter().map(member).collect(),
    }
}
