//! Exponential backoff: the one formula for every delay that grows between attempts.

use super::Millis;

/// A delay that doubles with each attempt, up to a cap.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExpBackoff {
    first: Millis,
    cap: Millis,
}

impl ExpBackoff {
    pub(crate) const fn new(first: Millis, cap: Millis) -> ExpBackoff {
        ExpBackoff { first, cap }
    }

    /// Returns the delay after `attempt` earlier attempts.
    pub(crate) fn delay(self, attempt: impl Into<u32>) -> Millis {
        let factor = 1_u64.checked_shl(attempt.into()).unwrap_or(u64::MAX);
        Millis(self.first.0.saturating_mul(factor)).min(self.cap)
    }

    /// Returns the delay plus up to 25% of jitter, so that nodes which failed together do not retry together.
    pub(crate) fn jittered(self, attempt: impl Into<u32>, random: u64) -> Millis {
        let Millis(delay) = self.delay(attempt);
        Millis(delay + random % (delay / 4).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_the_cap_and_stays_there() {
        let backoff = ExpBackoff::new(Millis(100), Millis(500));
        let delays = [0, 1, 2, 3, 63, 64, u32::MAX].map(|attempt| backoff.delay(attempt).0);
        assert_eq!(delays, [100, 200, 400, 500, 500, 500, 500]);
        assert_eq!([24, 25].map(|random| backoff.jittered(0_u32, random).0), [124, 100]);
    }
}
