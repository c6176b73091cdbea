//! Copies log entries in their stored form to repair a replica whose own entries are corrupt.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use ottla_base::ids::{LogId, PartitionId, RaftIndex, ReplicaId, Term};
use ottla_log::disk::Lane;
use ottla_log::{Log, LogError};
use tonic::Status;

use super::groups::Groups;
use super::link::Link;
use super::{proto, wire};
use crate::node::Node;

/// The request timeout. It is long because the peer's disk may be busy.
const PATIENCE: Duration = Duration::from_secs(10);
/// The maximum size of a response. A response always has at least one entry, even a larger one.
const LENT_BYTES_MAX: u64 = 1 << 20;

/// Fetches entries of a group's log from a peer, starting at the beginning of `range`.
///
/// # Errors
/// Returns the reason if the peer does not respond or does not have the entries.
pub async fn borrow(
    link: &Link,
    group: PartitionId,
    range: Range<RaftIndex>,
    witness: LogId,
) -> Result<Bytes, String> {
    let request = proto::LendRequest {
        group: Some(wire::put_group(group)),
        first: range.start.0,
        end: range.end.0,
        witness: Some(put_id(witness)),
        max_bytes: LENT_BYTES_MAX,
    };
    let mut client = link.data();
    match tokio::time::timeout(PATIENCE, client.lend(link.request(request))).await {
        Ok(Ok(reply)) => Ok(reply.into_inner().entries),
        Ok(Err(status)) => Err(format!("{link:?}: {}", status.message())),
        Err(_) => Err(format!("{link:?} did not respond")),
    }
}

/// Returns the entries that a peer requested, if this broker has them.
pub(super) async fn lend(
    groups: &Groups,
    request: proto::LendRequest,
) -> Result<proto::LendReply, Status> {
    let group = wire::group(
        &request
            .group
            .ok_or_else(|| Status::invalid_argument("missing group"))?,
    )?;
    let witness = request
        .witness
        .ok_or_else(|| Status::invalid_argument("missing witness entry id"))?;
    let witness = id(witness);
    let range = RaftIndex(request.first)..RaftIndex(request.end);
    if range.is_empty() {
        return Err(Status::invalid_argument(
            "the requested entry range is empty",
        ));
    }
    let log = groups
        .log(group)
        .ok_or_else(|| Status::not_found(format!("{group} is not open on this broker")))?;
    let (tell, lent) = tokio::sync::oneshot::channel();
    let (disk, max_bytes) = (log.disk(), request.max_bytes.min(LENT_BYTES_MAX));
    disk.offload(
        Lane::Read,
        Box::new(move || drop(tell.send(log.read_for_repair(range, witness, max_bytes)))),
    );
    let lent = lent
        .await
        .map_err(|_| Status::unavailable("this broker is stopping"))?;
    match lent {
        Ok(entries) => Ok(proto::LendReply { entries }),
        Err(error @ LogError::NoSuchEntries { .. }) => Err(Status::out_of_range(error.to_string())),
        Err(error) => Err(Status::data_loss(error.to_string())),
    }
}

/// The state of a group's log on one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// The last entry, or `None` if the log is empty.
    pub last: Option<LogId>,
    /// The last entry that is known to be committed.
    pub committed: Option<LogId>,
    /// Whether the log contains the requested entry.
    pub holds: bool,
    /// Whether the broker is the group's leader and may serve reads.
    pub serves: bool,
}

impl End {
    /// Returns the state of the local log, including whether it contains the entry `holds`.
    pub fn here(node: &Node, log: &Log, holds: Option<LogId>) -> Self {
        let group = log.id();
        let leads = node
            .leader(group)
            .is_some_and(|(leader, _)| leader == node.me());
        Self {
            last: log.state().last,
            committed: log.committed(),
            holds: holds.is_none_or(|entry| log.holds(entry)),
            serves: leads && node.has_lease(group),
        }
    }
}

/// Fetches the state of a group's log on a peer, including whether it contains the entry `holds`.
///
/// # Errors
/// Fails if the peer does not respond or has no log for the group.
pub async fn end(link: &Link, group: PartitionId, holds: Option<LogId>) -> Result<End, String> {
    let reply = request_end(link, group, holds).await?;
    Ok(End {
        last: reply.last.map(id),
        committed: reply.committed.map(id),
        holds: reply.holds,
        serves: reply.serves,
    })
}

/// Fetches the last entry of a group's log on a peer, and the voter sets that may be in effect
/// according to that log. There are none if the peer's replica is not running.
///
/// # Errors
/// Fails if the peer does not respond or has no log for the group.
pub async fn possible_voters(
    link: &Link,
    group: PartitionId,
) -> Result<(Option<LogId>, Vec<BTreeSet<ReplicaId>>), String> {
    let reply = request_end(link, group, None).await?;
    Ok((reply.last.map(id), wire::voters(&reply.voters)))
}

async fn request_end(
    link: &Link,
    group: PartitionId,
    holds: Option<LogId>,
) -> Result<proto::EndReply, String> {
    let request = proto::EndRequest {
        group: Some(wire::put_group(group)),
        holds: holds.map(put_id),
        offsets_of: Vec::new(),
    };
    match tokio::time::timeout(PATIENCE, link.control().end(link.request(request))).await {
        Ok(Ok(reply)) => Ok(reply.into_inner()),
        Ok(Err(status)) => Err(format!("{link:?}: {}", status.message())),
        Err(_) => Err(format!("{link:?} did not respond")),
    }
}

/// Handles a peer's request for the state of a group's log.
pub(super) fn tell_end(node: &Node, request: proto::EndRequest) -> Result<proto::EndReply, Status> {
    let group = wire::group(
        &request
            .group
            .ok_or_else(|| Status::invalid_argument("missing group"))?,
    )?;
    let log = node
        .groups()
        .log(group)
        .ok_or_else(|| Status::not_found(format!("{group} is not open on this broker")))?;
    let End {
        last,
        committed,
        holds,
        serves,
    } = End::here(node, &log, request.holds.map(id));
    // Read these after the log, so that they are at least as recent as what it has acknowledged.
    let voters = node.groups().here(group).map(|it| it.possible_voters());
    Ok(proto::EndReply {
        last: last.map(put_id),
        committed: committed.map(put_id),
        holds,
        serves,
        offsets: Vec::new(),
        voters: wire::put_voters(&voters.unwrap_or_default()),
    })
}

fn id(id: proto::LogId) -> LogId {
    LogId {
        term: Term(id.term),
        index: RaftIndex(id.index),
    }
}

fn put_id(id: LogId) -> proto::LogId {
    proto::LogId {
        term: id.term.0,
        index: id.index.0,
    }
}
