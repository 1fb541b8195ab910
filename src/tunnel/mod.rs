//! A TLS stream over any socket, used for clients, links between nodes, HTTP and the benchmark.
//!
//! A [`Tunnel`] wraps a `rustls` connection. It does not own the socket, and leaves certificate policy to the
//! `rustls` configuration. It blocks if the socket blocks, and returns `WouldBlock` if the socket does.

use std::io::{self, ErrorKind, IoSlice, Read, Write};

use rustls::Connection;

/// One end of a TLS connection.
#[derive(Debug)]
pub struct Tunnel {
    tls: Connection,
    /// Set once the socket has closed, failed or delivered invalid TLS. Nothing more is read from it.
    has_ended: bool,
}

impl Tunnel {
    /// Wraps a client or server connection. The first reads and writes perform the handshake.
    pub fn new(tls: impl Into<Connection>) -> Tunnel {
        Tunnel { tls: tls.into(), has_ended: false }
    }

    /// Returns whether the handshake is still in progress.
    pub fn is_shaking_hands(&self) -> bool {
        self.tls.is_handshaking()
    }

    /// Returns whether the peer has presented a certificate that was accepted.
    pub fn is_certified(&self) -> bool {
        !self.tls.is_handshaking() && self.tls.peer_certificates().is_some_and(|chain| !chain.is_empty())
    }

    /// Returns whether encrypted bytes are waiting to be written to the socket.
    pub fn has_unsent(&self) -> bool {
        self.tls.wants_write()
    }

    /// Returns whether a read has reached the end of the stream. If that read returned bytes, the caller must
    /// read again to get the 0, although the socket will not become readable again.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Reads at least one byte of plaintext, or returns 0 at the end of the stream.
    ///
    /// Many peers close without `close_notify`, so that counts as a normal end. Truncation is still detected,
    /// because requests and frames are self-delimiting.
    pub fn read(&mut self, socket: &mut (impl Read + Write), buf: &mut [u8]) -> io::Result<usize> {
        while !self.has_ended && !buf.is_empty() {
            match self.tls.reader().read(buf) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.receive(socket)?,
                Ok(0) | Err(_) => self.has_ended = true,
                Ok(n) => return Ok(n),
            }
        }
        Ok(0)
    }

    /// Reads as much as a non-blocking socket has, so that a short result means that the socket is drained or
    /// closed.
    pub fn fill(&mut self, socket: &mut (impl Read + Write), buf: &mut [u8]) -> io::Result<usize> {
        let mut filled = self.read(socket, buf)?;
        while let Ok(n @ 1..) = self.read(socket, &mut buf[filled..]) {
            filled += n;
        }
        Ok(filled)
    }

    /// Encrypts plaintext, sends what the socket accepts, and returns the number of plaintext bytes taken.
    /// Returns `WouldBlock` while earlier output is unsent, which keeps the internal buffer small.
    pub fn write(&mut self, socket: &mut impl Write, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        self.send(socket)?;
        match self.tls.writer().write_vectored(bufs)? {
            // During the handshake, `rustls` buffers only a limited amount of plaintext.
            0 => Err(ErrorKind::WouldBlock.into()),
            taken => self.send_what_fits(socket).map(|()| taken),
        }
    }

    /// Writes the pending encrypted bytes to the socket. Returns `WouldBlock` if it does not accept them all.
    pub fn send(&mut self, socket: &mut impl Write) -> io::Result<()> {
        while self.tls.wants_write() {
            match self.tls.write_tls(socket) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Like `send`, but a full socket is not an error.
    pub fn send_what_fits(&mut self, socket: &mut impl Write) -> io::Result<()> {
        self.send(socket)
            .or_else(|error| if error.kind() == ErrorKind::WouldBlock { Ok(()) } else { Err(error) })
    }

    /// Sends `close_notify` if the socket accepts it, so that the peer can tell a clean close from a
    /// truncation.
    pub fn say_end(&mut self, socket: &mut impl Write) {
        self.tls.send_close_notify();
        let _ = self.send(socket);
    }

    /// Reads from the socket once.
    fn receive(&mut self, socket: &mut (impl Read + Write)) -> io::Result<()> {
        let outcome = match self.tls.read_tls(socket) {
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(error),
            Err(error) => Err(error),
            Ok(0) => {
                self.has_ended = true;
                Ok(())
            }
            Ok(_) => {
                let state = self.tls.process_new_packets();
                // After an error, this sends the TLS alert to the peer.
                let sent = self.send_what_fits(socket);
                state.map_err(|error| io::Error::new(ErrorKind::InvalidData, error)).and(sent)
            }
        };
        self.has_ended |= outcome.is_err();
        outcome
    }
}
