//! Why a task's job waits, and for how long it is debounced.

use std::time::{Duration, SystemTime};

use disque::client;
use disque::tasks::{AddOptions, Disque, Error, Handle, Why};

use crate::support::PATIENCE;
use crate::tasks::producer::{SEND, block_on, mail, start};
use crate::tasks::worker::{Running, enqueue, send, worker};

const HOUR: Duration = Duration::from_secs(3600);

fn why(handle: &Handle<usize>) -> Option<Why> {
    block_on(handle.status()).expect("the server runs").why
}

#[test]
fn a_status_says_why_its_job_waits() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("the clock is set");
    let due = SystemTime::UNIX_EPOCH + Duration::from_secs(now.as_secs()) + HOUR;
    let delayed = why(&block_on(SEND.enqueue_with(&disque, &mail("a"), &AddOptions::new().at(due)))?);
    assert_eq!(
        delayed.map(|why| (why.reason, why.on, why.until)),
        Some(("delay".to_owned(), None, Some(due)))
    );

    let handle = enqueue(SEND, &disque, mail("a"));
    client.command(&["PAUSE", "mail", "out"])?;
    let paused = why(&handle).expect("it waits");
    assert_eq!((&*paused.reason, paused.on.as_deref(), paused.until), ("pause", Some("mail"), None));
    assert!(paused.to_string().contains("mail"), "{paused}");
    client.ack(&[handle.id()])?;
    assert_eq!(why(&handle), None);
    Ok(())
}

#[test]
fn max_wait_ends_the_debouncing_of_a_key() -> Result<(), Error> {
    let (_server, disque, _) = start();
    let options = AddOptions::new().key("k").replace().delay(HOUR).max_wait(Duration::from_millis(50));
    block_on(SEND.enqueue_with(&disque, &mail("first"), &options))?;
    let handle = block_on(SEND.enqueue_with(&disque, &mail("second"), &options))?;
    let running = Running::start(worker(&disque).task(SEND, send));
    assert_eq!(block_on(handle.result_within(PATIENCE))?, 6);
    running.stop()
}

#[test]
fn max_wait_needs_replace() {
    let options = AddOptions::new().key("k").max_wait(HOUR);
    let outcome = block_on(SEND.enqueue_with(&Disque::capture(), &mail("a"), &options));
    assert!(matches!(outcome, Err(Error::Client(client::Error::Invalid("max_wait needs replace")))));
}
