//! The HTTP port: metrics, health checks, commands and the dashboard.
//!
//! One thread serves all connections with hyper on a single-threaded tokio runtime. It parses, authenticates, sorts and
//! serializes. It reads server state by sending calls to the event loop, which runs about a millisecond of them per
//! iteration. Large scrapes therefore do not delay clients, and a stalled event loop can still be reported.
//!
//! * Transport: `accept`, `connection`, `socket`, `request`, `response`.
//! * Authentication and browser protections: `caller`, `access`.
//! * Endpoints: `routes`, `health`, `scaling`, and `commands` with `replies` and `budget`.
//! * Metrics: `gather`, `metric_sums` and `durations`.
//! * Access to the event loop: `call` and `mailbox` for data, and `session` for commands.
//! * The dashboard: `dashboard/` has its API, and `page/` the files that the browser loads.

mod accept;
mod access;
mod budget;
mod call;
mod caller;
mod commands;
mod connection;
mod dashboard;
mod durations;
mod gather;
mod health;
mod mailbox;
mod metric_sums;
mod replies;
mod request;
mod response;
mod routes;
mod scaling;
mod session;
mod socket;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{io, thread};

use mio::Waker;
use parking_lot::{Mutex, RwLock};
use tokio::net::TcpListener;
use tokio::runtime::{self, Runtime};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::LocalSet;

use super::connections::client_budget;
use super::security::HttpTls;
use super::socket::listener;
use super::socket::listener::{ListenError, Place};
use crate::config::Configuration;
use caller::{Authenticator, Caller};
use dashboard::{cluster, failures, history, searches, steps};
use mailbox::EventLoop;
use request::Request;

pub(super) use call::Call;
pub(super) use dashboard::policy::Table;
pub(super) use gather::Overview;
pub(super) use health::Readiness;
pub(crate) use mailbox::Mailbox;

/// The most concurrent scans of all jobs or queues, for the dashboard. Further requests wait, which
/// keeps the mailbox short for health checks. Job searches have their own limit (`dashboard/searches.rs`).
const DASHBOARD_SCANS: usize = 8;

/// State that the event loop shares with the HTTP thread.
struct Shared {
    settings: RwLock<Arc<Settings>>,
    /// Updated in place, one user at a time.
    authenticator: RwLock<Authenticator>,
    /// Set once the authenticator has the users. No connection is accepted before.
    configured: OnceLock<()>,
    /// True while the node starts. Its users may be out of date then, so only health checks are answered.
    is_starting: watch::Sender<bool>,
    /// `None` serves plain HTTP.
    tls: RwLock<Option<HttpTls>>,
    /// Responses by status code.
    responses: Mutex<BTreeMap<u16, u64>>,
    /// Tells the thread to end.
    stop: Notify,
    thread: Mutex<Option<thread::JoinHandle<()>>>,
}

/// The parameters that may change while the server runs.
struct Settings {
    dashboard: bool,
    commands: bool,
    metrics_queues: usize,
    metrics_prefixes: crate::config::QueuePrefixes,
    /// How many requests may run commands at the same time.
    max_commands: usize,
    /// The memory limit for all commands and replies together. `max_replies` limits the replies of one request.
    command_memory: usize,
    max_replies: usize,
    /// `timeout` and `tcp-keepalive`; zero is off.
    client_timeout: Duration,
    tcp_keepalive: Duration,
}

impl Settings {
    fn of(config: &Configuration) -> Arc<Settings> {
        Arc::new(Settings {
            dashboard: config.http_page,
            commands: config.http_commands,
            metrics_queues: config.http_metrics_queues as usize,
            metrics_prefixes: config.http_metrics_prefixes.clone(),
            max_commands: accept::reserve_descriptors(config.maxclients),
            command_memory: budget::limit(client_budget(config)),
            max_replies: match config.client_output_buffer_limit.hard.0 {
                0 => usize::MAX,
                hard => usize::try_from(hard).unwrap_or(usize::MAX),
            },
            client_timeout: Duration::from_secs(config.timeout.0),
            tcp_keepalive: Duration::from_secs(config.tcp_keepalive.0.0),
        })
    }
}

/// State of the HTTP thread.
struct App {
    shared: Arc<Shared>,
    event_loop: EventLoop,
    connections: accept::Connections,
    budget: budget::Budget,
    queue_cache: cluster::Cache<cluster::Queues>,
    failure_cache: cluster::Cache<failures::Failures>,
    policy_cache: cluster::Cache<dashboard::policy::Outline>,
    step_caches: steps::Caches,
    history: RefCell<history::History>,
    searches: searches::Searches,
    dashboard_scans: Semaphore,
    /// A scrape holds this lock, because the sums must see the scrapes in order.
    metric_sums: tokio::sync::Mutex<gather::MetricSums>,
}

impl App {
    fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.shared.settings.read())
    }

    fn caller(&self, request: &Request, peer: SocketAddr) -> Option<Caller> {
        self.shared.authenticator.read().caller(request, peer)
    }

    /// Returns an empty buffer that counts against the memory limit for commands.
    fn buffer(&self) -> budget::Buffer {
        self.budget.buffer(self.settings().command_memory)
    }

    /// Like `buffer`, but also limited by `client-output-buffer-limit`.
    fn reply_buffer(&self) -> budget::Buffer {
        self.buffer().at_most(self.settings().max_replies)
    }

    fn count_response(&self, code: u16) {
        *self.shared.responses.lock().entry(code).or_default() += 1;
    }
}

/// Opens `http-port`, if it is set, and starts the thread that serves it until [`Mailbox::stop`].
pub(crate) fn start(config: &Configuration, waker: &Arc<Waker>) -> Result<Option<Mailbox>, ListenError> {
    if config.http_port == 0 {
        return Ok(None);
    }
    let (addresses, backlog) = (config.http_bind.addresses(), listener::backlog(config));
    let listeners = listener::open_tcp(addresses, config.http_port, backlog, Place::Http)?;
    let address = listeners.first().and_then(|listener| listener.local_addr().ok());
    let place = Place::Http(address.unwrap_or(SocketAddr::from(([0; 4], config.http_port))));
    let shared = Arc::new(Shared {
        settings: RwLock::new(Settings::of(config)),
        authenticator: RwLock::default(),
        configured: OnceLock::new(),
        is_starting: watch::Sender::new(false),
        tls: RwLock::default(),
        responses: Mutex::default(),
        stop: Notify::new(),
        thread: Mutex::default(),
    });
    let (mailbox, event_loop) = Mailbox::new(Arc::clone(&shared), Arc::clone(waker));
    let thread =
        spawn(listeners, Arc::clone(&shared), event_loop).map_err(|error| ListenError { place, error })?;
    *shared.thread.lock() = Some(thread);
    Ok(Some(mailbox))
}

fn spawn(
    listeners: Vec<mio::net::TcpListener>,
    shared: Arc<Shared>,
    event_loop: EventLoop,
) -> io::Result<thread::JoinHandle<()>> {
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    let listeners = {
        // `TcpListener::from_std` must run within a runtime.
        let _context = runtime.enter();
        let listeners = listeners.into_iter().map(|listener| TcpListener::from_std(listener.into()));
        listeners.collect::<io::Result<_>>()?
    };
    let thread = thread::Builder::new().name("http".to_owned());
    thread.spawn(move || run(&runtime, listeners, shared, event_loop))
}

fn run(runtime: &Runtime, listeners: Vec<TcpListener>, shared: Arc<Shared>, event_loop: EventLoop) {
    shared.configured.wait();
    let app = Rc::new(App {
        shared,
        event_loop,
        connections: accept::Connections::default(),
        budget: budget::Budget::default(),
        queue_cache: cluster::Cache::default(),
        failure_cache: cluster::Cache::default(),
        policy_cache: cluster::Cache::default(),
        step_caches: steps::Caches::default(),
        history: RefCell::default(),
        searches: searches::Searches::default(),
        dashboard_scans: Semaphore::new(DASHBOARD_SCANS),
        metric_sums: Default::default(),
    });
    let tasks = LocalSet::new();
    for listener in listeners {
        tasks.spawn_local(accept::run(listener, Rc::clone(&app)));
    }
    tasks.spawn_local(history::record(Rc::clone(&app)));
    tasks.block_on(runtime, async {
        app.shared.stop.notified().await;
        app.connections.finish_commands().await;
    });
}
