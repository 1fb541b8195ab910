//! The Rust program of ../interoperation/test_versions.py, which describes it.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use disque::tasks::{AddOptions, Disque, Error, Failure, Job, Task, Worker};

const PAUSE: Duration = Duration::from_millis(10);
const REINDEX: Task<String> =
    Task::new("reindex").max_attempts(0).backoff(PAUSE, PAUSE).lease(Duration::from_secs(2));

fn note(event: &str, key: &str) -> std::io::Result<()> {
    File::options().append(true).open("events")?.write_all(format!("{event} {key}\n").as_bytes())
}

async fn reindex(key: String, job: Job) -> Result<(), Failure> {
    note("start", &key)?;
    let version: u64 = fs::read_to_string(format!("version-{key}"))?.parse()?;
    tokio::time::sleep(PAUSE).await;
    while Path::new("hold").exists() {
        fs::write(format!("held-{key}"), "")?;
        tokio::time::sleep(PAUSE).await;
    }
    let fails = version.is_multiple_of(5) && job.attempt() == 1;
    if !fails {
        note("indexed", &format!("{key} {version}"))?;
    }
    note("end", &key)?;
    if fails { Err("the index is busy".into()) } else { Ok(()) }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let [_, role, url] = &Vec::from_iter(std::env::args())[..] else { panic!("give a role and a URL") };
    let disque = Disque::new(url)?;
    if role == "work" {
        return Worker::new(disque).task(REINDEX, reindex).run_until(std::future::pending::<()>()).await;
    }
    for key in std::io::stdin().lines().map_while(Result::ok) {
        let options = AddOptions::new().key(key.as_str());
        let options = if role == "rerun" { options.rerun() } else { options };
        match REINDEX.enqueue_with(&disque, &key, &options).await {
            Ok(_) => println!("ok"),
            Err(error) => println!("{error}"),
        }
    }
    Ok(())
}
