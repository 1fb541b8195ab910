//! Converts between the engine's time and the wall clock.
//!
//! Durations count in the engine's time, which never jumps. Calendar times (`AT`, schedules, and the end of a timed
//! pause) are those of the wall clock, and follow it when it is set.

use super::Store;
use crate::types::UnixMillis;

impl Store {
    /// The time of the wall clock in this step.
    #[inline]
    pub(crate) fn wall_now(&self) -> UnixMillis {
        UnixMillis(self.now.0.saturating_add_signed(self.agenda.wall_ahead))
    }

    /// Returns the engine's time at which the wall clock shows `wall_time`.
    pub(crate) fn engine_time(&self, wall_time: UnixMillis) -> UnixMillis {
        UnixMillis(wall_time.0.saturating_add_signed(self.agenda.wall_ahead.saturating_neg()))
    }

    /// Returns the engine's time at which the next timed pause ends.
    pub(super) fn next_pause_end(&self) -> Option<UnixMillis> {
        self.queues.policies.next_pause_end().map(|end| self.engine_time(end))
    }

    /// Sets how many milliseconds the wall clock is ahead of the engine's time.
    pub(crate) fn set_wall_clock(&mut self, ahead: i64) {
        self.agenda.wall_ahead = ahead;
        self.agenda.work_by(self.now);
    }
}
