//! The threads that fetch jobs, and spawn a future for each.

use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tracing::Instrument as _;

use super::capacity::Reservation;
use super::job::{Delivery, Execution, attribute};
use super::options::TASK_FORMAT;
use super::run::{Ending, Leased, Run, Running, Served};
use super::{Job, Success, attempt, callbacks, declaring, lock, partition, settling};
use crate::client::jobs::{counter_of, field_of, jobs, unexpected};
use crate::client::lease::Lease;
use crate::client::peers::Peer;
use crate::client::worker::{BACKOFF_MAX, BACKOFF_MIN, FETCH_TIMEOUT, as_names};
use crate::client::{self, Aborted, Client, Config, Error, Failure, Reply, Resend, lossy, partitions, words};

/// The most jobs that one GETJOB asks for.
const COUNT_MAX: usize = 1000;

struct Fetched {
    job: client::Job,
    task: usize,
    attempt: u64,
    task_format: u64,
    /// Why the server wants this callback to be given up.
    batch_failure: Option<String>,
    node: Peer,
}

/// Fetches jobs until the worker stops.
pub(super) fn serve(run: &Arc<Run>, config: Config) {
    // This loop has its own backoff, which a stop interrupts.
    let mut client = Client::new(config.rounds(1));
    let (mut backoff, mut has_declared) = (None, false);
    while let Some(reservation) = client.while_idle(|| run.capacity.reserve()) {
        let declared = if has_declared { Ok(()) } else { declaring::before_fetch(run, &mut client) };
        let outcome = declared.and_then(|()| fetch(run, &mut client, &reservation));
        // A server that returns from an outage may have lost the declarations.
        has_declared = outcome.is_ok();
        run.capacity.exchange(reservation, outcome.iter().flatten().map(|fetched| fetched.task));
        match outcome {
            Ok(jobs) => {
                if backoff.take().is_some() {
                    tracing::info!("the worker fetches jobs again");
                }
                jobs.into_iter().for_each(|fetched| start(run, fetched));
            }
            Err(error) if error.is_passing() => {
                if backoff.is_none() {
                    tracing::warn!("the worker cannot fetch jobs, and keeps trying: {error}");
                }
                let pause = backoff.map_or(BACKOFF_MIN, |last: Duration| BACKOFF_MAX.min(last * 2));
                client.while_idle(|| run.stop.sleep(*backoff.insert(pause)));
            }
            Err(error) => run.fail(error),
        }
    }
}

fn fetch(run: &Run, client: &mut Client, reservation: &Reservation) -> Result<Vec<Fetched>, Error> {
    let (timeout, count) =
        (FETCH_TIMEOUT.as_millis().to_string(), reservation.count.min(COUNT_MAX).to_string());
    let mut command = words(&[b"GETJOB", b"TIMEOUT", timeout.as_bytes(), b"COUNT", count.as_bytes()]);
    command.extend((!reservation.may_block).then(|| b"NOHANG".to_vec()));
    command.extend(words(&[b"WITHCOUNTERS", b"WITHATTRS", b"WITHTOKEN", b"WITHATTEMPT"]));
    command.push(b"WITHTASKFORMAT".to_vec());
    command.extend(sources(&Vec::from_iter(reservation.tasks.iter().map(|task| &run.tasks[*task]))));
    client.compare_nodes_if_due();
    let reply = client.run(&command, Resend::Safe, FETCH_TIMEOUT)?;
    let node = client.current.as_ref().expect("it has just answered").peer();
    let complete = |(job, row): (client::Job, &Reply)| {
        let task = *reservation.tasks.iter().find(|task| run.tasks[**task].serves(&job.queue))?;
        let (attempt, task_format) = (counter_of(row, "attempt"), counter_of(row, "task-format"));
        let batch_failure = field_of(row, "batch-failure").and_then(Reply::bytes).map(lossy);
        Some(Fetched { job, task, attempt, task_format, batch_failure, node: node.clone() })
    };
    let rows = reply.elements().unwrap_or_default();
    let jobs = jobs(&reply).filter(|jobs| jobs.len() <= reservation.count);
    let fetched = jobs.and_then(|jobs| jobs.into_iter().zip(rows).map(complete).collect());
    fetched.ok_or_else(|| unexpected(&command, &reply))
}

/// Returns the last words of a GETJOB. FROM costs the server less, but takes no patterns beside names.
fn sources(tasks: &[&Served]) -> Vec<Vec<u8>> {
    if !tasks.iter().any(|task| task.declared.is_partitioned) {
        let names = as_names(tasks.iter().map(|task| task.queue.as_bytes()).collect());
        return [words(&[b"FROM"]), words(&names)].concat();
    }
    let entries = |task: &&Served| {
        let own = words(&[b"QUEUE", task.queue.as_bytes()]);
        if !task.declared.is_partitioned {
            return own;
        }
        let pattern = vec![b"PATTERN".to_vec(), partitions::pattern(task.queue.as_bytes())];
        if task.was_in_partition.load(Ordering::Relaxed) { [own, pattern] } else { [pattern, own] }.concat()
    };
    tasks.iter().flat_map(entries).collect()
}

fn start(run: &Arc<Run>, mut fetched: Fetched) {
    let batch_failure = fetched.batch_failure.take();
    let (leased, data) = lease(run, fetched);
    let job = leased.job.clone();
    if !register(run, leased) {
        return;
    }
    match data {
        _ if job.0.task_format > TASK_FORMAT => {
            let why =
                format!("the job has the task format {}, which is newer than this worker", job.0.task_format);
            settling::finish(run, &job, Ending::Misfit(why));
        }
        _ if let Some(why) = batch_failure => {
            settling::finish(run, &job, Ending::Failed(Failure::from(why).for_good()));
        }
        // A barrier has no function.
        None => settling::finish(run, &job, Ending::Succeeded(Success::default())),
        // An at-most-once job cannot be requeued, so it runs even after a stop.
        Some(_) if run.stop.is_stopped() && job.id().is_at_least_once() => {
            settling::finish(run, &job, Ending::Aborted(Aborted::Shutdown));
        }
        Some(attempt) => {
            let future = attempt::future(run, &job, attempt).instrument(job.0.span.clone());
            job.0.execution.future.get_or_init(|| run.runtime.spawn(future).abort_handle());
        }
    }
}

fn lease(run: &Run, fetched: Fetched) -> (Leased, Option<attempt::Input>) {
    let Fetched { job, task, attempt, task_format, node, .. } = fetched;
    let (served, lease) = (&run.tasks[task], Lease::new(&job, node));
    let traceparent = attribute(&job.attributes, "traceparent");
    let (queue, partition) = (lossy(&job.queue), partition::key_of(&served.queue, &job.queue));
    served.was_in_partition.store(partition.is_some(), Ordering::Relaxed);
    let span = tracing::info_span!("job", queue, id = %job.id, attempt, traceparent);
    let content = callbacks::unwrap(job.body);
    let needs_data = served.final_hook.is_some() && task_format <= TASK_FORMAT;
    let job = Job::new(Delivery {
        id: job.id,
        queue,
        partition,
        attempt,
        token: job.token,
        number: 1 + job.nacks + job.additional_deliveries,
        task_format,
        attributes: job.attributes,
        batch: content.batch,
        data_for_hook: content.data.as_ref().filter(|_| needs_data).cloned(),
        disque: run.disque.clone(),
        reporter: run.renewal.reporter(job.id),
        span,
        execution: Execution::default(),
    });
    let input = content.data.map(|data| attempt::Input { task, data, node: lease.node.clone() });
    (Leased { job, task, lease, fetched_at: Instant::now() }, input)
}

/// Adds a job to the running ones. Returns false if it is already running, as after a lost lease. The running attempt
/// then gets the new lease, so that the job does not run twice at once.
fn register(run: &Run, leased: Leased) -> bool {
    let mut running = lock(&run.running);
    match running.entry(leased.job.id()) {
        Entry::Vacant(entry) => {
            run.renewal.hold([leased.lease.clone()].into_iter());
            entry.insert(Running { leased, excused: Duration::ZERO, aborted_at: None });
            true
        }
        Entry::Occupied(mut entry) => {
            let first = &mut entry.get_mut().leased;
            run.renewal.forget(&leased.job.id());
            run.renewal.hold([leased.lease.clone()].into_iter());
            run.capacity.release([leased.slot()]);
            first.lease = leased.lease;
            lock(&first.job.0.execution.aborted).take_if(|reason| *reason == Aborted::LeaseLost);
            false
        }
    }
}
