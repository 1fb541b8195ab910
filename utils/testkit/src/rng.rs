//! Random numbers for seeded tests. Only integers are used, so that every build and every machine draws the same ones.

/// A stream of random numbers (SplitMix64). Streams for different purposes are split off, so that one more draw
/// for one purpose does not change all others.
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    pub fn new(seed: u64) -> Rng {
        Rng(seed)
    }

    /// Derives an independent stream for the purpose with this number.
    pub fn split(&self, purpose: u64) -> Rng {
        let mut seed = Rng(self.0 ^ purpose.wrapping_mul(0xd6e8_feb8_6659_fd93));
        Rng(seed.next())
    }

    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }

    /// Draws uniformly from `0..n`. `n` must be positive.
    pub fn below(&mut self, n: u64) -> u64 {
        ((u128::from(self.next()) * u128::from(n)) >> 64) as u64
    }

    /// Draws uniformly from `min..=max`.
    pub fn between(&mut self, min: u64, max: u64) -> u64 {
        min + self.below(max - min + 1)
    }

    /// Draws between two positive numbers, roughly log-uniformly: each order of magnitude is equally likely.
    pub fn spread(&mut self, min: u64, max: u64) -> u64 {
        let (low, high) = (min.max(1).ilog2(), max.max(1).ilog2());
        let magnitude = 1 << self.between(u64::from(low), u64::from(high));
        (magnitude + self.below(magnitude)).clamp(min, max)
    }

    /// Returns true with a probability of `n` in 1,000.
    pub fn permille(&mut self, n: u64) -> bool {
        self.below(1000) < n
    }

    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len() as u64) as usize]
    }

    pub fn bytes32(&mut self) -> [u8; 32] {
        let mut bytes = [0; 32];
        for eight in bytes.as_chunks_mut::<8>().0 {
            *eight = self.next().to_le_bytes();
        }
        bytes
    }
}

/// Scrambles a word so that each output bit depends on every input bit (the SplitMix64 finalizer).
pub fn mix(word: u64) -> u64 {
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}
