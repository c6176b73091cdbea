//! The replica that a leader's session sends to.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use openraft::raft::AppendEntriesRequest;

use super::commits::CommitDelivery;
use super::groups::VotePolicy;
use super::peers::Peers;
use super::wire::Target;
use crate::types::TypeConfig;

/// A new replica that lacks more entries than this is being filled. Closer up it will soon vote,
/// and must not wait.
pub(super) const FAR_BEHIND: u64 = 64;

/// The replica that a session is for, and what decides how fast it may be.
pub(super) struct Route {
    pub(super) target: Target,
    pub(super) peers: Arc<Peers>,
    pub(super) votes: Arc<dyn VotePolicy>,
    /// Whether the last request did not get there, or was refused. Outlives the session.
    pub(super) is_refused: Arc<AtomicBool>,
    pub(super) commits: Arc<CommitDelivery>,
}

impl Route {
    /// Whether a request fills a replica that lacks much and does not vote: such requests go at a
    /// limited pace.
    pub(super) fn fills(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let committed = request.leader_commit.as_ref().map(|id| id.index());
        let last = request.entries.last().map(|entry| entry.log_id.index());
        let is_far = last
            .zip(committed)
            .is_some_and(|(last, committed)| last + FAR_BEHIND < committed);
        is_far && !self.votes.votes(self.target.group, self.target.replica)
    }
}
