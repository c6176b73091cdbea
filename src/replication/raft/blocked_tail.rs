//! Drops a leader's uncommitted entries when full followers cannot take them (decision 45).
//!
//! Only a term's leader can commit that term's entries by counting copies. A later leader needs this
//! replica's acknowledgment for that, which follows a vote. So a leader that has stopped with its own
//! vote may forget its uncommitted entries, as if it had never synced them. Like after a restart, it
//! never leads in that term again.

use std::io;
use std::sync::Arc;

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
    #[doc(hidden)]
    pub async fn stop_without_tail(&self, term: Term) -> io::Result<bool> {
        self.stop().await;
        if self.parts.store.stored_vote()? != Some(self_vote(self.me(), term.0, true)) {
            return Ok(false);
        }

        // The core may have told followers or the applier of a commit before it stored it.
        let log = Arc::clone(self.log());
        let stored = log.committed().map(|it| it.index.0);
        let applied = (self.core).metrics(|it| it.last_applied.map(|id| id.index()));
        let told = self.parts.network.highest_commit_notice();
        let Some(committed) = stored.max(applied).max(told) else {
            return Ok(false);
        };
        let first = RaftIndex(committed).next();
        if log.id_at(first).is_none_or(|it| it.term != term) {
            return Ok(false);
        }
        let truncated = on_disk(&log.disk(), Lane::Write, move || log.truncate_from(first)).await;
        (truncated.map_err(io::Error::other)?).map_err(io::Error::other)?;
        Ok(true)
    }
}
