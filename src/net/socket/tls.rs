//! TLS connections with clients, served in the same event loop as plain ones.
//!
//! [`TlsStream`] is read and written like a socket. Handshakes are expensive because the server has to sign, so
//! only a few handshake steps run per event-loop iteration ([`Acceptor::take_handshake_step`]). A burst of new
//! connections then does not stall the others.

use std::cell::{Cell, RefCell};
use std::io::{self, IoSlice, Read, Write};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use mio::net::TcpStream;
use parking_lot::Mutex;
use rustls::{ServerConfig, ServerConnection};

use crate::net::log_limit::{LogLimit, LogTopic};
use crate::tunnel::Tunnel;
use crate::types::{UnixMillis, tls_advice};

/// The maximum number of handshake steps per iteration. One takes up to a millisecond with a 2048-bit RSA key.
pub(in crate::net) const HANDSHAKE_STEPS: u32 = 4;

/// The state shared by all TLS connections.
#[derive(Debug)]
pub(crate) struct Acceptor {
    config: RefCell<Arc<ServerConfig>>,
    /// How many handshake steps may still run in this iteration.
    steps: Cell<u32>,
    /// The slots of connections to read in the next iteration, although their sockets will report no readiness.
    unread: RefCell<Vec<u32>>,
}

impl Acceptor {
    pub(crate) fn new(config: Arc<ServerConfig>) -> Rc<Acceptor> {
        let (steps, unread) = (Cell::new(HANDSHAKE_STEPS), RefCell::default());
        Rc::new(Acceptor { config: RefCell::new(config), steps, unread })
    }

    /// Sets the configuration for new connections. Existing connections are not affected.
    pub(crate) fn replace(&self, config: Arc<ServerConfig>) {
        self.config.replace(config);
    }

    pub(crate) fn has_unread(&self) -> bool {
        !self.unread.borrow().is_empty()
    }

    /// Takes the slots to read in this iteration, and resets the handshake budget. Call this once per iteration.
    pub(crate) fn take_unread(&self) -> Vec<u32> {
        self.steps.set(HANDSHAKE_STEPS);
        self.unread.take()
    }

    /// Takes one step from the handshake budget. If none is left, defers `slot` to the next iteration and returns
    /// false.
    fn take_handshake_step(&self, slot: Option<u32>) -> bool {
        let left = self.steps.get();
        self.steps.set(left.saturating_sub(1));
        if left == 0 {
            self.unread.borrow_mut().extend(slot);
        }
        left > 0
    }
}

/// Logs a handshake that TLS has refused, at a limited rate. Connections that just end, such as health checks, are not logged.
pub(in crate::net) fn log_refused_handshake(peer: Option<SocketAddr>, error: &io::Error) {
    static LIMIT: LazyLock<(Instant, Mutex<LogLimit>)> = LazyLock::new(|| (Instant::now(), Mutex::default()));
    if error.kind() != io::ErrorKind::InvalidData {
        return;
    }
    // The rate limit only compares times, so the time since the first call serves as its clock.
    let (start, limit) = &*LIMIT;
    if let Some(unsaid) =
        limit.lock().due(LogTopic::Handshake, UnixMillis(start.elapsed().as_millis() as u64))
    {
        let peer = peer.map(|peer| peer.to_string()).unwrap_or_default();
        tracing::warn!(%peer, error = %tls_advice::explained(error), unsaid, "a TLS handshake has failed");
    }
}

/// An encrypted connection.
#[derive(Debug)]
pub(crate) struct TlsStream {
    pub(crate) socket: TcpStream,
    /// The client's address, kept for the log because a socket that was reset no longer reports it.
    peer: Option<SocketAddr>,
    tls: Tunnel,
    acceptor: Rc<Acceptor>,
    /// The slot of the client, once it has one.
    pub(super) slot: Option<u32>,
}

impl TlsStream {
    pub(crate) fn new(socket: TcpStream, acceptor: &Rc<Acceptor>) -> io::Result<TlsStream> {
        let config = Arc::clone(&acceptor.config.borrow());
        let tls = Tunnel::new(ServerConnection::new(config).map_err(io::Error::other)?);
        Ok(TlsStream {
            peer: socket.peer_addr().ok(),
            socket,
            tls,
            acceptor: Rc::clone(acceptor),
            slot: None,
        })
    }

    /// Whether encrypted output is waiting for the socket.
    pub(crate) fn has_unsent(&self) -> bool {
        self.tls.has_unsent()
    }

    /// Sends `close_notify`, so that the client can distinguish a clean end from a truncation.
    pub(crate) fn send_close_notify(&mut self) {
        self.tls.say_end(&mut self.socket);
    }

    /// Writes the encrypted output to the socket. Fails with `WouldBlock` if the socket does not accept all of it.
    pub(crate) fn send(&mut self) -> io::Result<()> {
        self.tls.send(&mut self.socket)
    }
}

impl Read for TlsStream {
    /// Fills `buf` as far as the socket allows, so that a short read means that the socket is drained.
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let is_shaking_hands = self.tls.is_shaking_hands();
        if is_shaking_hands && !self.acceptor.take_handshake_step(self.slot) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let filled = self.tls.fill(&mut self.socket, buf).inspect_err(|error| {
            if is_shaking_hands {
                log_refused_handshake(self.peer, error);
            }
        })?;
        if filled > 0 && self.tls.has_ended() {
            // Schedule another read to report the end of the stream, since no readiness event will trigger one.
            self.acceptor.unread.borrow_mut().extend(self.slot);
        }
        Ok(filled)
    }
}

impl Write for TlsStream {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(buf)])
    }

    fn write_vectored(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        self.tls.write(&mut self.socket, bufs)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for TlsStream {
    fn drop(&mut self) {
        self.send_close_notify();
    }
}
