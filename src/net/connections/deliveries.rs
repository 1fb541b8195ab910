//! Tracks the jobs that were delivered to an HTTP session but have not yet reached the HTTP client.
//!
//! The event loop and the HTTP thread share one `Deliveries` for each session.
//!
//! The event loop adds each job that it delivers to a session, and the HTTP response takes the jobs over. A job is
//! in only one list at a time, so it is requeued at most once: a second requeue could end the lease of the next
//! worker.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::engine::{HandedJob, JobRow};

/// A callback, usable from any thread, that asks the event loop to requeue jobs.
type Requeue = dyn Fn(Vec<HandedJob>) + Send + Sync;

/// A list of unconfirmed deliveries. Dropping it requeues the jobs, except those that have been delivered again
/// since.
pub(crate) struct Deliveries {
    jobs: Mutex<Vec<HandedJob>>,
    requeue: Arc<Requeue>,
}

impl Deliveries {
    pub(in crate::net) fn new(requeue: impl Fn(Vec<HandedJob>) + Send + Sync + 'static) -> Deliveries {
        Deliveries { jobs: Mutex::default(), requeue: Arc::new(requeue) }
    }

    pub(in crate::net) fn add(&self, rows: &[JobRow]) {
        self.jobs.lock().extend(rows.iter().map(HandedJob::of));
    }

    /// Removes a job that the event loop has requeued itself.
    pub(in crate::net) fn remove(&self, job: &HandedJob) {
        self.jobs.lock().retain(|other| other != job);
    }

    /// Moves all jobs into a new list. Returns `None` if there are none.
    pub(in crate::net) fn take(&self) -> Option<Deliveries> {
        let jobs = std::mem::take(&mut *self.jobs.lock());
        (!jobs.is_empty()).then(|| Deliveries { jobs: Mutex::new(jobs), requeue: Arc::clone(&self.requeue) })
    }

    /// Confirms that the jobs have reached the client, so that they are not requeued.
    pub(in crate::net) fn confirm(mut self) {
        self.jobs.get_mut().clear();
    }
}

impl std::fmt::Debug for Deliveries {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Deliveries").field("jobs", &self.jobs).finish_non_exhaustive()
    }
}

impl Drop for Deliveries {
    fn drop(&mut self) {
        let jobs = std::mem::take(self.jobs.get_mut());
        if !jobs.is_empty() {
            (self.requeue)(jobs);
        }
    }
}
