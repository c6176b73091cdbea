//! Generates incompressible bytes faster than the kernel can copy them, using eight parallel
//! xorshift generators.

/// The number of parallel 64-bit generators. Eight are enough for the compiler to use vector
/// registers.
const LANES: usize = 8;

/// An endless stream of pseudorandom bytes. It is not cryptographically secure.
#[derive(Clone, Debug)]
pub(super) struct Noise([u64; LANES]);

impl Noise {
    /// Creates the stream for a seed. Different seeds give different streams.
    pub(super) fn new(seed: u64) -> Self {
        let mut state = seed;
        Self(std::array::from_fn(|_| split_mix(&mut state).max(1)))
    }

    /// Fills `out` with the stream's next bytes.
    pub(super) fn fill(&mut self, out: &mut [u8]) {
        // Copy the state to a local variable so that it stays in registers.
        let mut lanes = self.0;
        let (blocks, tail) = out.as_chunks_mut::<{ LANES * 8 }>();
        for block in blocks {
            step(&mut lanes);
            write(&lanes, block);
        }
        if !tail.is_empty() {
            step(&mut lanes);
            let mut block = [0; LANES * 8];
            write(&lanes, &mut block);
            tail.copy_from_slice(&block[..tail.len()]);
        }
        self.0 = lanes;
    }
}

#[inline]
fn step(lanes: &mut [u64; LANES]) {
    for lane in lanes {
        *lane ^= *lane << 13;
        *lane ^= *lane >> 7;
        *lane ^= *lane << 17;
    }
}

#[inline]
fn write(lanes: &[u64; LANES], block: &mut [u8; LANES * 8]) {
    for (lane, bytes) in lanes.iter().zip(block.as_chunks_mut::<8>().0) {
        *bytes = lane.to_le_bytes();
    }
}

/// Runs one SplitMix64 step, which spreads adjacent seeds over the whole 64-bit range.
fn split_mix(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut z = *state;
    z = (z ^ z >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ z >> 31
}

#[cfg(test)]
mod tests {
    use ottla_protocol::compression::Compression;

    use super::*;

    #[test]
    fn noise_is_incompressible_and_differs_between_seeds() {
        let mut noise = Noise::new(1);
        let mut all = Vec::new();
        for size in [1000, 100, 1, 64 << 10] {
            let start = all.len();
            all.resize(start + size, 0);
            noise.fill(&mut all[start..]);
        }
        for codec in Compression::ALL {
            assert!(codec.compress(&all).len() >= all.len(), "{codec:?}");
        }
        let mut other = [0; 64];
        Noise::new(2).fill(&mut other);
        assert!(!all.windows(64).any(|window| window == other));
    }
}
