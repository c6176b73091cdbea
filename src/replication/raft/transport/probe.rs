//! Finds where a follower's log matches the leader's, without reading entries (decision 46).
//!
//! openraft bisects the whole log, and sends entries with each probe. A failover would thus read old
//! records of every partition from disk. The log store therefore withholds the entries of the first
//! probe, and this module probes backward from the end. openraft gets only the follower's responses.

use std::cell::Cell;
use std::future::poll_fn;
use std::iter::successors;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt};
use openraft::raft::StreamAppendError;
use openraft::{LogIdOptionExt, OptionalSend};
use ottla_base::ids::{LogId, RaftIndex, Term};
use ottla_log::Log;
use tokio::task_local;

use super::read_budget::reading_for;
use super::route::Route;
use super::session::{self, Answer};
use crate::types::{AppendRequest, raft_log_id};

/// openraft sleeps for 10 ms if it gets no entries, so a probe this near the end is sent as it is.
const ENTRIES_MAX: u64 = 16;
/// Each probe goes back this many times as far as the one before it.
const STEP_FACTOR: u64 = 8;

task_local! {
    /// Present while openraft builds a first probe.
    static IS_WITHHELD: Cell<bool>;
}

/// Returns whether the log store must answer a read from `start` with no entries.
pub(crate) fn withholds(log: &Log, start: u64) -> bool {
    let withhold = |is_withheld: &Cell<bool>| {
        let last = log.state().last;
        is_withheld.set(last.is_some_and(|it| it.index.0 >= start + ENTRIES_MAX));
        is_withheld.get()
    };
    IS_WITHHELD.try_with(withhold).unwrap_or(false)
}

/// Like [`session::run`], for a follower that has not been probed. Sets `is_probed` when openraft can
/// continue on its own.
pub(super) fn run<'s, S>(
    route: Route,
    log: Arc<Log>,
    is_probed: &'s AtomicBool,
    mut requests: S,
) -> BoxStream<'s, Answer>
where
    S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
{
    let answers = async move {
        let reader = Arc::new(route.clone());
        let first = poll_fn(|context| reading_for(&reader, || requests.poll_next_unpin(context)));
        let first = first.map(|request| (request, IS_WITHHELD.with(Cell::get)));
        let (first, is_withheld) = IS_WITHHELD.scope(Cell::new(false), first).await;

        // A deposed leader's stream ends early, and must not be polled again.
        let Some(first) = first else {
            return stream::empty().boxed();
        };
        if is_withheld {
            let answer = search(&route, &log, &first).await;
            is_probed.store(matches!(answer, Some(Ok(_))), Ordering::Relaxed);
            return stream::iter(answer).boxed();
        }
        // A commit notice can precede the first probe.
        is_probed.store(!first.entries.is_empty(), Ordering::Relaxed);
        session::run(route, stream::iter([first]).chain(requests))
    };
    answers.flatten_stream().boxed()
}

/// Returns the first response that is not a conflict, or the response to `request` itself.
async fn search(route: &Route, log: &Log, request: &AppendRequest) -> Option<Answer> {
    let send = |prev_log_id| {
        let probe = AppendRequest {
            vote: request.vote,
            prev_log_id,
            entries: Vec::new(),
            leader_commit: request.leader_commit,
        };
        session::run(route.clone(), stream::iter([probe])).into_future()
    };
    let first = RaftIndex(request.prev_log_id.next_index());
    for id in positions(log, first, Term(request.vote.leader_id.term)) {
        let (answer, _) = send(Some(raft_log_id(id))).await;
        if !matches!(answer, Some(Ok(Err(StreamAppendError::Conflict(_))))) {
            return answer;
        }
    }
    send(request.prev_log_id).await.0
}

/// Returns the entries from `first` on that the leader of `term` tries, latest first.
fn positions(log: &Log, first: RaftIndex, term: Term) -> impl Iterator<Item = LogId> {
    let last = log.state().last.filter(|it| it.index >= first);
    let ends = last.and_then(|it| log.last_ids(first..=it.index));
    // No follower has the entries of a term that has just begun.
    let inherited = ends.into_iter().flatten().rfind(|it| it.term < term);
    let is_recent = |id: &LogId| last.is_some_and(|it| it.index.0 < id.index.0 + ENTRIES_MAX);
    let start = inherited.filter(is_recent).or(last).map(|it| it.index.0);

    let distances =
        std::iter::once(0).chain(successors(Some(2), |it| STEP_FACTOR.checked_mul(*it)));
    distances
        .map_while(move |distance| start?.checked_sub(distance).filter(|it| *it >= first.0))
        .filter_map(|index| log.id_at(RaftIndex(index)))
        // The log may already be that of a later leader.
        .filter(move |id| id.term <= term)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_kit::{Cluster, ID, replica};
    use crate::transport::wire::Target;

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_ends_before_its_first_request_is_not_polled_again() {
        let cluster = Cluster::start(1, 1).await;
        let life = cluster.nodes[&1].life.as_ref().expect("the broker runs");
        let route = Route {
            target: Target {
                group: ID,
                replica: replica(2),
            },
            peers: cluster.peers(1, "cluster"),
            votes: life.node.clone(),
            is_refused: Arc::default(),
            commits: Arc::default(),
            wakeups: None,
        };
        let (log, is_probed) = (Arc::clone(life.group.log()), AtomicBool::new(false));
        let requests = stream::unfold((), |()| std::future::ready(None));
        assert_eq!(run(route, log, &is_probed, requests).count().await, 0);
    }
}
