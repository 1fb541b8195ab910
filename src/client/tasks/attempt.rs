//! The future of one attempt: it checks whether the job may run, reads its data, and calls the handler.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::run::{Ending, Run};
use super::{Job, around, json, legacy, lock, misfits, settling};
use crate::client::peers::Peer;
use crate::client::{Aborted, Client, Failure, panics};

/// What an attempt needs beside its job.
pub(super) struct Input {
    /// The index of the job's task.
    pub(super) task: usize,
    /// The task's data as JSON.
    pub(super) data: Vec<u8>,
    /// The node that has delivered the job.
    pub(super) node: Peer,
}

/// Returns a future that settles the job when it ends, and also when it is dropped.
pub(super) fn future(run: &Arc<Run>, job: &Job, input: Input) -> impl Future<Output = ()> + use<> {
    let attempt = Attempt { run: Arc::clone(run), job: job.clone(), ending: None };
    async move {
        // As a local, it is dropped after the handler's future. So a retry never overlaps this attempt.
        let mut attempt = attempt;
        attempt.ending = Some(attempt.run_catching_panics(input).await);
    }
}

struct Attempt {
    run: Arc<Run>,
    job: Job,
    ending: Option<Ending>,
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if self.ending.is_none() {
            // Unless the watchdog has aborted the future, the runtime is shutting down.
            lock(&self.job.0.execution.aborted).get_or_insert(Aborted::Shutdown);
        }
        let ending = match (self.ending.take(), self.job.check()) {
            // Code that returns after a shutdown has told it to stop may have left its work unfinished.
            (Some(success @ Ending::Succeeded(_)), check) if check != Err(Aborted::Shutdown) => success,
            (Some(ending), Ok(()) | Err(Aborted::LeaseLost)) => ending,
            // Its work may go on in another thread, so the watchdog settles the job later.
            (_, Err(Aborted::TimeLimit | Aborted::Shutdown)) if self.job.is_held_by_application() => {
                return self.job.0.execution.is_outlived.store(true, Ordering::Relaxed);
            }
            // The handler's own error may only be the consequence of the abort.
            (_, Err(reason)) => Ending::Aborted(reason),
            (None, Ok(())) => Ending::Aborted(Aborted::Shutdown),
        };
        settling::finish(&self.run, &self.job, ending);
    }
}

impl Attempt {
    async fn run_catching_panics(&self, input: Input) -> Ending {
        let (mut future, is_polled) = (pin!(self.run(input)), &self.job.0.execution.is_polled);
        let outcome = poll_fn(|context| {
            is_polled.store(true, Ordering::Relaxed);
            let polled = panics::poll(future.as_mut(), context);
            is_polled.store(false, Ordering::Relaxed);
            polled
        });
        outcome.await.unwrap_or_else(Ending::Failed)
    }

    async fn run(&self, Input { task, data, node }: Input) -> Result<Ending, Failure> {
        let (served, job) = (&self.run.tasks[task], &self.job);
        if legacy::has_unchecked_batch(job) {
            self.ask(legacy::check_batch).await??;
        }
        let misfit = |why| format!("the body does not fit the task {}: {why}", served.queue);
        let decoded = match (served.decoder)(&data, job.for_handler()) {
            Ok(decoded) => decoded,
            // serde_json reports some wrong types as syntax errors, such as `null` for an enum.
            Err(error) if error.is_data() || json::is_valid(&data) => {
                return Ok(Ending::Misfit(misfit(error.to_string())));
            }
            Err(error) => return Err(Failure::from(misfit(format!("it is not JSON: {error}"))).for_good()),
        };
        drop(data);
        let declared = served.declared;
        let is_task = move |client: &mut _, job: &_| misfits::is_unmarked_task(client, job, &node, &declared);
        // The body of a plain job, such as a webhook's, often has more fields than its task wants.
        if let Some(field) = decoded.unknown_field
            && (job.0.task_format > 0 || self.ask(is_task).await?)
        {
            return Ok(Ending::Misfit(misfit(format!("unknown field `{field}`"))));
        }
        job.0.execution.started.get_or_init(Instant::now);
        around::run(&self.run.around, job, decoded.value).await.map(Ending::Succeeded)
    }

    /// Runs blocking work for this job in one of the worker's threads.
    async fn ask<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Client, &Job) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let job = self.job.clone();
        Ok(self.run.calls.call(move |client| Ok(work(client, &job))).await?)
    }
}
