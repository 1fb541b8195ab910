//! After a late turn: first what has arrived, then the timers.
//!
//! A process that was stopped, or a machine that was moved, wakes up with timers that are long due, and with messages
//! in its sockets that came in time. An acknowledgement among them must be heard before the job's retry time counts as
//! over. So timers stand still until all that had arrived was taken in.

use std::time::Duration;

use crate::types::{Millis, UnixMillis};

/// From which delay on a turn is late.
const LATE: Millis = Millis(20);
/// For how long timers stand still at the most: clients that never cease to send must not stop them.
const LONGEST: Millis = Millis(1000);

/// Whether timers stand still.
#[derive(Debug, Default)]
pub(in crate::net) struct Lateness {
    catching_up: Option<UnixMillis>,
}

impl Lateness {
    /// A turn begins at `now`. The one before it began at `last`; then the loop meant to sleep for `asked`, for ever if
    /// that is `None`. `quiet` if nothing had arrived, and nothing is left of what came before. Returns the delay
    /// of a turn that is late.
    pub(in crate::net) fn turn_begins(
        &mut self,
        last: UnixMillis,
        now: UnixMillis,
        asked: Option<Duration>,
        quiet: bool,
    ) -> Option<Millis> {
        let late = asked.map(|asked| Millis(now.since(last).0.saturating_sub(asked.as_millis() as u64)));
        let late = late.filter(|late| *late > LATE);
        self.catching_up = match self.catching_up {
            _ if quiet => None,
            Some(until) => Some(until).filter(|until| *until > now),
            None => late.map(|late| now + late.min(LONGEST)),
        };
        late
    }

    pub(in crate::net) fn is_catching_up(&self) -> bool {
        self.catching_up.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_stand_still_after_a_late_turn_until_nothing_more_has_arrived() {
        let mut lateness = Lateness::default();
        let mut turn = |last, now, asked, quiet| {
            lateness.turn_begins(
                UnixMillis(last),
                UnixMillis(now),
                Some(Duration::from_millis(asked)),
                quiet,
            );
            lateness.is_catching_up()
        };
        assert!(!turn(0, 1020, 1000, false), "as late as it may be");
        assert!(!turn(1020, 9000, 1000, true), "nothing has arrived");
        assert!(turn(9000, 12_021, 3000, false));
        assert!(turn(12_021, 12_022, 0, false), "there is more");
        assert!(!turn(12_022, 12_023, 0, true), "that was all");
        assert!(turn(12_023, 15_023, 0, false), "stopped in the middle of a turn");
        assert!(turn(15_023, 16_022, 0, false));
        assert!(!turn(16_022, 16_023, 0, false), "a client that never ceases does not stop the timers");
    }
}
