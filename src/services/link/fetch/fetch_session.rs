//! The client's side of an incremental fetch session (KIP-227), in which an idle partition costs
//! nothing. Pure.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};
use ottla_protocol::messages::FetchRequest;
use ottla_protocol::messages::fetch::{
    FetchPartition, FetchTopic, FetchableTopicResponse, ForgottenTopic,
};
use ottla_protocol::value::Text;

use crate::source::SourcePartition;

const MAX_WAIT_MS: i32 = 500;

#[derive(Default)]
pub(super) struct FetchSession {
    /// 0 until the source has granted a session.
    id: i32,
    epoch: i32,
    positions: BTreeMap<PartitionId, (SourcePartition, i64)>,
    changed: BTreeSet<PartitionId>,
    removed: BTreeMap<PartitionId, SourcePartition>,
    by_name: BTreeMap<Text, TopicId>,
    by_id: BTreeMap<TopicId, TopicId>,
    /// Without a session, the source serves partitions in request order, so that order rotates.
    pub(super) last_served: Option<PartitionId>,
}

impl FetchSession {
    pub(super) fn add(&mut self, id: PartitionId, source: SourcePartition, offset: i64) {
        self.by_name.insert(source.topic.clone(), id.topic);
        self.by_id.insert(source.topic_id, id.topic);
        self.positions.insert(id, (source, offset));
        self.changed.insert(id);
    }

    pub(super) fn advance(&mut self, id: PartitionId, offset: i64) {
        if let Some((_, position)) = self.positions.get_mut(&id)
            && std::mem::replace(position, offset) != offset
        {
            self.changed.insert(id);
        }
    }

    pub(super) fn remove(&mut self, id: PartitionId) {
        self.changed.remove(&id);
        self.removed
            .extend(self.positions.remove(&id).map(|it| (id, it.0)));
    }

    /// Returns the local partition that a part of a response is about.
    pub(super) fn resolve(
        &self,
        topic: &FetchableTopicResponse,
        index: i32,
    ) -> Option<PartitionId> {
        let topic = *self.by_name.get(&topic.topic).or_else(|| {
            self.by_id
                .get(&topic.topic_id)
                .filter(|_| topic.topic_id != TopicId::ZERO)
        })?;
        Some(PartitionId {
            topic,
            partition: PartitionIndex(index),
        })
    }

    pub(super) fn request(&mut self, max_bytes: i32) -> FetchRequest {
        let removed = std::mem::take(&mut self.removed);
        let mut request = FetchRequest {
            max_wait_ms: MAX_WAIT_MS,
            min_bytes: 1,
            max_bytes,
            session_id: self.id,
            session_epoch: self.epoch,
            ..Default::default()
        };
        let ids: Vec<PartitionId> = if self.id == 0 {
            self.changed.clear();
            let (before, after): (Vec<_>, Vec<_>) = self
                .positions
                .keys()
                .partition(|it| Some(**it) <= self.last_served);
            [after, before].concat()
        } else {
            // The source reports a partition's offsets only when they change or the partition is
            // new, so one that returns is first removed, and added by the next request.
            let leaving = BTreeSet::from_iter(removed.values().map(|it| (&it.topic, it.index)));
            let (returning, ready) =
                std::mem::take(&mut self.changed)
                    .into_iter()
                    .partition(|id| {
                        let (source, _) = &self.positions[id];
                        leaving.contains(&(&source.topic, source.index))
                    });
            self.changed = returning;
            let forget = |it: SourcePartition| ForgottenTopic {
                topic: it.topic,
                topic_id: it.topic_id,
                partitions: vec![it.index],
            };
            request.forgotten_topics_data = removed.into_values().map(forget).collect();
            ready.into_iter().collect()
        };
        if !self.changed.is_empty() {
            request.max_wait_ms = 0;
        }

        for ids in ids.chunk_by(|a, b| a.topic == b.topic) {
            let partitions = ids.iter().map(|id| {
                let (source, offset) = &self.positions[id];
                FetchPartition {
                    partition: source.index,
                    current_leader_epoch: source.epoch,
                    fetch_offset: *offset,
                    partition_max_bytes: max_bytes / 2,
                    ..Default::default()
                }
            });
            let (source, _) = &self.positions[&ids[0]];
            request.topics.push(FetchTopic {
                topic: source.topic.clone(),
                topic_id: source.topic_id,
                partitions: partitions.collect(),
            });
        }
        request
    }

    /// Records the session id of a response. After 0, the next request is a full one.
    pub(super) fn responded(&mut self, id: i32) {
        self.id = id;
        self.epoch = if id == 0 {
            0
        } else {
            self.epoch.checked_add(1).unwrap_or(1)
        };
    }
}
