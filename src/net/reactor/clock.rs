//! The node's clock: Unix milliseconds that never go back and never jump. See "Clocks" in docs/guarantees.md.
//!
//! It starts at the wall clock's time and advances with the monotonic clock. When the two differ, because the wall
//! clock was set or has drifted, this clock slews slowly towards the wall clock. Timers then run slightly fast or
//! slow, but no job expires or is requeued because somebody changed the time.
//!
//! The monotonic clock used here keeps counting while the machine is suspended, so that a suspension does not
//! extend delays. Poll timeouts do not count that time, which is why they are capped at [`MAX_SLEEP`].

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::time::{ClockId, clock_gettime};

use crate::types::UnixMillis;

/// A monotonic clock that slews towards the wall clock.
#[derive(Debug)]
pub(crate) struct Clock {
    /// This clock's time at uptime `origin`, in microseconds. Slewing adjusts both.
    base_us: u64,
    origin: Duration,
    /// The uptime at the last tick.
    latest: Duration,
    /// The uptime from which the next tick slews.
    next_slew: Duration,
    /// How many milliseconds the wall clock was ahead at the last slew.
    wall_ahead: i64,
    /// The value of `wall_ahead` that [`Clock::take_wall_change`] last returned.
    reported_ahead: i64,
}

/// The longest poll timeout while a deadline is pending. It bounds how late the deadline is after the machine
/// resumes.
pub(crate) const MAX_SLEEP: Duration = Duration::from_secs(5);

/// Returns the time since boot. On Linux this includes the time spent suspended.
fn uptime() -> Duration {
    #[cfg(target_os = "linux")]
    const CLOCK: ClockId = ClockId::CLOCK_BOOTTIME;
    #[cfg(not(target_os = "linux"))]
    const CLOCK: ClockId = ClockId::CLOCK_MONOTONIC;
    clock_gettime(CLOCK).expect("every system that runs this has the clock").into()
}

/// How often the wall clock is read.
const SLEW_PERIOD: Duration = Duration::from_secs(1);
/// The largest correction per slew. At 0.5 ms per second, a jump of an hour takes weeks to absorb, while normal
/// drift (tens of µs per second) is followed at once.
const SLEW_STEP_US: u64 = 500;

impl Clock {
    pub(crate) fn new() -> Clock {
        let origin = uptime();
        Clock {
            base_us: wall_us(),
            origin,
            latest: origin,
            next_slew: origin + SLEW_PERIOD,
            wall_ahead: 0,
            reported_ahead: 0,
        }
    }

    /// Reads the system clock and returns the new time. Nothing else reads it on the path of a request.
    pub(crate) fn tick(&mut self) -> UnixMillis {
        self.latest = uptime();
        if self.latest >= self.next_slew {
            self.slew(wall_us());
        }
        self.now()
    }

    /// Returns the time of the last tick.
    pub(crate) fn now(&self) -> UnixMillis {
        UnixMillis(self.now_us() / 1000)
    }

    /// Returns the time of the last tick in microseconds.
    pub(crate) fn now_us(&self) -> u64 {
        self.base_us + self.elapsed_us()
    }

    /// Returns the time that has passed since the last tick.
    pub(crate) fn since_tick(&self) -> Duration {
        uptime().saturating_sub(self.latest)
    }

    /// Returns how many milliseconds the wall clock is ahead of this one, as measured at most a second before the
    /// last tick.
    pub(crate) fn wall_ahead(&self) -> i64 {
        self.wall_ahead
    }

    /// Returns [`Clock::wall_ahead`] if it has changed noticeably since the last such call.
    #[inline]
    pub(super) fn take_wall_change(&mut self) -> Option<i64> {
        const NOTICEABLE_MILLIS: u64 = 250;
        (self.wall_ahead.abs_diff(self.reported_ahead) >= NOTICEABLE_MILLIS).then(|| {
            self.reported_ahead = self.wall_ahead;
            self.wall_ahead
        })
    }

    /// Returns the time from the last tick until `at`. The result has microsecond precision, so that a sleep does
    /// not end a fraction of a millisecond early.
    pub(crate) fn until(&self, at: UnixMillis) -> Duration {
        Duration::from_micros(at.0.saturating_mul(1000).saturating_sub(self.now_us()))
    }

    fn elapsed_us(&self) -> u64 {
        self.latest.saturating_sub(self.origin).as_micros() as u64
    }

    /// Moves this clock towards the wall clock by at most one step, and makes the current uptime the new origin.
    fn slew(&mut self, wall_us: u64) {
        let now_us = self.now_us();
        let period_us = self.latest.saturating_sub(self.next_slew).as_micros() as u64 + 1_000_000;
        let step = SLEW_STEP_US.min(period_us);
        let target = wall_us.clamp(now_us.saturating_sub(step), now_us + step);
        // A backward step stops at the start of the current millisecond, so that `now` never decreases.
        self.base_us = target.max(now_us - now_us % 1000);
        self.origin = self.latest;
        self.next_slew = self.latest + SLEW_PERIOD;
        self.wall_ahead = (wall_us as i64).saturating_sub(self.now_us() as i64) / 1000;
    }
}

fn wall_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clock_at(us: u64) -> Clock {
        let origin = uptime();
        Clock { base_us: us, origin, latest: origin, next_slew: origin, wall_ahead: 0, reported_ahead: 0 }
    }

    #[test]
    fn a_wall_clock_that_jumps_is_followed_slowly() {
        let mut clock = clock_at(1_000_000_000);
        clock.slew(9_000_000_000);
        assert_eq!((clock.now_us(), clock.wall_ahead()), (1_000_000_500, 7_999_999));
        clock.slew(0);
        assert_eq!(clock.now_us(), 1_000_000_000);
    }

    #[test]
    fn the_millisecond_never_goes_back() {
        let mut clock = clock_at(1_000_000_100);
        let before = clock.now();
        clock.slew(0);
        assert_eq!(clock.now(), before);
        for _ in 0..100 {
            let before = clock.now();
            clock.latest += Duration::from_micros(77);
            clock.slew(0);
            assert!(clock.now() >= before);
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn on_linux_the_clock_that_counts_sleep_is_read() {
        let boottime = || Duration::from(clock_gettime(ClockId::CLOCK_BOOTTIME).unwrap());
        let mut clock = Clock::new();
        let before = boottime();
        clock.tick();
        assert!((before..=boottime()).contains(&clock.latest));
    }

    #[test]
    fn time_goes_on_while_the_machine_sleeps() {
        let mut clock = Clock::new();
        let begin = clock.now();
        clock.latest += Duration::from_secs(8 * 3600);
        clock.slew(clock.base_us + 8 * 3_600_000_000);
        assert!(clock.now().since(begin).0 >= 8 * 3_600_000, "a delay of 8 hours is over");
    }

    #[test]
    fn small_drift_is_made_up_for_at_once() {
        let mut clock = clock_at(1_000_000_000);
        clock.slew(1_000_000_040);
        assert_eq!(clock.now_us(), 1_000_000_040);
    }
}
