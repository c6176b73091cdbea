//! What brokers told clients beside records: leaders, log starts and log ends. Stale answers are
//! violations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// What the clients of one run share.
#[derive(Clone, Default)]
pub struct Evidence(Arc<Mutex<Seen>>);

impl Evidence {
    pub fn lock(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
pub struct Seen {
    /// The leaders of each partition in each epoch. There must be only one.
    leaders: BTreeMap<(i32, i32), BTreeSet<i32>>,
    /// The ids of the clusters that brokers said they belong to.
    pub clusters: BTreeSet<String>,
    /// Up to where each partition is known to be committed, by any reply so far.
    known_end: BTreeMap<i32, i64>,
    /// The known log start of each partition, below which no later answer may be, and the highest
    /// start asked for.
    log_starts: BTreeMap<i32, i64>,
    pub asked_starts: BTreeMap<i32, i64>,
    /// Reassignments that completed, and that were cancelled.
    pub moves: u64,
    pub called_off: u64,
    /// How often a log start was moved.
    pub moved_starts: u64,
    /// Violations, such as answers that were behind what was known when their request was sent.
    pub broken: Vec<String>,
    /// Leaders' answers that were compared with what was known.
    pub compared: u64,
    /// Why the replicas are not equal yet, at the end of a run.
    pub waits_for: Option<String>,
    /// Whether the run was ended at a violation, before the last read.
    pub is_cut_short: bool,
    /// Requests refused by brokers that did not lead.
    pub redirected: u64,
}

impl Seen {
    /// Records which broker leads a partition in an epoch, as a broker said.
    pub fn leads(&mut self, partition: i32, epoch: i32, leader: i32) {
        let leaders = self.leaders.entry((partition, epoch)).or_default();
        if leaders.insert(leader) && leaders.len() > 1 {
            self.broken.push(format!(
                "two-leaders: partition {partition} has {leaders:?} in epoch {epoch}"
            ));
        }
    }

    /// Returns how many epochs with a leader clients were told of, over all partitions.
    pub fn epochs(&self) -> usize {
        self.leaders.len()
    }

    /// Returns up to where a partition is known to be committed. No answer to a later request may
    /// be lower.
    pub fn floor(&self, partition: i32) -> i64 {
        self.known_end.get(&partition).copied().unwrap_or(0)
    }

    /// Checks a leader's answer that the partition is committed up to `end`; `floor` was known when
    /// it was asked.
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

    /// Returns where a partition is known to start.
    pub fn log_start(&self, partition: i32) -> i64 {
        self.log_starts.get(&partition).copied().unwrap_or(0)
    }

    /// Checks a leader's answer that the partition starts at `start`; `floor` was known when it was
    /// asked.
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
