//! Callbacks of releases before 0.14.0, whose batch the worker checks by itself.

use disque::client::Client;
use disque::tasks::{AddOptions, Disque, Error, Failure, Handle, Job};
use serde_json::{Value, json};

use crate::client::basics::no_wait;
use crate::support::PATIENCE;
use crate::tasks::callbacks::{REPORT, members, report};
use crate::tasks::format::add;
use crate::tasks::producer::{SEND, block_on, start};
use crate::tasks::worker::{Running, error_of, last_error, worker};
use crate::tools::wait_until;

const ONLY_IF_SUCCEEDED: &str = " only-if-succeeded";
const WAITS: &str = "the callback waits for its batch";

fn body(batch: &[Handle<usize>], suffix: &str) -> String {
    let members: Value =
        batch.iter().map(|member| json!([member.queue(), member.id().to_string()])).collect();
    format!(r#"{{"$after":{members},"$body":"sent"}}{suffix}"#)
}

/// Adds a callback without the marker and without AFTER.
fn polling(
    client: &mut Client,
    disque: &Disque,
    batch: &[Handle<usize>],
    suffix: &str,
) -> Handle<Vec<String>> {
    REPORT.handle(disque, add(client, "report", &body(batch, suffix), &[]))
}

#[test]
fn an_unmarked_callback_waits_for_its_members_and_their_successors() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let batch = members::<2>(&disque);
    let callback = polling(&mut client, &disque, &batch, "");
    client.cancel(&[batch[1].id()])?;
    let successor = client.chain(&batch[0].id(), "next", "x", &AddOptions::new().keep(PATIENCE))?;
    let running = Running::start(worker(&disque).task(REPORT, report));
    assert_eq!(last_error(&mut client, callback.id()), WAITS);
    client.ack(&[successor])?;
    assert_eq!(block_on(callback.result())?, ["sent", "succeeded None", "cancelled None"]);
    running.stop()
}

#[test]
fn the_suffix_names_the_first_failed_member_and_else_the_first_unknown_one() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let forgotten = SEND.handle(&disque, Job::for_test(&disque).id());
    let [good, first, second] = members(&disque);
    let batch = [forgotten.clone(), good.clone(), first.clone(), second.clone()];
    let failed = polling(&mut client, &disque, &batch, ONLY_IF_SUCCEEDED);
    // An outbox row of 0.13.0 gets the marker when it is sent.
    let marked = add(&mut client, "report", &body(&batch[..2], ONLY_IF_SUCCEEDED), &["TASKFORMAT", "1"]);
    client.ack(&[good.id()])?;
    client.cancel(&[second.id(), first.id()])?;

    let running = Running::start(worker(&disque).task(REPORT, report));
    let remedy = "A callback that must run anyway needs enqueue_after_end";
    assert_eq!(
        error_of(&failed),
        format!("the member {} of mail has not succeeded: cancelled. {remedy}", first.id())
    );
    let why = "of mail is not known; its keep time may have passed";
    assert_eq!(
        error_of(&REPORT.handle(&disque, marked)),
        format!("the outcome of the member {} {why}. {remedy}", forgotten.id())
    );
    running.stop()
}

#[test]
fn a_redriven_callback_waits_for_the_redrive_of_its_member() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let batch = members::<1>(&disque);
    let callback = polling(&mut client, &disque, &batch, ONLY_IF_SUCCEEDED);
    client.get_jobs(&["mail"], no_wait())?;
    client.nack_because(&batch[0].id(), &Failure::from("a bug").for_good())?;
    let running = Running::start(worker(&disque).task(REPORT, report));
    assert!(error_of(&callback).contains("of mail has not succeeded: dead."));

    assert_eq!(client.redrive("report", None)?, 1);
    wait_until("it waits", || block_on(callback.status()).expect("SHOW").error.as_deref() == Some(WAITS));
    assert_eq!(client.redrive("mail", None)?, 1);
    let redriven = client.get_jobs(&["mail"], no_wait())?.remove(0);
    client.ack_with_result(&redriven.id, "5")?;
    assert_eq!(block_on(callback.result())?, ["sent", "succeeded Some(5)"]);
    running.stop()
}
