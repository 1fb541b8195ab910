//! Estimates what was granted in the last minute, for LIMIT GET.

use crate::types::{Amount, UnixMillis};

const MINUTE: u64 = 60_000;

/// The amounts of two consecutive minutes of the clock.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    minute: u64,
    current: Amount,
    previous: Amount,
}

impl Usage {
    pub(crate) fn add(&mut self, amount: Amount, now: UnixMillis) {
        *self = self.at(now);
        self.current = self.current + amount;
    }

    /// Returns the current minute's amount, and the part of the previous one that is less than a minute ago.
    pub(crate) fn recent(self, now: UnixMillis) -> Amount {
        let (Usage { current, previous, .. }, part) = (self.at(now), i128::from(MINUTE - now.0 % MINUTE));
        let scaled =
            |count: i64| ((i128::from(count) * part + i128::from(MINUTE / 2)) / i128::from(MINUTE)) as i64;
        (current + previous.map(scaled)).map(|count| count.max(0))
    }

    /// Returns the end of the minute of the last amount.
    pub(super) fn until(self) -> UnixMillis {
        UnixMillis((self.minute + 1) * MINUTE)
    }

    fn at(self, now: UnixMillis) -> Usage {
        let minute = now.0 / MINUTE;
        match minute.saturating_sub(self.minute) {
            0 => self,
            1 => Usage { minute, current: Amount::default(), previous: self.current },
            _ => Usage { minute, ..Usage::default() },
        }
    }
}
