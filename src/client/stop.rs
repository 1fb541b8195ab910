//! Stopping a worker from another thread.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Ends a [`Worker`](super::Worker) from elsewhere. Clones end the same worker.
#[derive(Clone, Default)]
pub struct Stop {
    shared: Arc<(Mutex<Option<Instant>>, Condvar)>,
}

impl Stop {
    /// The worker finishes the current job, gives the jobs back that it has not begun, and returns.
    pub fn stop(&self) {
        self.lock().get_or_insert_with(Instant::now);
        self.shared.1.notify_all();
    }

    /// Whether [`Stop::stop`] was called.
    pub fn is_stopped(&self) -> bool {
        self.stopped_at().is_some()
    }

    pub(super) fn stopped_at(&self) -> Option<Instant> {
        *self.lock()
    }

    /// Sleeps, but no longer than until the stop.
    pub(super) fn sleep(&self, duration: Duration) {
        drop(self.shared.1.wait_timeout_while(self.lock(), duration, |stopped| stopped.is_none()));
    }

    fn lock(&self) -> MutexGuard<'_, Option<Instant>> {
        self.shared.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
