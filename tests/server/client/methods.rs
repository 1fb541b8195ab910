//! The typed methods of the Rust client, and its pool at a frozen node.

use std::time::Duration;

use disque::client::{AddOptions, Client, Error, Failure, GetOptions, PauseDirection, Policy, Pool};

use crate::client::basics::{client, config, no_wait, pair};
use crate::support::{PATIENCE, Server};
use crate::tools::{freeze, wait_until};

fn bodies(client: &mut Client, queue: &str) -> Vec<String> {
    let jobs = client.get_jobs(&[queue], no_wait().count(100)).expect("GETJOB");
    jobs.into_iter().map(|job| String::from_utf8(job.body).expect("text")).collect()
}

fn reject_next(client: &mut Client, queue: &str) {
    let jobs = client.get_jobs(&[queue], GetOptions::new().timeout(PATIENCE)).expect("GETJOB");
    client.nack_because(&jobs[0].id, &Failure::from("broken").for_good()).expect("NACK");
}

#[test]
fn add_many_adds_all_jobs_or_none() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    let refused = client.add_many("q", &["a", "b"], &AddOptions::new().max_len(1));
    assert_eq!(refused.expect_err("no capacity").code(), Some("MAXLEN"));
    assert_eq!(client.add_many::<&str>("q", &[], &AddOptions::new())?, []);
    let ids = client.add_many("q", &["BODIES", "b", "c"], &AddOptions::new().attribute("a", "b"))?;
    assert_eq!(client.cancel(&ids[1..2])?, 1);
    assert_eq!(bodies(&mut client, "q"), ["BODIES", "c"]);
    Ok(())
}

#[test]
fn the_longest_duration_means_no_limit() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = Pool::new(&config(&[&server]).reply_timeout(Duration::MAX), 1).get(Duration::MAX)?;
    let id = client.add_job_with("q", "x", &AddOptions::new().keep(Duration::MAX))?;
    assert_eq!(client.get_jobs(&["q"], GetOptions::new().timeout(Duration::MAX))?.len(), 1);
    client.ack(&[id])?;
    assert_eq!(client.wait(&[id], Duration::MAX)?.len(), 1);
    Ok(())
}

#[test]
fn schedules_are_listed_paused_run_and_deleted() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    client.set_schedule("s", ("0 9 1 1 *", "Asia/Tokyo"), ("q", "body"), &AddOptions::new())?;
    let schedule = client.schedule("s")?.expect("it was set");
    assert_eq!(
        (&*schedule.schedule, &*schedule.tz, &*schedule.body),
        ("0 9 1 1 *", "Asia/Tokyo", &b"body"[..])
    );
    assert!(schedule.next_run.as_ref().expect("it is active").ends_with("-01-01T09:00:00+09:00"));
    client.pause_schedule("s")?;
    assert!(client.schedules()?[0].paused);
    client.resume_schedule("s")?;
    assert_eq!(client.schedules()?, [schedule]);
    assert_eq!(client.run_schedule("s")?, client.peek("q", 1)?[0].id);
    assert_eq!((client.delete_schedule("s")?, client.delete_schedule("s")?), (true, false));
    assert_eq!(client.schedule("s")?, None);
    Ok(())
}

#[test]
fn a_policy_is_set_read_and_deleted() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    let (short, long) = (Duration::from_millis(1500), Duration::from_secs(3600));
    let policy = Policy::new().backoff(short, long).retry(short).ttl(long).set("rate", "5/s");
    client.set_policy("mail.*", &policy.max_deliveries(3).in_flight(4).max_length(5))?;
    let values = client.policy("mail.urgent")?;
    let fields = ["backoff", "retry", "ttl", "rate", "max-deliveries", "in-flight", "max-length"];
    assert_eq!(fields.map(|field| &*values[field]), ["1500ms..1h", "1500ms", "1h", "5/s", "3", "4", "5"]);
    assert_eq!((client.delete_policy("mail.*", &["rate"])?, client.delete_policy("mail.*", &[])?), (1, 6));
    Ok(())
}

#[test]
fn an_option_that_is_set_twice_has_the_later_value() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    client.set_policy("p", &Policy::new().in_flight(1).max_length(7).in_flight(2))?;
    let values = client.policy("p")?;
    assert_eq!((&*values["in-flight"], &*values["max-length"]), ("2", "7"));
    let first = AddOptions::new().attribute("PRIORITY", "COST").priority(1).key("a").cost(3);
    let id = client.add_job_with("q", "x", &first.key("b").priority(2).cost(4))?;
    assert_eq!(client.add_job_with("q", "y", &AddOptions::new().key("b"))?, id);
    let shown = client.show(&id)?.expect("it was added");
    assert_eq!((shown.number("priority"), shown.number("cost")), (Some(2), Some(4)));
    let grouped = AddOptions::new().group("a").costs(&[1]).group("b").costs(&[5, 6]);
    assert_eq!(client.add_many("r", &["x", "y"], &grouped)?.len(), 2);
    Ok(())
}

#[test]
fn a_timed_pause_stops_its_direction_and_ends() -> Result<(), Error> {
    let server = Server::start(&[]);
    let (mut client, hour) = (client(&server), Duration::from_secs(3600));
    client.pause_for("q", hour, PauseDirection::Out)?;
    client.add_job("q", "x")?;
    assert_eq!(bodies(&mut client, "q"), [""; 0]);
    client.pause_for("q", hour, PauseDirection::In)?;
    assert_eq!(client.add_job("q", "y").expect_err("paused").code(), Some("PAUSED"));
    client.pause_for("r", Duration::ZERO, PauseDirection::All)?;
    client.add_job("r", "z")?;
    client.pause_for("r", Duration::from_millis(50), PauseDirection::All)?;
    assert_eq!(client.get_jobs(&["r"], GetOptions::new().timeout(PATIENCE))?[0].body, b"z");
    Ok(())
}

#[test]
fn the_history_of_a_job_is_found_at_another_node() -> Result<(), Error> {
    let (one, two) = pair();
    let (mut requester, mut worker) = (client(&one), client(&two));
    let id = worker.add_job_with("q", "x", &AddOptions::new().replicate(1))?;
    assert_eq!(requester.history(&id)?, Some(Vec::new()));
    bodies(&mut worker, "q");
    worker.nack(&[id])?;
    reject_next(&mut worker, "q");
    wait_until("it is listed", || requester.dead_letters("q", 1).expect("a list").len() == 1);
    let letter = requester.dead_letters("q", 1)?.remove(0);
    let history = requester.history(&letter.id)?.expect("the other node has it");
    let entries: Vec<_> =
        history.iter().map(|each| (each.attempt, &*each.cause, each.reason.as_deref())).collect();
    assert_eq!(entries, [(1, "nack", None), (2, "nack", Some("broken"))]);
    assert!(history[0].failed_at <= history[1].failed_at);
    worker.delete(&[letter.id])?;
    assert_eq!(requester.history(&letter.id)?, None);
    Ok(())
}

#[test]
fn queues_are_bound_to_a_topic() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = client(&server);
    client.bind("orders", "all", None)?;
    client.bind("orders", "large", Some("total > 100"))?;
    let filters: Vec<_> = client.bindings()?.into_iter().map(|binding| binding.filter).collect();
    assert_eq!(filters, [None, Some("total > 100".to_string())]);
    client.add_job_with("orders", "small", &AddOptions::new().attribute("total", "5"))?;
    assert_eq!((client.queue_len("all")?, client.queue_len("large")?), (1, 0));
    assert_eq!((client.unbind("orders", "all")?, client.unbind("orders", "all")?), (true, false));
    Ok(())
}

#[test]
fn dead_letters_are_listed_from_all_nodes_and_redriven() -> Result<(), Error> {
    let (one, two) = pair();
    for (server, queue, body) in [(&one, "q", "one"), (&two, "q", "two"), (&two, "r", "x"), (&two, "r", "y")]
    {
        let mut client = client(server);
        client.set_policy(queue, &Policy::new().set("dead-queue", "shared"))?;
        client.add_job_with(queue, body, &AddOptions::new().replicate(1).attribute("a", "b"))?;
        reject_next(&mut client, queue);
    }
    let mut client = client(&one);
    wait_until("both are listed", || client.dead_letters("q", 2).expect("a list").len() == 2);
    let letters = client.dead_letters("q", 100)?;
    let letter = letters.iter().find(|letter| letter.body == b"two").expect("the other node was asked");
    assert_eq!(
        (&*letter.reason, letter.deliveries, letter.last_error.as_deref()),
        ("rejected", 1, Some("broken"))
    );
    assert_eq!(letter.attributes, [(b"a".to_vec(), b"b".to_vec())]);
    assert_eq!(client.redrive("q", Some(&letter.id.to_string()))?, 1);
    assert_eq!(client.get_jobs(&["q"], GetOptions::new().timeout(PATIENCE))?[0].body, b"two");
    assert_eq!(client.redrive("q", None)?, 1);
    Ok(())
}

#[test]
fn a_prepared_job_follows_its_transaction() -> Result<(), Error> {
    let server = Server::start(&[]);
    let mut client = Client::new(config(&[&server]).rounds(1));
    let mut observer = Client::new(config(&[&server]));
    let (options, hour) = (AddOptions::new(), Duration::from_secs(3600));
    assert_eq!(client.prepared(("q", "committed"), &options, hour, |_| observer.queue_len("q"))?, 0);
    let mut ids = Vec::new();
    let rolled_back = client.prepared(("q", "rolled back"), &options, hour, |id| {
        ids.push(id);
        Err::<(), _>(Error::Invalid("rollback"))
    });
    assert!(matches!(rolled_back, Err(Error::Invalid("rollback"))));
    assert!(matches!(client.enqueue(&ids), Err(Error::Refused { code, .. }) if code == "GONE"));
    let Err(Error::CommitUnconfirmed { cause, .. }) =
        client.prepared(("q", "x"), &options, hour, |id| observer.cancel(&[id]))
    else {
        panic!("the commit of a cancelled job is confirmed");
    };
    assert!(matches!(&*cause, Error::JobFailed { reason, .. } if reason == "cancelled"), "{cause:?}");
    assert_eq!(bodies(&mut client, "q"), ["committed"]);
    let delayed = client.prepared(("q", "x"), &AddOptions::new().delay(hour), hour, Ok);
    assert!(matches!(delayed, Err(Error::Invalid(_))));
    let unconfirmed = client.prepared(("q", "x"), &options, hour, |_| {
        drop(server);
        Ok(())
    });
    assert!(matches!(unconfirmed, Err(Error::CommitUnconfirmed { .. })), "{unconfirmed:?}");
    Ok(())
}

#[test]
fn call_fails_for_a_dead_lettered_job() {
    let server = Server::start(&[]);
    let (mut caller, mut worker) = (client(&server), client(&server));
    let thread = std::thread::spawn(move || reject_next(&mut worker, "q"));
    let outcome = caller.call("q", "x", PATIENCE);
    assert!(matches!(&outcome, Err(Error::JobFailed { reason, .. }) if reason == "dead"), "{outcome:?}");
    thread.join().expect("no panic");
}

#[test]
fn only_one_client_of_a_pool_waits_for_a_frozen_node() -> Result<(), Error> {
    let (one, two) = pair();
    let config = config(&[&one]).reply_timeout(Duration::from_secs(3)).refresh(Duration::MAX);
    let pool = Pool::new(&config, 3);
    let [mut first, mut idle, mut unused] = [(); 3].map(|()| pool.get(PATIENCE).expect("one is free"));
    first.queue_stat("q")?;
    idle.queue_stat("q")?;
    let _frozen = freeze(&one);
    first.queue_stat("q")?;
    for client in [&mut idle, &mut unused] {
        client.add_job_with("q", "x", &AddOptions::new().replicate(1))?;
        assert_eq!(client.node(), Some(format!("127.0.0.1:{}", two.port)));
    }
    Ok(())
}
