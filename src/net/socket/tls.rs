//! Encrypted connections with clients, in the same event loop as all others.
//!
//! A connection is read and written through [`TlsStream`] as if it were a socket. What costs time is the beginning of one, when
//! the server signs: so many of these steps are done in a turn and no more ([`Acceptor::may_shake_hands`]), so that a
//! thousand new connections do not hold up the others.

use std::cell::{Cell, RefCell};
use std::io::{self, IoSlice, Read, Write};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use mio::net::TcpStream;
use parking_lot::Mutex;
use rustls::{ServerConfig, ServerConnection};

use crate::net::log_limit::{LogLimit, Said};
use crate::tunnel::Tunnel;
use crate::types::{UnixMillis, tls_advice};

/// Steps of beginning connections in one turn. One takes up to a millisecond, with an RSA key of 2048 bits.
pub(in crate::net) const HANDSHAKE_STEPS: u32 = 4;

/// What all encrypted connections share.
#[derive(Debug)]
pub(crate) struct Acceptor {
    config: RefCell<Arc<ServerConfig>>,
    /// Steps that may still be done in this turn.
    steps: Cell<u32>,
    /// Slots of connections that are to be read again in the next turn, although their sockets will not say so.
    unread: RefCell<Vec<u32>>,
}

impl Acceptor {
    pub(crate) fn new(config: Arc<ServerConfig>) -> Rc<Acceptor> {
        let (steps, unread) = (Cell::new(HANDSHAKE_STEPS), RefCell::default());
        Rc::new(Acceptor { config: RefCell::new(config), steps, unread })
    }

    /// New connections use this; those that are there stay as they are.
    pub(crate) fn replace(&self, config: Arc<ServerConfig>) {
        self.config.replace(config);
    }

    pub(crate) fn has_unread(&self) -> bool {
        !self.unread.borrow().is_empty()
    }

    /// A turn begins: the connections that are to be read in it.
    pub(crate) fn take_unread(&self) -> Vec<u32> {
        self.steps.set(HANDSHAKE_STEPS);
        self.unread.take()
    }

    fn may_shake_hands(&self, slot: Option<u32>) -> bool {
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
    let (start, limit) = &*LIMIT;
    if let Some(unsaid) = limit.lock().due(Said::Handshake, UnixMillis(start.elapsed().as_millis() as u64)) {
        let peer = peer.map(|peer| peer.to_string()).unwrap_or_default();
        tracing::warn!(%peer, error = %tls_advice::explained(error), unsaid, "a TLS handshake has failed");
    }
}

/// An encrypted connection.
#[derive(Debug)]
pub(crate) struct TlsStream {
    pub(crate) socket: TcpStream,
    /// Kept for the log: a socket that was reset no longer knows it.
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

    /// Whether something that was written waits for the socket.
    pub(crate) fn has_unsent(&self) -> bool {
        self.tls.has_unsent()
    }

    /// Tells the other end that nothing more comes, so that it can tell the end from a cut.
    pub(crate) fn say_end(&mut self) {
        self.tls.say_end(&mut self.socket);
    }

    /// Hands what is encrypted to the socket; `WouldBlock` if it does not take all.
    pub(crate) fn send(&mut self) -> io::Result<()> {
        self.tls.send(&mut self.socket)
    }
}

impl Read for TlsStream {
    /// Fills `buf` as far as the socket allows, so that a short read means that the socket is drained.
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let is_shaking_hands = self.tls.is_shaking_hands();
        if is_shaking_hands && !self.acceptor.may_shake_hands(self.slot) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let filled = self.tls.fill(&mut self.socket, buf).inspect_err(|error| {
            if is_shaking_hands {
                log_refused_handshake(self.peer, error);
            }
        })?;
        if filled > 0 && self.tls.has_ended() {
            // The next read tells the end, and nothing but this one would cause it.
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
        self.say_end();
    }
}
