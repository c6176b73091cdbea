//! Lets a follower append its leader's records without its Raft core, and hand them over to the
//! core in batches (`replication-timing.md`).
//!
//! For records that continue the log in the current term, Raft requires nothing of a follower but to
//! store and acknowledge them. This is safe while the core cannot act on its outdated view:
//!
//! - Direct appends are *allowed* for a leader only after the core has accepted a request from that
//!   leader, and only if nothing else used the core in the meantime.
//! - Every other request that can change the core needs a [`CorePermit`]. Taking one ends direct appends, and its
//!   holder must first hand over the [unseen entries](DirectAppends::unseen_request).
//! - If the core nevertheless writes a vote or changes the log while entries are unseen, the write
//!   fails. The core then stops before it can respond.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{LogId, RaftIndex, Term};
use ottla_base::sync::{Mutex, order};
use ottla_flush::flusher::{FlushCallback, LogFlusher};
use ottla_log::Log;

use crate::entries::{entry, is_replicated, prepare_append};
use crate::types::{AppendRequest, Command, RaftEntry, RaftLogId, RaftVote, log_id};

/// Direct appends pause at this many unseen entries, so that a stalled core slows its leader down.
const UNSEEN_MAX: u64 = 1024;

/// The direct appends of one replica.
pub(crate) struct DirectAppends {
    log: Arc<Log>,
    flusher: Arc<LogFlusher>,
    /// Held during a direct append, so that a permit never misses one.
    state: Mutex<State, order::Direct>,
}

#[derive(Default)]
struct State {
    /// The vote of the leader whose records may be appended directly.
    allowed: Option<RaftVote>,
    unseen: Option<Unseen>,
    /// The number of live permits.
    permits: usize,
    /// The number of the latest permit.
    last_permit: u64,
}

/// The entries that are in the log but not yet in the core. They all have the term of `vote`.
#[derive(Clone, Copy)]
struct Unseen {
    vote: RaftVote,
    previous: RaftLogId,
    last: u64,
    committed: Option<RaftLogId>,
    must_sync: bool,
}

/// Entries that the core has appended although they are already in the log.
pub(crate) struct HandedOver {
    pub(crate) last: RaftIndex,
    pub(crate) must_sync: bool,
}

impl DirectAppends {
    pub(crate) fn new(log: Arc<Log>, flusher: Arc<LogFlusher>) -> Arc<Self> {
        Arc::new(Self {
            log,
            flusher,
            state: Mutex::default(),
        })
    }

    /// Appends a request's records and calls `done` when they are durable. Returns `false` if the
    /// request must go through the core instead.
    pub(crate) fn try_append(&self, request: &AppendRequest, done: FlushCallback) -> bool {
        let is_in_term = |entry: &RaftEntry| {
            is_replicated(entry) && log_id(&entry.log_id).term.0 == request.vote.leader_id.term
        };
        let (Some(previous), Some(last)) = (request.prev_log_id, request.entries.last()) else {
            return false;
        };
        let last = last.log_id.index();

        self.flusher.before_append();
        let append = {
            let mut state = self.state.lock();
            let end = self.log.state();
            let seen = state.unseen.map_or(previous, |unseen| unseen.previous);
            if state.allowed != Some(request.vote)
                || last.saturating_sub(seen.index()) > UNSEEN_MAX
                || end.last != Some(log_id(&previous))
                || !request.entries.iter().all(is_in_term)
            {
                return false;
            }
            // The core repeats whatever fails here, and handles the error.
            let Ok(append) = prepare_append(request.entries.iter().cloned(), end.log_end_offset)
            else {
                return false;
            };
            if !self.log.has_reserved(append.bytes)
                || !matches!(self.log.try_append(&append.entries), Some(Ok(_)))
            {
                return false;
            }
            let must_sync = append.must_sync || state.unseen.is_some_and(|it| it.must_sync);
            state.unseen = Some(Unseen {
                vote: request.vote,
                previous: seen,
                last,
                committed: request.leader_commit,
                must_sync,
            });
            append
        };
        let size = (append.records, append.bytes);
        self.flusher
            .appended(RaftIndex(last), size, append.must_sync, done);
        true
    }

    /// Ends direct appends until the permit is dropped and the core has accepted another request.
    pub(crate) fn permit(self: &Arc<Self>) -> CorePermit {
        let mut state = self.state.lock();
        self.disallow(&mut state);
        state.permits += 1;
        state.last_permit += 1;
        CorePermit {
            direct: Arc::clone(self),
            exclusive: (state.permits == 1).then_some(state.last_permit),
        }
    }

    /// Ends direct appends permanently.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.allowed = None;
        // This counts as a permit that is never dropped.
        state.permits += 1;
        state.last_permit += 1;
    }

    fn disallow(&self, state: &mut State) {
        if !self.flusher.flaws.has(Flaw::DirectAppendsAfterVote) {
            state.allowed = None;
        }
    }

    pub(crate) fn has_unseen(&self) -> bool {
        self.state.lock().unseen.is_some()
    }

    /// Returns a request that gives the core the entries it has not seen. Like any AppendEntries
    /// request, it may be delivered late or twice.
    pub(crate) fn unseen_request(&self) -> Option<AppendRequest> {
        if self.flusher.flaws.has(Flaw::DirectAppendsHidden) {
            return None;
        }
        let unseen = self.state.lock().unseen?;
        // The core only needs the ids. An empty batch is invalid, so it can never be stored.
        let placeholder = |index| {
            let id = LogId {
                term: Term(unseen.vote.leader_id.term),
                index: RaftIndex(index),
            };
            entry(id, EntryPayload::Normal(Command::Replicated(Bytes::new())))
        };
        Some(AppendRequest {
            vote: unseen.vote,
            prev_log_id: Some(unseen.previous),
            entries: (unseen.previous.index() + 1..=unseen.last)
                .map(placeholder)
                .collect(),
            leader_commit: unseen.committed,
        })
    }

    /// Must be called before the core appends `entries`. Returns `None` if they are new.
    ///
    /// # Errors
    /// Fails if the core tries to append new entries while others are unseen.
    pub(crate) fn before_append(&self, entries: &[RaftEntry]) -> io::Result<Option<HandedOver>> {
        let mut state = self.state.lock();
        let (Some(unseen), Some(first), Some(last)) =
            (state.unseen, entries.first(), entries.last())
        else {
            self.disallow(&mut state);
            return Ok(None);
        };
        let is_unseen = |id: &RaftLogId| {
            log_id(id).term.0 == unseen.vote.leader_id.term && id.index() <= unseen.last
        };
        if first.log_id.index() != unseen.previous.index() + 1
            || !is_unseen(&first.log_id)
            || !is_unseen(&last.log_id)
        {
            state.allowed = None;
            return Err(outdated_core_error());
        }
        state.unseen = (last.log_id.index() < unseen.last).then_some(Unseen {
            previous: last.log_id,
            ..unseen
        });
        Ok(Some(HandedOver {
            last: RaftIndex(last.log_id.index()),
            must_sync: unseen.must_sync,
        }))
    }

    /// Must be called before the core writes a vote or truncates the log.
    ///
    /// # Errors
    /// Fails if the core has decided without knowing the whole log.
    pub(crate) fn before_change(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        self.disallow(&mut state);
        if state.unseen.is_some() && !self.flusher.flaws.has(Flaw::DirectAppendsHidden) {
            return Err(outdated_core_error());
        }
        Ok(())
    }
}

fn outdated_core_error() -> io::Error {
    io::Error::other("the Raft core has not seen all entries in its log")
}

/// Permission to send messages to a replica's core.
pub(crate) struct CorePermit {
    direct: Arc<DirectAppends>,
    /// The permit's number, if there was no other permit when it was taken.
    exclusive: Option<u64>,
}

impl CorePermit {
    /// Allows direct appends for the leader with `vote`, unless there was another permit during
    /// this one. The core must have accepted the holder's last request, which had this vote.
    pub(crate) fn allow_direct_appends(self, vote: RaftVote) {
        let mut state = self.direct.state.lock();
        if self.exclusive == Some(state.last_permit) && state.unseen.is_none() {
            state.allowed = Some(vote);
        }
    }
}

impl Drop for CorePermit {
    fn drop(&mut self) {
        self.direct.state.lock().permits -= 1;
    }
}

#[cfg(test)]
mod tests;
