//! Records the values and offsets that clients observed, and checks them. Violations carry the ids
//! from `docs/internals/invariants.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ottla_protocol::batch::crc32c;

/// Mixes the CRC of `bytes` into `hash`. A per-byte loop would take much of a run's time in an
/// unoptimized build.
pub fn hashed(hash: u64, bytes: &[u8]) -> u64 {
    (hash ^ u64::from(crc32c(&[bytes]))).wrapping_mul(0x0100_0000_01b3)
}

/// The history, shared by the clients of one run.
#[derive(Clone, Default)]
pub struct Shared(Arc<Mutex<History>>);

impl Shared {
    pub fn lock(&self) -> MutexGuard<'_, History> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A position: partition and offset.
pub type Position = (i32, i64);

/// The observations of all clients in a run.
#[derive(Default)]
pub struct History {
    /// Values that producers sent, with their partitions, in the order of sending.
    pub sent: Vec<(i32, String)>,
    /// Acknowledged values, at the positions that the broker returned.
    pub acked: Vec<(Position, String)>,
    /// Values that readers saw, with their positions, in the order of reading.
    pub polled: Vec<(Position, String)>,
    /// The value at each position in the final read, after all faults.
    pub last_read: BTreeMap<Position, String>,
    /// The highest high watermark that clients observed for each partition.
    pub high_watermarks: BTreeMap<i32, i64>,
    /// Violations in which a high watermark moved backward.
    pub regressions: Vec<String>,
    /// Where the log of each partition started at the final read; 0 if missing.
    pub log_starts: BTreeMap<i32, i64>,
    /// The number of retried batches. Clients cannot see which ones the broker deduplicated.
    pub resent: u64,
    wire_hash: u64,
    /// The number of messages sent and received.
    pub wire_events: u64,
}

impl History {
    /// Adds bytes on the wire to the hash.
    pub fn wire(&mut self, direction: &[u8], bytes: &[u8]) {
        self.wire_events += 1;
        self.wire_hash = hashed(hashed(self.wire_hash, direction), bytes);
    }

    /// Returns the hash over all bytes on the wire.
    pub fn wire_hash(&self) -> u64 {
        self.wire_hash
    }

    /// Records a high watermark from a response, and a violation if it moved backward.
    pub fn high_watermark(&mut self, partition: i32, high_watermark: i64) {
        let highest = self
            .high_watermarks
            .entry(partition)
            .or_insert(high_watermark);
        if high_watermark < *highest {
            self.regressions.push(format!(
                "hw-regress: partition {partition} from {highest} to {high_watermark}"
            ));
        }
        *highest = high_watermark.max(*highest);
    }

    fn is_deleted(&self, (partition, offset): Position) -> bool {
        self.log_starts
            .get(&partition)
            .is_some_and(|start| offset < *start)
    }

    /// Returns a violation for each position at which clients saw two different values. Does not
    /// require the final read.
    pub fn contradictions(&self) -> Vec<String> {
        let mut known: BTreeMap<Position, &String> = BTreeMap::new();
        let mut found = Vec::new();
        for (position, value) in self.acked.iter().chain(&self.polled) {
            let first = known.entry(*position).or_insert(value);
            if *first != value {
                found.push(
                    format!("inconsistent-offset: {position:?} was {first}, and {value}")
                        .replace("..", ""),
                );
            }
        }
        found
    }

    pub fn violations(&self) -> Vec<String> {
        let mut found = self.regressions.clone();
        self.check_acked(&mut found);
        self.check_polled(&mut found);
        self.check_last_read(&mut found);
        // Drops the dots with which values are padded.
        found
            .into_iter()
            .map(|text| text.replace("..", ""))
            .collect()
    }

    fn check_acked(&self, found: &mut Vec<String>) {
        let present: BTreeSet<&String> = self.last_read.values().collect();
        for (position, value) in self
            .acked
            .iter()
            .filter(|(position, _)| !self.is_deleted(*position))
        {
            match self.last_read.get(position) {
                Some(there) if there == value => {}
                Some(there) => found.push(format!(
                    "inconsistent-offset: {position:?} acked {value}, holds {there}"
                )),
                None => found.push(format!("lost-write: {value} was acked at {position:?}")),
            }
            if !present.contains(value) {
                found.push(format!("unseen: {value} was acked at {position:?}"));
            }
        }
    }

    fn check_polled(&self, found: &mut Vec<String>) {
        for (position, value) in self
            .polled
            .iter()
            .filter(|(position, _)| !self.is_deleted(*position))
        {
            if self.last_read.get(position) != Some(value) {
                found.push(format!(
                    "read-past-hw: {value} was read at {position:?} and is gone"
                ));
            }
        }
    }

    fn check_last_read(&self, found: &mut Vec<String>) {
        let order: BTreeMap<&String, usize> = self
            .sent
            .iter()
            .enumerate()
            .map(|(n, (_, value))| (value, n))
            .collect();
        let mut seen = BTreeSet::new();
        let mut last: BTreeMap<(i32, &str), usize> = BTreeMap::new();
        let mut next_offset: BTreeMap<i32, i64> = BTreeMap::new();
        for ((partition, offset), value) in &self.last_read {
            if !seen.insert(value) {
                found.push(format!(
                    "duplicate: {value} again at ({partition}, {offset})"
                ));
            }
            let Some(&number) = order.get(value) else {
                found.push(format!(
                    "phantom: {value} at ({partition}, {offset}) was never sent"
                ));
                continue;
            };
            let producer = value.split('-').next().unwrap_or_default();
            if last
                .insert((*partition, producer), number)
                .is_some_and(|before| before > number)
            {
                found.push(format!(
                    "nonmonotonic-send: {value} at ({partition}, {offset}) after a later one"
                ));
            }
            let start = self.log_starts.get(partition).copied().unwrap_or(0);
            let expected = next_offset.entry(*partition).or_insert(start);
            if *offset != *expected {
                found.push(format!(
                    "poll-skip: partition {partition} has {offset} where {expected} was due"
                ));
            }
            *expected = offset + 1;
        }
    }
}
