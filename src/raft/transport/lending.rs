//! Lends entries of a log, as they are stored, to a replica on whose disk they are damaged.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use ottla_base::ids::{LogId, PartitionId, RaftIndex, Term};
use ottla_log::disk::Lane;
use ottla_log::{Log, LogError};
use tonic::Status;

use super::groups::Groups;
use super::link::Link;
use super::{proto, wire};
use crate::node::Node;

/// How long a peer may take: its device may be busy.
const PATIENCE: Duration = Duration::from_secs(10);
/// What is lent at a time; always one entry at least.
const LENT_BYTES_MAX: u64 = 1 << 20;

/// Asks a peer for entries of a group's log, from the first of a range on. An error says why there
/// are none.
///
/// # Errors
/// If the peer does not answer, or does not have them.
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

/// Lends what a peer asks for, if this broker has it.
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

/// What a broker has of a group's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// The last entry; none of an empty log.
    pub last: Option<LogId>,
    /// The last one that is known to be committed.
    pub committed: Option<LogId>,
    /// Whether the entry that was asked for is there.
    pub holds: bool,
    /// Whether it leads the group and may serve reads of it.
    pub serves: bool,
}

impl End {
    /// Returns what this broker has of a group's log, and whether an entry is there.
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

/// Asks a peer what it has of a group's log, and whether an entry is there.
///
/// # Errors
/// If the peer does not answer, or has nothing of it.
pub async fn end(link: &Link, group: PartitionId, holds: Option<LogId>) -> Result<End, String> {
    let request = proto::EndRequest {
        group: Some(wire::put_group(group)),
        holds: holds.map(put_id),
        offsets_of: Vec::new(),
    };
    match tokio::time::timeout(PATIENCE, link.control().end(link.request(request))).await {
        Ok(Ok(reply)) => {
            let proto::EndReply {
                last,
                committed,
                holds,
                serves,
                ..
            } = reply.into_inner();
            Ok(End {
                last: last.map(id),
                committed: committed.map(id),
                holds,
                serves,
            })
        }
        Ok(Err(status)) => Err(format!("{link:?}: {}", status.message())),
        Err(_) => Err(format!("{link:?} did not respond")),
    }
}

/// Tells a peer what this broker has of a group's log.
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
    Ok(proto::EndReply {
        last: last.map(put_id),
        committed: committed.map(put_id),
        holds,
        serves,
        offsets: Vec::new(),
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
