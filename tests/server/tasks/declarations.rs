//! The options that a Rust worker declares for its tasks, and the jobs of other producers to which they apply.

use std::time::Duration;

use disque::client::{Client, Policy, Reply};
use disque::tasks::{AddOptions, Disque, Error, Failure, Job, Periodic, Task};

use crate::support::PATIENCE;
use crate::tasks::producer::{SECOND, block_on, show, start};
use crate::tasks::worker::{Running, enqueue, error_of, worker};
use crate::tools::wait_until;

const TASK: Task = Task::new("q");
const NO_TIME: Duration = Duration::ZERO;

async fn succeed((): (), _: Job) -> Result<(), Failure> {
    Ok(())
}

/// Fails with the number of the attempt, for good from the hundredth on.
async fn fail((): (), job: Job) -> Result<(), Failure> {
    let failure = Failure::from(job.attempt());
    Err(if job.attempt() < 100 { failure } else { failure.for_good() })
}

/// Returns the fields of the queue's policy that come from a declaration, with their values.
fn declared(client: &mut Client) -> Vec<String> {
    let reply = client.command(&["QCONF", "GET", "q"]).expect("QCONF");
    let text = |word: &Reply| String::from_utf8_lossy(word.bytes().unwrap_or_default()).into_owned();
    let rows = reply.elements().expect("rows").iter().map(|row| row.elements().expect("a row"));
    let rows = rows.filter(|row| text(&row[2]) == "declared for q");
    let mut fields = Vec::from_iter(rows.map(|row| format!("{} {}", text(&row[0]), text(&row[1]))));
    fields.sort();
    fields
}

/// Runs a worker until it has fetched a job, and so has declared its task.
fn declare(task: Task, disque: &Disque) -> Result<(), Error> {
    let running = Running::start(worker(disque).task(task, succeed));
    block_on(enqueue(TASK, disque, ()).result())?;
    running.stop()
}

#[test]
fn a_worker_declares_only_what_its_task_states() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    // Otherwise the defaults of tasks would be shown as declared too.
    client.set_policy("q", &Policy::new().max_deliveries(3).backoff(SECOND, SECOND))?;
    let stated = TASK.max_attempts(72).backoff(SECOND * 2, SECOND * 9).lease(SECOND * 7).keep(SECOND * 50);
    for (task, expected) in [
        (stated.ttl(SECOND * 600), &["backoff 2s..9s", "keep 50s", "max-deliveries 72", "retry 7s"][..]),
        (TASK.lease(NO_TIME), &["max-deliveries 1"]),
        (TASK, &[]),
    ] {
        declare(task, &disque)?;
        assert_eq!(declared(&mut client), expected);
    }
    Ok(())
}

#[test]
fn the_attempts_of_the_task_apply_to_a_backlog_also_above_the_default() -> Result<(), Error> {
    for (attempts, last) in [(1, "1"), (72, "72"), (0, "100")] {
        let (_server, disque, _) = start();
        let handle = enqueue(TASK, &disque, ());
        let task = TASK.max_attempts(attempts).backoff(NO_TIME, NO_TIME);
        let running = Running::start(worker(&disque).task(task, fail));
        assert_eq!(error_of(&handle), last);
        running.stop()?;
    }
    Ok(())
}

#[test]
fn a_delay_of_the_handler_does_not_lift_the_default_limit() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let hurry = async |(), job| fail((), job).await.map_err(|failure| failure.try_again_in(SECOND / 1000));
    let running = Running::start(worker(&disque).task(TASK, hurry));
    assert_eq!(error_of(&enqueue(TASK, &disque, ())), "14");
    running.stop()
}

#[test]
fn the_lease_of_the_task_applies_unless_the_job_has_its_own() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    declare(TASK.lease(SECOND * 20), &disque)?;
    for (of_producer, seconds) in [(TASK, 20), (TASK.lease(SECOND * 300), 300)] {
        let id = enqueue(of_producer, &disque, ()).id();
        client.command(&["GETJOB", "FROM", "q"])?;
        assert_eq!(client.working(&id)?, SECOND * seconds);
    }
    Ok(())
}

#[test]
fn a_plain_job_whose_last_worker_has_died_does_not_run_again() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    declare(TASK.max_attempts(1), &disque)?;
    let id = client.add_job_with("q", "{}", &AddOptions::new().keep(PATIENCE))?;
    client.command(&["GETJOB", "LEASE", "100ms", "FROM", "q"])?;
    assert_eq!(error_of(&TASK.handle(&disque, id)), "ProcessDied: the lease of the last attempt expired");
    Ok(())
}

#[test]
fn a_success_counts_although_another_worker_has_the_job_by_now() -> Result<(), Error> {
    let (server, disque, mut client) = start();
    let address = format!("127.0.0.1:{}", server.port);
    let handle = enqueue(TASK, &disque, ());
    let running = Running::start(worker(&disque).concurrency(1).task(TASK, move |(), job| {
        let mut other = Client::new(disque::client::Config::new(&address).expect("an address"));
        other.enqueue(&[job.id()]).expect("ENQUEUE");
        other.command(&["GETJOB", "FROM", "q"]).expect("GETJOB");
        succeed((), job)
    }));
    block_on(handle.result())?;
    assert_eq!(show(&mut client, handle.id()).text("ended").as_deref(), Some("acknowledged"));
    running.stop()
}

#[test]
fn a_repetition_restores_a_deleted_schedule() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let running =
        Running::start(worker(&disque).task(TASK, succeed).schedule(TASK, Periodic::cron("@yearly"), &()));
    for what in ["the schedule is set", "it is restored"] {
        wait_until(what, || client.delete_schedule("disque-task:q").expect("CRON"));
    }
    running.stop()
}

#[test]
fn a_schedule_that_the_user_may_not_set_ends_the_worker() -> Result<(), Error> {
    let (server, _, mut client) = start();
    client.command(&["ACL", "SETUSER", "w", "on", ">secret", "~q", "+@all"])?;
    let limited = Disque::new(&format!("disque://w:secret@127.0.0.1:{}", server.port))?;
    let worker = worker(&limited).task(TASK, succeed).schedule(TASK, Periodic::cron("@yearly"), &());
    let outcome = block_on(worker.run_until(std::future::pending::<()>()));
    assert!(matches!(&outcome, Err(Error::Client(error)) if error.code() == Some("NOPERM")), "{outcome:?}");
    Ok(())
}
