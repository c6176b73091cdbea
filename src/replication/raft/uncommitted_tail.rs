//! Drops a leader's uncommitted entries when full followers cannot take them (decision 45), or when
//! their ids may be those of entries that it has forgotten (decision 44).
//!
//! Only a term's leader can commit that term's entries by counting copies. A later leader counts this
//! replica only once it has an entry of the later term. So a leader that has stopped without one
//! may forget its uncommitted entries, as if it had never synced them. Like after a
//! restart, it never leads in that term again.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_base::ids::{RaftIndex, Term};
use ottla_flush::blocking::on_disk;
use ottla_log::disk::Lane;

use crate::group::Group;
use crate::log_store::self_vote;

impl Group {
    /// Stops the group, and truncates the uncommitted entries if it has appended them all as the
    /// leader of `term`. Returns whether it did.
    ///
    /// # Errors
    /// Fails if the log cannot be truncated.
    pub async fn stop_without_tail(&self, term: Term) -> io::Result<bool> {
        self.stop().await;
        if self.parts.store.stored_vote()? != Some(self_vote(self.me(), term.0, true)) {
            return Ok(false);
        }
        let Some(first) = self.tail_of(term) else {
            return Ok(false);
        };
        self.truncate_from(first).await.map(|()| true)
    }

    /// Returns the first of the uncommitted entries that this replica has appended as the leader, if its
    /// data directory was reverted. After a resume from a memory snapshot, other replicas may have
    /// different entries with the same ids, which Raft would never notice.
    #[must_use]
    pub fn suspect_tail(&self) -> Option<RaftIndex> {
        let node = &self.parts.node;
        let term = Term(self.proposed_in.load(Ordering::Relaxed));
        let is_suspect = node.witness()?.is_reverted() && self.log().state().last?.term == term;
        is_suspect.then(|| self.tail_of(term))?
    }

    pub(crate) async fn drop_suspect_tail(&self) {
        if let Some(first) = self.suspect_tail()
            && let Err(error) = self.truncate_from(first).await
        {
            tracing::error!(group = %self.id(), %error, "failed to drop the entries that were appended after a revert");
        }
    }

    /// Returns the first uncommitted entry, if it has `term`.
    fn tail_of(&self, term: Term) -> Option<RaftIndex> {
        // The core may have told followers or the applier of a commit before it stored it.
        let stored = self.log().committed().map(|it| it.index.0);
        let applied = (self.core).metrics(|it| it.last_applied.map(|id| id.index()));
        let told = self.parts.network.highest_commit_notice();
        let first = RaftIndex(stored.max(applied).max(told)?).next();
        (self.log().id_at(first)?.term == term).then_some(first)
    }

    async fn truncate_from(&self, first: RaftIndex) -> io::Result<()> {
        let log = Arc::clone(self.log());
        let truncated = on_disk(&log.disk(), Lane::Write, move || log.truncate_from(first)).await;
        (truncated.map_err(io::Error::other)?).map_err(io::Error::other)
    }
}
