//! A worker thread for blocking disk calls, which the event loop must not make itself.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::disk::Wake;

/// The event loop's handle to a worker thread, which runs one task at a time.
#[derive(Debug)]
pub(super) struct Worker<Task, Report> {
    tasks: Sender<Task>,
    reports: Receiver<Report>,
    thread: JoinHandle<()>,
    is_busy: bool,
}

impl<Task: Send + 'static, Report: Send + 'static> Worker<Task, Report> {
    /// Starts a thread that calls `wake` after each task.
    pub(super) fn start(
        name: &str,
        wake: Wake,
        mut run: impl FnMut(Task) -> Report + Send + 'static,
    ) -> io::Result<Worker<Task, Report>> {
        let ((tasks, inbox), (outbox, reports)) = (channel(), channel());
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
            for task in inbox {
                // The handle is gone if the process is ending.
                _ = outbox.send(run(task));
                wake();
            }
        })?;
        Ok(Worker { tasks, reports, thread, is_busy: false })
    }

    /// Whether the report of the last task has yet to be taken.
    #[inline]
    pub(super) fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Starts a task. The report of the previous one must have been taken.
    pub(super) fn submit(&mut self, task: Task) {
        assert!(!std::mem::replace(&mut self.is_busy, true), "one task after the other");
        self.tasks.send(task).unwrap_or_else(|_| unreachable!("the thread runs until its tasks end"));
    }

    /// Returns the report of the running task, if it finishes within `timeout`.
    #[inline]
    pub(super) fn report(&mut self, timeout: Duration) -> Option<Report> {
        let report = match self.is_busy {
            false => None,
            true if timeout.is_zero() => self.reports.try_recv().ok(),
            true => self.reports.recv_timeout(timeout).ok(),
        };
        self.is_busy &= report.is_none();
        report
    }

    /// Like [`Worker::stop`], but does not wait for a task that may hang.
    pub(super) fn stop_unless_hung(mut self) {
        /// A task that takes longer than this counts as hung.
        const PATIENCE: Duration = Duration::from_millis(200);
        self.report(PATIENCE);
        if !self.is_busy {
            self.stop();
        }
    }

    /// Ends the thread, which drops what it owns. Waits for the running task.
    pub(super) fn stop(self) {
        drop(self.tasks);
        self.thread.join().expect("a panic of a thread ends the process");
    }
}
