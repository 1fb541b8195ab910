//! Callbacks of typed tasks in Rust, which the server holds until their batch has ended.

use std::sync::{Arc, Mutex};

use disque::tasks::{AddOptions, Disque, Error, Failure, Handle, Job, MemberState, State, Task};

use crate::client::basics::{config, no_wait};
use crate::http::endpoints::Http;
use crate::support::PATIENCE;
use crate::tasks::producer::{SEND, block_on, mail, show, start};
use crate::tasks::worker::{Running, enqueue, error_of, worker};
use crate::tools::wait_until;

pub const REPORT: Task<String, Vec<String>> = Task::new("report").max_attempts(1);

pub async fn report(title: String, job: Job) -> Result<Vec<String>, Error> {
    let mut lines = vec![title];
    for member in job.batch::<usize>() {
        lines.push(format!("{} {:?}", member.status().await?.state, member.result().await.ok()));
    }
    Ok(lines)
}

pub fn members<const COUNT: usize>(disque: &Disque) -> [Handle<usize>; COUNT] {
    [(); COUNT].map(|()| enqueue(SEND, disque, mail("a")))
}

fn after(disque: &Disque, batch: &[Handle<usize>]) -> Handle<Vec<String>> {
    block_on(REPORT.enqueue_after_end(disque, &"sent".to_owned(), batch)).expect("it is added")
}

fn after_success<R>(disque: &Disque, batch: &[Handle<R>]) -> Handle<Vec<String>> {
    block_on(REPORT.enqueue_after_success(disque, &"sent".to_owned(), batch)).expect("it is added")
}

/// Returns how many members, and how many descendants, are open, succeeded, failed, cancelled and unknown.
pub fn counts<R>(callback: &Handle<R>) -> ([u64; 5], [u64; 5]) {
    let batch = block_on(callback.status()).expect("the server runs").batch.expect("it is a callback");
    let all = batch.descendants;
    (
        [batch.open, batch.succeeded, batch.failed, batch.cancelled, batch.unknown],
        [all.open, all.succeeded, all.failed, all.cancelled, all.unknown],
    )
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
fn a_callback_has_the_body_of_the_other_packages_and_no_attribute() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let [member] = members(&disque);
    let id = member.id();
    after_success(&disque, &[member.clone(), member]);
    client.ack(&[id])?;
    let job = client.get_jobs(&["report"], no_wait().timeout(PATIENCE).attributes())?.remove(0);
    let body = format!(r#"{{"$after":[["mail","{id}"],["mail","{id}"]],"$body":"sent"}}"#);
    assert_eq!((&*String::from_utf8_lossy(&job.body), &job.attributes[..]), (&*body, &[][..]));
    Ok(())
}

#[test]
fn a_worker_runs_a_released_callback_without_asking_about_its_members() -> Result<(), Error> {
    let (server, disque, mut client) = start();
    client.command(&["ACL", "SETUSER", "worker", "on", ">secret", "~*", "+@connection", "+@consume"])?;
    let consumer = Disque::new(&format!("disque://worker:secret@127.0.0.1:{}", server.port))?;
    let callback = after(&disque, &members::<1>(&disque));
    assert_eq!(client.enqueue(&[callback.id()])?, 1);
    let queues = async |_: String, job: Job| {
        Ok::<_, Failure>(job.batch::<usize>().iter().map(|member| member.queue().to_owned()).collect())
    };
    let running = Running::start(worker(&consumer).task(REPORT, queues));
    assert_eq!(block_on(callback.result())?, ["mail"]);
    running.stop()
}

#[test]
fn a_callback_is_refused_if_the_user_may_not_read_its_members() -> Result<(), Error> {
    let (server, disque, mut client) = start();
    client.command(&["ACL", "SETUSER", "web", "on", ">secret", "~report", "+@connection", "+addjob"])?;
    let limited = Disque::new(&format!("disque://web:secret@127.0.0.1:{}", server.port))?;
    let outcome = block_on(REPORT.enqueue_after(&limited, &"sent".to_owned(), &members::<1>(&disque)));
    assert!(matches!(&outcome, Err(Error::Client(error)) if error.code() == Some("NOPERM")), "{outcome:?}");
    assert_eq!(client.queue_len("report")?, 0);
    Ok(())
}

#[test]
fn the_server_holds_a_large_batch_and_lists_it_in_pages() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let mut batch = block_on(SEND.enqueue_many(&disque, &vec![mail("a"); 10_000]))?;
    batch.extend(members::<1>(&disque));
    let callback = after(&disque, &batch);
    assert_eq!(client.queue_len("report")?, 0);
    assert!(
        block_on(callback.members(None))?.iter().map(|member| member.id).eq(batch.iter().map(Handle::id))
    );
    after_success::<usize>(&disque, &[]);
    assert_eq!(client.queue_len("report")?, 1, "an empty batch has ended");
    Ok(())
}

#[test]
fn a_callback_can_have_a_key_and_a_group_and_be_prepared() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let batch = members::<2>(&disque);
    let callback = |options, batch| REPORT.job(&"sent".to_owned()).map(|job| job.with(&options).after(batch));
    let keyed = || AddOptions::new().key("run-1").window(PATIENCE).group("g");
    let first = block_on(callback(keyed(), &batch[..1])?.enqueue(&disque))?;
    assert_eq!(block_on(callback(keyed(), &batch[..1])?.enqueue(&disque))?.id(), first.id());
    assert!(block_on(callback(keyed(), &batch)?.enqueue(&disque)).is_err(), "it would run too early");
    let prepared = block_on(callback(AddOptions::new(), &batch[..1])?.prepare(&disque, PATIENCE))?;
    block_on(prepared.commit())?;
    assert_eq!(client.queue_len("report")?, 0);
    client.ack(&[batch[0].id()])?;
    wait_until("both are released", || client.queue_len("report").expect("QLEN") == 2);
    Ok(())
}

#[test]
fn the_server_fails_a_callback_and_keeps_its_counts_and_members() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let batch @ [good, dead, cancelled] = &members(&disque);
    let callback = after_success(&disque, batch);
    let chained = after_success(&disque, std::slice::from_ref(&callback));
    client.get_jobs(&["mail"], no_wait().count(2))?;
    client.ack(&[good.id()])?;
    client.nack_because(&dead.id(), &Failure::from("a bug").for_good())?;
    client.cancel(&[cancelled.id()])?;

    assert!(error_of(&callback).contains(&dead.id().to_string()));
    assert!(error_of(&chained).contains(&callback.id().to_string()));
    assert_eq!(counts(&callback), ([0, 1, 1, 1, 0], [0, 1, 1, 1, 0]));
    assert_eq!(counts(&chained), ([0, 0, 1, 0, 0], [0, 1, 2, 1, 0]));
    for (state, member) in [(MemberState::Failed, dead), (MemberState::Cancelled, cancelled)] {
        let listed = block_on(callback.members(state))?;
        let listed = Vec::from_iter(listed.iter().map(|each| (each.id, each.state, each.queue.as_deref())));
        assert_eq!(listed, [(member.id(), state, Some("mail"))]);
    }
    let forgotten = REPORT.handle(&disque, Job::for_test(&disque).id());
    assert!(matches!(block_on(forgotten.members(None)), Err(Error::ResultExpired(_))));
    Ok(())
}

#[test]
fn cancelling_a_batch_ends_all_its_levels_also_in_a_capture() -> Result<(), Error> {
    let (_server, real, _) = start();
    for disque in [real, Disque::capture()] {
        let inner = after_success(&disque, &members::<2>(&disque));
        let outer = after_success(&disque, &[inner]);
        wait_until("all are counted", || counts(&outer) == ([1, 0, 0, 0, 0], [3, 0, 0, 0, 0]));
        assert!(block_on(outer.cancel_batch())?);
        wait_until("all are cancelled", || counts(&outer) == ([0, 0, 0, 1, 0], [0, 0, 0, 3, 0]));
        assert_eq!(block_on(outer.members(MemberState::Open))?, []);
    }
    Ok(())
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
        let disque = Disque::with_config(config(&[&http.server]));
        let add = |name: &'static str, batch: &[Handle<String>]| {
            block_on(step(name).enqueue_after(&disque, &name.to_owned(), batch))
        };
        let top = [add("top", &[])?];
        let sides = [add("left", &top)?, add("right", &top)?];
        let bottom = add("bottom", &sides)?;
        let runs = Arc::new(Mutex::new(Vec::new()));
        let running = Running::start(["top", "left", "right", "bottom"].into_iter().fold(
            worker(&disque),
            |worker, name| {
                let runs = Arc::clone(&runs);
                worker.task(step(name), move |name, job| run_step(Arc::clone(&runs), name, job))
            },
        ));
        assert!(error_of(&bottom).contains(&sides[0].id().to_string()));
        for queue in order {
            let action = format!(r#"{{"order": "queue", "state": "dead", "queue": "{queue}"}}"#);
            let fields = "Content-Type: application/json\r\nX-Disque-Action: yes\r\n";
            assert_eq!(http.post("/api/order", fields, &action).json()["jobs"], 1);
            if [queue, "left"] == order {
                assert_eq!(block_on(bottom.status())?.state, State::Delayed);
            }
        }
        let result = block_on(bottom.result())?;
        assert_eq!(result, "bottom(left(top())right(top()))");
        running.stop()?;
        let mut runs = runs.lock().expect("no step panics");
        runs.sort();
        assert_eq!(*runs, [&*result, "left(top())", "left(top())", "right(top())", "top()"]);
    }
    Ok(())
}
