//! Identifies the fetched batches that a consumer must skip: transaction markers and batches of
//! aborted transactions.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use ottla_protocol::batch::BatchHeader;
use ottla_protocol::messages::fetch::AbortedTransaction;

/// The aborted transactions that a Fetch response lists for one partition.
pub struct AbortedBatchFilter {
    /// The aborted transactions that start after the batches seen so far, in descending offset
    /// order.
    ahead: Vec<AbortedTransaction>,
    /// The producers with an aborted transaction that has started and whose marker has not been
    /// seen yet.
    producers: BTreeSet<i64>,
}

impl AbortedBatchFilter {
    /// Creates a filter for the given aborted transactions, which may be in any order.
    pub fn new(mut ahead: Vec<AbortedTransaction>) -> Self {
        ahead.sort_unstable_by_key(|it| Reverse(it.first_offset));
        Self {
            ahead,
            producers: BTreeSet::new(),
        }
    }

    /// Returns whether the consumer must skip this batch. Must be called for every batch, in order.
    pub fn should_skip(&mut self, batch: &BatchHeader) -> bool {
        while let Some(begun) = self
            .ahead
            .pop_if(|it| it.first_offset < batch.next_offset())
        {
            self.producers.insert(begun.producer_id);
        }
        if batch.is_control() {
            self.producers.remove(&batch.producer_id);
            return true;
        }
        batch.is_transactional() && self.producers.contains(&batch.producer_id)
    }
}
