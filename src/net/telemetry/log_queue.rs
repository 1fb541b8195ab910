//! Hands the lines of the log to a thread, so that a hung disk or an unread pipe does not stop the server.
//!
//! The caller waits briefly until its line is written. A log that works therefore has each line before the reply that
//! follows it, and loses none to a kill. Once the log is behind, lines collect without a wait, and beyond a limit they are
//! dropped and counted.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{SendError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::logging::Target;

/// How long a caller waits for its line.
const PATIENCE: Duration = Duration::from_millis(100);
/// After a wait in vain, nobody waits for at least this long, so that a slow log takes little of the event loop's time.
const PAUSE_AFTER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a process that ends or panics waits for all its lines together.
const FINAL_PATIENCE: Duration = Duration::from_secs(3);
const MAX_WAITING_BYTES: usize = 1 << 20;

const THREAD_NAME: &str = "log-writer";

enum Task {
    Write(String),
    Reopen(Sender<io::Result<()>>),
}

/// The lines that wait for the thread.
#[derive(Default)]
pub(super) struct LogQueue {
    state: Mutex<State>,
    /// Wakes the thread.
    filled: Condvar,
    /// Wakes the callers that wait for their tasks.
    advanced: Condvar,
}

#[derive(Default)]
struct State {
    tasks: VecDeque<Task>,
    waiting_bytes: usize,
    submitted: u64,
    finished: u64,
    /// The lines that were dropped or could not be written, and how many of them the log has reported.
    dropped: u64,
    reported: u64,
    /// When a caller last waited in vain.
    timed_out: Option<Instant>,
    /// Whether the thread has not caught up since then.
    is_behind: bool,
    /// Set once the process is ending.
    final_deadline: Option<Instant>,
}

impl LogQueue {
    pub(super) fn start(target: Target) -> io::Result<Arc<LogQueue>> {
        let queue = Arc::new(LogQueue::default());
        let for_thread = Arc::clone(&queue);
        thread::Builder::new().name(THREAD_NAME.to_owned()).spawn(move || for_thread.run(target))?;
        Ok(queue)
    }

    pub(super) fn write(&self, line: String) {
        let mut state = self.state.lock();
        if thread::panicking() {
            state.final_deadline.get_or_insert_with(|| Instant::now() + FINAL_PATIENCE);
        }
        if state.waiting_bytes >= MAX_WAITING_BYTES && state.final_deadline.is_none() {
            state.dropped += 1;
            return;
        }
        state.waiting_bytes += line.len();
        self.submit(state, Task::Write(line));
    }

    /// Has the log file opened again. If the log is behind, that happens later, and the thread reports a failure.
    pub(super) fn reopen(&self) -> io::Result<()> {
        let (sender, result) = channel();
        self.submit(self.state.lock(), Task::Reopen(sender));
        result.try_recv().unwrap_or(Ok(()))
    }

    /// Waits for the lines so far, and makes callers wait for all later ones, within one deadline.
    pub(super) fn finish(&self) {
        let mut state = self.state.lock();
        let deadline = *state.final_deadline.get_or_insert_with(|| Instant::now() + FINAL_PATIENCE);
        self.advanced.wait_while_until(&mut state, |state| state.finished < state.submitted, deadline);
    }

    pub(super) fn dropped(&self) -> u64 {
        self.state.lock().dropped
    }

    /// Queues a task, and waits for it unless the log is behind.
    fn submit(&self, mut state: MutexGuard<'_, State>, task: Task) {
        state.tasks.push_back(task);
        state.submitted += 1;
        self.filled.notify_one();
        let (number, now) = (state.submitted, Instant::now());
        let is_slow = state.is_behind || state.timed_out.is_some_and(|at| now < at + PAUSE_AFTER_TIMEOUT);
        let deadline = state.final_deadline.or((!is_slow).then_some(now + PATIENCE));
        let Some(deadline) = deadline.filter(|_| thread::current().name() != Some(THREAD_NAME)) else {
            return;
        };
        self.advanced.wait_while_until(&mut state, |state| state.finished < number, deadline);
        if state.finished < number {
            (state.timed_out, state.is_behind) = (Some(Instant::now()), true);
        }
    }

    fn run(&self, mut target: Target) {
        loop {
            let mut state = self.state.lock();
            self.filled.wait_while(&mut state, |state| state.tasks.is_empty());
            let task = state.tasks.pop_front().expect("the wait ends with a task");
            drop(state);
            let (len, is_written) = match task {
                Task::Write(line) => (line.len(), Some(target.write(line.as_bytes()).is_ok())),
                Task::Reopen(caller) => {
                    if let Err(SendError(Err(error))) = caller.send(target.reopen()) {
                        tracing::error!(%error, "cannot open the log file again");
                    }
                    (0, None)
                }
            };
            self.report_drops(is_written);
            let mut state = self.state.lock();
            state.waiting_bytes -= len;
            state.finished += 1;
            state.is_behind &= !state.tasks.is_empty();
            self.advanced.notify_all();
        }
    }

    /// Counts a line that could not be written, or logs the dropped ones once the log has caught up.
    fn report_drops(&self, is_written: Option<bool>) {
        let mut state = self.state.lock();
        state.dropped += u64::from(is_written == Some(false));
        let lines = state.dropped - state.reported;
        if lines > 0 && is_written == Some(true) && state.tasks.is_empty() {
            state.reported = state.dropped;
            drop(state);
            tracing::warn!(lines, "lines of this log were dropped, because it could not be written");
        }
    }
}
