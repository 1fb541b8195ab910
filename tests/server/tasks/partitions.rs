//! Tasks with a queue for each customer.

use std::sync::mpsc;

use disque::client::{self, Policy};
use disque::tasks::{Disque, Error, Failure, Job, Periodic, Step, Task};

use crate::support::PATIENCE;
use crate::tasks::producer::{block_on, start};
use crate::tasks::worker::{Running, enqueue, error_of, worker};

const SYNC: Task<u8, (String, Option<String>)> = Task::new("sync").partitioned().max_attempts(1);

async fn sync(order: u8, job: Job) -> Result<(String, Option<String>), Failure> {
    if order == 0 {
        return Err("no such order".into());
    }
    Ok((job.queue().to_owned(), job.partition().map(str::to_owned)))
}

fn is_invalid<T>(outcome: Result<T, Error>) -> bool {
    matches!(outcome, Err(Error::Client(client::Error::Invalid(_))))
}

#[test]
fn a_key_is_encoded_in_the_queue_and_reaches_the_handler_unchanged() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let disque = disque.queue_prefix("shop:");
    let running = Running::start(worker(&disque).task(SYNC, sync));
    for (key, encoded) in
        [("a_b-C1", "a_b-C1"), ("a.dead", "a%2Edead"), ("*", "%2A"), ("ü/% ~", "%C3%BC%2F%25%20%7E")]
    {
        let (task, queue) = (SYNC.partition(key)?, format!("shop:sync/{encoded}"));
        let handle = enqueue(task, &disque, 1);
        assert_eq!((handle.queue(), task.queue(&disque)), (&*queue, queue.clone()));
        assert_eq!(block_on(SYNC.handle(&disque, handle.id()).result())?, (queue, Some(key.to_owned())));
    }
    assert_eq!(block_on(enqueue(SYNC, &disque, 1).result())?, ("shop:sync".to_owned(), None));
    running.stop()
}

#[test]
fn customers_take_turns_without_a_policy_and_the_own_queue_is_not_starved() -> Result<(), Error> {
    let (_server, disque, _) = start();
    for task in [SYNC.partition("acme")?, SYNC.partition(17)?, SYNC] {
        block_on(task.enqueue_many(&disque, &[1; 20]))?;
    }
    let (sender, served) = mpsc::channel();
    let running = Running::start(worker(&disque).concurrency(1).task(SYNC, move |order, job: Job| {
        _ = sender.send(job.queue().to_owned());
        sync(order, job)
    }));
    let mut first = [(); 4].map(|()| served.recv_timeout(PATIENCE).expect("a job runs"));
    first.sort();
    assert_eq!(first, ["sync", "sync", "sync/17", "sync/acme"]);
    running.stop()
}

#[test]
fn callbacks_and_successors_take_a_partition() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let (first, acme) = (Task::<()>::new("first"), SYNC.partition("acme")?);
    let batch = [enqueue(first, &disque, ())];
    let callback = block_on(acme.enqueue_after(&disque, &1, &batch))?;
    let step = move |(), _| async move { acme.job(&1).map(Step::then) };
    let running = Running::start(worker(&disque).step(first, step).task(SYNC, sync));
    assert_eq!(block_on(callback.result())?.0, "sync/acme");
    assert_eq!(block_on(callback.members(None))?[0].queue.as_deref(), Some("sync/acme"));
    running.stop()
}

#[test]
fn the_name_of_a_task_covers_the_jobs_and_dead_letters_of_its_partitions() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    client.set_policy("sync/gold", &Policy::new().set("dead-queue", "graves"))?;
    let tasks = [SYNC, SYNC.partition("acme")?, SYNC.partition("gold")?];
    let handles = tasks.map(|task| enqueue(task, &disque, 0));
    client.add_job("syncing", "of another task")?;
    assert_eq!(client.queue_len("sync")?, 3);
    let running = Running::start(worker(&disque).task(SYNC, sync));
    assert_eq!(handles.each_ref().map(error_of), ["no such order"; 3]);
    running.stop()?;
    let mut origins = Vec::from_iter(client.dead_letters("sync", 9)?.into_iter().map(|letter| letter.queue));
    origins.sort();
    assert_eq!(origins, [&b"sync"[..], b"sync/acme", b"sync/gold"]);
    assert_eq!(
        (client.queue_len("sync")?, client.redrive("sync", None)?, client.queue_len("sync")?),
        (0, 3, 3)
    );
    Ok(())
}

#[test]
fn a_capture_has_the_jobs_of_one_partition_or_of_all() -> Result<(), Error> {
    let (disque, acme) = (Disque::capture(), SYNC.partition("acme")?);
    for (task, order) in [(SYNC, 1), (acme, 2), (SYNC.partition("acme2")?, 3)] {
        enqueue(task, &disque, order);
    }
    assert_eq!((SYNC.captured(&disque), acme.captured(&disque)), (vec![1, 2, 3], vec![2]));
    Ok(())
}

#[test]
fn what_a_partition_cannot_do_is_refused() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let acme = SYNC.partition("acme")?;
    assert_eq!(SYNC.partition("k".repeat(128))?.queue(&disque).len(), "sync/".len() + 128);
    for key in [String::new(), "k".repeat(129), ".".repeat(43)] {
        assert!(is_invalid(SYNC.partition(key)));
    }
    assert!(is_invalid(Task::<()>::new("whole").partition("acme")));
    assert!(is_invalid(block_on(acme.prepare(&disque, &1, PATIENCE))));

    let (serving, whole) =
        (|| worker(&disque).task(SYNC, sync), "sync/acme is a partition; give the worker the whole task");
    for (worker, mistake) in [
        (worker(&disque).task(acme, sync), whole),
        (serving().schedule(acme, Periodic::cron("@daily"), &1), whole),
        (
            serving().task(Task::new("sync/all"), sync),
            "sync/all is a partition of the task sync; give it another name",
        ),
    ] {
        assert_eq!(block_on(worker.run_until(async {})).expect_err("it is refused").to_string(), mistake);
    }
    Ok(())
}
