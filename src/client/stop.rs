//! A handle for stopping a worker from another thread.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Stops a [`Worker`](super::Worker) from another thread. Clones stop the same worker.
#[derive(Clone, Default)]
pub struct Stop {
    /// When `stop` was first called, and the condition variable that wakes `sleep`.
    shared: Arc<(Mutex<Option<Instant>>, Condvar)>,
}

impl Stop {
    /// Asks the worker to stop. It finishes the current job, requeues the jobs that it has not started, and
    /// returns.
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

    /// Sleeps for `duration`, or until the worker is stopped.
    pub(super) fn sleep(&self, duration: Duration) {
        drop(self.shared.1.wait_timeout_while(self.lock(), duration, |stopped| stopped.is_none()));
    }

    fn lock(&self) -> MutexGuard<'_, Option<Instant>> {
        self.shared.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
