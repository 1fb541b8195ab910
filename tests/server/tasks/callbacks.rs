//! Callbacks of typed tasks in Rust: held by the server, or polled by their worker where AFTER is refused.

use std::sync::{Arc, Mutex};

use disque::client::Client;
use disque::tasks::{Disque, Error, Failure, Handle, Job, JobId, State, Task};
use disque::types::Derivation;

use crate::client::basics::{client, config, no_wait};
use crate::http::endpoints::Http;
use crate::tasks::producer::{SEND, block_on, mail, show, start};
use crate::tasks::worker::{Running, enqueue, error_of, last_error, worker};

const REPORT: Task<String, Vec<String>> = Task::new("report").max_attempts(1);

async fn report(title: String, job: Job) -> Result<Vec<String>, Error> {
    let mut lines = vec![title];
    for member in job.batch::<usize>() {
        lines.push(format!("{} {:?}", member.status().await?.state, member.result().await.ok()));
    }
    Ok(lines)
}

fn members<const COUNT: usize>(disque: &Disque) -> [Handle<usize>; COUNT] {
    [(); COUNT].map(|()| enqueue(SEND, disque, mail("a")))
}

fn after(disque: &Disque, batch: &[Handle<usize>]) -> Handle<Vec<String>> {
    block_on(REPORT.enqueue_after_end(disque, &"sent".to_owned(), batch)).expect("it is added")
}

fn after_success<R>(disque: &Disque, batch: &[Handle<R>]) -> Handle<Vec<String>> {
    block_on(REPORT.enqueue_after_success(disque, &"sent".to_owned(), batch)).expect("it is added")
}

fn is_held<R>(client: &mut Client, callback: &Handle<R>) -> bool {
    show(client, callback.id()).get("after").is_some()
}

#[test]
fn the_server_holds_a_callback_until_its_batch_has_ended_in_whatever_way() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let batch = members::<2>(&disque);
    let callback = after(&disque, &batch);
    client.ack_with_result(&batch[0].id(), "5")?;
    assert_eq!((block_on(callback.status())?.state, client.queue_len("report")?), (State::Delayed, 0));
    block_on(batch[1].cancel())?;
    let running = Running::start(worker(&disque).task(REPORT, report));
    assert_eq!(block_on(callback.result())?, ["sent", "succeeded Some(5)", "cancelled None"]);
    running.stop()
}

#[test]
fn a_callback_has_the_body_and_the_attribute_of_the_other_packages() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let [member] = members(&disque);
    let (id, callback) = (member.id(), after_success(&disque, &[member.clone(), member]));
    client.enqueue(&[callback.id()])?;
    let job = client.get_jobs(&["report"], no_wait().attributes())?.remove(0);
    let body = format!(r#"{{"$after":[["mail","{id}"],["mail","{id}"]],"$body":"sent"}} only-if-succeeded"#);
    assert_eq!(String::from_utf8_lossy(&job.body), body);
    assert_eq!(job.attributes, [(b"disque-after".to_vec(), b"server".to_vec())]);
    Ok(())
}

#[test]
fn a_callback_that_is_released_early_still_waits() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let batch = members::<1>(&disque);
    let callback = after(&disque, &batch);
    assert_eq!(client.enqueue(&[callback.id()])?, 1);
    let running = Running::start(worker(&disque).task(REPORT, report));
    assert_eq!(last_error(&mut client, callback.id()), "the callback waits for its batch");
    client.ack_with_result(&batch[0].id(), "5")?;
    assert_eq!(block_on(callback.result())?, ["sent", "succeeded Some(5)"]);
    running.stop()
}

#[test]
fn a_worker_polls_the_batch_if_after_is_refused_and_the_refusal_is_remembered() -> Result<(), Error> {
    let (server, disque, mut client) = start();
    client.command(&["ACL", "SETUSER", "web", "on", ">secret", "~report", "+@connection", "+addjob"])?;
    let limited = Disque::new(&format!("disque://web:secret@127.0.0.1:{}", server.port))?;
    let batch = members::<1>(&disque);
    let callback = after_success(&limited, &batch);
    client.command(&["ACL", "SETUSER", "web", "~*", "+@all"])?;
    let later = after(&limited, &batch);
    assert_eq!((is_held(&mut client, &callback), is_held(&mut client, &later)), (false, false));

    let running = Running::start(worker(&disque).task(REPORT, report));
    assert_eq!(last_error(&mut client, callback.id()), "the callback waits for its batch");
    client.ack_with_result(&batch[0].id(), "5")?;
    assert_eq!(block_on(callback.result())?, ["sent", "succeeded Some(5)"]);
    running.stop()
}

#[test]
fn only_batches_of_one_to_ten_thousand_jobs_are_held() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let mut batch = Vec::from(members::<1>(&disque));
    let ended = (0..10_000).map(|number| JobId::parse(format!("D-00000000-{number:024}-05a1").as_bytes()));
    batch.extend(ended.map(|id| SEND.handle(&disque, id.expect("it has the form of an ID"))));
    for (count, queued) in [(0, 1), (10_001, 2), (10_000, 2)] {
        after(&disque, &batch[..count]);
        assert_eq!(client.queue_len("report")?, queued, "after a batch of {count}");
    }
    Ok(())
}

#[test]
fn a_callback_after_success_names_the_first_failed_member_and_fails_its_own_callbacks() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let forgotten = SEND.handle(&disque, Job::for_test(&disque).id());
    let [good, first, second] = members(&disque);
    let failed = after_success(&disque, &[forgotten.clone(), good.clone(), first.clone(), second.clone()]);
    let unknown = after_success(&disque, &[good.clone(), forgotten.clone()]);
    let chained = after_success(&disque, std::slice::from_ref(&failed));
    client.ack(&[good.id()])?;
    client.cancel(&[second.id(), first.id()])?;

    let running = Running::start(worker(&disque).task(REPORT, report));
    let remedy = "A callback that must run anyway needs enqueue_after_end";
    assert_eq!(
        error_of(&failed),
        format!("the member {} of mail has not succeeded: cancelled. {remedy}", first.id())
    );
    assert_eq!(
        error_of(&chained),
        format!("the member {} of report has not succeeded: dead. {remedy}", failed.id())
    );
    let why = "of mail is not known; its keep time may have passed";
    assert_eq!(error_of(&unknown), format!("the outcome of the member {} {why}. {remedy}", forgotten.id()));
    running.stop()
}

#[test]
fn a_callback_has_no_ttl() {
    let (_server, disque, mut client) = start();
    let callback = after(&disque, &members::<1>(&disque));
    assert!(show(&mut client, callback.id()).number("ttl") > Some(1 << 30));
}

const fn step(name: &'static str) -> Task<String, String> {
    Task::new(name).max_attempts(1)
}

/// Returns its name and the results of its members, and records that in `runs`. The first run of `left` fails.
async fn run_step(runs: Arc<Mutex<Vec<String>>>, name: String, job: Job) -> Result<String, Failure> {
    let mut results = String::new();
    for member in job.batch::<String>() {
        results += &member.result().await?;
    }
    let (line, mut runs) = (format!("{name}({results})"), runs.lock().expect("no step panics"));
    let fails = name == "left" && !runs.contains(&line);
    runs.push(line.clone());
    if fails { Err(Failure::from("a bug")) } else { Ok(line) }
}

#[test]
fn a_diamond_is_resumed_from_the_dashboard_in_either_order() -> Result<(), Error> {
    for order in [["left", "bottom"], ["bottom", "left"]] {
        let http = Http::start(&["--http-page", "yes"]);
        let (disque, mut client) = (Disque::with_config(config(&[&http.server])), client(&http.server));
        let add = |name: &'static str, batch: &[Handle<String>]| {
            block_on(step(name).enqueue_after(&disque, &name.to_owned(), batch))
        };
        let top = [add("top", &[])?];
        let bottom = add("bottom", &[add("left", &top)?, add("right", &top)?])?;
        let runs = Arc::new(Mutex::new(Vec::new()));
        let running = Running::start(["top", "left", "right", "bottom"].into_iter().fold(
            worker(&disque),
            |worker, name| {
                let runs = Arc::clone(&runs);
                worker.task(step(name), move |name, job| run_step(Arc::clone(&runs), name, job))
            },
        ));
        assert!(error_of(&bottom).contains("of left has not succeeded: dead."));
        let resumed = bottom.id().derive(Derivation::DeadLetter, b"").derive(Derivation::Move, b"");
        for queue in order {
            let action = format!(r#"{{"order": "queue", "state": "dead", "queue": "{queue}"}}"#);
            let fields = "Content-Type: application/json\r\nX-Disque-Action: yes\r\n";
            assert_eq!(http.post("/api/order", fields, &action).json()["jobs"], 1);
            if [queue, "left"] == order {
                assert_eq!(last_error(&mut client, resumed), "the callback waits for its batch");
            }
        }
        let result = block_on(step("bottom").handle(&disque, resumed).result())?;
        assert_eq!(result, "bottom(left(top())right(top()))");
        running.stop()?;
        let mut runs = runs.lock().expect("no step panics");
        runs.sort();
        assert_eq!(*runs, [&*result, "left(top())", "left(top())", "right(top())", "top()"]);
    }
    Ok(())
}
