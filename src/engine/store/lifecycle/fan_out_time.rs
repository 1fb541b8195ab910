//! Encodes the time at which a topic job was fanned out in the job's 32-bit ownership term, which an ended job no
//! longer needs.
//!
//! A job in a topic ends when it fans out. The times to live of its bound jobs count from that moment. While a job is
//! live, its term counts the changes of its owner.

use crate::types::UnixMillis;

/// Distinguishes a time from a real term, which never reaches this bit.
const MARK: u32 = 1 << 31;
const TICK_MILLIS: u64 = 4;

/// A time in ticks, modulo 2^31. It represents ages of up to 49 days. A greater age is understated, so no job expires
/// early.
#[derive(Clone, Copy, Debug)]
pub(super) struct FanOutTime(u32);

impl FanOutTime {
    pub(super) fn new(at: UnixMillis) -> FanOutTime {
        FanOutTime(at.0.div_ceil(TICK_MILLIS) as u32 | MARK)
    }

    pub(super) fn from_term(term: u32) -> Option<FanOutTime> {
        (term & MARK != 0).then_some(FanOutTime(term))
    }

    pub(super) fn term(self) -> u32 {
        self.0
    }

    /// Returns the age in milliseconds, rounded down. Returns 0 for a future time, which occurs if the clock was set
    /// back during a restart.
    pub(super) fn age(self, now: UnixMillis) -> u32 {
        let ticks = ((now.0 / TICK_MILLIS) as u32).wrapping_sub(self.0) & !MARK;
        // A future time wraps around to so many ticks that the product overflows.
        ticks.checked_mul(TICK_MILLIS as u32).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn an_age_is_never_overstated(at in 1u64 << 34..1 << 44, later in 0u64..1 << 34, earlier in 0u64..1 << 31) {
            let time = FanOutTime::from_term(FanOutTime::new(UnixMillis(at)).term()).unwrap();
            let age = u64::from(time.age(UnixMillis(at + later)));
            proptest::prop_assert!(age <= later);
            proptest::prop_assert!(later >= 1 << 32 || later - age < 2 * TICK_MILLIS);
            proptest::prop_assert_eq!(time.age(UnixMillis(at - earlier)), 0);
        }
    }
}
