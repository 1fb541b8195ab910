//! The request mailbox: closures that the HTTP thread sends, and that the event loop runs between two engine steps.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use mio::Waker;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::response::Response;
use super::{Settings, Shared};
use crate::admin::HttpFacts;
use crate::engine::internal::{Input, Request};
use crate::engine::{AskPiece, ClientId};
use crate::net::security::HttpTls;
use crate::net::server::Server;
use crate::types::{JobSearch, NodeId, Piece};

type Call = Box<dyn FnOnce(&mut Server) + Send>;

/// How long one event-loop iteration keeps starting calls.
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

/// The sending end.
#[derive(Clone, Debug)]
pub(super) struct EventLoop {
    calls: Sender<Call>,
    waker: Arc<Waker>,
    progress: Arc<Progress>,
}

impl EventLoop {
    /// Runs `call` on the event loop without waiting for it.
    fn post(&self, call: impl FnOnce(&mut Server) + Send + 'static) -> Result<(), Unavailable> {
        if self.progress.sent.load(Ordering::Relaxed) - self.finished() >= MAX_QUEUED {
            return Err(Unavailable::Stalled);
        }
        self.post_always(call)
    }

    /// The same for a call that must not be dropped, however many are waiting.
    pub(super) fn post_always(
        &self,
        call: impl FnOnce(&mut Server) + Send + 'static,
    ) -> Result<(), Unavailable> {
        self.progress.sent.fetch_add(1, Ordering::Relaxed);
        self.calls.send(Box::new(call)).map_err(|_| Unavailable::Stalled)?;
        self.waker.wake().map_err(|_| Unavailable::Stalled)
    }

    /// Runs `call` on the event loop. Waits for as long as the loop makes progress: busy is not stalled.
    pub(super) async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut Server) -> T + Send + 'static,
    ) -> Result<T, Unavailable> {
        let (sender, mut result) = oneshot::channel();
        self.post(move |server| {
            if !sender.is_closed() {
                let _ = sender.send(call(server));
            }
        })?;
        loop {
            let before = self.finished();
            match timeout(STALL_TIMEOUT, &mut result).await {
                Ok(result) => return result.map_err(|_| Unavailable::Stalled),
                Err(_) if self.finished() == before => return Err(Unavailable::Stalled),
                Err(_) => {}
            }
        }
    }

    /// Like [`EventLoop::call`], for state that is incomplete until the AOF is loaded.
    pub(super) async fn call_loaded<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut Server) -> T + Send + 'static,
    ) -> Result<T, Unavailable> {
        self.call(|server| (!server.storage.is_loading()).then(|| call(server)))
            .await?
            .ok_or(Unavailable::Loading)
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
    /// Calls may be waiting.
    is_due: bool,
    /// Unanswered page requests to nodes, by request number.
    pending_pages: BTreeMap<u64, oneshot::Sender<Piece<'static>>>,
    last_number: u64,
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
            pending_pages: BTreeMap::new(),
            last_number: 0,
            time_spent: Duration::ZERO,
            longest_call: Duration::ZERO,
        };
        (mailbox, event_loop)
    }

    /// Some thread has woken the event loop, perhaps the HTTP thread.
    pub(crate) fn woken(&mut self) {
        self.is_due = true;
    }

    /// Whether the next iteration must not sleep.
    pub(crate) fn is_due(&self) -> bool {
        self.is_due
    }

    /// A node has answered a page request.
    pub(in crate::net) fn page_arrived(&mut self, number: u64, page: &Piece<'static>) {
        if let Some(sender) = self.pending_pages.remove(&number) {
            // The receiver is gone if the request has timed out.
            let _ = sender.send(page.clone());
        }
    }

    /// Closes or opens the start barrier.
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
}

impl Server {
    /// Publishes the users and the run-time parameters to the HTTP thread.
    pub(in crate::net) fn configure_http(&self) {
        if let Some(mailbox) = &self.http {
            *mailbox.shared.settings.write() = Settings::of(&self.config, self.security.users());
        }
    }

    /// Lets the HTTP thread accept connections, once the users are loaded.
    pub(in crate::net) fn open_http(&self) {
        if let Some(mailbox) = &self.http {
            mailbox.shared.configured.get_or_init(|| ());
        }
    }

    /// Requests one page of queues or jobs from a node, which may never answer.
    pub(super) fn request_page(
        &mut self,
        node: NodeId,
        cursor: u64,
        search: Option<JobSearch<'static>>,
    ) -> oneshot::Receiver<Piece<'static>> {
        let (sender, page) = oneshot::channel();
        let mailbox = self.http.as_mut().expect("calls come from the mailbox");
        mailbox.last_number += 1;
        let question = mailbox.last_number;
        mailbox.pending_pages.retain(|_, sender| !sender.is_closed());
        mailbox.pending_pages.insert(question, sender);
        let request = Request::AskPiece(Box::new(AskPiece { node, question, cursor, search }));
        self.step(Input::Request { client: ClientId::NOBODY, request });
        page
    }

    /// Runs calls for one time slice. The rest waits for the next iteration.
    pub(in crate::net) fn run_http_calls(&mut self) {
        if !self.http.as_ref().is_some_and(Mailbox::is_due) {
            return;
        }
        let begin = Instant::now();
        let mut before = begin;
        while before - begin < TIME_SLICE {
            let mailbox = self.http.as_mut().expect("checked above");
            let Ok(call) = mailbox.calls.try_recv() else {
                mailbox.is_due = false;
                return;
            };
            call(self);
            let after = Instant::now();
            let mailbox = self.http.as_mut().expect("calls do not remove the mailbox");
            mailbox.progress.finished.fetch_add(1, Ordering::Relaxed);
            mailbox.time_spent += after - before;
            mailbox.longest_call = mailbox.longest_call.max(after - before);
            before = after;
        }
    }
}
