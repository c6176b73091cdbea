//! Tells which batches of a fetch are not for the user: markers, and those of aborted transactions.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::protocol::batch::BatchHeader;
use crate::protocol::messages::fetch::AbortedTransaction;

/// The aborted transactions that a broker has named beside one partition's batches.
pub(in crate::cli) struct Aborted {
    /// Those that begin behind the batches seen so far, the next one last.
    ahead: Vec<AbortedTransaction>,
    /// The producers of those that have begun, until their markers come.
    producers: BTreeSet<i64>,
}

impl Aborted {
    pub(in crate::cli) fn new(mut ahead: Vec<AbortedTransaction>) -> Self {
        ahead.sort_unstable_by_key(|it| Reverse(it.first_offset));
        Self { ahead, producers: BTreeSet::new() }
    }

    /// Whether the reader passes over this batch. It asks for each batch, in order.
    pub(in crate::cli) fn hides(&mut self, batch: &BatchHeader) -> bool {
        while let Some(begun) = self.ahead.pop_if(|it| it.first_offset < batch.next_offset()) {
            self.producers.insert(begun.producer_id);
        }
        if batch.is_control() {
            self.producers.remove(&batch.producer_id);
            return true;
        }
        batch.is_transactional() && self.producers.contains(&batch.producer_id)
    }
}
