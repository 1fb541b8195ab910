//! The Rust program of the table of behaviour. ../behaviour/conftest.py describes it.

use std::time::Duration;

use disque::client::{self, Client, Config, JobId};
use disque::tasks::{AddOptions, Disque, Error, Failure, Job, Task, Worker};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Default, Deserialize)]
#[serde(default)]
struct Request {
    url: String,
    method: String,
    queue: String,
    id: Option<String>,
    does: String,
    options: Options,
    timeout: f64,
    keep: u64,
    steps: Vec<String>,
    keys: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Options {
    max_attempts: Option<u32>,
    backoff: Option<[u64; 2]>,
    key: Option<String>,
    replace: bool,
    window: Option<u64>,
    delay: Option<u64>,
    ttl: Option<u64>,
}

#[derive(Default, Deserialize, Serialize)]
struct Data {
    value: Value,
}

impl Options {
    fn of_task(&self, mut task: Task<Data, Value>) -> Task<Data, Value> {
        task = self.max_attempts.into_iter().fold(task, Task::max_attempts);
        let backoff = self.backoff.map(|range| range.map(Duration::from_secs));
        backoff.map_or(task, |[first, longest]| task.backoff(first, longest))
    }

    fn of_job(&self) -> AddOptions {
        let mut options = if self.replace { AddOptions::new().replace() } else { AddOptions::new() };
        options = self.key.clone().into_iter().fold(options, AddOptions::key);
        options = self.window.map(Duration::from_secs).into_iter().fold(options, AddOptions::window);
        options = self.delay.map(Duration::from_secs).into_iter().fold(options, AddOptions::delay);
        self.ttl.map(Duration::from_secs).into_iter().fold(options, AddOptions::ttl)
    }
}

fn call_client(request: &Request) -> Result<Value, client::Error> {
    let (config, queue) = (Config::new(&request.url)?, &request.queue);
    let (mut client, mut other) = (Client::new(config.clone()), Client::new(config));
    match &*request.method {
        "length" => Ok(json!(client.queue_len(queue)?)),
        "call" => Ok(json!(client.call(queue, "", Duration::from_secs_f64(request.timeout))?)),
        _ => {
            let options = AddOptions::new().keep(Duration::from_secs(request.keep));
            client.prepared((queue, ""), &options, Duration::from_secs(600), |id| {
                for step in &request.steps {
                    other.command(&Vec::from_iter(step.replace('$', &id.to_string()).split(' ')))?;
                }
                Ok(json!("committed"))
            })
        }
    }
}

async fn work(disque: Disque, task: Task<Data, Value>, does: &'static str) -> Result<Value, Error> {
    let (attempts, mut received) = tokio::sync::mpsc::unbounded_channel();
    let run = move |data: Data, job: Job| {
        _ = attempts.send(job.attempt());
        async move {
            // Only code that blocks can return after an abort.
            while does == "outlast" && job.check().is_ok() {
                std::thread::sleep(Duration::from_millis(1));
            }
            if does == "fail" { Err(Failure::from("broken")) } else { Ok(data.value) }
        }
    };
    let (grace, mut attempt) = (if does == "outlast" { Duration::ZERO } else { PATIENCE }, None);
    let worker = Worker::new(disque).concurrency(1).grace(grace).task(task, run);
    worker.run_until(async { attempt = received.recv().await }).await?;
    Ok(json!(attempt))
}

async fn answer(request: &'static Request) -> Result<Value, Error> {
    let (disque, task) = (Disque::new(&request.url)?, request.options.of_task(Task::new(&request.queue)));
    let handle = request.id.as_ref().map(|id| task.handle(&disque, id.parse::<JobId>().expect("an ID")));
    let (producer, data) = (task.enqueue_timeout(PATIENCE), Data::default());
    Ok(match (&*request.method, handle) {
        ("status", Some(handle)) => {
            let status = handle.status().await?;
            json!([status.state.to_string(), status.attempt, status.error])
        }
        ("result", Some(handle)) => handle.result_within(PATIENCE).await?,
        ("cancel", Some(handle)) => json!(handle.cancel().await?),
        ("cancel_batch", Some(handle)) => json!(handle.cancel_batch().await?),
        ("progress", Some(handle)) => {
            let batch = handle.status().await?.batch;
            json!(batch.map(|batch| (batch.total(), batch.open, batch.succeeded, batch.failed, batch.is_partial)))
        }
        ("enqueue_many", _) => {
            let jobs = Vec::from_iter(request.keys.iter().map(|key| (key, Data { value: json!(key) })));
            let handles = producer.enqueue_many_with_keys(&disque, &jobs).await?;
            handles.iter().map(|handle| handle.id().to_string()).collect()
        }
        ("enqueue", Some(member)) => {
            json!({ "id": producer.enqueue_after(&disque, &data, &[member]).await?.id().to_string() })
        }
        ("enqueue", None) => {
            let handle = producer.enqueue_with(&disque, &data, &request.options.of_job()).await?;
            json!({ "id": handle.id().to_string() })
        }
        ("work", _) => work(disque, task, &request.does).await?,
        _ => call_client(request)?,
    })
}

fn describe(error: Error) -> String {
    let word = match &error {
        Error::Failed { error, .. } => return format!("failed: {}", error.as_deref().unwrap_or_default()),
        Error::ResultExpired(_) => "forgotten",
        Error::Client(error) if error.code() == Some("NOPERM") => "denied",
        Error::Client(client::Error::Refused { .. }) => "refused",
        Error::Client(client::Error::Lost { .. }) => "lost",
        Error::Client(client::Error::CommitUnconfirmed { .. }) => "unconfirmed",
        Error::Client(client::Error::TimedOut(_)) => "timeout",
        Error::Client(client::Error::BadAddress { .. } | client::Error::Invalid(_)) => "invalid",
        other => return other.to_string(),
    };
    word.to_owned()
}

#[tokio::main(worker_threads = 2)]
async fn main() {
    for line in std::io::stdin().lines().map_while(Result::ok) {
        // A task's name must be static.
        let request = Box::leak(serde_json::from_str::<Box<Request>>(&line).expect("a request"));
        println!("{}", answer(request).await.unwrap_or_else(|error| json!(describe(error))));
    }
}
