//! Tells the cluster how an attempt has ended, and then frees its slot.
//!
//! Both acknowledgements and NACKs are repeated through an outage, because the job would otherwise run again, or wait
//! for its lease to end.

use std::sync::Arc;
use std::time::Duration;

use super::around::Returned;
use super::error::is_outage;
use super::run::{Ending, Leased, Run};
use super::threads::{Duty, Threads};
use super::{Job, Success, chaining, final_failure, misfits};
use crate::client::{Aborted, Client, Config, Error, Failure, Reply, Resend, words};

/// The wait before a command is sent again.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The result of a job that has none of its own.
pub(super) const NULL: &str = "null";

/// A job that has succeeded.
pub(super) struct Ack {
    run: Arc<Run>,
    leased: Leased,
    result: String,
}

/// One thread pipelines all acknowledgements that have come up during its last round trip.
pub(super) fn ack_thread(config: &Config) -> Threads<Ack> {
    Threads::new(config, Duty { name: "disque-ack", threads_max: 1, batch_max: 500, work: acknowledge })
}

/// Hands a running job to the threads that settle it, unless that has happened before. Does not block.
pub(super) fn finish(run: &Arc<Run>, job: &Job, ending: Ending) {
    let Some(leased) = run.take(job) else {
        if let Ending::Succeeded(Success(Some(Returned::Successor(successor)))) = ending {
            chaining::after_cancellation(run, job, successor);
        }
        return;
    };
    let (slot, shared) = (leased.slot(), Arc::clone(run));
    let handed = match ending {
        Ending::Succeeded(Success(returned)) => match returned {
            Some(Returned::Result(result)) => run.acks.push(Ack { run: shared, leased, result }),
            Some(Returned::Successor(successor)) => chaining::push(run, leased, successor),
            None => run.acks.push(Ack { run: shared, leased, result: NULL.to_owned() }),
        },
        ending => run.calls.push(Box::new(move |client| fail(client, &shared, leased, ending))),
    };
    if let Err(error) = handed {
        run.capacity.release([slot]);
        run.fail(error);
    }
}

fn acknowledge(client: &mut Client, acks: Vec<Ack>) -> Vec<Ack> {
    let commands: Vec<_> = acks.iter().map(|ack| ack.command(Some(&ack.result))).collect();
    let replies = pipeline(client, &commands).unwrap_or_default();
    for (at, ack) in acks.iter().enumerate() {
        if !matches!(replies.get(at), Some(Reply::Integer(_))) {
            ack.leased.job.0.span.in_scope(|| ack.send_alone(client));
        }
    }
    if let Some(first) = acks.first() {
        first.run.capacity.release(acks.iter().map(|ack| ack.leased.slot()));
    }
    Vec::new()
}

fn pipeline(client: &mut Client, commands: &[Vec<Vec<u8>>]) -> Result<Vec<Reply>, Error> {
    // The short timeout leaves a frozen node early. With a node that is only slow, `send_alone` has more patience.
    let limit = client.config.reply_timeout.min(client.config.connect_timeout);
    let session = client.session()?;
    session.request_many(commands, limit).map_err(|lost| {
        let node = client.current.take().expect("the session was its").session;
        client.lost(node.address(), &commands[0], &lost)
    })
}

impl Ack {
    fn command(&self, result: Option<&str>) -> Vec<Vec<u8>> {
        let Leased { job, lease, .. } = &self.leased;
        let mut command = words(&[b"ACKJOB", &job.id().text(), b"TOKEN", lease.token.to_string().as_bytes()]);
        command.extend(result.into_iter().flat_map(|result| words(&[b"RESULT", result.as_bytes()])));
        command
    }

    fn send_alone(&self, client: &mut Client) {
        let mut send = |result| persist(&self.run, || client.number(&self.command(result), Resend::Safe));
        let outcome = match send(Some(&self.result)) {
            // A result that the server cannot store must not make the job run again.
            Err(error @ Error::Refused { .. }) if !is_outdated(&error) => {
                tracing::error!("the job is acknowledged without its result: {error}");
                send(None)
            }
            outcome => outcome,
        };
        if let Err(error) = outcome {
            tracing::warn!("the job has succeeded, but is not acknowledged: {error}");
        }
    }
}

/// Settles a job that has not succeeded, and frees its slot.
pub(super) fn fail(client: &mut Client, run: &Arc<Run>, leased: Leased, ending: Ending) {
    match leased.job.0.span.in_scope(|| give_back(client, run, &leased, ending)) {
        Some(failure) => final_failure::start(run, &leased, failure),
        None => run.capacity.release([leased.slot()]),
    }
}

/// Returns the failure if it has made the job a dead letter.
fn give_back(client: &mut Client, run: &Run, leased: &Leased, ending: Ending) -> Option<Failure> {
    let Leased { job, lease, .. } = leased;
    let mut failure = match ending {
        Ending::Failed(failure) => failure,
        Ending::Misfit(why) => misfits::leave_to_newer_worker(client, run, leased, &why),
        Ending::Aborted(reason @ Aborted::Shutdown) => Failure::from(reason).interrupted(),
        Ending::Aborted(reason @ Aborted::TimeLimit) => Failure::from(reason),
        Ending::Aborted(Aborted::Cancelled) => {
            tracing::info!("{}", Aborted::Cancelled);
            return None;
        }
        Ending::Aborted(Aborted::LeaseLost) | Ending::Succeeded(_) => return None,
    };
    if failure.counts {
        tracing::warn!("the attempt has failed: {}", failure.reason);
    } else {
        tracing::debug!("the job returns to its queue: {}", failure.reason);
    }
    // A WORKING that arrives after the NACK would take the job out of its queue again.
    client.while_idle(|| run.renewal.await_renewal(&job.id()));
    // After a lost lease, the server has counted the failure itself.
    if lease.signal.reason().is_some() && !failure.for_good {
        return None;
    }
    // A job that cannot run again is dead-lettered however it fails, since a caller may wait for its end.
    failure.for_good |= !job.id().is_at_least_once();
    // With the token, any node accepts the NACK, and a repeated one cannot take the job from its next worker.
    let command = [failure.nack(&job.id(), lease.token), words(&[b"WITHSTATE"])].concat();
    match persist(run, || lease.send_to_holder(client, &command, Resend::Safe)) {
        Ok(reply) if is_dead(&reply) => {
            let (queue, why) = (job.queue(), failure.reason.lines().next().unwrap_or_default());
            tracing::error!("job {} of {queue} is dead-lettered: {why}", job.id());
            return Some(failure);
        }
        Err(error) if !is_outdated(&error) => {
            tracing::warn!("the job returns only when its lease ends: {error}")
        }
        _ => {}
    }
    None
}

/// Whether a NACK has dead-lettered its job. The NACK may have been sent twice.
fn is_dead(reply: &Reply) -> bool {
    matches!(reply.bytes(), Some(b"dead" | b"already-dead"))
}

/// Repeats a command through an outage, until the worker has ended.
fn persist<T>(run: &Run, mut send: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
    loop {
        match send() {
            Err(error) if is_outage(&error) && !run.end.is_stopped() => {
                std::thread::sleep(RETRY_DELAY);
            }
            outcome => return outcome,
        }
    }
}

/// Whether the job is over, or with another worker.
pub(super) fn is_outdated(error: &Error) -> bool {
    matches!(error.code(), Some("STALE" | "CANCELLED"))
}
