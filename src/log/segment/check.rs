//! Checks a segment's bytes before they are served, each time that they come from the device (`corrupt-served`).

use std::io;

use super::checked_chunks::{CHUNK_BYTES, chunks};
use super::entry_reader::{EntryReader, ReadWatcher};
use super::resync::resync;
use super::{DamagedRange, Segment};
use crate::ids::{RaftIndex, Term};
use crate::log::entry::{Fault, Point};
use crate::log::error::Damage;

impl ReadWatcher for Segment {
    /// After the read, a fetch could not tell that the bytes had left memory since their check.
    fn will_read(&self, from: u64, to: u64) {
        for chunk in chunks(from, to) {
            if self.trusted_until(from.max(chunk * CHUNK_BYTES), to.min((chunk + 1) * CHUNK_BYTES)).is_err() {
                self.lock().checked.set(chunk, false);
            }
        }
    }
}

impl Segment {
    /// Walks over the headers before `end`.
    pub(in crate::log) fn headers(&self, end: u64) -> EntryReader<'_> {
        EntryReader::headers(self.file.as_ref(), end).watched(self)
    }

    /// Walks over the whole entries before `end`.
    pub(in crate::log) fn entries(&self, end: u64) -> EntryReader<'_> {
        EntryReader::entries(self.file.as_ref(), end).watched(self)
    }

    /// Reads `from..to` from the device and checks each entry in it, so that it can be served. Returns new damage.
    /// Blocks. The index must be loaded. `term_at` asks the log's epoch table.
    pub(in crate::log) fn check(
        &self,
        from: u64,
        to: u64,
        term_at: &dyn Fn(RaftIndex) -> Option<Term>,
    ) -> io::Result<Vec<Damage>> {
        let range = chunks(from, to);
        let (first_byte, last_byte) = (range.start * CHUNK_BYTES, range.end * CHUNK_BYTES);
        let (mut at, end, mended) = {
            let state = self.lock();
            let Some(at) = state.index.as_ref().and_then(|index| index.seek_pos(first_byte)) else {
                return Ok(Vec::new());
            };
            (at, state.end, state.mended)
        };
        let mut found = Vec::new();
        let mut walker = self.entries(end.pos);
        while at.pos < end.pos.min(last_byte) {
            let known = self.lock().bad_at(at.pos);
            if let Some(bad) = known {
                at = bad.to;
                continue;
            }
            let entry = match walker.header(at)? {
                Ok((_, next)) if next.pos <= first_byte => Ok(next),
                Ok((header, _)) if term_at(at.index).is_some_and(|term| term.0 != epoch(header.leader_epoch)) => {
                    Err((Fault::Epoch(header.leader_epoch), None))
                }
                Ok((_, next)) => match walker.entry(at)? {
                    Ok(_) => Ok(next),
                    Err(fault) => Err((fault, Some(next))),
                },
                Err(fault) => Err((fault, None)),
            };
            at = match entry {
                Ok(next) => next,
                Err((fault, next)) => {
                    let mut state = self.lock();
                    let to = next.or_else(|| state.index.as_ref()?.after(at.pos)).unwrap_or(state.end);
                    let bad = DamagedRange { from: at, to, fault };
                    if state.mended == mended && state.add_bad(bad) {
                        found.push(self.damage(bad));
                    }
                    to
                }
            };
        }
        let mut state = self.lock();
        if state.mended != mended {
            return Ok(found);
        }
        // The last entry was checked to its end, which may lie behind the range.
        (range.start..range.end.max(at.pos / CHUNK_BYTES)).for_each(|chunk| state.checked.set(chunk, true));
        Ok(found)
    }

    /// Where damage at a point ends: after this entry, if its header still fits and the next entry follows, otherwise
    /// at the first point from which whole entries lead to `known`. No entry there has a term below `floor`. Blocks.
    pub(in crate::log) fn damage_end(&self, at: Point, fault: Fault, known: Point, floor: Term) -> io::Result<Point> {
        if known.pos <= at.pos || known.index <= at.index {
            return Ok(known);
        }
        let mut walker = self.headers(known.pos);
        if matches!(fault, Fault::Crc | Fault::Epoch(_))
            && let Ok((_, next)) = walker.header(at)?
            && (next == known || walker.header(next)?.is_ok())
        {
            return Ok(next);
        }
        self.will_read(at.pos, known.pos);
        resync(self.file.as_ref(), at, known, floor)
    }

    /// Returns up to where `from..to` is checked and in memory, so that it can be served at once.
    pub(in crate::log) fn trusted_until(&self, from: u64, to: u64) -> io::Result<u64> {
        let mut until = from;
        for chunk in chunks(from, to) {
            let (first, last) = (from.max(chunk * CHUNK_BYTES), to.min((chunk + 1) * CHUNK_BYTES));
            if !self.lock().checked.is_set(chunk) {
                return Ok(until);
            }
            if !self.file.resident(first, last - first)? {
                // It will come from the device again, and must be checked again.
                self.lock().checked.set(chunk, false);
                return Ok(until);
            }
            until = last;
        }
        Ok(to)
    }
}

/// A leader epoch as a term. A negative one becomes a term that no entry has.
fn epoch(epoch: i32) -> u64 {
    u64::try_from(epoch).unwrap_or(u64::MAX)
}
