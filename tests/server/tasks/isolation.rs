//! Typed tasks in Rust whose leases have expired, as after a crash of their worker.

use std::sync::Arc;

use disque::client::Client;
use disque::tasks::{Disque, Error, Failure, Handle, Task};
use tokio::sync::Barrier;

use crate::support::PATIENCE;
use crate::tasks::producer::{SECOND, block_on, start};
use crate::tasks::worker::{Running, enqueue, worker};
use crate::tools::wait_until;

const TASK: Task<(), usize> = Task::new("q").backoff(std::time::Duration::ZERO, std::time::Duration::ZERO);

/// Enqueues two jobs, and lets their leases expire so many times.
fn after_crashes(
    crashes: usize,
    task: Task<(), usize>,
    disque: &Disque,
    client: &mut Client,
) -> [Handle<usize>; 2] {
    let handles = [(); 2].map(|()| enqueue(task, disque, ()));
    for _ in 0..crashes {
        client.command(&["GETJOB", "COUNT", "2", "LEASE", "100ms", "FROM", "q"]).expect("GETJOB");
        wait_until("the leases expire", || client.queue_len("q").expect("QLEN") == 2);
    }
    handles
}

#[test]
fn a_job_runs_alone_after_two_expired_leases_or_one_before_its_last_attempt() -> Result<(), Error> {
    for (crashes, task) in [(2, TASK), (1, TASK.max_attempts(2))] {
        let (_server, disque, mut client) = start();
        let suspects = after_crashes(crashes, task, &disque, &mut client);
        let (fresh, counter) = (enqueue(task, &disque, ()), Arc::new(()));
        let running = Running::start(worker(&disque).task(task, move |(), _| {
            let counter = Arc::clone(&counter);
            async move {
                tokio::time::sleep(SECOND / 5).await;
                Ok::<_, Failure>(Arc::strong_count(&counter) - 1)
            }
        }));
        for handle in suspects.iter().chain([&fresh]) {
            assert_eq!(block_on(handle.result())?, 1, "jobs at once");
        }
        running.stop()?;
    }
    Ok(())
}

#[test]
fn the_long_jobs_of_a_killed_worker_run_side_by_side() -> Result<(), Error> {
    // After two kills, the second job starts 20 seconds after the first.
    for kills in 1..=testkit::budget::sized(1, 2) {
        let (_server, disque, mut client) = start();
        let handles = after_crashes(kills, TASK, &disque, &mut client);
        let barrier = Arc::new(Barrier::new(2));
        let running = Running::start(worker(&disque).task(TASK, move |(), _| {
            let barrier = Arc::clone(&barrier);
            async move {
                barrier.wait().await;
                Ok::<_, Failure>(2)
            }
        }));
        let patience = if kills == 1 { PATIENCE } else { PATIENCE * 2 };
        handles.iter().try_for_each(|handle| block_on(handle.result_within(patience)).map(drop))?;
        running.stop()?;
    }
    Ok(())
}
