//! What a follower can serve to consumers (KIP-392).

use ottla_base::flaws::Flaw;
use ottla_base::ids::{Offset, Term};
use tokio::time::Instant;

use crate::state::Replica;
use crate::watermarks::Watermarks;

/// The state of an in-sync follower at the time of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerState {
    /// The term of the leader that it follows.
    pub term: Term,
    /// The end of its log, including the records that it has not applied.
    pub log_end: Offset,
    /// Whether it has had unapplied records for seconds without applying any.
    pub is_stalled: bool,
}

impl Replica {
    /// Prepares a consumer's read from this follower, up to `marks`. These only cover applied
    /// entries, which are committed (`read-past-hw`). Asks the leader for prompt commit notices.
    ///
    /// Returns `None` if this replica is not an in-sync follower of a reachable leader.
    #[must_use]
    pub fn begin_follower_read(
        &self,
        marks: &mut Watermarks,
        now: Instant,
    ) -> Option<FollowerState> {
        if self.flusher.is_dead() {
            return None;
        }
        let term = self.published.node.in_sync_term(self.id)?;
        let log_end = self.log().state().log_end_offset;
        let is_stalled = self.group.record_read(marks.high_watermark, log_end, now);
        if self.flaws.has(Flaw::FollowerServesUncommitted) {
            marks.high_watermark = log_end;
        }
        Some(FollowerState {
            term,
            log_end,
            is_stalled,
        })
    }
}
