//! Times periodic polls, and stops them on Ctrl-C.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

/// How often a sleep checks for a signal.
const NOTICE: Duration = Duration::from_millis(20);

/// An interval timer with an optional tick limit, which a signal can stop.
pub(super) struct Pace {
    interval: Duration,
    /// The remaining ticks; `None` means no limit.
    left: Option<u64>,
    next: Instant,
    stopped: Arc<AtomicBool>,
}

impl Pace {
    /// Starts the timer and installs signal handlers. The first SIGINT or SIGTERM stops the timer, and the second ends
    /// the program.
    pub(super) fn start(interval: Duration, times: Option<u64>) -> io::Result<Pace> {
        let stopped = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            // Registered first, so that it exits only if an earlier signal has set the flag. Shells report
            // Ctrl-C as 130.
            flag::register_conditional_shutdown(signal, 130, Arc::clone(&stopped))?;
            flag::register(signal, Arc::clone(&stopped))?;
        }
        Ok(Pace { interval, left: times, next: Instant::now(), stopped })
    }

    pub(super) fn interval(&self) -> Duration {
        self.interval
    }

    /// How many ticks remain; `None` means no limit.
    pub(super) fn reports(&self) -> Option<u64> {
        self.left
    }

    /// Whether a signal has stopped the timer.
    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::SeqCst)
    }

    /// Waits for the next tick. Returns false if none remains or the timer was stopped. The first tick also comes after
    /// a full interval.
    pub(super) fn wait(&mut self) -> bool {
        if self.left == Some(0) {
            return false;
        }
        self.left = self.left.map(|left| left - 1);
        self.next = (self.next + self.interval).max(Instant::now());
        self.sleep_until(self.next)
    }

    /// Sleeps until `until`. Returns false if the timer is stopped first.
    pub(super) fn sleep_until(&self, until: Instant) -> bool {
        loop {
            if self.is_stopped() {
                return false;
            }
            match until.saturating_duration_since(Instant::now()) {
                Duration::ZERO => return true,
                left => std::thread::sleep(left.min(NOTICE)),
            }
        }
    }
}
