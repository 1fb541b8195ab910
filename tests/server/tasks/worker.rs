//! Typed tasks in Rust, as a worker runs them. `tests/clients/faults/scenarios` has the slower cases.

use std::future::pending;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use disque::client::{self, Client, Policy};
use disque::tasks::{
    Aborted, AddOptions, Disque, Error, Failure, Handle, Job, JobId, Periodic, State, Task, Worker,
};
use serde_json::{Value, json};
use tokio::sync::{Semaphore, oneshot};

use crate::client::basics::no_wait;
use crate::support::{PATIENCE, Server};
use crate::tasks::producer::{Mail, SECOND, SEND, block_on, mail, show, start};
use crate::tools::{let_pass, wait_until};

const MOMENT: Duration = Duration::from_millis(10);
const PING: Task = Task::new("ping");

/// A worker with a runtime of one thread.
pub struct Running(oneshot::Sender<()>, JoinHandle<Result<(), Error>>);

impl Running {
    pub fn start(worker: Worker) -> Running {
        let (stop, stopped) = oneshot::channel();
        Running(stop, std::thread::spawn(|| block_on(worker.run_until(stopped))))
    }

    pub fn stop(self) -> Result<(), Error> {
        drop(self.0);
        self.1.join().expect("no panic")
    }
}

pub fn worker(disque: &Disque) -> Worker {
    Worker::new(disque.clone())
}

pub async fn send(mail: Mail, _: Job) -> Result<usize, Failure> {
    Ok(mail.to.len())
}

async fn ping((): (), _: Job) -> Result<(), Failure> {
    Ok(())
}

/// Returns a handler that reports each start, and then hangs. The reported channel closes when the future is dropped.
fn hanging() -> (impl Fn((), Job) -> Hang, mpsc::Receiver<Start>) {
    let (sender, starts) = mpsc::channel();
    let handler = move |(), job| -> Hang {
        let (alive, dropped) = mpsc::channel();
        sender.send((job, dropped)).expect("the test runs");
        Box::pin(async move {
            let _alive = alive;
            pending().await
        })
    };
    (handler, starts)
}

type Start = (Job, mpsc::Receiver<()>);
type Hang = std::pin::Pin<Box<dyn Future<Output = Result<(), Failure>> + Send>>;

fn is_dropped(future: &mpsc::Receiver<()>) -> bool {
    future.recv_timeout(PATIENCE) == Err(mpsc::RecvTimeoutError::Disconnected)
}

pub fn enqueue<A: serde::Serialize + serde::de::DeserializeOwned, R>(
    task: Task<A, R>,
    disque: &Disque,
    data: A,
) -> Handle<R> {
    block_on(task.enqueue(disque, &data)).expect("the server runs")
}

/// Waits until the job is dead-lettered, and returns its error.
pub fn error_of<R>(handle: &Handle<R>) -> String {
    match block_on(handle.cast::<Value>().result()) {
        Err(Error::Failed { error: Some(error), .. }) => error,
        outcome => panic!("it has ended with {outcome:?}"),
    }
}

pub fn last_error(client: &mut Client, id: JobId) -> String {
    wait_until("the job is given back", || show(client, id).text("last-error").is_some());
    show(client, id).text("last-error").expect("it has one")
}

#[test]
fn a_handler_gets_its_data_and_its_caller_the_result() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let task = Task::<Mail, (String, u64, Option<String>)>::new("echo");
    let running = Running::start(worker(&disque).task(task, async |mail: Mail, job: Job| {
        Ok::<_, Failure>((mail.to, job.attempt(), job.attribute("traceparent").map(str::to_owned)))
    }));
    let options = AddOptions::new().attribute("traceparent", "00-ab-cd-01").group("g");
    for to in ["älice", "bob"] {
        let handle = block_on(task.enqueue_with(&disque, &mail(to), &options))?;
        assert_eq!(block_on(handle.result())?, (to.into(), 1, Some("00-ab-cd-01".into())));
    }
    running.stop()
}

#[test]
fn a_task_without_arguments_takes_the_bodies_of_python_and_node() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let own = enqueue(PING, &disque, ());
    assert_eq!(show(&mut client, own.id()).text("body").as_deref(), Some("{}"));
    let of_node = PING.handle(&disque, client.add_job("ping", "null")?);
    let barrier = PING.handle(&disque, client.add_job("ping", r#"{"$barrier":true}"#)?);
    let running = Running::start(worker(&disque).task(PING, ping));
    [own, of_node, barrier].iter().try_for_each(|handle| block_on(handle.result()))?;
    running.stop()
}

#[test]
fn jobs_that_are_enqueued_together_run_like_single_ones() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let (task, data) =
        (Task::<Value, Value>::new("echo"), [json!({ "a": 1 }), json!({ "$barrier": true }), json!(2)]);
    let running =
        Running::start(worker(&disque).task(PING, ping).task(task, async |data, _| Ok::<_, Failure>(data)));
    let handles = block_on(task.enqueue_many(&disque, &data))?;
    assert_eq!(handles.iter().map(|handle| block_on(handle.result())).collect::<Result<Vec<_>, _>>()?, data);
    block_on(block_on(PING.enqueue_many(&disque, &[()]))?[0].result())?;
    running.stop()
}

#[test]
fn data_with_a_reserved_shape_arrives_as_data() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let task = Task::<Value, Value>::new("echo");
    let running = Running::start(worker(&disque).task(task, async |data, _| Ok::<_, Failure>(data)));
    for data in [json!({ "$barrier": true }), json!({ "$body": 1, "$after": [] }), json!("$"), json!(null)] {
        assert_eq!(block_on(enqueue(task, &disque, data.clone()).result())?, data);
    }
    running.stop()
}

#[test]
fn errors_and_panics_use_up_attempts_and_a_snooze_does_not() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let (task, attempts) = (PING.max_attempts(3).backoff(MOMENT, MOMENT), Arc::new(Mutex::new(Vec::new())));
    let seen = Arc::clone(&attempts);
    let running = Running::start(worker(&disque).task(task, move |(), job| {
        seen.lock().expect("no panic").push(job.attempt());
        let calls = seen.lock().expect("no panic").len();
        async move {
            match calls {
                1 => Err(Failure::from("busy").snooze(MOMENT)),
                2 => Err(Failure::from("refused")),
                _ => panic!("call {calls}"),
            }
        }
    }));
    let error = error_of(&enqueue(task, &disque, ()));
    assert!(error.starts_with(concat!("the handler panicked: call 4\n    at ", file!(), ":")), "{error}");
    assert_eq!(*attempts.lock().expect("no panic"), [1, 1, 2, 3]);
    running.stop()
}

#[test]
fn a_failure_keeps_the_causes_of_the_alternate_form_but_not_its_layout() {
    let chain =
        std::fmt::from_fn(|f| f.write_str(if f.alternate() { "no mail: refused" } else { "no mail" }));
    assert_eq!(Failure::from(chain), Failure::from("no mail: refused"));
    assert_eq!(Failure::from(json!({ "code": 7 })), Failure::from(r#"{"code":7}"#));
}

#[test]
fn a_final_failure_and_any_failure_of_an_at_most_once_job_dead_letter_it() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let task = Task::<bool>::new("q").backoff(SECOND * 600, SECOND * 600);
    let running = Running::start(worker(&disque).task(task, async |is_final, _| {
        Err(if is_final { Failure::from("never").for_good() } else { Failure::from("once") })
    }));
    assert_eq!(error_of(&enqueue(task, &disque, true)), "never");
    assert_eq!(error_of(&enqueue(task.lease(Duration::ZERO), &disque, false)), "once");
    running.stop()
}

#[test]
fn a_plain_job_gets_the_attempts_and_backoff_of_the_task_unless_it_has_its_own() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    client.set_policy("ping", &Policy::new().backoff(SECOND * 600, SECOND * 600))?;
    let task = PING.max_attempts(2).backoff(MOMENT, MOMENT);
    let running = Running::start(
        worker(&disque).task(task, async |(), job: Job| Err(format!("attempt {}", job.attempt()))),
    );
    let plain = client.add_job_with("ping", "{}", &AddOptions::new().keep(PATIENCE))?;
    assert_eq!(error_of(&PING.handle(&disque, plain)), "attempt 2");
    assert_eq!(error_of(&enqueue(task.max_attempts(5), &disque, ())), "attempt 5");
    running.stop()
}

#[test]
fn a_result_that_cannot_be_stored_does_not_repeat_the_job() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let task = Task::<usize, String>::new("q");
    let running =
        Running::start(worker(&disque).task(task, async |length, _| Ok::<_, Failure>("x".repeat(length))));
    assert_eq!(block_on(enqueue(task, &disque, 65_534).result())?.len(), 65_534);
    let handle = enqueue(task, &disque, 65_535);
    assert!(matches!(block_on(handle.result()), Err(Error::NoResult(_))));
    assert_eq!(
        block_on(handle.status())?.error.as_deref(),
        Some("it has 65537 bytes, and the limit is 65536")
    );
    running.stop()
}

#[test]
fn the_unset_fields_of_a_python_model_do_not_hold_its_job_back() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let running = Running::start(worker(&disque).deploy_window(Duration::ZERO).task(SEND, send));
    let body = r#"{"to":"abc","cc":"d","$disque.unset":["to","cc"]}"#;
    let id = client.add_job_with("mail", body, &AddOptions::new().keep(PATIENCE).max_deliveries(5))?;
    assert_eq!(block_on(SEND.handle(&disque, id).result())?, 3);
    running.stop()
}

#[test]
fn ten_hung_jobs_do_not_stop_an_eleventh() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let (task, (handler, starts)) = (PING.time_limit(MOMENT).max_attempts(1), hanging());
    let hung = [(); 10].map(|()| enqueue(task, &disque, ()));
    let running = Running::start(worker(&disque).concurrency(10).task(task, handler).task(SEND, send));
    let futures = [(); 10].map(|()| starts.recv_timeout(PATIENCE).expect("it starts").1);
    assert_eq!(block_on(enqueue(SEND, &disque, mail("alice")).result())?, 5);
    assert!(hung.iter().all(|handle| error_of(handle) == Aborted::TimeLimit.to_string()));
    assert!(futures.iter().all(is_dropped));
    running.stop()
}

#[test]
fn a_handler_that_blocks_the_runtime_fails_at_its_limit_and_its_bystander_does_not() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let (unblock, blocked) = mpsc::channel::<()>();
    let (blocker, blocked) = (PING.time_limit(SECOND / 2).max_attempts(1), Mutex::new(blocked));
    // Its limit ends before the blocker is given up.
    let bystander = SEND.time_limit(SECOND).max_attempts(1);
    let handles = (enqueue(bystander, &disque, mail("alice")), enqueue(blocker, &disque, ()));
    let turn = Arc::new(Semaphore::new(0));
    let awaited = Arc::clone(&turn);
    let worker = worker(&disque)
        .task(bystander, move |mail, job| {
            let awaited = Arc::clone(&awaited);
            async move { awaited.acquire().await.map(|_| send(mail, job))?.await }
        })
        .task(blocker, move |(), job| {
            turn.add_permits(1);
            _ = blocked.lock().expect("no panic").recv();
            ping((), job)
        });
    let running = Running::start(worker);
    assert_eq!(error_of(&handles.1), Aborted::TimeLimit.to_string());
    drop(unblock);
    assert_eq!(block_on(handles.0.result())?, 5);
    running.stop()
}

#[test]
fn a_retry_waits_for_blocking_code_that_has_the_job() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let (task, (sender, events)) = (PING.time_limit(MOMENT).max_attempts(2), mpsc::channel());
    let running = Running::start(worker(&disque).task(task, move |(), job| {
        let sender = sender.clone();
        tokio::task::spawn_blocking(move || {
            _ = sender.send("start");
            wait_until("the time limit ends", || job.check().is_err());
            let_pass(SECOND / 2);
            _ = sender.send("end");
        })
    }));
    assert_eq!(error_of(&enqueue(task, &disque, ())), Aborted::TimeLimit.to_string());
    assert_eq!(Vec::from_iter(events.try_iter()), ["start", "end", "start", "end"]);
    running.stop()
}

#[test]
fn a_job_that_the_application_never_drops_still_fails_by_its_time_limit() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let (task, (handler, _jobs)) = (PING.time_limit(MOMENT).max_attempts(2), hanging());
    let running = Running::start(worker(&disque).grace(MOMENT).task(task, handler));
    assert_eq!(error_of(&enqueue(task, &disque, ())), Aborted::TimeLimit.to_string());
    running.stop()
}

#[test]
fn progress_is_shown_and_a_cancellation_drops_the_future() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let (handler, starts) = hanging();
    let running = Running::start(worker(&disque).task(PING, handler));
    let handle = enqueue(PING, &disque, ());
    let (job, future) = starts.recv_timeout(PATIENCE).expect("it starts");
    job.progress("half");
    wait_until("it is shown", || {
        block_on(handle.status()).expect("SHOW").progress.as_deref() == Some("half")
    });
    block_on(handle.cancel())?;
    job.progress("brings the next renewal forward");
    assert!(is_dropped(&future));
    assert_eq!((job.check(), block_on(handle.status())?.state), (Err(Aborted::Cancelled), State::Cancelled));
    running.stop()
}

#[test]
fn a_job_that_is_delivered_again_while_it_runs_does_not_run_twice() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let (handler, starts) = hanging();
    let running = Running::start(worker(&disque).grace(Duration::ZERO).task(PING, handler).task(SEND, send));
    let id = enqueue(PING, &disque, ()).id();
    starts.recv_timeout(PATIENCE).expect("it starts");
    assert_eq!(client.enqueue(&[id])?, 1);
    block_on(enqueue(SEND, &disque, mail("a")).result())?;
    running.stop()?;
    // Only the new token can have returned it.
    assert_eq!((starts.try_iter().count(), client.queue_len("ping")?), (0, 1));
    Ok(())
}

#[test]
fn a_shutdown_lets_a_job_finish_within_the_grace_period() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let (stop, stopped) = oneshot::channel::<()>();
    let (stop, later) = (Mutex::new(Some(stop)), disque.clone());
    let worker = worker(&disque).concurrency(1).task(PING, move |(), _| {
        drop(stop.lock().expect("no panic").take());
        let disque = later.clone();
        async move { PING.enqueue(&disque, &()).await.map(drop) }
    });
    let handle = enqueue(PING, &disque, ());
    block_on(worker.run_until(stopped))?;
    assert_eq!((block_on(handle.status())?.state, client.queue_len("ping")?), (State::Succeeded, 1));
    Ok(())
}

#[test]
fn a_job_that_outlasts_the_grace_period_returns_without_a_failure() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let (task, (handler, starts)) = (PING.max_attempts(1), hanging());
    let running = Running::start(worker(&disque).grace(MOMENT).task(task, handler));
    let id = enqueue(task, &disque, ()).id();
    let (job, future) = starts.recv_timeout(PATIENCE).expect("it starts");
    running.stop()?;
    assert!(is_dropped(&future));
    assert_eq!(job.check(), Err(Aborted::Shutdown));
    assert_eq!((client.queue_len("ping")?, show(&mut client, id).number("nacks")), (1, Some(0)));
    Ok(())
}

#[test]
fn dropping_the_worker_returns_its_jobs() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let (handler, starts) = hanging();
    enqueue(PING, &disque, ());
    block_on(async {
        let running =
            tokio::spawn(worker(&disque).grace(Duration::MAX).task(PING, handler).run_until(pending::<()>()));
        while starts.try_recv().is_err() {
            tokio::time::sleep(MOMENT).await;
        }
        running.abort();
        while client.queue_len("ping")? == 0 {
            tokio::time::sleep(MOMENT).await;
        }
        Ok(())
    })
}

#[test]
fn the_jobs_of_a_dropped_worker_are_back_when_its_runtime_has_ended() -> Result<(), Error> {
    for is_dropped_first in [true, false] {
        let (_server, disque, mut client) = start();
        let (handler, starts) = hanging();
        let id = enqueue(PING, &disque, ()).id();
        block_on(async {
            let running = tokio::spawn(worker(&disque).task(PING, handler).run_until(pending::<()>()));
            while starts.try_recv().is_err() {
                tokio::time::sleep(MOMENT).await;
            }
            if is_dropped_first {
                running.abort();
                drop(running.await);
            }
        });
        assert_eq!((client.queue_len("ping")?, show(&mut client, id).number("nacks")), (1, Some(0)));
    }
    Ok(())
}

#[test]
fn a_task_takes_no_more_than_its_share_of_the_slots() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let (task, (handler, starts)) = (PING.concurrency(2), hanging());
    (0..6).for_each(|_| drop(enqueue(task, &disque, ())));
    let worker = worker(&disque).concurrency(3).grace(Duration::ZERO).task(task, handler).task(SEND, send);
    let running = Running::start(worker);
    (0..2).for_each(|_| drop(starts.recv_timeout(PATIENCE).expect("it starts")));
    for _ in 0..3 {
        block_on(enqueue(SEND, &disque, mail("a")).result())?;
    }
    assert_eq!((starts.try_iter().count(), client.queue_len("ping")?), (0, 4));
    running.stop()
}

#[test]
fn an_idle_task_with_a_concurrency_does_not_limit_the_fetches_of_another() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    client.add_many("ping", &["{}"; 500], &AddOptions::new())?;
    let (handler, starts) = hanging();
    let worker = worker(&disque).concurrency(501).grace(Duration::ZERO);
    let running = Running::start(worker.task(PING, handler).task(SEND.concurrency(1), send));
    (0..500).for_each(|_| drop(starts.recv_timeout(PATIENCE).expect("it starts")));
    let statistics = client.command(&["INFO", "commandstats"])?;
    let statistics = String::from_utf8_lossy(statistics.bytes().expect("text"));
    let (_, rest) = statistics.split_once("cmdstat_getjob:calls=").expect("GETJOB is listed");
    let fetches: u32 = rest.split(',').next().and_then(|calls| calls.parse().ok()).expect("a number");
    assert!(fetches < 100, "{fetches} fetches");
    assert_eq!(block_on(enqueue(SEND, &disque, mail("a")).result())?, 1);
    running.stop()
}

#[test]
fn a_backlog_runs_within_the_concurrency() -> Result<(), Error> {
    static RUNNING: AtomicUsize = AtomicUsize::new(0);
    let (_server, disque, mut client) = start();
    let ids = client.add_many("q", &["{}"; 300], &AddOptions::new().keep(PATIENCE))?;
    let task = Task::<(), usize>::new("q");
    let running = Running::start(worker(&disque).concurrency(7).task(task, async |(), _| {
        RUNNING.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(1)).await;
        Ok::<_, Failure>(RUNNING.fetch_sub(1, Ordering::Relaxed))
    }));
    let at_once: Result<Vec<_>, _> =
        ids.iter().map(|id| block_on(task.handle(&disque, *id).result())).collect();
    assert!(matches!(at_once?.into_iter().max(), Some(2..=7)));
    running.stop()
}

#[test]
fn data_that_does_not_fit_waits_for_a_newer_worker() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let newer = Task::<Value, usize>::new("mail").max_attempts(1);
    let handles =
        [json!({ "to": "a", "cc": "b" }), json!({ "to": 7 })].map(|data| enqueue(newer, &disque, data));
    let old = Running::start(worker(&disque).task(SEND, send));
    let errors = handles.each_ref().map(|handle| last_error(&mut client, handle.id()));
    assert!(errors.iter().all(|error| error.starts_with("NeedsNewerWorker: since 2")), "{errors:?}");
    assert!(errors[0].ends_with("Z: the body does not fit the task mail: unknown field `cc`"), "{errors:?}");
    old.stop()?;
    let running = Running::start(worker(&disque).task(newer, async |_, _| Ok::<_, Failure>(1)));
    handles.iter().try_for_each(|handle| block_on(handle.result()).map(drop))?;
    running.stop()
}

#[test]
fn a_wrong_type_for_an_enum_waits_for_a_newer_worker() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let old: Task<Vec<Result<u8, u8>>> = Task::new("q");
    let running = Running::start(worker(&disque).task(old, |_, job| ping((), job)));
    for data in [json!([null]), json!([7]), json!([{}])] {
        let error = last_error(&mut client, enqueue(Task::<Value>::new("q"), &disque, data).id());
        assert!(error.starts_with("NeedsNewerWorker: "), "{error}");
    }
    running.stop()
}

#[test]
fn data_that_does_not_fit_is_dead_lettered_after_the_deploy_window() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let running = Running::start(worker(&disque).deploy_window(SECOND).task(SEND, send));
    let error = error_of(&enqueue(Task::<u8>::new("mail"), &disque, 1));
    assert!(error.starts_with("the body does not fit the task mail: invalid type: integer `1`"), "{error}");
    running.stop()
}

#[test]
fn a_plain_job_may_have_more_fields_but_does_not_wait_for_a_newer_worker() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let running = Running::start(worker(&disque).task(SEND, send));
    let mut add = |body| client.add_job_with("mail", body, &AddOptions::new().keep(PATIENCE));
    assert_eq!(block_on(SEND.handle(&disque, add(r#"{"to":"ab","cc":"c"}"#)?).result())?, 2);
    for (body, why) in [("{}", "missing field `to`"), ("hello", "it is not JSON")] {
        let error = error_of(&SEND.handle(&disque, add(body)?));
        assert!(error.starts_with(&format!("the body does not fit the task mail: {why}")), "{error}");
    }
    running.stop()
}

#[test]
fn a_worker_sets_its_schedules_and_deletes_those_that_it_no_longer_declares() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    for name in ["disque-task:mail:former", "of-an-operator"] {
        client.set_schedule(name, ("@yearly", "UTC"), ("mail", "{}"), &AddOptions::new())?;
    }
    let yearly = Periodic::cron("0 9 1 1 *").zone("Europe/Berlin").name("yearly");
    let worker = worker(&disque).task(SEND, send).schedule(SEND, yearly, &mail("all"));
    let running = Running::start(worker.schedule(SEND, Periodic::every(SECOND * 86_400), &mail("me")));
    wait_until("the schedules match", || {
        let mut names: Vec<_> = client.schedules().expect("CRON").into_iter().map(|each| each.name).collect();
        names.sort();
        names == ["disque-task:mail", "disque-task:mail:yearly", "of-an-operator"].map(str::as_bytes)
    });
    let tick = client.run_schedule("disque-task:mail:yearly")?;
    assert_eq!(block_on(SEND.handle(&disque, tick).result())?, 3);
    running.stop()
}

#[test]
fn the_default_backoff_of_a_frequent_schedule_ends_at_a_minute() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    client.command(&["PAUSE", "ping", "out"])?;
    let cases = [
        ("a", Periodic::every(SECOND * 600), "1s..1m"),
        ("b", Periodic::cron("*/5 * * * *"), "1s..1m"),
        ("c", Periodic::cron("30 2 * * *"), "1s..1h"),
    ];
    let running =
        Running::start(cases.iter().fold(worker(&disque).task(PING, ping), |worker, (name, periodic, _)| {
            worker.schedule(PING, periodic.clone().name(name), &())
        }));
    wait_until("the schedules are set", || client.schedules().expect("CRON").len() == cases.len());
    for (name, _, backoff) in cases {
        let tick = client.run_schedule(format!("disque-task:ping:{name}"))?;
        assert_eq!(show(&mut client, tick).text("default-backoff").as_deref(), Some(backoff), "{name}");
    }
    running.stop()
}

#[test]
fn mistakes_end_the_worker_with_their_cause() {
    let (_server, disque, _) = start();
    let error =
        |worker: Worker| block_on(worker.run_until(pending::<()>())).expect_err("a mistake").to_string();
    let (serving, hourly) = (|| worker(&disque).task(PING, ping), || Periodic::cron("@hourly"));
    assert_eq!(error(worker(&disque)), "the worker has no task");
    assert_eq!(error(serving().concurrency(0)), "the concurrency must be at least 1");
    assert_eq!(error(serving().task(PING, ping)), "the task ping has two handlers");
    let foreign = serving().schedule(SEND, hourly(), &mail("a"));
    assert_eq!(error(foreign), "the task mail has a schedule, but no handler in this worker");
    let twice = serving().schedule(PING, hourly(), &()).schedule(PING, hourly(), &());
    assert_eq!(error(twice), "two schedules of the task ping need different names");
    let refused = error(serving().schedule(PING, Periodic::cron("soon"), &()));
    assert!(refused.ends_with("(in the schedule disque-task:ping)"), "{refused}");
}

#[test]
fn a_wrong_password_ends_the_worker() -> Result<(), Error> {
    let server = Server::start(&["--requirepass", "right"]);
    let disque = Disque::new(&format!("disque://:wrong@127.0.0.1:{}", server.port))?;
    let outcome = block_on(worker(&disque).task(PING, ping).run_until(pending::<()>()));
    assert!(matches!(outcome, Err(Error::Client(client::Error::Denied { .. }))), "{outcome:?}");
    Ok(())
}

#[test]
fn a_user_who_may_only_consume_can_run_and_fail_jobs() -> Result<(), Error> {
    let (server, disque, mut client) = start();
    client.command(&["ACL", "SETUSER", "w", "on", ">secret", "~*", "+@connection", "+@consume"])?;
    let limited = Disque::new(&format!("disque://w:secret@127.0.0.1:{}", server.port))?;
    let running = Running::start(worker(&limited).task(SEND, send).task(PING, async |(), _| Err("no")));
    assert_eq!(block_on(enqueue(SEND, &disque, mail("a")).result())?, 1);
    assert_eq!(error_of(&enqueue(PING.max_attempts(1), &disque, ())), "no");
    running.stop()?;
    assert_eq!(client.get_jobs(&["mail", "ping"], no_wait())?, []);
    Ok(())
}
