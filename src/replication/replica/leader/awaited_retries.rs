//! Distinguishes a sequence gap that a retry will fill from one that the producer has caused.
//!
//! A producer has several batches in flight. If one of them gets a retriable error, its successors
//! arrive before its retry.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use ottla_base::ids::{ProducerEpoch, ProducerId};
use ottla_protocol::batch::{BatchHeader, advance_sequence};
use ottla_state::producer_state::BATCHES_KEPT;

/// The maximum number of later batches that are rejected while waiting for a retry. After that, the
/// producer is assumed to have dropped the missing batch.
pub(super) const WAITS_MAX: u8 = 20;

const PRODUCERS_MAX: usize = 10_000;

/// Well above the number of batches that a producer may have in flight.
const SEQUENCES_MAX: usize = 4 * BATCHES_KEPT;

/// The batches that this replica has rejected with a retriable error, also as a follower.
#[derive(Debug, Default)]
pub(super) struct AwaitedRetries(BTreeMap<ProducerId, Rejected>);

#[derive(Debug, Default)]
struct Rejected {
    epoch: i16,
    /// The first sequence number of each batch, in order. Another leader may have accepted some.
    sequences: Vec<i32>,
    /// How many batches have waited since the first of `sequences` arrived, and the earliest batch
    /// that was rejected since.
    waiting: Option<(u8, i32)>,
}

impl Rejected {
    fn forget_before(&mut self, sequence: i32) {
        let count = self
            .sequences
            .partition_point(|it| is_before(*it, sequence));
        if self.sequences.drain(..count).count() > 0 {
            self.waiting = None;
        }
    }
}

impl AwaitedRetries {
    pub(super) fn record(&mut self, header: &BatchHeader) {
        let (producer, epoch) = (ProducerId(header.producer_id), header.producer_epoch);
        if self.0.len() >= PRODUCERS_MAX && !self.0.contains_key(&producer) {
            self.0.pop_first();
        }
        let new = || Rejected {
            epoch,
            ..Rejected::default()
        };
        let rejected = self.0.entry(producer).or_insert_with(new);
        match epoch.cmp(&rejected.epoch) {
            Ordering::Less => return,
            Ordering::Equal => {}
            Ordering::Greater => *rejected = new(),
        }

        let (sequences, sequence) = (&mut rejected.sequences, header.base_sequence);
        let position = sequences.partition_point(|it| is_before(*it, sequence));
        match &mut rejected.waiting {
            waiting if position == 0 => *waiting = None,
            Some((_, earliest)) if is_before(sequence, *earliest) => *earliest = sequence,
            _ => {}
        }
        if !sequences.contains(&sequence) {
            sequences.insert(position, sequence);
        }
        if sequences.len() > SEQUENCES_MAX {
            // The first stays, because an unknown producer must not start after it.
            sequences.remove(if position == 1 { 2 } else { 1 });
        }
    }

    /// Forgets a batch that has been proposed, and its predecessors.
    pub(super) fn proposed(&mut self, header: &BatchHeader) {
        if header.base_sequence >= 0 {
            self.forget_before(header, Some(advance_sequence(header.base_sequence, 1)));
        }
    }

    /// Forgets the producer's earlier epochs and its batches before `next`, and returns the rest.
    fn forget_before(&mut self, header: &BatchHeader, next: Option<i32>) -> Option<&mut Rejected> {
        let Entry::Occupied(mut entry) = self.0.entry(ProducerId(header.producer_id)) else {
            return None;
        };
        let rejected = entry.get_mut();
        if let Some(next) = next.filter(|_| rejected.epoch == header.producer_epoch) {
            rejected.forget_before(next);
        }
        if rejected.epoch < header.producer_epoch || rejected.sequences.is_empty() {
            entry.remove();
            return None;
        }
        Some(entry.into_mut())
    }

    /// Returns whether the batch follows a gap that a retry is expected to fill. `expected` is the
    /// producer's epoch and next sequence number. `is_inherited` returns whether the producer may
    /// still have had batches in flight to the previous leader.
    pub(super) fn must_wait(
        &mut self,
        header: &BatchHeader,
        expected: Option<(ProducerEpoch, i32)>,
        is_inherited: impl FnOnce() -> bool,
    ) -> bool {
        let (epoch, sequence) = (header.producer_epoch, header.base_sequence);
        let next = match expected {
            Some((known, _)) if known.0 > epoch => return false,
            Some((known, next)) if known.0 == epoch => Some(next),
            Some(_) => Some(0),
            None => None,
        };
        let follows_gap = next.map_or(sequence > 0, |next| is_before(next, sequence));
        let Some(rejected) = self.forget_before(header, next) else {
            return follows_gap && is_inherited();
        };
        if rejected.epoch > epoch {
            return false;
        }

        if let Some((WAITS_MAX.., earliest)) = rejected.waiting {
            // The successors of the earliest waiting batch must still not overtake it.
            rejected.forget_before(earliest);
        }
        let is_awaited = |it: &i32| is_before(*it, sequence) && next.is_none_or(|next| next == *it);
        if rejected.sequences.first().is_some_and(is_awaited) {
            let (count, _) = rejected.waiting.get_or_insert((0, sequence));
            *count = count.saturating_add(1);
            return true;
        }
        // This replica cannot know what the previous leader rejected. A producer retries in order,
        // so the gap is its own if the same batch arrives again.
        follows_gap && !rejected.sequences.contains(&sequence) && is_inherited()
    }
}

/// Returns whether `sequence` precedes `other` within one epoch. Sequence numbers wrap around to 0
/// after `i32::MAX`.
const fn is_before(sequence: i32, other: i32) -> bool {
    let ahead = other.wrapping_sub(sequence) & i32::MAX;
    ahead > 0 && ahead < 1 << 30
}
