//! The manifest of a log's cleaned segments, which is stored in the journal.

use bytes::BufMut;
use ottla_base::ids::{Offset, RaftIndex, Term};

use crate::codec::{Malformed, Reader, put_count};
use crate::entry::SegmentPoint;
use crate::name::SegmentName;

/// The persistent list of a log's cleaned segments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Manifest {
    /// The cleaned end offset. It is preserved even after retention has deleted every file.
    pub(crate) end: Offset,
    /// The tombstone horizon: all tombstones below this offset have been removed.
    pub(crate) horizon: Offset,
    /// The cleaned segments, oldest first.
    pub(crate) files: Vec<CleanedFile>,
}

/// The metadata of one cleaned segment. Its entries have no Raft index and are numbered from 0
/// instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CleanedFile {
    /// The segment name. Its generation number is unique among the log's files.
    pub(crate) name: SegmentName,
    pub(crate) end: SegmentPoint,
    /// The offset of the first tombstone, or of the first transaction marker whose records are
    /// gone. It can be removed once the tombstone horizon passes it.
    pub(crate) first_expiring: Option<Offset>,
    /// The first entry of each leader epoch. This is stored because the batch CRC does not cover
    /// the leader epoch.
    pub(crate) terms: Vec<(RaftIndex, Term)>,
}

impl CleanedFile {
    pub(crate) fn term_at(&self, entry: RaftIndex) -> Option<Term> {
        let after = self.terms.partition_point(|(first, _)| *first <= entry);
        Some(self.terms[after.checked_sub(1)?].1)
    }
}

impl Manifest {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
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

    pub(crate) fn decode(from: &mut Reader) -> Result<Self, Malformed> {
        let mut manifest = Self {
            end: Offset(from.i64()?),
            horizon: Offset(from.i64()?),
            files: Vec::new(),
        };
        for _ in 0..from.count(48)? {
            let name = SegmentName {
                first_index: RaftIndex(0),
                first_offset: Offset(from.i64()?),
                generation: from.u32()?,
            };
            let end = SegmentPoint {
                pos: from.u64()?,
                index: RaftIndex(from.u64()?),
                offset: Offset(from.i64()?),
            };
            let first_expiring = Some(Offset(from.i64()?)).filter(|offset| offset.0 >= 0);
            let terms =
                (0..from.count(16)?).map(|_| Ok((RaftIndex(from.u64()?), Term(from.u64()?))));
            manifest.files.push(CleanedFile {
                name,
                end,
                first_expiring,
                terms: terms.collect::<Result<_, _>>()?,
            });
        }
        Ok(manifest)
    }
}
