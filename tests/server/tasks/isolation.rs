//! Typed tasks in Rust after a crash of their worker.

use std::sync::Arc;

use disque::tasks::{Disque, Error, Failure, Handle, Task};
use tokio::sync::Barrier;

use crate::client::basics::client;
use crate::support::Server;
use crate::tasks::producer::{SECOND, block_on, start};
use crate::tasks::worker::{Running, enqueue, worker};
use crate::tools::wait_until;

const TASK: Task<(), usize> = Task::new("q").backoff(std::time::Duration::ZERO, std::time::Duration::ZERO);

/// Enqueues two jobs, and lets so many workers fetch both and disconnect.
fn after_crashes(
    crashes: usize,
    task: Task<(), usize>,
    disque: &Disque,
    server: &Server,
) -> [Handle<usize>; 2] {
    let handles = [(); 2].map(|()| enqueue(task, disque, ()));
    let mut observer = client(server);
    for _ in 0..crashes {
        client(server).command(&["GETJOB", "COUNT", "2", "LEASE", "500ms", "FROM", "q"]).expect("GETJOB");
        wait_until("the leases expire", || observer.queue_len("q").expect("QLEN") == 2);
    }
    handles
}

#[test]
fn jobs_run_apart_after_two_crashes_or_one_before_its_last_attempt() -> Result<(), Error> {
    for (crashes, task) in [(2, TASK), (1, TASK.max_attempts(2))] {
        let (server, disque, _) = start();
        let (suspects, counter) = (after_crashes(crashes, task, &disque, &server), Arc::new(()));
        let running = Running::start(worker(&disque).task(task, move |(), _| {
            let counter = Arc::clone(&counter);
            async move {
                tokio::time::sleep(SECOND / 5).await;
                Ok::<_, Failure>(Arc::strong_count(&counter) - 1)
            }
        }));
        for handle in suspects {
            assert_eq!(block_on(handle.result())?, 1, "jobs at once");
        }
        running.stop()?;
    }
    Ok(())
}

#[test]
fn the_long_jobs_of_a_killed_worker_run_side_by_side() -> Result<(), Error> {
    let (server, disque, _) = start();
    let (handles, barrier) = (after_crashes(1, TASK, &disque, &server), Arc::new(Barrier::new(2)));
    let running = Running::start(worker(&disque).task(TASK, move |(), _| {
        let barrier = Arc::clone(&barrier);
        async move {
            barrier.wait().await;
            Ok::<_, Failure>(2)
        }
    }));
    handles.iter().try_for_each(|handle| block_on(handle.result()).map(drop))?;
    running.stop()
}
