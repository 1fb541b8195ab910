//! The bytes of one HTTP connection, through TLS or not. Every read and write has a time by which it is over, however slowly
//! the other end goes on.

use std::cell::{Cell, RefCell};
use std::io::{self, IoSlice, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::{ServerConfig, ServerConnection};

use crate::tunnel::Tunnel;

/// What new connections are encrypted with.
#[derive(Clone)]
pub(in crate::net) struct HttpTls {
    pub(in crate::net) config: Arc<ServerConfig>,
    /// Whether all but health checks need a certificate.
    pub(in crate::net) needs_certificate: bool,
}

/// A connection.
pub(super) struct Channel {
    socket: TcpStream,
    tunnel: Option<RefCell<Tunnel>>,
    /// A byte that was read to see whether the other end is still there.
    ahead: Cell<Option<u8>>,
}

impl Channel {
    pub(super) fn new(socket: TcpStream, tls: Option<&HttpTls>) -> io::Result<Channel> {
        let connection = tls.map(|tls| ServerConnection::new(Arc::clone(&tls.config))).transpose();
        let tunnel =
            connection.map_err(io::Error::other)?.map(|connection| RefCell::new(Tunnel::new(connection)));
        socket.set_nodelay(true)?;
        Ok(Channel { socket, tunnel, ahead: Cell::new(None) })
    }

    /// Whether it is as safe as these settings demand. They may have changed since it began.
    pub(super) fn satisfies(&self, tls: &HttpTls) -> bool {
        self.tunnel.as_ref().is_some_and(|tunnel| !tls.needs_certificate || tunnel.borrow().is_certified())
    }

    /// Waits for some bytes; 0 is the end.
    pub(super) fn read(&self, buf: &mut [u8], until: Instant) -> io::Result<usize> {
        if let Some(byte) = self.ahead.take() {
            buf[0] = byte;
            return Ok(1);
        }
        self.read_from(&mut Timed { socket: &self.socket, until }, buf)
    }

    fn read_from(&self, socket: &mut (impl Read + Write), buf: &mut [u8]) -> io::Result<usize> {
        match &self.tunnel {
            Some(tunnel) => tunnel.borrow_mut().read(socket, buf),
            None => socket.read(buf),
        }
    }

    pub(super) fn write_all(&self, mut bytes: &[u8], until: Instant) -> io::Result<()> {
        let mut socket = Timed { socket: &self.socket, until };
        let Some(mut tunnel) = self.tunnel.as_ref().map(RefCell::borrow_mut) else {
            return socket.write_all(bytes);
        };
        while !bytes.is_empty() {
            bytes = &bytes[tunnel.write(&mut socket, &[IoSlice::new(bytes)])?..];
        }
        tunnel.send(&mut socket)
    }

    /// Whether the other end has closed it. That takes a read, since TLS says it with bytes.
    pub(super) fn is_gone(&self) -> bool {
        if self.ahead.get().is_some() {
            return false;
        }
        let mut byte = [0];
        let read =
            self.socket.set_nonblocking(true).and_then(|()| self.read_from(&mut &self.socket, &mut byte));
        match self.socket.set_nonblocking(false).and(read) {
            Ok(0) => true,
            Ok(_) => {
                self.ahead.set(Some(byte[0]));
                false
            }
            Err(error) => !matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted),
        }
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        if let Some(tunnel) = &mut self.tunnel
            && self.socket.set_nonblocking(true).is_ok()
        {
            tunnel.get_mut().say_end(&mut self.socket);
        }
    }
}

/// A socket that waits until a time at most.
struct Timed<'a> {
    socket: &'a TcpStream,
    until: Instant,
}

impl Timed<'_> {
    fn left(&self) -> io::Result<Duration> {
        let left = self.until.saturating_duration_since(Instant::now());
        if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(left) }
    }
}

impl Read for Timed<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.socket.set_read_timeout(Some(self.left()?))?;
        self.socket.read(buf)
    }
}

impl Write for Timed<'_> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.socket.set_write_timeout(Some(self.left()?))?;
        self.socket.write(buf)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
