//! The state that the threads and futures of a running worker share.
//!
//! `fetching.rs` takes a slot for each job, and spawns its future from `attempt.rs`. The job is then *running*, and its
//! lease is renewed. Whoever takes it out of the running jobs settles it with `settling.rs`, which frees the slot. That
//! is its future, or `watchdog.rs` if the future does not end.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::capacity::{Capacity, Slot};
use super::chaining::Link;
use super::json::Decoded;
use super::options::Declared;
use super::settling::Ack;
use super::threads::{Call, Threads};
use super::{Disque, Job, Success, around, final_failure, lock};
use crate::client::lease::Lease;
use crate::client::partitions::covers;
use crate::client::renewal::Renewal;
use crate::client::{Aborted, Error, Failure, JobId, Stop};

/// A call of a task's handler that has not begun.
pub(super) type Work = Pin<Box<dyn Future<Output = Result<Success, Failure>> + Send>>;
/// Reads a job's data for a task's handler.
pub(super) type Decoder = Box<dyn Fn(&[u8], Job) -> serde_json::Result<Decoded<Work>> + Send + Sync>;

pub(super) struct Run {
    pub(super) disque: Disque,
    pub(super) tasks: Vec<Served>,
    pub(super) around: Vec<around::Hook>,
    pub(super) deploy_window: Duration,
    pub(super) runtime: tokio::runtime::Handle,
    pub(super) capacity: Capacity,
    pub(super) running: Mutex<HashMap<JobId, Running>>,
    pub(super) renewal: Renewal,
    pub(super) calls: Threads<Call>,
    pub(super) acks: Threads<Ack>,
    pub(super) links: Threads<Link>,
    pub(super) stop: Stop,
    /// Stopped when the worker has ended, so that acknowledgements are no longer repeated.
    pub(super) end: Stop,
    /// The error that has stopped the worker.
    pub(super) error: Mutex<Option<Error>>,
}

/// A task that the worker serves.
pub(super) struct Served {
    pub(super) queue: String,
    pub(super) declared: Declared,
    pub(super) decoder: Decoder,
    pub(super) final_hook: Option<final_failure::Hook>,
    /// Whether its last job came from a partition. Its own queue is then asked first, so that neither starves.
    pub(super) was_in_partition: AtomicBool,
}

impl Served {
    /// Whether the task gets the jobs of this queue.
    pub(super) fn serves(&self, queue: &[u8]) -> bool {
        let own = self.queue.as_bytes();
        if self.declared.is_partitioned { covers(own, queue) } else { own == queue }
    }
}

/// A job that has a slot.
#[derive(Clone)]
pub(super) struct Leased {
    pub(super) job: Job,
    /// The index of its task.
    pub(super) task: usize,
    pub(super) lease: Lease,
    pub(super) fetched_at: Instant,
}

impl Leased {
    pub(super) fn slot(&self) -> Slot {
        Slot { task: self.task, taken_at: self.fetched_at }
    }
}

pub(super) struct Running {
    pub(super) leased: Leased,
    /// The time in which other jobs have blocked the runtime. It does not count against the time limit.
    pub(super) excused: Duration,
    pub(super) aborted_at: Option<Instant>,
}

/// How an attempt has ended.
pub(super) enum Ending {
    Succeeded(Success),
    Failed(Failure),
    /// The data does not fit the task, for this reason.
    Misfit(String),
    Aborted(Aborted),
}

impl Run {
    /// Stops fetching, and begins the grace period.
    pub(super) fn begin_stop(&self) {
        self.stop.stop();
        self.capacity.close();
    }

    /// Stops the worker because of an error that would recur.
    pub(super) fn fail(&self, error: Error) {
        tracing::error!("the worker stops: {error}");
        lock(&self.error).get_or_insert(error);
        self.begin_stop();
    }

    /// Takes an attempt out of the running jobs, and stops renewing its lease. Returns `None` if that has happened before.
    pub(super) fn take(&self, job: &Job) -> Option<Leased> {
        let mut running = lock(&self.running);
        // The entry may belong to a later attempt.
        running.get(&job.id()).filter(|entry| Arc::ptr_eq(&entry.leased.job.0, &job.0))?;
        self.renewal.forget(&job.id());
        running.remove(&job.id()).map(|entry| entry.leased)
    }
}
