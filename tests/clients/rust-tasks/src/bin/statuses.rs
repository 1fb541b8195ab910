//! The Rust program of ../interoperation/test_statuses.py, which describes it.

use std::time::Duration;

use disque::client::JobId;
use disque::tasks::{Disque, Error, Handle, Task};
use serde_json::{Value, json};

const TASK: Task<(), Value> = Task::new("q");

async fn call(handle: &Handle<Value>, method: &str) -> Result<Value, Error> {
    Ok(match method {
        "status" => handle.status().await.map(|status| json!([status.state.to_string(), status.attempt, status.error]))?,
        "result" => handle.result_within(Duration::from_secs(20)).await?,
        _ => json!(handle.try_cancel().await?),
    })
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    for line in std::io::stdin().lines().map_while(Result::ok) {
        let [url, method, id] = Vec::from_iter(line.split(' '))[..] else { panic!("give a URL, a method and an ID") };
        let handle = TASK.handle(&Disque::new(url)?, JobId::parse(id.as_bytes()).expect("an ID"));
        let answer = call(&handle, method).await.unwrap_or_else(|error| match error {
            Error::Failed { error, .. } => json!({ "failed": error }),
            Error::ResultExpired(_) => json!("forgotten"),
            Error::Client(error) if error.code() == Some("NOPERM") => json!("denied"),
            other => json!(other.to_string()),
        });
        println!("{answer}");
    }
    Ok(())
}
