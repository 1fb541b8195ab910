//! The format of a task's job, as `docs/reference/task-format.md` describes it.

use std::time::Duration;

use disque::client::{Client, Reply};
use disque::tasks::{AddOptions, Disque, Error, Failure, JobId, Periodic, Task};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::support::PATIENCE;
use crate::tasks::producer::{Mail, SECOND, SEND, block_on, mail, show, start};
use crate::tasks::worker::{Running, enqueue, last_error, send, worker};
use crate::tools::wait_until;

#[derive(Serialize, Deserialize)]
struct Count {
    n: u8,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Strict {
    to: String,
}

/// Adds a job with these words after its body.
pub fn add(client: &mut Client, queue: &str, body: &str, options: &[&str]) -> JobId {
    let reply =
        client.command(&[&["ADDJOB", queue, body, "0", "KEEP", "600"], options].concat()).expect("ADDJOB");
    JobId::parse(reply.bytes().expect("an ID")).expect("an ID")
}

/// Returns the data that a handler of the type `A` gets from each vector, or `None` if the job needs a newer worker.
fn received<A>(vectors: &[Value]) -> Result<Vec<Option<Value>>, Error>
where
    A: Serialize + DeserializeOwned + Send + 'static,
{
    let (_server, disque, mut client) = start();
    let task = Task::<A, Value>::new("q");
    let echo = async |data: A, _| Ok::<_, Failure>(json!(data));
    let running = Running::start(worker(&disque).deploy_window(Duration::ZERO).task(task, echo));
    let outcomes = Vec::from_iter(vectors.iter().map(|vector| {
        let (format, mut options) = (vector["task_format"].to_string(), Vec::new());
        options.extend(["TASKFORMAT", &format].into_iter().filter(|_| format != "0"));
        options.extend(vector["key"].as_str().into_iter().flat_map(|key| ["DEDUP", key]));
        let id = add(&mut client, "q", vector["body"].as_str().expect("a body"), &options);
        match block_on(task.handle(&disque, id).result()) {
            Ok(data) => Some(data),
            Err(Error::Failed { error: Some(why), .. })
                if why.contains("unknown field") || why.contains("task format 2") =>
            {
                None
            }
            Err(error) => panic!("{vector}: {error}"),
        }
    }));
    running.stop().map(|()| outcomes)
}

#[test]
fn a_worker_reads_the_shared_vectors() -> Result<(), Error> {
    let vectors: Vec<Value> =
        serde_json::from_str(include_str!("../../clients/task-format.json")).expect("JSON");
    let (whole, without_to, without_n) =
        (received::<Value>(&vectors)?, received::<Count>(&vectors)?, received::<Mail>(&vectors)?);
    for (at, vector) in vectors.iter().enumerate() {
        let (is_task, is_unset) = (vector["is_task"] == true, vector["unset"] == json!(["n"]));
        assert_eq!(whole[at].as_ref(), vector.get("data"), "{vector}");
        assert_eq!(without_to[at].is_none(), is_task, "{vector}");
        assert_eq!(without_n[at].is_none(), is_task && !is_unset, "{vector}");
    }
    Ok(())
}

#[test]
fn unset_fields_are_removed_at_any_depth_and_text_that_looks_like_them_stays() -> Result<(), Error> {
    let text = json!({ "a": "$disque.unset", "b": ["$disque.unset", r#","$disque.unset":["a"]"#] });
    let cases = [
        (
            r#"{"a":{"$disque.unset":["n"]},"b":[{"n":1 , "$disque.unset" : ["n"] ,"m":2}]}"#.to_owned(),
            json!({ "a": {}, "b": [{ "n": 1, "m": 2 }] }),
        ),
        (text.to_string(), text),
    ];
    let vectors = cases.each_ref().map(|(body, _)| json!({ "task_format": 1, "body": body }));
    assert_eq!(received::<Value>(&vectors)?, cases.map(|(_, data)| Some(data)));
    let empty = ["{ }\n", " null "].map(|body| json!({ "task_format": 1, "body": body }));
    assert_eq!(received::<()>(&empty)?, [Some(Value::Null), Some(Value::Null)]);
    Ok(())
}

#[test]
fn every_job_of_a_task_has_the_marker_and_a_plain_body() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let (task, data) = (SEND.max_attempts(5).lease(SECOND * 300), mail("a"));
    let rerun = AddOptions::new().attribute("a", "b").key("k").rerun();
    let handles = [
        enqueue(task, &disque, data.clone()),
        block_on(task.enqueue_with(&disque, &data, &rerun))?,
        block_on(task.prepare(&disque, &data, PATIENCE))?,
        block_on(task.enqueue_many(&disque, &[mail("a")]))?.remove(0),
        block_on(task.enqueue_many_with_keys(&disque, &[("l", mail("a"))]))?.remove(0),
    ];
    client.command(&["PAUSE", "mail", "out"])?;
    let running =
        Running::start(worker(&disque).task(task, send).schedule(task, Periodic::cron("@yearly"), &data));
    wait_until("the schedule is set", || client.schedules().expect("CRON").len() == 1);
    let tick = client.run_schedule("disque-task:mail")?;
    for id in handles.iter().map(|handle| handle.id()).chain([tick]) {
        let shown = show(&mut client, id);
        assert_eq!(
            (shown.number("task-format"), shown.text("body").as_deref()),
            (Some(1), Some(r#"{"to":"a"}"#))
        );
        let attributes = shown.get("attributes").and_then(Reply::elements).unwrap_or_default();
        assert!(attributes.iter().all(|name| name.bytes() != Some(b"disque-options")));
    }
    running.stop()
}

#[test]
fn a_later_format_and_a_misfit_with_a_key_wait_for_a_newer_worker() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let running =
        Running::start(worker(&disque).task(Task::<Strict>::new("q"), async |_, _| Ok::<_, Failure>(())));
    for (body, options) in
        [(r#"{"to":"a"}"#, ["TASKFORMAT", "2"]), (r#"{"to":"a","n":1}"#, ["DEDUP", "order-7"])]
    {
        let id = add(&mut client, "q", body, &options);
        let error = last_error(&mut client, id);
        assert!(error.starts_with("NeedsNewerWorker: "), "{error}");
    }
    running.stop()
}

#[test]
fn a_declared_keep_does_not_make_a_plain_job_look_like_a_task() -> Result<(), Error> {
    let (_server, disque, mut client) = start();
    let result = |disque: &Disque, id| block_on(SEND.handle(disque, id).result());
    let running =
        Running::start(worker(&disque).deploy_window(Duration::ZERO).task(SEND.keep(SECOND * 600), send));
    result(&disque, enqueue(SEND, &disque, mail("after the declaration")).id())?;
    let body = r#"{"to":"ab","cc":"c"}"#;
    assert_eq!(result(&disque, client.add_job_with("mail", body, &AddOptions::new().max_deliveries(3))?)?, 2);
    let of_earlier_task = add(&mut client, "mail", body, &["DEFAULT", "MAXDELIVERIES", "14"]);
    assert!(matches!(result(&disque, of_earlier_task), Err(Error::Failed { .. })));
    running.stop()
}
