//! Mending: damaged entries are written anew from another replica's log, while this one is in use.
//!
//! Raft never gives one term and index to two entries, and two logs that share an entry share all before it. This log
//! knows the term and index of an entry at or behind the damage: the [`Gap::witness`]. A replica that has that entry
//! has those that stood here, too. They are written to their places, byte for byte. A crash at any point leaves each
//! sector as it was or as it should be. Damage that is left is found and mended again.
//!
//! # Invariants
//! - `lost-stays-lost`: an entry that can be read is never changed, and no offset gets another record than it had. What
//!   the other replica lends must begin and end exactly where the damage does (CRC, length, offset, index, term).
//! - What was written is durable, and was read back, before any of it is served.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::ids::{LogId, RaftIndex, Term};
use crate::log::entry::{Fault, MIN_ENTRY_BYTES, Point, RaftEntryKind, is_intact, kind_of, term_of};
use crate::log::error::{Damage, LogError};
use crate::log::partition_log::{DamageHandler, Log};
use crate::log::segment::entry_reader::EntryReader;
use crate::log::segment::{DamagedRange, Segment};
use crate::protocol::batch::{BatchHeader, HEADER_BYTES};

/// The bytes that an entry's CRC does not cover: base offset, length, epoch, magic, and the CRC itself.
const OUTSIDE_CRC: usize = 21;

/// Why entries of another replica are not taken.
#[derive(Debug, thiserror::Error)]
pub enum MendError {
    /// They are not those that stood here. Nothing was written.
    #[error("what was fetched does not fit at entry {at}: {why}")]
    Unfit {
        /// The entry.
        at: RaftIndex,
        /// What is wrong.
        why: String,
    },
    /// An entry can be read here, and is another one there. The replicas differ, and that is no damage of a disk.
    #[error("replica-divergence: entry {0} can be read here, and is another one there")]
    Differs(RaftIndex),
    /// The damage is not there any more: it was truncated, deleted or mended.
    #[error("the damage is not there any more")]
    Gone,
    /// An error of this log.
    #[error(transparent)]
    Log(#[from] LogError),
}

impl From<io::Error> for MendError {
    fn from(error: io::Error) -> Self {
        Self::Log(error.into())
    }
}

/// A damaged range, to be filled with another replica's entries.
#[derive(Debug)]
pub struct Gap {
    segment: Arc<Segment>,
    bad: DamagedRange,
    /// Up to where it is filled.
    at: Point,
    floor: Term,
    /// An entry at or behind the gap's end. A replica that has it has the entries that stood in the gap.
    pub witness: LogId,
}

impl Gap {
    /// Returns the entries that are still missing.
    #[must_use]
    pub fn wanted(&self) -> Range<RaftIndex> {
        self.at.index..self.bad.to.index
    }

    /// Returns the whole damaged range, for log messages.
    #[must_use]
    pub fn damage(&self) -> Damage {
        self.segment.damage(self.bad)
    }

    /// Whether a sealed file ends with the gap: it is then unknown how long that file was.
    fn ends_file(&self) -> bool {
        let state = self.segment.lock();
        state.sealed && state.end == self.bad.to
    }
}

/// What is damaged in a log, after a closer look.
#[derive(Debug, Default)]
pub struct Gaps {
    /// The ranges that can be filled, last first: what stands behind a range proves what stood in it.
    pub gaps: Vec<Gap>,
    /// The ranges that cannot be filled, since nothing says which entries stood there. Filling a gap behind them may
    /// change that.
    pub unproven: Vec<Damage>,
}

/// A checked entry from another replica.
struct Fetched {
    at: Point,
    next: Point,
    id: LogId,
    bytes: Bytes,
}

impl Log {
    /// Reports damage to this damage handler from now on.
    pub fn set_damage_handler(&self, damage_handler: Box<dyn DamageHandler>) {
        // There is one broker, which sets it once.
        drop(self.damage_handler.set(damage_handler));
    }

    /// Whether damage that is found gets mended, so that it is worth waiting for.
    #[must_use]
    pub fn mends_damage(&self) -> bool {
        self.damage_handler.get().is_some_and(|damage_handler| damage_handler.mends())
    }

    /// Reports new damage.
    pub(in crate::log) fn report_damage(&self, found: &[Damage]) {
        // When a log has ended, its files may be another replica's.
        if let Some(damage_handler) = self.damage_handler.get().filter(|_| !self.is_closed()) {
            found.iter().for_each(|damage| damage_handler.found(damage));
        }
    }

    /// Records damage that a reader met, as narrowly as possible. Blocks.
    pub(in crate::log) fn record_damage(
        &self,
        segment: &Arc<Segment>,
        at: Point,
        fault: Fault,
    ) -> io::Result<DamagedRange> {
        // The index says where damage ends. Loading it may find more damage, and records that.
        self.load_index(segment)?;
        let bad = {
            // No truncation comes between: what was truncated is not damaged.
            let _writer = self.writer();
            let (known, end) = {
                let state = segment.lock();
                (state.bad_at(at.pos), state.end)
            };
            let bad = DamagedRange { from: at, to: end, fault };
            if known.is_some()
                || at.pos >= end.pos
                || !self.is_live(segment)
                || self.read_intact(segment, at, end)?.is_some()
            {
                return Ok(known.unwrap_or(bad));
            }
            let mark = segment.lock().index.as_ref().and_then(|index| index.after(at.pos));
            let floor = if segment.cleaned.is_some() { Term(0) } else { self.floor(at.index) };
            let to = segment.damage_end(at, fault, mark.unwrap_or(end), floor)?;
            let bad = DamagedRange { to, ..bad };
            segment.lock().add_bad(bad);
            bad
        };
        self.report_damage(&[segment.damage(bad)]);
        Ok(bad)
    }

    /// Records that a segment ends before it should.
    pub(in crate::log) fn note_missing(&self, segment: &Arc<Segment>, at: Point, end: Point) {
        let bad = DamagedRange { from: at, to: end, fault: Fault::Missing };
        let is_new = {
            let _writer = self.writer();
            let is_there = self.is_live(segment) && segment.lock().end == end;
            is_there && segment.lock().add_bad(bad)
        };
        if is_new {
            self.report_damage(&[segment.damage(bad)]);
        }
    }

    /// The entry at a point, if it is whole and has the right term, and the point behind it.
    pub(super) fn read_intact(&self, segment: &Segment, at: Point, end: Point) -> io::Result<Option<(Bytes, Point)>> {
        let mut walker = segment.entries(end.pos);
        let Ok((header, next)) = walker.entry(at)? else { return Ok(None) };
        let term = self.term_in(segment, at.index);
        if term.is_some_and(|term| term != term_of(&header)) {
            return Ok(None);
        }
        Ok(Some((Bytes::copy_from_slice(walker.bytes(at.pos, header.size_bytes())?), next)))
    }

    pub(super) fn is_live(&self, segment: &Arc<Segment>) -> bool {
        let shared = self.shared();
        shared.cleaned.segments.iter().chain(&shared.segments).any(|it| Arc::ptr_eq(it, segment))
    }

    /// The lowest term that an entry can have.
    fn floor(&self, index: RaftIndex) -> Term {
        let before = self.shared().id_before(index).filter(|id| id.index.next() == index);
        before.map_or(Term(0), |before| before.term)
    }

    /// Reads again what was known to be damaged when the log was open before: a start does not read all of it. Blocks.
    ///
    /// # Errors
    /// Errors of the disk.
    pub fn recheck(&self, known: &[Damage]) -> Result<(), LogError> {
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
                    // It was purged or truncated.
                    Err(LogError::NoSuchEntries { .. }) => break,
                    Err(error) => return Err(error),
                };
            }
        }
        Ok(())
    }

    /// Reads all known damage again: what can be read is served again, and the rest is narrowed down. Blocks.
    ///
    /// # Errors
    /// Errors of the disk.
    pub fn gaps(&self) -> Result<Gaps, LogError> {
        let mut found = Gaps::default();
        let segments = self.shared().segments.clone();
        for segment in segments.iter().rev() {
            let known = segment.lock().all_bad().to_vec();
            for bad in known.into_iter().rev() {
                if self.state().purged.is_some_and(|purged| bad.to.index <= purged.index.next()) {
                    // It lies below the raft cut: no reader can ask for it any more.
                    continue;
                }
                let narrow = self.narrow(segment, bad)?;
                if narrow != [bad] {
                    segment.lock().replace_bad(bad, &narrow);
                }
                for bad in narrow.into_iter().rev() {
                    match self.witness(segment, bad) {
                        Some((witness, floor)) => {
                            let (segment, at) = (Arc::clone(segment), bad.from);
                            found.gaps.push(Gap { segment, bad, at, floor, witness });
                        }
                        None => found.unproven.push(segment.damage(bad)),
                    }
                }
            }
        }
        Ok(found)
    }

    /// The parts of a damaged range that cannot be read.
    fn narrow(&self, segment: &Segment, bad: DamagedRange) -> Result<Vec<DamagedRange>, LogError> {
        if bad.from.pos == bad.to.pos {
            return Ok(vec![bad]);
        }
        let (mut at, mut parts) = (bad.from, Vec::new());
        let mut walker = segment.entries(bad.to.pos);
        while at.pos < bad.to.pos && at.index < bad.to.index {
            let term = self.shared().epochs.term_at(at.index);
            let fault = match walker.entry(at)? {
                // An entry counts as damaged if its term is not known: only the term could show which entry it is.
                Ok((header, next)) if term == Some(term_of(&header)) => {
                    at = next;
                    continue;
                }
                Ok((header, _)) => Fault::Epoch(header.leader_epoch),
                Err(fault) => fault,
            };
            let to = segment.damage_end(at, fault, bad.to, self.floor(at.index))?;
            parts.push(DamagedRange { from: at, to, fault });
            at = to;
        }
        // If the walk ended elsewhere than the damage does, it followed bytes that were no entries.
        Ok(if at == bad.to { parts } else { vec![bad] })
    }

    /// An entry that proves what stood in a damaged range, and the term of the entry before the range.
    fn witness(&self, segment: &Arc<Segment>, bad: DamagedRange) -> Option<(LogId, Term)> {
        let floor = self.floor(bad.from.index);
        let group = self.journal.group(self.id);
        let last = RaftIndex(bad.to.index.0.checked_sub(1)?);
        // The journal is asked first, since what it knows was not read from this log.
        let known = group.terms().filter(|(_, upto)| last <= *upto);
        if let Some(term) = known.and_then(|(table, _)| table.term_at(last)) {
            return Some((LogId { term, index: last }, floor));
        }
        let marked = group.checkpoints.iter().map(|it| it.id).chain(group.mark.map(|mark| mark.id));
        if let Some(id) = marked.into_iter().find(|id| id.index == last) {
            return Some((id, floor));
        }
        let shared = self.shared();
        if shared.last.is_none_or(|last| last.index < bad.to.index) {
            return None;
        }
        let next = shared.segment_of_index(bad.to.index)?;
        let pos = if Arc::ptr_eq(next, segment) { bad.to.pos } else { 0 };
        let is_damaged = next.lock().bad_at(pos).is_some();
        let term = shared.epochs.term_at(bad.to.index).filter(|_| !is_damaged)?;
        Some((LogId { term, index: bad.to.index }, floor))
    }

    /// Returns whole entries from the start of `range` on, as they are stored, for a replica on which they are damaged:
    /// at least one, and more while they fit into `max_bytes`. Blocks.
    ///
    /// # Errors
    /// [`LogError::NoSuchEntries`] if this log lacks the witness or some of the entries; [`LogError::Damaged`] if the
    /// first cannot be read here either.
    pub fn read_for_repair(&self, range: Range<RaftIndex>, witness: LogId, max_bytes: u64) -> Result<Bytes, LogError> {
        let asked = range.clone();
        let has_witness = || match self.id_at(witness.index) == Some(witness) && witness.index.next() >= asked.end {
            true => Ok(()),
            false => {
                let last = self.state().last.map_or(RaftIndex(0), |last| last.index.next());
                Err(LogError::NoSuchEntries { asked: asked.clone(), has: self.shared().first_index()..last })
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
        // If entries were truncated meanwhile, a new leader's may have been read in their place.
        has_witness()?;
        match lost {
            Some(lost) if lent.is_empty() => Err(LogError::Damaged(Box::new(lost))),
            _ => Ok(lent.into()),
        }
    }

    /// Fills a gap with entries from [`Gap::wanted`] on, lent by a replica that has the witness. They are durable on
    /// return. Returns whether the gap is full, and served again. Blocks.
    ///
    /// # Errors
    /// See [`MendError`].
    pub fn mend(&self, gap: &mut Gap, lent: &Bytes) -> Result<bool, MendError> {
        let entries = self.check_lent(gap, lent)?;
        let last = entries.last().expect("one entry at least was checked");
        let (next, floor) = (last.next, last.id.term);
        {
            // Under this lock nothing is appended, truncated or deleted.
            let writer = self.writer();
            self.check_writable(&writer)?;
            self.check_still_there(gap)?;
            let file = gap.segment.file.as_ref();
            for entry in &entries {
                if !is_same(gap, entry)? {
                    let written = file.write_at(entry.at.pos, &[IoSlice::new(&entry.bytes)]);
                    written.map_err(|error| self.unless_full(error.into()))?;
                }
            }
        }
        // Without the lock, so that appends go on: this may take long.
        self.sync_if_live(&gap.segment)?;
        let writer = self.writer();
        self.check_writable(&writer)?;
        self.check_still_there(gap)?;
        (gap.at, gap.floor) = (next, floor);
        {
            let mut shared = self.shared_mut();
            entries.iter().for_each(|entry| shared.epochs.correct(entry.id, entry.at.offset));
        }
        if next.index < gap.bad.to.index {
            return Ok(false);
        }
        self.end_repair(gap, last.id, next)?;
        Ok(true)
    }

    fn check_still_there(&self, gap: &Gap) -> Result<(), MendError> {
        let is_there = self.is_live(&gap.segment) && gap.segment.lock().all_bad().contains(&gap.bad);
        if is_there { Ok(()) } else { Err(MendError::Gone) }
    }

    /// Syncs a segment that was written to in place, while appends go on. An error does not count if the segment was
    /// deleted meanwhile or the log has ended: the file may be another replica's.
    pub(super) fn sync_if_live(&self, segment: &Arc<Segment>) -> Result<(), LogError> {
        match segment.file.sync() {
            Err(error) if self.is_live(segment) && !self.is_closed() => Err(self.unless_full(LogError::Io(error))),
            _ => Ok(()),
        }
    }

    pub(super) fn unless_full(&self, error: LogError) -> LogError {
        if !matches!(error, LogError::Full) {
            self.failed.store(true, std::sync::atomic::Ordering::Release);
        }
        error
    }

    /// Checks that all of what was lent are the wanted entries, before any is written.
    fn check_lent(&self, gap: &Gap, lent: &Bytes) -> Result<Vec<Fetched>, MendError> {
        let known = self.journal.group(self.id).terms();
        let (mut at, mut term, mut from, mut entries) = (gap.at, gap.floor, 0, Vec::new());
        let limit = if gap.ends_file() { u64::MAX } else { gap.bad.to.pos };
        while from < lent.len() {
            let unfit = |why: &dyn std::fmt::Display| MendError::Unfit { at: at.index, why: why.to_string() };
            let header = BatchHeader::parse(&lent[from..]).map_err(|_| unfit(&Fault::Header))?;
            let next = at.step(&header, limit).map_err(|fault| unfit(&fault))?;
            let whole = from.checked_add(header.size_bytes()).filter(|end| *end <= lent.len());
            let bytes = lent.slice(from..whole.ok_or_else(|| unfit(&Fault::Length))?);
            if !is_intact(&bytes) {
                return Err(unfit(&Fault::Crc));
            }
            let found = term_of(&header);
            let exact =
                known.as_ref().filter(|(_, upto)| at.index <= *upto).and_then(|(table, _)| table.term_at(at.index));
            if found < term || found > gap.witness.term || exact.is_some_and(|exact| exact != found) {
                return Err(unfit(&Fault::Epoch(header.leader_epoch)));
            }
            if kind_of(&header) == Some(RaftEntryKind::Lost) {
                return Err(unfit(&"it is lost there too"));
            }
            let to = gap.bad.to;
            let ends =
                (next.index == to.index).then_some(next.offset == to.offset && (gap.ends_file() || next.pos == to.pos));
            let room = limit.saturating_sub(next.pos)
                >= to.index.0.saturating_sub(next.index.0).saturating_mul(MIN_ENTRY_BYTES);
            if next.index > to.index || ends == Some(false) || next.offset > to.offset || !room {
                return Err(unfit(&"it does not end where the damage ends"));
            }
            from += bytes.len();
            entries.push(Fetched { at, next, id: LogId { term: found, index: at.index }, bytes });
            (at, term) = (next, found);
        }
        if entries.is_empty() {
            return Err(MendError::Unfit { at: at.index, why: "nothing was lent".to_owned() });
        }
        Ok(entries)
    }

    /// Reads a filled gap back, and serves it from now on.
    fn end_repair(&self, gap: &Gap, last: LogId, end: Point) -> Result<(), MendError> {
        let file = gap.segment.file.as_ref();
        let mut walker = EntryReader::entries(file, end.pos);
        let mut at = gap.bad.from;
        while at.index < end.index {
            match walker.entry(at)? {
                Ok((_, next)) => at = next,
                Err(fault) => {
                    return Err(MendError::Unfit { at: at.index, why: format!("read back: {fault}") });
                }
            }
        }
        let ends_file = gap.ends_file();
        if ends_file && end.pos < gap.bad.to.pos {
            // The damaged bytes were longer than the entries: cut off the rest.
            let cut = file.set_len(end.pos).and_then(|()| file.sync());
            cut.map_err(|error| self.unless_full(LogError::Io(error)))?;
        }
        let mut guard = self.shared_mut();
        let shared = &mut *guard;
        let mut state = gap.segment.lock();
        let end_pos = if ends_file { end.pos } else { state.end.pos };
        state.end.pos = end_pos;
        state.replace_bad(gap.bad, &[]);
        drop(state);
        for known in [&mut shared.last, &mut shared.flushed] {
            // The term of a damaged last entry was a guess.
            if known.is_some_and(|known| known.index == last.index) {
                *known = Some(last);
            }
        }
        Ok(())
    }
}

/// Whether the entry is in its place already, byte for byte.
fn is_same(gap: &Gap, entry: &Fetched) -> Result<bool, MendError> {
    let mut walker = gap.segment.entries(entry.next.pos);
    let stands = walker.bytes(entry.at.pos, entry.bytes.len())?;
    if *stands == *entry.bytes {
        return Ok(true);
    }
    // If the damage lies outside of what the CRC covers, the rest can be read, and must be the same.
    let is_readable = stands.len() == entry.bytes.len() && stands.len() >= HEADER_BYTES && is_intact(stands);
    let differs = is_readable && stands[OUTSIDE_CRC..] != entry.bytes[OUTSIDE_CRC..];
    if differs { Err(MendError::Differs(entry.at.index)) } else { Ok(false) }
}
