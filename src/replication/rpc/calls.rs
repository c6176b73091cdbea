//! The client side of the cluster RPCs to other brokers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_base::ids::{BrokerId, Incarnation, PartitionId, RaftIndex, Term};
use ottla_net::BoxFuture;
use ottla_net::Network;
use ottla_protocol::batch::crc32c;
use ottla_raft::liveness::Timing;
use ottla_raft::transport::channel::Channel;
use ottla_raft::transport::link::Link;
use ottla_raft::transport::proto::membership_client::MembershipClient;
use ottla_raft::transport::proto::{
    barrier_reply, change_reply, elect_reply, join_reply, quorum_reply,
};
use ottla_raft::transport::{proto, wire};
use ottla_state::metadata::balance::DiskReport;
use ottla_state::metadata::{ClusterVersion, DirectoryId, Endpoints};

pub use crate::call_failed::CallFailed;
use crate::call_failed::call_with_timeout;
use crate::directory_report::{DirectoryReport, Phase, Returning};
use crate::membership_service::{introduction, put_introduction};
use crate::messages::{
    ChangeOutcome, ElectionOutcome, HelloResponse, Introduction, JoinOutcome, Peer, Quorum,
    QuorumMember,
};

/// The timeout for a Hello request, including connection setup.
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for a Join request, which may have to wait for a controller election.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for the controller leader to commit a change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a broker to complete the leadership transfers in an Elect request. It
/// exceeds the highest `queues.drain_timeout_ms`.
const ELECT_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for the controller leader to report its applied index.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);

fn empty() -> CallFailed {
    CallFailed("the response is empty".to_owned())
}

/// Creates a short-lived link to the broker at `address`.
fn temporary_link(
    network: &Arc<dyn Network>,
    address: &str,
    cluster: &str,
) -> Result<Arc<Link>, CallFailed> {
    Link::to_stranger(address, cluster, network).map_err(|error| CallFailed(error.to_string()))
}

fn client(link: &Link) -> MembershipClient<Channel> {
    link.membership()
}

fn peers(wire: Vec<proto::Peer>) -> Vec<Peer> {
    wire.into_iter()
        .map(|peer| (BrokerId(peer.broker), peer.address))
        .collect()
}

/// Exchanges identities with the broker at `address`.
///
/// # Errors
/// Fails if the broker does not respond or its response is invalid.
pub fn hello<'a>(
    network: &'a Arc<dyn Network>,
    address: &'a str,
    me: &'a Introduction,
) -> BoxFuture<'a, Result<HelloResponse, CallFailed>> {
    hello_with(network, address, me, Timing::default())
}

/// Like [`hello`], with a timeout that follows from `timing`.
///
/// # Errors
/// Fails like [`hello`].
pub fn hello_with<'a>(
    network: &'a Arc<dyn Network>,
    address: &'a str,
    me: &'a Introduction,
    timing: Timing,
) -> BoxFuture<'a, Result<HelloResponse, CallFailed>> {
    let timeout = timing.extend(HELLO_TIMEOUT);
    Box::pin(async move { Ok(hello_within(network, address, (me, None), timeout).await?.0) })
}

/// Like [`hello_with`], but also exchanges directory reports. A release before 0.4.0 returns none. A broker that
/// is still checking its own directory waits only half as long, because that delays its start.
///
/// # Errors
/// Fails like [`hello`].
pub fn compare_directories<'a>(
    network: &'a Arc<dyn Network>,
    address: &'a str,
    (me, report): (&'a Introduction, Option<&'a DirectoryReport>),
    timing: Timing,
) -> BoxFuture<'a, Result<(HelloResponse, Option<DirectoryReport>), CallFailed>> {
    let is_checking = report.is_some_and(|it| it.phase == Phase::Checking);
    let timeout = timing.extend(HELLO_TIMEOUT / if is_checking { 2 } else { 1 });
    Box::pin(hello_within(network, address, (me, report), timeout))
}

async fn hello_within(
    network: &Arc<dyn Network>,
    address: &str,
    (me, report): (&Introduction, Option<&DirectoryReport>),
    timeout: Duration,
) -> Result<(HelloResponse, Option<DirectoryReport>), CallFailed> {
    let link = temporary_link(network, address, "")?;
    let request = link.request(proto::HelloRequest {
        me: Some(put_introduction(me)),
        report: report.map(DirectoryReport::to_wire),
    });
    let reply = call_with_timeout(timeout, client(&link).hello(request)).await?;
    let hello = HelloResponse {
        me: introduction(reply.me).map_err(CallFailed)?,
        peers: peers(reply.peers),
        superseded: reply.superseded,
        removed: reply.removed,
    };
    Ok((hello, reply.report.and_then(DirectoryReport::from_wire)))
}

/// Asks the broker at `address` to add this broker to its cluster.
///
/// # Errors
/// Fails if the broker does not respond or its response is invalid.
pub fn join<'a>(
    network: &'a Arc<dyn Network>,
    address: &'a str,
    cluster: &'a str,
    me: &'a Introduction,
    endpoints: &'a Endpoints,
) -> BoxFuture<'a, Result<JoinOutcome, CallFailed>> {
    join_as(network, (address, cluster), me, endpoints, None)
}

/// Like [`join`], but also for a directory that is `returning`.
///
/// # Errors
/// Fails like [`join`].
pub fn join_as<'a>(
    network: &'a Arc<dyn Network>,
    (address, cluster): (&'a str, &'a str),
    me: &'a Introduction,
    endpoints: &'a Endpoints,
    returning: Option<Returning>,
) -> BoxFuture<'a, Result<JoinOutcome, CallFailed>> {
    Box::pin(async move {
        let link = temporary_link(network, address, cluster)?;
        let request = link.request(proto::JoinRequest {
            me: Some(put_introduction(me)),
            kafka_host: endpoints.kafka_host.clone(),
            kafka_port: endpoints.kafka_port.into(),
            rack: endpoints.rack.clone(),
            returning: returning.map(Returning::to_wire),
        });
        let reply = call_with_timeout(JOIN_TIMEOUT, client(&link).join(request)).await?;
        Ok(match reply.outcome.ok_or_else(empty)? {
            join_reply::Outcome::Joined(joined) => JoinOutcome::In {
                cluster_id: joined.cluster_id,
                controller: Incarnation(joined.controller_incarnation),
                peers: peers(joined.peers),
                level: ClusterVersion(joined.level).max(ClusterVersion::FIRST),
            },
            join_reply::Outcome::Refused(why) => JoinOutcome::Refused(why),
            join_reply::Outcome::Unavailable(why) => JoinOutcome::Unavailable(why),
        })
    })
}

/// Asks the broker at `address` to prepare its data directory for a cluster version, which that
/// broker must support.
///
/// # Errors
/// Fails if the broker does not respond, its response is invalid, or it rejects the request.
pub fn make_ready<'a>(
    network: &'a Arc<dyn Network>,
    address: &'a str,
    cluster: &'a str,
    directory: DirectoryId,
    level: ClusterVersion,
) -> BoxFuture<'a, Result<(), CallFailed>> {
    Box::pin(async move {
        let link = temporary_link(network, address, cluster)?;
        let request = link.request(proto::MakeReadyRequest {
            level: level.0,
            directory: directory.0.to_vec().into(),
        });
        match call_with_timeout(CHANGE_TIMEOUT, client(&link).make_ready(request))
            .await?
            .refused
        {
            None => Ok(()),
            Some(why) => Err(CallFailed(why)),
        }
    })
}

/// Sends the controller leader a metadata change that was computed from the state at `version`.
///
/// # Errors
/// Fails if the leader does not respond or its response is invalid. The change may or may not have
/// been applied in that case.
pub fn change(
    link: &Link,
    version: RaftIndex,
    entry: Bytes,
) -> BoxFuture<'_, Result<ChangeOutcome, CallFailed>> {
    Box::pin(async move {
        let crc = crc32c(&[&entry]);
        let request = link.request(proto::ChangeRequest {
            version: version.0,
            entry,
            crc,
        });
        let reply = call_with_timeout(CHANGE_TIMEOUT, client(link).change(request)).await?;
        Ok(match reply.outcome.ok_or_else(empty)? {
            change_reply::Outcome::Applied(index) => ChangeOutcome::Applied(RaftIndex(index)),
            change_reply::Outcome::Conflict(version) => ChangeOutcome::Conflict(RaftIndex(version)),
            change_reply::Outcome::NotLeader(_) => ChangeOutcome::NotLeader,
            change_reply::Outcome::Unknown(_) => ChangeOutcome::Unknown,
            change_reply::Outcome::Full(_) => ChangeOutcome::Full,
        })
    })
}

/// Requests the controller leader's applied index. Returns `None` if the broker is not the
/// controller leader.
///
/// # Errors
/// Fails if the broker does not respond or its response is invalid.
pub fn barrier(link: &Link) -> BoxFuture<'_, Result<Option<RaftIndex>, CallFailed>> {
    Box::pin(async move {
        let request = link.request(proto::BarrierRequest {});
        let reply = call_with_timeout(
            link.timing().extend(BARRIER_TIMEOUT),
            client(link).barrier(request),
        )
        .await?;
        Ok(match reply.outcome.ok_or_else(empty)? {
            barrier_reply::Outcome::Applied(index) => Some(RaftIndex(index)),
            barrier_reply::Outcome::NotLeader(_) => None,
        })
    })
}

/// Waits briefly for a broker to apply the controller log up to `index`. Returns whether it did.
///
/// # Errors
/// Fails if the broker does not respond or its response is invalid.
pub fn await_applied(link: &Link, index: RaftIndex) -> BoxFuture<'_, Result<bool, CallFailed>> {
    Box::pin(async move {
        let request = link.request(proto::AwaitAppliedRequest { index: index.0 });
        Ok(call_with_timeout(
            link.timing().extend(BARRIER_TIMEOUT),
            link.coordinators().await_applied(request),
        )
        .await?
        .is_applied)
    })
}

/// Asks a partition's leader to append a batch of audit log lines. Returns whether the batch was
/// committed.
///
/// # Errors
/// Fails if the broker does not respond or its response is invalid.
pub fn append_audit(
    link: &Link,
    partition: PartitionId,
    batch: Bytes,
) -> BoxFuture<'_, Result<bool, CallFailed>> {
    Box::pin(async move {
        let request = link.request(proto::AppendAuditRequest {
            partition: Some(wire::put_group(partition)),
            batch,
        });
        Ok(
            call_with_timeout(JOIN_TIMEOUT, link.coordinators().append_audit(request))
                .await?
                .is_committed,
        )
    })
}

/// Requests the quorum status from the controller leader. Returns `None` if the broker is not the
/// controller leader.
///
/// # Errors
/// Fails if the broker does not respond or its response is invalid.
pub fn quorum(link: &Link) -> BoxFuture<'_, Result<Option<Quorum>, CallFailed>> {
    Box::pin(async move {
        let request = link.request(proto::QuorumRequest::default());
        let reply = call_with_timeout(
            link.timing().extend(BARRIER_TIMEOUT),
            client(link).quorum(request),
        )
        .await?;
        let quorum_reply::Outcome::Quorum(quorum) = reply.outcome.ok_or_else(empty)? else {
            return Ok(None);
        };
        let member = |member: proto::QuorumMember| QuorumMember {
            broker: BrokerId(member.broker),
            votes: member.votes,
            end: member.end.map(RaftIndex),
            silence: member.silent_ms.map(Duration::from_millis),
        };
        Ok(Some(Quorum {
            leader: link.broker(),
            term: Term(quorum.term),
            high_watermark: RaftIndex(quorum.high_watermark),
            members: quorum.members.into_iter().map(member).collect(),
        }))
    })
}

/// Asks a broker for its disk use and, if `wants_replicas` is set, its largest replicas.
///
/// # Errors
/// Fails if the broker does not respond or cannot measure its disk.
pub fn disk_report(
    link: &Link,
    wants_replicas: bool,
) -> BoxFuture<'_, Result<DiskReport, CallFailed>> {
    Box::pin(async move {
        let request = link.request(proto::QuorumRequest {
            wants_disk: true,
            wants_replicas,
        });
        let reply = call_with_timeout(
            link.timing().extend(BARRIER_TIMEOUT),
            client(link).quorum(request),
        )
        .await?;
        let disk = reply.disk.ok_or_else(empty)?;
        let sizes = disk.replicas.iter().zip(disk.replica_bytes);
        let largest = sizes
            .filter_map(|(id, bytes)| Some((wire::group(id).ok()?, bytes)))
            .collect();
        Ok(DiskReport {
            total_bytes: disk.total_bytes,
            used_bytes: disk.used_bytes,
            largest,
        })
    })
}

/// Asks a broker to transfer leadership of the given partitions to their preferred replicas.
/// Returns the outcomes in the order of `partitions`.
///
/// # Errors
/// Fails if the broker does not respond or its response is invalid.
pub fn elect<'a>(
    link: &'a Link,
    partitions: &'a [PartitionId],
) -> BoxFuture<'a, Result<Vec<ElectionOutcome>, CallFailed>> {
    Box::pin(async move {
        let groups = partitions.iter().map(|id| wire::put_group(*id)).collect();
        let reply = call_with_timeout(
            ELECT_TIMEOUT,
            client(link).elect(link.request(proto::ElectRequest { groups })),
        )
        .await?;
        if reply.outcomes.len() != partitions.len() {
            let (asked, told) = (partitions.len(), reply.outcomes.len());
            return Err(CallFailed(format!(
                "the response covers {told} partitions, but {asked} were requested"
            )));
        }

        let elected = |outcome: elect_reply::Outcome| match outcome {
            elect_reply::Outcome::Done => Ok(ElectionOutcome::Done),
            elect_reply::Outcome::NotNeeded => Ok(ElectionOutcome::NotNeeded),
            elect_reply::Outcome::Unavailable => Ok(ElectionOutcome::Unavailable),
            elect_reply::Outcome::NotLeader => Ok(ElectionOutcome::NotLeader),
            elect_reply::Outcome::Unspecified => Err(empty()),
        };
        reply.outcomes().map(elected).collect()
    })
}
