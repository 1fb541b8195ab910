//! A pool of threads, each with a blocking client, that works off a queue. It is the bridge from futures to clients.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;

use super::lock;
use crate::client::{Client, Config, Error};

/// A thread that has had no work for this long ends, and closes its connection.
const IDLE_LIMIT: Duration = Duration::from_secs(60);

/// What the threads of a pool do.
pub(super) struct Duty<Item> {
    pub(super) name: &'static str,
    pub(super) threads_max: usize,
    /// How many items a thread takes at once.
    pub(super) batch_max: usize,
    /// Returns the items that need another turn.
    pub(super) work: fn(&mut Client, Vec<Item>) -> Vec<Item>,
}

/// Threads start when there is work for them. After a drop they finish the queue, and end.
pub(super) struct Threads<Item>(Arc<Shared<Item>>);

struct Shared<Item> {
    duty: Duty<Item>,
    config: Config,
    state: Mutex<State<Item>>,
    pushed: Condvar,
}

struct State<Item> {
    queue: VecDeque<Item>,
    threads: usize,
    threads_idle: usize,
    is_closed: bool,
}

impl<Item: Send + 'static> Threads<Item> {
    pub(super) fn new(config: &Config, duty: Duty<Item>) -> Threads<Item> {
        let state = State { queue: VecDeque::new(), threads: 0, threads_idle: 0, is_closed: false };
        let (config, state) = (config.clone(), Mutex::new(state));
        Threads(Arc::new(Shared { duty, config, state, pushed: Condvar::new() }))
    }

    /// Queues an item. Fails only if there is no thread, and none can be started.
    pub(super) fn push(&self, item: Item) -> Result<(), Error> {
        let Shared { duty, state, pushed, .. } = &*self.0;
        let mut state = lock(state);
        if state.queue.len() >= state.threads_idle * duty.batch_max && state.threads < duty.threads_max {
            let shared = Arc::clone(&self.0);
            match spawn(duty.name, move || shared.serve()) {
                Ok(()) => state.threads += 1,
                Err(error) if state.threads == 0 => return Err(error),
                Err(_) => {}
            }
        }
        let begins_batch = state.queue.len().is_multiple_of(duty.batch_max);
        let should_wake = begins_batch && state.threads_idle > 0;
        state.queue.push_back(item);
        drop(state);
        if should_wake {
            pushed.notify_one();
        }
        Ok(())
    }

    /// Queues an item from one of the pool's threads, which looks at the queue next. So no other thread is started.
    pub(super) fn requeue(&self, item: Item) {
        lock(&self.0.state).queue.push_back(item);
    }
}

impl<Item> Drop for Threads<Item> {
    fn drop(&mut self) {
        lock(&self.0.state).is_closed = true;
        self.0.pushed.notify_all();
    }
}

impl<Item> Shared<Item> {
    fn serve(&self) {
        let mut client = Client::new(self.config.clone());
        let mut unfinished = Vec::new();
        while let Some(batch) = client.while_idle(|| self.next_batch(unfinished)) {
            // A node without peers answers every command, but the rest of the cluster never learns of it.
            client.leave_minority_if_due();
            unfinished = (self.duty.work)(&mut client, batch);
        }
    }

    /// Waits for work. Returns `None` if the thread is to end.
    fn next_batch(&self, unfinished: Vec<Item>) -> Option<Vec<Item>> {
        let mut state = lock(&self.state);
        state.queue.extend(unfinished);
        state.threads_idle += 1;
        let has_to_wait = |state: &mut State<Item>| state.queue.is_empty() && !state.is_closed;
        let woken = self.pushed.wait_timeout_while(state, IDLE_LIMIT, has_to_wait);
        let mut state = woken.unwrap_or_else(PoisonError::into_inner).0;
        state.threads_idle -= 1;
        if state.queue.is_empty() {
            state.threads -= 1;
            return None;
        }
        let count = state.queue.len().min(self.duty.batch_max);
        Some(state.queue.drain(..count).collect())
    }
}

/// Any work that needs a client.
pub(super) type Call = Box<dyn FnOnce(&mut Client) + Send>;

impl Threads<Call> {
    pub(super) fn for_calls(config: &Config, threads_max: usize) -> Threads<Call> {
        let work = |client: &mut Client, calls: Vec<Call>| {
            calls.into_iter().for_each(|call| call(client));
            Vec::new()
        };
        Threads::new(config, Duty { name: "disque-call", threads_max, batch_max: 1, work })
    }

    /// Runs `work` in a thread, unless the returned future is dropped before one is free.
    pub(super) async fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Client) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (sender, receiver) = oneshot::channel();
        self.push(Box::new(move |client| {
            if !sender.is_closed() {
                drop(sender.send(work(client)));
            }
        }))?;
        receiver.await.expect("a call ends with an outcome, unless this library has panicked")
    }
}

/// Starts a thread that nobody joins.
pub(super) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), Error> {
    std::thread::Builder::new().name(name.to_owned()).spawn(work).map(drop).map_err(Error::NoThread)
}
