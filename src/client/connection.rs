//! One blocking connection to a server, over TCP or a Unix socket.
//!
//! This layer only encodes requests and decodes replies. The handshake and the handling of a lost connection are in
//! `session.rs`.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::session::Trust;
#[cfg(feature = "tls")]
use super::tls::TlsStream;
use crate::resp::{self, Garbled, Reply};

/// The default port of a server.
pub(crate) const DEFAULT_PORT: u16 = 7711;

/// The minimum size of one read. Reads grow while a long reply arrives.
const READ_MIN: usize = 64 * 1024;

/// Where a server listens.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Address {
    Tcp { host: String, port: u16 },
    Unix(PathBuf),
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Tcp { host, port } if host.contains(':') => write!(f, "[{host}]:{port}"),
            Address::Tcp { host, port } => write!(f, "{host}:{port}"),
            Address::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

/// How a connection was lost.
#[derive(Debug)]
pub(crate) enum Lost {
    /// The server closed it, or an [`Interrupter`] did.
    Closed,
    Failed(io::Error),
    /// The reply did not come in time.
    TimedOut,
    /// The peer sent something that is not valid RESP.
    Garbled(Garbled),
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Lost::Closed => f.write_str("the server closed the connection"),
            Lost::Failed(error) => f.write_str(&reason(error)),
            Lost::TimedOut => f.write_str("no reply came in time"),
            Lost::Garbled(garbled) => garbled.fmt(f),
        }
    }
}

impl From<io::Error> for Lost {
    fn from(error: io::Error) -> Self {
        Lost::Failed(error)
    }
}

/// Returns the message of an I/O error without the `(os error N)` suffix.
pub(crate) fn reason(error: &io::Error) -> String {
    let text = error.to_string();
    match text.find(" (os error ") {
        Some(end) => text[..end].to_string(),
        None => text,
    }
}

/// An open connection, with the received bytes that have not been decoded yet.
pub(crate) struct Connection {
    stream: Stream,
    buffer: Vec<u8>,
}

enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
    #[cfg(feature = "tls")]
    Tls(TlsStream),
}

impl Stream {
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Stream::Tcp(stream) => stream.write_all(bytes),
            Stream::Unix(stream) => stream.write_all(bytes),
            #[cfg(feature = "tls")]
            Stream::Tls(stream) => stream.write_all(bytes),
        }
    }

    fn try_clone(&self) -> io::Result<Stream> {
        Ok(match self {
            Stream::Tcp(stream) => Stream::Tcp(stream.try_clone()?),
            Stream::Unix(stream) => Stream::Unix(stream.try_clone()?),
            #[cfg(feature = "tls")]
            Stream::Tls(stream) => Stream::Tls(stream.try_clone()?),
        })
    }
}

impl Connection {
    /// Connects. `timeout` bounds each TCP attempt; without it the system decides when to give up.
    pub(crate) fn open(
        address: &Address,
        timeout: Option<Duration>,
        tls: Option<&Trust>,
    ) -> io::Result<Connection> {
        let stream = match (address, tls) {
            (Address::Unix(path), _) => Stream::Unix(UnixStream::connect(path)?),
            (Address::Tcp { host, port }, None) => Stream::Tcp(open_tcp(host, *port, timeout)?),
            #[cfg(feature = "tls")]
            (Address::Tcp { host, port }, Some(trust)) => {
                let socket = open_tcp(host, *port, timeout)?;
                socket.set_read_timeout(timeout)?;
                Stream::Tls(TlsStream::open(socket, host, trust)?)
            }
            #[cfg(not(feature = "tls"))]
            (Address::Tcp { .. }, Some(_)) => {
                return Err(io::Error::other("this program was built without the feature tls of disque"));
            }
        };
        Ok(Connection { stream, buffer: Vec::new() })
    }

    /// Sends one request.
    pub(crate) fn send<Word: AsRef<[u8]>>(&mut self, args: &[Word]) -> Result<(), Lost> {
        Ok(self.stream.write_all(&resp::encode_request(args))?)
    }

    /// Waits for the next reply, without a timeout. Push messages are skipped.
    pub(crate) fn receive(&mut self) -> Result<Reply, Lost> {
        loop {
            match resp::decode_reply(&self.buffer).map_err(Lost::Garbled)? {
                Some((reply, length)) => {
                    self.buffer.drain(..length);
                    if !matches!(reply, Reply::Push(_)) {
                        return Ok(reply);
                    }
                }
                None => self.read_more()?,
            }
        }
    }

    /// Waits for the next reply until the deadline. After a timeout, no further request may be sent, since the late
    /// reply would be taken for its answer.
    pub(crate) fn receive_by(&mut self, deadline: Instant) -> Result<Reply, Lost> {
        loop {
            if let Some((reply, length)) = resp::decode_reply(&self.buffer).map_err(Lost::Garbled)? {
                self.buffer.drain(..length);
                if !matches!(reply, Reply::Push(_)) {
                    return Ok(reply);
                }
                continue;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(Lost::TimedOut);
            }
            self.limit_reads(Some(left))?;
            match self.read_more() {
                // The read timed out. The next round checks the deadline.
                Err(Lost::Failed(error)) if error.kind() == io::ErrorKind::WouldBlock => {}
                outcome => outcome?,
            }
        }
    }

    /// Sends the requests as a pipeline. Each gets one reply.
    pub(crate) fn send_many<Word: AsRef<[u8]>>(
        &mut self,
        requests: &[impl AsRef<[Word]>],
    ) -> Result<(), Lost> {
        let wire =
            requests.iter().map(|request| resp::encode_request(request.as_ref())).reduce(|mut wire, next| {
                wire.extend(next);
                wire
            });
        Ok(self.stream.write_all(&wire.unwrap_or_default())?)
    }

    /// Returns a handle with which another thread can send while this one reads replies.
    pub(crate) fn writer(&self) -> io::Result<Writer> {
        self.stream.try_clone().map(Writer)
    }

    /// Sets the timeout for each following write.
    pub(crate) fn limit_writes(&self, timeout: Duration) -> io::Result<()> {
        match &self.stream {
            Stream::Tcp(stream) => stream.set_write_timeout(Some(timeout)),
            Stream::Unix(stream) => stream.set_write_timeout(Some(timeout)),
            #[cfg(feature = "tls")]
            Stream::Tls(stream) => stream.socket().set_write_timeout(Some(timeout)),
        }
    }

    /// Sets the timeout for each following read. `None` removes it.
    pub(crate) fn limit_reads(&self, timeout: Option<Duration>) -> io::Result<()> {
        match &self.stream {
            Stream::Tcp(stream) => stream.set_read_timeout(timeout),
            Stream::Unix(stream) => stream.set_read_timeout(timeout),
            #[cfg(feature = "tls")]
            Stream::Tls(stream) => stream.socket().set_read_timeout(timeout),
        }
    }

    /// Checks whether the server has closed the connection, with a non-blocking read and without sending anything.
    pub(crate) fn is_closed(&mut self) -> bool {
        if self.set_nonblocking(true).is_err() {
            return true;
        }
        let outcome = self.read_more();
        let still_open = match outcome {
            Ok(()) => true,
            Err(Lost::Failed(error)) => error.kind() == io::ErrorKind::WouldBlock,
            Err(_) => false,
        };
        self.set_nonblocking(false).is_err() || !still_open
    }

    /// Closes the connection. With the feature `tasks` it is reset, so that the kernel does not deliver an abandoned
    /// request minutes later.
    pub(crate) fn reset(self) {
        #[cfg(feature = "tasks")]
        let _ = match &self.stream {
            Stream::Tcp(stream) => socket2::SockRef::from(stream).set_linger(Some(Duration::ZERO)),
            Stream::Unix(_) => Ok(()),
            #[cfg(feature = "tls")]
            Stream::Tls(stream) => socket2::SockRef::from(stream.socket()).set_linger(Some(Duration::ZERO)),
        };
    }

    /// Returns a handle with which another thread can interrupt a wait for a reply.
    pub(crate) fn interrupter(&self) -> io::Result<Interrupter> {
        self.stream.try_clone().map(Interrupter)
    }

    fn set_nonblocking(&self, nonblocking: bool) -> io::Result<()> {
        match &self.stream {
            Stream::Tcp(stream) => stream.set_nonblocking(nonblocking),
            Stream::Unix(stream) => stream.set_nonblocking(nonblocking),
            #[cfg(feature = "tls")]
            Stream::Tls(stream) => stream.socket().set_nonblocking(nonblocking),
        }
    }

    /// Reads once. An incomplete reply is decoded from its start after each read, so the read size doubles with the
    /// buffer. A long reply is then decoded a few dozen times instead of thousands.
    fn read_more(&mut self) -> Result<(), Lost> {
        let filled = self.buffer.len();
        self.buffer.resize(filled + filled.max(READ_MIN), 0);
        let outcome = loop {
            let free = &mut self.buffer[filled..];
            let outcome = match &mut self.stream {
                Stream::Tcp(stream) => stream.read(free),
                Stream::Unix(stream) => stream.read(free),
                #[cfg(feature = "tls")]
                Stream::Tls(stream) => stream.read(free),
            };
            match outcome {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                other => break other,
            }
        };
        self.buffer.truncate(filled + *outcome.as_ref().unwrap_or(&0));
        match outcome? {
            0 => Err(Lost::Closed),
            _ => Ok(()),
        }
    }
}

/// Sends on a [`Connection`] whose replies another thread reads.
pub(crate) struct Writer(Stream);

impl Writer {
    /// Sends raw bytes: encoded requests, or parts of them.
    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes)
    }
}

/// Lets another thread interrupt a blocked [`Connection`] by closing it.
pub(crate) struct Interrupter(Stream);

impl Interrupter {
    /// Closes both directions. A wait for a reply then returns [`Lost::Closed`] at once.
    pub(crate) fn close(&self) {
        // A connection that the server has closed first cannot be shut down, and need not be.
        let _ = match &self.0 {
            Stream::Tcp(stream) => stream.shutdown(Shutdown::Both),
            Stream::Unix(stream) => stream.shutdown(Shutdown::Both),
            #[cfg(feature = "tls")]
            Stream::Tls(stream) => stream.socket().shutdown(Shutdown::Both),
        };
    }
}

fn open_tcp(host: &str, port: u16, timeout: Option<Duration>) -> io::Result<TcpStream> {
    let Some(timeout) = timeout else {
        let stream = TcpStream::connect((host, port))?;
        stream.set_nodelay(true)?;
        return Ok(stream);
    };
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
    for address in (host, port).to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_hosts_are_shown_in_brackets() {
        assert_eq!(Address::Tcp { host: "::1".into(), port: 7711 }.to_string(), "[::1]:7711");
        assert_eq!(Address::Tcp { host: "localhost".into(), port: 1 }.to_string(), "localhost:1");
        assert_eq!(Address::Unix("/run/d.sock".into()).to_string(), "/run/d.sock");
    }

    #[test]
    fn reason_leaves_out_the_error_number() {
        let error = io::Error::from_raw_os_error(2);
        assert_eq!(format!("{} (os error 2)", reason(&error)), error.to_string());
        assert_eq!(reason(&io::Error::other("plain")), "plain");
    }

    #[test]
    fn closed_peer_is_noticed_without_sending() {
        let (ours, theirs) = UnixStream::pair().expect("a socket pair");
        let mut connection = Connection { stream: Stream::Unix(ours), buffer: Vec::new() };
        assert!(!connection.is_closed());
        drop(theirs);
        assert!(connection.is_closed());
    }

    #[test]
    fn breaker_ends_a_wait() {
        let (ours, _theirs) = UnixStream::pair().expect("a socket pair");
        let mut connection = Connection { stream: Stream::Unix(ours), buffer: Vec::new() };
        let interrupter = connection.interrupter().expect("a second handle");
        let waiter = std::thread::spawn(move || matches!(connection.receive(), Err(Lost::Closed)));
        interrupter.close();
        assert!(waiter.join().expect("no panic"));
    }

    #[test]
    fn reply_longer_than_one_read_arrives_whole() {
        let (ours, mut theirs) = UnixStream::pair().expect("a socket pair");
        let mut connection = Connection { stream: Stream::Unix(ours), buffer: Vec::new() };
        let body = vec![b'x'; 5 * READ_MIN + 1];
        let mut wire = format!("${}\r\n", body.len()).into_bytes();
        wire.extend_from_slice(&body);
        wire.extend_from_slice(b"\r\n>1\r\n+pushed\r\n:1\r\n");
        let writer = std::thread::spawn(move || theirs.write_all(&wire));
        assert_eq!(connection.receive().expect("a reply"), Reply::Text(body));
        assert_eq!(connection.receive().expect("a reply"), Reply::Integer(1));
        writer.join().expect("no panic").expect("written");
    }
}
