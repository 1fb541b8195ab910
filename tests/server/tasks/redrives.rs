//! The handle of a job that is redriven.

use std::time::Duration;

use disque::client::Client;
use disque::tasks::{Error, Failure, State};

use super::producer::{SEND, block_on, mail, start};
use crate::client::basics::no_wait;

fn fail_next(client: &mut Client, error: &str) {
    let job = client.get_jobs(&["mail"], no_wait()).expect("GETJOB").remove(0);
    client.nack_because(&job.id, &Failure::from(error).for_good()).expect("NACK");
}

#[test]
fn a_handle_follows_each_redrive() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let handle = block_on(SEND.enqueue(&disque, &mail("a")))?;
    for bug in ["bug 1", "bug 2", "bug 3", "bug 4", "bug 5"] {
        fail_next(&mut client, bug);
        assert_eq!(block_on(handle.status())?.error.as_deref(), Some(bug));
        let Err(Error::Failed { id, error, .. }) = block_on(handle.result()) else { panic!("it has failed") };
        assert_eq!((id, error.as_deref()), (handle.id(), Some(bug)));
        assert_eq!(client.redrive("mail", None)?, 1);
        assert_eq!(block_on(handle.status())?.state, State::Waiting);
        assert!(matches!(block_on(handle.result_within(Duration::from_millis(10))), Err(Error::TimedOut(_))));
    }
    let job = client.get_jobs(&["mail"], no_wait())?.remove(0);
    client.ack_with_result(&job.id, "42")?;
    assert_eq!((block_on(handle.result())?, block_on(handle.status())?.state), (42, State::Succeeded));
    Ok(())
}

#[test]
fn a_handle_cancels_the_redriven_job_also_if_the_earlier_outcomes_are_gone() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    for task in [SEND, SEND.keep(Duration::ZERO)] {
        let handle = block_on(task.enqueue(&disque, &mail("a")))?;
        for _ in 0..3 {
            fail_next(&mut client, "bug");
            client.redrive("mail", None)?;
        }
        assert_eq!(block_on(handle.status())?.state, State::Waiting);
        block_on(handle.cancel())?;
        assert_eq!(client.queue_len("mail")?, 0);
    }
    Ok(())
}

#[test]
fn a_handle_asks_once_about_a_job_whose_dead_letter_was_acknowledged() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let handle = block_on(SEND.enqueue(&disque, &mail("a")))?;
    fail_next(&mut client, "bug");
    let letter = client.get_jobs(&["mail.dead"], no_wait())?.remove(0);
    client.ack(&[letter.id])?;
    block_on(handle.cancel())?;
    let statistics = client.command(&["INFO", "commandstats"])?;
    let statistics = String::from_utf8_lossy(statistics.bytes().expect("text"));
    assert!(statistics.contains("cmdstat_show:calls=1,"), "{statistics}");
    assert_eq!(block_on(handle.status())?.state, State::Failed);
    Ok(())
}

#[test]
fn a_failed_job_is_not_cancelled_but_can_be_discarded() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    for redrives in [0, 2] {
        let handle = block_on(SEND.enqueue(&disque, &mail("a")))?;
        fail_next(&mut client, "bug");
        for _ in 0..redrives {
            client.redrive("mail", None)?;
            fail_next(&mut client, "bug");
        }
        assert_eq!((block_on(handle.cancel())?, client.queue_len("mail.dead")?), (false, 1));
        assert_eq!((block_on(handle.discard())?, block_on(handle.discard())?), (true, false));
        assert_eq!(client.redrive("mail", None)?, 0);
    }
    let waiting = block_on(SEND.enqueue(&disque, &mail("a")))?;
    assert_eq!((block_on(waiting.discard())?, block_on(waiting.cancel())?), (true, true));
    Ok(())
}
