//! Tracks which 1 MiB chunks of a segment can be served without verification. A chunk qualifies if
//! this process wrote or verified it and it has stayed in the page cache since.

pub const CHUNK_BYTES: u64 = 1 << 20;

#[derive(Clone, Debug, Default)]
pub(crate) struct CheckedChunks(Vec<u64>);

impl CheckedChunks {
    pub(crate) fn set(&mut self, chunk: u64, checked: bool) {
        let (word, bit) = Self::word_and_bit(chunk);
        if checked {
            if self.0.len() <= word {
                self.0.resize(word + 1, 0);
            }
            self.0[word] |= bit;
        } else if let Some(word) = self.0.get_mut(word) {
            *word &= !bit;
        }
    }

    pub fn is_set(&self, chunk: u64) -> bool {
        let (word, bit) = Self::word_and_bit(chunk);
        self.0.get(word).is_some_and(|word| word & bit != 0)
    }

    /// Records an append of `from..to`. Chunks that were empty before are marked as verified, and
    /// other chunks keep their status.
    pub(crate) fn appended(&mut self, from: u64, to: u64) {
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
