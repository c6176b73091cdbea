//! Evaluates a consumer's selector on the records that wait, without locking them.

use std::ops::Range;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record::Record;
use ottla_protocol::value::Text;
use ottla_replica::watermarks::Watermarks;

use crate::error::QueueError;
use crate::partition::{GroupAccess, PartitionQueues};
use crate::span::MemberId;

/// The work after which other tasks may run.
const COST_PER_TURN: usize = 100_000;
/// The work of reading a record.
const COST_PER_RECORD: usize = 200;

/// Chooses the records of one consumer.
pub trait RecordSelector: Send + Sync {
    /// Evaluates the selector.
    ///
    /// # Errors
    /// Returns a message for the client if the record takes too much work.
    fn select(&self, record: &Record) -> Result<Selection, String>;
}

/// The result of a selector for one record.
#[derive(Clone, Copy, Debug)]
pub struct Selection {
    /// Whether the record is for the consumer.
    pub is_match: bool,
    /// The work that it took, in which comparing a byte counts as one.
    pub cost: usize,
}

impl PartitionQueues {
    /// Runs one round of a consumer's selector. A subscription skips the records that do not match.
    pub(crate) async fn select(
        &self,
        name: &Text,
        holder: MemberId,
        selector: &dyn RecordSelector,
        wanted: i64,
        is_subscription: bool,
    ) -> Result<(), QueueError> {
        let begin = |it: GroupAccess<'_>| {
            let ranges = it
                .group
                .delivery
                .take_unselected(holder, wanted, is_subscription, it.now);
            (ranges, it.group.generation, it.marks)
        };
        let Some((ranges, generation, marks)) = self.with_group(name, begin) else {
            return Ok(());
        };
        let unmatched = self.find_unmatched(&ranges, selector, marks).await;
        self.with_generation(name, generation, |GroupAccess { group, .. }| {
            let Ok(unmatched) = &unmatched else {
                return group.delivery.add_selected(holder, None);
            };
            // A record that cannot be read is offered too, and the acquisition finds out why.
            let offsets = ranges.into_iter().flatten();
            let matches = offsets.filter(|it| unmatched.binary_search(it).is_err());
            group.delivery.add_selected(holder, Some(matches.collect()));
            for run in unmatched
                .chunk_by(|a, b| a + 1 == *b)
                .filter(|_| is_subscription)
            {
                group.delivery.skip(run[0]..run[run.len() - 1] + 1);
            }
        });
        unmatched.map(drop)
    }

    async fn find_unmatched(
        &self,
        ranges: &[Range<i64>],
        selector: &dyn RecordSelector,
        marks: Watermarks,
    ) -> Result<Vec<i64>, QueueError> {
        let (mut unmatched, mut cost) = (Vec::new(), 0);
        for range in ranges {
            let mut next = range.start;
            while next < range.end
                && let Some(batch) = self.cache.load(&self.replica, marks, next).await?
            {
                for (offset, record) in batch.records(next..range.end) {
                    let Some(record) = record else { continue };
                    let selection = selector.select(&record);
                    let selection = selection
                        .map_err(|why| QueueError::new(ErrorCode::INVALID_REQUEST, why))?;
                    unmatched.extend((!selection.is_match).then_some(offset));
                    cost += selection.cost + COST_PER_RECORD;
                    if cost >= COST_PER_TURN {
                        cost = 0;
                        tokio::task::yield_now().await;
                    }
                }
                next = batch.header.next_offset().max(next + 1);
            }
        }
        unmatched.sort_unstable();
        Ok(unmatched)
    }
}
