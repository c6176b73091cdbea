//! Selects which of a connection's compressed batches have their records validated.
//!
//! Decompressing every batch would cost 33% to 50% more CPU. A client library encodes all its
//! batches the same way, so the broker validates the first batches of a connection and a sample of
//! the later ones.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use ottla_protocol::compression::Compression;

/// The number of batches per codec that are always validated at the start of a connection.
const FIRST: u32 = 16;
/// The sampling interval: after the first batches, one in this many is validated.
const ONE_IN: u32 = 64;

/// The sampling state for one connection's compressed batches.
#[derive(Debug, Default)]
pub struct BatchSampler {
    batches: [AtomicU32; Compression::ALL.len()],
    was_wrong: AtomicBool,
}

impl BatchSampler {
    /// Counts a batch and returns whether its records should be validated.
    pub fn take(&self, codec: Compression) -> bool {
        let before = self.batches[codec as usize].fetch_add(1, Relaxed);
        before < FIRST || before.is_multiple_of(ONE_IN) || self.was_wrong.load(Relaxed)
    }

    /// Turns off sampling after a batch did not match its header. All later batches on the
    /// connection are validated.
    pub fn distrust(&self) {
        self.was_wrong.store(true, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_batches_are_validated_then_a_sample_and_all_after_a_mismatch() {
        let samples = BatchSampler::default();
        let taken = |codec, count: u32| (0..count).filter(|_| samples.take(codec)).count();
        assert_eq!(taken(Compression::Zstd, FIRST), 16);
        assert_eq!(taken(Compression::Zstd, 64 * ONE_IN - FIRST), 63);
        assert_eq!(
            taken(Compression::Lz4, FIRST),
            16,
            "each codec is counted separately"
        );
        samples.distrust();
        assert_eq!(taken(Compression::Zstd, 100), 100);
    }
}
