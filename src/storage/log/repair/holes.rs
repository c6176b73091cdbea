//! Computes the smallest provable unreadable ranges (holes) of a log, and the lost-entry
//! placeholders that fill them.

use std::collections::BTreeMap;

use ottla_base::ids::{LogId, RaftIndex, Term};

use crate::checkpoint::FlushedPoint;
use crate::cleaned::manifest::CleanedFile;
use crate::entry::{EntryFault, LostEntry, MIN_ENTRY_BYTES, SegmentPoint};
use crate::error::{CorruptRange, LogError};
use crate::journal::GroupState;
use crate::name::SegmentName;
use crate::recovery::files::SegmentFiles;
use crate::recovery::scan::ScanResult;
use crate::segment::CorruptSpan;

/// An unreadable range of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hole {
    /// The affected bytes, entries and offsets.
    pub damage: CorruptRange,
    /// Whether the hole extends to the end of its file. If so, the repair may change the file's
    /// length.
    pub(super) ends_file: bool,
    /// The terms of the entries in the hole. An entry that is not listed has the same term as the
    /// previous entry.
    terms: BTreeMap<RaftIndex, Term>,
}

pub(super) struct HoleFinder<'a> {
    pub(super) dir: &'a str,
    pub(crate) files: &'a SegmentFiles,
    pub(super) outcome: &'a ScanResult,
    /// The log positions recorded in the journal.
    pub(super) marks: &'a [FlushedPoint],
    pub(super) group: &'a GroupState,
}

impl HoleFinder<'_> {
    pub(super) fn holes(&self) -> Vec<Hole> {
        let mut holes = self.beginning();
        for (file, scanned) in self.files.live.iter().zip(&self.outcome.files) {
            for bad in &scanned.bad {
                let bad = *bad;
                let in_place = bad.to.pos < file.len
                    || (bad.to.pos - bad.from.pos >= min_entry_bytes(bad.from, bad.to)
                        && self.within(bad.from, bad.to).next().is_none());
                if in_place {
                    holes.push(self.hole(file.name, false, bad));
                } else {
                    holes.extend(self.chain(Some((file.name, file.len)), bad));
                }
            }
        }
        holes.extend(self.end());
        holes
    }

    /// Returns the positions recorded in the journal that are strictly between `from` and `to`.
    fn within(&self, from: SegmentPoint, to: SegmentPoint) -> impl Iterator<Item = &FlushedPoint> {
        self.marks.iter().filter(move |mark| {
            from.index < mark.id.index.next() && mark.id.index.next() < to.index
        })
    }

    /// Returns the holes for entries that are missing from the end of `file` onward. The entries
    /// are split between `file` and the files that the journal refers to, so that every position
    /// recorded in the journal remains valid.
    fn chain(&self, file: Option<(SegmentName, u64)>, gone: CorruptSpan) -> Vec<Hole> {
        let (mut file, mut at, mut holes) = (file, gone.from, Vec::new());
        let to_end = |file: Option<(SegmentName, u64)>, from: SegmentPoint, to: SegmentPoint| {
            let (name, len) = file.unwrap_or_else(|| (self.name(from, to), 0));
            self.hole(
                name,
                true,
                CorruptSpan {
                    from,
                    to: SegmentPoint {
                        pos: len.max(from.pos),
                        ..to
                    },
                    fault: gone.fault,
                },
            )
        };

        let mut marks: Vec<&FlushedPoint> = self
            .within(
                gone.from,
                SegmentPoint {
                    index: gone.to.index.next(),
                    ..gone.to
                },
            )
            .collect();
        marks.sort_by_key(|mark| mark.id.index);
        for mark in marks {
            let segment = mark.place.segment;
            if file.is_none_or(|(name, _)| name != segment) {
                let start = SegmentPoint::start_of(segment);
                if at.index < start.index {
                    holes.push(to_end(file, at, start));
                }
                (file, at) = (Some((segment, 0)), start);
            }
            let point = SegmentPoint {
                pos: mark.place.position,
                index: mark.id.index.next(),
                offset: mark.next_offset,
            };
            if point.index > at.index && point.pos >= at.pos + min_entry_bytes(at, point) {
                holes.push(self.hole(
                    segment,
                    false,
                    CorruptSpan {
                        from: at,
                        to: point,
                        fault: gone.fault,
                    },
                ));
                at = point;
            }
        }

        if at.index < gone.to.index {
            holes.push(to_end(file, at, gone.to));
        }
        holes
    }

    /// Returns the name for a missing segment file that starts at `from` and ends before `to`.
    fn name(&self, from: SegmentPoint, to: SegmentPoint) -> SegmentName {
        let next = self
            .files
            .live
            .iter()
            .find(|file| file.name.first_index >= to.index)
            .map(|file| file.name.generation);
        let generation = next.unwrap_or(self.files.generation);
        SegmentName {
            first_index: from.index,
            first_offset: from.offset,
            generation,
        }
    }

    fn hole(&self, segment: SegmentName, ends_file: bool, bad: CorruptSpan) -> Hole {
        let damage = bad.in_file(self.dir, segment);
        let terms = self.terms(bad.from.index, bad.to.index);
        Hole {
            damage,
            ends_file,
            terms,
        }
    }

    /// Returns the known terms of the lost entries in `from..to`: the term of the first entry, and
    /// of each entry known to start a new term.
    fn terms(&self, from: RaftIndex, to: RaftIndex) -> BTreeMap<RaftIndex, Term> {
        let mut terms = BTreeMap::from([(from, self.term(from))]);
        let table = self.group.terms();
        let starts = table
            .iter()
            .flat_map(|(table, _)| table.starts())
            .map(|start| (start.index, start.term));
        let marks = self.marks.iter().map(|mark| (mark.id.index, mark.id.term));
        terms.extend(
            starts
                .chain(marks)
                .filter(|(index, _)| from < *index && *index < to),
        );
        terms
    }

    /// Returns the term of a lost entry, or a lower bound if the exact term is unknown.
    fn term(&self, index: RaftIndex) -> Term {
        let known = self.group.terms().filter(|(_, upto)| index <= *upto);
        let known = known.and_then(|(table, _)| table.term_at(index));
        let known = known.or(self
            .marks
            .iter()
            .find(|mark| mark.id.index == index)
            .map(|mark| mark.id.term));
        let before = index
            .0
            .checked_sub(1)
            .and_then(|before| self.outcome.epochs.term_at(RaftIndex(before)));
        known
            .or(before)
            .or(self.group.purge_point().map(|cut| cut.term))
            .unwrap_or(Term(0))
    }

    /// Returns the position at which the log should start, or `None` if the journal has no record
    /// of the log.
    fn first(&self) -> Option<SegmentPoint> {
        let known = self.group.mark.is_some() || !self.group.checkpoints.is_empty();
        match self.group.purge_point() {
            Some(cut) => {
                let at = self.group.checkpoints.iter().find(|it| it.id == cut);
                let kept = self.files.live.first().map(|file| file.name.first_offset);
                let offset = at.map(|it| it.next_offset).or(kept).unwrap_or_default();
                Some(SegmentPoint {
                    pos: 0,
                    index: cut.index.next(),
                    offset,
                })
            }
            None => known.then(SegmentPoint::default),
        }
    }

    /// Returns the holes for files that are missing before the first existing file.
    fn beginning(&self) -> Vec<Hole> {
        let (Some(from), Some(next)) = (self.first(), self.files.live.first()) else {
            return Vec::new();
        };
        let to = SegmentPoint::start_of(next.name);
        if to.index <= from.index {
            return Vec::new();
        }
        let from = SegmentPoint {
            offset: from.offset.min(to.offset),
            ..from
        };
        self.chain(
            None,
            CorruptSpan {
                from,
                to,
                fault: EntryFault::Missing,
            },
        )
    }

    /// Returns the holes for durable entries that are missing after the end of the log.
    fn end(&self) -> Vec<Hole> {
        let last = self
            .marks
            .iter()
            .max_by_key(|mark| mark.id.index)
            .filter(|_| self.outcome.forgotten);
        let Some(mark) = last else { return Vec::new() };
        let to = SegmentPoint {
            pos: mark.place.position,
            index: mark.id.index.next(),
            offset: mark.next_offset,
        };
        let fault = self.outcome.cut.unwrap_or(EntryFault::Missing);
        let ends = self.outcome.files.len().checked_sub(1);
        let file = ends.map(|last| (self.files.live[last].name, self.files.live[last].len));
        let from = ends
            .map(|last| self.outcome.files[last].end)
            .or(self.first());
        from.map_or(Vec::new(), |from| {
            self.chain(file, CorruptSpan { from, to, fault })
        })
    }
}

impl Hole {
    /// Creates a hole in a cleaned segment. The segment keeps the length that is recorded in the
    /// journal.
    pub(super) fn of_cleaned(dir: &str, listed: &CleanedFile, bad: CorruptSpan) -> Self {
        let first = listed
            .term_at(bad.from.index)
            .map(|term| (bad.from.index, term));
        let terms = listed.terms.iter().copied().chain(first).collect();
        Self {
            damage: bad.in_file(dir, listed.name),
            ends_file: false,
            terms,
        }
    }

    /// Returns the placeholders that fill the hole. They match the lost entries in count and
    /// offsets, and also in total size unless the hole is at the end of the file.
    pub(crate) fn entries(&self) -> Result<Vec<LostEntry>, LogError> {
        let CorruptRange {
            position,
            indexes,
            offsets,
            ..
        } = &self.damage;
        let count = indexes.end.0 - indexes.start.0;
        let mut bytes = match self.ends_file {
            true => 0,
            false => (position.end - position.start).saturating_sub(count * MIN_ENTRY_BYTES),
        };

        let mut offset = offsets.start;
        let mut entries = Vec::new();
        let mut term = Term(0);
        for number in 0..count {
            let index = RaftIndex(indexes.start.0 + number);
            term = self.terms.get(&index).copied().unwrap_or(term).max(term);
            let taken = (offsets.end.0 - offset.0).min(i64::from(i32::MAX));
            let body_bytes = bytes.min(u64::from(u32::MAX / 4));
            bytes -= body_bytes;
            entries.push(LostEntry::new(
                LogId { term, index },
                offset,
                taken,
                body_bytes,
            ));
            offset = offset.plus(taken);
        }

        let all = bytes == 0 && offset == offsets.end && (self.ends_file || self.holds(count));
        if all {
            Ok(entries)
        } else {
            Err(LogError::Damaged(Box::new(self.damage.clone())))
        }
    }

    fn holds(&self, count: u64) -> bool {
        self.damage.position.end - self.damage.position.start >= count * MIN_ENTRY_BYTES
    }
}

/// Returns the minimum number of bytes that the entries between `from` and `to` occupy.
fn min_entry_bytes(from: SegmentPoint, to: SegmentPoint) -> u64 {
    (to.index.0 - from.index.0) * MIN_ENTRY_BYTES
}
