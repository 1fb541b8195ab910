//! The request mailbox: calls that the HTTP thread sends, and that the event loop answers between two engine steps.
//!
//! The HTTP thread has the `EventLoop` end, and the event loop has the `Mailbox` end. When the event loop is woken,
//! it calls `Mailbox::woken`, and then `next_call` until that returns `None`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use mio::Waker;
use tokio::time::timeout;

use super::call::{Call, Pages, Responder};
use super::response::Response;
use super::{Settings, Shared};
use crate::admin::HttpFacts;
use crate::config::Configuration;
use crate::engine::{AskPages, Engine, QueueRequest, Request};
use crate::net::security::{HttpTls, Security};
use crate::types::pages::PageRequest;
use crate::types::{NodeId, UnixMillis};

/// The time after which an event-loop iteration starts no further calls.
const TIME_SLICE: Duration = Duration::from_millis(1);
/// The event loop counts as stalled when it has run no call for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Bounds the memory that abandoned calls take while the event loop is stalled.
const MAX_QUEUED: u64 = 100_000;

/// Why the event loop gave no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unavailable {
    Stalled,
    /// It is loading the AOF.
    Loading,
}

impl From<Unavailable> for Response {
    fn from(why: Unavailable) -> Response {
        Response::unavailable(match why {
            Unavailable::Stalled => "the event loop has not answered for 2 seconds\n",
            Unavailable::Loading => "the append-only file is being loaded\n",
        })
    }
}

/// Counts calls.
#[derive(Debug, Default)]
struct Progress {
    sent: AtomicU64,
    finished: AtomicU64,
}

/// The HTTP thread's end of the mailbox, which sends calls to the event loop.
#[derive(Clone, Debug)]
pub(super) struct EventLoop {
    calls: Sender<Call>,
    waker: Arc<Waker>,
    progress: Arc<Progress>,
}

impl EventLoop {
    /// Sends a call without waiting for it.
    pub(super) fn post(&self, call: Call) -> Result<(), Unavailable> {
        if self.progress.sent.load(Ordering::Relaxed) - self.finished() >= MAX_QUEUED {
            return Err(Unavailable::Stalled);
        }
        self.post_always(call)
    }

    /// Sends a call without waiting for it, even if the mailbox is full. Use this for calls that must not be dropped.
    pub(super) fn post_always(&self, call: Call) -> Result<(), Unavailable> {
        self.progress.sent.fetch_add(1, Ordering::Relaxed);
        self.calls.send(call).map_err(|_| Unavailable::Stalled)?;
        self.waker.wake().map_err(|_| Unavailable::Stalled)
    }

    /// Sends a call and waits for its result. Times out only if the event loop finishes no calls at all, so that a busy
    /// loop is not reported as stalled.
    pub(super) async fn call<T>(&self, make: impl FnOnce(Responder<T>) -> Call) -> Result<T, Unavailable> {
        let (responder, mut result) = Responder::channel();
        let call = make(responder);
        // The reason to report if the event loop drops the call without an answer.
        let if_dropped = if call.needs_loaded_aof() { Unavailable::Loading } else { Unavailable::Stalled };
        self.post(call)?;
        loop {
            let before = self.finished();
            match timeout(STALL_TIMEOUT, &mut result).await {
                Ok(result) => return result.map_err(|_| if_dropped),
                Err(_) if self.finished() == before => return Err(Unavailable::Stalled),
                Err(_) => {}
            }
        }
    }

    /// Reads the engine on the event loop, once the AOF is loaded.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Engine, UnixMillis) -> T + Send + 'static,
    ) -> Result<T, Unavailable> {
        self.call(|to| Call::Engine(Box::new(|engine, now| to.answer(|| read(engine, now))))).await
    }

    fn finished(&self) -> u64 {
        self.progress.finished.load(Ordering::Relaxed)
    }
}

/// The receiving end, which the event loop owns.
pub(crate) struct Mailbox {
    calls: Receiver<Call>,
    progress: Arc<Progress>,
    shared: Arc<Shared>,
    /// Whether calls may be waiting.
    is_due: bool,
    /// The calls that wait for the engine's reply, by their tickets.
    waiting: BTreeMap<u64, Responder<Pages>>,
    /// While calls are being answered: when the time slice began, and when the current call did.
    running: Option<(Instant, Instant)>,
    time_spent: Duration,
    longest_call: Duration,
}

impl Mailbox {
    pub(super) fn new(shared: Arc<Shared>, waker: Arc<Waker>) -> (Mailbox, EventLoop) {
        let (sender, calls) = mpsc::channel();
        let progress = Arc::new(Progress::default());
        let event_loop = EventLoop { calls: sender, waker, progress: Arc::clone(&progress) };
        let mailbox = Mailbox {
            calls,
            progress,
            shared,
            is_due: false,
            waiting: BTreeMap::new(),
            running: None,
            time_spent: Duration::ZERO,
            longest_call: Duration::ZERO,
        };
        (mailbox, event_loop)
    }

    /// Ends the HTTP thread, which frees its port.
    pub(in crate::net) fn stop(self) {
        let shared = Arc::clone(&self.shared);
        // This fails the calls that wait for the event loop.
        drop(self);
        _ = shared.configured.set(());
        shared.stop.notify_one();
        if let Some(thread) = shared.thread.lock().take() {
            thread.join().expect("a panic of a thread ends the process");
        }
    }

    /// Records that the event loop was woken. The HTTP thread may have done so, so calls may be waiting.
    pub(crate) fn woken(&mut self) {
        self.is_due = true;
    }

    /// Whether the next iteration must not sleep.
    pub(crate) fn is_due(&self) -> bool {
        self.is_due
    }

    /// Answers the call `ticket` with the pages that the engine has collected.
    pub(in crate::net) fn pages_arrived(&mut self, ticket: u64, pages: &Pages) {
        if let Some(to) = self.waiting.remove(&ticket) {
            to.answer(|| pages.clone());
        }
    }

    /// Holds back all requests except health checks while `is_starting` is true (the start barrier).
    pub(in crate::net) fn hold_requests(&self, is_starting: bool) {
        self.shared.is_starting.send_replace(is_starting);
    }

    /// Sets the TLS configuration for new connections.
    pub(in crate::net) fn encrypt_with(&self, tls: Option<HttpTls>) {
        *self.shared.tls.write() = tls;
    }

    pub(super) fn statistics(&self) -> HttpFacts {
        let nanos = |span: Duration| u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        HttpFacts {
            requests: self.shared.responses.lock().iter().map(|(code, count)| (*code, *count)).collect(),
            loop_nanos: nanos(self.time_spent),
            longest_nanos: nanos(self.longest_call),
        }
    }

    /// Publishes the run-time parameters to the HTTP thread.
    pub(in crate::net) fn configure(&self, config: &Configuration) {
        *self.shared.settings.write() = Settings::of(config);
    }

    /// Publishes the password, the users with these names, and whether protected mode is in force.
    pub(in crate::net) fn update_logins(
        &self,
        changed: &[Box<[u8]>],
        security: &Security,
        config: &Configuration,
        is_protected: bool,
    ) {
        let mut authenticator = self.shared.authenticator.write();
        changed.iter().for_each(|name| authenticator.users.copy_user(name, security.users()));
        authenticator.requirepass = config.requirepass.bytes().map(<[u8]>::to_vec);
        authenticator.is_local_only = security.is_local_only(config);
        authenticator.is_protected = is_protected;
    }

    /// Lets the HTTP thread accept connections, once the users are loaded.
    pub(in crate::net) fn open(&self) {
        self.shared.configured.get_or_init(|| ());
    }

    /// Registers a call that wants one page from each node, and returns the engine request that fetches the pages.
    pub(in crate::net) fn request_pages(
        &mut self,
        pages: Vec<(NodeId, PageRequest)>,
        to: Responder<Pages>,
    ) -> Request<'static> {
        let ticket = self.waiting.last_key_value().map_or(0, |(last, _)| last + 1);
        self.waiting.insert(ticket, to);
        Request::Queue(QueueRequest::AskPages(Box::new(AskPages { ticket, pages })))
    }

    /// Returns the next call in this iteration's time slice. The caller must repeat this until it returns `None`.
    pub(in crate::net) fn next_call(&mut self, is_loading: bool) -> Option<Call> {
        while self.is_due {
            let now = Instant::now();
            let mut slice_began = now;
            // The previous call has finished, since the caller asks for the next.
            if let Some((began, call_began)) = self.running.take() {
                self.progress.finished.fetch_add(1, Ordering::Relaxed);
                self.time_spent += now - call_began;
                self.longest_call = self.longest_call.max(now - call_began);
                slice_began = began;
            }
            if now - slice_began >= TIME_SLICE {
                break;
            }
            let Ok(call) = self.calls.try_recv() else {
                self.is_due = false;
                break;
            };
            self.running = Some((slice_began, now));
            // A call that needs the loaded AOF is dropped during loading, and its sender gets `Unavailable::Loading`.
            if !(is_loading && call.needs_loaded_aof()) {
                return Some(call);
            }
        }
        None
    }
}
