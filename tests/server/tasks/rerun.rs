//! The options `rerun` and `replace`. tests/clients/interoperation has the test of versions on three nodes.

use disque::client::{self, Client};
use disque::tasks::{AddOptions, Disque, Error, State};

use super::producer::{SECOND, SEND, block_on, mail, show, start};
use crate::client::basics::no_wait;

fn rerun() -> AddOptions {
    AddOptions::new().key("k").rerun()
}

/// Runs the jobs of a queue, which must come one at a time, and returns their bodies.
fn drain(client: &mut Client, queue: &str) -> Vec<String> {
    std::iter::from_fn(|| {
        let mut jobs = client.get_jobs(&[queue], no_wait().count(10)).expect("GETJOB");
        assert!(jobs.len() <= 1, "{jobs:?}");
        let job = jobs.pop()?;
        client.ack(&[job.id]).expect("ACKJOB");
        Some(String::from_utf8(job.body).expect("it is text"))
    })
    .collect()
}

#[test]
fn a_change_during_a_run_causes_another_after_it() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let enqueue = |to| block_on(SEND.enqueue_with(&disque, &mail(to), &rerun().attribute("DEDUP", "x")));
    let first = enqueue("a")?;
    assert_eq!(client.get_jobs(&["mail"], no_wait())?[0].id, first.id());
    let (replaced, last) = (enqueue("b")?, enqueue("c")?);
    assert_eq!(block_on(replaced.status())?.state, State::Cancelled);
    let shown = show(&mut client, last.id());
    assert_eq!(shown.text("key").as_deref(), Some("disque-rerun:1:k"));
    assert_eq!(shown.number("default-max-deliveries"), Some(14));
    assert!(drain(&mut client, "mail").is_empty());
    client.ack(&[first.id()])?;
    assert_eq!(drain(&mut client, "mail"), [r#"{"to":"c"}"#]);
    Ok(())
}

#[test]
fn a_burst_causes_two_runs_or_one_with_replace() -> Result<(), Error> {
    let (_server, _, mut client) = start();
    let replace = AddOptions::new().attribute("a", "b").key("k").replace();
    for (options, expected) in [(rerun(), &["1", "3"][..]), (rerun().replace(), &["3"]), (replace, &["3"])] {
        for body in ["1", "2", "3"] {
            client.add_job_with("q", body, &options)?;
        }
        assert_eq!(drain(&mut client, "q"), expected);
    }
    let id = client.add_job_with("q", "x", &rerun().group("g"))?;
    assert_eq!(show(&mut client, id).text("group").as_deref(), Some("g"));
    Ok(())
}

#[test]
fn a_change_after_a_run_replaces_the_one_from_during_that_run() -> Result<(), Error> {
    let (_server, _, mut client) = start();
    let options = rerun().replace().keep(60 * SECOND);
    client.add_job_with("q", "first", &options)?;
    for expected in ["first", "after", "after", "after"] {
        let running = client.get_jobs(&["q"], no_wait())?.remove(0);
        assert_eq!(running.body, expected.as_bytes());
        client.add_job_with("q", "during", &options)?;
        client.ack(&[running.id])?;
        client.add_job_with("q", "after", &options)?;
    }
    assert_eq!(drain(&mut client, "q"), ["after"]);
    Ok(())
}

#[test]
fn the_longest_key_also_fits_the_second_job() -> Result<(), Error> {
    let (_server, _, mut client) = start();
    let options = AddOptions::new().key("k".repeat(1009)).rerun().rerun().after(&[]);
    for body in ["1", "2"] {
        client.add_job_with("q", body, &options)?;
    }
    assert_eq!(drain(&mut client, "q"), ["1", "2"]);
    Ok(())
}

#[test]
fn a_change_does_not_wait_for_the_retry_of_a_failed_run() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let task = SEND.backoff(SECOND * 600, SECOND * 600);
    let failed = block_on(task.enqueue_with(&disque, &mail("a"), &rerun()))?;
    client.get_jobs(&["mail"], no_wait())?;
    client.nack(&[failed.id()])?;
    block_on(task.enqueue_with(&disque, &mail("b"), &rerun()))?;
    assert_eq!(drain(&mut client, "mail"), [r#"{"to":"b"}"#]);
    assert_eq!(block_on(failed.status())?.state, State::Cancelled);
    Ok(())
}

#[test]
fn what_cannot_work_is_refused_before_any_job_is_added() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let other = client.add_job("other", "x")?;
    let is_invalid = |error: Option<client::Error>| matches!(error, Some(client::Error::Invalid(_)));
    for options in [
        AddOptions::new().rerun(),
        AddOptions::new().key("k".repeat(1010)).rerun(),
        rerun().window(SECOND),
        rerun().after(&[other]),
        rerun().barrier(),
        rerun().asynchronous(),
        rerun().retry(std::time::Duration::ZERO),
    ] {
        assert!(is_invalid(client.add_job_with("mail", "x", &options).err()), "{options:?}");
        for disque in [&disque, &Disque::capture()] {
            let outcome = block_on(SEND.enqueue_with(disque, &mail("a"), &options));
            assert!(matches!(outcome, Err(Error::Client(client::Error::Invalid(_)))), "{options:?}");
        }
    }
    assert!(is_invalid(client.add_many("mail", &["x"], &rerun()).err()));
    assert!(is_invalid(client.chain(&other, "mail", "x", &rerun()).err()));
    assert!(is_invalid(client.set_schedule("s", ("EVERY 1m", "UTC"), ("mail", "x"), &rerun()).err()));
    assert_eq!(client.queue_len("mail")?, 0);
    Ok(())
}
