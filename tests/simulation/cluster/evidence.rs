//! Tracks the leaders, log start offsets and log end offsets that brokers report to clients. A
//! stale response is a violation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The observations shared by all clients of a run.
#[derive(Clone, Default)]
pub struct Evidence(Arc<Mutex<Seen>>);

impl Evidence {
    pub fn lock(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
pub struct Seen {
    /// The reported leaders by partition and epoch. Each epoch must have only one leader.
    leaders: BTreeMap<(i32, i32), BTreeSet<i32>>,
    /// The cluster ids that brokers have reported.
    pub clusters: BTreeSet<String>,
    /// The highest committed end offset of each partition in any response so far.
    known_end: BTreeMap<i32, i64>,
    /// The highest reported log start offset of each partition. No later response may be lower.
    log_starts: BTreeMap<i32, i64>,
    /// The highest log start offset that a client has requested for each partition.
    pub asked_starts: BTreeMap<i32, i64>,
    /// The number of completed reassignments.
    pub moves: u64,
    /// The number of canceled reassignments.
    pub called_off: u64,
    /// The number of times that a log start offset advanced.
    pub moved_starts: u64,
    /// The violations found so far, such as stale responses.
    pub broken: Vec<String>,
    /// The number of leader responses that were checked for staleness.
    pub compared: u64,
    /// The reason why the replicas have not converged yet at the end of a run.
    pub waits_for: Option<String>,
    /// Whether a violation ended the run before the final read.
    pub is_cut_short: bool,
    /// The number of requests rejected with `NOT_LEADER_OR_FOLLOWER`.
    pub redirected: u64,
}

impl Seen {
    /// Records the leader that a broker reported for a partition and epoch.
    pub fn leads(&mut self, partition: i32, epoch: i32, leader: i32) {
        let leaders = self.leaders.entry((partition, epoch)).or_default();
        if leaders.insert(leader) && leaders.len() > 1 {
            self.broken.push(format!(
                "two-leaders: partition {partition} has {leaders:?} in epoch {epoch}"
            ));
        }
    }

    /// Returns the number of leader epochs that clients have observed, over all partitions.
    pub fn epochs(&self) -> usize {
        self.leaders.len()
    }

    /// Returns the highest known committed end offset of a partition. No response to a later
    /// request may be lower.
    pub fn floor(&self, partition: i32) -> i64 {
        self.known_end.get(&partition).copied().unwrap_or(0)
    }

    /// Checks the committed end offset `end` in a leader's response against `floor`, the end offset
    /// that was known when the request was sent.
    pub fn answered(&mut self, what: &str, partition: i32, floor: i64, end: i64) {
        self.compared += 1;
        if end < floor {
            self.broken.push(format!(
                "stale-read: {what} of partition {partition} ends at {end}, {floor} was known \
                 before"
            ));
        }
        self.known(partition, end);
    }

    /// Returns the highest known log start offset of a partition.
    pub fn log_start(&self, partition: i32) -> i64 {
        self.log_starts.get(&partition).copied().unwrap_or(0)
    }

    /// Checks the log start offset `start` in a leader's response against `floor`, the log start
    /// offset that was known when the request was sent.
    pub fn starts(&mut self, what: &str, partition: i32, floor: i64, start: i64) {
        if start < floor {
            let text = format!(
                "{what} of partition {partition} starts at {start}, {floor} was known before"
            );
            self.broken.push(format!("log-start-regress: {text}"));
        }
        let asked = self.asked_starts.get(&partition).copied().unwrap_or(0);
        if start > asked {
            let text = format!(
                "partition {partition} starts at {start}, and no client asked for more than \
                 {asked}"
            );
            self.broken.push(format!("early-delete: {text}"));
        }
        let known = self.log_starts.entry(partition).or_insert(start);
        *known = start.max(*known);
    }

    /// Records that a partition is committed up to `end`.
    pub fn known(&mut self, partition: i32, end: i64) {
        let known = self.known_end.entry(partition).or_insert(end);
        *known = end.max(*known);
    }

    /// Records a violation.
    pub fn broke(&mut self, what: String) {
        self.broken.push(what);
    }
}
