//! A non-blocking connection of the load generator, with its unsent requests and its partly received reply.

use std::io::{self, Read as _, Write as _};

use mio::net::TcpStream;

use super::adapter::Adapter;
use super::endpoint::{Endpoint, Stream};
use super::fault::Fault;
use super::scan::{JobSpan, ReplyKind, Scanned};

/// The handshake of a new connection: what to send, and which response to wait for.
#[derive(Debug, Default)]
pub(super) struct Greeting {
    /// Whether the server sends a line before the client sends anything.
    pub(super) server_speaks_first: bool,
    pub(super) bytes: Vec<u8>,
    /// The last line of the answer.
    pub(super) last: Option<&'static [u8]>,
}

/// A non-blocking connection to a server.
pub(super) struct Connection {
    pub(super) stream: Stream<TcpStream>,
    /// The requests to send. The buffer is cleared only when all of it has been sent.
    pub(super) output: Vec<u8>,
    /// How many bytes of `output` have been sent.
    sent: usize,
    /// The received part of an incomplete reply.
    partial: Vec<u8>,
    /// The subject to which NATS sends this connection's replies.
    pub(super) inbox: Vec<u8>,
}

/// A scanned reply: its kind, its bytes, and the positions of its jobs in them.
pub(super) struct ScannedReply<'a> {
    pub(super) kind: ReplyKind,
    pub(super) bytes: &'a [u8],
    pub(super) jobs: &'a [JobSpan],
}

impl Connection {
    /// Connects and runs the handshake. `number` must be unique within this process, since it names the inbox.
    pub(super) fn open(address: &Endpoint, adapter: &Adapter, number: u32) -> Result<Connection, Fault> {
        let mut stream = address.connect()?;
        let inbox = format!("_INBOX.{}.{number}", std::process::id()).into_bytes();
        greet(&mut stream, &adapter.greeting(&inbox))?;
        stream.socket.set_nonblocking(true)?;
        let stream = Stream { socket: TcpStream::from_std(stream.socket), tunnel: stream.tunnel };
        Ok(Connection { stream, output: Vec::new(), sent: 0, partial: Vec::new(), inbox })
    }

    /// Writes as much of the output as the socket accepts.
    pub(super) fn send(&mut self) -> Result<(), Fault> {
        while self.sent < self.output.len() {
            match self.stream.write(&self.output[self.sent..]) {
                Ok(len) => self.sent += len,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        self.output.clear();
        self.sent = 0;
        Ok(self.stream.flush()?)
    }

    /// Reads once and passes each complete reply to `on_reply`. Returns whether there may be more to read.
    /// `scratch` grows if a single reply does not fit.
    pub(super) fn receive(
        &mut self,
        adapter: &Adapter,
        scratch: &mut Scratch,
        mut on_reply: impl FnMut(ScannedReply<'_>) -> Result<(), Fault>,
    ) -> Result<bool, Fault> {
        // Reads behind a gap, into which the start of an incomplete reply is then copied.
        let kept = self.partial.len();
        if kept >= scratch.bytes.len() / 2 {
            scratch.bytes.resize(scratch.bytes.len() * 2, 0);
        }
        let len = match self.stream.fill(&mut scratch.bytes[kept..]) {
            Ok(0) => return Err(Fault::Closed),
            Ok(len) => len,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(true),
            Err(error) => return Err(error.into()),
        };
        scratch.bytes[..kept].copy_from_slice(&self.partial);
        self.partial.clear();
        let bytes = &scratch.bytes[..kept + len];
        let mut at = 0;
        while at < bytes.len() {
            let rest = &bytes[at..];
            let Some(Scanned { len, kind }) = adapter.scan(rest, &mut scratch.spans)? else { break };
            match kind {
                // NATS sends pings and information of its own accord. They answer no request.
                ReplyKind::ServerPing => self.output.extend_from_slice(b"PONG\r\n"),
                ReplyKind::Info => {}
                _ => on_reply(ScannedReply { kind, bytes: &rest[..len], jobs: &scratch.spans })?,
            }
            at += len;
        }
        self.partial.extend_from_slice(&bytes[at..]);
        // A read that did not fill the buffer has drained the socket.
        Ok(bytes.len() == scratch.bytes.len())
    }
}

/// The buffers for reading replies, shared by all connections.
pub(super) struct Scratch {
    bytes: Vec<u8>,
    spans: Vec<JobSpan>,
}

impl Scratch {
    pub(super) fn new() -> Scratch {
        // Large enough for the replies to a typical pipeline, and small enough for the CPU cache.
        Scratch { bytes: vec![0; 256 * 1024], spans: Vec::new() }
    }
}

/// Runs the handshake on a connection that is still in blocking mode.
pub(super) fn greet(stream: &mut Stream, greeting: &Greeting) -> Result<(), Fault> {
    if greeting.server_speaks_first {
        read_until(stream, b"\r\n")?;
    }
    stream.write_all(&greeting.bytes)?;
    if let Some(last) = greeting.last {
        read_until(stream, last)?;
    }
    Ok(())
}

/// Reads up to and including `end`. Reads byte by byte so as not to consume what follows, which is affordable
/// because greetings are short.
pub(super) fn read_until(stream: &mut Stream, end: &[u8]) -> Result<Vec<u8>, Fault> {
    const LONGEST: usize = 65_536;
    let mut received = Vec::new();
    while !received.ends_with(end) {
        let mut byte = [0];
        if received.len() > LONGEST {
            return Err(Fault::Malformed(String::from_utf8_lossy(&received[..80]).into_owned()));
        }
        match stream.read(&mut byte)? {
            0 => return Err(Fault::Closed),
            _ => received.push(byte[0]),
        }
    }
    Ok(received)
}
