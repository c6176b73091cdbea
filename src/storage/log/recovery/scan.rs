//! Scans a log entry by entry from its checkpoint, to find its end, its corrupt ranges, and the
//! tail to truncate.

use std::io;

use ottla_base::ids::{LogId, RaftIndex, Term};
use ottla_protocol::batch::BatchHeader;

use crate::checkpoint::FlushedPoint;
use crate::entry::{EntryFault, SegmentPoint, term_of};
use crate::epochs::EpochTable;
use crate::index::Index;
use crate::recovery::files::{LiveFile, SegmentFiles};
use crate::segment::CorruptSpan;
use crate::segment::checked_chunks::CHUNK_BYTES;
use crate::segment::entry_reader::EntryReader;
use crate::segment::resync::resync;

/// The position at which a scan starts, and the log's state at that position.
pub(crate) struct ScanStart {
    /// The index of the starting file in the list of live files.
    pub(crate) file: usize,
    pub(crate) at: SegmentPoint,
    /// The last entry before the starting position.
    pub(crate) last: Option<LogId>,
    pub(crate) epochs: EpochTable,
}

/// The result of scanning one segment file.
pub(crate) struct ScannedFile {
    /// The position at which the scan started. Earlier bytes were not read.
    pub(crate) from: SegmentPoint,
    pub(crate) end: SegmentPoint,
    pub(crate) index: Index,
    pub(crate) bad: Vec<CorruptSpan>,
}

pub(crate) struct ScanResult {
    /// The result for each scanned file, in log order.
    pub(crate) files: Vec<ScannedFile>,
    pub(crate) epochs: EpochTable,
    pub(crate) last: Option<LogId>,
    /// The validation failure at the end of the last scanned file. If set, everything after that
    /// position must be truncated. `None` if the file ends cleanly.
    pub(crate) cut: Option<EntryFault>,
    /// Whether durable entries are missing after the recovered end of the log.
    pub(crate) forgotten: bool,
    pub(crate) read_bytes: u64,
}

/// A forward scan of a log from a known position.
pub struct Scan<'a> {
    pub(crate) files: &'a SegmentFiles,
    /// The last entry known to have been durable. An invalid entry at or before this index is
    /// corruption.
    pub(crate) durable: Option<RaftIndex>,
    /// The positions recorded in the journal. The scan can resume at one of them after a corrupt
    /// range.
    pub(crate) marks: Vec<FlushedPoint>,
    /// An epoch table and the last index that it covers, if known.
    pub(crate) terms: Option<(EpochTable, RaftIndex)>,
    pub(crate) epochs: EpochTable,
    pub(crate) last: Option<LogId>,
}

enum FileScanEnd {
    /// The scan reached the end of the file.
    End(SegmentPoint),
    /// The scan cannot continue, so the log ends here.
    Stop {
        at: SegmentPoint,
        fault: EntryFault,
        forgotten: bool,
    },
}

impl Scan<'_> {
    pub(crate) fn run(mut self, start: ScanStart) -> io::Result<ScanResult> {
        self.last = start.last;
        self.epochs = start.epochs;
        let mut done: Vec<ScannedFile> = Vec::new();
        let mut at = start.at;
        let (mut cut, mut forgotten, mut read_bytes) = (None, false, 0);
        for (number, file) in self.files.live.iter().enumerate().skip(start.file) {
            let begin = SegmentPoint::start_of(file.name);
            if let Some(before) = done.last_mut()
                && (at.index, at.offset) != (begin.index, begin.offset)
            {
                // The previous file does not end at the index and offset given in this file's name.
                if !self.was_durable(at.index) || begin.index < at.index {
                    cut = Some(EntryFault::Missing);
                    break;
                }
                let to = SegmentPoint {
                    pos: at.pos,
                    ..begin
                };
                before.bad.push(CorruptSpan {
                    from: at,
                    to,
                    fault: EntryFault::Missing,
                });
                before.index.skip(to);
                before.end = to;
            }

            let from = if number == start.file {
                start.at
            } else {
                begin
            };
            let mut scanned = ScannedFile {
                from,
                end: from,
                index: Index::new(from),
                bad: Vec::new(),
            };
            let next = self.file(number, file, &mut scanned)?;
            let (FileScanEnd::End(end) | FileScanEnd::Stop { at: end, .. }) = next;
            read_bytes += end.pos - from.pos;
            scanned.end = end;
            at = end;
            done.push(scanned);
            if let FileScanEnd::Stop {
                fault,
                forgotten: gone,
                ..
            } = next
            {
                (cut, forgotten) = (Some(fault), gone);
                break;
            }
        }

        forgotten |= self.was_durable(at.index);
        Ok(ScanResult {
            files: done,
            epochs: self.epochs,
            last: self.last,
            cut,
            forgotten,
            read_bytes,
        })
    }

    /// Scans one file, starting at `scanned.from`.
    fn file(
        &mut self,
        number: usize,
        file: &LiveFile,
        scanned: &mut ScannedFile,
    ) -> io::Result<FileScanEnd> {
        let mut walker = EntryReader::entries(file.file.as_ref(), file.len);
        let mut at = scanned.from;
        loop {
            if at.pos == file.len || file.superseded_from.is_some_and(|from| at.index >= from) {
                return Ok(FileScanEnd::End(at));
            }
            let fault = match self.entry(&mut walker, at)? {
                Ok((header, next)) => {
                    scanned.index.add(at, &header, next);
                    let id = LogId {
                        term: term_of(&header),
                        index: at.index,
                    };
                    self.epochs.observe(id, at.offset);
                    self.last = Some(id);
                    at = next;
                    continue;
                }
                // A newer version wrote this entry and may have acknowledged it, so it must be
                // neither truncated nor skipped.
                Err(fault @ EntryFault::Newer(_)) => {
                    let place = format!("{fault}, at byte {} of the segment {}", at.pos, file.name);
                    return Err(io::Error::new(io::ErrorKind::Unsupported, place));
                }
                Err(fault) => fault,
            };

            if !self.was_durable(at.index) {
                return Ok(FileScanEnd::Stop {
                    at,
                    fault,
                    forgotten: false,
                });
            }
            let Some(to) = self.resume(number, file, at, fault, &mut walker)? else {
                return Ok(FileScanEnd::Stop {
                    at,
                    fault,
                    forgotten: true,
                });
            };
            scanned.bad.push(CorruptSpan {
                from: at,
                to,
                fault,
            });
            scanned.index.skip(to);
            self.skip_to(to);
            at = to;
        }
    }

    fn entry(
        &self,
        walker: &mut EntryReader<'_>,
        at: SegmentPoint,
    ) -> io::Result<Result<(BatchHeader, SegmentPoint), EntryFault>> {
        let (header, next) = match walker.entry(at)? {
            Ok(found) => found,
            Err(fault) => return Ok(Err(fault)),
        };
        let (term, floor) = (
            term_of(&header),
            self.last.map_or(Term(0), |last| last.term),
        );
        let known = self.terms.as_ref().filter(|(_, upto)| at.index <= *upto);
        let known = known.and_then(|(table, _)| table.term_at(at.index));
        let marked = || {
            self.marks
                .iter()
                .find(|mark| mark.id.index == at.index)
                .map(|mark| mark.id.term)
        };
        let fits = match known.or_else(marked) {
            Some(known) => term == known,
            // The CRC does not cover the epoch. Accepting an epoch that is too high would make the
            // epochs of all later entries look too low.
            None if self
                .marks
                .iter()
                .any(|mark| at.index <= mark.id.index && term > mark.id.term) =>
            {
                false
            }
            None if term > floor => match walker.header(next)? {
                Ok((after, _)) => !(floor..term).contains(&term_of(&after)),
                Err(_) => true,
            },
            None => term == floor,
        };
        Ok(if fits {
            Ok((header, next))
        } else {
            Err(EntryFault::Epoch(header.leader_epoch))
        })
    }

    fn was_durable(&self, index: RaftIndex) -> bool {
        self.durable.is_some_and(|durable| index <= durable)
    }

    /// Returns the position at which to resume after the corruption at `at`. If the corrupt entry's
    /// header and the next header are both valid, the scan resumes at the next entry. Otherwise it
    /// resumes at the first position from which intact entries lead to the next position recorded
    /// in the journal, or to the next file.
    fn resume(
        &self,
        number: usize,
        file: &LiveFile,
        at: SegmentPoint,
        fault: EntryFault,
        walker: &mut EntryReader<'_>,
    ) -> io::Result<Option<SegmentPoint>> {
        let known = self
            .marks
            .iter()
            .filter(|mark| mark.place.segment == file.name);
        let known = known.map(|mark| SegmentPoint {
            pos: mark.place.position,
            index: mark.id.index.next(),
            offset: mark.next_offset,
        });
        let after = known
            .filter(|point| point.pos > at.pos && point.pos <= file.len && point.index > at.index)
            .min();
        let next = self.files.live.get(number + 1).map(|next| SegmentPoint {
            pos: file.len,
            ..SegmentPoint::start_of(next.name)
        });

        if matches!(fault, EntryFault::Crc | EntryFault::Epoch(_))
            && let Ok((_, end)) = walker.header(at)?
            && (end.pos == file.len || walker.header(end)?.is_ok())
        {
            // No header confirms the offset after a file's last entry, so prefer a known one.
            let mut known = after.into_iter().chain(next);
            let same = known.find(|it| (it.pos, it.index) == (end.pos, end.index));
            return Ok(Some(same.unwrap_or(end)));
        }

        let floor = self.last.map_or(Term(0), |last| last.term);
        if let Some(after) = after {
            return resync(file.file.as_ref(), at, after, floor).map(Some);
        }

        match next
            .filter(|next| next.index > at.index && self.was_durable(RaftIndex(next.index.0 - 1)))
        {
            Some(next) => resync(file.file.as_ref(), at, next, floor).map(Some),
            None => Ok(None),
        }
    }

    /// Advances the scan past a corrupt range that ends at `to`, recording the entry before `to` as
    /// the last entry.
    fn skip_to(&mut self, to: SegmentPoint) {
        let before = RaftIndex(to.index.0 - 1);
        let marked = self
            .marks
            .iter()
            .find(|mark| mark.id.index == before)
            .map(|mark| mark.id);
        let term = self.last.map_or(Term(0), |last| last.term);
        let id = marked.unwrap_or(LogId {
            term,
            index: before,
        });
        // The corrupt entry's header may contain a later term, but it cannot be trusted. If a new
        // term started within the corrupt range, the next entry reveals it.
        if id.term >= term {
            self.epochs.observe(id, to.offset);
            self.last = Some(id);
        }
    }
}

/// Finds the end of the entries in `file` that the next file does not supersede. Used for files
/// that precede the checkpoint and are therefore not scanned.
pub(crate) fn superseded_end(
    file: &LiveFile,
    next: SegmentPoint,
) -> io::Result<(SegmentPoint, Option<CorruptSpan>)> {
    let mut walker = EntryReader::headers(file.file.as_ref(), file.len);
    let mut at = SegmentPoint::start_of(file.name);
    let to = SegmentPoint {
        pos: file.len,
        ..next
    };
    while at.index < next.index {
        match walker.confirmed_header(at, to)? {
            Ok((_, behind)) => at = behind,
            Err(fault) => {
                return Ok((
                    to,
                    Some(CorruptSpan {
                        from: at,
                        to,
                        fault,
                    }),
                ));
            }
        }
    }
    Ok((at, None))
}

impl ScannedFile {
    /// Returns the chunks that the scan verified completely.
    pub(crate) fn chunks(&self) -> std::ops::Range<u64> {
        self.from.pos.div_ceil(CHUNK_BYTES)..self.end.pos.div_ceil(CHUNK_BYTES)
    }
}
