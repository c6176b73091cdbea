//! Opens a replica in hibernation, without starting a Raft core (`replication-timing.md`).
//!
//! A starting core applies the committed entries and then waits for messages. This module does the
//! same without a core, and builds the metrics that the core would report.
//!
//! A group's only voter also elects itself, by storing a committed vote for the next term. Its
//! whole log is committed, because it is durable on a majority and no other replica can be elected.
//! The term has no entry until the first core appends its blank entry. Restoring that leader is
//! safe (decision 1), because no earlier process has used the term.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use openraft::ServerState;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use ottla_base::flaws::Flaw;
use ottla_base::ids::{LogId, PartitionId, RaftIndex, ReplicaId, Term};
use ottla_log::Log;

use crate::applier::Applier;
use crate::core::{CoreParts, Metrics};
use crate::log_store::{LogStore, self_vote};
use crate::types::{RaftStoredMembership, RaftVote, raft_log_id};

/// The maximum number of entries that are read and applied at a time.
const ENTRIES_PER_READ: u64 = 1024;

/// Applies the committed entries and returns the metrics of the hibernating replica. Returns `None`
/// if the replica needs a core, which then continues from wherever `applier` has stopped.
pub(super) async fn prepare(
    parts: &CoreParts,
    log: &Log,
    applier: &mut Applier,
) -> io::Result<Option<Metrics>> {
    let (me, store, flaws) = (parts.me, &parts.store, parts.node.flaws());
    let is_flawed = flaws.has(Flaw::LeaderRestored) || flaws.has(Flaw::VoteNotStored);
    if is_flawed || log.id() == PartitionId::CONTROLLER || !log.damage().is_empty() {
        return Ok(None);
    }
    let state = log.state();
    let Some(last) = state.last else {
        return Ok(None);
    };

    // openraft repairs or reports stored state that is inconsistent.
    let vote = store.stored_vote()?.unwrap_or(self_vote(me, 0, false));
    let (applied, snapshot) = (applier.last_id(), applier.snapshot_id());
    let committed = log.committed().max(applied);
    let is_consistent = vote.leader_id.term >= last.term.0
        && state.purged.max(snapshot) <= applied
        && committed.is_none_or(|id| id.index <= last.index && log.holds(id));
    if !is_consistent || Term(vote.leader_id.term) >= Term::MAX {
        return Ok(None);
    }

    // Only the initial membership may be uncommitted, because all initial voters have that entry.
    let pending = store.membership_after(committed).await?;
    let is_change = |it: &RaftStoredMembership| it.log_id().is_some_and(|id| id.index() > 0);
    if pending.as_ref().is_some_and(is_change) {
        return Ok(None);
    }
    apply_up_to(store, applier, committed).await?;
    let membership = pending.map_or_else(|| Arc::clone(applier.membership()), Arc::new);
    let is_only_voter = membership.voter_ids().all(|voter| voter == me);
    if !membership.voter_ids().any(|voter| voter == me)
        || (is_only_voter && membership.nodes().count() > 1)
    {
        return Ok(None);
    }

    // A waking core assumes that the whole log is flushed. Recovery has synced an existing log.
    if state.flushed != state.last {
        store.flush_up_to(last.index).await?;
    }
    let role = if is_only_voter {
        elect_only_voter(parts, log, applier, vote.leader_id.term + 1, last).await?
    } else {
        follower(me, vote)
    };

    applier.shrink();
    let committed_membership_config = Arc::clone(applier.membership());
    let membership = match membership == committed_membership_config {
        true => Arc::clone(&committed_membership_config),
        false => membership,
    };
    let applied = applier.last_id().map(raft_log_id);
    Ok(Some(Metrics {
        current_term: role.vote.leader_id.term,
        last_log_index: Some(last.index.0),
        local_committed: applied,
        last_applied: applied,
        snapshot: snapshot.map(raft_log_id),
        purged: state.purged.map(raft_log_id),
        membership_config: membership,
        committed_membership_config,
        ..role
    }))
}

fn follower(me: ReplicaId, vote: RaftVote) -> Metrics {
    // A restarted leader still has the vote that elected it, but is no longer the leader.
    let leader = Some(vote.leader_id.voted_for).filter(|leader| vote.committed && *leader != me);
    Metrics {
        vote,
        state: ServerState::Follower,
        current_leader: leader,
        ..Metrics::new_initial(me)
    }
}

async fn elect_only_voter(
    parts: &CoreParts,
    log: &Log,
    applier: &mut Applier,
    term: u64,
    last: LogId,
) -> io::Result<Metrics> {
    let (me, vote) = (parts.me, self_vote(parts.me, term, true));
    parts.store.clone().save_vote(&vote).await?;
    if applier.last_id() != Some(last) {
        log.save_committed(last);
        apply_up_to(&parts.store, applier, Some(last)).await?;
    }
    applier.begin_term(Term(term));
    Ok(Metrics {
        vote,
        state: ServerState::Leader,
        current_leader: Some(me),
        replication: Some(BTreeMap::from([(me, Some(raft_log_id(last)))])),
        ..Metrics::new_initial(me)
    })
}

async fn apply_up_to(
    store: &LogStore,
    applier: &mut Applier,
    committed: Option<LogId>,
) -> io::Result<()> {
    let next = |last: Option<RaftIndex>| last.map_or(0, |last| last.0 + 1);
    let (mut start, end) = (next(applier.last()), next(committed.map(|id| id.index)));
    while start < end {
        let stop = end.min(start + ENTRIES_PER_READ);
        let entries = store.summaries_after_repair(start..stop).await?;
        let entries = entries.into_iter().map(|entry| Ok((entry, None)));
        applier.apply(futures::stream::iter(entries)).await?;
        start = stop;
    }
    Ok(())
}
