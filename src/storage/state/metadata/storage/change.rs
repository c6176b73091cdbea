//! The controller record that changes the storage state, and its encoding.

use ottla_base::ids::{Offset, PartitionId, PartitionIndex, ProducerId, Timestamp, TopicId};
use prost::Message;

use super::history_change::{HistoryChange, StoredChange};
use crate::extensions::read_extensions;
use crate::schemas::SchemaItem;
use crate::state_codec::{Reader, StateError, Writer};

// Tags are persisted and must never be reused.
const CONFIGURED: u8 = 1;
const CLAIMED: u8 = 2;
const RESTORE_BEGUN: u8 = 3;
const RESTORE_REQUESTED: u8 = 4;
const SCHEMAS_STAGED: u8 = 5;
const METADATA_RESTORED: u8 = 6;
const PARTITION_RESTORED: u8 = 7;
const TOMBSTONE_ADDED: u8 = 8;
const TOMBSTONE_REMOVED: u8 = 9;
const HISTORY: u8 = 10;

/// How the restore of a partition ended. The discriminants are persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreOutcome {
    /// The partition has the records of its archive.
    Restored = 1,
    /// The store has no archive of the partition, which is therefore empty.
    NoBackup = 2,
    /// The time of a copy is before records that compaction has removed.
    Compacted = 3,
}

/// The result of restoring a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoredPartition {
    /// The log start offset.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
    /// The highest timestamp, or -1 if there is none.
    pub newest: Timestamp,
    /// How the restore ended.
    pub outcome: RestoreOutcome,
}

impl RestoredPartition {
    pub(super) fn write(&self, out: &mut Writer) {
        out.i64(self.start.0);
        out.i64(self.end.0);
        out.i64(self.newest.0);
        out.u8(self.outcome as u8);
    }

    pub(super) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        Ok(Self {
            start: Offset(from.i64("start offset")?),
            end: Offset(from.i64("end offset")?),
            newest: Timestamp(from.i64("timestamp")?),
            outcome: match from.u8("restore outcome")? {
                1 => RestoreOutcome::Restored,
                2 => RestoreOutcome::NoBackup,
                3 => RestoreOutcome::Compacted,
                number => {
                    let (what, number) = ("restore outcome", number.into());
                    return Err(StateError::Newer { what, number });
                }
            },
        })
    }
}

/// Marks a new topic as restoring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreRequest {
    /// The new topic.
    pub topic: TopicId,
    /// The number of partitions to restore.
    pub partitions: i32,
    /// The topic whose directory is read.
    pub source: TopicId,
    /// The time at which a copy ends.
    pub until: Option<Timestamp>,
    /// Whether the source's leaders first upload what they have.
    pub flushes: bool,
}

impl RestoreRequest {
    pub(super) fn write(&self, out: &mut Writer) {
        out.raw(&self.topic.0);
        out.i32(self.partitions);
        out.raw(&self.source.0);
        write_optional(out, self.until.map(|until| until.0.cast_unsigned()));
        out.u8(self.flushes.into());
    }

    pub(super) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        Ok(Self {
            topic: TopicId(from.array("topic id")?),
            partitions: from.i32("partitions")?,
            source: TopicId(from.array("source topic id")?),
            until: read_optional(from, "time")?.map(|until| Timestamp(until.cast_signed())),
            flushes: from.u8("flush flag")? != 0,
        })
    }
}

/// A change to the storage state. Requires cluster version 9.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StorageChange {
    /// A broker has an object store.
    Configured,
    /// The cluster owns the prefix with this token.
    Claimed(u64),
    /// A cluster restore began, or began again. The cluster no longer owns a prefix.
    RestoreBegun {
        /// The token of the cluster that wrote the backup.
        backup: u64,
        /// A random number that identifies this attempt.
        attempt: u64,
        /// The lowest producer id that may be assigned from now on.
        first_producer_id: ProducerId,
    },
    /// A topic that the same entry created is to be filled from the store.
    RestoreRequested(RestoreRequest),
    /// A part of the backup's schema registry, which takes effect with `MetadataRestored`.
    SchemasStaged(Vec<SchemaItem>),
    /// All metadata of a cluster restore is committed.
    MetadataRestored {
        /// The backup's highest share group subscription epoch.
        last_epoch: u64,
    },
    /// A partition has been filled and may serve clients.
    PartitionRestored(PartitionId, RestoredPartition),
    /// The backup has a deleted topic whose objects may still exist.
    TombstoneAdded(TopicId),
    /// A deleted topic's objects are gone.
    TombstoneRemoved(TopicId),
    /// Requires cluster version 11.
    History(Box<HistoryChange>),
}

impl StorageChange {
    pub(crate) fn write(&self, out: &mut Writer) {
        match self {
            Self::Configured => out.u8(CONFIGURED),
            Self::Claimed(token) => {
                out.u8(CLAIMED);
                out.u64(*token);
            }
            Self::RestoreBegun {
                backup,
                attempt,
                first_producer_id,
            } => {
                out.u8(RESTORE_BEGUN);
                out.u64(*backup);
                out.u64(*attempt);
                out.i64(first_producer_id.0);
            }
            Self::RestoreRequested(request) => {
                out.u8(RESTORE_REQUESTED);
                request.write(out);
            }
            Self::SchemasStaged(items) => {
                out.u8(SCHEMAS_STAGED);
                out.count(items.len());
                items.iter().for_each(|item| item.write(out));
            }
            Self::MetadataRestored { last_epoch } => {
                out.u8(METADATA_RESTORED);
                out.u64(*last_epoch);
            }
            Self::PartitionRestored(id, restored) => {
                out.u8(PARTITION_RESTORED);
                out.raw(&id.topic.0);
                out.i32(id.partition.0);
                restored.write(out);
            }
            Self::History(change) => {
                out.u8(HISTORY);
                let change = Some(HistoryChange::clone(change));
                write_message(out, &StoredChange { change });
            }
            Self::TombstoneAdded(topic) => {
                out.u8(TOMBSTONE_ADDED);
                out.raw(&topic.0);
            }
            Self::TombstoneRemoved(topic) => {
                out.u8(TOMBSTONE_REMOVED);
                out.raw(&topic.0);
            }
        }
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        Ok(match from.u8("storage change")? {
            CONFIGURED => Self::Configured,
            CLAIMED => Self::Claimed(from.u64("token")?),
            RESTORE_BEGUN => Self::RestoreBegun {
                backup: from.u64("token")?,
                attempt: from.u64("attempt")?,
                first_producer_id: ProducerId(from.i64("first producer id")?),
            },
            RESTORE_REQUESTED => Self::RestoreRequested(RestoreRequest::read(from)?),
            SCHEMAS_STAGED => Self::SchemasStaged(
                (0..from.count(6, "registry items")?)
                    .map(|_| SchemaItem::read(from))
                    .collect::<Result<_, _>>()?,
            ),
            METADATA_RESTORED => Self::MetadataRestored {
                last_epoch: from.u64("subscription epoch")?,
            },
            PARTITION_RESTORED => {
                let topic = TopicId(from.array("topic id")?);
                let partition = PartitionIndex(from.i32("partition")?);
                let id = PartitionId { topic, partition };
                Self::PartitionRestored(id, RestoredPartition::read(from)?)
            }
            HISTORY => {
                let change = read_message::<StoredChange>(from)?.change;
                Self::History(change.ok_or(StateError::CutShort("storage change"))?.into())
            }
            TOMBSTONE_ADDED => Self::TombstoneAdded(TopicId(from.array("topic id")?)),
            TOMBSTONE_REMOVED => Self::TombstoneRemoved(TopicId(from.array("topic id")?)),
            number => {
                let (what, number) = ("storage change", number.into());
                return Err(StateError::Newer { what, number });
            }
        })
    }
}

pub(super) fn write_message(out: &mut Writer, message: &impl Message) {
    let bytes = message.encode_to_vec();
    out.count(bytes.len());
    out.raw(&bytes);
}

pub(super) fn read_message<M: Message + Default>(from: &mut Reader<'_>) -> Result<M, StateError> {
    read_extensions(Reader::new(from.bytes("storage history")?))
}

pub(super) fn write_optional(out: &mut Writer, value: Option<u64>) {
    out.u8(value.is_some().into());
    value.into_iter().for_each(|value| out.u64(value));
}

pub(super) fn read_optional(
    from: &mut Reader<'_>,
    what: &'static str,
) -> Result<Option<u64>, StateError> {
    match from.u8(what)? {
        0 => Ok(None),
        _ => from.u64(what).map(Some),
    }
}
