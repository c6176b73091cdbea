//! The destination of a leader's replication session.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use openraft::raft::AppendEntriesRequest;
use ottla_base::ids::PartitionId;

use super::commits::CommitDelivery;
use super::groups::VotePolicy;
use super::peers::Peers;
use super::wire::Target;
use crate::commit_wakeups::CommitWakeups;
use crate::types::TypeConfig;

/// Replication to a new replica is throttled while it lags by more than this many entries. A
/// replica with less lag is about to become a voter and must not be delayed.
pub(super) const FAR_BEHIND: u64 = 64;

/// A session's target replica, and the state that determines how the session is throttled.
#[derive(Clone)]
pub(super) struct Route {
    pub(super) target: Target,
    pub(super) peers: Arc<Peers>,
    pub(super) votes: Arc<dyn VotePolicy>,
    /// Whether the last request failed or was rejected. This outlives the session.
    pub(super) is_refused: Arc<AtomicBool>,
    pub(super) commits: Arc<CommitDelivery>,
    pub(super) wakeups: Option<Arc<CommitWakeups>>,
}

impl Route {
    /// Returns whether a request is for a learner that is far behind. Such requests are throttled.
    pub(super) fn fills(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        self.lags_by(request, FAR_BEHIND)
    }

    /// Returns whether a request leaves a learner more than `entries` behind the commit index.
    pub(super) fn lags_by(&self, request: &AppendEntriesRequest<TypeConfig>, entries: u64) -> bool {
        let committed = request.leader_commit.as_ref().map(|id| id.index());
        let last = request.entries.last().map(|entry| entry.log_id.index());
        let is_far = last
            .zip(committed)
            .is_some_and(|(last, committed)| last + entries < committed);
        is_far && !self.is_voter()
    }

    pub(super) fn is_voter(&self) -> bool {
        self.votes.votes(self.target.group, self.target.replica)
    }

    /// Returns whether the follower's throttle applies to this replica.
    pub(super) fn is_new_replica(&self) -> bool {
        self.target.group != PartitionId::CONTROLLER && !self.is_voter()
    }
}
