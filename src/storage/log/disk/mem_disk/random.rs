//! The seeded random choices of a [`MemDisk`](crate::disk::mem_disk::MemDisk), and the rolling hash
//! used to check that two runs were identical.

/// A small, seedable splitmix64 generator that produces the same sequence on every platform.
#[derive(Clone, Debug)]
pub(super) struct Rng(u64);

impl Rng {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// Returns a random number less than `n`, or 0 if `n` is 0.
    pub(super) fn below(&mut self, n: u64) -> u64 {
        self.next().checked_rem(n).unwrap_or(0)
    }

    pub(super) fn coin(&mut self) -> bool {
        self.next() & 1 == 1
    }
}

/// How much of the unsynced data survives a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Survival {
    Nothing,
    Everything,
    Some,
}

impl Survival {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        match rng.below(8) {
            0 => Self::Nothing,
            1 => Self::Everything,
            _ => Self::Some,
        }
    }

    /// Chooses which of `n` unsynced items (the sectors of one file, or directory entries) survive.
    /// Every subset is possible, but for any `n` the choice is biased towards the patterns that
    /// most often break recovery code: a prefix, a suffix, a single hole, nothing, and everything.
    pub(super) fn survivors(self, rng: &mut Rng, n: usize) -> Vec<bool> {
        let count = u64::try_from(n).expect("a count fits u64");
        let shape = match self {
            Self::Nothing => 0,
            Self::Everything => 1,
            Self::Some => rng.below(8),
        };
        let at = usize::try_from(rng.below(count.max(1))).expect("an index fits in usize");
        let eighths = 1 + rng.below(7);
        (0..n)
            .map(|i| match shape {
                0 => false,
                1 => true,
                2 => i < at,
                3 => i >= at,
                4 => i != at,
                5 => i == at,
                _ => rng.below(8) < eighths,
            })
            .collect()
    }

    /// Chooses whether a single unsynced item survives.
    pub(super) fn keeps(self, rng: &mut Rng) -> bool {
        match self {
            Self::Nothing => false,
            Self::Everything => true,
            Self::Some => rng.coin(),
        }
    }
}

/// A rolling hash of all operations on a disk. It is only used to compare runs and is not
/// cryptographic.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trace(u64);

impl Trace {
    pub(super) fn new() -> Self {
        Self(0x51_7C_C1_B7_27_22_0A_95)
    }

    pub(super) fn word(&mut self, word: u64) {
        self.0 = (self.0.rotate_left(23) ^ word).wrapping_mul(0x2127_599B_F432_5C37);
        self.0 ^= self.0 >> 29;
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.word(u64::try_from(bytes.len()).expect("a length fits u64"));
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.word(u64::from_le_bytes(*word));
        }
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        self.word(u64::from_le_bytes(last));
    }

    pub(super) fn hash(self) -> u64 {
        self.0
    }
}
