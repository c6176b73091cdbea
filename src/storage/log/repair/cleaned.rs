//! Finds the unreadable ranges in cleaned segments, for offline repair.

use std::io;

use ottla_base::ids::Term;

use super::holes::Hole;
use crate::cleaned::manifest::CleanedFile;
use crate::disk::{Disk, Open};
use crate::entry::{EntryFault, SegmentPoint, term_of};
use crate::name::LOG;
use crate::segment::entry_reader::EntryReader;
use crate::segment::{CorruptSpan, Segment, path};

/// Scans a cleaned segment in `dir` and returns its unreadable ranges.
pub(super) fn holes(disk: &dyn Disk, dir: &str, listed: &CleanedFile) -> io::Result<Vec<Hole>> {
    let hole = |from, to, fault| Hole::of_cleaned(dir, listed, CorruptSpan { from, to, fault });
    let (mut at, end, mut holes) = (SegmentPoint::start_of(listed.name), listed.end, Vec::new());
    let file = match disk.open(&path(dir, listed.name, LOG), Open::ReadOnly) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(vec![hole(at, end, EntryFault::Missing)]);
        }
        opened => opened?,
    };
    file.evict()?;

    let is_short = file.len()? < end.pos;
    let segment = Segment::cleaned(dir, listed.clone(), file);
    let mut reader = EntryReader::entries(&segment.file, end.pos);
    while at.pos < end.pos {
        let fault = match reader.entry(at)? {
            Ok((header, next)) if listed.term_at(at.index) == Some(term_of(&header)) => {
                at = next;
                continue;
            }
            Ok((header, _)) => EntryFault::Epoch(header.leader_epoch),
            Err(fault) => fault,
        };
        let to = if is_short {
            end
        } else {
            segment.corruption_end(at, fault, end, Term(0))?
        };
        holes.push(hole(at, to, fault));
        at = to;
    }
    Ok(holes)
}
