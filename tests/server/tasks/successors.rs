//! Tasks that return their next job.

use std::sync::{Arc, Mutex, mpsc};

use disque::client::Client;
use disque::tasks::{AddOptions, Disque, Error, Failure, Job, State, Step, Task};

use crate::client::basics::no_wait;
use crate::support::PATIENCE;
use crate::tasks::callbacks::{REPORT, counts, report};
use crate::tasks::producer::{SECOND, SEND, block_on, mail, show, start};
use crate::tasks::worker::{Running, enqueue, error_of, send, worker};
use crate::tools::{let_pass, wait_until};

const PAY: Task<String> = Task::new("pay").max_attempts(1);

async fn pay(to: String, _: Job) -> Result<Step, Failure> {
    Ok(Step::then(SEND.max_attempts(3).job(&mail(&to))?.with(&AddOptions::new().priority(5))))
}

/// Enqueues two mails, and returns a callback over them.
async fn split(title: String, job: Job) -> Result<Step, Failure> {
    let parts = SEND.enqueue_many(job.disque(), &[mail("a"), mail("bc")]).await?;
    Ok(Step::then(REPORT.job(&title)?.after(&parts)))
}

fn calls(client: &mut Client, command: &str) -> u64 {
    let reply = client.command(&["INFO", "commandstats"]).expect("INFO");
    let text = String::from_utf8_lossy(reply.bytes().expect("text"));
    let rest = text.split_once(&format!("cmdstat_{command}:calls=")).map_or("0,", |(_, rest)| rest);
    rest.split_once(',').and_then(|(count, _)| count.parse().ok()).expect("a count")
}

#[test]
fn a_successor_has_the_prefix_the_marker_and_the_options_of_its_task() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let disque = disque.queue_prefix("shop:");
    let running = Running::start(worker(&disque).step(PAY, pay));
    block_on(enqueue(PAY, &disque, "alice".into()).result())?;
    let successor = client.get_jobs(&["shop:mail"], no_wait())?.remove(0);
    let shown = show(&mut client, successor.id);
    assert_eq!(successor.body, br#"{"to":"alice"}"#);
    assert_eq!(
        ["task-format", "max-deliveries", "priority"].map(|name| shown.number(name)),
        [1, 3, 5].map(Some)
    );
    running.stop()
}

#[test]
fn a_task_continues_itself_under_one_key_and_a_callback_waits_for_the_last_part() -> Result<(), Error> {
    const EXPORT: Task<u8, Option<u8>> = Task::new("export");
    static PARTS: Mutex<Vec<u8>> = Mutex::new(Vec::new());
    async fn export(part: u8, _: Job) -> Result<Step<Option<u8>>, Failure> {
        PARTS.lock().expect("no panic").push(part);
        let next = EXPORT.job(&(part + 1))?.with(&AddOptions::new().key("users").group("g"));
        Ok(if part < 3 { Step::then(next) } else { Step::Done(Some(part)) })
    }
    let (_server, disque, _) = start();
    let first = block_on(EXPORT.enqueue_with(&disque, &1, &AddOptions::new().key("users").group("g")))?;
    let callback = block_on(SEND.enqueue_after(&disque, &mail("a"), std::slice::from_ref(&first)))?;
    let running = Running::start(worker(&disque).step(EXPORT, export).task(SEND, send));
    block_on(callback.result())?;
    assert_eq!(*PARTS.lock().expect("no panic"), [1, 2, 3]);
    let last = EXPORT.handle(&disque, block_on(callback.members(None))?[0].latest);
    assert_eq!((block_on(first.result())?, block_on(last.result())?), (None, Some(3)));
    running.stop()
}

#[test]
fn a_member_that_splits_grows_its_batch() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let batch = [enqueue(PAY, &disque, "inner".into())];
    let outer = block_on(REPORT.enqueue_after(&disque, &"outer".into(), &batch))?;
    let splitting = Running::start(worker(&disque).step(PAY, split).task(REPORT, report));
    block_on(batch[0].result())?;
    wait_until("the parts are counted", || counts(&outer) == ([1, 0, 0, 0, 0], [3, 0, 0, 0, 0]));
    let sending = Running::start(worker(&disque).task(SEND, send));
    block_on(outer.result())?;
    assert_eq!(counts(&outer), ([0, 1, 0, 0, 0], [0, 3, 0, 0, 0]));
    splitting.stop().and(sending.stop())
}

/// With `outlasts_its_slot`, the handler returns only after the worker has given up waiting for it.
fn cancel_a_splitter(outlasts_its_slot: bool) -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let ((started, start), (resume, resumed)) = (mpsc::channel(), mpsc::channel::<()>());
    let resumed = Arc::new(Mutex::new(resumed));
    let splitter = move |title: String, job: Job| {
        let (started, resumed) = (started.clone(), Arc::clone(&resumed));
        async move {
            let step = split(title, job.clone()).await;
            _ = started.send(job);
            // Only code that blocks can return after an abort.
            _ = resumed.lock().expect("no panic").recv();
            step
        }
    };
    let batch = [enqueue(PAY.lease(SECOND * 3), &disque, "inner".into())];
    let outer = block_on(REPORT.enqueue_after(&disque, &"outer".into(), &batch))?;
    let running = Running::start(worker(&disque).step(PAY, splitter));
    let job = start.recv_timeout(PATIENCE).expect("it starts");
    assert!(block_on(outer.cancel_batch())?);
    assert_eq!(client.queue_len("mail")?, 2);
    wait_until("the worker has noticed", || job.check().is_err());
    if outlasts_its_slot {
        let_pass(SECOND * 3 / 2);
    }
    drop(resume);
    wait_until("the parts are cancelled", || client.queue_len("mail").expect("QLEN") == 0);
    running.stop()
}

#[test]
fn the_parts_of_a_cancelled_member_are_cancelled_when_it_returns_their_callback() -> Result<(), Error> {
    cancel_a_splitter(false)?;
    cancel_a_splitter(true)
}

#[test]
fn a_refused_successor_fails_the_attempt() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    client.command(&["PAUSE", "mail", "in"])?;
    let running = Running::start(worker(&disque).step(PAY, pay));
    let error = error_of(&enqueue(PAY, &disque, "alice".into()));
    assert!(error.starts_with("the successor is refused: ") && error.contains("PAUSED"), "{error}");
    running.stop()
}

#[test]
fn a_successor_without_replicas_is_offered_again_and_costs_no_attempt() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let replicate =
        |client: &mut Client, count| client.command(&["QCONF", "SET", "mail", "replicate", count]);
    replicate(&mut client, "2")?;
    let handle = enqueue(PAY.lease(SECOND), &disque, "alice".into());
    let running = Running::start(worker(&disque).step(PAY, pay));
    // These offers take longer than the lease.
    wait_until("it is offered again", || calls(&mut client, "ackjob") > 6);
    running.stop()?;
    let status = block_on(handle.status())?;
    assert_eq!((status.state, status.attempt), (State::Waiting, 0));

    let (running, before) = (Running::start(worker(&disque).step(PAY, pay)), calls(&mut client, "ackjob"));
    wait_until("it is refused", || calls(&mut client, "ackjob") > before);
    replicate(&mut client, "1")?;
    block_on(handle.result())?;
    assert_eq!(client.queue_len("mail")?, 1);
    running.stop()
}

#[test]
fn a_test_can_compare_a_successor() -> Result<(), Error> {
    let step = block_on(pay("alice".into(), Job::for_test(&Disque::capture())));
    let expected =
        |to| SEND.max_attempts(3).job(&mail(to)).map(|job| job.with(&AddOptions::new().priority(5)));
    assert_eq!(step, Ok(Step::then(expected("alice")?)));
    assert_ne!(step, Ok(Step::then(expected("bob")?)));
    Ok(())
}
