//! Tests requests under thread interleavings while a coordinator stops, loses its lease or is
//! replaced. Every accepted request must get a response or be dropped, and must be processed at
//! most once.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};
use ottla_base::sync::explore;
use ottla_protocol::error_code::ErrorCode;
use ottla_state::groups::Ticket;
use ottla_state::groups::shard::GroupShard;
use shuttle::future::block_on;
use shuttle::thread;

use super::*;
use crate::{CoordinatorError, GroupCoordinators};

const ID: PartitionId = PartitionId {
    topic: TopicId([9; 16]),
    partition: PartitionIndex(0),
};
const CLIENTS: usize = 2;

/// How a coordinator's task ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TaskExit {
    /// The task exits when it sees that the queue is closed.
    WhenStopped,
    /// The task exits during its second round, as if it panicked or the broker dropped it.
    InATurn,
}

/// Runs a fake coordinator task. Its first round never commits, as if the leader were partitioned
/// from its followers.
async fn coordinate(receiver: RequestReceiver<GroupShard>, ends: TaskExit, heard: &AtomicUsize) {
    let mut waiting = BTreeMap::new();
    for turn in 0.. {
        waiting.clear();
        receiver.wait().await;
        if receiver.is_closed() {
            return;
        }
        while let Some(request) = receiver.next_if(|_| true) {
            heard.fetch_add(1, Ordering::Relaxed);
            waiting.insert(Ticket(waiting.len() as u64), request.tell);
        }
        thread::yield_now();
        match turn {
            0 => {
                waiting.clear();
                receiver.reject_all();
            }
            1 if ends == TaskExit::InATurn => return,
            _ => std::mem::take(&mut waiting)
                .into_values()
                .for_each(|tell| drop(tell.send(ErrorCode::NONE.into()))),
        }
    }
}

fn requests_are_answered_or_sent_away(ends: TaskExit) {
    explore(move || {
        let (coordinators, heard) = (
            Arc::new(GroupCoordinators::new(None)),
            Arc::new(AtomicUsize::new(0)),
        );
        let receiver = coordinators.open(ID);
        let task = {
            let heard = Arc::clone(&heard);
            thread::spawn(move || block_on(coordinate(receiver, ends, &heard)))
        };
        let ask = |_| {
            let coordinators = Arc::clone(&coordinators);
            // If a client waits forever, the scheduler reports a deadlock.
            thread::spawn(move || {
                let ask = || block_on(coordinators.call(ID, false, Box::new(|_, _| ())));
                [ask(), ask()]
            })
        };
        let clients: Vec<_> = (0..CLIENTS).map(ask).collect();
        coordinators.stop(ID);
        let told: Vec<_> = clients
            .into_iter()
            .flat_map(|client| client.join().unwrap())
            .collect();
        task.join().unwrap();
        let not_taken_in = told
            .iter()
            .filter(|told| **told == Err(CoordinatorError::NotHere))
            .count();
        assert!(
            heard.load(Ordering::Relaxed) + not_taken_in <= told.len(),
            "{told:?}"
        );
    });
}

#[test]
fn interleaved_requests_complete_or_are_rejected_when_the_coordinator_stops() {
    requests_are_answered_or_sent_away(TaskExit::WhenStopped);
}

#[test]
fn interleaved_requests_complete_or_are_rejected_when_the_coordinator_dies() {
    requests_are_answered_or_sent_away(TaskExit::InATurn);
}
