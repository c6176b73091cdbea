//! Finds where reading can resume after a corrupt range whose headers cannot be trusted.
//!
//! Entries do not store their Raft index, so it has to be counted from a known position. After a
//! corrupt range, the next known position comes from the journal or from a segment file name, and
//! entries are counted backward from there.

use std::io;

use ottla_base::ids::{Offset, RaftIndex, Term};
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES};

use crate::disk::DiskFile;
use crate::entry::{MIN_ENTRY_BYTES, SegmentPoint, term_of};
use crate::segment::entry_reader::EntryReader;

/// Returns the first boundary after `from` from which intact entries lead exactly to the known
/// boundary `to`, or `to` itself if there is none. Those entries must not outnumber the original
/// entries, and must have a term of at least `floor`.
pub(crate) fn resync(
    file: &dyn DiskFile,
    from: SegmentPoint,
    to: SegmentPoint,
    floor: Term,
) -> io::Result<SegmentPoint> {
    let count = to.index.0 - from.index.0;
    let mut walker = EntryReader::entries(file, to.pos);
    let mut chain = EntryReader::entries(file, to.pos);
    // If the range held only one entry, no other entry can start before `to`.
    let mut pos = if count > 1 {
        from.pos + MIN_ENTRY_BYTES
    } else {
        to.pos
    };
    while pos + MIN_ENTRY_BYTES <= to.pos {
        let header = BatchHeader::parse(walker.bytes(pos, HEADER_BYTES)?).ok();
        let candidate =
            header.filter(|header| (from.offset.0..=to.offset.0).contains(&header.base_offset));
        if let Some(header) = candidate {
            let at = SegmentPoint {
                pos,
                index: RaftIndex(0),
                offset: Offset(header.base_offset),
            };
            match leads_to(&mut chain, at, to, floor)? {
                Ok(entries)
                    if entries < count && pos - from.pos >= (count - entries) * MIN_ENTRY_BYTES =>
                {
                    return Ok(SegmentPoint {
                        index: RaftIndex(to.index.0 - entries),
                        ..at
                    });
                }
                Ok(_) => {}
                // No chain that starts before the stop position can get past it, so skip ahead.
                Err(stopped) => pos = pos.max(stopped.saturating_sub(1)),
            }
        }
        pos += 1;
    }
    Ok(to)
}

/// Follows intact entries from `at`. Returns their count if they lead exactly to `to`, and
/// otherwise the position at which the chain stops.
fn leads_to(
    walker: &mut EntryReader<'_>,
    at: SegmentPoint,
    to: SegmentPoint,
    floor: Term,
) -> io::Result<Result<u64, u64>> {
    let (mut at, mut term) = (at, floor);
    while at.pos < to.pos {
        match walker.entry(at)? {
            Ok((header, next)) if term_of(&header) >= term => (at, term) = (next, term_of(&header)),
            Ok(_) | Err(_) => return Ok(Err(at.pos)),
        }
    }
    Ok(if at.pos == to.pos && at.offset == to.offset {
        Ok(at.index.0)
    } else {
        Err(at.pos)
    })
}
