//! The context that a worker's handler gets with each job: a cancellation signal, and ways to report progress and a
//! result.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::AddOptions;
use super::stop::Stop;
use super::successor::Successor;

/// The limit of ACKJOB RESULT.
pub(super) const MAX_RESULT_BYTES: usize = 64 * 1024;
/// How often [`JobContext::sleep`] checks the signal.
const POLL: Duration = Duration::from_millis(20);

/// Why a handler should end early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Aborted {
    /// CANCEL or QPURGE ended the job.
    Cancelled,
    /// The lease could not be renewed, so another worker may have the job.
    LeaseLost,
    /// The job ran for longer than [`Worker::time_limit`](super::Worker::time_limit).
    TimeLimit,
    /// The worker was stopped, and [`Worker::grace`](super::Worker::grace) is over.
    Shutdown,
}

impl fmt::Display for Aborted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Aborted::Cancelled => "the job was cancelled",
            Aborted::LeaseLost => "the lease of the job was lost, and another worker may have it",
            Aborted::TimeLimit => "the job exceeded its time limit",
            Aborted::Shutdown => "the worker is shutting down",
        })
    }
}

impl std::error::Error for Aborted {}

/// A job's cancellation signal, set by the renewal thread and read by the handler. The reader evaluates the
/// deadlines, so they apply even while the renewal thread waits for a node.
#[derive(Default)]
pub(super) struct Signal(Mutex<SignalState>);

#[derive(Default)]
struct SignalState {
    reason: Option<Aborted>,
    lease_end: Option<Instant>,
    time_limit: Option<Instant>,
}

impl Signal {
    /// Aborts the job. If it is already aborted, the first reason is kept.
    pub(super) fn abort(&self, reason: Aborted) {
        self.lock().reason.get_or_insert(reason);
    }

    /// Records that the lease ends after `left`, unless it is renewed again.
    pub(super) fn set_lease(&self, left: Duration) {
        self.lock().lease_end = Instant::now().checked_add(left);
    }

    pub(super) fn set_time_limit(&self, deadline: Option<Instant>) {
        self.lock().time_limit = deadline;
    }

    /// Returns why the handler should stop: an explicit abort, else an expired lease, else the time limit.
    pub(super) fn reason(&self) -> Option<Aborted> {
        let state = self.lock();
        let has_passed =
            |deadline: Option<Instant>| deadline.is_some_and(|deadline| deadline <= Instant::now());
        let lease_lost = has_passed(state.lease_end).then_some(Aborted::LeaseLost);
        state.reason.or(lease_lost).or(has_passed(state.time_limit).then_some(Aborted::TimeLimit))
    }

    fn lock(&self) -> MutexGuard<'_, SignalState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Hands a progress report to the renewal thread.
pub(super) type Reporter = Box<dyn Fn(&str) + Send + Sync + UnwindSafe + RefUnwindSafe>;

/// The second argument of a handler of [`Worker::run_with`](super::Worker::run_with).
///
/// A thread cannot be interrupted, so a long handler should call [`JobContext::check`] regularly.
#[non_exhaustive]
pub struct JobContext {
    signal: Arc<Signal>,
    reporter: Reporter,
    stop: Stop,
    grace: Duration,
    result: Option<Vec<u8>>,
    successor: Option<Successor>,
    /// Whether [`JobContext::check`] has returned [`Aborted::Shutdown`]. Boxed, because an inline atomic
    /// would make this public type lose the auto trait `Freeze` (no interior mutability).
    was_interrupted: Box<AtomicBool>,
}

impl JobContext {
    pub(super) fn new(signal: Arc<Signal>, reporter: Reporter, stop: Stop, grace: Duration) -> JobContext {
        JobContext {
            signal,
            reporter,
            stop,
            grace,
            result: None,
            successor: None,
            was_interrupted: Box::default(),
        }
    }

    /// Returns an error if the handler should stop. Propagate it with `?`, since returning `Ok` acknowledges the
    /// job, except after [`Aborted::Shutdown`].
    pub fn check(&self) -> Result<(), Aborted> {
        let is_grace_over = self.stop.stopped_at().is_some_and(|at| at.elapsed() >= self.grace);
        let reason = self.signal.reason().or(is_grace_over.then_some(Aborted::Shutdown));
        self.was_interrupted.fetch_or(reason == Some(Aborted::Shutdown), Ordering::Relaxed);
        reason.map_or(Ok(()), Err)
    }

    /// Sleeps, but ends early with the error of [`JobContext::check`].
    pub fn sleep(&self, duration: Duration) -> Result<(), Aborted> {
        let start = Instant::now();
        loop {
            self.check()?;
            match duration.checked_sub(start.elapsed()) {
                Some(left) => std::thread::sleep(left.min(POLL)),
                None => return Ok(()),
            }
        }
    }

    /// Reports progress for SHOW and the dashboard, without waiting. The latest text is sent with a renewal about half a
    /// second later, cut to 1,024 bytes.
    pub fn progress(&self, text: &str) {
        (self.reporter)(text);
    }

    /// Sets the result for [`Client::call`](super::Client::call) and [`Client::wait`](super::Client::wait).
    ///
    /// Returns false if it is larger than 64 KiB. The job is then acknowledged without a result.
    #[must_use = "an oversized result is discarded, which should be reported"]
    pub fn set_result(&mut self, result: impl Into<Vec<u8>>) -> bool {
        self.result = Some(result.into()).filter(|result| result.len() <= MAX_RESULT_BYTES);
        self.result.is_some()
    }

    /// Sets a successor job, which is added when the handler returns `Ok` and its own job is acknowledged. If the
    /// server refuses the successor, the handler's job fails and is retried. A second call replaces the first.
    pub fn then(&mut self, queue: impl AsRef<[u8]>, body: impl AsRef<[u8]>, options: &AddOptions) {
        self.successor = Some(Successor::new(queue.as_ref(), body.as_ref(), options));
    }

    pub(super) fn was_interrupted(&self) -> bool {
        self.was_interrupted.load(Ordering::Relaxed)
    }

    /// Returns the result and the successor that the handler has set.
    pub(super) fn into_outcome(self) -> (Option<Vec<u8>>, Option<Successor>) {
        (self.result, self.successor)
    }
}
