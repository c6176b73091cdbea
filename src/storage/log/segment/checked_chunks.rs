//! Tracks which 1 MiB chunks of a segment can be served without verification. A chunk qualifies if
//! this process recently wrote or verified it and it has stayed in the page cache since.
//!
//! An eviction goes unnoticed if another program, or a write to a socket, reloads the pages first.
//! A verification therefore expires at the end of the next period.

use std::time::Duration;

pub const CHUNK_BYTES: u64 = 1 << 20;
pub const PERIOD: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub(crate) struct CheckedChunks {
    words: Vec<Word>,
    period: u64,
    /// Where the appends of this period and of the last one began.
    appended_from: [Option<u64>; 2],
}

/// One bit for each of 64 chunks.
#[derive(Clone, Copy, Debug, Default)]
struct Word {
    checked: u64,
    in_this_period: u64,
    in_last_period: u64,
}

impl CheckedChunks {
    pub(crate) fn set(&mut self, chunk: u64, checked: bool) {
        let (word, bit) = Self::word_and_bit(chunk);
        if checked {
            if self.words.len() <= word {
                self.words.reserve_exact(word + 1 - self.words.len());
                self.words.resize(word + 1, Word::default());
            }
            self.words[word].checked |= bit;
            self.words[word].in_this_period |= bit;
        } else if let Some(word) = self.words.get_mut(word) {
            word.checked &= !bit;
        }
    }

    /// Returns whether the chunk was verified at any time, and no eviction has been seen since.
    pub fn is_set(&self, chunk: u64) -> bool {
        let (word, bit) = Self::word_and_bit(chunk);
        self.words.get(word).is_some_and(|it| it.checked & bit != 0)
    }

    /// Like [`Self::is_set`] for the rest of the chunk from `pos` on, unless that has expired.
    pub(crate) fn is_trusted(&self, pos: u64) -> bool {
        // A slowly growing chunk expires while consumers still read its end.
        let is_new = self.appended_from.iter().flatten().any(|from| *from <= pos);
        let (word, bit) = Self::word_and_bit(pos / CHUNK_BYTES);
        self.words.get(word).is_some_and(|it| {
            it.checked & bit != 0 && (is_new || (it.in_this_period | it.in_last_period) & bit != 0)
        })
    }

    pub(crate) fn advance_to(&mut self, period: u64) {
        for _ in (self.period..period).take(2) {
            self.appended_from = [None, self.appended_from[0]];
            for word in &mut self.words {
                word.in_last_period = std::mem::take(&mut word.in_this_period);
            }
        }
        self.period = self.period.max(period);
    }

    /// Records an append of `from..to`. Chunks that were empty before are marked as verified, and
    /// other chunks keep their status.
    pub(crate) fn appended(&mut self, from: u64, to: u64) {
        self.appended_from[0] = Some(self.appended_from[0].map_or(from, |it| it.min(from)));
        for chunk in from.div_ceil(CHUNK_BYTES)..to.div_ceil(CHUNK_BYTES) {
            self.set(chunk, true);
        }
    }

    fn word_and_bit(chunk: u64) -> (usize, u64) {
        (
            usize::try_from(chunk / 64).expect("the bitmap index fits in usize"),
            1 << (chunk % 64),
        )
    }
}

/// Returns the numbers of the chunks that contain the bytes `from..to`.
pub(crate) fn chunks(from: u64, to: u64) -> std::ops::Range<u64> {
    from / CHUNK_BYTES..to.div_ceil(CHUNK_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_append_marks_only_previously_empty_chunks_as_verified() {
        let mut checked = CheckedChunks::default();
        checked.appended(100, CHUNK_BYTES + 5);
        assert!(!checked.is_set(0) && checked.is_set(1) && !checked.is_set(2));
        let mut fresh = CheckedChunks::default();
        fresh.appended(0, 10);
        fresh.appended(10, CHUNK_BYTES);
        assert!(fresh.is_set(0) && !fresh.is_set(1));
        fresh.set(0, false);
        assert!(!fresh.is_set(0));
        assert_eq!(chunks(CHUNK_BYTES - 1, CHUNK_BYTES + 1), 0..2);
        assert_eq!(chunks(CHUNK_BYTES, 2 * CHUNK_BYTES), 1..2);
    }
}
