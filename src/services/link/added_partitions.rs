//! Recognizes the partitions that were added to a mirror, which the metadata does not record below
//! cluster version 17.

use std::collections::BTreeMap;

use ottla_base::ids::{PartitionId, TopicId};
use ottla_base::sync::Mutex;
use ottla_server::Context;
use ottla_state::metadata::{ClusterMetadata, PartitionScope};

/// The number of partitions that each mirror had when this broker first saw it.
#[derive(Default)]
pub(crate) struct AddedPartitions(Mutex<BTreeMap<TopicId, usize>>);

impl AddedPartitions {
    /// Takes note of the mirrors that were created or deleted in `scope`.
    pub(crate) fn update(&self, context: &Context, scope: &PartitionScope) {
        let (controller, mut topics) = (&context.controller, scope.topics());
        if scope.is_all() {
            topics.extend(self.0.lock().keys());
            controller.read(|it| topics.extend(it.topics().map(|it| it.id)));
        }
        let count = |metadata: &ClusterMetadata, id| {
            let topic = metadata.links().mirror(id).and(metadata.topic_by_id(id))?;
            Some(topic.partitions.len())
        };
        let counts =
            controller.read(|it| Vec::from_iter(topics.iter().map(|id| (*id, count(it, *id)))));

        let mut first = self.0.lock();
        for (id, count) in counts {
            match count {
                Some(count) => _ = first.entry(id).or_insert(count),
                None => _ = first.remove(&id),
            }
        }
    }

    pub(crate) fn contains(&self, id: PartitionId) -> bool {
        let first = self.0.lock().get(&id.topic).copied();
        first.is_some_and(|count| usize::try_from(id.partition.0).is_ok_and(|it| it >= count))
    }
}
