//! Runs commands for an HTTP connection as an ordinary RESP client, over a socket pair to the event loop.
//!
//! Permissions, limits, statistics and MONITOR therefore work as they do for every other client.

use std::future::poll_fn;
use std::io::{self, Write as _};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::UnixStream;
use tokio::time::{Instant, timeout};

use super::App;
use super::budget::Buffer;
use super::call::Call;
use super::caller::Caller;
use super::replies::Scanner;
use super::socket::Socket;
use crate::net::connections::Deliveries;
use crate::resp::{Reply, decode_reply, encode_request};

/// How long commands may make no progress after the client has half-closed the connection, before they are cancelled.
pub(super) const HALF_CLOSE_GRACE: Duration = Duration::from_millis(200);
/// A session that is this close to the client `timeout` is not reused, because the event loop may be about to close it.
const TIMEOUT_MARGIN: Duration = Duration::from_millis(500);
const READ_SIZE: usize = 64 * 1024;

/// A status code and an error text.
pub(super) type Failure = (u16, String);

pub(super) fn closed() -> Failure {
    (503, "ERR the server has closed the connection; its log says why".to_owned())
}

pub(super) fn too_large() -> Failure {
    let text = "ERR commands have run, but their replies exceed the memory for HTTP responses (maxmemory-clients, \
                client-output-buffer-limit); ask for less at once";
    (507, text.to_owned())
}

/// What happens to running commands when the HTTP client closes its side.
#[derive(Clone, Copy)]
pub(super) enum OnClose<'a> {
    /// The commands run to completion, as a transaction must.
    Finish,
    /// The commands are cancelled if they block.
    WithdrawSoon(&'a Socket),
    /// The commands are cancelled as soon as they are sent, so that no job is delivered to a disconnected worker.
    WithdrawNow(&'a Socket),
}

enum Event {
    Readable,
    Writable,
    ClientClosed,
}

pub(super) struct Session {
    stream: UnixStream,
    /// The authenticated user. It is checked before reuse, because a proxy may send several users' requests on one
    /// connection.
    user: Vec<u8>,
    password: Option<Vec<u8>>,
    last_used: Instant,
    /// Whether the write side is closed, so that no more commands can be sent.
    is_shut_down: bool,
    /// The jobs that the event loop has delivered to the session, until they are attached to a response.
    pub(super) deliveries: Arc<Deliveries>,
}

impl Session {
    /// Connects to the event loop and logs in as the caller.
    pub(super) async fn open(caller: &Caller, app: &App) -> Result<Session, Failure> {
        let peer = caller.peer.to_string();
        let event_loop = app.event_loop.clone();
        // This fails only if the event loop has ended.
        let deliveries =
            Arc::new(Deliveries::new(move |jobs| _ = event_loop.post_always(Call::NotReached(jobs))));
        let relayed = Arc::clone(&deliveries);
        let stream = app.event_loop.call(|to| Call::Session { peer, deliveries: relayed, to }).await;
        let stream =
            stream.map_err(|_| (503, "ERR the event loop has not answered for 2 seconds".to_owned()))?;
        let stream = stream.and_then(UnixStream::from_std).map_err(|error| (503, format!("ERR {error}")))?;
        let (user, password) = (caller.user.name().to_vec(), caller.password.clone());
        let mut session =
            Session { stream, user, password, last_used: Instant::now(), is_shut_down: false, deliveries };
        let Some(password) = &caller.password else { return Ok(session) };
        match session.ask(&[b"AUTH", caller.user.name(), password], app).await? {
            // Fail if AUTH fails, or the commands would run as the default user.
            Reply::Error(text) => Err((403, String::from_utf8_lossy(&text).into_owned())),
            _ => Ok(session),
        }
    }

    /// Whether the session belongs to this caller and is still open. `timeout` and CLIENT KILL close it between requests.
    pub(super) fn is_usable_by(&self, caller: &Caller, client_timeout: Duration) -> bool {
        let is_expiring =
            !client_timeout.is_zero() && self.last_used.elapsed() + TIMEOUT_MARGIN > client_timeout;
        // An open session has nothing to read between requests. A closed one would report its end.
        let is_open = || {
            let peeked = SockRef::from(&self.stream).peek(&mut [MaybeUninit::uninit()]);
            peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
        };
        let is_same_user = self.user == caller.user.name() && self.password == caller.password;
        is_same_user && !self.is_shut_down && !is_expiring && is_open()
    }

    /// Runs one command with a small reply.
    pub(super) async fn ask(&mut self, words: &[impl AsRef<[u8]>], app: &App) -> Result<Reply, Failure> {
        let reply = self.run(&encode_request(words), 1, OnClose::Finish, app).await?;
        decode_reply(reply.as_ref()).ok().flatten().map(|(reply, _)| reply).ok_or_else(closed)
    }

    /// Runs commands with small replies as a pipeline.
    pub(super) async fn ask_all(
        &mut self,
        commands: &[Vec<Vec<u8>>],
        app: &App,
    ) -> Result<Vec<Reply>, Failure> {
        let requests: Vec<u8> = commands.iter().flat_map(|words| encode_request(words)).collect();
        let replies = self.run(&requests, commands.len(), OnClose::Finish, app).await?;
        let mut rest: &[u8] = replies.as_ref();
        let mut next = || {
            let (reply, len) = decode_reply(rest).ok()??;
            rest = &rest[len..];
            Some(reply)
        };
        commands.iter().map(|_| next().ok_or_else(closed)).collect()
    }

    /// Sends `count` encoded commands and returns their encoded replies. After a failure, the session must be dropped.
    pub(super) async fn run(
        &mut self,
        mut unsent: &[u8],
        count: usize,
        on_close: OnClose<'_>,
        app: &App,
    ) -> Result<Buffer, Failure> {
        let (mut replies, mut scanner) = (app.reply_buffer(), Scanner::default());
        // The HTTP client's socket, for as long as its closing is of interest.
        let mut watched = match on_close {
            OnClose::Finish => None,
            OnClose::WithdrawSoon(client) | OnClose::WithdrawNow(client) => Some(client),
        };
        let mut has_left = false;
        while scanner.count(replies.as_ref()) < count {
            if has_left && unsent.is_empty() && matches!(on_close, OnClose::WithdrawNow(_)) {
                self.shut_down();
            }
            let event = self.next_event(!unsent.is_empty() && !self.is_shut_down, watched);
            let is_in_grace = has_left && !self.is_shut_down;
            let event =
                if is_in_grace { timeout(HALF_CLOSE_GRACE, event).await.ok() } else { Some(event.await) };
            match event {
                // The grace period has passed without progress.
                None => self.shut_down(),
                Some(Event::ClientClosed) => (has_left, watched) = (true, None),
                Some(Event::Writable) => match self.stream.try_write(unsent) {
                    Ok(len) => unsent = &unsent[len..],
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    // Stop writing but keep reading, because replies may still be waiting.
                    Err(_) => unsent = &[],
                },
                Some(Event::Readable) => self.read(&mut replies)?,
            }
        }
        self.last_used = Instant::now();
        Ok(replies)
    }

    fn read(&self, replies: &mut Buffer) -> Result<(), Failure> {
        let mut bytes = Vec::with_capacity(READ_SIZE);
        match self.stream.try_read_buf(&mut bytes) {
            Ok(1..) => replies.write_all(&bytes).map_err(|_| too_large()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            _ => Err(closed()),
        }
    }

    /// Waits until the session can be written (if `wants_write`) or read, or until `client` has closed its side.
    async fn next_event(&self, wants_write: bool, client: Option<&Socket>) -> Event {
        poll_fn(|context| {
            if wants_write && self.stream.poll_write_ready(context).is_ready() {
                Poll::Ready(Event::Writable)
            } else if self.stream.poll_read_ready(context).is_ready() {
                Poll::Ready(Event::Readable)
            } else {
                client
                    .map_or(Poll::Pending, |client| client.poll_closed(context).map(|()| Event::ClientClosed))
            }
        })
        .await
    }

    /// Closes the write side, so that the event loop cancels a blocked command and closes the session. Replies that it
    /// has already sent can still be read.
    fn shut_down(&mut self) {
        if !std::mem::replace(&mut self.is_shut_down, true) {
            let _ = SockRef::from(&self.stream).shutdown(Shutdown::Write);
        }
    }
}
