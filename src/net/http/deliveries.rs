//! Jobs on their way to an HTTP client.
//!
//! The event loop adds the jobs that it hands to a session, and a response takes them over. Each job is in one list at a time,
//! so it returns to its queue at most once: a second return could end the lease of the next worker.

use parking_lot::Mutex;

use super::mailbox::EventLoop;
use crate::engine::internal::Input;
use crate::engine::{HandedJob, JobRow};

/// The jobs return to their queues when this is dropped unconfirmed, unless they have been delivered again since.
#[derive(Debug)]
pub(crate) struct Deliveries {
    jobs: Mutex<Vec<HandedJob>>,
    event_loop: EventLoop,
}

impl Deliveries {
    pub(super) fn new(event_loop: &EventLoop) -> Deliveries {
        Deliveries { jobs: Mutex::default(), event_loop: event_loop.clone() }
    }

    pub(in crate::net) fn add(&self, rows: &[JobRow]) {
        self.jobs.lock().extend(rows.iter().map(HandedJob::of));
    }

    /// The event loop has taken this job back itself.
    pub(in crate::net) fn remove(&self, job: &HandedJob) {
        self.jobs.lock().retain(|other| other != job);
    }

    /// Moves the jobs, if there are any, to a list of their own.
    pub(super) fn take(&self) -> Option<Deliveries> {
        let jobs = std::mem::take(&mut *self.jobs.lock());
        (!jobs.is_empty()).then(|| Deliveries { jobs: Mutex::new(jobs), event_loop: self.event_loop.clone() })
    }

    pub(super) fn confirm(mut self) {
        self.jobs.get_mut().clear();
    }
}

impl Drop for Deliveries {
    fn drop(&mut self) {
        let jobs = std::mem::take(self.jobs.get_mut());
        if !jobs.is_empty() {
            // This fails only if the event loop has ended.
            let _ = self.event_loop.post_always(move |server| server.step(Input::NotReached { jobs: &jobs }));
        }
    }
}
