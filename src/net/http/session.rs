//! Runs commands for an HTTP connection as an ordinary RESP client, over a socket pair to the event loop.
//!
//! Permissions, limits, statistics and MONITOR therefore work as they do for every other client.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::unix::net;
use std::task::Poll;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::UnixStream;
use tokio::time::{Instant, timeout};

use super::caller::Caller;
use super::mailbox::EventLoop;
use super::socket::Socket;
use crate::engine::{ClientId, Input, Request};
use crate::net::server::Server;
use crate::net::stream::Stream;
use crate::resp::{Reply, decode_reply, encode_request};
use crate::types::{Args, Span};

/// How long commands may go without progress after the client has closed its side, before they are withdrawn.
const HALF_CLOSE_GRACE: Duration = Duration::from_millis(200);
/// A session that is this close to the client `timeout` is not reused, because the event loop may be about to close it.
const TIMEOUT_MARGIN: Duration = Duration::from_millis(500);
const READ_SIZE: usize = 4096;

/// A status code and an error text.
pub(super) type Failure = (u16, String);

pub(super) fn closed() -> Failure {
    (503, "ERR the server has closed the connection; its log says why".to_owned())
}

/// What happens to running commands when the HTTP client closes its side.
#[derive(Clone, Copy)]
pub(super) enum OnClose<'a> {
    /// They run to their end, as a transaction must.
    Finish,
    /// They are withdrawn if they block.
    WithdrawSoon(&'a Socket),
    /// They are withdrawn as soon as they are sent, so that no job is handed to a worker that has left.
    WithdrawNow(&'a Socket),
}

enum Event {
    Readable,
    Writable,
    ClientClosed,
}

pub(super) struct Session {
    stream: UnixStream,
    /// A proxy may send the requests of several users on one connection.
    user: Vec<u8>,
    password: Option<Vec<u8>>,
    last_used: Instant,
    is_shut_down: bool,
}

impl Session {
    /// Connects to the event loop and logs in as the caller.
    pub(super) async fn open(caller: &Caller, event_loop: &EventLoop) -> Result<Session, Failure> {
        let peer = caller.peer.to_string();
        let stream = event_loop.call(|server| server.admit_session(peer)).await;
        let stream =
            stream.map_err(|_| (503, "ERR the event loop has not answered for 2 seconds".to_owned()))?;
        let stream = stream.and_then(UnixStream::from_std).map_err(|error| (503, format!("ERR {error}")))?;
        let (user, password) = (caller.user.name().to_vec(), caller.password.clone());
        let mut session = Session { stream, user, password, last_used: Instant::now(), is_shut_down: false };
        let Some(password) = &caller.password else { return Ok(session) };
        let login = encode_request(&[b"AUTH", caller.user.name(), password]);
        match session.run(&login, 1, OnClose::Finish).await.first() {
            // Otherwise the commands would run as the default user.
            Some(Reply::Error(text)) => Err((403, String::from_utf8_lossy(text).into_owned())),
            Some(_) => Ok(session),
            None => Err(closed()),
        }
    }

    /// Whether the session belongs to this caller and is still open. `timeout` and CLIENT KILL close it between requests.
    pub(super) fn is_usable_by(&self, caller: &Caller, client_timeout: Duration) -> bool {
        let is_expiring =
            !client_timeout.is_zero() && self.last_used.elapsed() + TIMEOUT_MARGIN > client_timeout;
        let is_open = || {
            let peeked = SockRef::from(&self.stream).peek(&mut [MaybeUninit::uninit()]);
            peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
        };
        let is_same_user = self.user == caller.user.name() && self.password == caller.password;
        is_same_user && !self.is_shut_down && !is_expiring && is_open()
    }

    /// Sends `count` encoded commands and returns their replies. There are fewer if the event loop closes the session.
    pub(super) async fn run(&mut self, mut unsent: &[u8], count: usize, on_close: OnClose<'_>) -> Vec<Reply> {
        let (mut replies, mut input) = (Vec::new(), ReplyBuffer::default());
        let mut watched = match on_close {
            OnClose::Finish => None,
            OnClose::WithdrawSoon(client) | OnClose::WithdrawNow(client) => Some(client),
        };
        let mut has_left = false;
        while replies.len() < count {
            if has_left && unsent.is_empty() && matches!(on_close, OnClose::WithdrawNow(_)) {
                self.shut_down();
            }
            let event = self.next_event(!unsent.is_empty() && !self.is_shut_down, watched);
            let is_in_grace = has_left && !self.is_shut_down;
            match if is_in_grace { timeout(HALF_CLOSE_GRACE, event).await.ok() } else { Some(event.await) } {
                None => self.shut_down(),
                Some(Event::ClientClosed) => (has_left, watched) = (true, None),
                Some(Event::Writable) => match self.stream.try_write(unsent) {
                    Ok(len) => unsent = &unsent[len..],
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    // Replies may still be waiting to be read.
                    Err(_) => unsent = &[],
                },
                Some(Event::Readable) => {
                    input.bytes.reserve(READ_SIZE);
                    match self.stream.try_read_buf(&mut input.bytes) {
                        Ok(1..) if input.take_replies(&mut replies).is_some() => {}
                        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                        _ => break,
                    }
                }
            }
        }
        self.last_used = Instant::now();
        replies
    }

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

    /// The event loop then withdraws a blocked command and closes the session. Replies that it has sent can still be read.
    pub(super) fn shut_down(&mut self) {
        if !std::mem::replace(&mut self.is_shut_down, true) {
            let _ = SockRef::from(&self.stream).shutdown(Shutdown::Write);
        }
    }
}

impl Server {
    /// Registers one end of a socket pair as a client, and returns the other end.
    fn admit_session(&mut self, peer: String) -> io::Result<net::UnixStream> {
        let (ours, theirs) = net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        theirs.set_nonblocking(true)?;
        let before = self.clients.len();
        self.admit(Stream::Unix(mio::net::UnixStream::from_std(ours)), peer);
        if self.clients.len() > before {
            Ok(theirs)
        } else {
            Err(io::Error::other("max number of clients reached"))
        }
    }
}

/// Finds the ends of RESP2 replies incrementally, so that each reply is decoded once however many reads it takes.
#[derive(Default)]
struct ReplyBuffer {
    bytes: Vec<u8>,
    /// Where the next value begins. This lies beyond `bytes` while a bulk string is incomplete.
    scanned: usize,
    /// How many array elements of the current reply have not begun yet.
    missing: usize,
}

impl ReplyBuffer {
    /// Moves all complete replies to `replies`. `None` if the bytes are not RESP2.
    fn take_replies(&mut self, replies: &mut Vec<Reply>) -> Option<()> {
        let mut start = 0;
        while let Some(rest) = self.bytes.get(self.scanned..) {
            if self.missing == 0 && self.scanned > start {
                replies.push(decode_reply(&self.bytes[start..self.scanned]).ok()??.0);
                start = self.scanned;
            }
            let Some(end) = rest.windows(2).position(|pair| pair == b"\r\n") else { break };
            let len = || std::str::from_utf8(&rest[1..end]).ok()?.parse::<usize>().ok();
            self.missing = self.missing.saturating_sub(1);
            self.scanned += end + 2;
            // A null has the length -1, and nothing follows it.
            match rest[0] {
                b'*' => self.missing += len().unwrap_or(0),
                b'$' => self.scanned += len().map_or(0, |len| len + 2),
                _ => {}
            }
        }
        self.bytes.drain(..start);
        self.scanned -= start;
        Some(())
    }
}

/// Jobs on their way to an HTTP client. They return to their queues when this is dropped unconfirmed.
pub(super) struct Deliveries {
    ids: Vec<Vec<u8>>,
    event_loop: EventLoop,
}

impl Deliveries {
    /// The jobs in these replies to GETJOB, if there are any.
    pub(super) fn of<'a>(
        replies: impl Iterator<Item = &'a Reply>,
        event_loop: &EventLoop,
    ) -> Option<Deliveries> {
        let jobs = replies.flat_map(|reply| reply.elements().unwrap_or_default());
        let ids: Vec<_> = jobs.filter_map(|job| Some(job.elements()?.get(1)?.bytes()?.to_vec())).collect();
        (!ids.is_empty()).then(|| Deliveries { ids, event_loop: event_loop.clone() })
    }

    pub(super) fn confirm(mut self) {
        self.ids.clear();
    }
}

impl Drop for Deliveries {
    fn drop(&mut self) {
        let mut ids = std::mem::take(&mut self.ids);
        if ids.is_empty() {
            return;
        }
        // This bypasses the session, since workers may not run ENQUEUE. If it fails, the jobs return after their retry time.
        let _ = self.event_loop.post(move |server| {
            let spans: Vec<Span> = (0..ids.len() as u32).map(Span::Large).collect();
            let request = Request::Enqueue { ids: Args::new(&spans, &[], &mut ids).list_from(0) };
            server.step(Input::Request { client: ClientId::NOBODY, request }, u32::MAX);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_the_same_however_the_bytes_are_split() {
        let wire = b"+OK\r\n*3\r\n*2\r\n$6\r\n*9\r\n$1\r\n$-1\r\n*0\r\n:7\r\n*-1\r\n$0\r\n\r\n-ERR no\r\n";
        let inner = Reply::Array(vec![Reply::Text(b"*9\r\n$1".to_vec()), Reply::Nil]);
        let expected = [
            Reply::Status(b"OK".to_vec()),
            Reply::Array(vec![inner, Reply::Array(Vec::new()), Reply::Integer(7)]),
            Reply::NilArray,
            Reply::Text(Vec::new()),
            Reply::Error(b"ERR no".to_vec()),
        ];
        for size in 1..=wire.len() {
            let (mut buffer, mut replies) = (ReplyBuffer::default(), Vec::new());
            for chunk in wire.chunks(size) {
                buffer.bytes.extend_from_slice(chunk);
                assert_eq!(buffer.take_replies(&mut replies), Some(()));
            }
            assert_eq!(replies, expected, "chunks of {size}");
            assert!(buffer.bytes.is_empty());
        }
    }

    #[test]
    fn scanning_resumes_where_it_stopped() {
        let mut buffer = ReplyBuffer { bytes: b"*1000\r\n".to_vec(), ..ReplyBuffer::default() };
        for _ in 0..999 {
            buffer.bytes.extend_from_slice(b"$1\r\nx\r\n");
            buffer.take_replies(&mut Vec::new());
            assert_eq!(buffer.scanned, buffer.bytes.len());
        }
        assert_eq!(buffer.missing, 1);
    }
}
