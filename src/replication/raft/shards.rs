//! Assigns Raft groups to a broker's shards.

use std::sync::Arc;
use std::time::Duration;

use ottla_base::flaws::Flaws;
use ottla_base::ids::PartitionId;
use tokio::runtime::Handle;

use crate::shard::Shard;

/// A broker's shards. The controller has one of its own, so that busy partitions cannot delay it.
pub(crate) struct Shards {
    partitions: Vec<Arc<Shard>>,
    controller: Arc<Shard>,
}

impl Shards {
    /// Creates `count` shards for partitions on the current runtime. With 0, they can occupy half
    /// of its threads, which leaves the rest for connections.
    pub(crate) fn new(count: usize, flaws: Flaws) -> Self {
        let runtime = Handle::current();
        let count = match count {
            0 => (runtime.metrics().num_workers() / 2).max(1),
            count => count,
        };
        let shard = || Shard::new(runtime.clone(), flaws);
        Self {
            partitions: std::iter::repeat_with(shard).take(count).collect(),
            controller: shard(),
        }
    }

    pub(crate) fn of(&self, group: PartitionId) -> &Arc<Shard> {
        match group {
            PartitionId::CONTROLLER => &self.controller,
            _ => self.get(self.number_of(group)),
        }
    }

    pub(crate) fn get(&self, number: usize) -> &Arc<Shard> {
        &self.partitions[number]
    }

    pub(crate) fn number_of(&self, partition: PartitionId) -> usize {
        partition.slot(self.partitions.len())
    }

    pub(crate) fn busy_times(&self) -> impl Iterator<Item = (String, Duration)> {
        let numbers = (0..self.partitions.len()).map(|number| number.to_string());
        let names = numbers.chain(["controller".to_owned()]);
        names.zip(self.all().map(|shard| shard.busy_time()))
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Shard>> {
        self.partitions.iter().chain([&self.controller])
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn the_partitions_that_one_broker_leads_are_spread_over_all_shards() {
        for (brokers, count) in [(1, 2), (3, 3), (4, 8), (5, 32), (6, 2)] {
            let mut partitions = vec![0; count];
            for index in (0..).step_by(brokers).take(count * 10) {
                let partition = PartitionId {
                    topic: TopicId([7; 16]),
                    partition: PartitionIndex(index),
                };
                partitions[partition.slot(count)] += 1;
            }
            let is_even = partitions.iter().all(|count| (7..=13).contains(count));
            assert!(is_even, "{brokers} brokers: {partitions:?}");
        }
    }
}
