//! [`Disque`], the connection of tasks to a cluster, and the deadline of its calls.

use std::fmt;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::capture::Capture;
use super::outage::{Health, SILENCE_MIN};
use super::pipelining::Backlogs;
use super::threads::{Call, Threads};
use super::waiting::Waiters;
use super::{Error, lock};
use crate::client::connection::Lost;
use crate::client::options::bounded;
use crate::client::{self, Client, Config};

/// How many calls are under way at once. The others wait for a thread.
const THREADS_MAX: usize = 16;
/// Added to a deadline, so that the server's own NOREPL still arrives.
const MARGIN: Duration = Duration::from_millis(250);
/// How long a node gets to connect and to greet, until all nodes have been tried once.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// The connection of tasks to a cluster. Create one and clone it: all clones share their threads and connections.
#[derive(Clone)]
pub struct Disque {
    pub(super) shared: Arc<Shared>,
    prefix: Arc<str>,
}

pub(super) struct Shared {
    pub(super) config: Config,
    pub(super) waiters: Waiters,
    /// Takes the place of the cluster in a test.
    pub(super) capture: Option<Capture>,
    pub(super) calls: Threads<Call>,
    pub(super) backlogs: Backlogs,
    pub(super) health: Arc<Health>,
}

impl Disque {
    /// Takes the addresses of [`Config::new`]. Nothing is connected before the first call.
    pub fn new(addresses: &str) -> Result<Disque, Error> {
        Ok(Disque::with_config(Config::new(addresses)?))
    }

    /// Like [`Disque::new`], for a configuration with certificates or other timeouts.
    pub fn with_config(config: Config) -> Disque {
        Disque::build(config, None)
    }

    /// Creates a stand-in for tests, which needs no server. It records jobs for [`Task::captured`](super::Task::captured),
    /// and never runs them.
    pub fn capture() -> Disque {
        let config = Config::new("capture.invalid").expect("this is a host name");
        Disque::build(config, Some(Capture::default()))
    }

    /// Prepends this text to the queue of every task, so that several applications can share a cluster.
    #[must_use]
    pub fn queue_prefix(self, prefix: &str) -> Disque {
        Disque { prefix: prefix.into(), ..self }
    }

    fn build(mut config: Config, capture: Option<Capture>) -> Disque {
        config.leaves_silent_nodes = true;
        config.sharing = Some(Arc::default());
        let shared = Shared {
            calls: Threads::for_calls(&config, THREADS_MAX),
            waiters: Waiters::new(&config),
            config,
            capture,
            backlogs: Backlogs::default(),
            health: Arc::default(),
        };
        Disque { shared: Arc::new(shared), prefix: Arc::default() }
    }

    pub(super) fn queue_of(&self, task: &str) -> String {
        format!("{}{task}", self.prefix)
    }

    /// Runs `work` with a connected client. `timeout` covers waiting for a thread, connecting and failing over. Zero
    /// leaves only the timeouts of the configuration.
    pub(super) async fn call<T: Send + 'static>(
        &self,
        timeout: Duration,
        work: impl FnOnce(&mut Client, &Caller) -> Result<T, client::Error> + Send + 'static,
    ) -> Result<T, client::Error> {
        let health = Arc::clone(&self.shared.health);
        let call = |caller: Arc<Caller>| {
            self.shared.calls.call(move |client| {
                let outcome = caller.connect(client).and_then(|()| work(client, &caller));
                caller.record(&health, &outcome);
                outcome
            })
        };
        self.within_deadline(timeout, call).await
    }

    /// Starts a call, unless there is an outage, and waits for it until its deadline.
    pub(super) async fn within_deadline<T, Outcome: Future<Output = Result<T, client::Error>>>(
        &self,
        timeout: Duration,
        call: impl FnOnce(Arc<Caller>) -> Outcome,
    ) -> Result<T, client::Error> {
        let Shared { config, health, .. } = &*self.shared;
        health.admit(config).await?;
        let caller = Waiting(Arc::new(Caller::new(config, bounded(timeout))));
        let outcome = call(Arc::clone(&caller.0));
        if timeout.is_zero() {
            return outcome.await;
        }
        let (mut outcome, start, mut wait) = (pin!(outcome), Instant::now(), bounded(timeout) + MARGIN);
        while !wait.is_zero() {
            if let Ok(outcome) = tokio::time::timeout(wait, &mut outcome).await {
                return outcome;
            }
            wait = health.extension(start);
        }
        let reason = Lost::TimedOut.to_string();
        let tried: Vec<_> = config.seeds.iter().map(|seed| (seed.to_string(), reason.clone())).collect();
        health.record_outage(&tried);
        Err(match caller.0.leave() {
            Some(node) => client::Error::Lost { node, command: "ADDJOB".to_owned(), reason },
            None => client::Error::Unreachable { tried },
        })
    }
}

impl fmt::Debug for Disque {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seeds = &self.shared.config.seeds;
        f.debug_struct("Disque").field("seeds", seeds).field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

/// The future that waits for a call, as the call's thread sees it.
pub(super) struct Caller {
    pub(super) timeout: Duration,
    connect_timeout: Duration,
    reply_timeout: Duration,
    rounds: u32,
    state: Mutex<CallerState>,
}

#[derive(Default)]
struct CallerState {
    has_left: bool,
    /// The node to which an ADDJOB was written.
    added_at: Option<String>,
}

/// Tells the thread when the future is dropped.
struct Waiting(Arc<Caller>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.leave();
    }
}

impl Caller {
    fn new(config: &Config, timeout: Duration) -> Caller {
        Caller {
            timeout,
            connect_timeout: config.connect_timeout,
            // The thread waits a little longer than the caller.
            reply_timeout: if timeout.is_zero() {
                config.reply_timeout
            } else {
                timeout + MARGIN + SILENCE_MIN
            },
            rounds: config.rounds,
            state: Mutex::default(),
        }
    }

    /// Connects the client, unless it is connected. Unlike the client's own search, this one ends with the caller.
    pub(super) fn connect(&self, client: &mut Client) -> Result<(), client::Error> {
        self.connect_while(client, || !self.has_left())
    }

    /// Like [`Caller::connect`], for a connection that several callers wait for.
    pub(super) fn connect_while(
        &self,
        client: &mut Client,
        is_awaited: impl Fn() -> bool,
    ) -> Result<(), client::Error> {
        client.config.rounds = 1;
        client.config.reply_timeout = self.reply_timeout;
        client.config.connect_timeout = self.connect_timeout.min(FIRST_CONNECT_TIMEOUT);
        let (mut outcome, mut pause) = (client.session().map(drop), client.config.backoff_min);
        for _ in 1..self.rounds {
            if !matches!(outcome, Err(client::Error::Unreachable { .. })) || !is_awaited() {
                break;
            }
            std::thread::sleep(pause);
            pause = (pause * 2).min(client.config.backoff_max);
            client.config.connect_timeout = self.connect_timeout;
            outcome = client.session().map(drop);
        }
        outcome
    }

    /// Records that an ADDJOB is about to be written. Fails if the caller has left, since it may have been told that no
    /// job exists.
    pub(super) fn announce_add(&self, node: String) -> Result<(), client::Error> {
        let mut state = lock(&self.state);
        if state.has_left {
            return Err(client::Error::Unreachable { tried: Vec::new() });
        }
        state.added_at = Some(node);
        Ok(())
    }

    /// Records what the outcome of this call says about the cluster.
    pub(super) fn record<T>(&self, health: &Health, outcome: &Result<T, client::Error>) {
        match outcome {
            Err(client::Error::Unreachable { tried }) if !self.has_left() => health.record_outage(tried),
            Err(client::Error::Unreachable { .. } | client::Error::Lost { .. }) => {}
            _ => health.record_reply(),
        }
    }

    pub(super) fn has_left(&self) -> bool {
        lock(&self.state).has_left
    }

    /// Returns the node to which an ADDJOB was written.
    fn leave(&self) -> Option<String> {
        let mut state = lock(&self.state);
        state.has_left = true;
        state.added_at.take()
    }
}
