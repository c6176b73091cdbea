//! The manifest of a log's cleaned segments, which is stored in the journal.

use bytes::BufMut;

use crate::ids::{Offset, RaftIndex, Term};
use crate::log::codec::{Malformed, Reader, put_count};
use crate::log::entry::SegmentPoint;
use crate::log::name::SegmentName;

/// The persistent list of a log's cleaned segments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::log) struct Manifest {
    /// The cleaned end offset. It is preserved even after retention has deleted every file.
    pub(in crate::log) end: Offset,
    /// The tombstone horizon: all tombstones below this offset have been removed.
    pub(in crate::log) horizon: Offset,
    /// The cleaned segments, oldest first.
    pub(in crate::log) files: Vec<CleanedFile>,
}

/// The metadata of one cleaned segment. Its entries have no Raft index and are numbered from 0 instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::log) struct CleanedFile {
    /// The segment name. Its generation number is unique among the log's files.
    pub(in crate::log) name: SegmentName,
    pub(in crate::log) end: SegmentPoint,
    /// The offset of the first tombstone, or of the first transaction marker whose records are gone. It can be removed once the tombstone horizon passes it.
    pub(in crate::log) first_expiring: Option<Offset>,
    /// The first entry of each leader epoch. This is stored because the batch CRC does not cover the leader epoch.
    pub(in crate::log) terms: Vec<(RaftIndex, Term)>,
}

impl CleanedFile {
    pub(in crate::log) fn term_at(&self, entry: RaftIndex) -> Option<Term> {
        let after = self.terms.partition_point(|(first, _)| *first <= entry);
        Some(self.terms[after.checked_sub(1)?].1)
    }
}

impl Manifest {
    pub(in crate::log) fn encode(&self, out: &mut Vec<u8>) {
        out.put_i64(self.end.0);
        out.put_i64(self.horizon.0);
        put_count(out, self.files.len());
        for file in &self.files {
            out.put_i64(file.name.first_offset.0);
            out.put_u32(file.name.generation);
            out.put_u64(file.end.pos);
            out.put_u64(file.end.index.0);
            out.put_i64(file.end.offset.0);
            out.put_i64(file.first_expiring.map_or(-1, |offset| offset.0));
            put_count(out, file.terms.len());
            for (first, term) in &file.terms {
                out.put_u64(first.0);
                out.put_u64(term.0);
            }
        }
    }

    pub(in crate::log) fn decode(from: &mut Reader) -> Result<Self, Malformed> {
        let mut manifest = Self { end: Offset(from.i64()?), horizon: Offset(from.i64()?), files: Vec::new() };
        for _ in 0..from.count(48)? {
            let name =
                SegmentName { first_index: RaftIndex(0), first_offset: Offset(from.i64()?), generation: from.u32()? };
            let end = SegmentPoint { pos: from.u64()?, index: RaftIndex(from.u64()?), offset: Offset(from.i64()?) };
            let first_expiring = Some(Offset(from.i64()?)).filter(|offset| offset.0 >= 0);
            let terms = (0..from.count(16)?).map(|_| Ok((RaftIndex(from.u64()?), Term(from.u64()?))));
            manifest.files.push(CleanedFile { name, end, first_expiring, terms: terms.collect::<Result<_, _>>()? });
        }
        Ok(manifest)
    }
}
