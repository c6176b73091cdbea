//! Decides when a follower learns of new commits, and when it applies them (`replication-timing.md`).
//!
//! Unless consumers read from a follower, the leader delays commit notices and the follower
//! applies records in batches. Other entries are never delayed, because brokers act on them.
//! Both delays only show a follower a lower commit index, which is always safe in Raft.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::EntryPayload;
use ottla_base::flaws::{Flaw, Flaws};
use tokio::time::Instant;

use crate::types::{AppendRequest, Command, RaftEntry, RaftLogId};

/// How long a commit notice waits for the next entries, which would carry the commit index anyway.
pub(super) const NOTICE_DELAY: Duration = Duration::from_millis(1_500);
/// A follower applies committed records once it has deferred them for this long, or has received
/// this many requests or bytes. With [`NOTICE_DELAY`], the delays add up to less than two seconds.
const APPLY_DELAY: Duration = Duration::from_millis(400);
const APPLY_REQUESTS: u32 = 32;
const APPLY_BYTES: u64 = 256 << 10;

fn is_records(entry: &RaftEntry) -> bool {
    matches!(
        entry.payload,
        EntryPayload::Normal(Command::Records(_) | Command::Replicated(_))
    )
}

/// Tracks whether a session has carried an entry that must be applied promptly and whose commit the
/// follower has not been shown yet.
#[derive(Debug, Default)]
struct UrgentEntry {
    index: Option<u64>,
    has_begun: bool,
}

impl UrgentEntry {
    fn observe(&mut self, request: &AppendRequest) {
        if !std::mem::replace(&mut self.has_begun, true) {
            // An earlier session may have carried such an entry.
            self.index = request.prev_log_id.as_ref().map(RaftLogId::index);
        }
        let last = request.entries.iter().rfind(|entry| !is_records(entry));
        self.index = last.map(|entry| entry.log_id.index()).or(self.index);
    }

    fn shown(&mut self, committed: Option<&RaftLogId>) {
        let committed = committed.map(RaftLogId::index);
        self.index = self.index.filter(|index| Some(*index) > committed);
    }

    fn is_pending(&self) -> bool {
        self.index.is_some()
    }
}

/// Tracks whether a follower has acknowledged the last commit index that openraft has issued for
/// it. openraft does not repeat a commit notice that fails. This outlives sessions and hibernation.
#[derive(Debug, Default)]
pub(super) struct CommitDelivery {
    issued: AtomicU64,
    acknowledged: AtomicU64,
}

impl CommitDelivery {
    pub(super) fn highest_issued(&self) -> u64 {
        self.issued.load(Ordering::Relaxed)
    }

    pub(super) fn issued(&self, committed: u64) {
        self.issued.fetch_max(committed, Ordering::Relaxed);
    }

    pub(super) fn acknowledged(&self, committed: u64) {
        self.acknowledged.fetch_max(committed, Ordering::Relaxed);
    }

    pub(super) fn is_outstanding(&self) -> bool {
        self.acknowledged.load(Ordering::Relaxed) < self.issued.load(Ordering::Relaxed)
    }
}

/// The leader's side of a session.
#[derive(Debug, Default)]
pub(super) struct NoticePolicy {
    urgent: UrgentEntry,
    /// Heartbeats and probes are also empty requests, but they never follow entries in a session.
    has_sent_entries: bool,
    /// Set while the follower asks for prompt commit notices.
    pub(super) is_prompt: bool,
}

impl NoticePolicy {
    /// Returns whether `request` is a commit notice that may wait for the next entries.
    pub(super) fn may_delay(&self, request: &AppendRequest) -> bool {
        request.entries.is_empty()
            && self.has_sent_entries
            && !self.is_prompt
            && !self.urgent.is_pending()
    }

    /// Returns whether `request` only has new records, in a session that is already replicating.
    /// Nothing but their commit waits for the response to such a request.
    pub(super) fn is_routine(&self, request: &AppendRequest) -> bool {
        let last = request.entries.last().map(|entry| entry.log_id);
        self.has_sent_entries
            && last > request.leader_commit
            && request.entries.iter().all(is_records)
    }

    /// Records a request that is about to be sent.
    pub(super) fn sending(&mut self, request: &AppendRequest) {
        self.has_sent_entries |= !request.entries.is_empty();
        self.urgent.observe(request);
        self.urgent.shown(request.leader_commit.as_ref());
    }
}

/// The follower's side of a session.
#[derive(Debug)]
pub(super) struct ApplyBatch {
    flaws: Flaws,
    urgent: UrgentEntry,
    /// The commit index that the Raft core saw last, and when. `None` before the first request.
    shown: Option<(Option<RaftLogId>, Instant)>,
    /// The requests and bytes received since then.
    requests: u32,
    bytes: u64,
}

impl ApplyBatch {
    pub(super) fn new(flaws: Flaws) -> Self {
        Self {
            flaws,
            urgent: UrgentEntry::default(),
            shown: None,
            requests: 0,
            bytes: 0,
        }
    }

    /// Replaces the request's commit index with the previous one, unless the batch is complete.
    /// Returns whether it did.
    pub(super) fn defer_commit(
        &mut self,
        request: &mut AppendRequest,
        bytes: u64,
        now: Instant,
    ) -> bool {
        self.urgent.observe(request);
        self.requests += 1;
        self.bytes += bytes;

        // The leader only sends a commit index again if it advances, which is only to be
        // expected if this request has an uncommitted entry.
        let committed = request.leader_commit.as_ref().map(RaftLogId::index);
        let is_resent = request.entries.last().is_some_and(|last| {
            Some(last.log_id.index()) > committed || self.flaws.has(Flaw::LastCommitDeferred)
        });
        let is_complete = self.requests >= APPLY_REQUESTS || self.bytes >= APPLY_BYTES;
        match self.shown {
            Some((shown, at))
                if is_resent
                    && !is_complete
                    && !self.urgent.is_pending()
                    && now - at < APPLY_DELAY =>
            {
                request.leader_commit = shown;
                true
            }
            _ => {
                self.urgent.shown(request.leader_commit.as_ref());
                self.shown = Some((request.leader_commit, now));
                (self.requests, self.bytes) = (0, 0);
                false
            }
        }
    }
}

#[cfg(test)]
mod tests;
