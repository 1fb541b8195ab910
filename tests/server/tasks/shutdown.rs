//! A shutdown while a task's code runs in `spawn_blocking`.

use std::future::pending;
use std::sync::mpsc;
use std::time::Duration;

use disque::tasks::{Aborted, Error, State, Task};

use super::producer::{SECOND, block_on, show, start};
use super::worker::{Running, enqueue, worker};
use crate::support::PATIENCE;
use crate::tools::{let_pass, wait_until};

const PING: Task = Task::new("ping");

#[test]
fn blocking_code_learns_of_a_shutdown_and_has_its_job_until_it_ends() -> Result<(), Error> {
    for drops_runtime in [true, false] {
        let (_server, disque, mut client) = start();
        let (handle, (sender, events)) = (enqueue(PING, &disque, ()), mpsc::channel());
        let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();
        let worker = worker(&disque).grace(Duration::ZERO).task(PING, move |(), job| {
            let (sender, started) = (sender.clone(), started.clone());
            tokio::task::spawn_blocking(move || {
                _ = started.send(());
                wait_until("the worker stops", || job.check().is_err());
                let_pass(SECOND / 2);
                let own = PING.handle(job.disque(), job.id());
                let status = std::thread::spawn(move || block_on(own.status())).join().expect("no panic");
                _ = sender.send((job.check(), status.expect("SHOW").state));
            })
        });
        if drops_runtime {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.spawn(worker.run_until(pending::<()>()));
            runtime.block_on(starts.recv());
        } else {
            let running = Running::start(worker);
            starts.blocking_recv();
            running.stop()?;
        }
        assert_eq!(events.recv_timeout(PATIENCE), Ok((Err(Aborted::Shutdown), State::Running)));
        let shown = show(&mut client, handle.id());
        assert_eq!((shown.text("state").as_deref(), shown.number("nacks")), (Some("queued"), Some(0)));
    }
    Ok(())
}
