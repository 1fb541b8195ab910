//! A node's simulated clocks, and the server time (the "axis") that is derived from them.
//!
//! World time is the simulation's true time, in microseconds from 0. A node's monotonic clock drifts slightly, and
//! stops while its machine is suspended. The wall clock is the monotonic clock plus an adjustable offset. The server
//! time works as in `src/net/reactor/clock.rs`: it equals the wall clock when the process starts, advances with the
//! monotonic clock, and is slewed towards the wall clock by half a millisecond per second.

use disque::types::UnixMillis;

/// The wall clock when the world begins, in microseconds.
pub const WALL_AT_START: u64 = 1_800_000_000_000_000;

const SECOND: u64 = 1_000_000;
/// The largest correction of the server time per second, in microseconds.
const SLEW_STEP: u64 = 500;
/// Ten days: longer than any world lasts.
const LONGEST_WAIT: u64 = 864_000 * SECOND;

#[derive(Debug)]
pub struct NodeClock {
    /// The world time of the last change of the clock's rate. `mono_at_change` is the monotonic time then.
    changed_at: u64,
    mono_at_change: u64,
    /// How much too fast the monotonic clock runs, in parts per million.
    drift_ppm: i64,
    suspended: bool,
    /// The wall clock minus the monotonic clock.
    wall_offset: i64,
    /// The server time when the monotonic clock showed `origin`.
    base: u64,
    origin: u64,
    /// The monotonic time of the next correction.
    next_slew: u64,
    /// The total size of all jumps of the wall clock.
    set_by: u64,
}

impl NodeClock {
    pub fn new(drift_ppm: i64, wall_offset: i64) -> NodeClock {
        let mut clock = NodeClock {
            changed_at: 0,
            mono_at_change: 0,
            drift_ppm,
            suspended: false,
            wall_offset,
            base: 0,
            origin: 0,
            next_slew: 0,
            set_by: 0,
        };
        clock.start_process(0);
        clock
    }

    /// Initializes the server time from the wall clock, as a new process does.
    pub fn start_process(&mut self, now: u64) {
        self.origin = self.mono(now);
        self.base = self.wall(now);
        self.next_slew = self.origin + SECOND;
    }

    /// Returns the monotonic time at the world time `now`.
    pub fn mono(&self, now: u64) -> u64 {
        let passed = now - self.changed_at;
        let drifted = passed as i64 + passed as i64 * self.drift_ppm / 1_000_000;
        self.mono_at_change + if self.suspended { 0 } else { drifted as u64 }
    }

    pub fn wall(&self, now: u64) -> u64 {
        (WALL_AT_START + self.mono(now)).saturating_add_signed(self.wall_offset)
    }

    pub fn set_drift(&mut self, now: u64, ppm: i64) {
        self.rebase(now);
        self.drift_ppm = ppm;
    }

    pub fn set_suspended(&mut self, now: u64, suspended: bool) {
        self.rebase(now);
        self.suspended = suspended;
    }

    /// Moves the wall clock forwards or backwards.
    pub fn jump(&mut self, micros: i64) {
        self.wall_offset += micros;
        self.set_by += micros.unsigned_abs();
    }

    /// Returns how many milliseconds the wall clock is ahead of the server time.
    pub fn wall_ahead(&mut self, now: u64) -> i64 {
        self.tick(now);
        (self.wall(now) as i64 - (self.base + (self.mono(now) - self.origin)) as i64) / 1000
    }

    /// Whether the wall clock has ever jumped. This matters because the AOF stores wall times.
    pub fn was_set(&self) -> bool {
        self.set_by > 0
    }

    /// Applies any due slewing, and returns the server time.
    pub fn tick(&mut self, now: u64) -> UnixMillis {
        let mono = self.mono(now);
        if mono >= self.next_slew {
            let axis = self.base + (mono - self.origin);
            let wall = self.wall(now);
            let target = wall.clamp(axis.saturating_sub(SLEW_STEP), axis + SLEW_STEP);
            // Never go back to an earlier millisecond.
            self.base = target.max(axis - axis % 1000);
            self.origin = mono;
            self.next_slew = mono + SECOND;
        }
        self.axis(mono)
    }

    /// Estimates the world time at which the server time reaches `at`. The result is never before `now`.
    pub fn when(&self, now: u64, at: UnixMillis) -> u64 {
        let axis = self.base + (self.mono(now) - self.origin);
        let wait = at.0.saturating_mul(1000).saturating_sub(axis).min(LONGEST_WAIT) as i64;
        now + (wait - wait * self.drift_ppm / 1_000_000) as u64
    }

    fn axis(&self, mono: u64) -> UnixMillis {
        UnixMillis((self.base + (mono - self.origin)) / 1000)
    }

    /// Records the present monotonic time. Call this before the clock's rate changes.
    fn rebase(&mut self, now: u64) {
        self.mono_at_change = self.mono(now);
        self.changed_at = now;
    }
}
