//! Online repair: rewrites corrupt entries from another replica's log while the local log is in
//! use.
//!
//! By Raft's Log Matching Property, a term and index identify a unique entry, and two logs that
//! share an entry also share all earlier entries. The local log knows the term and index of an
//! entry at or after the end of the corrupt range: the [`RepairableRange::witness`]. Any replica
//! that has the witness therefore also has the original entries, which are written back in place,
//! byte for byte.
//!
//! A crash at any point leaves each sector either unchanged or correct. Any remaining corruption is
//! detected and repaired again.
//!
//! # Invariants
//! - `lost-stays-lost`: a readable entry is never changed, and no offset is ever assigned to a
//!   different record. The entries from the other replica must start and end exactly at the bounds
//!   of the corrupt range (CRC, length, offset, index and term are checked).
//! - Repaired bytes are synced and read back before any of them are served.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::{LogId, RaftIndex, Term};
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES};

use crate::disk::DiskFile;
use crate::entry::{
    EntryFault, MIN_ENTRY_BYTES, RaftEntryKind, SegmentPoint, is_intact, kind_of, term_of,
};
use crate::error::{CorruptRange, LogError};
use crate::partition_log::{CorruptionHandler, Log};
use crate::segment::{CorruptSpan, Segment};

/// The length of the header prefix that an entry's CRC does not cover: base offset, length, epoch,
/// magic and the CRC itself.
const OUTSIDE_CRC: usize = 21;

/// An error from repairing a log with another replica's entries.
#[derive(Debug, thiserror::Error)]
pub enum OnlineRepairError {
    /// The fetched entries do not match the corrupt range. Nothing was written.
    #[error("the fetched data does not match the corrupt range at entry {at}: {why}")]
    Unfit {
        /// The index of the first mismatching entry.
        at: RaftIndex,
        /// A description of the mismatch.
        why: String,
    },
    /// A locally readable entry differs from the other replica's entry. The replicas have diverged,
    /// which disk corruption cannot explain.
    #[error("replica-divergence: entry {0} is readable locally but differs on the other replica")]
    Differs(RaftIndex),
    /// The corrupt range no longer exists, because it was truncated, deleted or repaired.
    #[error("the corrupt range no longer exists")]
    Gone,
    /// An operation on the local log failed.
    #[error(transparent)]
    Log(#[from] LogError),
}

impl From<io::Error> for OnlineRepairError {
    fn from(error: io::Error) -> Self {
        Self::Log(error.into())
    }
}

/// A corrupt range that can be repaired with another replica's entries.
#[derive(Debug)]
pub struct RepairableRange {
    segment: Arc<Segment>,
    bad: CorruptSpan,
    /// The position up to which the range has been repaired.
    at: SegmentPoint,
    floor: Term,
    /// An entry at or after the end of the range. Any replica that has this entry also has the
    /// range's original entries.
    pub witness: LogId,
}

impl RepairableRange {
    /// Returns the indexes of the entries that still need to be fetched.
    #[must_use]
    pub fn wanted(&self) -> Range<RaftIndex> {
        self.at.index..self.bad.to.index
    }

    /// Returns the entire corrupt range, for log messages.
    #[must_use]
    pub fn damage(&self) -> CorruptRange {
        self.segment.corrupt_range(self.bad)
    }

    /// Returns whether the range extends to the end of a sealed segment. If so, the file's original
    /// length is unknown.
    fn ends_file(&self) -> bool {
        let state = self.segment.lock();
        state.sealed && state.end == self.bad.to
    }
}

/// The corrupt ranges that remain in a log after rereading it.
#[derive(Debug, Default)]
pub struct RepairPlan {
    /// The repairable ranges, last first, because the entries after a range identify the entries
    /// that it contained.
    pub gaps: Vec<RepairableRange>,
    /// The ranges that cannot be repaired yet, because no witness identifies their original
    /// entries. Repairing a later range may provide one.
    pub unproven: Vec<CorruptRange>,
}

/// A verified entry from another replica.
struct FetchedEntry {
    at: SegmentPoint,
    next: SegmentPoint,
    id: LogId,
    bytes: Bytes,
}

impl Log {
    /// Sets the handler that is notified of corruption.
    pub fn set_damage_handler(&self, damage_handler: Box<dyn CorruptionHandler>) {
        // The broker sets the handler only once, so the result can be ignored.
        drop(self.damage_handler.set(damage_handler));
    }

    /// Returns whether corruption in this log is repaired automatically, in which case readers can
    /// wait for the repair.
    #[must_use]
    pub fn repairs_corruption(&self) -> bool {
        self.damage_handler
            .get()
            .is_some_and(|damage_handler| damage_handler.mends())
    }

    /// Reports newly found corrupt ranges to the handler.
    pub(crate) fn report_corruption(&self, found: &[CorruptRange]) {
        // The files of a closed log may already belong to another replica.
        if let Some(damage_handler) = self.damage_handler.get().filter(|_| !self.is_closed()) {
            found.iter().for_each(|damage| damage_handler.found(damage));
        }
    }

    /// Marks the smallest possible range around the position `at` as corrupt, after a reader found
    /// a bad entry there. Performs blocking I/O.
    pub(crate) fn record_corruption(
        &self,
        segment: &Arc<Segment>,
        at: SegmentPoint,
        fault: EntryFault,
    ) -> io::Result<CorruptSpan> {
        // The index bounds the corrupt range. Loading it may find and record more corruption.
        self.load_index(segment)?;
        let bad = {
            // Hold the writer lock to exclude truncations, so that truncated entries are not
            // reported as corrupt.
            let _writer = self.writer();
            let (known, end) = {
                let state = segment.lock();
                (state.corruption_at(at.pos), state.end)
            };
            let bad = CorruptSpan {
                from: at,
                to: end,
                fault,
            };
            if known.is_some()
                || at.pos >= end.pos
                || !self.is_live(segment)
                || self.read_intact(segment, at, end)?.is_some()
            {
                return Ok(known.unwrap_or(bad));
            }

            let mark = segment
                .lock()
                .index
                .as_ref()
                .and_then(|index| index.after(at.pos));
            let floor = if segment.cleaned.is_some() {
                Term(0)
            } else {
                self.min_term_at(at.index)
            };
            let to = segment.corruption_end(at, fault, mark.unwrap_or(end), floor)?;
            let bad = CorruptSpan { to, ..bad };
            segment.lock().add_corruption(bad);
            bad
        };
        self.report_corruption(&[segment.corrupt_range(bad)]);
        Ok(bad)
    }

    /// Records that entries are missing from the end of a segment.
    pub(crate) fn note_missing(&self, segment: &Arc<Segment>, at: SegmentPoint, end: SegmentPoint) {
        let bad = CorruptSpan {
            from: at,
            to: end,
            fault: EntryFault::Missing,
        };
        let is_new = {
            let _writer = self.writer();
            let is_there = self.is_live(segment) && segment.lock().end == end;
            is_there && segment.lock().add_corruption(bad)
        };
        if is_new {
            self.report_corruption(&[segment.corrupt_range(bad)]);
        }
    }

    /// Returns the bytes and end position of the entry at `at`, if the entry is intact and has the
    /// expected term.
    pub(super) fn read_intact(
        &self,
        segment: &Segment,
        at: SegmentPoint,
        end: SegmentPoint,
    ) -> io::Result<Option<(Bytes, SegmentPoint)>> {
        let mut walker = segment.entries(end.pos);
        let Ok((header, next)) = walker.entry(at)? else {
            return Ok(None);
        };
        let term = self.term_in(segment, at.index);
        if term.is_some_and(|term| term != term_of(&header)) {
            return Ok(None);
        }
        Ok(Some((
            Bytes::copy_from_slice(walker.bytes(at.pos, header.size_bytes())?),
            next,
        )))
    }

    pub(super) fn is_live(&self, segment: &Arc<Segment>) -> bool {
        let shared = self.shared();
        shared
            .cleaned
            .segments
            .iter()
            .chain(&shared.segments)
            .any(|it| Arc::ptr_eq(it, segment))
    }

    /// Returns a lower bound for the term of the entry at `index`.
    fn min_term_at(&self, index: RaftIndex) -> Term {
        let before = self
            .shared()
            .id_before(index)
            .filter(|id| id.index.next() == index);
        before.map_or(Term(0), |before| before.term)
    }

    /// Rereads the ranges that were known to be corrupt before the log was reopened, because
    /// recovery does not scan the entire log. Blocks.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn recheck(&self, known: &[CorruptRange]) -> Result<(), LogError> {
        for indexes in known.iter().map(|damage| &damage.indexes) {
            let mut next = indexes.start;
            while next < indexes.end {
                let mut read = next;
                let walked = self.walk(next..indexes.end, true, |_, met| {
                    read = met.next.index;
                    Ok(true)
                });
                next = match walked {
                    Ok(()) => read,
                    Err(LogError::Damaged(damage)) => damage.indexes.end,
                    // The range was purged or truncated.
                    Err(LogError::NoSuchEntries { .. }) => break,
                    Err(error) => return Err(error),
                };
            }
        }
        Ok(())
    }

    /// Rereads all known corrupt ranges and returns those that need repair. Parts that turn out to
    /// be readable are served again. Blocks.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn gaps(&self) -> Result<RepairPlan, LogError> {
        let mut found = RepairPlan::default();
        let segments = self.shared().segments.clone();
        for segment in segments.iter().rev() {
            let known = segment.lock().corrupt_spans().to_vec();
            for bad in known.into_iter().rev() {
                if self
                    .state()
                    .purged
                    .is_some_and(|purged| bad.to.index <= purged.index.next())
                {
                    // The range is purged, so no reader can request it.
                    continue;
                }
                let narrow = self.narrow(segment, bad)?;
                if narrow != [bad] {
                    segment.lock().replace_corruption(bad, &narrow);
                }
                for bad in narrow.into_iter().rev() {
                    match self.witness(segment, bad) {
                        Some((witness, floor)) => {
                            let (segment, at) = (Arc::clone(segment), bad.from);
                            found.gaps.push(RepairableRange {
                                segment,
                                bad,
                                at,
                                floor,
                                witness,
                            });
                        }
                        None => found.unproven.push(segment.corrupt_range(bad)),
                    }
                }
            }
        }
        Ok(found)
    }

    /// Returns the parts of a corrupt range that are actually unreadable.
    fn narrow(&self, segment: &Segment, bad: CorruptSpan) -> Result<Vec<CorruptSpan>, LogError> {
        if bad.from.pos == bad.to.pos {
            return Ok(vec![bad]);
        }
        let (mut at, mut parts) = (bad.from, Vec::new());
        let mut walker = segment.entries(bad.to.pos);
        while at.pos < bad.to.pos && at.index < bad.to.index {
            let term = self.shared().epochs.term_at(at.index);
            let fault = match walker.entry(at)? {
                // An entry whose expected term is unknown counts as corrupt, because only the term
                // can confirm its identity.
                Ok((header, next)) if term == Some(term_of(&header)) => {
                    at = next;
                    continue;
                }
                Ok((header, _)) => EntryFault::Epoch(header.leader_epoch),
                Err(fault) => fault,
            };
            let to = segment.corruption_end(at, fault, bad.to, self.min_term_at(at.index))?;
            parts.push(CorruptSpan {
                from: at,
                to,
                fault,
            });
            at = to;
        }
        // If the scan did not end exactly at the end of the range, it misread other bytes as
        // entries, so keep the whole range.
        Ok(if at == bad.to { parts } else { vec![bad] })
    }

    /// Returns a witness that identifies the original entries of a corrupt range, and the term of
    /// the entry before the range.
    fn witness(&self, segment: &Arc<Segment>, bad: CorruptSpan) -> Option<(LogId, Term)> {
        let floor = self.min_term_at(bad.from.index);
        let group = self.journal.group(self.id);
        let last = RaftIndex(bad.to.index.0.checked_sub(1)?);
        // Prefer the journal, because its data was not read from the corrupt log.
        let known = group.terms().filter(|(_, upto)| last <= *upto);
        if let Some(term) = known.and_then(|(table, _)| table.term_at(last)) {
            return Some((LogId { term, index: last }, floor));
        }
        let marked = group
            .checkpoints
            .iter()
            .map(|it| it.id)
            .chain(group.mark.map(|mark| mark.id));
        if let Some(id) = marked.into_iter().find(|id| id.index == last) {
            return Some((id, floor));
        }

        let shared = self.shared();
        if shared.last.is_none_or(|last| last.index < bad.to.index) {
            return None;
        }
        let next = shared.segment_of_index(bad.to.index)?;
        let pos = if Arc::ptr_eq(next, segment) {
            bad.to.pos
        } else {
            0
        };
        let is_damaged = next.lock().corruption_at(pos).is_some();
        let term = shared
            .epochs
            .term_at(bad.to.index)
            .filter(|_| !is_damaged)?;
        Some((
            LogId {
                term,
                index: bad.to.index,
            },
            floor,
        ))
    }

    /// Reads stored entries from the start of `range`, to repair another replica's corrupt copy.
    /// Returns at least one complete entry, and more while they fit in `max_bytes`. Blocks.
    ///
    /// # Errors
    /// [`LogError::NoSuchEntries`] if this log does not have the witness or some of the entries, or
    /// [`LogError::Damaged`] if the first entry is also unreadable on this replica.
    pub fn read_for_repair(
        &self,
        range: Range<RaftIndex>,
        witness: LogId,
        max_bytes: u64,
    ) -> Result<Bytes, LogError> {
        let asked = range.clone();
        let has_witness = || match self.id_at(witness.index) == Some(witness)
            && witness.index.next() >= asked.end
        {
            true => Ok(()),
            false => {
                let last = self
                    .state()
                    .last
                    .map_or(RaftIndex(0), |last| last.index.next());
                Err(LogError::NoSuchEntries {
                    asked: asked.clone(),
                    has: self.shared().first_index()..last,
                })
            }
        };
        has_witness()?;

        let (mut lent, mut lost) = (Vec::new(), None);
        let max = usize::try_from(max_bytes).unwrap_or(usize::MAX);
        self.walk(range, true, |segment, met| {
            if kind_of(&met.header) == Some(RaftEntryKind::Lost) {
                lost = Some(segment.missing(met.at, met.next));
                return Ok(false);
            }
            if !lent.is_empty() && lent.len() + met.bytes.len() > max {
                return Ok(false);
            }
            lent.extend_from_slice(met.bytes);
            Ok(true)
        })?;

        // Check again, because a concurrent truncation could have replaced the entries with those
        // of a new leader.
        has_witness()?;
        match lost {
            Some(lost) if lent.is_empty() => Err(LogError::Damaged(Box::new(lost))),
            _ => Ok(lent.into()),
        }
    }

    /// Repairs a corrupt range with entries fetched from a replica that has the witness. The
    /// entries must start at the beginning of [`RepairableRange::wanted`], and are durable on
    /// return. Returns whether the range is completely repaired and is served again. Blocks.
    ///
    /// # Errors
    /// See [`OnlineRepairError`].
    pub fn repair_range(
        &self,
        gap: &mut RepairableRange,
        lent: &Bytes,
    ) -> Result<bool, OnlineRepairError> {
        let entries = self.verify_fetched(gap, lent)?;
        let last = entries.last().expect("at least one entry was verified");
        let (next, floor) = (last.next, last.id.term);

        {
            // The writer lock excludes appends, truncations and deletions.
            let writer = self.writer();
            self.check_writable(&writer)?;
            self.check_still_corrupt(gap)?;
            let file = &gap.segment.file;
            for entry in &entries {
                if !is_same(gap, entry)? {
                    let written = file.write_at(entry.at.pos, &[IoSlice::new(&entry.bytes)]);
                    written.map_err(|error| self.fail_unless_full(error.into()))?;
                }
            }
        }

        // The sync may be slow, so run it without the lock to let appends continue.
        self.sync_if_live(&gap.segment)?;

        let writer = self.writer();
        self.check_writable(&writer)?;
        self.check_still_corrupt(gap)?;
        (gap.at, gap.floor) = (next, floor);
        {
            let mut shared = self.shared_mut();
            entries
                .iter()
                .for_each(|entry| shared.epochs.correct(entry.id, entry.at.offset));
        }
        if next.index < gap.bad.to.index {
            return Ok(false);
        }
        self.end_repair(gap, last.id, next)?;
        Ok(true)
    }

    fn check_still_corrupt(&self, gap: &RepairableRange) -> Result<(), OnlineRepairError> {
        let is_there =
            self.is_live(&gap.segment) && gap.segment.lock().corrupt_spans().contains(&gap.bad);
        if is_there {
            Ok(())
        } else {
            Err(OnlineRepairError::Gone)
        }
    }

    /// Syncs a segment that was modified in place, without blocking appends. Errors are ignored if
    /// the segment was deleted or the log was closed in the meantime, because the file may then
    /// belong to another replica.
    pub(super) fn sync_if_live(&self, segment: &Arc<Segment>) -> Result<(), LogError> {
        match segment.file.sync() {
            Err(error) if self.is_live(segment) && !self.is_closed() => {
                Err(self.fail_unless_full(LogError::Io(error)))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn fail_unless_full(&self, error: LogError) -> LogError {
        if !matches!(error, LogError::Full) {
            self.failed
                .store(true, std::sync::atomic::Ordering::Release);
        }
        error
    }

    /// Verifies that all fetched entries belong in the corrupt range, before any of them is
    /// written.
    fn verify_fetched(
        &self,
        gap: &RepairableRange,
        lent: &Bytes,
    ) -> Result<Vec<FetchedEntry>, OnlineRepairError> {
        let known = self.journal.group(self.id).terms();
        let (mut at, mut term, mut from, mut entries) = (gap.at, gap.floor, 0, Vec::new());
        let limit = if gap.ends_file() {
            u64::MAX
        } else {
            gap.bad.to.pos
        };
        while from < lent.len() {
            let unfit = |why: &dyn std::fmt::Display| OnlineRepairError::Unfit {
                at: at.index,
                why: why.to_string(),
            };
            let header =
                BatchHeader::parse(&lent[from..]).map_err(|_| unfit(&EntryFault::Header))?;
            let next = at.step(&header, limit).map_err(|fault| unfit(&fault))?;
            let whole = from
                .checked_add(header.size_bytes())
                .filter(|end| *end <= lent.len());
            let bytes = lent.slice(from..whole.ok_or_else(|| unfit(&EntryFault::Length))?);
            if !is_intact(&bytes) {
                return Err(unfit(&EntryFault::Crc));
            }

            let found = term_of(&header);
            let exact = known
                .as_ref()
                .filter(|(_, upto)| at.index <= *upto)
                .and_then(|(table, _)| table.term_at(at.index));
            if found < term || found > gap.witness.term || exact.is_some_and(|exact| exact != found)
            {
                return Err(unfit(&EntryFault::Epoch(header.leader_epoch)));
            }
            if kind_of(&header) == Some(RaftEntryKind::Lost) {
                return Err(unfit(&"the entry is also lost on the other replica"));
            }

            let to = gap.bad.to;
            let ends = (next.index == to.index)
                .then_some(next.offset == to.offset && (gap.ends_file() || next.pos == to.pos));
            let room = limit.saturating_sub(next.pos)
                >= to
                    .index
                    .0
                    .saturating_sub(next.index.0)
                    .saturating_mul(MIN_ENTRY_BYTES);
            if next.index > to.index || ends == Some(false) || next.offset > to.offset || !room {
                return Err(unfit(
                    &"the entries do not end at the end of the corrupt range",
                ));
            }

            from += bytes.len();
            entries.push(FetchedEntry {
                at,
                next,
                id: LogId {
                    term: found,
                    index: at.index,
                },
                bytes,
            });
            (at, term) = (next, found);
        }
        if entries.is_empty() {
            return Err(OnlineRepairError::Unfit {
                at: at.index,
                why: "the other replica returned no entries".to_owned(),
            });
        }
        Ok(entries)
    }

    /// Reads a repaired range back to verify it, and makes it available to readers again.
    fn end_repair(
        &self,
        gap: &RepairableRange,
        last: LogId,
        end: SegmentPoint,
    ) -> Result<(), OnlineRepairError> {
        let file = &gap.segment.file;
        let mut walker = gap.segment.entries(end.pos);
        let mut at = gap.bad.from;
        while at.index < end.index {
            match walker.entry(at)? {
                Ok((_, next)) => at = next,
                Err(fault) => {
                    return Err(OnlineRepairError::Unfit {
                        at: at.index,
                        why: format!("read back: {fault}"),
                    });
                }
            }
        }

        let ends_file = gap.ends_file();
        if ends_file && end.pos < gap.bad.to.pos {
            // The corrupt range was longer than the original entries, so truncate the excess.
            let cut = file.set_len(end.pos).and_then(|()| file.sync());
            cut.map_err(|error| self.fail_unless_full(LogError::Io(error)))?;
        }

        let mut guard = self.shared_mut();
        let shared = &mut *guard;
        let mut state = gap.segment.lock();
        let end_pos = if ends_file { end.pos } else { state.end.pos };
        state.end.pos = end_pos;
        state.replace_corruption(gap.bad, &[]);
        drop(state);
        for known in [&mut shared.last, &mut shared.flushed] {
            // If the log's last entry was corrupt, its term was only a guess. Replace it with the
            // actual term.
            if known.is_some_and(|known| known.index == last.index) {
                *known = Some(last);
            }
        }
        Ok(())
    }
}

/// Returns whether the segment already contains exactly the bytes of the fetched entry.
fn is_same(gap: &RepairableRange, entry: &FetchedEntry) -> Result<bool, OnlineRepairError> {
    let mut walker = gap.segment.entries(entry.next.pos);
    let stands = walker.bytes(entry.at.pos, entry.bytes.len())?;
    if *stands == *entry.bytes {
        return Ok(true);
    }
    // If only fields outside the CRC are corrupt, the rest of the local entry is intact and must
    // match the fetched entry.
    let is_readable =
        stands.len() == entry.bytes.len() && stands.len() >= HEADER_BYTES && is_intact(stands);
    let differs = is_readable && stands[OUTSIDE_CRC..] != entry.bytes[OUTSIDE_CRC..];
    if differs {
        Err(OnlineRepairError::Differs(entry.at.index))
    } else {
        Ok(false)
    }
}
