//! Applies `tls-cluster`: decides which links use TLS, and closes the links that a changed setting no longer
//! allows.
//!
//! A node never falls back to plain TCP by itself, which rules out downgrade attacks.
//!
//! The modes are ordered: `No`; `Accept`, in which incoming links may use TLS; `Connect`, in which outgoing
//! links also do; and `Yes`, in which all links must.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use mio::Registry;
use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection};

use super::Peers;
use super::link::{Link, Side};
use crate::config::TlsCluster;
use crate::tunnel::Tunnel;

/// The first byte of a TLS handshake. A bus frame begins with a letter.
const HANDSHAKE: u8 = 0x16;

/// The TLS settings for new links.
#[derive(Debug)]
pub(in crate::net) struct LinkTls {
    pub(in crate::net) mode: TlsCluster,
    pub(in crate::net) accepting: Arc<ServerConfig>,
    pub(in crate::net) opening: Arc<ClientConfig>,
}

/// Whether a link uses plain TCP or TLS.
#[derive(Debug)]
pub(super) enum Transport {
    Plain,
    /// An incoming link on which both are allowed. The first byte received decides.
    Unknown(Arc<ServerConfig>),
    Tls(Box<Tunnel>),
}

impl Transport {
    /// Chooses the transport of an outgoing link.
    pub(super) fn opening(tls: Option<&LinkTls>, to: IpAddr) -> io::Result<Transport> {
        let Some(tls) = tls.filter(|tls| tls.mode >= TlsCluster::Connect) else {
            return Ok(Transport::Plain);
        };
        let connection =
            ClientConnection::new(Arc::clone(&tls.opening), to.into()).map_err(io::Error::other)?;
        Ok(Transport::Tls(Box::new(Tunnel::new(connection))))
    }

    /// Chooses the transport of an incoming link.
    pub(super) fn accepting(tls: Option<&LinkTls>) -> io::Result<Transport> {
        match tls {
            None => Ok(Transport::Plain),
            Some(tls) if tls.mode == TlsCluster::Yes => Transport::serving(&tls.accepting),
            Some(tls) => Ok(Transport::Unknown(Arc::clone(&tls.accepting))),
        }
    }

    fn serving(config: &Arc<ServerConfig>) -> io::Result<Transport> {
        let connection = ServerConnection::new(Arc::clone(config)).map_err(io::Error::other)?;
        Ok(Transport::Tls(Box::new(Tunnel::new(connection))))
    }
}

impl Link {
    /// Reads plaintext like a socket read, decrypting it if the link uses TLS.
    pub(super) fn read_plaintext(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match &mut self.transport {
            Transport::Plain => io::Read::read(&mut self.stream, buf),
            Transport::Tls(tunnel) => {
                let read = tunnel.fill(&mut self.stream, buf);
                self.hung_up |= tunnel.has_ended();
                read
            }
            Transport::Unknown(config) => {
                let mut first = [0];
                self.stream.peek(&mut first)?;
                self.transport =
                    if first == [HANDSHAKE] { Transport::serving(config)? } else { Transport::Plain };
                self.read_plaintext(buf)
            }
        }
    }

    /// Whether the next read may run a step of a TLS handshake, which is expensive.
    pub(super) fn is_handshaking(&self) -> bool {
        !matches!(self.transport, Transport::Plain) && !self.is_certified()
    }

    /// Whether the peer has presented a valid node certificate.
    pub(super) fn is_certified(&self) -> bool {
        matches!(&self.transport, Transport::Tls(tunnel) if tunnel.is_certified())
    }

    /// Whether frames or TLS records are waiting to be written.
    pub(super) fn has_output(&self) -> bool {
        self.output.pending() > 0 || matches!(&self.transport, Transport::Tls(tunnel) if tunnel.has_unsent())
    }

    /// Whether this link may stay open under `mode`. `Own` is an outgoing link, and `Peer` an incoming one.
    fn is_allowed_by(&self, mode: TlsCluster) -> bool {
        match (&self.side, &self.transport) {
            (Side::Own { .. }, transport) => {
                matches!(transport, Transport::Tls(_)) == (mode >= TlsCluster::Connect)
            }
            (Side::Peer { .. }, Transport::Tls(_)) => mode != TlsCluster::No,
            (Side::Peer { .. }, Transport::Plain) => mode != TlsCluster::Yes,
            // An undecided link still holds the previous TLS configuration, and would accept either
            // transport.
            (Side::Peer { .. }, Transport::Unknown(_)) => false,
        }
    }
}

impl Peers {
    /// Uses these TLS settings for new links. Closes the links that they do not allow, which are then reopened.
    pub(in crate::net) fn encrypt_with(&mut self, tls: Option<LinkTls>, registry: &Registry) {
        let mode = tls.as_ref().map_or(TlsCluster::No, |tls| tls.mode);
        self.tls = tls;
        let ending: Vec<u32> =
            self.links.iter().filter(|(_, link)| !link.is_allowed_by(mode)).map(|(slot, _)| slot).collect();
        for slot in ending {
            // Send as much of the pending output as the socket accepts.
            self.write(slot, registry);
            self.drop_link(slot, registry, "tls-cluster has changed");
        }
    }
}
