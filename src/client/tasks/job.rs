//! [`Job`]: one attempt of a job, as its handler sees it.

use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Instant;

use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tracing::Span;

use super::callbacks::Batch;
use super::capture::made_up_id;
use super::options::{Declared, TASK_FORMAT};
use super::{Disque, Handle, lock};
use crate::client::context::Reporter;
use crate::client::{Aborted, JobId};

/// The second argument of a task's handler. Clones are the same attempt.
#[derive(Clone)]
pub struct Job(pub(super) DeliveryRef);

/// One reference to a delivery, held by the worker or by the application.
#[derive(Clone)]
pub(super) struct DeliveryRef {
    delivery: Arc<Delivery>,
    /// Only the application's references have this, so its reference count is their number.
    _counter: Option<Arc<()>>,
}

impl std::ops::Deref for DeliveryRef {
    type Target = Arc<Delivery>;

    fn deref(&self) -> &Arc<Delivery> {
        &self.delivery
    }
}

/// What the handler, its future and the worker's threads share.
pub(super) struct Delivery {
    pub(super) id: JobId,
    pub(super) queue: String,
    pub(super) partition: Option<String>,
    pub(super) attempt: u64,
    /// The fencing token with which the attempt has begun.
    pub(super) token: u64,
    /// Counts every time that the job was queued, also after a snooze or a failover.
    pub(super) number: u64,
    /// The number in its marker, or 0 if it has none.
    pub(super) task_format: u64,
    pub(super) attributes: Vec<(Vec<u8>, Vec<u8>)>,
    pub(super) batch: Batch,
    /// The data as JSON, if the task has a hook for its final failure.
    pub(super) data_for_hook: Option<Vec<u8>>,
    pub(super) disque: Disque,
    pub(super) reporter: Reporter,
    pub(super) span: Span,
    pub(super) execution: Execution,
}

/// The state of an attempt's future.
#[derive(Default)]
pub(super) struct Execution {
    pub(super) future: OnceLock<AbortHandle>,
    /// When the handler or its first hook was called.
    pub(super) started: OnceLock<Instant>,
    /// Whether a thread is running the future's code at this moment.
    pub(super) is_polled: AtomicBool,
    pub(super) aborted: Mutex<Option<Aborted>>,
    /// Tells the future to drop its handler, so that the hooks around that see the abort.
    pub(super) interruption: Notify,
    /// Whether the job was settled without its future, which had not ended after its abort.
    pub(super) is_hung: AtomicBool,
    /// Counts the clones of the job that the application has.
    clones: OnceLock<Weak<()>>,
    /// Whether the future has ended at its time limit or by a shutdown, and left such a clone behind.
    pub(super) is_outlived: AtomicBool,
}

impl Job {
    /// Creates a first attempt that belongs to no worker, to call a handler in a test.
    pub fn for_test(disque: &Disque) -> Job {
        Job::new(Delivery {
            id: made_up_id(0),
            queue: String::new(),
            partition: None,
            attempt: 1,
            token: 1,
            number: 1,
            task_format: TASK_FORMAT,
            attributes: Vec::new(),
            batch: Batch::default(),
            data_for_hook: None,
            disque: disque.clone(),
            reporter: Box::new(|_| {}),
            span: Span::none(),
            execution: Execution::default(),
        })
    }

    pub(super) fn new(delivery: Delivery) -> Job {
        Job(DeliveryRef { delivery: Arc::new(delivery), _counter: None })
    }

    /// Returns the clone that the handler gets. Call it once.
    pub(super) fn for_handler(&self) -> Job {
        let counter = Arc::new(());
        self.0.execution.clones.get_or_init(|| Arc::downgrade(&counter));
        Job(DeliveryRef { delivery: Arc::clone(&self.0), _counter: Some(counter) })
    }

    pub(super) fn is_held_by_application(&self) -> bool {
        self.0.execution.clones.get().is_some_and(|clones| clones.strong_count() > 0)
    }

    /// Returns the job's ID, which is the same in all attempts.
    pub fn id(&self) -> JobId {
        self.0.id
    }

    /// Returns the queue that the job has come from, which may be a partition.
    pub fn queue(&self) -> &str {
        &self.0.queue
    }

    /// Returns the key of the job's [partition](super::Task::partition), if it is in one.
    pub fn partition(&self) -> Option<&str> {
        self.0.partition.as_deref()
    }

    /// Returns the number of this attempt, from 1.
    pub fn attempt(&self) -> u64 {
        self.0.attempt
    }

    /// Returns an attribute that is text, such as `traceparent`.
    pub fn attribute(&self, name: &str) -> Option<&str> {
        attribute(&self.0.attributes, name)
    }

    /// Returns the worker's connection, to enqueue further tasks.
    pub fn disque(&self) -> &Disque {
        &self.0.disque
    }

    /// In a callback, returns the handles of its batch, in order. In any other job there are none.
    pub fn batch<R>(&self) -> Vec<Handle<R>> {
        let timeout = Declared::NOTHING.enqueue_timeout;
        self.0
            .batch
            .members
            .iter()
            .map(|member| Handle::new(&self.0.disque, member.clone(), timeout))
            .collect()
    }

    /// Reports progress for the job's status and the dashboard, without waiting. The text is cut to 1,024 bytes.
    pub fn progress(&self, text: &str) {
        (self.0.reporter)(text);
    }

    /// Returns an error if the work should stop. Call it in code that an abort cannot reach, as in `spawn_blocking`.
    /// After a time limit, the job is retried only once that code has dropped its `Job`, or after the worker's
    /// [grace period](super::Worker::grace). A shutdown waits up to ten seconds for that code.
    ///
    /// Only this method reports [`Aborted::LeaseLost`]. The future is not aborted then, since its success still ends
    /// the job.
    pub fn check(&self) -> Result<(), Aborted> {
        lock(&self.0.execution.aborted).map_or(Ok(()), Err)
    }
}

pub(super) fn attribute<'a>(attributes: &'a [(Vec<u8>, Vec<u8>)], name: &str) -> Option<&'a str> {
    let (_, value) = attributes.iter().find(|(known, _)| known == name.as_bytes())?;
    std::str::from_utf8(value).ok()
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job")
            .field("id", &self.0.id)
            .field("attempt", &self.0.attempt)
            .finish_non_exhaustive()
    }
}
