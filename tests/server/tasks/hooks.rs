//! The hooks around a job, and after its final failure.

use std::future::pending;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use disque::tasks::{Aborted, Error, Failure, Job, Next, State, Success, Task, Worker};
use tokio::sync::Semaphore;

use crate::support::PATIENCE;
use crate::tasks::callbacks::members;
use crate::tasks::producer::{block_on, start};
use crate::tasks::worker::{Running, enqueue, error_of, worker};
use crate::tools::wait_until;

const MOMENT: Duration = Duration::from_millis(10);
const ACT: Task<String, Option<u8>> = Task::new("act").max_attempts(1);

async fn act(what: String, _: Job) -> Result<Option<u8>, Failure> {
    match &*what {
        "fail" => Err("declined".into()),
        "try again" => Err(Failure::from("busy").try_again_in(MOMENT)),
        "panic" => panic!("a bug"),
        "hang" => pending().await,
        _ => Ok(Some(7)),
    }
}

fn next<T>(events: &Receiver<T>) -> T {
    events.recv_timeout(PATIENCE).expect("the hook runs")
}

/// Adds a hook that reports `None` before the handler, and then its failure. It passes no failure on.
fn swallowing(worker: Worker) -> (Worker, Receiver<Option<Failure>>) {
    let (sender, seen) = mpsc::channel();
    let hook = move |_, next: Next| {
        let sender = sender.clone();
        async move {
            _ = sender.send(None);
            let outcome = next.await;
            // A hook that reports an error awaits that.
            tokio::task::yield_now().await;
            Ok(outcome.unwrap_or_else(|failure| {
                _ = sender.send(Some(failure));
                Success::default()
            }))
        }
    };
    (worker.around(hook), seen)
}

/// Adds a hook for the final failure that reports the data, the reason and the attempt, and then fails.
fn reporting(worker: Worker) -> (Worker, Receiver<(String, String, u64)>) {
    let (sender, seen) = mpsc::channel();
    let hook = move |what: String, failure: Failure, job: Job| {
        _ = sender.send((what, failure.reason().to_owned(), job.attempt()));
        async { Err::<(), _>("the hook has a bug too") }
    };
    (worker.on_final_failure(ACT, hook), seen)
}

#[test]
fn the_first_hook_is_the_outermost_and_the_outcome_passes_through() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let wrapping = |name: &'static str| {
        move |job: Job, next: Next| async move {
            next.await.map_err(|failure| format!("{name} of {}: {}", job.queue(), failure.reason()).into())
        }
    };
    let running =
        Running::start(worker(&disque).around(wrapping("outer")).around(wrapping("inner")).task(ACT, act));
    assert_eq!(block_on(enqueue(ACT, &disque, "succeed".into()).result())?, Some(7));
    assert_eq!(error_of(&enqueue(ACT, &disque, "fail".into())), "outer of act: inner of act: declined");
    running.stop()
}

#[test]
fn a_hook_sees_errors_and_panics_and_can_acknowledge_the_job_instead() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let (worker, seen) = swallowing(worker(&disque).task(ACT, act));
    let running = Running::start(worker);
    for (what, reason, delay) in [
        ("fail", "declined", None),
        ("try again", "busy", Some(MOMENT)),
        ("panic", "the handler panicked: a bug", None),
    ] {
        assert_eq!(block_on(enqueue(ACT, &disque, what.into()).result())?, None);
        let failure = next(&seen).or_else(|| next(&seen)).expect("it has failed");
        assert_eq!((failure.reason().lines().next(), failure.delay()), (Some(reason), delay));
    }
    running.stop()
}

#[test]
fn a_hook_sees_a_time_limit_once_and_cannot_suppress_it() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let (worker, seen) = swallowing(worker(&disque).task(ACT.time_limit(MOMENT), act));
    let running = Running::start(worker);
    assert_eq!(error_of(&enqueue(ACT, &disque, "hang".into())), Aborted::TimeLimit.to_string());
    running.stop()?;
    assert_eq!(Vec::from_iter(seen.try_iter()), [None, Some(Aborted::TimeLimit.into())]);
    Ok(())
}

#[test]
fn a_hook_sees_a_shutdown_and_the_job_returns_to_its_queue() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let (worker, seen) = swallowing(worker(&disque).grace(Duration::ZERO).task(ACT, act));
    let (running, handle) = (Running::start(worker), enqueue(ACT, &disque, "hang".into()));
    assert_eq!(next(&seen), None);
    running.stop()?;
    assert_eq!(next(&seen), Some(Aborted::Shutdown.into()));
    let status = block_on(handle.status())?;
    assert_eq!((status.state, status.attempt), (State::Waiting, 0));
    Ok(())
}

#[test]
fn the_final_hook_runs_once_after_the_last_attempt_and_frees_its_slot() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let task = ACT.max_attempts(2).backoff(MOMENT, MOMENT).time_limit(MOMENT * 5);
    let (worker, seen) = reporting(worker(&disque).concurrency(1).task(task, act));
    let running = Running::start(worker);
    for (what, reason) in [("fail", "declined".to_owned()), ("hang", Aborted::TimeLimit.to_string())] {
        assert_eq!(error_of(&enqueue(task, &disque, what.into())), reason);
        assert_eq!(next(&seen), (what.to_owned(), reason, 2));
    }
    block_on(enqueue(task, &disque, "succeed".into()).result())?;
    running.stop()?;
    assert_eq!(seen.try_iter().count(), 0);
    Ok(())
}

#[test]
fn the_final_hook_gets_a_callback_whose_batch_has_failed() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let (worker, seen) = reporting(worker(&disque).task(ACT, act));
    let running = Running::start(worker);
    // After its first job, the worker has declared the hook.
    block_on(enqueue(ACT, &disque, "succeed".into()).result())?;
    let batch = members::<1>(&disque);
    let callback = block_on(ACT.enqueue_after(&disque, &"succeed".into(), &batch))?;
    client.cancel(&[batch[0].id()])?;
    let (what, reason, _) = next(&seen);
    assert!(reason.contains(&batch[0].id().to_string()), "{reason}");
    assert_eq!((what, reason), ("succeed".to_owned(), error_of(&callback)));
    running.stop()
}

#[test]
fn a_shutdown_waits_for_the_final_hook() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let (sender, seen) = mpsc::channel();
    let stopping = Arc::new(Semaphore::new(0));
    let signal = Arc::clone(&stopping);
    let hook = move |_: String, _, _| {
        let (sender, signal) = (sender.clone(), Arc::clone(&signal));
        async move {
            signal.add_permits(1);
            // Without the wait, the worker would end after its open GETJOB.
            tokio::time::sleep(Duration::from_secs(1)).await;
            sender.send(())
        }
    };
    let running = Running::start(worker(&disque).task(ACT, act).on_final_failure(ACT, hook));
    enqueue(ACT, &disque, "fail".into());
    wait_until("the hook has begun", || stopping.available_permits() == 1);
    running.stop()?;
    assert_eq!(seen.try_iter().count(), 1);
    Ok(())
}

#[test]
fn a_final_hook_needs_a_handler_and_no_rival() {
    let (_server, disque, _) = start();
    let other = worker(&disque).task(Task::new("other"), act);
    for (worker, mistake) in [
        (other, "the task act has a hook, but no handler in this worker"),
        (reporting(worker(&disque).task(ACT, act)).0, "the task act has two hooks for its final failure"),
    ] {
        let error = block_on(reporting(worker).0.run_until(async {})).expect_err("it is refused");
        assert_eq!(error.to_string(), mistake);
    }
}
