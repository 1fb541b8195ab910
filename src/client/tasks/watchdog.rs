//! The thread that aborts jobs, and leads the worker through its shutdown.
//!
//! It uses no timer of the runtime, so it also acts while handlers block the runtime's threads.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::run::{Ending, Run, Running};
use super::{Job, lock, settling};
use crate::client::Aborted;

/// How often the running jobs are checked, which is the precision of a time limit.
const TICK: Duration = Duration::from_millis(50);
/// A future that still exists this long after its abort is hung. Its job is settled without it.
const HUNG_AFTER: Duration = Duration::from_secs(1);
/// How long the hooks around an aborted handler may go on, before their future is aborted too.
const HOOKS_AFTER_ABORT: Duration = Duration::from_secs(5);
/// A runtime that runs nothing for this long gets no more jobs.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);
/// After this time, a job without a time limit causes a warning, and a blocked runtime loses the jobs that wait for it.
const LONG_TIME: Duration = Duration::from_secs(300);
/// How long after the grace period the worker holds a job whose code runs on in another thread.
pub(super) const SHUTDOWN_HOLD: Duration = Duration::from_secs(10);
/// How long after the grace period, or after holding a job, the worker keeps trying to settle its jobs.
const SETTLING_TIME: Duration = Duration::from_secs(10);

struct Watchdog<'a> {
    run: &'a Arc<Run>,
    grace: Duration,
    last_tick: Instant,
    /// An empty future, and when it was spawned. As long as it has not run, the runtime is blocked.
    heartbeat: Option<(JoinHandle<()>, Instant)>,
    is_blocked: bool,
    /// The tasks of which a job has run for a long time without a limit.
    warned: HashSet<usize>,
}

/// Watches the worker until it has stopped, and then closes `ended`. If its receiver is dropped, the worker stops
/// without a grace period.
pub(super) fn watch(run: &Arc<Run>, grace: Duration, ended: oneshot::Sender<()>) {
    let (last_tick, warned) = (Instant::now(), HashSet::new());
    let mut watchdog = Watchdog { run, grace, last_tick, heartbeat: None, is_blocked: false, warned };
    // Both count from the stop.
    let (mut grace_end, mut hold_end) = (grace, Duration::ZERO);
    loop {
        std::thread::sleep(TICK);
        if ended.is_closed() && !run.stop.is_stopped() {
            run.begin_stop();
        }
        let stopped_for = run.stop.stopped_at().map(|at| at.elapsed());
        if let Some(stopped_for) = stopped_for.filter(|_| ended.is_closed()) {
            grace_end = grace_end.min(stopped_for);
        }
        let is_holding = watchdog.tick(stopped_for.and_then(|time| time.checked_sub(grace_end)));
        hold_end = stopped_for.filter(|_| is_holding).unwrap_or(hold_end);
        if stopped_for.is_some() && run.capacity.is_unused() {
            break;
        }
        if stopped_for.is_some_and(|time| time >= grace_end.max(hold_end).saturating_add(SETTLING_TIME)) {
            tracing::warn!("the worker ends although no node answers; its jobs return when their leases end");
            break;
        }
    }
    run.end.stop();
}

impl Watchdog<'_> {
    /// `past_grace` is the time since the end of the grace period. Returns whether a job is held for code that runs on.
    fn tick(&mut self, past_grace: Option<Duration>) -> bool {
        let elapsed = std::mem::replace(&mut self.last_tick, Instant::now()).elapsed();
        let blocked_for = self.check_runtime();
        let mut aborted = Vec::new();
        let mut jobs = lock(&self.run.running);
        self.run.capacity.set_paused(self.is_blocked);
        for running in jobs.values_mut() {
            let is_bystander = !running.leased.job.0.execution.is_polled.load(Ordering::Relaxed);
            let has_started = running.leased.job.0.execution.started.get().is_some();
            if is_bystander && has_started && !blocked_for.is_zero() {
                running.excused += elapsed;
            }
            let must_return = past_grace.is_some() || (is_bystander && blocked_for >= LONG_TIME);
            if running.aborted_at.is_none()
                && let Some(reason) = self.check(running).or(must_return.then_some(Aborted::Shutdown))
            {
                *lock(&running.leased.job.0.execution.aborted) = Some(reason);
                running.aborted_at = Some(Instant::now());
            }
            aborted.extend(running.aborted_at.map(|at| (running.leased.job.clone(), at)));
        }
        drop(jobs);
        let mut is_holding = false;
        for (job, at) in aborted {
            let reason = job.check().err().unwrap_or(Aborted::Shutdown);
            let hold = if reason == Aborted::TimeLimit { self.grace } else { SHUTDOWN_HOLD };
            if !job.0.execution.is_outlived.load(Ordering::Relaxed) {
                self.abort(&job, at);
            } else if job.is_held_by_application() && at.elapsed() < hold && past_grace < Some(SHUTDOWN_HOLD)
            {
                is_holding = true;
            } else {
                self.settle_outlived(&job, reason);
            }
        }
        is_holding
    }

    /// Returns for how long the runtime has been blocked.
    fn check_runtime(&mut self) -> Duration {
        self.heartbeat.take_if(|(future, _)| future.is_finished());
        let blocked_for = self.heartbeat.as_ref().map_or(Duration::ZERO, |(_, since)| since.elapsed());
        // The heartbeat also wakes an idle thread of the runtime, which takes over the timers from a blocked one.
        if self.heartbeat.is_none() && !lock(&self.run.running).is_empty() {
            self.heartbeat = Some((self.run.runtime.spawn(async {}), Instant::now()));
        }
        if self.is_blocked != (blocked_for >= BLOCKED_AFTER) {
            self.is_blocked = !self.is_blocked;
            if self.is_blocked {
                tracing::warn!(
                    "the runtime is blocked, so no jobs are fetched; move blocking code to spawn_blocking"
                );
            }
        }
        blocked_for
    }

    /// Returns why a job must be aborted. A lost lease is only reported.
    fn check(&mut self, Running { leased, excused, .. }: &Running) -> Option<Aborted> {
        let (execution, span) = (&leased.job.0.execution, &leased.job.0.span);
        let (signalled, mut aborted) = (leased.lease.signal.reason(), lock(&execution.aborted));
        // A future that is dropped with its runtime has set the shutdown itself.
        if let (reason @ Some(Aborted::Cancelled), _) | (_, reason @ Some(Aborted::Shutdown)) =
            (signalled, *aborted)
        {
            return reason;
        }
        // This also clears a lost lease that a late renewal has saved.
        let previous = std::mem::replace(&mut *aborted, signalled);
        drop(aborted);
        if let (None, Some(lost)) = (previous, signalled) {
            tracing::warn!(parent: span, "{lost}");
        }
        let ran_for = execution.started.get()?.elapsed().saturating_sub(*excused);
        let limit = self.run.tasks[leased.task].declared.time_limit;
        if limit.is_none() && ran_for >= LONG_TIME && self.warned.insert(leased.task) {
            tracing::warn!(parent: span, "the job has run for {LONG_TIME:?}; without a time_limit, one that hangs keeps its slot");
        }
        limit.is_some_and(|limit| ran_for >= limit).then_some(Aborted::TimeLimit)
    }

    /// Gives back a job whose future was aborted before the rest of its work had ended.
    fn settle_outlived(&self, job: &Job, reason: Aborted) {
        if job.is_held_by_application() {
            tracing::error!(parent: &job.0.span, "the job's code has not stopped, and may overlap its retry: {reason}");
        }
        settling::finish(self.run, job, Ending::Aborted(reason));
    }

    /// Aborts a job's future, which then settles the job.
    fn abort(&self, job: &Job, aborted_at: Instant) {
        let execution = &job.0.execution;
        let has_hooks = !self.run.around.is_empty() && execution.started.get().is_some();
        let for_hooks = if has_hooks { HOOKS_AFTER_ABORT } else { Duration::ZERO };
        if aborted_at.elapsed() < for_hooks {
            execution.interruption.notify_one();
        } else {
            execution.future.get().inspect(|future| future.abort());
        }
        let is_blocking = execution.is_polled.load(Ordering::Relaxed);
        if let Err(reason) = job.check()
            && aborted_at.elapsed() >= if is_blocking { HUNG_AFTER } else { for_hooks + HUNG_AFTER }
        {
            execution.is_hung.store(true, Ordering::Relaxed);
            if is_blocking {
                tracing::error!(parent: &job.0.span, "the handler blocks its thread, so it cannot be aborted: {reason}");
            }
            settling::finish(self.run, job, Ending::Aborted(reason));
        }
    }
}
