//! A bitmap of the offsets whose records have a newer record with the same key.
//!
//! The bitmap is filled while the key map is built. The rewrite then needs no key lookups for these
//! offsets, and does not have to decompress or even read batches in which nothing survives.

use ottla_base::ids::Offset;

const WORD_BITS: usize = u64::BITS as usize;

/// Covers a fixed number of offsets, starting at the first record that is added.
pub(super) struct SupersededOffsets {
    first: Option<Offset>,
    words: Vec<u64>,
}

impl SupersededOffsets {
    pub(super) fn new(offsets: usize) -> Self {
        Self {
            first: None,
            words: vec![0; offsets.div_ceil(WORD_BITS)],
        }
    }

    /// Adds the record at `offset`, which supersedes the record at `previous`. Records must be added
    /// in offset order.
    pub(super) fn add(&mut self, offset: Offset, previous: Option<Offset>) {
        self.first.get_or_insert(offset);
        if let Some(bit) = previous.and_then(|previous| self.bit(previous)) {
            self.words[bit / WORD_BITS] |= 1 << (bit % WORD_BITS);
        }
    }

    /// Returns whether the record at `offset` is superseded, or `None` if it is not covered.
    pub(super) fn get(&self, offset: Offset) -> Option<bool> {
        let bit = self.bit(offset)?;
        Some(self.words[bit / WORD_BITS] & (1 << (bit % WORD_BITS)) != 0)
    }

    /// Returns the first offset in `from..end` that is not known to be superseded, or the end of that
    /// range if there is none.
    pub(super) fn skip(&self, from: Offset, end: Offset) -> Offset {
        let mut at = from;
        while let Some(bit) = self.bit(at).filter(|_| at < end) {
            let run = (self.words[bit / WORD_BITS] >> (bit % WORD_BITS)).trailing_ones();
            if run == 0 {
                break;
            }
            at = at.plus(run.into()).min(end);
        }
        at
    }

    fn bit(&self, offset: Offset) -> Option<usize> {
        usize::try_from(offset.0 - self.first?.0)
            .ok()
            .filter(|bit| bit / WORD_BITS < self.words.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_outside_of_the_bitmap_are_unknown_and_never_skipped() {
        let mut superseded = SupersededOffsets::new(128);
        assert_eq!(superseded.get(Offset(0)), None);
        for at in 1000..1300 {
            let previous = (at != 1000 && at != 1071).then_some(Offset(at - 1));
            superseded.add(Offset(at), previous);
        }

        assert_eq!(
            [999, 1000, 1070, 1127, 1128].map(|at| superseded.get(Offset(at))),
            [None, Some(true), Some(false), Some(true), None]
        );
        let skip = |from, end| superseded.skip(Offset(from), Offset(end)).0;
        assert_eq!(
            [999, 1000, 1070, 1071, 1200].map(|from| skip(from, 2000)),
            [999, 1070, 1070, 1128, 1200]
        );
        assert_eq!((skip(1000, 1010), skip(1010, 1000)), (1010, 1010));
    }
}
