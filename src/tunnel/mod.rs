//! Bytes through TLS, over any socket: for clients, links between nodes, HTTP and the benchmark.
//!
//! A [`Tunnel`] owns no socket and decides nothing about certificates. It waits if the socket that it is given does, and says
//! `WouldBlock` if that does.

use std::io::{self, ErrorKind, IoSlice, Read, Write};

use rustls::Connection;

/// One end of an encrypted connection.
#[derive(Debug)]
pub struct Tunnel {
    tls: Connection,
    /// The socket has ended or failed, or has brought what is no TLS: nothing more is read from it.
    has_ended: bool,
}

impl Tunnel {
    /// The end of a client or of a server. Reading and writing do the handshake.
    pub fn new(tls: impl Into<Connection>) -> Tunnel {
        Tunnel { tls: tls.into(), has_ended: false }
    }

    /// Whether the two ends have yet to agree.
    pub fn is_shaking_hands(&self) -> bool {
        self.tls.is_handshaking()
    }

    /// Whether the other end has shown a certificate that was accepted.
    pub fn is_certified(&self) -> bool {
        !self.tls.is_handshaking() && self.tls.peer_certificates().is_some_and(|chain| !chain.is_empty())
    }

    /// Whether something that was written waits for the socket.
    pub fn has_unsent(&self) -> bool {
        self.tls.wants_write()
    }

    /// Whether a read has met the end. If it had bytes to return, the next read tells the end, though the socket asks for none.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Reads until there is something; 0 is the end. Many close without a word, and so that is an end like any other: requests and
    /// frames tell by themselves whether they are whole.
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

    /// Fills `buf` as far as a socket allows that does not wait, so that a short read means that it is drained or has ended.
    pub fn fill(&mut self, socket: &mut (impl Read + Write), buf: &mut [u8]) -> io::Result<usize> {
        let mut filled = self.read(socket, buf)?;
        while let Ok(n @ 1..) = self.read(socket, &mut buf[filled..]) {
            filled += n;
        }
        Ok(filled)
    }

    /// Takes nothing as long as something of before waits, so that little is held here.
    pub fn write(&mut self, socket: &mut impl Write, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        self.send(socket)?;
        match self.tls.writer().write_vectored(bufs)? {
            // While the connection begins, only so much is kept.
            0 => Err(ErrorKind::WouldBlock.into()),
            taken => self.send_what_fits(socket).map(|()| taken),
        }
    }

    /// Hands what is encrypted to the socket; `WouldBlock` if it does not take all.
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

    /// The same, and a full socket is no error.
    pub fn send_what_fits(&mut self, socket: &mut impl Write) -> io::Result<()> {
        self.send(socket)
            .or_else(|error| if error.kind() == ErrorKind::WouldBlock { Ok(()) } else { Err(error) })
    }

    /// Tells the other end that nothing more comes, if the socket takes it, so that it can tell the end from a cut.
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
                // After an error this tells the other end why.
                let sent = self.send_what_fits(socket);
                state.map_err(|error| io::Error::new(ErrorKind::InvalidData, error)).and(sent)
            }
        };
        self.has_ended |= outcome.is_err();
        outcome
    }
}
