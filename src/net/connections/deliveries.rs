//! Jobs on their way to an HTTP client.
//!
//! The event loop adds the jobs that it hands to a session, and a response takes them over. Each job is in one list at a time,
//! so it returns to its queue at most once: a second return could end the lease of the next worker.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::engine::{HandedJob, JobRow};

/// Asks the event loop, from any thread, to take jobs back.
type GiveBack = dyn Fn(Vec<HandedJob>) + Send + Sync;

/// The jobs return to their queues when this is dropped unconfirmed, unless they have been delivered again since.
pub(crate) struct Deliveries {
    jobs: Mutex<Vec<HandedJob>>,
    give_back: Arc<GiveBack>,
}

impl Deliveries {
    pub(in crate::net) fn new(give_back: impl Fn(Vec<HandedJob>) + Send + Sync + 'static) -> Deliveries {
        Deliveries { jobs: Mutex::default(), give_back: Arc::new(give_back) }
    }

    pub(in crate::net) fn add(&self, rows: &[JobRow]) {
        self.jobs.lock().extend(rows.iter().map(HandedJob::of));
    }

    /// The event loop has taken this job back itself.
    pub(in crate::net) fn remove(&self, job: &HandedJob) {
        self.jobs.lock().retain(|other| other != job);
    }

    /// Moves the jobs, if there are any, to a list of their own.
    pub(in crate::net) fn take(&self) -> Option<Deliveries> {
        let jobs = std::mem::take(&mut *self.jobs.lock());
        (!jobs.is_empty())
            .then(|| Deliveries { jobs: Mutex::new(jobs), give_back: Arc::clone(&self.give_back) })
    }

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
            (self.give_back)(jobs);
        }
    }
}
