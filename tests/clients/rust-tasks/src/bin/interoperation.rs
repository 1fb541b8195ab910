//! The Rust program of ../interoperation/test_interoperation.py, which describes it.

use disque::tasks::{Disque, Error, Failure, Handle, Job, Task, Worker};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Serialize, Deserialize)]
struct Division {
    dividend: f64,
    divisor: f64,
}

#[derive(Serialize, Deserialize)]
struct Report {
    title: String,
}

const DIVIDE: Task<Division, f64> = Task::new("divide").max_attempts(2);
const PING: Task<(), String> = Task::new("ping");
const NOTHING: Task = Task::new("nothing");
const REPORT: Task<Report, Vec<String>> = Task::new("report");
const SYNC: Task<(), (Option<String>, String)> = Task::new("sync").partitioned();

async fn sync((): (), job: Job) -> Result<(Option<String>, String), Error> {
    let task = job.partition().map_or(Ok(SYNC), |key| SYNC.partition(key))?;
    Ok((job.partition().map(str::to_owned), task.queue(job.disque())))
}

async fn divide(Division { dividend, divisor }: Division, _: Job) -> Result<f64, &'static str> {
    if divisor == 0.0 { Err("the divisor is zero") } else { Ok(dividend / divisor) }
}

async fn report(Report { title }: Report, job: Job) -> Result<Vec<String>, Error> {
    let mut lines = vec![title];
    for member in job.batch::<f64>() {
        lines.push(member.status().await?.state.to_string());
    }
    lines.push(job.batch::<f64>()[0].result().await?.to_string());
    Ok(lines)
}

async fn error_of(handle: &Handle<()>) -> Option<String> {
    let Err(Error::Failed { error, .. }) = handle.result().await else { panic!("{handle:?} has not failed") };
    error
}

async fn outcome_of(handle: &Handle<Vec<String>>) -> Result<Value, Error> {
    match handle.result().await {
        Err(Error::Failed { error, .. }) => Ok(json!(error)),
        result => Ok(json!(result?)),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let [_, role, url] = &Vec::from_iter(std::env::args())[..] else { panic!("give a role and a URL") };
    let disque = Disque::new(url)?;
    if role == "work" {
        let worker = Worker::new(disque).task(DIVIDE, divide).task(REPORT, report).task(SYNC, sync);
        let worker = worker.task(PING, async |(), _| Ok::<_, Failure>("pong".to_owned()));
        return worker
            .task(NOTHING, async |(), _| Ok::<_, Failure>(()))
            .run_until(std::future::pending::<()>())
            .await;
    }
    let good = DIVIDE.enqueue(&disque, &Division { dividend: 1.0, divisor: 10.0 }).await?;
    let bad = DIVIDE.enqueue(&disque, &Division { dividend: 1.0, divisor: 0.0 }).await?;
    let callback = REPORT
        .enqueue_after_end(&disque, &Report { title: "größe ✓".into() }, &[good.clone(), bad.clone()])
        .await?;
    let all = Report { title: "all".into() };
    let after_success = REPORT.enqueue_after_success(&disque, &all, std::slice::from_ref(&good)).await?;
    let after_failure = REPORT.enqueue_after_success(&disque, &all, &[good.clone(), bad.clone()]).await?;
    let seen = json!({
        "result": good.result().await?,
        "error": error_of(&bad.cast()).await,
        "attempts": bad.status().await?.attempt,
        "callback": outcome_of(&callback).await?,
        "after a success": outcome_of(&after_success).await?,
        "after a failure": error_of(&after_failure.cast()).await,
        "without arguments": PING.enqueue(&disque, &()).await?.result().await?,
        "without result": NOTHING.enqueue(&disque, &()).await?.result().await?,
    });
    println!("{seen}");
    Ok(())
}
