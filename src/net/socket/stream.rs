//! A client's byte stream, with one interface over TCP, Unix and TLS sockets.

use std::io::{self, IoSlice, Read, Write};
use std::net::{IpAddr, Shutdown};
use std::os::fd::{AsFd as _, AsRawFd as _, RawFd};
use std::time::Duration;

use mio::event::Source;
use mio::net::{TcpStream, UnixStream};
use mio::{Interest, Registry, Token};
use socket2::{SockRef, Socket, TcpKeepalive};

use super::diagnostics::{self, SendState};
use super::tls::TlsStream;

/// How many probes a peer may leave unanswered.
pub(crate) const PROBES: u8 = 3;

/// Returns the time between the keep-alive probes that begin after `idle`.
pub(crate) fn probe_interval(idle: Duration) -> Duration {
    (idle / u32::from(PROBES)).max(Duration::from_secs(1))
}

/// A connected socket.
#[derive(Debug)]
pub(crate) enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
    Tls(Box<TlsStream>),
}

impl Stream {
    /// Registers the socket for both reading and writing. Readiness is edge-triggered, so a socket that stays
    /// writable causes no wake-ups, and nothing needs to be re-registered when output is blocked.
    pub(crate) fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        let interest = Interest::READABLE | Interest::WRITABLE;
        match self {
            Stream::Tcp(stream) => stream.register(registry, token, interest),
            Stream::Unix(stream) => stream.register(registry, token, interest),
            Stream::Tls(stream) => {
                // A client's token is its slot, by which the TLS stream schedules its deferred reads.
                stream.slot = Some(token.0 as u32);
                stream.socket.register(registry, token, interest)
            }
        }
    }

    pub(crate) fn deregister(&mut self, registry: &Registry) -> io::Result<()> {
        match self {
            Stream::Tcp(stream) => stream.deregister(registry),
            Stream::Unix(stream) => stream.deregister(registry),
            Stream::Tls(stream) => stream.socket.deregister(registry),
        }
    }

    /// Enables TCP keep-alive, with the first probe after `idle`. The kernel sends none while output is unacknowledged.
    pub(crate) fn keep_alive(&self, idle: Duration) -> io::Result<()> {
        let Some(stream) = self.tcp() else { return Ok(()) };
        let probes = TcpKeepalive::new().with_time(idle).with_interval(probe_interval(idle));
        SockRef::from(&stream.as_fd()).set_tcp_keepalive(&probes.with_retries(PROBES.into()))
    }

    /// Returns what the kernel knows of the peer's answers. Fails for a Unix socket.
    pub(crate) fn send_state(&self) -> io::Result<SendState> {
        let stream = self.tcp().ok_or(io::ErrorKind::Unsupported)?;
        diagnostics::send_state(stream.local_addr()?, stream.peer_addr()?)
    }

    /// Whether a TCP connection is still open in at least one direction. Always false for a Unix socket.
    pub(crate) fn is_connected(&self) -> bool {
        // A Unix socket has no bytes in flight: whatever was written has already reached the other end.
        self.tcp().is_some_and(|stream| stream.peer_addr().is_ok())
    }

    /// Takes the socket's pending error, if any.
    pub(crate) fn take_error(&self) -> Option<io::Error> {
        match self {
            Stream::Tcp(stream) => stream.take_error().ok().flatten(),
            Stream::Unix(stream) => stream.take_error().ok().flatten(),
            Stream::Tls(stream) => stream.socket.take_error().ok().flatten(),
        }
    }

    pub(crate) fn shutdown(&mut self, how: Shutdown) -> io::Result<()> {
        match self {
            Stream::Tcp(stream) => stream.shutdown(how),
            Stream::Unix(stream) => stream.shutdown(how),
            Stream::Tls(stream) => {
                stream.send_close_notify();
                stream.socket.shutdown(how)
            }
        }
    }

    pub(crate) fn is_unix(&self) -> bool {
        matches!(self, Stream::Unix(_))
    }

    /// Returns a second handle to the socket, through which another thread can write. Fails for TLS.
    pub(crate) fn duplicate(&self) -> io::Result<Socket> {
        match self {
            Stream::Tcp(stream) => SockRef::from(stream).try_clone(),
            Stream::Unix(stream) => SockRef::from(stream).try_clone(),
            Stream::Tls(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    pub(crate) fn fd(&self) -> RawFd {
        match self {
            Stream::Tcp(stream) => stream.as_raw_fd(),
            Stream::Unix(stream) => stream.as_raw_fd(),
            Stream::Tls(stream) => stream.socket.as_raw_fd(),
        }
    }

    /// Returns the local IP address that the client connected to.
    pub(crate) fn local_ip(&self) -> Option<IpAddr> {
        self.tcp().and_then(|stream| stream.local_addr().ok()).map(|addr| addr.ip().to_canonical())
    }

    fn tcp(&self) -> Option<&TcpStream> {
        match self {
            Stream::Tcp(stream) => Some(stream),
            Stream::Tls(stream) => Some(&stream.socket),
            Stream::Unix(_) => None,
        }
    }

    /// Whether written data is still buffered before the socket, which happens only with TLS.
    pub(crate) fn has_unsent(&self) -> bool {
        matches!(self, Stream::Tls(stream) if stream.has_unsent())
    }
}

impl Read for Stream {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) => stream.read(buf),
            Stream::Unix(stream) => stream.read(buf),
            Stream::Tls(stream) => stream.read(buf),
        }
    }

    fn read_to_end(&mut self, buf: &mut Vec<u8>) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) => stream.read_to_end(buf),
            Stream::Unix(stream) => stream.read_to_end(buf),
            Stream::Tls(stream) => stream.read_to_end(buf),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) => stream.write(buf),
            Stream::Unix(stream) => stream.write(buf),
            Stream::Tls(stream) => stream.write(buf),
        }
    }

    fn write_vectored(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) => stream.write_vectored(bufs),
            Stream::Unix(stream) => stream.write_vectored(bufs),
            Stream::Tls(stream) => stream.write_vectored(bufs),
        }
    }

    /// Writes the buffered TLS records to the socket (see [`Stream::has_unsent`]).
    fn flush(&mut self) -> io::Result<()> {
        match self {
            Stream::Tls(stream) => stream.send(),
            Stream::Tcp(_) | Stream::Unix(_) => Ok(()),
        }
    }
}

/// How a read ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReadEnd {
    /// There may be more.
    More,
    /// Nothing more for now.
    Drained,
    /// The other end closed its side.
    Eof,
}
