//! The byte stream of one connection, with or without TLS.
//!
//! hyper and the request handler share it, because the handler needs two things that hyper does not report: that the client
//! has closed its side during a long poll, and that a response with jobs was written completely.

use std::cell::{Cell, RefCell};
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::net::connections::Deliveries;
use crate::net::security::HttpTls;

/// How long a request's head may take to arrive, including the idle time before it.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the client may take to read a response.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The most bytes of pipelined requests that are buffered while watching for the end of the stream.
const MAX_READ_AHEAD: usize = 8 * 1024;

trait Transport: AsyncRead + AsyncWrite + Unpin {
    fn tcp(&self) -> &TcpStream;
}

impl Transport for TcpStream {
    fn tcp(&self) -> &TcpStream {
        self
    }
}

impl Transport for TlsStream<TcpStream> {
    fn tcp(&self) -> &TcpStream {
        self.get_ref().0
    }
}

/// The stage of the current request, which determines the deadline.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    AwaitingRequest,
    Handling,
    Responding,
}

pub(super) struct Socket {
    transport: RefCell<Box<dyn Transport>>,
    is_encrypted: bool,
    has_certificate: bool,
    /// Bytes that were read and that hyper has not seen yet.
    read_ahead: RefCell<Vec<u8>>,
    phase: Cell<Phase>,
    /// When the connection is closed unless its phase ends first.
    deadline: Cell<Option<Instant>>,
    /// Jobs in hyper's write buffer. They return to their queues if the socket is dropped before a flush.
    unflushed: RefCell<Vec<Deliveries>>,
}

impl Socket {
    /// Performs the TLS handshake, if there is to be one.
    pub(super) async fn new(stream: TcpStream, tls: Option<HttpTls>) -> io::Result<Socket> {
        let deadline = Instant::now() + READ_TIMEOUT;
        let is_encrypted = tls.is_some();
        let (transport, has_certificate): (Box<dyn Transport>, bool) = match tls {
            Some(tls) => {
                let peer = stream.peer_addr().ok();
                let handshake = TlsAcceptor::from(tls.config).accept(stream);
                let stream = tokio::time::timeout_at(deadline, handshake).await?;
                let stream = stream
                    .inspect_err(|error| crate::net::socket::tls::log_refused_handshake(peer, error))?;
                let has_certificate = stream.get_ref().1.peer_certificates().is_some();
                (Box::new(stream), has_certificate)
            }
            None => (Box::new(stream), false),
        };
        Ok(Socket {
            transport: RefCell::new(transport),
            is_encrypted,
            has_certificate,
            read_ahead: RefCell::default(),
            phase: Cell::new(Phase::AwaitingRequest),
            deadline: Cell::new(Some(deadline)),
            unflushed: RefCell::default(),
        })
    }

    /// Whether the connection meets these settings, which may have changed since it was opened.
    pub(super) fn satisfies(&self, tls: &HttpTls) -> bool {
        self.is_encrypted && (self.has_certificate || !tls.needs_certificate)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline.get()
    }

    /// Suspends the deadline while the request is handled, because a long poll may take any time.
    pub(super) fn begin_request(&self) {
        self.enter(Phase::Handling, None);
    }

    /// Starts the deadline for writing the response.
    pub(super) fn begin_response(&self) {
        self.enter(Phase::Responding, Some(WRITE_TIMEOUT));
    }

    fn enter(&self, phase: Phase, timeout: Option<Duration>) {
        self.phase.set(phase);
        self.deadline.set(timeout.map(|timeout| Instant::now() + timeout));
    }

    /// Marks the jobs as delivered at the next successful flush.
    pub(super) fn confirm_on_flush(&self, jobs: Deliveries) {
        self.unflushed.borrow_mut().push(jobs);
    }

    /// Returns `Ready` once the client has closed its side. This has to read, because TLS signals the close in the
    /// stream.
    pub(super) fn poll_closed(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut read_ahead = self.read_ahead.borrow_mut();
        while read_ahead.len() < MAX_READ_AHEAD {
            let mut bytes = [0; 1024];
            let mut buffer = ReadBuf::new(&mut bytes);
            match ready!(Pin::new(&mut *self.transport.borrow_mut()).poll_read(context, &mut buffer)) {
                Ok(()) if !buffer.filled().is_empty() => read_ahead.extend_from_slice(buffer.filled()),
                _ => return Poll::Ready(()),
            }
        }
        // The read-ahead buffer is full, so ask the operating system whether the client has closed its side.
        let transport = self.transport.borrow();
        match ready!(pin!(transport.tcp().ready(Interest::READABLE)).poll(context)) {
            Ok(readiness) if !readiness.is_read_closed() => Poll::Pending,
            _ => Poll::Ready(()),
        }
    }
}

/// Percent-encodes the characters that curl sends as typed, as in `?WHERE=n>1`, and that hyper rejects or cuts off.
/// `None` unless `bytes` begin with a request line that has some.
fn escape_target(bytes: &[u8]) -> Option<Vec<u8>> {
    const UNSAFE: &[u8] = b"\"#<>`";
    let method_len = bytes.iter().position(|byte| !byte.is_ascii_uppercase())?;
    if method_len == 0 || !bytes[method_len..].starts_with(b" /") {
        return None;
    }
    let (start, rest) = bytes.split_at(method_len + 1);
    let (target, rest) = rest.split_at(rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len()));
    if !target.iter().any(|byte| UNSAFE.contains(byte)) {
        return None;
    }
    let mut escaped = start.to_vec();
    for byte in target {
        match UNSAFE.contains(byte) {
            true => escaped.extend(percent_encoding::percent_encode_byte(*byte).bytes()),
            false => escaped.push(*byte),
        }
    }
    escaped.extend_from_slice(rest);
    Some(escaped)
}

/// hyper's handle to the socket.
pub(super) struct Io(pub(super) Rc<Socket>);

impl AsyncRead for Io {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let socket = &self.0;
        let mut read_ahead = socket.read_ahead.borrow_mut();
        if read_ahead.is_empty() {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut *socket.transport.borrow_mut()).poll_read(context, buffer))?;
            // Escape only outside the `Handling` phase. Bodies are read during that phase, so they are never changed.
            let may_be_head = socket.phase.get() != Phase::Handling;
            if let Some(escaped) = may_be_head.then(|| escape_target(&buffer.filled()[start..])).flatten() {
                buffer.set_filled(start);
                *read_ahead = escaped;
            }
        }
        let len = read_ahead.len().min(buffer.remaining());
        buffer.put_slice(read_ahead.drain(..len).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Io {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.transport.borrow_mut()).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.transport.borrow_mut()).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// hyper calls this once its write buffer is empty.
    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let socket = &self.0;
        ready!(Pin::new(&mut *socket.transport.borrow_mut()).poll_flush(context))?;
        socket.unflushed.take().into_iter().for_each(Deliveries::confirm);
        if socket.phase.get() == Phase::Responding {
            socket.enter(Phase::AwaitingRequest, Some(READ_TIMEOUT));
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.transport.borrow_mut()).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_request_target_is_escaped() {
        let escaped = escape_target(b"POST /a<b?c>\"#` HTTP/1.1\r\nX: <y>\r\n\r\n<z>");
        assert_eq!(escaped.as_deref(), Some(&b"POST /a%3Cb?c%3E%22%23%60 HTTP/1.1\r\nX: <y>\r\n\r\n<z>"[..]));
        for unchanged in ["GET /a HTTP/1.1\r\nX: <y>\r\n", "X: /<y>\r\n", " /<", "GET", ""] {
            assert_eq!(escape_target(unchanged.as_bytes()), None, "{unchanged}");
        }
    }
}
