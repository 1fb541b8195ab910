//! Runs a job alone if it may have crashed its last workers, so that its neighbours are not dead-lettered with it.
//!
//! A crash shows only as an expired lease, for the cause and its neighbours alike. So does a worker that was killed,
//! whose jobs should not all run one by one. A job is therefore a *suspect* after two expired leases in a row, or after
//! one if this is its last attempt.
//!
//! A worker starts one suspect at a time, and gives further ones back. It also stops fetching, and lets its recent jobs
//! finish first. These waits are bounded, because a job may run for hours, or wait for another job of this worker. Only
//! [`Risk::High`] keeps two suspects apart for their whole run.

use std::time::{Duration, Instant};

use super::run::{Run, Running};
use super::{Job, lock};
use crate::client::Failure;

/// How long a suspect waits for the other jobs, and how long after its start no jobs are fetched.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The time between the starts of two long suspects. It exceeds the pause, so that new jobs run in between.
const HEAD_START: Duration = Duration::from_secs(20);
/// When a suspect that was given back is offered again.
const SNOOZE: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(20);

/// How close a suspect is to being dead-lettered by crashes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Risk {
    Low,
    /// This is its last attempt, after at least two expired leases in a row.
    High,
}

/// Waits until a suspect may start, or returns how to give it back.
pub(super) async fn isolate(run: &Run, job: &Job, risk: Risk) -> Result<(), Failure> {
    if !take_turn(run, job, risk) {
        // If it waited here, the other suspect's crash would cost it an attempt.
        return Err(Failure::from("the job waits to run alone, since its lease has expired").snooze(SNOOZE));
    }
    tracing::warn!("the job runs alone, since it may have crashed its last worker");
    let long_jobs = || lock(&run.running).values().filter(|other| run_time(other) >= PAUSE_MAX).count();
    let start = Instant::now();
    while !run.capacity.is_paused_with(1 + long_jobs()) && start.elapsed() < PAUSE_MAX {
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Marks the job as a suspect, unless it must stay apart from one that is running.
fn take_turn(run: &Run, job: &Job, risk: Risk) -> bool {
    let mut running = lock(&run.running);
    let is_free = running.values().all(|other| match (other.risk, risk) {
        (None, _) => true,
        (Some(Risk::Low), Risk::Low) => run_time(other) >= HEAD_START,
        _ => false,
    });
    if is_free {
        running.entry(job.id()).and_modify(|own| own.risk = Some(risk));
    }
    is_free
}

/// Whether the watchdog must stop the fetching for this job.
pub(super) fn needs_pause(running: &Running) -> bool {
    running.risk.is_some() && run_time(running) < PAUSE_MAX
}

fn run_time(running: &Running) -> Duration {
    running.leased.job.0.execution.started.get().map_or(Duration::ZERO, Instant::elapsed)
}
