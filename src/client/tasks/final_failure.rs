//! Runs the hook of [`Worker::on_final_failure`](super::Worker::on_final_failure).

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tracing::Instrument as _;

use super::Job;
use super::capacity::Slot;
use super::run::{Leased, Run};
use crate::client::Failure;

/// How long a hook may run.
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// Gets the job's data as JSON, and runs none of the application's code before its future is polled.
pub(super) type Hook = Box<dyn Fn(Vec<u8>, Failure, Job) -> Cleanup + Send + Sync>;
pub(super) type Cleanup = Pin<Box<dyn Future<Output = Result<(), Failure>> + Send>>;

/// Frees a slot when the hook has ended, or its runtime has. Until then, a shutdown waits.
struct Occupied(Arc<Run>, Slot);

impl Drop for Occupied {
    fn drop(&mut self) {
        self.0.capacity.release([self.1]);
    }
}

/// Starts the hook for a job that the worker has dead-lettered, if its task has one, and then frees the job's slot.
pub(super) fn start(run: &Arc<Run>, leased: &Leased, failure: Failure) {
    let (slot, job) = (Occupied(Arc::clone(run), leased.slot()), &leased.job);
    let (Some(hook), Some(data)) = (&run.tasks[leased.task].final_hook, &job.0.data_for_hook) else { return };
    let mut cleanup =
        run.runtime.spawn(hook(data.clone(), failure, job.clone()).instrument(job.0.span.clone()));
    // The limit has a future of its own, so that it also ends the wait for a hook that blocks its thread.
    let watching = async move {
        let _slot = slot;
        let why = match tokio::time::timeout(TIME_LIMIT, &mut cleanup).await {
            Ok(Ok(Ok(()))) => return,
            Ok(Ok(Err(failure))) => failure.reason,
            Ok(Err(panic)) => panic.to_string(),
            Err(_) => format!("it has not returned within {TIME_LIMIT:?}"),
        };
        cleanup.abort();
        tracing::error!("the hook for the final failure has failed: {why}");
    };
    drop(run.runtime.spawn(watching.instrument(job.0.span.clone())));
}
