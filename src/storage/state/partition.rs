//! The state machine of a topic partition, which tracks the log start offset, producers,
//! transactions, compaction, share groups and the archive.
//!
//! The log start offset only moves forward. Retention and `DeleteRecords` advance it by proposing
//! replicated commands.

use bytes::Bytes;
use ottla_base::ids::{Offset, ProducerId, Term, Timestamp};
use ottla_base::sync::order;
use ottla_log::cleaned::CompactionTarget;
use ottla_protocol::marker::Marker;
use ottla_protocol::record::read_records;
use prost::Message;

use crate::archive::{
    ArchiveCommand, ArchiveKind, ArchiveMarks, ArchiveState, Head, RestorePhase, Upload,
};
use crate::compaction::{
    CompactionState, read_compaction_pass, read_completed_pass, write_compaction_pass,
};
use crate::extensions::{finish_snapshot, read_extensions};
use crate::last_values::LastValues;
use crate::mirror::{MirrorCommand, MirrorState};
use crate::producer_state::{ExpiredProducer, ProducerState};
use crate::queues::{QueueCommand, QueueStates, StoredQueue};
use crate::state_codec::{Reader, StateError, Writer};
use crate::tables::{TableCommand, TableProgress};
use crate::transaction_state::{TransactionOffsets, TransactionState};
use crate::{CommittedEntry, MachineError, Payload, StateMachine};

/// The state of a partition that is encoded with Protocol Buffers. Never reuse a field number, and
/// use `BTreeMap` for maps, so that equal states give equal bytes.
#[derive(Clone, PartialEq, Eq, prost::Message)]
struct PartitionExtensions {
    /// The delivery state of the share groups. Requires cluster version 7.
    #[prost(message, repeated, tag = "1")]
    queues: Vec<StoredQueue>,
    /// The encoded state of the archive. Requires cluster version 9.
    #[prost(bytes = "vec", tag = "2")]
    archive: Vec<u8>,
    /// The state of a mirror. Requires cluster version 16.
    #[prost(bytes = "vec", optional, tag = "3")]
    mirror: Option<Vec<u8>>,
    /// The progress of the topic's table. Requires cluster version 17.
    #[prost(message, optional, boxed, tag = "4")]
    table: Option<Box<TableProgress>>,
}

const SNAPSHOT_VERSION: u8 = 1;
/// The snapshot version for coordinator partitions, which adds the latest value of each key.
const COORDINATOR_SNAPSHOT_VERSION: u8 = 2;

/// The snapshot version for partitions with transaction state. Requires cluster version 2.
const TRANSACTIONS_SNAPSHOT_VERSION: u8 = 3;
/// The snapshot version for compacted partitions, which also includes the transaction state.
/// Requires cluster version 3.
const COMPACTION_SNAPSHOT_VERSION: u8 = 4;

/// The maximum decompressed size of a batch in a coordinator partition. Only brokers write these
/// batches, and they do not compress them.
const UNPACKED_BYTES_MAX: usize = 256 << 20;

/// Producer state up to this size never defers a checkpoint, because writing it costs no more than
/// the checkpoint's sync.
const SMALL_STATE_BYTES: u64 = 16 << 10;

// Command tags are persisted and must never be reused.
const LOG_START: u8 = 1;
const EXPIRE_PRODUCERS: u8 = 2;
const CLEAN: u8 = 3;
const CLEANED: u8 = 4;
/// Requires cluster version 7.
const QUEUE: u8 = 5;
/// Requires cluster version 9.
const ARCHIVE: u8 = 6;
/// Requires cluster version 16.
const MIRROR: u8 = 7;
/// Requires cluster version 17.
const TABLE: u8 = 8;

/// The maximum number of producers in one [`Command::ExpireProducers`].
pub const EXPIRED_MAX: usize = 10_000;

/// A replicated command for a partition's state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Advances the log start offset, which deletes the records below it. The offset must not
    /// exceed the high watermark. An offset below the current log start offset has no effect.
    LogStart(Offset),
    /// Removes the state of idle producers.
    ExpireProducers(Vec<ExpiredProducer>),
    /// Makes every replica run a compaction pass on its log.
    Clean(CompactionTarget),
    /// Records that all replicas had compacted up to the given offset at the given time.
    Cleaned(Offset, Timestamp),
    /// Changes the delivery state of share groups.
    Queue(QueueCommand),
    /// Changes the partition's objects in the object store.
    Archive(Box<ArchiveCommand>),
    /// Changes the state of a mirror.
    Mirror(MirrorCommand),
    /// Changes the progress of the topic's table.
    Table(TableCommand),
}

impl Command {
    /// Encodes the command for the log.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        match self {
            Self::LogStart(offset) => {
                let mut out = Writer::tagged(LOG_START);
                out.i64(offset.0);
                out.finish()
            }
            Self::Clean(cleaning) => {
                let mut out = Writer::tagged(CLEAN);
                write_compaction_pass(*cleaning, &mut out);
                out.finish()
            }
            Self::Cleaned(upto, at) => {
                let mut out = Writer::tagged(CLEANED);
                out.i64(upto.0);
                out.i64(at.0);
                out.finish()
            }
            Self::Queue(command) => {
                let mut out = Writer::tagged(QUEUE);
                command.write(&mut out);
                out.finish()
            }
            Self::Mirror(command) => {
                let mut out = Writer::tagged(MIRROR);
                command.write(&mut out);
                out.finish()
            }
            Self::Table(command) => finish_snapshot(Writer::tagged(TABLE), command),
            Self::Archive(command) => {
                let mut out = Writer::tagged(ARCHIVE);
                command.write(&mut out);
                out.finish()
            }
            Self::ExpireProducers(expired) => {
                let mut out = Writer::tagged(EXPIRE_PRODUCERS);
                out.count(expired.len());
                for ExpiredProducer { producer, last } in expired {
                    out.i64(producer.0);
                    out.i64(last.0);
                }
                out.finish()
            }
        }
    }

    /// Decodes a command.
    ///
    /// # Errors
    /// Returns an error if the command is corrupt or was written by a newer release.
    pub fn decode(bytes: &[u8]) -> Result<Self, StateError> {
        let mut from = Reader::new(bytes);
        let command = match from.u8("command")? {
            LOG_START => match from.i64("log start")? {
                offset if offset < 0 => return Err(StateError::Invalid("log start")),
                offset => Self::LogStart(Offset(offset)),
            },
            EXPIRE_PRODUCERS => {
                let count = from.count(16, "expired producers")?;
                let mut expired = Vec::with_capacity(count);
                for _ in 0..count {
                    let producer = ProducerId(from.i64("producer id")?);
                    expired.push(ExpiredProducer {
                        producer,
                        last: Offset(from.i64("last offset")?),
                    });
                }
                Self::ExpireProducers(expired)
            }
            CLEAN => Self::Clean(read_compaction_pass(&mut from)?),
            CLEANED => read_completed_pass(&mut from).map(|(upto, at)| Self::Cleaned(upto, at))?,
            QUEUE => return QueueCommand::read(from).map(Self::Queue),
            MIRROR => return MirrorCommand::read(from).map(Self::Mirror),
            TABLE => return read_extensions(from).map(Self::Table),
            ARCHIVE => return Ok(Self::Archive(ArchiveCommand::read(from)?.into())),
            tag => {
                return Err(StateError::Newer {
                    what: "partition command",
                    number: tag.into(),
                });
            }
        };
        from.end()?;
        Ok(command)
    }
}

/// The state machine of a topic partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionState {
    log_start: Offset,
    producers: ProducerState,
    /// The transaction state, which is always empty in a coordinator partition.
    transactions: TransactionState,
    compaction: CompactionState,
    /// The latest value of each key. Present only in a coordinator partition.
    values: Option<Box<LastValues>>,
    queues: QueueStates,
    /// Boxed, because most partitions never have an archive.
    archive: Option<Box<ArchiveState>>,
    mirror: Option<Box<MirrorState>>,
    table: Option<Box<TableProgress>>,
}

impl PartitionState {
    /// Creates the state machine for a coordinator partition, which keeps the latest value of each
    /// key.
    #[must_use]
    pub fn coordinator() -> Self {
        Self {
            values: Some(Box::default()),
            ..Self::default()
        }
    }

    /// Returns the latest value of each key, or `None` if this is not a coordinator partition.
    #[must_use]
    pub fn values(&self) -> Option<&LastValues> {
        self.values.as_deref()
    }

    /// Returns the log start offset, which is the first offset that clients may read.
    #[must_use]
    pub const fn log_start(&self) -> Offset {
        self.log_start
    }

    /// Returns the state of the partition's idempotent producers.
    #[must_use]
    pub const fn producers(&self) -> &ProducerState {
        &self.producers
    }

    /// Returns the partition's transaction state.
    #[must_use]
    pub const fn transactions(&self) -> &TransactionState {
        &self.transactions
    }

    /// Returns the partition's compaction state.
    #[must_use]
    pub const fn compaction(&self) -> &CompactionState {
        &self.compaction
    }

    /// Returns the delivery state of the partition's share groups.
    #[must_use]
    pub const fn queues(&self) -> &QueueStates {
        &self.queues
    }

    /// Returns the state of the partition's archive, if it has ever had one or was restored.
    #[must_use]
    pub fn archive(&self) -> Option<&ArchiveState> {
        self.archive.as_deref()
    }

    /// Returns what a restore needs of the partition, if it has ever had an archive.
    #[must_use]
    pub fn head(&self) -> Option<Head> {
        let archive = self.archive()?;
        let mut values = Writer::default();
        self.values.iter().for_each(|it| it.write(&mut values));
        Some(Head {
            kind: archive.kind,
            revision: archive.revision,
            log_start: self.log_start.0,
            manifest: archive.manifest.clone(),
            flushed_for: archive.flushed_for,
            queues: self.queues.to_stored(),
            values: values.finish(),
            obsolete: archive.ledger.as_ref().map(|it| it.obsolete()),
            is_partial: archive.is_partial(self.log_start),
        })
    }

    /// Returns the state of a partition that a cluster link has written.
    #[must_use]
    pub fn mirror(&self) -> Option<&MirrorState> {
        self.mirror.as_deref()
    }

    /// Returns the partition's progress in the topic's latest table.
    #[must_use]
    pub fn table(&self) -> Option<&TableProgress> {
        self.table.as_deref()
    }

    /// Returns whether only a cluster link may write to the partition.
    #[must_use]
    pub fn is_mirror(&self) -> bool {
        self.mirror().is_some_and(|it| it.promotion().is_none())
    }

    fn apply_mirror(&mut self, command: &MirrorCommand, term: Term) {
        let mirror = self.mirror.get_or_insert_default();
        if mirror.promotion().is_some() && !matches!(command, MirrorCommand::Demote(_)) {
            return;
        }
        let is_held = mirror.hold.is_some();
        if let Some(log_start) = mirror.apply(command, term) {
            self.move_log_start(log_start);
        }
        match command {
            // The records stay, so their aborts must. The link has ended the open transactions.
            MirrorCommand::Overtaken(_) if is_held => {
                self.producers = Default::default();
                self.transactions.forget_all();
            }
            MirrorCommand::Overtaken(_) => {
                // The markers of the open transactions may be among the missed offsets.
                (self.producers, self.transactions) = Default::default();
            }
            MirrorCommand::Promote(promotion) => {
                for (producer, last) in self.expirable() {
                    if promotion.forgets(producer) {
                        self.expire(ExpiredProducer { producer, last });
                    }
                }
            }
            _ => {}
        }
    }

    fn touch_archive(&mut self) {
        self.archive.iter_mut().for_each(|it| it.touch());
    }

    fn move_log_start(&mut self, offset: Offset) {
        self.log_start = self.log_start.max(offset);
        self.queues.trim(self.log_start);
        if let Some(archive) = &mut self.archive {
            archive.trim(self.log_start);
        }
    }

    fn apply_archive(&mut self, mut command: ArchiveCommand, term: Term) -> Result<(), StateError> {
        if let ArchiveCommand::Restored(restoration) = &mut command
            && self.archive_marks().restore != RestorePhase::Finished
        {
            self.queues = QueueStates::from_stored(std::mem::take(&mut restoration.queues))?;
            self.queues.truncate(Offset(restoration.end));
        }
        let archive = self.archive.get_or_insert_default();
        let log_start = archive.apply(command, term, self.log_start);
        if log_start > self.log_start {
            self.move_log_start(log_start);
        }
        Ok(())
    }

    /// Adds an object to the manifest of this replica only. Used only by a planted bug.
    pub fn add_unchecked_upload(&mut self, upload: Upload) {
        let log_start = self.log_start;
        self.archive.get_or_insert_default().add(upload, log_start);
    }

    /// Moves the local start offset of this replica only. Used only by a planted bug.
    pub fn force_local_start(&mut self, offset: Offset) {
        let archive = self.archive.get_or_insert_default();
        archive.local_start = archive.local_start.max(offset.0);
    }

    /// Returns the producers that may expire once they are idle, each with the offset of its last
    /// batch or marker.
    #[must_use]
    pub fn expirable(&self) -> Vec<(ProducerId, Offset)> {
        let plain = self
            .producers
            .last_batches()
            .filter(|(id, _)| self.transactions.producer(*id).is_none());
        plain
            .chain(
                self.transactions
                    .producers()
                    .filter_map(|(id, _)| Some((id, self.idle_since(id)?))),
            )
            .collect()
    }

    /// Returns the offset of a producer's last batch or marker, or `None` while the producer has an
    /// open transaction.
    fn idle_since(&self, id: ProducerId) -> Option<Offset> {
        match self.transactions.producer(id) {
            Some(producer) if producer.open.is_some() => None,
            known => known
                .map(|producer| producer.last_offset)
                .max(self.producers.last_batch(id)),
        }
    }

    fn expire(&mut self, ExpiredProducer { producer, last }: ExpiredProducer) {
        if self.idle_since(producer) == Some(last) {
            self.transactions.forget(producer);
            let sequences = self
                .producers
                .last_batch(producer)
                .map(|last| ExpiredProducer { producer, last });
            self.producers.expire(sequences.as_slice());
        }
    }

    /// Discards the list of aborted transactions. Used only by a planted bug.
    pub fn forget_aborted(&mut self) {
        self.transactions.forget_aborted();
    }

    /// Discards the record states of all share groups. Used only by a planted bug.
    pub fn forget_queue_runs(&mut self) {
        self.queues.forget_runs();
    }
}

impl StateMachine for PartitionState {
    type Lock = order::Partition;

    fn apply(&mut self, entry: CommittedEntry<'_>) -> Result<(), MachineError> {
        match entry.payload {
            Payload::Records { header, batch } => {
                if let Some(values) = &mut self.values {
                    apply_records(values, batch.ok_or(MachineError::Records)?)?;
                    self.touch_archive();
                } else if header.is_control() {
                    let marker = batch
                        .and_then(Marker::decode)
                        .ok_or(MachineError::Control)?;
                    self.transactions.apply(header, Some(marker));
                } else if header.is_transactional() {
                    self.transactions.apply(header, None);
                }
                self.producers.apply(header);
                if let Some(mirror) = self.mirror.as_mut().filter(|it| it.promotion().is_none()) {
                    mirror.apply_batch(header);
                    // A gap may have had any producer's latest sequence number.
                    if header.record_count == 0 || header.producer_id == i64::MAX {
                        self.producers = ProducerState::default();
                    }
                }
            }
            Payload::Command(bytes) => {
                match Command::decode(bytes).map_err(MachineError::Command)? {
                    Command::LogStart(offset) => self.move_log_start(offset),
                    Command::Mirror(command) => self.apply_mirror(&command, entry.id.term),
                    Command::Table(command) => self.table.get_or_insert_default().apply(command),
                    Command::Queue(command) => {
                        self.queues.apply(command, self.log_start);
                        self.touch_archive();
                    }
                    Command::Archive(command) => self
                        .apply_archive(*command, entry.id.term)
                        .map_err(MachineError::Command)?,
                    Command::ExpireProducers(expired) => {
                        expired.into_iter().for_each(|it| self.expire(it))
                    }
                    // A leader with stale configs must not compact what is partly in the store.
                    Command::Clean(_)
                        if self
                            .archive()
                            .is_some_and(|it| it.kind() == ArchiveKind::Tiered) => {}
                    Command::Clean(cleaning) => self.compaction.schedule_pass(cleaning),
                    Command::Cleaned(upto, at) => self.compaction.record_completed_pass(upto, at),
                }
            }
            Payload::Blank => {}
        }
        Ok(())
    }

    fn reads_records(&self) -> bool {
        self.values.is_some()
    }

    fn log_start(&self) -> Offset {
        self.log_start
    }

    fn transaction_marks(&self) -> TransactionOffsets {
        self.transactions.marks()
    }

    fn archive_marks(&self) -> ArchiveMarks {
        self.archive().map(ArchiveState::marks).unwrap_or_default()
    }

    fn snapshot_size_hint(&self) -> u64 {
        let producers = self.producers.snapshot_bytes()
            + self.transactions.snapshot_bytes()
            + self.queues.snapshot_bytes();
        let producers = if producers > SMALL_STATE_BYTES {
            producers
        } else {
            0
        };
        producers + self.values.as_ref().map_or(0, |values| values.bytes())
    }

    fn snapshot(&self) -> Bytes {
        let version = match &self.values {
            Some(_) => COORDINATOR_SNAPSHOT_VERSION,
            None if self.compaction != CompactionState::default() => COMPACTION_SNAPSHOT_VERSION,
            None if self.transactions.is_empty() => SNAPSHOT_VERSION,
            None => TRANSACTIONS_SNAPSHOT_VERSION,
        };

        let mut out = Writer::tagged(version);
        out.i64(self.log_start.0);
        self.producers.write(&mut out);
        if let Some(values) = &self.values {
            values.write(&mut out);
        }
        if version >= TRANSACTIONS_SNAPSHOT_VERSION {
            self.transactions.write(&mut out);
        }
        if version == COMPACTION_SNAPSHOT_VERSION {
            self.compaction.write(&mut out);
        }
        let queues = self.queues.to_stored();
        let archive = self.archive().map(Message::encode_to_vec);
        let archive = archive.unwrap_or_default();
        let mirror = self.mirror().map(Message::encode_to_vec);
        finish_snapshot(
            out,
            &PartitionExtensions {
                queues,
                archive,
                mirror,
                table: self.table.clone(),
            },
        )
    }

    fn restore(snapshot: &[u8]) -> Result<Self, MachineError> {
        let read = || {
            let mut from = Reader::new(snapshot);
            let version = from.u8("version")?;
            let has_values = match version {
                SNAPSHOT_VERSION | TRANSACTIONS_SNAPSHOT_VERSION | COMPACTION_SNAPSHOT_VERSION => {
                    false
                }
                COORDINATOR_SNAPSHOT_VERSION => true,
                number => {
                    return Err(StateError::Newer {
                        what: "version",
                        number: number.into(),
                    });
                }
            };

            let log_start = Offset(from.i64("log start")?);
            let producers = ProducerState::read(&mut from)?;
            let values = if has_values {
                Some(Box::new(LastValues::read(&mut from)?))
            } else {
                None
            };
            let transactions = match version {
                TRANSACTIONS_SNAPSHOT_VERSION | COMPACTION_SNAPSHOT_VERSION => {
                    TransactionState::read(&mut from)?
                }
                _ => TransactionState::default(),
            };
            let compaction = match version {
                COMPACTION_SNAPSHOT_VERSION => CompactionState::read(&mut from)?,
                _ => CompactionState::default(),
            };
            let extensions: PartitionExtensions = read_extensions(from)?;
            let archive = Some(&extensions.archive).filter(|bytes| !bytes.is_empty());
            let archive = archive.map(|bytes| read_extensions(Reader::new(bytes)));
            let mirror = extensions
                .mirror
                .map(|bytes| read_extensions(Reader::new(&bytes)));
            Ok(Self {
                log_start,
                producers,
                transactions,
                compaction,
                values,
                archive: archive.transpose()?.map(Box::new),
                mirror: mirror.transpose()?.map(Box::new),
                table: extensions.table,
                queues: QueueStates::from_stored(extensions.queues)?,
            })
        };
        read().map_err(MachineError::Snapshot)
    }
}

/// Applies a batch of coordinator records to `values`. Applies nothing if any record cannot be
/// decoded.
fn apply_records(values: &mut LastValues, batch: &Bytes) -> Result<(), MachineError> {
    let unreadable = |error: &dyn std::fmt::Display| MachineError::Unreadable(error.to_string());
    let records = read_records(batch, UNPACKED_BYTES_MAX).map_err(|error| unreadable(&error))?;
    let records: Vec<_> = records
        .collect::<Result<_, _>>()
        .map_err(|error| unreadable(&error))?;
    for record in records {
        // Coordinators ignore records without a key.
        if let Some(key) = &record.key {
            values.put(key, record.value.as_deref());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
