//! Calls to other brokers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

pub use super::call_failed::CallFailed;
use super::call_failed::within;
use super::membership_service::{introduction, put_introduction};
use super::messages::{Changed, Elected, Hello, Introduction, Joined, Peer, Quorum, QuorumMember};
use crate::ids::{BrokerId, Incarnation, PartitionId, RaftIndex, Term};
use crate::machine::controller::{DirectoryId, Endpoints, Level};
use crate::net::Network;
use crate::protocol::batch::crc32c;
use crate::raft::transport::channel::Channel;
use crate::raft::transport::link::Link;
use crate::raft::transport::proto::membership_client::MembershipClient;
use crate::raft::transport::proto::{self, barrier_reply, change_reply, elect_reply, join_reply, quorum_reply};
use crate::raft::transport::wire;

/// How long a hello may take, including its connection.
const HELLO_PATIENCE: Duration = Duration::from_secs(1);
/// How long a join may take: the controller may have to elect a leader first.
const JOIN_PATIENCE: Duration = Duration::from_secs(10);
/// How long the controller's leader may take to commit a change.
const CHANGE_PATIENCE: Duration = Duration::from_secs(5);
/// How long a leader may take until other replicas lead what it was asked to hand over.
const ELECT_PATIENCE: Duration = Duration::from_secs(10);
/// How long the controller's leader may take to say how far it is.
const BARRIER_PATIENCE: Duration = Duration::from_secs(1);

fn empty() -> CallFailed {
    CallFailed("an empty answer".to_owned())
}

/// Connects to the broker that listens at `address`, for a call or two.
fn way(network: &Arc<dyn Network>, address: &str, cluster: &str) -> Result<Arc<Link>, CallFailed> {
    Link::to_stranger(address, cluster, network).map_err(|error| CallFailed(error.to_string()))
}

fn client(link: &Link) -> MembershipClient<Channel> {
    link.membership()
}

fn peers(wire: Vec<proto::Peer>) -> Vec<Peer> {
    wire.into_iter().map(|peer| (BrokerId(peer.broker), peer.address)).collect()
}

/// Introduces this broker to the one that listens at `address`.
///
/// # Errors
/// If there is no answer, or none that can be read.
pub async fn hello(network: &Arc<dyn Network>, address: &str, me: &Introduction) -> Result<Hello, CallFailed> {
    let link = way(network, address, "")?;
    let request = link.request(proto::HelloRequest { me: Some(put_introduction(me)) });
    let reply = within(HELLO_PATIENCE, client(&link).hello(request)).await?;
    let me = introduction(reply.me).map_err(CallFailed)?;
    Ok(Hello { me, peers: peers(reply.peers), superseded: reply.superseded, removed: reply.removed })
}

/// Asks the broker that listens at `address` to add this one to its cluster.
///
/// # Errors
/// As [`hello`].
pub async fn join(
    network: &Arc<dyn Network>,
    address: &str,
    cluster: &str,
    me: &Introduction,
    endpoints: &Endpoints,
) -> Result<Joined, CallFailed> {
    let link = way(network, address, cluster)?;
    let request = link.request(proto::JoinRequest {
        me: Some(put_introduction(me)),
        kafka_host: endpoints.kafka_host.clone(),
        kafka_port: endpoints.kafka_port.into(),
        rack: endpoints.rack.clone(),
    });
    let reply = within(JOIN_PATIENCE, client(&link).join(request)).await?;
    Ok(match reply.outcome.ok_or_else(empty)? {
        join_reply::Outcome::Joined(joined) => Joined::In {
            cluster_id: joined.cluster_id,
            controller: Incarnation(joined.controller_incarnation),
            peers: peers(joined.peers),
            level: Level(joined.level).max(Level::FIRST),
        },
        join_reply::Outcome::Refused(why) => Joined::Refused(why),
        join_reply::Outcome::Unavailable(why) => Joined::Unavailable(why),
    })
}

/// Has the broker that listens at `address` make its data directory ready for a level, which it must know.
///
/// # Errors
/// As [`hello`], and if it refuses.
pub async fn make_ready(
    network: &Arc<dyn Network>,
    address: &str,
    cluster: &str,
    directory: DirectoryId,
    level: Level,
) -> Result<(), CallFailed> {
    let link = way(network, address, cluster)?;
    let request = link.request(proto::MakeReadyRequest { level: level.0, directory: directory.0.to_vec().into() });
    match within(CHANGE_PATIENCE, client(&link).make_ready(request)).await?.refused {
        None => Ok(()),
        Some(why) => Err(CallFailed(why)),
    }
}

/// Sends the controller's leader a change that was decided on the state of `version`.
///
/// # Errors
/// As [`hello`]. It is unknown then whether the change was made.
pub async fn change(link: &Link, version: RaftIndex, entry: Bytes) -> Result<Changed, CallFailed> {
    let crc = crc32c(&[&entry]);
    let request = link.request(proto::ChangeRequest { version: version.0, entry, crc });
    let reply = within(CHANGE_PATIENCE, client(link).change(request)).await?;
    Ok(match reply.outcome.ok_or_else(empty)? {
        change_reply::Outcome::Applied(index) => Changed::Applied(RaftIndex(index)),
        change_reply::Outcome::Conflict(version) => Changed::Conflict(RaftIndex(version)),
        change_reply::Outcome::NotLeader(_) => Changed::NotLeader,
        change_reply::Outcome::Unknown(_) => Changed::Unknown,
        change_reply::Outcome::Full(_) => Changed::Full,
    })
}

/// Asks the controller's leader up to where its log is applied. Returns `None` if that broker does not lead.
///
/// # Errors
/// As [`hello`].
pub async fn barrier(link: &Link) -> Result<Option<RaftIndex>, CallFailed> {
    let request = link.request(proto::BarrierRequest {});
    let reply = within(BARRIER_PATIENCE, client(link).barrier(request)).await?;
    Ok(match reply.outcome.ok_or_else(empty)? {
        barrier_reply::Outcome::Applied(index) => Some(RaftIndex(index)),
        barrier_reply::Outcome::NotLeader(_) => None,
    })
}

/// Waits a while until a broker has applied the controller's log up to `index`. Returns whether it has.
///
/// # Errors
/// As [`hello`].
pub async fn await_applied(link: &Link, index: RaftIndex) -> Result<bool, CallFailed> {
    let request = link.request(proto::AwaitAppliedRequest { index: index.0 });
    Ok(within(BARRIER_PATIENCE, link.coordinators().await_applied(request)).await?.is_applied)
}

/// Has a partition's leader append a batch of audit lines. Returns whether it is committed.
///
/// # Errors
/// As [`hello`].
pub async fn append_audit(link: &Link, partition: PartitionId, batch: Bytes) -> Result<bool, CallFailed> {
    let request = link.request(proto::AppendAuditRequest { partition: Some(wire::put_group(partition)), batch });
    Ok(within(JOIN_PATIENCE, link.coordinators().append_audit(request)).await?.is_committed)
}

/// Asks the controller's leader for the state of its group. Returns `None` if that broker does not lead.
///
/// # Errors
/// As [`hello`].
pub async fn quorum(link: &Link) -> Result<Option<Quorum>, CallFailed> {
    let request = link.request(proto::QuorumRequest {});
    let reply = within(BARRIER_PATIENCE, client(link).quorum(request)).await?;
    let quorum_reply::Outcome::Quorum(quorum) = reply.outcome.ok_or_else(empty)? else { return Ok(None) };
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
}

/// Asks a broker to have the preferred replicas lead partitions that it leads. Returns the outcomes in the same order.
///
/// # Errors
/// As [`hello`].
pub async fn elect(link: &Link, partitions: &[PartitionId]) -> Result<Vec<Elected>, CallFailed> {
    let groups = partitions.iter().map(|id| wire::put_group(*id)).collect();
    let reply = within(ELECT_PATIENCE, client(link).elect(link.request(proto::ElectRequest { groups }))).await?;
    if reply.outcomes.len() != partitions.len() {
        let (asked, told) = (partitions.len(), reply.outcomes.len());
        return Err(CallFailed(format!("an answer about {told} partitions, of {asked}")));
    }
    let elected = |outcome: elect_reply::Outcome| match outcome {
        elect_reply::Outcome::Done => Ok(Elected::Done),
        elect_reply::Outcome::NotNeeded => Ok(Elected::NotNeeded),
        elect_reply::Outcome::Unavailable => Ok(Elected::Unavailable),
        elect_reply::Outcome::NotLeader => Ok(Elected::NotLeader),
        elect_reply::Outcome::Unspecified => Err(empty()),
    };
    reply.outcomes().map(elected).collect()
}
