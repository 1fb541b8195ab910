//! Runs a handler inside the hooks of [`Worker::around`](super::Worker::around).

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use super::run::Work;
use super::{Job, Successor};
use crate::client::{Aborted, Failure, panics};

pub(super) type Hook = Arc<dyn Fn(Job, Next) -> Work + Send + Sync>;

/// The rest of an attempt: the inner hooks, and the handler. Awaiting it runs them.
#[must_use = "the handler runs only if this is awaited"]
pub struct Next(Work);

impl IntoFuture for Next {
    type Output = Result<Success, Failure>;
    type IntoFuture = Work;

    fn into_future(self) -> Work {
        self.0
    }
}

/// What a handler has returned, which a hook passes on. With the default value, a hook acknowledges the job by itself,
/// with JSON's `null` as the result.
#[derive(Debug, Default)]
pub struct Success(pub(super) Option<Returned>);

#[derive(Debug)]
pub(super) enum Returned {
    /// The result as it is to be stored.
    Result(String),
    Successor(Successor),
}

/// The first hook is the outermost.
pub(super) async fn run(hooks: &[Hook], job: &Job, handler: Work) -> Result<Success, Failure> {
    if hooks.is_empty() {
        return handler.await;
    }
    let wrap = |inner: Work, hook: &Hook| -> Work {
        let (hook, job) = (Arc::clone(hook), job.clone());
        Box::pin(async move { hook(job, Next(inner)).await })
    };
    let innermost: Work = Box::pin(until_aborted(job.clone(), handler));
    match (hooks.iter().rev().fold(innermost, wrap).await?, job.check()) {
        // A hook cannot turn an abort into a success.
        (Success(None), Err(reason)) if reason != Aborted::LeaseLost => Err(reason.into()),
        (success, _) => Ok(success),
    }
}

/// Drops the handler's future at an abort, and turns that and a panic into a failure that the hooks can see.
async fn until_aborted(job: Job, mut handler: Work) -> Result<Success, Failure> {
    let execution = &job.0.execution;
    let mut interruption = pin!(execution.interruption.notified());
    let outcome = poll_fn(|context| match interruption.as_mut().poll(context) {
        Poll::Ready(()) => Poll::Ready(Err(job.check().err().unwrap_or(Aborted::Shutdown).into())),
        Poll::Pending => panics::poll(handler.as_mut(), context),
    });
    match (outcome.await, job.check()) {
        // The handler has blocked its thread, and its attempt has failed meanwhile.
        (Ok(_), Err(reason @ Aborted::TimeLimit)) if execution.is_hung.load(Ordering::Relaxed) => {
            Err(reason.into())
        }
        (outcome, _) => outcome,
    }
}
