//! The ownership token, the progress of restores, and the tombstones of deleted topics.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{PartitionId, PartitionIndex, ProducerId, RaftIndex, Timestamp, TopicId};

use super::change::{
    RestoreRequest, RestoredPartition, StorageChange, read_message, read_optional, write_message,
    write_optional,
};
use super::history::History;
use crate::state_codec::{Reader, StateError, Writer};

/// The encoded size of a tombstone.
const TOMBSTONE_BYTES: usize = 16 + 8;
/// The minimum encoded size of a topic's restore.
const RESTORE_BYTES: usize = 16 + 4 + 16 + 2 + 8 + 4;
/// The encoded size of a partition's result.
const RESULT_BYTES: usize = 4 + 3 * 8 + 1;

/// What a restoring partition is filled from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreSource {
    /// The topic whose directory is read. In a cluster restore, this is the partition's own topic.
    pub topic: TopicId,
    /// The time at which a copy ends.
    pub until: Option<Timestamp>,
    /// The index of the controller entry that requested the restore.
    pub requested: RaftIndex,
    /// Whether the source is live in this cluster, so that the restore waits for a head that was
    /// flushed for `requested`.
    pub flushes: bool,
}

/// The progress of one topic's restore. It is kept for the report until the topic is deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicRestore {
    /// What the topic is filled from.
    pub source: RestoreSource,
    /// The number of partitions to restore. Partitions that are added later start empty.
    pub partitions: i32,
    /// The results of the finished partitions.
    pub finished: BTreeMap<PartitionIndex, RestoredPartition>,
}

impl TopicRestore {
    /// Returns whether all partitions are finished.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.finished.len() >= usize::try_from(self.partitions).unwrap_or(0)
    }

    fn is_pending(&self, partition: PartitionIndex) -> bool {
        (0..self.partitions).contains(&partition.0) && !self.finished.contains_key(&partition)
    }
}

/// What the controller knows about the object store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorageState {
    revision: u64,
    is_configured: bool,
    claim: Option<u64>,
    restored_from: Option<u64>,
    attempt: Option<u64>,
    first_producer_id: ProducerId,
    restores: BTreeMap<TopicId, TopicRestore>,
    /// The index of the entry that added each tombstone.
    tombstones: BTreeMap<TopicId, RaftIndex>,
    /// The unfinished topics of a cluster restore.
    pending_topics: BTreeSet<TopicId>,
    /// The unfinished copies, each after its source.
    pending_copies: BTreeSet<(TopicId, TopicId)>,
    /// The number of finished partitions in `restores`.
    results: usize,
    pub(crate) history: History,
}

impl StorageState {
    /// Returns the state that cluster version 11 adds.
    #[must_use]
    pub const fn history(&self) -> &History {
        &self.history
    }

    pub(crate) fn write_history(&self, out: &mut Writer) {
        write_message(out, &self.history);
    }

    pub(crate) fn read_history(&mut self, from: &mut Reader<'_>) -> Result<(), StateError> {
        read_message(from).map(|history| self.history = history)
    }

    /// Returns a number that changes with the claim, the restores and the deleted topics.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns whether any broker has ever had an object store, even an unreachable one.
    #[must_use]
    pub const fn is_configured(&self) -> bool {
        self.is_configured
    }

    /// Returns the token with which this cluster owns its prefix.
    #[must_use]
    pub const fn claim(&self) -> Option<u64> {
        self.claim
    }

    /// Returns the token of the cluster whose backup this cluster was restored from.
    #[must_use]
    pub const fn restored_from(&self) -> Option<u64> {
        self.restored_from
    }

    /// Returns whether a cluster restore has not committed its last metadata entry yet.
    #[must_use]
    pub const fn is_restoring_metadata(&self) -> bool {
        self.attempt.is_some()
    }

    /// Returns the only attempt that may continue the metadata restore.
    #[must_use]
    pub const fn restore_attempt(&self) -> Option<u64> {
        self.attempt
    }

    /// Returns the lowest producer id that may be assigned. Restored records may have lower ones.
    #[must_use]
    pub const fn first_producer_id(&self) -> ProducerId {
        self.first_producer_id
    }

    /// Returns the source of a partition whose restore is unfinished.
    #[must_use]
    pub fn pending_restore(&self, id: PartitionId) -> Option<RestoreSource> {
        let restore = self.restores.get(&id.topic)?;
        restore.is_pending(id.partition).then_some(restore.source)
    }

    fn copies_of(&self, source: TopicId) -> impl Iterator<Item = TopicId> {
        let from = self.pending_copies.range((source, TopicId::ZERO)..);
        from.take_while(move |it| it.0 == source).map(|it| it.1)
    }

    /// Returns whether an unfinished copy reads the topic's directory.
    #[must_use]
    pub fn is_being_copied(&self, source: TopicId) -> bool {
        self.copies_of(source).next().is_some()
    }

    /// Returns the latest request among the unfinished copies that wait for this partition's flush.
    #[must_use]
    pub fn pending_copy_of(&self, source: PartitionId) -> Option<RaftIndex> {
        self.copies_of(source.topic)
            .filter_map(|topic| self.pending_restore(PartitionId { topic, ..source }))
            .filter(|it| it.flushes)
            .map(|it| it.requested)
            .max()
    }

    /// Iterates over the partitions that have a [`Self::pending_copy_of`], once for each copy.
    pub fn copy_sources(&self) -> impl Iterator<Item = PartitionId> {
        let copies = self.pending_copies.iter().map(|it| &self.restores[&it.1]);
        copies.filter(|it| it.source.flushes).flat_map(|copy| {
            let topic = copy.source.topic;
            (0..copy.partitions)
                .map(PartitionIndex)
                .filter(move |partition| copy.is_pending(*partition))
                .map(move |partition| PartitionId { topic, partition })
        })
    }

    /// Returns the result of a partition's finished restore.
    #[must_use]
    pub fn restored(&self, id: PartitionId) -> Option<RestoredPartition> {
        let restore = self.restores.get(&id.topic)?;
        restore.finished.get(&id.partition).copied()
    }

    /// Returns whether a cluster restore has unfinished partitions in any other topic.
    #[must_use]
    pub fn has_pending_except(&self, topic: TopicId) -> bool {
        self.pending_topics.iter().any(|other| *other != topic)
    }

    /// Returns the restore that created a topic.
    #[must_use]
    pub fn restore_of(&self, topic: TopicId) -> Option<&TopicRestore> {
        self.restores.get(&topic)
    }

    /// Iterates over the topics that were restored or copied, including unfinished ones.
    pub fn restores(&self) -> impl ExactSizeIterator<Item = (TopicId, &TopicRestore)> {
        self.restores.iter().map(|(id, restore)| (*id, restore))
    }

    /// Iterates over the deleted topics whose objects may still exist, each with the index of the
    /// entry that added its tombstone.
    pub fn deleted_topics(&self) -> impl ExactSizeIterator<Item = (TopicId, RaftIndex)> {
        self.tombstones.iter().map(|(id, at)| (*id, *at))
    }

    /// Returns whether the topic has a tombstone.
    #[must_use]
    pub fn is_deleted(&self, topic: TopicId) -> bool {
        self.tombstones.contains_key(&topic)
    }

    /// Applies a change of the entry at `at`. Returns `false` if it does not fit this state.
    pub(crate) fn apply(&mut self, change: &StorageChange, at: RaftIndex) -> bool {
        let is_restoring = self.is_restoring_metadata();
        match change {
            StorageChange::Configured => self.is_configured = true,
            StorageChange::Claimed(token) if !is_restoring => self.claim = Some(*token),
            StorageChange::RestoreBegun {
                backup,
                attempt,
                first_producer_id,
            } => {
                if !is_restoring {
                    let earlier: Vec<_> = self.restores.keys().copied().collect();
                    earlier.into_iter().for_each(|it| self.remove_restore(it));
                }
                (self.is_configured, self.claim) = (true, None);
                (self.restored_from, self.attempt) = (Some(*backup), Some(*attempt));
                self.first_producer_id = self.first_producer_id.max(*first_producer_id);
            }
            StorageChange::RestoreRequested(request)
                if !self.restores.contains_key(&request.topic) =>
            {
                self.tombstones.remove(&request.topic);
                self.add_restore(request, at, BTreeMap::new());
            }
            StorageChange::SchemasStaged(_) => return is_restoring,
            StorageChange::MetadataRestored { .. } if is_restoring => self.attempt = None,
            StorageChange::PartitionRestored(id, result)
                if !is_restoring && self.pending_restore(*id).is_some() =>
            {
                let restore = self.restores.get_mut(&id.topic).expect("it is pending");
                restore.finished.insert(id.partition, *result);
                self.results += 1;
                if restore.is_finished() {
                    self.pending_topics.remove(&id.topic);
                    self.pending_copies
                        .remove(&(restore.source.topic, id.topic));
                }
            }
            StorageChange::History(change) if change.is_independent() => return true,
            StorageChange::History(_) => {}
            StorageChange::TombstoneAdded(topic) => _ = self.tombstones.insert(*topic, at),
            StorageChange::TombstoneRemoved(topic) => _ = self.tombstones.remove(topic),
            StorageChange::Claimed(_)
            | StorageChange::RestoreRequested(_)
            | StorageChange::MetadataRestored { .. }
            | StorageChange::PartitionRestored(..) => return false,
        }
        self.revision += 1;
        true
    }

    fn add_restore(
        &mut self,
        request: &RestoreRequest,
        requested: RaftIndex,
        finished: BTreeMap<PartitionIndex, RestoredPartition>,
    ) {
        let restore = TopicRestore {
            source: RestoreSource {
                topic: request.source,
                until: request.until,
                requested,
                flushes: request.flushes,
            },
            partitions: request.partitions,
            finished,
        };
        if !restore.is_finished() {
            if request.source == request.topic {
                self.pending_topics.insert(request.topic);
            } else {
                self.pending_copies.insert((request.source, request.topic));
            }
        }
        self.results += restore.finished.len();
        self.restores.insert(request.topic, restore);
    }

    fn remove_restore(&mut self, topic: TopicId) {
        if let Some(restore) = self.restores.remove(&topic) {
            self.results -= restore.finished.len();
            self.pending_topics.remove(&topic);
            self.pending_copies.remove(&(restore.source.topic, topic));
        }
    }

    /// Records that the entry at `at` deleted a topic.
    pub(crate) fn remove_topic(&mut self, topic: TopicId, at: RaftIndex) {
        if self.claim.is_some() || self.restored_from.is_some() {
            self.tombstones.insert(topic, at);
        } else if !self.restores.contains_key(&topic) {
            // Nothing may change below cluster version 9, whose snapshot omits this state.
            return;
        }
        self.remove_restore(topic);
        // A deleted topic never flushes, so its copies use what it has already uploaded.
        for copy in self.copies_of(topic).collect::<Vec<_>>() {
            if let Some(restore) = self.restores.get_mut(&copy) {
                restore.source.flushes = false;
            }
        }
        self.revision += 1;
    }

    pub(crate) fn snapshot_bytes(&self) -> usize {
        self.tombstones.len() * TOMBSTONE_BYTES
            + self.restores.len() * RESTORE_BYTES
            + self.results * RESULT_BYTES
    }

    pub(crate) fn write(&self, out: &mut Writer) {
        out.u64(self.revision);
        out.u8(self.is_configured.into());
        for value in [self.claim, self.restored_from, self.attempt] {
            write_optional(out, value);
        }
        out.i64(self.first_producer_id.0);

        out.count(self.tombstones.len());
        for (topic, at) in &self.tombstones {
            out.raw(&topic.0);
            out.u64(at.0);
        }

        out.count(self.restores.len());
        for (topic, restore) in &self.restores {
            let request = RestoreRequest {
                topic: *topic,
                partitions: restore.partitions,
                source: restore.source.topic,
                until: restore.source.until,
                flushes: restore.source.flushes,
            };
            request.write(out);
            out.u64(restore.source.requested.0);
            out.count(restore.finished.len());
            for (partition, result) in &restore.finished {
                out.i32(partition.0);
                result.write(out);
            }
        }
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let mut state = Self {
            revision: from.u64("storage revision")?,
            is_configured: from.u8("store flag")? != 0,
            claim: read_optional(from, "token")?,
            restored_from: read_optional(from, "token")?,
            attempt: read_optional(from, "attempt")?,
            first_producer_id: ProducerId(from.i64("first producer id")?),
            ..Self::default()
        };
        for _ in 0..from.count(TOMBSTONE_BYTES, "tombstones")? {
            let topic = TopicId(from.array("topic id")?);
            state
                .tombstones
                .insert(topic, RaftIndex(from.u64("entry")?));
        }
        for _ in 0..from.count(RESTORE_BYTES, "restores")? {
            let request = RestoreRequest::read(from)?;
            let (requested, mut finished) = (RaftIndex(from.u64("entry")?), BTreeMap::new());
            for _ in 0..from.count(RESULT_BYTES, "restored partitions")? {
                let partition = PartitionIndex(from.i32("partition")?);
                finished.insert(partition, RestoredPartition::read(from)?);
            }
            state.add_restore(&request, requested, finished);
        }
        Ok(state)
    }
}
