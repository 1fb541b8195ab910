//! Holds timers back after a stall of the event loop, until the pending input has been read.
//!
//! A process that was stopped, or a virtual machine that was migrated, wakes up with overdue timers, and with
//! messages in its sockets that arrived in time. An acknowledgement among those must be processed before the job's
//! retry timer fires.

use std::time::Duration;

use crate::types::{Millis, UnixMillis};

/// An iteration that begins later than this counts as a stall.
const STALL_THRESHOLD: Millis = Millis(20);
/// A stall may have begun at any time of the sleep that it has prolonged. All of that sleep but this much counts towards it.
const UNCOUNTED_SLEEP: Millis = Millis(100);
/// The longest time for which timers are held back, so that clients that send continuously cannot stop them.
const MAX_CATCH_UP: Millis = Millis(1000);

/// Tracks whether timers are held back, and until when at the latest.
#[derive(Debug, Default)]
pub(in crate::net) struct Lateness {
    /// While timers are held back: the time at which they run even if input is left.
    catching_up: Option<UnixMillis>,
}

impl Lateness {
    /// Records the start of an iteration at `now`, and returns how long the process may have stalled if it is late.
    ///
    /// The previous iteration began at `last`, and was followed by a poll with `timeout` (`None` for no limit).
    /// `is_idle` says that no input has arrived and none is left over.
    pub(in crate::net) fn begin_iteration(
        &mut self,
        last: UnixMillis,
        now: UnixMillis,
        timeout: Option<Duration>,
        is_idle: bool,
    ) -> Option<Millis> {
        let late =
            timeout.map(|timeout| Millis(now.since(last).0.saturating_sub(timeout.as_millis() as u64)));
        let late = late.filter(|late| *late > STALL_THRESHOLD);
        // Catching up ends when all input is read or its time is up. It may last as long as the stall did.
        self.catching_up = match self.catching_up {
            _ if is_idle => None,
            Some(until) => Some(until).filter(|until| *until > now),
            None => late.map(|late| now + late.min(MAX_CATCH_UP)),
        };
        late.map(|late| late.max(Millis(now.since(last).0.saturating_sub(UNCOUNTED_SLEEP.0))))
    }

    pub(in crate::net) fn is_catching_up(&self) -> bool {
        self.catching_up.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_sleep_hides_no_more_of_a_stall_than_a_short_one() {
        let stall = |timeout, now| {
            let timeout = Some(Duration::from_millis(timeout));
            Lateness::default().begin_iteration(UnixMillis(0), UnixMillis(now), timeout, true)
        };
        assert_eq!(
            [0, 100, 400].map(|timeout| stall(timeout, 2100)),
            [2100, 2000, 2000].map(|ms| Some(Millis(ms)))
        );
        assert_eq!(stall(400, 420), None);
    }

    #[test]
    fn timers_are_held_back_after_a_stall_until_the_input_is_drained() {
        let mut lateness = Lateness::default();
        let mut iteration = |last, now, timeout, is_idle| {
            lateness.begin_iteration(
                UnixMillis(last),
                UnixMillis(now),
                Some(Duration::from_millis(timeout)),
                is_idle,
            );
            lateness.is_catching_up()
        };
        assert!(!iteration(0, 1020, 1000, false), "as late as it may be");
        assert!(!iteration(1020, 9000, 1000, true), "nothing has arrived");
        assert!(iteration(9000, 12_021, 3000, false));
        assert!(iteration(12_021, 12_022, 0, false), "there is more");
        assert!(!iteration(12_022, 12_023, 0, true), "that was all");
        assert!(iteration(12_023, 15_023, 0, false), "stopped in the middle of a turn");
        assert!(iteration(15_023, 16_022, 0, false));
        assert!(!iteration(16_022, 16_023, 0, false), "a client that never ceases does not stop the timers");
    }
}
