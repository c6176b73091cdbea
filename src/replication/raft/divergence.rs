//! Detects a leader whose log contradicts the entries that this replica has committed.
//!
//! Raft rules that out unless a majority has lost acknowledged entries. openraft therefore assumes
//! that all entries up to the commit index match, and would append the leader's log to a different
//! history.

use ottla_base::ids::LogId;
use ottla_log::Log;

use crate::types::{AppendRequest, log_id};

/// Returns the last committed entry if `request` has a later term at or before that entry's index.
/// That is normal only in the request of a deposed leader.
pub(super) fn contradicted_entry(log: &Log, request: &AppendRequest) -> Option<LogId> {
    // Almost every request continues the log.
    let (previous, last) = (request.prev_log_id.as_ref().map(log_id), log.state().last?);
    if previous.is_some_and(|previous| previous == last || previous.index > last.index) {
        return None;
    }
    let committed = log.committed()?;
    let entries = request.entries.iter().map(|entry| log_id(&entry.log_id));
    let mut ids = previous.into_iter().chain(entries);
    ids.any(|id| id.index <= committed.index && id.term > committed.term)
        .then_some(committed)
}
