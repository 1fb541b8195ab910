//! Successors: what a handler returns to continue with another job, and the ACKJOB … THEN that adds it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::error::is_outage;
use super::new_job::Draft;
use super::run::{Ending, Leased, Run};
use super::settling::{self, NULL, RETRY_DELAY, is_outdated};
use super::threads::{Duty, Threads};
use super::{Job, NewJob, callbacks};
use crate::client::{Aborted, Client, Config, Error, Failure, successor};

/// How many successors are being added at once. Each command waits for its replicas.
const THREADS_MAX: usize = 8;
/// How long a worker keeps offering a successor for which the server has no room.
const SHORTAGE_LIMIT: Duration = Duration::from_secs(60);

/// What the handler of [`Worker::step`](super::Worker::step) returns.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Step<R = ()> {
    /// Ends the chain with this result.
    Done(R),
    /// Adds the successor, in the command that acknowledges this job. This job's result is JSON's `null`.
    Then(Successor),
}

/// The next job of a chain. A test can compare it with the one that it expects.
#[derive(Clone, Debug, PartialEq)]
pub struct Successor(Box<Draft>);

impl<R> Step<R> {
    /// Continues with this job, which may be a callback.
    pub fn then<Other>(job: NewJob<Other>) -> Step<R> {
        Step::Then(Successor(Box::new(job.draft)))
    }
}

/// A job that has succeeded, and whose successor is yet to be added.
pub(super) struct Link {
    run: Arc<Run>,
    leased: Leased,
    successor: Successor,
    returned_at: Instant,
}

/// Successors have threads of their own, so that a wait for room holds up no other acknowledgement or NACK.
pub(super) fn threads(config: &Config) -> Threads<Link> {
    let work = |client: &mut Client, links: Vec<Link>| {
        links.into_iter().filter_map(|link| link.settle(client)).collect()
    };
    Threads::new(config, Duty { name: "disque-chain", threads_max: THREADS_MAX, batch_max: 1, work })
}

/// Hands a job to those threads. Its lease is renewed until they have settled it.
pub(super) fn push(run: &Arc<Run>, leased: Leased, successor: Successor) -> Result<(), Error> {
    run.renewal.hold([leased.lease.clone()].into_iter());
    run.links.push(Link { run: Arc::clone(run), leased, successor, returned_at: Instant::now() })
}

/// Sends the successor of a cancelled job whose handler has blocked until its slot was freed. The server refuses it,
/// but learns from a callback which further jobs to cancel.
pub(super) fn after_cancellation(run: &Run, job: &Job, successor: Successor) {
    if job.check() == Err(Aborted::Cancelled) {
        let job = job.clone();
        drop(run.calls.push(Box::new(move |client| drop(successor.send(client, &job, job.0.token)))));
    }
}

impl Link {
    /// Returns the link if it needs another turn.
    fn settle(self, client: &mut Client) -> Option<Link> {
        let Link { run, leased, successor, returned_at } = &self;
        let may_wait = returned_at.elapsed() < SHORTAGE_LIMIT && !run.stop.is_stopped();
        let failure = match successor.send(client, &leased.job, leased.lease.token) {
            Ok(()) => None,
            Err(error)
                if (is_outage(&error) && !run.end.is_stopped()) || (is_shortage(&error) && may_wait) =>
            {
                client.while_idle(|| std::thread::sleep(RETRY_DELAY));
                return Some(self);
            }
            Err(error) if is_outdated(&error) || is_outage(&error) => {
                tracing::warn!(parent: &leased.job.0.span, "the job has succeeded, but is not acknowledged: {error}");
                None
            }
            Err(error) => {
                let failure = Failure::from(format!("the successor is refused: {error}"));
                Some(if is_shortage(&error) { failure.interrupted() } else { failure })
            }
        };
        run.renewal.forget(&leased.job.id());
        match failure {
            Some(failure) => settling::fail(client, &self.run, self.leased, Ending::Failed(failure)),
            None => run.capacity.release([leased.slot()]),
        }
        None
    }
}

impl Successor {
    fn send(&self, client: &mut Client, job: &Job, token: u64) -> Result<(), Error> {
        let Draft { name, declared, json, batch, .. } = &*self.0;
        let mut options = self.0.stated()?.for_task();
        if options.timeout.is_zero() {
            options.timeout = declared.enqueue_timeout;
        }
        let (queue, body) = (job.disque().queue_of(name), callbacks::wrap(json.clone(), batch));
        let next = successor::Successor::new(queue.as_bytes(), body.as_bytes(), &options);
        let mut send = |token| client.ack_then(&job.id(), token, Some(NULL.as_bytes()), &next).map(drop);
        // Outside groups the token is the number of the delivery. In a group it counts microseconds.
        let is_grouped = job.0.token > job.0.number;
        match send(token) {
            // Only a group needs the refusal. Any other job is done once one attempt has succeeded.
            Err(error) if error.code() == Some("STALE") && !is_grouped => send(0),
            outcome => outcome,
        }
    }
}

/// Whether the server lacks memory, disk, quota or replicas, which is no fault of the job.
fn is_shortage(error: &Error) -> bool {
    matches!(error.code(), Some("OOM" | "MISCONF" | "FULL" | "NOREPL"))
}
