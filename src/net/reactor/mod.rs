//! The reactor: everything that the event loop waits for, which is socket readiness, deadlines and signals.

mod clock;
mod lateness;
mod signals;
pub(super) mod tokens;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use mio::{Events, Poll, Registry, Waker};

use crate::types::{Millis, UnixMillis};
pub(in crate::net) use clock::Clock;
use clock::MAX_SLEEP;
use lateness::Lateness;
pub(in crate::net) use signals::{Signal, Signals};

/// The poller and the clock of the event loop.
pub(in crate::net) struct Reactor {
    poll: Poll,
    waker: Arc<Waker>,
    signals: Signals,
    clock: Clock,
    /// The time of this iteration.
    now: UnixMillis,
    lateness: Lateness,
    /// Set once the loop is to stop.
    ending: Option<Ending>,
}

/// How the loop ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// SHUTDOWN or a signal.
    Shutdown,
    /// SHUTDOWN NOSAVE: without waiting for the disk.
    NoSave,
    /// DEBUG RESTART: shut down, and start the same program again after this delay.
    Restart(Millis),
    /// DEBUG CRASH-AND-RECOVER: start the program again after this delay, without a graceful shutdown.
    CrashAndRestart(Millis),
}

impl Reactor {
    pub(in crate::net) fn new(poll: Poll, waker: Waker, signals: Signals) -> Reactor {
        let mut clock = Clock::new();
        let now = clock.tick();
        Reactor {
            poll,
            waker: Arc::new(waker),
            signals,
            clock,
            now,
            lateness: Lateness::default(),
            ending: None,
        }
    }

    /// Waits for events, and begins an iteration. `has_work` says that input is left from the previous one. Returns
    /// how long the process may have stalled, if the iteration begins late.
    pub(in crate::net) fn wait(
        &mut self,
        events: &mut Events,
        timeout: Option<Duration>,
        has_work: bool,
    ) -> io::Result<Option<Millis>> {
        self.poll.poll(events, timeout)?;
        let last = std::mem::replace(&mut self.now, self.clock.tick());
        Ok(self.lateness.begin_iteration(last, self.now, timeout, events.is_empty() && !has_work))
    }

    pub(in crate::net) fn registry(&self) -> &Registry {
        self.poll.registry()
    }

    /// Returns the handle with which other threads wake the loop.
    pub(in crate::net) fn waker(&self) -> &Arc<Waker> {
        &self.waker
    }

    #[inline]
    pub(in crate::net) fn now(&self) -> UnixMillis {
        self.now
    }

    pub(in crate::net) fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Returns how many milliseconds the wall clock is ahead, if that has changed noticeably since the last such call.
    #[inline]
    pub(in crate::net) fn take_wall_clock_change(&mut self) -> Option<i64> {
        self.clock.take_wall_change()
    }

    /// Reads the clock again. Call this after slow work within an iteration.
    pub(in crate::net) fn tick(&mut self) {
        self.now = self.clock.tick();
    }

    /// Returns the poll timeout for a deadline, capped at [`MAX_SLEEP`].
    pub(in crate::net) fn time_until(&mut self, deadline: UnixMillis) -> Duration {
        self.clock.tick();
        self.clock.until(deadline).min(MAX_SLEEP)
    }

    /// Whether timers wait until the input that arrived during a stall is read.
    pub(in crate::net) fn is_catching_up(&self) -> bool {
        self.lateness.is_catching_up()
    }

    /// Takes the signal whose token has the index `offset`, if it has arrived.
    pub(in crate::net) fn receive_signal(&mut self, offset: usize) -> Option<Signal> {
        self.signals.receive(offset)
    }

    /// Asks for the end of the loop.
    pub(in crate::net) fn end(&mut self, ending: Ending) {
        self.ending = Some(ending);
    }

    pub(in crate::net) fn cancel_end(&mut self) {
        self.ending = None;
    }

    #[inline]
    pub(in crate::net) fn ending(&self) -> Option<Ending> {
        self.ending
    }
}
