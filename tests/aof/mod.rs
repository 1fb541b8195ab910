//! The log over a simulated disk: stopped at every call, with every call failing, with the power cut at any time.

mod crash;
mod faults;
mod node;
mod threads;
mod writer;

use testkit::sim_disk;

/// A stream of random numbers that is the same everywhere (SplitMix64).
pub struct Rng(pub u64);

impl Rng {
    pub fn draw(&mut self, below: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % below.max(1)
    }
}
