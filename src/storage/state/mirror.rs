//! The replicated state of a mirrored partition (decision 43). Requires cluster version 16.

use ottla_base::ids::{Offset, ProducerId, Term};
use ottla_protocol::batch::BatchHeader;
use prost::{Message, Oneof};

use crate::extensions::read_extensions;
use crate::links::{FailoverPlan, ProducerIdRange};
use crate::state_codec::{Reader, StateError, Writer};

/// So many offsets without records are the gap of another cluster's failover.
const MIRRORED_GAP_MIN: i64 = 1 << 20;

/// What a partition knows about its source, and how far its promotion has come.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MirrorState {
    /// The source's leader epoch of the last batch, if it is known.
    #[prost(int32, optional, tag = "1")]
    pub last_epoch: Option<i32>,
    /// The source's leader epoch of the batches that follow.
    #[prost(int32, optional, tag = "2")]
    pub next_epoch: Option<i32>,
    /// The last batch with records.
    #[prost(message, optional, tag = "3")]
    pub last_batch: Option<BatchIdentity>,
    /// A time at which the mirror had all of the source's records, or at which it was empty.
    #[prost(int64, optional, tag = "4")]
    pub caught_up_at: Option<i64>,
    /// The number of offsets that the source deleted before they were mirrored.
    #[prost(int64, tag = "5")]
    pub missed_offsets: i64,
    /// The end of those offsets.
    #[prost(int64, tag = "6")]
    pub missed_until: i64,
    /// Whether the source may have removed tombstones or markers before they were mirrored.
    #[prost(bool, tag = "7")]
    pub is_stale: bool,
    /// How the source's log differs, once it no longer continues this one.
    #[prost(string, optional, tag = "8")]
    pub divergence: Option<String>,
    /// The latest promotion attempt that has sealed the partition.
    #[prost(uint64, optional, tag = "9")]
    pub sealed: Option<u64>,
    /// The term in which the partition was promoted, or 0.
    #[prost(uint64, tag = "10")]
    promoted_term: u64,
    #[prost(int64, tag = "11")]
    promoted_offset: i64,
    /// The source's lowest `delete.retention.ms` since the mirror was caught up, if it compacts.
    #[prost(int64, optional, tag = "12")]
    pub tombstones_ms: Option<i64>,
    /// An end offset that the source has had. It is updated only while the mirror is far behind.
    #[prost(int64, tag = "13")]
    pub source_end: i64,
    /// A leader epoch that the source has had. It is updated only after many elections.
    #[prost(int32, tag = "14")]
    pub source_epoch: i32,
    /// How the partition fails over, once that has begun.
    #[prost(message, optional, boxed, tag = "15")]
    pub failover: Option<Box<FailoverPlan>>,
    /// The offset after the last record that precedes the promotion.
    #[prost(int64, tag = "16")]
    pub records_end: i64,
    /// Set while the source's deletions are not followed. Requires cluster version 17.
    #[prost(message, optional, tag = "17")]
    pub hold: Option<Hold>,
}

/// The source deleted the last mirrored batch before it could be compared. If the source was rolled
/// back, the mirror has the only copy of some records.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Hold {
    /// The end of the records that are in doubt.
    #[prost(int64, tag = "1")]
    pub end: i64,
    /// When the doubt arose.
    #[prost(int64, tag = "2")]
    pub since: i64,
    /// The log start offset that the mirror gets when the hold ends.
    #[prost(int64, tag = "3")]
    pub log_start: i64,
}

/// Recognizes a batch when it is fetched again.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct BatchIdentity {
    /// The base offset.
    #[prost(int64, tag = "1")]
    pub offset: i64,
    /// The CRC, which compaction may change.
    #[prost(fixed32, tag = "2")]
    pub crc: u32,
    /// The producer id, which compaction keeps.
    #[prost(int64, tag = "3")]
    pub producer: i64,
    /// The number of records, which compaction may reduce.
    #[prost(int32, tag = "4")]
    pub record_count: i32,
    /// The highest timestamp, which changes only with the number of records.
    #[prost(int64, tag = "5")]
    pub max_timestamp: i64,
}

impl From<&BatchHeader> for BatchIdentity {
    fn from(header: &BatchHeader) -> Self {
        Self {
            offset: header.base_offset,
            crc: header.crc,
            producer: header.producer_id,
            record_count: header.record_count,
            max_timestamp: header.max_timestamp,
        }
    }
}

/// The end of mirroring.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Promotion {
    /// The first offset that a client writes.
    #[prost(int64, tag = "1")]
    pub offset: i64,
    /// The ids that may also belong to other producers than the source's.
    #[prost(message, repeated, tag = "2")]
    pub ambiguous_ids: Vec<ProducerIdRange>,
}

impl Promotion {
    pub(crate) fn forgets(&self, producer: ProducerId) -> bool {
        self.ambiguous_ids.iter().any(|it| it.contains(producer))
    }
}

/// Offsets that the source deleted before they were mirrored.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MissedOffsets {
    /// The mirror's log end offset.
    #[prost(int64, tag = "1")]
    pub start: i64,
    /// The source's log start offset.
    #[prost(int64, tag = "2")]
    pub end: i64,
}

/// A change to a mirrored partition.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum MirrorCommand {
    /// The following batches have this leader epoch at the source, or an unknown one if negative.
    #[prost(int32, tag = "1")]
    Epoch(i32),
    /// Sets [`MirrorState::caught_up_at`].
    #[prost(int64, tag = "2")]
    CaughtUp(i64),
    /// The source has deleted the records below this offset.
    #[prost(int64, tag = "3")]
    LogStart(i64),
    /// The source has deleted all mirrored records, and some more.
    #[prost(message, tag = "4")]
    Overtaken(MissedOffsets),
    /// Sets [`MirrorState::is_stale`].
    #[prost(message, tag = "5")]
    Stale(()),
    /// Sets [`MirrorState::divergence`].
    #[prost(string, tag = "6")]
    Diverged(String),
    /// Refuses the link's writes for this promotion attempt and all earlier ones.
    #[prost(uint64, tag = "7")]
    Seal(u64),
    /// Makes the partition writable.
    #[prost(message, tag = "8")]
    Promote(Promotion),
    /// Sets [`MirrorState::tombstones_ms`], or clears it if negative.
    #[prost(int64, tag = "9")]
    TombstonesMs(i64),
    /// Raises [`MirrorState::source_end`].
    #[prost(int64, tag = "10")]
    SourceEnd(i64),
    /// Raises [`MirrorState::source_epoch`].
    #[prost(int32, tag = "11")]
    SourceEpoch(i32),
    /// Seals the partition for good, and lets the plan's batches follow.
    #[prost(message, tag = "12")]
    FailOver(Box<FailoverPlan>),
    /// Makes a writable partition a mirror with this state.
    #[prost(message, tag = "13")]
    Demote(Box<MirrorState>),
    /// Begins or extends [`MirrorState::hold`].
    #[prost(message, tag = "14")]
    Hold(Hold),
    /// Ends the hold with this end, but not one that was extended since.
    #[prost(int64, tag = "15")]
    Release(i64),
}

#[derive(Clone, PartialEq, Eq, Message)]
struct StoredCommand {
    #[prost(
        oneof = "MirrorCommand",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15"
    )]
    command: Option<MirrorCommand>,
}

impl MirrorCommand {
    pub(crate) fn write(&self, out: &mut Writer) {
        out.raw(
            &StoredCommand {
                command: Some(self.clone()),
            }
            .encode_to_vec(),
        );
    }

    pub(crate) fn read(from: Reader<'_>) -> Result<Self, StateError> {
        let stored: StoredCommand = read_extensions(from)?;
        stored.command.ok_or(StateError::Invalid("mirror command"))
    }
}

impl MirrorState {
    /// Returns the term and the offset of the promotion.
    #[must_use]
    pub fn promotion(&self) -> Option<(Term, Offset)> {
        (self.promoted_term > 0).then_some((Term(self.promoted_term), Offset(self.promoted_offset)))
    }

    /// Returns whether a fetcher that knows of this promotion attempt may write.
    #[must_use]
    pub fn is_open_for(&self, attempt: u64) -> bool {
        self.promotion().is_none() && self.divergence.is_none() && self.sealed < Some(attempt)
    }

    /// Returns whether the batches of this attempt's failover may be written.
    #[must_use]
    pub fn is_failing_over(&self, attempt: u64) -> bool {
        self.promotion().is_none() && self.failover.is_some() && self.sealed == Some(attempt)
    }

    /// Returns whether a command of this attempt still applies. A delayed one does not.
    #[must_use]
    pub fn admits(&self, command: &MirrorCommand, attempt: u64) -> bool {
        match command {
            MirrorCommand::Demote(_) => self.sealed < Some(attempt),
            MirrorCommand::Promote(_) => self.sealed == Some(attempt),
            MirrorCommand::FailOver(_) => {
                self.promotion().is_none()
                    && self.failover.is_none()
                    && self.sealed <= Some(attempt)
            }
            _ => self.is_open_for(attempt),
        }
    }

    /// Lowers a log start offset that would reset consumers, and so make them skip new records. A gap
    /// is deleted only with a record that follows it, and so is the older log if the failover is
    /// later than `recent`.
    #[must_use]
    pub fn retained_from(&self, due: Offset, recent: Option<i64>) -> Offset {
        match (self.promotion().filter(|it| due <= it.1), &self.failover) {
            (None, _) => due,
            (Some((_, end)), None) if end.0 - self.records_end < MIRRORED_GAP_MIN => due,
            (_, Some(plan)) if recent.is_some_and(|it| it < plan.time_ms) => Offset(0),
            _ => due.min(Offset(self.records_end)),
        }
    }

    /// Returns whether offsets without records never had any, because a failover has skipped them.
    #[must_use]
    pub fn has_skipped(&self, offsets: std::ops::Range<i64>) -> bool {
        let is_own =
            |it: &FailoverPlan| it.mirrored_end <= offsets.start && offsets.start < it.gap_end;
        // The protocol does not carry the failovers of other clusters, so only their size shows them.
        self.failover.as_deref().is_some_and(is_own)
            || offsets.end - offsets.start >= MIRRORED_GAP_MIN
    }

    /// Returns the log start offset that follows from the source's, unless a hold defers it.
    fn follow_deletion(&mut self, log_start: i64) -> Option<Offset> {
        match &mut self.hold {
            Some(hold) => hold.log_start = hold.log_start.max(log_start),
            None => return Some(Offset(log_start)),
        }
        None
    }

    pub(crate) fn apply_batch(&mut self, header: &BatchHeader) {
        self.last_epoch = self.next_epoch;
        if header.record_count > 0 && !header.is_control() {
            self.last_batch = Some(header.into());
            self.records_end = header.next_offset();
        }
    }

    /// Returns the new log start offset, if the command deletes records.
    pub(crate) fn apply(&mut self, command: &MirrorCommand, term: Term) -> Option<Offset> {
        match command {
            MirrorCommand::Epoch(epoch) => self.next_epoch = Some(*epoch).filter(|it| *it >= 0),
            MirrorCommand::CaughtUp(at) => self.caught_up_at = Some(*at),
            MirrorCommand::LogStart(offset) => return self.follow_deletion(*offset),
            MirrorCommand::Hold(hold) => self.hold = Some(*hold),
            MirrorCommand::Release(end) => {
                let released = self.hold.take_if(|it| it.end == *end);
                return released.map(|it| Offset(it.log_start));
            }
            MirrorCommand::TombstonesMs(ms) => self.tombstones_ms = Some(*ms).filter(|it| *it >= 0),
            MirrorCommand::Overtaken(missed) => {
                self.missed_offsets += (missed.end - missed.start.max(self.missed_until)).max(0);
                self.missed_until = self.missed_until.max(missed.end);
                (self.last_epoch, self.next_epoch, self.last_batch) = (None, None, None);
                return self.follow_deletion(missed.start);
            }
            MirrorCommand::SourceEnd(end) => self.source_end = self.source_end.max(*end),
            MirrorCommand::SourceEpoch(epoch) => self.source_epoch = self.source_epoch.max(*epoch),
            MirrorCommand::FailOver(plan) => {
                (self.sealed, self.failover) = (Some(plan.attempt), Some(plan.clone()))
            }
            MirrorCommand::Demote(state) => self.clone_from(state),
            MirrorCommand::Stale(()) => self.is_stale = true,
            MirrorCommand::Diverged(how) => self.divergence = Some(how.clone()),
            MirrorCommand::Seal(attempt) => self.sealed = self.sealed.max(Some(*attempt)),
            MirrorCommand::Promote(it) => {
                (self.promoted_term, self.promoted_offset) = (term.0, it.offset);
                // The records stay, and local retention takes over.
                self.hold = None;
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_deletes_a_gap_only_with_a_record_that_follows_it() {
        const END: i64 = 1 << 30;
        for (failed_over_at, records_end, retained) in [
            (Some(101), 80, [0, 0, END + 1]),
            (Some(100), 80, [40, 80, END + 1]),
            (None, 80, [40, 80, END + 1]),
            (None, END - 1, [40, END, END + 1]),
        ] {
            let plan = |time_ms| {
                Box::new(FailoverPlan {
                    time_ms,
                    ..Default::default()
                })
            };
            let state = MirrorState {
                promoted_term: 1,
                promoted_offset: END,
                records_end,
                failover: failed_over_at.map(plan),
                ..Default::default()
            };
            assert_eq!(
                [40, END, END + 1].map(|it| state.retained_from(Offset(it), Some(100)).0),
                retained
            );
        }
    }

    #[test]
    fn delayed_commands_of_earlier_attempts_are_refused() {
        let fail_over = |attempt| {
            MirrorCommand::FailOver(Box::new(FailoverPlan {
                attempt,
                ..Default::default()
            }))
        };
        let demote = MirrorCommand::Demote(Box::new(MirrorState {
            sealed: Some(7),
            ..Default::default()
        }));
        let promote = MirrorCommand::Promote(Promotion::default());
        let history = [
            (fail_over(0), 0),
            (promote.clone(), 0),
            (demote, 7),
            (fail_over(8), 8),
            (promote, 8),
        ];
        let mut state = MirrorState::default();
        for (index, (command, attempt)) in history.iter().enumerate() {
            assert!(state.admits(command, *attempt));
            state.apply(command, Term(1));
            assert!(!state.is_open_for(*attempt));
            assert!(history[..index].iter().all(|it| !state.admits(&it.0, it.1)));
        }
    }
}
