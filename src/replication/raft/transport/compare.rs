//! Compares the log ends of many groups with a follower's, without waking any replica.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_base::ids::{LogId, PartitionId};
use tonic::Status;

use super::groups::Groups;
use super::link::Link;
use super::{proto, wire};
use crate::types::{log_id, raft_log_id};

const TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of groups per request.
const GROUPS_MAX: usize = 4_096;

/// Returns the groups in which the peer has not applied the given entry as the last of its log, or
/// `None` if the request fails.
pub(crate) async fn ask(
    link: &Link,
    ends: &[(PartitionId, LogId)],
) -> Option<BTreeSet<PartitionId>> {
    let end = |(group, last): &(PartitionId, LogId)| proto::LogEnd {
        group: Some(wire::put_group(*group)),
        last: Some(wire::put_id(&raft_log_id(*last))),
    };
    let ends = ends.iter().map(end).collect();
    let (mut client, request) = (link.data(), link.request(proto::CompareRequest { ends }));
    let reply = tokio::time::timeout(TIMEOUT, client.compare(request)).await;
    let differing = reply.ok()?.ok()?.into_inner().differing;
    differing.iter().map(|it| wire::group(it).ok()).collect()
}

/// Handles a leader's request. A replica that is not open is left out, because the leader asks again
/// once it opens.
pub(super) fn respond(
    groups: &Groups,
    request: proto::CompareRequest,
) -> Result<proto::CompareReply, Status> {
    if request.ends.len() > GROUPS_MAX {
        let text = format!("cannot compare more than {GROUPS_MAX} groups in one request");
        return Err(Status::out_of_range(text));
    }
    let mut differing = Vec::new();
    for end in request.ends {
        let (Some(group), Some(last)) = (end.group, end.last) else {
            return Err(wire::Malformed("missing group or entry in a comparison").into());
        };
        let Some(replica) = groups.here(wire::group(&group)?) else {
            continue;
        };
        let last = log_id(&wire::id(&last));
        let has_end = replica
            .log()
            .is_some_and(|it| it.state().last == Some(last));
        if !(has_end && replica.has_applied(last.index)) {
            differing.push(group);
        }
    }
    Ok(proto::CompareReply { differing })
}
