//! Runs a job alone if it may have crashed its last workers, so that its neighbours are not dead-lettered with it.
//!
//! A crash shows only as an expired lease, for the cause and its neighbours alike. So does a worker that was killed,
//! whose jobs should not all run one by one. A job is therefore a *suspect* after two expired leases in a row, or after
//! one if this is its last attempt.
//!
//! A worker holds one suspect at a time, and gives further ones back. It also stops fetching, and lets its other jobs
//! finish first. That pause is bounded, because a job may run for hours, or wait for another job of this worker.

use std::time::{Duration, Instant};

use super::run::{Run, Running};
use super::{Job, lock};
use crate::client::Failure;

/// How long a suspect waits for the other jobs, and how long after its start no jobs are fetched.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// When a suspect that was given back is offered again.
const SNOOZE: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(20);

/// Waits until a suspect may start, or returns how to give it back.
pub(super) async fn isolate(run: &Run, job: &Job) -> Result<(), Failure> {
    if !take_turn(run, job) {
        // If it waited here, the other suspect's crash would cost it an attempt.
        return Err(Failure::from("the job waits to run alone, since its lease has expired").snooze(SNOOZE));
    }
    tracing::warn!("the job runs alone, since it may have crashed its last worker");
    let start = Instant::now();
    while !run.capacity.is_paused_with_one_job() && start.elapsed() < PAUSE_MAX {
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Marks the job as the worker's suspect, unless there is one.
fn take_turn(run: &Run, job: &Job) -> bool {
    let mut running = lock(&run.running);
    let is_free = !running.values().any(|other| other.is_suspect);
    running.entry(job.id()).and_modify(|own| own.is_suspect |= is_free);
    is_free
}

/// Whether the watchdog must stop the fetching for this job.
pub(super) fn needs_pause(running: &Running) -> bool {
    let started = running.leased.job.0.execution.started.get();
    running.is_suspect && started.is_none_or(|started| started.elapsed() < PAUSE_MAX)
}
