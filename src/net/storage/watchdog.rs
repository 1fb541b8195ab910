//! Detects that a thread which writes to the disk has stalled.

use crate::types::{Millis, UnixMillis};

/// How often unfinished work is checked. A longer gap between two checks means that the whole process did not run, so it does
/// not count against the disk.
const PERIOD: Millis = Millis(250);

/// Times the oldest unfinished part of a sequence of work.
#[derive(Clone, Copy, Debug, Default)]
pub struct Watchdog(Option<Watch>);

#[derive(Clone, Copy, Debug)]
struct Watch {
    /// The position that the thread must reach.
    goal: u64,
    time_left: Millis,
    checked_at: UnixMillis,
}

impl Watchdog {
    /// Updates the timer, given that work was submitted up to `submitted` and is finished up to `done`. New work must
    /// finish within `allowance`.
    #[inline]
    pub fn check(&mut self, submitted: u64, done: u64, allowance: Millis, now: UnixMillis) {
        self.0 = match self.0 {
            Some(Watch { goal, time_left, checked_at }) if done < goal => {
                // The goal is not reached yet. Count the time since the last check, but not a long gap.
                let elapsed = now.since(checked_at).0.min(2 * PERIOD.0);
                Some(Watch { goal, time_left: Millis(time_left.0.saturating_sub(elapsed)), checked_at: now })
            }
            _ => {
                // Start timing the work that is unfinished now, if there is any.
                (done < submitted).then_some(Watch { goal: submitted, time_left: allowance, checked_at: now })
            }
        };
    }

    /// Whether the oldest unfinished work has used up its allowance.
    #[inline]
    pub fn is_overdue(self) -> bool {
        self.0.is_some_and(|watch| watch.time_left == Millis(0))
    }

    /// When to call `check` again, if any work is unfinished.
    pub fn next_check(self) -> Option<UnixMillis> {
        self.0.map(|watch| watch.checked_at + PERIOD)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALLOWANCE: Millis = Millis(1000);

    /// Whether the work is overdue after checks with these times, submitted positions and finished positions.
    fn is_overdue(checks: impl IntoIterator<Item = (u64, u64, u64)>) -> bool {
        let mut watchdog = Watchdog::default();
        checks
            .into_iter()
            .for_each(|(at, submitted, done)| watchdog.check(submitted, done, ALLOWANCE, UnixMillis(at)));
        watchdog.is_overdue()
    }

    #[test]
    fn work_is_overdue_after_its_allowance_and_until_it_is_done() {
        let stuck = |checks: u64| (0..checks).map(|n| (n * 250, 10 + n, 9));
        assert!(!is_overdue(stuck(4)));
        assert!(is_overdue(stuck(5)));
        assert!(!is_overdue(stuck(5).chain([(1250, 20, 10)])));
    }

    #[test]
    fn a_thread_that_is_always_behind_but_keeps_up_is_not_overdue() {
        assert!(!is_overdue((0..100).map(|n| (n * 250, n + 2, n))));
    }

    #[test]
    fn a_pause_of_the_process_does_not_count() {
        assert!(!is_overdue([(0, 1, 0), (60_000, 1, 0)]));
    }
}
