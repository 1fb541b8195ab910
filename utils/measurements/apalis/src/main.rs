//! `empty-tasks disque|apalis produce|work PORT TASKS CONCURRENCY` enqueues empty tasks one by one, or runs them.
//!
//! It then prints a line and waits, so that its CPU time can be read. Both libraries store each result, and apalis
//! fetches as many tasks at once as may run. All else is their default.

use std::future::pending;
use std::sync::atomic::{AtomicU32, Ordering};

use apalis::prelude::*;
use apalis_redis::{Config, RedisStorage};
use disque::tasks::{Disque, Failure, Task, Worker};

const EMPTY: Task<u32, u32> = Task::new("empty");

static TASKS_LEFT: AtomicU32 = AtomicU32::new(0);

async fn empty(number: u32) -> Result<u32, BoxDynError> {
    if TASKS_LEFT.fetch_sub(1, Ordering::Relaxed) == 1 {
        println!("done");
    }
    Ok(number)
}

#[tokio::main]
async fn main() -> Result<(), BoxDynError> {
    let [_, library, role, port, tasks, concurrency] = &Vec::from_iter(std::env::args())[..] else {
        return Err("give a library, a role, a port, a number of tasks and a concurrency".into());
    };
    let (tasks, concurrency) = (tasks.parse()?, concurrency.parse()?);
    TASKS_LEFT.store(tasks, Ordering::Relaxed);
    if library == "disque" {
        let disque = Disque::new(&format!("127.0.0.1:{port}"))?;
        if role == "work" {
            let handler = async |number, _| empty(number).await.map_err(Failure::from);
            let worker = Worker::new(disque).concurrency(concurrency).task(EMPTY, handler);
            return Ok(worker.run_until(pending::<()>()).await?);
        }
        for number in 0..tasks {
            EMPTY.enqueue(&disque, &number).await?;
        }
    } else {
        let connection = apalis_redis::connect(format!("redis://127.0.0.1:{port}")).await?;
        let config = Config::default().queue("empty").batch_size(concurrency);
        let mut storage = RedisStorage::<u32>::new(connection).with_config(config);
        if role == "work" {
            return Ok(WorkerBuilder::new("worker")
                .backend(storage)
                .concurrency(concurrency)
                .build(empty)
                .run()
                .await?);
        }
        for number in 0..tasks {
            storage.push(number).await?;
        }
    }
    println!("done");
    pending().await
}
