//! The HTTP port: metrics, health, and the web page with its data.
//!
//! Each connection has a thread of its own, of which there are few. Reading, judging and answering requests happens
//! there, and so does all that takes time: sorting queues, writing text. What only the event loop knows it is asked
//! for in small questions (`desk`), of which it answers about a millisecond's worth per turn, so that clients do not
//! notice, however many queues there are. *Alternative:* HTTP within the event loop saves the threads; writing 10,000
//! queues as text would then have to be cut into slices by hand, and a stalled loop could not say that it is.
//!
//! * `commands`: all commands of the server, for programs that speak HTTP.
//! * `request`, `response`: bytes of HTTP, within limits. `caller`: who asks. `access`: who may.
//! * `routes`: paths and answers. `gather`: asking the event loop. `cluster`: asking all nodes. `json`: the data of the page.
//! * `channel`: the bytes of a connection, through TLS or not.
//! * `desk`: the side of the event loop.

mod access;
mod caller;
mod channel;
mod cluster;
mod commands;
mod desk;
mod gather;
mod history;
mod json;
mod request;
mod response;
mod routes;
mod schedules;

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use mio::Waker;
use parking_lot::{Mutex, RwLock};

use super::listener::{self, ListenError, Place};
use crate::acl::Users;
use crate::config::Configuration;
use caller::Door;
use channel::Channel;
pub(super) use channel::HttpTls;
pub(crate) use desk::Desk;
use desk::Question;
use request::{ReadError, Reader};
use response::Response;

/// Most connections at the same time; further ones are told so and closed.
const MAX_CONNECTIONS: usize = 32;
/// Most connections that run commands; many of them wait for jobs. They do not count among the others.
const MAX_COMMANDING: usize = 1000;
/// Questions that may wait for the event loop: more only pile up while it is stuck.
const MAX_QUESTIONS: usize = 2 * MAX_CONNECTIONS;
/// Threads need no more: they hold no deep calls and no large values.
const STACK: usize = 256 * 1024;
/// How long to wait after an accept that the system refused.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

/// What the threads of the HTTP port share.
struct Shared {
    questions: SyncSender<Question>,
    waker: Arc<Waker>,
    settings: RwLock<Settings>,
    /// Set once the settings hold the users. Until then nobody is served.
    configured: OnceLock<()>,
    /// `None` serves plain HTTP.
    tls: RwLock<Option<HttpTls>>,
    connections: AtomicUsize,
    commanding: AtomicUsize,
    /// Requests by status code.
    requests: Mutex<BTreeMap<u16, u64>>,
    /// The figures of queues that the page was told last.
    gathered: Mutex<Option<cluster::Gathered>>,
    history: Mutex<history::History>,
}

/// What of the configuration may change while the server runs.
#[derive(Clone)]
struct Settings {
    door: Arc<Door>,
    page: bool,
    commands: bool,
    metrics_queues: usize,
}

impl Settings {
    fn of(config: &Configuration, users: &Users) -> Settings {
        Settings {
            door: Arc::new(Door {
                users: users.clone(),
                requirepass: config.requirepass.bytes().map(<[u8]>::to_vec),
            }),
            page: config.http_page,
            commands: config.http_commands,
            metrics_queues: config.http_metrics_queues as usize,
        }
    }
}

/// Opens the port, if there is to be one, and starts to serve it. The threads end with the process.
pub(crate) fn start(config: &Configuration, waker: &Arc<Waker>) -> Result<Option<Desk>, ListenError> {
    if config.http_port == 0 {
        return Ok(None);
    }
    let listeners = listener::open_blocking(config.http_bind.addresses(), config.http_port, Place::Http)?;
    let (questions, asked) = mpsc::sync_channel(MAX_QUESTIONS);
    let shared = Arc::new(Shared {
        questions,
        waker: Arc::clone(waker),
        settings: RwLock::new(Settings::of(config, &Users::default())),
        configured: OnceLock::new(),
        tls: RwLock::default(),
        connections: AtomicUsize::new(0),
        commanding: AtomicUsize::new(0),
        requests: Mutex::default(),
        gathered: Mutex::default(),
        history: Mutex::default(),
    });
    let theirs = Arc::clone(&shared);
    let keeping = thread::Builder::new().name("http-history".to_owned()).stack_size(STACK);
    if let Err(error) = keeping.spawn(move || history::keep(&theirs)) {
        tracing::warn!(%error, "cannot start the thread that keeps the plots of the web page");
    }
    for (address, listener) in listeners {
        let theirs = Arc::clone(&shared);
        let accepting = thread::Builder::new().name("http".to_owned()).stack_size(STACK);
        let started = accepting.spawn(move || accept(&listener, &theirs));
        started.map_err(|error| ListenError { place: Place::Http(address), error })?;
    }
    Ok(Some(Desk::new(asked, shared)))
}

fn accept(listener: &TcpListener, shared: &Arc<Shared>) {
    shared.configured.wait();
    loop {
        match listener.accept() {
            Ok((stream, peer)) => admit(stream, peer, shared),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => {
                tracing::warn!(%error, "cannot accept an HTTP connection");
                thread::sleep(ACCEPT_AGAIN);
            }
        }
    }
}

/// Serves a connection on a thread of its own, unless there are too many.
fn admit(stream: TcpStream, peer: SocketAddr, shared: &Arc<Shared>) {
    let tls = shared.tls.read().clone();
    let Some(mut place) = Occupied::take(shared) else {
        // There is nobody to wait until it is read; it fits into the socket's buffer. Nobody could wait for a handshake.
        if tls.is_none()
            && let Ok(stream) = stream.set_nonblocking(true).and_then(|()| Channel::new(stream, None))
        {
            let response = Response::unavailable("too many HTTP connections\n");
            let _ = response.write(&stream, response::Connection::Close, response::WithBody::Yes);
            shared.count(&response);
        }
        return;
    };
    let serving = thread::Builder::new().name("http".to_owned()).stack_size(STACK);
    let started = serving.spawn(move || {
        tracing::debug!(%peer, "HTTP connection");
        if let Ok(stream) = Channel::new(stream, tls.as_ref()) {
            serve(&stream, peer, &mut place);
        }
    });
    if let Err(error) = started {
        tracing::warn!(%error, "cannot start a thread for an HTTP connection");
    }
}

/// One request after the other, until either side has enough.
fn serve(stream: &Channel, peer: SocketAddr, place: &mut Occupied) {
    let shared = &Arc::clone(&place.shared);
    let mut reader = Reader::new(stream);
    let mut line = None;
    let is_safe = || shared.tls.read().as_ref().is_none_or(|tls| stream.satisfies(tls));
    loop {
        let request = match reader
            .next(|head| commands::max_body(head, peer, &shared.settings()).filter(|_| is_safe()))
        {
            Ok(request) => request,
            Err(ReadError::Gone) => return,
            Err(ReadError::Refused(response)) => {
                shared.count(&response);
                let _ = response.write(stream, response::Connection::Close, response::WithBody::Yes);
                return;
            }
        };
        let (response, jobs) = if !is_safe() && !routes::is_health_check(&request) {
            (
                Response::text(403, "this needs TLS, and a certificate if tls-auth-clients says so\n"),
                Vec::new(),
            )
        } else if shared.settings.read().commands && commands::is_meant(&request) {
            if !place.begins_commanding() {
                let response = Response::unavailable("too many HTTP connections run commands\n");
                shared.count(&response);
                let _ = response.write(stream, response::Connection::Close, response::WithBody::Yes);
                return;
            }
            let Some(answer) = commands::answer(&request, (stream, peer), shared, &mut line) else { return };
            (answer.response, answer.jobs)
        } else {
            (routes::answer(&request, peer, shared), Vec::new())
        };
        shared.count(&response);
        let connection = request.connection();
        let gone = !jobs.is_empty() && stream.is_gone();
        if gone || response.write(stream, connection, request.with_body()).is_err() {
            return commands::not_reached(jobs, shared);
        }
        if connection == response::Connection::Close {
            return;
        }
    }
}

/// One of the places for connections; free again when dropped.
struct Occupied {
    shared: Arc<Shared>,
    commands: bool,
}

impl Occupied {
    fn take(shared: &Arc<Shared>) -> Option<Occupied> {
        let taken = take_one(&shared.connections, MAX_CONNECTIONS);
        taken.then(|| Occupied { shared: Arc::clone(shared), commands: false })
    }

    /// The connection runs commands: it leaves its place to others, and takes one of those for that. False if there is none.
    fn begins_commanding(&mut self) -> bool {
        if !self.commands && take_one(&self.shared.commanding, MAX_COMMANDING) {
            self.shared.connections.fetch_sub(1, Ordering::AcqRel);
            self.commands = true;
        }
        self.commands
    }
}

fn take_one(count: &AtomicUsize, most: usize) -> bool {
    let more = |taken: usize| (taken < most).then_some(taken + 1);
    count.fetch_update(Ordering::AcqRel, Ordering::Acquire, more).is_ok()
}

impl Drop for Occupied {
    fn drop(&mut self) {
        let count = if self.commands { &self.shared.commanding } else { &self.shared.connections };
        count.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Shared {
    fn settings(&self) -> Settings {
        self.settings.read().clone()
    }

    fn count(&self, response: &Response) {
        *self.requests.lock().entry(response.code()).or_default() += 1;
    }
}
