//! Collects concurrent enqueues into pipelines, so that a burst takes few round trips and connections.
//!
//! A job never waits for others to join it: pipelines form only while the threads are busy.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::oneshot;

use super::adding::{self, Adding};
use super::error::duplicate;
use super::lock;
use super::producer::{Caller, Shared};
use super::threads::Call;
use crate::client::{AddOptions, Client, Error, JobId};

/// How many threads send the jobs of one kind. The others stay free for other calls.
const SENDERS_MAX: usize = 4;
/// Pipelines are short, because a node that freezes before it has replicated one can add its jobs beside their resends
/// (docs/guides/unique-jobs.md).
const PIPELINE_JOBS_MAX: usize = 32;
/// The bodies of a pipeline fit into the socket's buffers, because a blocked write cannot leave a frozen node.
const PIPELINE_BYTES_MAX: usize = 64 * 1024;

#[derive(Default)]
pub(super) struct Backlogs(Mutex<HashMap<Arc<Kind>, Backlog>>);

/// What the jobs of a pipeline have in common. Replies come in order, so these jobs must wait for the same nodes for
/// equally long, and all or none of them may be resent.
#[derive(PartialEq, Eq, Hash)]
struct Kind {
    queue: String,
    timeouts: [Duration; 2],
    values: [Option<Vec<u8>>; 3],
    are_set: [bool; 5],
    replaces: bool,
}

#[derive(Default)]
struct Backlog {
    jobs: VecDeque<Outgoing>,
    /// How many calls that send these jobs are queued or running.
    senders: usize,
}

struct Outgoing {
    caller: Arc<Caller>,
    body: String,
    stated: AddOptions,
    outcome: oneshot::Sender<Result<JobId, Error>>,
}

/// Adds a job, together with those of its kind that wait too.
pub(super) async fn add(
    shared: &Arc<Shared>,
    caller: Arc<Caller>,
    queue: String,
    body: String,
    stated: AddOptions,
) -> Result<JobId, Error> {
    let kind = Arc::new(Kind {
        queue,
        timeouts: [caller.timeout, stated.timeout],
        values: ["REPLICATE", "RETRY", "KEEP"].map(|name| stated.value(name).map(<[u8]>::to_vec)),
        are_set: ["DEDUP", "WINDOW", "PREPARED", "GROUP", "AFTER"].map(|name| stated.value(name).is_some()),
        replaces: stated.replaces(),
    });
    let (outcome, receiver) = oneshot::channel();
    push(shared, kind, Outgoing { caller, body, stated, outcome })?;
    receiver.await.expect("a job gets an outcome, unless this library has panicked")
}

fn push(shared: &Arc<Shared>, kind: Arc<Kind>, job: Outgoing) -> Result<(), Error> {
    let mut backlogs = lock(&shared.backlogs.0);
    let backlog = backlogs.entry(Arc::clone(&kind)).or_default();
    if backlog.senders < SENDERS_MAX {
        shared.calls.push(sender(Arc::clone(shared), kind))?;
        backlog.senders += 1;
    }
    backlog.jobs.push_back(job);
    Ok(())
}

/// Returns a call that sends one pipeline, and queues itself again if more jobs wait.
fn sender(shared: Arc<Shared>, kind: Arc<Kind>) -> Call {
    Box::new(move |client| {
        let mut jobs = shared.backlogs.take_pipeline(&kind);
        let outcomes = send(client, &kind.queue, &mut jobs)
            .unwrap_or_else(|error| jobs.iter().map(|_| Err(duplicate(&error))).collect());
        if !shared.backlogs.retire_sender(&kind) {
            shared.calls.requeue(sender(Arc::clone(&shared), kind));
        }
        for (job, outcome) in jobs.into_iter().zip(outcomes) {
            job.caller.record(&shared.health, &outcome);
            drop(job.outcome.send(outcome));
        }
    })
}

fn send(client: &mut Client, queue: &str, jobs: &mut [Outgoing]) -> Result<Vec<Result<JobId, Error>>, Error> {
    let Some(first) = jobs.first() else { return Ok(Vec::new()) };
    first.caller.connect_while(client, || jobs.iter().any(|job| !job.caller.has_left()))?;
    let jobs = jobs
        .iter_mut()
        .map(|job| Adding::new(&job.caller, queue, &job.body, std::mem::take(&mut job.stated)));
    Ok(adding::add_all(client, jobs.collect()))
}

impl Backlogs {
    /// Takes the oldest jobs whose callers still wait.
    fn take_pipeline(&self, kind: &Kind) -> Vec<Outgoing> {
        let mut backlogs = lock(&self.0);
        let waiting = &mut backlogs.get_mut(kind).expect("it has a sender").jobs;
        let (mut jobs, mut bytes) = (Vec::new(), 0);
        while jobs.len() < PIPELINE_JOBS_MAX
            && let Some(job) =
                waiting.pop_front_if(|job| jobs.is_empty() || bytes + job.body.len() <= PIPELINE_BYTES_MAX)
        {
            if !job.caller.has_left() {
                bytes += job.body.len();
                jobs.push(job);
            }
        }
        jobs
    }

    /// Returns false if the sender is still needed.
    fn retire_sender(&self, kind: &Kind) -> bool {
        let mut backlogs = lock(&self.0);
        let backlog = backlogs.get_mut(kind).expect("it has a sender");
        if !backlog.jobs.is_empty() {
            return false;
        }
        backlog.senders -= 1;
        if backlog.senders == 0 {
            backlogs.remove(kind);
        }
        true
    }
}
